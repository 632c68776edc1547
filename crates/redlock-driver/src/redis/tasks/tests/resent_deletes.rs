//! Deletes whose execution is uncertain are sent again.

use super::syntaxes::{OLD, done};
use super::*;

#[tokio::test(start_paused = true)]
async fn delete_of_a_broken_connection_is_sent_on_the_next() {
    let (server, node) = rig([]);
    prove(&server, &node, 0).await;
    let sent = send(&node, &delete(1, 1_000)).await;
    server.hang_up(0);
    settle().await;
    // The result of the first delete is unknown, and the reply to the second one does not show it.
    assert_eq!(
        sent.await.unwrap(),
        unknown(CauseKind::Disconnected, "broken pipe")
    );
    assert_eq!(
        (server.calls(1), server.dialled()),
        (vec!["EVAL 01".to_owned()], 2)
    );
    assert!(
        server.reply(1, 0, Ok(Value::Int(0))),
        "the node waits for this reply"
    );
    prove(&server, &node, 1).await;
    assert_eq!(server.calls(1).len(), 2);
}

#[tokio::test(start_paused = true)]
async fn only_deletes_are_sent_again() {
    let (server, node) = rig([]);
    // The server accepts this syntax.
    for _ in 0..2 {
        done(
            &(server.clone(), Arc::clone(&node)),
            0,
            OLD,
            &extend(9, 1_000),
        )
        .await;
    }
    let sent = [
        send(&node, &set(1, 1_000)).await,
        send(&node, &delete(2, 1_000)).await,
        send(&node, &extend(3, 1_000)).await,
        send(&node, &fenced(4, 1_000)).await,
        send(&node, &delete(5, 1_000)).await,
    ];
    server.hang_up(0);
    settle().await;
    assert_eq!(server.calls(1), ["EVAL 02", "EVAL 05"]);
    let mut replies = Vec::new();
    for sent in sent {
        replies.push(sent.await.unwrap());
    }
    let lost = unknown(CauseKind::Disconnected, "broken pipe");
    assert_eq!(replies, vec![lost; 5]);
}

#[tokio::test(start_paused = true)]
async fn pending_delete_is_sent_before_waiting_commands() {
    let refuse = FakeDial::RefuseAfter(Duration::from_millis(5));
    let (server, node) = rig([
        FakeDial::Accept,
        refuse,
        FakeDial::AcceptAfter(Duration::from_millis(5)),
    ]);
    prove(&server, &node, 0).await;
    let _sent = send(&node, &delete(1, 1_000)).await;
    server.hang_up(0);
    settle().await;
    let waits = send(&node, &set(2, 1_000)).await;
    after(5).await;
    assert_eq!(waits.await.unwrap(), down());
    after(100).await;
    assert_eq!(server.calls(1), ["EVAL 01"]);
    server.reply(1, 0, Ok(Value::Int(1)));

    let _sent = send(&node, &delete(3, 1_000)).await;
    server.hang_up(1);
    settle().await;
    let _waits = send(&node, &set(3, 1_000)).await;
    after(5).await;
    assert_eq!(server.calls(2), ["EVAL 03", "SET 03"]);
}

#[tokio::test(start_paused = true)]
async fn delete_without_a_reply_is_sent_on_the_next_connection_too() {
    let (server, node) = rig([]);
    prove(&server, &node, 0).await;
    let first = send(&node, &delete(1, 100)).await;
    let second = send(&node, &delete(2, 100)).await;
    after(100).await;
    assert_eq!(server.calls(1), ["EVAL 01", "EVAL 02"]);
    server.reply(1, 0, Ok(Value::Int(1)));
    server.reply(1, 1, Ok(Value::Int(0)));
    // The delete that was sent again may have arrived first. So a missing key proves nothing.
    server.reply(0, 1, Ok(Value::Int(0)));
    assert_eq!(
        first.await.unwrap(),
        Err(Fault::Unknown(Cause::new(CauseKind::Timeout)))
    );
    server.reply(0, 2, Ok(Value::Int(1)));
    assert_eq!(second.await.unwrap(), Ok(Reply::Int(1)));
    assert_eq!(server.dialled(), 2);
}

#[tokio::test(start_paused = true)]
async fn pending_delete_is_dropped_when_its_key_must_have_expired() {
    let (server, node) = rig([vec![FakeDial::Accept], vec![FakeDial::Refuse; 1_000]].concat());
    prove(&server, &node, 0).await;
    let _sent = send(&node, &delete(1, 1_000)).await;
    server.hang_up(0);
    after(64_000).await;
    server.accept_all();
    prove(&server, &node, 1).await;
    assert_eq!(server.calls(1).len(), 1);
}
