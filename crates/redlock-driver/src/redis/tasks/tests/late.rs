//! What a node sends to a server that is late, and when its own task is.

use std::assert_matches;

use redlock_core::Instant;

use super::*;
use crate::request::{LeaseStage, NodeState, SendOptions};

type TestNode = Arc<ManagedConnection<FakeServer>>;

async fn send_at_stage(node: &TestNode, request: Request, lease: LeaseStage) -> Sent {
    let node = Arc::clone(node);
    let sent = tokio::spawn(async move {
        let now = node.0.runtime.now();
        let send = |request, sink, options| {
            node.send(now, request, sink, SendOptions { lease, ..options })
        };
        reply_to(request, send, |id| node.cancel(id)).await
    });
    settle().await;
    sent
}

/// Returns a node at 2.6 s, whose server has replied 2 s late and owes the reply to call 2.
async fn behind() -> (FakeServer, TestNode, Sent) {
    let (server, node) = rig([]);
    prove(&server, &node, 0).await;
    let _slow = send(&node, &set(1, 9_000)).await;
    after(2_000).await;
    let overdue = send(&node, &set(2, 2_500)).await;
    server.reply(0, 1, Ok(Value::Okay));
    after(600).await;
    (server, node, overdue)
}

#[tokio::test(start_paused = true)]
async fn renewal_passes_an_acquire_that_waits_for_an_overdue_reply() {
    let (server, node, overdue) = behind().await;
    // The server has the command even if its caller has gone.
    overdue.abort();

    let acquire = send(&node, &set(3, 3_100)).await;
    assert_eq!(server.calls(0).len(), 3);
    let _renewal = send(&node, &extend(1, 3_100)).await;
    assert_eq!(server.calls(0).len(), 4);

    server.reply(0, 2, Ok(Value::Okay));
    settle().await;
    assert_eq!(server.calls(0)[4], "SET 03");
    server.reply(0, 4, Ok(Value::Okay));
    assert_eq!(acquire.await.unwrap(), Ok(Reply::Ok));
    assert_eq!(server.dialled(), 1);
}

#[tokio::test(start_paused = true)]
async fn acquire_with_enough_time_is_not_held_back() {
    let (server, node, _overdue) = behind().await;

    let _acquire = send(&node, &set(3, 9_000)).await;
    assert_eq!(server.calls(0)[3], "SET 03");
}

#[tokio::test(start_paused = true)]
async fn unwritten_acquire_costs_a_delete_only_if_its_lease_was_held() {
    for (stage, deletes) in [(LeaseStage::NotAcquired, 0), (LeaseStage::Other, 1)] {
        let (server, node, _overdue) = behind().await;
        let acquire = send(&node, &set(3, 3_100)).await;
        let _delete = send_at_stage(&node, delete(3, 3_100), stage).await;
        assert_matches!(acquire.await.unwrap(), Err(Fault::NotExecuted(_)));
        assert_eq!(server.calls(0).len(), 3 + deletes);

        let _of_written = send_at_stage(&node, delete(2, 3_100), stage).await;
        assert_eq!(server.calls(0).len(), 4 + deletes);
    }
}

#[tokio::test(start_paused = true)]
async fn only_a_lease_near_its_end_gets_a_new_connection_at_once() {
    for (ends_at, dials) in [(20, 1), (4, 2)] {
        let (server, node, _overdue) = behind().await;
        let stage = LeaseStage::Held(Instant::from_epoch(Duration::from_secs(ends_at)));

        let _renewal = send_at_stage(&node, extend(1, 3_100), stage).await;
        after(500).await;
        assert_eq!(server.dialled(), dials);
    }
}

#[tokio::test(start_paused = true)]
async fn renewal_that_gives_up_a_silent_connection_is_written_on_the_next() {
    let (server, node) = rig([]);
    let mut sent = Vec::new();

    for round in 0..5 {
        sent.push(send(&node, &extend(1, 2_000 * round + 1_500)).await);
        let calls = (0..server.dialled()).flat_map(|connection| server.calls(connection));
        assert_eq!(calls.count(), sent.len());
        after(2_000).await;
    }
    assert!(server.dialled() >= 4);
}

#[tokio::test(start_paused = true)]
async fn release_that_gives_up_a_silent_connection_follows_its_acquire_there() {
    let (server, node) = rig([]);
    let _first = send(&node, &set(1, 100)).await;
    after(100).await;
    let _second = send(&node, &set(2, 200)).await;
    after(1_000).await;

    let _release = send(&node, &delete(2, 1_200)).await;
    assert_eq!([1, 2].map(|it| server.calls(it).len()), [2, 1]);
}

#[tokio::test(start_paused = true)]
async fn silent_server_gets_two_copies_of_a_release_and_the_third_after_a_reply() {
    let (server, node) = rig([]);
    prove(&server, &node, 0).await;
    server.test_idle();
    let copies = || {
        let calls = (0..server.dialled()).flat_map(|connection| server.calls(connection));
        calls.filter(|call| call.ends_with("07")).count()
    };

    let _release = send_at_stage(&node, delete(7, 500), LeaseStage::NotAcquired).await;
    after(50_000).await;
    assert_eq!(copies(), 2);
    assert!(server.dialled() <= 10, "{}", server.dialled());

    server.reply(server.dialled() - 1, 0, Ok(Value::Int(0)));
    settle().await;
    assert_eq!(copies(), 3);
}

#[tokio::test(start_paused = true)]
async fn silent_node_gets_few_releases_of_leases_that_others_have_granted() {
    let (server, node) = rig([]);
    prove(&server, &node, 0).await;
    server.test_idle();

    let mut sent = Vec::new();
    for token in 1..=200 {
        let deadline = 50 * u64::from(token) + 450;
        sent.push(send(&node, &set(token, deadline)).await);
        sent.push(send(&node, &delete(token, deadline)).await);
        after(50).await;
    }

    assert!(server.dialled() >= 6, "{}", server.dialled());
    let calls = server.calls(server.dialled() - 2);
    assert!(calls.len() <= 8, "{calls:?}");

    // Once the server has replied to all that it gets, the node serves acquires.
    let newest = server.dialled() - 1;
    let mut answered = 0;
    while answered < server.calls(newest).len() {
        server.reply(newest, answered, Ok(Value::Int(0)));
        answered += 1;
        settle().await;
    }

    let acquire = send(&node, &set(201, 10_500)).await;
    server.reply(newest, answered, Ok(Value::Okay));
    assert_eq!(acquire.await.unwrap(), Ok(Reply::Ok));
}

#[tokio::test(start_paused = true)]
async fn renewal_to_a_late_server_waits_for_no_ping() {
    let (server, node) = rig([]);
    prove(&server, &node, 0).await;
    server.test_idle();
    let _late = send(&node, &set(1, 500)).await;
    after(330).await;
    server.reply(0, 1, Ok(Value::Okay));
    settle().await;
    after(1_200).await;

    let renewal = send(&node, &extend(1, 2_030)).await;
    after(330).await;
    server.reply(0, 2, Ok(Value::Int(1)));
    assert_eq!(renewal.await.unwrap(), Ok(Reply::Int(1)));
    assert_eq!(server.dialled(), 1);
}

#[tokio::test(start_paused = true)]
async fn late_task_writes_a_renewal_and_blames_no_server() {
    let (server, node) = rig([]);
    prove(&server, &node, 0).await;
    server.test_idle();
    after(10_000).await;

    // The test of the idle connection and the renewal take a turn of 2 s each.
    let renewal = send(&node, &extend(1, 10_500)).await;
    for call in [1, 2] {
        tokio::time::advance(Duration::from_secs(2)).await;
        node.handle_timeout();
        settle().await;

        let state = node.health().state(server.now());
        assert!(!matches!(state, NodeState::Down { .. }), "{state:?}");
        server.reply(0, call, Ok(Value::Int(1)));
        settle().await;
    }

    assert_eq!(renewal.await.unwrap(), Ok(Reply::Int(1)));
    assert_eq!(server.dialled(), 1);

    // Those replies were not late, so a dead connection is replaced as soon as ever.
    let _unanswered = send(&node, &set(2, 14_500)).await;
    after(500).await;
    assert_eq!(server.dialled(), 2);
}
