//! Commands wait for a connection, and failed attempts back off.

use std::assert_matches;

use super::*;

#[test]
fn node_connects_at_the_first_command() {
    let (server, _link) = rig([]);
    assert_eq!(server.dialled(), 0);
}

#[tokio::test(start_paused = true)]
async fn commands_wait_for_the_first_connection_in_order() {
    let (server, node) = rig([FakeDial::AcceptAfter(Duration::from_millis(50))]);
    let first = send(&node, &set(1, 1_000)).await;
    let second = send(&node, &delete(1, 1_000)).await;
    let third = send(&node, &set(2, 1_000)).await;
    after(60).await;
    assert_eq!(server.calls(0), ["SET 01", "EVAL 01", "SET 02"]);
    assert_eq!(server.dialled(), 1);

    server.reply(0, 2, Ok(Value::Nil));
    server.reply(0, 0, Ok(Value::Okay));
    server.reply(0, 1, Ok(Value::Int(1)));
    assert_eq!(first.await.unwrap(), Ok(Reply::Ok));
    assert_eq!(second.await.unwrap(), Ok(Reply::Int(1)));
    assert_eq!(third.await.unwrap(), Ok(Reply::Nil));
}

#[tokio::test(start_paused = true)]
async fn cancelled_caller_does_not_cancel_the_dial() {
    let (server, node) = rig([FakeDial::AcceptAfter(Duration::from_millis(50))]);
    send(&node, &set(1, 1_000)).await.abort();
    after(60).await;
    assert_eq!(server.calls(0), [""; 0]);
    let sent = send(&node, &set(2, 1_000)).await;
    assert_eq!(
        (server.calls(0), server.dialled()),
        (vec!["SET 02".to_owned()], 1)
    );
    server.reply(0, 0, Ok(Value::Okay));
    assert_eq!(sent.await.unwrap(), Ok(Reply::Ok));
}

#[tokio::test(start_paused = true)]
async fn command_that_times_out_while_waiting_is_not_sent() {
    let (server, node) = rig([FakeDial::AcceptAfter(Duration::from_millis(500))]);
    let gone = send(&node, &set(1, 100)).await;
    let stays = send(&node, &set(2, 900)).await;
    after(100).await;
    assert_eq!(
        gone.now_or_never().unwrap().unwrap(),
        not_sent(Problem::StillConnecting)
    );
    after(450).await;
    assert_eq!(server.calls(0), ["SET 02"]);
    server.reply(0, 0, Ok(Value::Okay));
    assert_eq!(stays.await.unwrap(), Ok(Reply::Ok));
}

#[tokio::test(start_paused = true)]
async fn node_is_down_from_a_failed_dial_to_the_next_success() {
    let (server, node) = rig([
        FakeDial::RefuseAfter(Duration::from_millis(50)),
        FakeDial::Refuse,
    ]);
    let waiting = send(&node, &set(1, 1_000)).await;
    after(49).await;
    assert!(!waiting.is_finished());
    tokio::time::sleep(Duration::from_millis(1)).await;
    assert_eq!(waiting.await.unwrap(), down());

    // It fails at once, and does not wait for the next attempt.
    assert_eq!(
        node.send_and_wait(&set(2, 2_000)).now_or_never(),
        Some(down())
    );
    after(50).await;
    assert_eq!(server.dialled(), 2);
    after(100).await;
    let sent = send(&node, &set(3, 2_000)).await;
    server.reply(0, 0, Ok(Value::Okay));
    assert_eq!(sent.await.unwrap(), Ok(Reply::Ok));
}

#[tokio::test(start_paused = true)]
async fn slow_dial_replaces_the_cause_of_the_failed_one() {
    let (_server, node) = rig([FakeDial::Refuse, FakeDial::Hang, FakeDial::Hang]);
    // The second request gives the node a reason to dial again.
    for _ in 0..2 {
        assert_eq!(send(&node, &set(1, 100)).await.await.unwrap(), down());
    }
    after(1_200).await;
    let slow = not_sent(Problem::NoConnection);
    assert_eq!(send(&node, &set(2, 2_000)).await.await.unwrap(), slow);
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn callers_share_the_dials_and_none_waits_long_for_the_next() {
    for (dial, longest, usual) in [
        (FakeDial::Refuse, 510, 150..350),
        (FakeDial::Hang, 1_510, 58..63),
    ] {
        let (server, node) = rig(vec![dial; 1_000]);
        let (mut dialled, mut since) = (0, 0);
        for millis in (0..60_000).step_by(10) {
            send(&node, &set(1, millis + 500)).await;
            after(10).await;
            if std::mem::replace(&mut dialled, server.dialled()) < dialled {
                since = millis;
            }
            assert!(
                millis - since <= longest,
                "no dial from {since} to {millis} ms"
            );
        }
        assert!(usual.contains(&dialled), "{dialled} dials in a minute");
    }
}

#[tokio::test(start_paused = true)]
async fn unused_node_does_not_dial_and_its_next_command_waits_for_a_connection() {
    let (server, node) = rig([
        FakeDial::Refuse,
        FakeDial::AcceptAfter(Duration::from_millis(50)),
    ]);
    assert_eq!(send(&node, &set(1, 1_000)).await.await.unwrap(), down());
    after(60_000).await;
    assert_eq!(server.dialled(), 1);
    let sent = send(&node, &set(2, 61_000)).await;
    after(50).await;
    server.reply(0, 0, Ok(Value::Okay));
    assert_eq!(sent.await.unwrap(), Ok(Reply::Ok));
}

#[tokio::test(start_paused = true)]
async fn pending_release_keeps_a_node_dialling() {
    let (server, node) = rig(vec![FakeDial::Refuse; 20]);
    assert_eq!(send(&node, &delete(1, 1_000)).await.await.unwrap(), down());
    after(10_000).await;
    assert_eq!(server.calls(0), ["EVAL 01"]);
}

#[tokio::test(start_paused = true)]
async fn late_dial_ends_the_wait_and_goes_on() {
    let (server, node) = rig([
        vec![FakeDial::AcceptAfter(Duration::from_secs(9))],
        vec![FakeDial::Hang; 9],
    ]
    .concat());
    let sent = send(&node, &set(1, 10_000)).await;
    after(999).await;
    assert!(!sent.is_finished());
    assert_eq!(sent.await.unwrap(), not_sent(Problem::NoConnection));
    after(8_001).await;
    prove(&server, &node, 0).await;
}

#[test]
fn command_without_a_runtime_fails_and_a_later_one_connects() {
    let (server, node) = rig([]);
    let fault = node.send_and_wait(&set(1, 10_000)).now_or_never().unwrap();
    assert_matches!(fault, Err(Fault::NotExecuted(_)));
    assert_eq!(server.dialled(), 0);
    paused().block_on(served(&server, &node, 0));
}

#[test]
fn node_reconnects_after_its_runtime_stopped_while_connecting() {
    for dial in [FakeDial::Hang, FakeDial::Refuse] {
        let (server, node) = rig([dial]);
        let first = paused();
        first.block_on(async {
            send(&node, &set(1, 10_000)).await;
        });
        assert_eq!(server.dialled(), 1);
        drop(first);
        paused().block_on(served(&server, &node, 0));
        assert_eq!(server.dialled(), 2);
    }
}

#[tokio::test(start_paused = true)]
async fn panicking_dial_is_a_failed_dial() {
    let (server, node) = rig([FakeDial::Panic]);
    let fault = send(&node, &set(1, 10_000)).await.await.unwrap();
    assert_matches!(fault, Err(Fault::NotExecuted(_)));
    after(50).await;
    served(&server, &node, 0).await;
}

#[tokio::test(start_paused = true)]
async fn connecting_may_take_the_operation_timeout_but_does_not_wait_for_a_dial_that_hangs() {
    let slow = FakeDial::AcceptAfter(Duration::from_millis(1_200));
    for (dials, takes) in [
        ([slow.clone(), slow], 1_200),
        ([FakeDial::Hang, FakeDial::Accept], 1_000),
    ] {
        let server = FakeServer::new(dials);
        let config = redlock_core::Config::builder()
            .operation_timeout(Duration::from_secs(2))
            .build()
            .unwrap();
        let manager =
            crate::api::manager::Manager::single_on(server.clone(), FakeServer::client(), config)
                .unwrap();
        let lease = tokio::spawn(async move { manager.lock("k").try_acquire().await });
        after(takes).await;
        server.reply(0, 0, Ok(Value::Okay));
        assert!(lease.await.unwrap().is_ok());
    }
}
