//! Servers that reply like replicas.

use std::assert_matches;

use super::*;

/// Sends an acquire on this connection, and replies to it.
async fn ask(
    server: &FakeServer,
    node: &Arc<ManagedConnection<FakeServer>>,
    connection: usize,
    reply: Value,
) -> Sent {
    let sent = send(node, &set(99, 1_000_000)).await;
    let calls = server.calls(connection).len();
    assert!(server.reply(connection, calls - 1, Ok(reply)));
    settle().await;
    sent
}

const READONLY: &str = "READONLY You can't write against a read only replica.";

#[tokio::test(start_paused = true)]
async fn replica_is_replaced_by_the_server_at_the_same_address() {
    // Redis 6.2 wraps the error of a command in a script like this.
    let wrapped = "ERR Error running script (call to f_6f): @user_script:1: @user_script: 1: -READONLY You can't.";
    for sign in [READONLY, "MASTERDOWN Link with MASTER is down", wrapped] {
        let (server, node) = rig([
            FakeDial::Accept,
            FakeDial::AcceptAfter(Duration::from_millis(50)),
        ]);
        prove(&server, &node, 0).await;
        let owed = send(&node, &set(1, 1_000_000)).await;
        let down = ask(&server, &node, 0, error_reply(sign))
            .await
            .await
            .unwrap();
        assert_matches!(down, Ok(Reply::Error(_)));
        assert_eq!(server.dialled(), 2);

        // The old connection is used until the new one is open.
        ask(&server, &node, 0, error_reply(sign))
            .await
            .await
            .unwrap()
            .unwrap();
        assert_eq!(server.dialled(), 2, "one dial at a time");
        after(60).await;
        prove(&server, &node, 1).await;
        assert_eq!(
            (server.dialled(), server.dropped()),
            (2, 0),
            "a reply is missing on the old one"
        );
        // The server may still execute the acquire, so the delete is also sent on the old
        // connection.
        let delete = send(&node, &delete(1, 1_000_000)).await;
        assert_eq!(server.calls(0).last().unwrap(), "EVAL 01");
        assert_eq!(server.calls(1).last().unwrap(), "EVAL 01");
        server.hang_up(0);
        settle().await;
        assert_eq!(
            owed.await.unwrap(),
            unknown(CauseKind::Disconnected, "broken pipe")
        );
        assert_eq!(server.dropped(), 1);
        drop(delete);
    }
}

#[tokio::test(start_paused = true)]
async fn lasting_replica_is_dialled_with_growing_pauses() {
    let (server, node) = rig([]);
    for _ in 0..600 {
        let sent = send(&node, &set(1, 1_000_000)).await;
        // Connecting takes no time here, so the newest connection is in use.
        let connection = server.dialled() - 1;
        let calls = server.calls(connection).len();
        server.reply(connection, calls - 1, Ok(error_reply(READONLY)));
        assert_matches!(sent.await.unwrap(), Ok(Reply::Error(_)));
        after(100).await;
    }
    let dialled = server.dialled();
    assert!((100..300).contains(&dialled), "{dialled} dials in a minute");
    assert_eq!(server.dropped(), dialled - 1);

    // The server is promoted, and becomes a replica again much later. The first attempt follows at
    // once again.
    after(10_000).await;
    prove(&server, &node, server.dialled() - 1).await;
    let before = server.dialled();
    ask(&server, &node, before - 1, error_reply(READONLY))
        .await
        .await
        .unwrap()
        .unwrap();
    assert_eq!(server.dialled(), before + 1);
}

#[tokio::test(start_paused = true)]
async fn replica_stays_in_use_while_dials_fail() {
    let (server, node) = rig([
        FakeDial::Accept,
        FakeDial::Refuse,
        FakeDial::RefuseAfter(Duration::from_millis(900)),
        FakeDial::Panic,
    ]);
    for round in 0..4 {
        ask(&server, &node, 0, error_reply(READONLY))
            .await
            .await
            .unwrap()
            .unwrap();
        after(5_000).await;
        assert_eq!(server.dialled(), round + 2);
    }
    assert_eq!(server.dropped(), 1, "replaced by the new connection");
    prove(&server, &node, 1).await;
}

#[tokio::test(start_paused = true)]
async fn broken_connection_to_a_replica_is_replaced() {
    let (server, node) = rig([
        FakeDial::Accept,
        FakeDial::AcceptAfter(Duration::from_millis(500)),
    ]);
    ask(&server, &node, 0, error_reply(READONLY))
        .await
        .await
        .unwrap()
        .unwrap();
    let under_way = send(&node, &set(1, 1_000_000)).await;
    server.hang_up(0);
    settle().await;
    assert_eq!(
        under_way.await.unwrap(),
        unknown(CauseKind::Disconnected, "broken pipe")
    );
    after(500).await;
    assert_eq!(
        (server.dialled(), server.dropped()),
        (2, 1),
        "the dial that was running serves"
    );
    prove(&server, &node, 1).await;
}

#[tokio::test(start_paused = true)]
async fn closed_node_does_not_reconnect() {
    let (server, node) = rig([
        FakeDial::Accept,
        FakeDial::AcceptAfter(Duration::from_millis(500)),
    ]);
    ask(&server, &node, 0, error_reply(READONLY))
        .await
        .await
        .unwrap()
        .unwrap();
    node.close();
    after(600).await;
    assert_eq!((server.dialled(), server.dropped()), (2, 1));
}
