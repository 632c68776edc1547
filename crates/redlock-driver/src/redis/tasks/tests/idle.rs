//! A connection that was idle may be dead.

use std::assert_matches;

use super::*;
use crate::api::manager::Manager;
use crate::request::KeyState;

/// Whether this is the command that tests an idle connection: a delete of a token that no lease
/// has.
fn is_test_command(call: &str) -> bool {
    call.ends_with(" 00")
}

/// Makes a node whose connection has worked and was then idle.
async fn idle(
    dials: impl IntoIterator<Item = FakeDial>,
) -> (FakeServer, Arc<ManagedConnection<FakeServer>>) {
    let (server, node) = rig(dials);
    server.test_idle();
    prove(&server, &node, 0).await;
    after(1_000).await;
    (server, node)
}

#[tokio::test(start_paused = true)]
async fn connection_in_use_is_not_tested() {
    let (server, node) = rig([]);
    server.test_idle();
    for _ in 0..10 {
        prove(&server, &node, 0).await;
        after(900).await;
    }
    assert!(server.calls(0).iter().all(|call| call == "SET 63"));
}

#[tokio::test(start_paused = true)]
async fn extension_waits_for_the_test() {
    let (server, node) = idle([]).await;
    let first = send(&node, &extend(1, 10_000)).await;
    let second = send(&node, &delete(1, 10_000)).await;
    let calls = server.calls(0);
    assert_eq!(calls.len(), 2, "{calls:?}");
    assert!(is_test_command(&calls[1]), "{calls:?}");
    // Any reply will do.
    server.reply(0, 1, Ok(error_reply("LOADING")));
    settle().await;
    assert_eq!(server.calls(0)[2..], ["EVAL 01", "EVAL 01"]);
    server.reply(0, 2, Ok(Value::Int(1)));
    server.reply(0, 3, Ok(Value::Int(1)));
    assert_eq!(
        (first.await.unwrap(), second.await.unwrap()),
        (Ok(Reply::Int(1)), Ok(Reply::Int(1)))
    );
    assert_eq!((server.dialled(), server.dropped()), (1, 0));
    prove(&server, &node, 0).await;
}

#[tokio::test(start_paused = true)]
async fn forgotten_connection_costs_100_ms_and_a_dial() {
    let (server, node) = idle([
        FakeDial::Accept,
        FakeDial::AcceptAfter(Duration::from_millis(5)),
    ])
    .await;
    let sent = send(&node, &extend(1, 1_500)).await;
    after(99).await;
    assert_eq!(server.dialled(), 1);
    after(6).await;
    assert_eq!(server.calls(1), ["EVAL 01"]);
    assert_eq!(server.dropped(), 1);
    server.reply(1, 0, Ok(Value::Int(1)));
    assert_eq!(sent.await.unwrap(), Ok(Reply::Int(1)));
}

#[tokio::test(start_paused = true)]
async fn broken_connection_costs_a_dial() {
    let (server, node) = idle([]).await;
    let sent = send(&node, &extend(1, 1_500)).await;
    server.hang_up(0);
    settle().await;
    assert_eq!(server.calls(1), ["EVAL 01"]);
    server.reply(1, 0, Ok(Value::Int(1)));
    assert_eq!(sent.await.unwrap(), Ok(Reply::Int(1)));
    assert_eq!((server.dialled(), server.dropped()), (2, 1));
}

/// The server is far away, or accepts no new connections.
#[tokio::test(start_paused = true)]
async fn late_reply_to_the_test_counts_if_it_comes_first() {
    for dial in [
        FakeDial::AcceptAfter(Duration::from_millis(300)),
        FakeDial::Refuse,
        FakeDial::Hang,
    ] {
        let (server, node) = idle([FakeDial::Accept, dial]).await;
        let sent = send(&node, &extend(1, 1_500)).await;
        after(200).await;
        assert_eq!(server.dialled(), 2);
        server.reply(0, 1, Ok(Value::Int(0)));
        settle().await;
        assert_eq!(server.calls(0).last().unwrap(), "EVAL 01");
        server.reply(0, 2, Ok(Value::Int(1)));
        assert_eq!(sent.await.unwrap(), Ok(Reply::Int(1)));
        prove(&server, &node, 0).await;
    }
}

#[tokio::test(start_paused = true)]
async fn node_is_down_if_test_and_dial_are_late_until_the_test_has_its_reply() {
    let (server, node) = idle([vec![FakeDial::Accept], vec![FakeDial::Hang; 9]].concat()).await;
    let sent = send(&node, &extend(1, 10_000)).await;
    after(1_100).await;
    assert_eq!(sent.await.unwrap(), not_sent(Problem::NoConnection));
    server.reply(0, 1, Ok(Value::Int(0)));
    settle().await;
    prove(&server, &node, 0).await;
    assert_eq!(server.dropped(), 0);
}

#[tokio::test(start_paused = true)]
async fn closing_cancels_the_test() {
    let (server, node) = idle([]).await;
    let sent = send(&node, &extend(1, 10_000)).await;
    node.close();
    assert_eq!(
        sent.await.unwrap(),
        Err(Fault::NotExecuted(Cause::new(CauseKind::Closed)))
    );
    settle().await;
    assert_eq!((server.dialled(), server.dropped()), (1, 1));
}

/// The address may lead to another server by then, and the credentials may have expired.
#[tokio::test(start_paused = true)]
async fn connection_in_use_is_replaced_within_30_seconds() {
    let (server, node) = rig([
        FakeDial::Accept,
        FakeDial::AcceptAfter(Duration::from_millis(50)),
    ]);
    while server.dialled() < 2 {
        assert!(server.now().since_epoch() < Duration::from_secs(31));
        prove(&server, &node, 0).await;
        after(500).await;
    }
    assert!(server.now().since_epoch() > Duration::from_secs(25));
    prove(&server, &node, 1).await;
    assert_eq!(server.dropped(), 1);

    // An idle connection is not replaced.
    after(600_000).await;
    assert_eq!(server.dialled(), 2);
}

/// The program and its runtime may be about to end. Then only a delete that is written at once
/// reaches the server.
#[tokio::test(start_paused = true)]
async fn dropped_lease_does_not_wait_for_the_test() {
    let server = FakeServer::new([]);
    server.test_idle();
    let manager = Manager::single_on(
        server.clone(),
        FakeServer::client(),
        redlock_core::Config::default(),
    )
    .unwrap();
    let lock = manager.lock("k");
    let lease = tokio::spawn(async move { lock.acquire().await });
    settle().await;
    server.reply(0, 0, Ok(Value::Okay));
    let lease = lease.await.unwrap().unwrap();
    after(5_000).await;
    drop(lease);
    assert_eq!(server.calls(0).len(), 2);
    assert!(!is_test_command(&server.calls(0)[1]));
}

#[tokio::test(start_paused = true)]
async fn acquires_are_written_at_once() {
    let (server, node) = idle([]).await;
    let (first, second) = (
        send(&node, &set(1, 1_500)).await,
        send(&node, &set(2, 1_500)).await,
    );
    assert_eq!(server.calls(0)[1..], ["SET 01", "SET 02"]);
    server.reply(0, 1, Ok(Value::Nil));
    server.reply(0, 2, Ok(Value::Okay));
    assert_eq!(
        (first.await.unwrap(), second.await.unwrap()),
        (Ok(Reply::Nil), Ok(Reply::Ok))
    );
    after(2_000).await;
    assert_eq!(server.dialled(), 1);
}

#[tokio::test(start_paused = true)]
async fn acquire_on_a_forgotten_connection_is_stale_and_its_release_follows_it() {
    let (server, node) = idle([]).await;
    let sent = send(&node, &set(1, 1_500)).await;
    after(100).await;
    assert!(is_test_command(&server.calls(1)[0]));
    assert!(!sent.is_finished());
    server.reply(1, 0, Ok(Value::Int(0)));
    assert_eq!(
        sent.await.unwrap(),
        Err(Fault::Unknown(Cause::new(CauseKind::Stale)))
    );
    let released = send(&node, &delete(1, 1_500)).await;
    assert_eq!(server.calls(0)[1..], ["SET 01", "EVAL 01"]);
    server.reply(1, 1, Ok(Value::Int(0)));
    assert_matches!(released.await.unwrap(), Err(Fault::Unknown(_)));
    assert!(
        node.settled().now_or_never().is_some(),
        "closing does not wait for the dead connection"
    );
    after(70_000).await;
    assert_eq!(server.dropped(), 1);
}

#[tokio::test(start_paused = true)]
async fn open_attempt_gets_a_third_connection_if_the_second_is_silent_too() {
    let (server, node) = idle([]).await;
    let open = Request {
        further_timeouts: 3,
        ..set(1, 1_500)
    };
    let sent = send(&node, &open).await;
    after(1_001).await;
    assert_eq!(server.dialled(), 3);

    server.reply(2, 0, Ok(Value::Int(0)));
    let stale = Fault::Unknown(Cause::new(CauseKind::Stale));
    assert_eq!(sent.await.unwrap(), Err(stale));
}

#[tokio::test(start_paused = true)]
async fn slow_server_that_accepts_connections_fails_no_acquire() {
    let (server, node) = idle([]).await;
    let sent = send(&node, &set(1, 1_500)).await;
    after(300).await;
    server.reply(0, 1, Ok(Value::Okay));
    server.reply(1, 0, Ok(Value::Int(0)));
    assert_eq!(sent.await.unwrap(), Ok(Reply::Ok));
}

#[tokio::test(start_paused = true)]
async fn release_on_a_forgotten_connection_learns_that_the_key_is_gone() {
    let (server, node) = idle([]).await;
    let sent = send(&node, &delete(1, 1_500)).await;
    after(100).await;
    server.reply(1, 0, Ok(Value::Int(0)));
    assert_eq!(sent.await.unwrap(), Ok(Reply::Int(0)));
}

#[tokio::test(start_paused = true)]
async fn try_acquire_goes_on_with_a_new_connection_and_a_new_token() {
    for is_reset in [false, true] {
        let server = FakeServer::new([]);
        let manager = Manager::single_on(
            server.clone(),
            FakeServer::client(),
            redlock_core::Config::default(),
        )
        .unwrap();
        let try_acquire = |resource| {
            let lock = manager.lock(resource);
            tokio::spawn(async move { lock.try_acquire().await })
        };
        let first = try_acquire("first");
        settle().await;
        server.reply(0, 0, Ok(Value::Nil));
        // A held lease would keep the connection in use with its key checks.
        assert!(first.await.unwrap().is_err());
        after(1_500).await;
        let lease = try_acquire("second");
        settle().await;
        if is_reset {
            server.hang_up(0);
        }
        after(100).await;
        server.reply(1, 0, Ok(Value::Int(0)));
        server.reply(1, 1, Ok(Value::Okay));
        let (lease, lost) = (lease.await.unwrap().unwrap(), server.words(0, 1).remove(2));
        assert!(
            server.words(1, 0).contains(&lost),
            "the old token is deleted first"
        );
        assert_ne!(lease.token().to_hex().as_str(), lost);
    }
}

#[tokio::test(start_paused = true)]
async fn watches_outlast_the_replacement_of_a_connection_to_the_same_server() {
    let info = |run: &str| {
        Ok(Value::BulkString(
            format!("run_id:{run}\r\nuptime_in_seconds:9").into(),
        ))
    };
    for (run, goes_on) in [(Some("same"), true), (Some("other"), false), (None, false)] {
        let (server, node) = rig([]);
        prove(&server, &node, 0).await;
        server.test_info_sections();
        let mut watch = node.watch(&"k".into()).unwrap();
        let watching = tokio::spawn(async move {
            while std::future::poll_fn(|cx| watch.poll_state(cx)).await != KeyState::Ended {}
        });
        for (call, reply) in [Value::Okay, Value::Nil].into_iter().enumerate() {
            settle().await;
            server.reply(1, call, Ok(reply));
        }
        after(30_000).await;
        prove(&server, &node, 0).await;
        settle().await;
        server.reply(2, 0, info("same"));
        settle().await;
        if let Some(run) = run {
            server.reply(1, 2, info(run));
        }
        after(5_000).await;
        assert_eq!(!watching.is_finished(), goes_on, "{run:?}");
    }
}
