//! A delete is sent again until it has a final reply or its key must have expired.

use std::assert_matches;

use super::*;

/// The tokens of the deletes that arrived on a connection.
fn deletes(server: &FakeServer, connection: usize) -> Vec<String> {
    let calls = server
        .calls(connection)
        .into_iter()
        .filter(|call| !call.starts_with("SET "));
    calls
        .map(|call| call.split_once(' ').unwrap().1.to_owned())
        .collect()
}

fn tasks() -> usize {
    tokio::runtime::Handle::current()
        .metrics()
        .num_alive_tasks()
}

fn is_settled(node: &Arc<ManagedConnection<FakeServer>>) -> bool {
    node.settled().now_or_never().is_some()
}

#[tokio::test(start_paused = true)]
async fn connection_without_a_reply_to_a_delete_is_replaced() {
    let (server, node) = rig([]);
    prove(&server, &node, 0).await;
    let _sent = send(&node, &delete(1, 1_000)).await;
    server.hang_up(0);
    after(10).await;
    assert_eq!(deletes(&server, 1), ["01"]);
    // No other command is sent to the node.
    after(1_000).await;
    assert_eq!(deletes(&server, 2), ["01"]);
}

#[tokio::test(start_paused = true)]
async fn delete_is_sent_again_to_a_server_that_could_not_write() {
    for transient in [
        "LOADING Redis is loading the dataset in memory",
        "READONLY You can't write",
        "BUSY",
    ] {
        let (server, node) = rig([]);
        prove(&server, &node, 0).await;
        let sent = send(&node, &delete(1, 1_000)).await;
        let calls = server.calls(0).len();
        server.reply(0, calls - 1, Ok(error_reply(transient)));
        assert_matches!(sent.await.unwrap(), Ok(Reply::Error(_)));
        settle().await;
        assert!(!is_settled(&node), "{transient}");
        after(1_500).await;
        let last = server.dialled() - 1;
        assert_eq!(deletes(&server, last).last().unwrap(), "01", "{transient}");
        let calls = server.calls(last).len();
        server.reply(last, calls - 1, Ok(Value::Int(1)));
        settle().await;
        assert!(is_settled(&node), "{transient}");
    }
}

/// The node can be reached again, but the pause before the next attempt to connect is not over.
#[tokio::test(start_paused = true)]
async fn closing_connects_at_once_to_a_node_that_was_down() {
    // Several times, because the pause is random.
    for _ in 0..10 {
        let (server, node) = rig([vec![FakeDial::Accept], vec![FakeDial::Refuse; 1_000]].concat());
        prove(&server, &node, 0).await;
        let _sent = send(&node, &delete(1, 1_000)).await;
        server.hang_up(0);
        after(5_000).await;
        server.accept_all();
        let closing = tokio::spawn(node.settled());
        after(10).await;
        assert_eq!(deletes(&server, 1), ["01"]);
        server.reply(1, 0, Ok(Value::Int(1)));
        closing.await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn closing_does_not_wait_long_for_a_server_that_resets_each_connection() {
    let (server, node) = rig([]);
    let _sent = send(&node, &delete(1, 60_000)).await;
    let closing = tokio::spawn(node.settled());
    for _ in 0..150 {
        after(10).await;
        server.hang_up(server.dialled() - 1);
    }
    assert!(closing.is_finished());
}

#[tokio::test(start_paused = true)]
async fn closing_drops_pending_deletes() {
    let (server, node) = rig([vec![FakeDial::Accept], vec![FakeDial::Refuse; 1_000]].concat());
    prove(&server, &node, 0).await;
    let _sent = send(&node, &delete(1, 1_000)).await;
    server.hang_up(0);
    // The ttl of the key is one second.
    after(55_000).await;
    assert!(!is_settled(&node));
    node.close();
    assert!(is_settled(&node));
}

/// The manager was dropped without being closed.
#[tokio::test(start_paused = true)]
async fn dropped_node_sends_its_pending_deletes() {
    for dials in [
        vec![],
        vec![FakeDial::Accept, FakeDial::Refuse, FakeDial::Refuse],
    ] {
        let (server, node) = rig(dials);
        prove(&server, &node, 0).await;
        let sent = send(&node, &delete(1, 1_000)).await;
        server.hang_up(0);
        sent.await.unwrap().unwrap_err();
        drop(node);
        after(500).await;
        assert_eq!(deletes(&server, 1), ["01"]);
        assert_eq!(tasks(), 1);
        server.reply(1, 0, Ok(Value::Int(1)));
        settle().await;
        assert_eq!(tasks(), 0);
        assert_eq!(server.dropped(), 2);
    }
    // The node is dropped when the key must have expired, even if the server is down.
    let (server, node) = rig([vec![FakeDial::Accept], vec![FakeDial::Refuse; 1_000]].concat());
    prove(&server, &node, 0).await;
    let sent = send(&node, &delete(1, 1_000)).await;
    server.hang_up(0);
    sent.await.unwrap().unwrap_err();
    drop(node);
    after(120_000).await;
    assert_eq!(tasks(), 0);
}

/// The task that would send them has ended with the runtime.
#[test]
fn pending_deletes_end_with_the_runtime() {
    let (server, node) = rig([vec![FakeDial::Accept], vec![FakeDial::Refuse; 1_000]].concat());
    paused().block_on(async {
        prove(&server, &node, 0).await;
        let sent = send(&node, &delete(1, 1_000)).await;
        server.hang_up(0);
        sent.await.unwrap().unwrap_err();
        after(1_000).await;
    });
    assert!(is_settled(&node));
}

#[tokio::test(start_paused = true)]
async fn closing_waits_one_second_for_a_node_that_is_down() {
    let (server, node) = rig([vec![FakeDial::Accept], vec![FakeDial::Refuse; 1_000]].concat());
    prove(&server, &node, 0).await;
    let _sent = send(&node, &delete(1, 1_000)).await;
    server.hang_up(0);
    settle().await;
    let settled = tokio::spawn(node.settled());
    after(900).await;
    assert!(!settled.is_finished());
    after(200).await;
    assert!(settled.is_finished());
    assert!(!is_settled(&node));
}
