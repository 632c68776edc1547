//! Limits of queues and connections, closing a node, and secrets in errors.

use super::*;

#[tokio::test(start_paused = true)]
async fn unanswered_commands_are_bounded() {
    let (server, node) = rig([]);
    prove(&server, &node, 0).await;
    let overloaded = Some(Err(Fault::NotExecuted(Cause::new(CauseKind::Overloaded))));
    let mut sent: Vec<_> = (0..ROOM_FOR_ACQUIRES)
        .map(|_| tokio::spawn(node.send_and_wait(&set(1, 1_000))))
        .collect();
    settle_all().await;
    assert_eq!(
        node.send_and_wait(&set(2, 1_000)).now_or_never(),
        overloaded
    );
    assert_eq!(
        node.send_and_wait(&delete(2, 1_000)).now_or_never(),
        overloaded,
        "it has nothing to delete"
    );
    sent.extend(
        (ROOM_FOR_ACQUIRES..MAX_UNANSWERED)
            .map(|_| tokio::spawn(node.send_and_wait(&extend(1, 1_000)))),
    );
    settle_all().await;
    assert!(
        sent.iter().all(|sent| !sent.is_finished()),
        "acquires leave room for renewals"
    );
    assert_eq!(
        node.send_and_wait(&extend(1, 1_000)).now_or_never(),
        overloaded
    );
    assert_eq!(
        node.send_and_wait(&delete(1, 1_000)).now_or_never(),
        overloaded
    );
    // Its first repetition finds no room either.
    settle().await;
    // Written so far: the command of `prove`, the first one by itself, and then batches. The rest
    // is queued.
    let written = server.calls(0).len();
    assert!(
        (2 + MAX_BATCH..MAX_UNANSWERED).contains(&written),
        "{written}"
    );
    server.reply(0, 1, Ok(Value::Okay));
    settle_all().await;
    assert!(server.calls(0).len() > written);
    assert_eq!(
        send(&node, &delete(1, 1_000))
            .await
            .now_or_never()
            .map(Result::unwrap),
        None
    );
    drop(sent);
}

#[tokio::test(start_paused = true)]
async fn waiting_commands_are_bounded() {
    let (server, node) = rig([FakeDial::AcceptAfter(Duration::from_millis(50))]);
    let sent: Vec<_> = (0..ROOM_FOR_ACQUIRES)
        .map(|_| tokio::spawn(node.send_and_wait(&set(1, 1_000))))
        .collect();
    settle_all().await;
    let overloaded = Some(Err(Fault::NotExecuted(Cause::new(CauseKind::Overloaded))));
    assert_eq!(
        node.send_and_wait(&set(2, 1_000)).now_or_never(),
        overloaded
    );
    let deleted = send(&node, &delete(1, 1_000)).await;
    after(50).await;
    settle_all().await;
    assert_eq!(server.calls(0).len(), 32 * MAX_BATCH);
    assert!(!deleted.is_finished(), "it waits for the next batch");
    drop((sent, deleted));
}

#[tokio::test(start_paused = true)]
async fn retired_connections_are_bounded() {
    let (server, node) = rig([]);
    let mut sent = Vec::new();
    for connection in 0..=MAX_RETIRED {
        // Only an extension is missing on the second connection, so that one is closed first.
        let number = u8::try_from(connection).unwrap();
        let deadline = 100 * (u64::from(number) + 1);
        prove(&server, &node, connection).await;
        let command = if connection == 1 {
            extend(number, deadline)
        } else {
            set(number, deadline)
        };
        sent.push(send(&node, &command).await);
        after(100).await;
    }
    assert_eq!((server.dialled(), server.dropped()), (MAX_RETIRED + 2, 1));
    let given_up = unknown(CauseKind::Disconnected, "closed before its reply arrived");
    assert_eq!(sent.remove(1).await.unwrap(), given_up);

    prove(&server, &node, MAX_RETIRED + 1).await;
    let _sixth = send(&node, &set(50, 600)).await;
    after(100).await;
    assert_eq!((server.dialled(), server.dropped()), (MAX_RETIRED + 3, 2));
    assert_eq!(sent.remove(0).await.unwrap(), given_up);
    assert!(sent.iter().all(|sent| !sent.is_finished()));
}

#[tokio::test(start_paused = true)]
async fn closing_fails_all_commands() {
    let closed = Cause::new(CauseKind::Closed);
    let (server, node) = rig([]);
    prove(&server, &node, 0).await;
    let retired = send(&node, &set(1, 100)).await;
    after(100).await;
    let behind = send(&node, &delete(1, 1_000)).await;
    after(100).await;
    let current = send(&node, &set(2, 300)).await;
    node.close();
    for sent in [retired, behind] {
        assert_eq!(sent.await.unwrap(), Err(Fault::Unknown(closed.clone())));
    }
    // It was not written yet, because the first command had no reply.
    assert_eq!(
        current.await.unwrap(),
        Err(Fault::NotExecuted(closed.clone()))
    );
    settle().await;
    assert_eq!((server.dialled(), server.dropped()), (2, 2));
    assert_eq!(
        node.send_and_wait(&delete(1, 1_000)).now_or_never(),
        Some(Err(Fault::NotExecuted(closed.clone())))
    );
    node.close();
    after(10_000).await;
    assert_eq!(server.dialled(), 2);
}

#[tokio::test(start_paused = true)]
async fn closing_cancels_the_dial() {
    let (server, node) = rig([FakeDial::AcceptAfter(Duration::from_millis(50))]);
    let sent = send(&node, &set(1, 1_000)).await;
    node.close();
    assert_eq!(
        sent.await.unwrap(),
        Err(Fault::NotExecuted(Cause::new(CauseKind::Closed)))
    );
    after(100).await;
    assert_eq!(server.calls(0), [""; 0]);
    assert_eq!(Arc::strong_count(&node), 1);
}

#[tokio::test(start_paused = true)]
async fn closed_or_dropped_node_does_not_dial() {
    for close in [true, false] {
        let (server, node) = rig(vec![FakeDial::Refuse; 100]);
        assert_eq!(send(&node, &set(1, 1_000)).await.await.unwrap(), down());
        after(1_000).await;
        if close {
            node.close();
        } else {
            drop(node);
        }
        let before = server.dialled();
        after(60_000).await;
        assert_eq!(server.dialled(), before);
    }
}

#[tokio::test(start_paused = true)]
async fn errors_show_neither_password_nor_token() {
    let echo = redis::make_extension_error("ERR".into(), Some("no user hunter2".into()));
    let client = RedisError::from((ErrorKind::Client, "x", "hunter2".into()));
    let (_bench, node) =
        rig([vec![FakeDial::Say(echo)], vec![FakeDial::Say(client); 100]].concat());
    let first = send(&node, &set(1, 10_000)).await.await.unwrap();
    assert_eq!(
        first,
        Err(Fault::NotExecuted(Cause::new(CauseKind::Server)))
    );
    after(60).await;
    let second = node.send_and_wait(&set(1, 10_000)).await;
    assert_eq!(second, not_executed(CauseKind::Rejected, "client error: x"));

    let (server, node) = rig([]);
    prove(&server, &node, 0).await;
    let sent = send(&node, &set(1, 10_000)).await;
    let token = "01".repeat(20);
    server.reply(0, 1, Ok(error_reply(&format!("ERR what is {token}?"))));
    let third = sent.await.unwrap();
    assert_eq!(third, Ok(Reply::Error(ServerError::new("ERR", ""))));
    let sent = send(&node, &set(1, 10_000)).await;
    server.reply(
        0,
        2,
        Err(io::Error::other(format!("hunter2 {token}")).into()),
    );
    let fourth = sent.await.unwrap();

    let shown = format!("{first:?} {second:?} {third:?} {fourth:?}");
    assert!(!shown.contains("hunter2"), "{shown}");
    assert!(!shown.contains(&token), "{shown}");
}
