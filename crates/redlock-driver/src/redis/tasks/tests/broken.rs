//! Commands and late replies on connections that broke or were replaced.

use std::assert_matches;

use super::*;

#[tokio::test(start_paused = true)]
async fn late_reply_arrives_on_a_retired_connection() {
    let (server, node) = rig([]);
    let late = send(&node, &set(1, 100)).await;
    after(99).await;
    assert_eq!(server.dialled(), 1);
    after(1).await;
    assert_eq!(server.dialled(), 2);

    let next = send(&node, &set(2, 1_000)).await;
    assert_eq!(
        (server.calls(0), server.calls(1)),
        (vec!["SET 01".to_owned()], vec!["SET 02".to_owned()])
    );
    assert_eq!(server.dropped(), 0);
    assert!(server.reply(0, 0, Ok(Value::Okay)));
    assert_eq!(late.await.unwrap(), Ok(Reply::Ok));
    assert_eq!(
        server.dropped(),
        1,
        "a retired connection without missing replies is dropped"
    );
    server.reply(1, 0, Ok(Value::Nil));
    assert_eq!(next.await.unwrap(), Ok(Reply::Nil));
}

#[tokio::test(start_paused = true)]
async fn delete_follows_its_acquire_on_a_retired_connection() {
    let (server, node) = rig([]);
    let acquire = send(&node, &set(1, 100)).await;
    after(110).await;
    let deleted = send(&node, &delete(1, 500)).await;
    assert_eq!(server.calls(0), ["SET 01", "EVAL 01"]);
    assert_eq!(server.calls(1), ["EVAL 01"]);
    let other = send(&node, &delete(2, 500)).await;

    // The caller gets the reply of the current connection, where the other copy may have come
    // first.
    server.reply(1, 0, Ok(Value::Int(0)));
    assert_eq!(
        deleted.await.unwrap(),
        Err(Fault::Unknown(Cause::new(CauseKind::Timeout)))
    );
    settle().await;
    assert_eq!((server.calls(0).len(), server.calls(1).len()), (2, 2));
    server.reply(1, 1, Ok(Value::Int(0)));
    assert_eq!(other.await.unwrap(), Ok(Reply::Int(0)));
    server.reply(0, 0, Ok(Value::Okay));
    assert_eq!(acquire.await.unwrap(), Ok(Reply::Ok));
    assert_eq!(server.dropped(), 0);
    assert!(
        server.reply(0, 1, Ok(Value::Int(1))),
        "the node waits for this reply"
    );
    settle().await;
    assert_eq!((server.dropped(), server.dialled()), (1, 2));
}

/// The replies to an acquire and an extension come together. The connection must stay until the
/// extension, which the server has rejected in one syntax, has its reply in another.
#[tokio::test(start_paused = true)]
async fn command_is_sent_again_on_a_retired_connection() {
    let (server, node) = rig([]);
    // The new connection does not reply first.
    server.test_idle();
    let _late = send(&node, &set(1, 100)).await;
    let sent =
        [set(2, 1_000_000), extend(3, 1_000_000)].map(|it| tokio::spawn(node.send_and_wait(&it)));
    after(110).await;
    assert_eq!((server.calls(0).len(), server.dialled()), (3, 2));
    for (call, reply) in [
        Value::Okay,
        Value::Okay,
        error_reply("ERR unknown command 'EVAL'"),
    ]
    .into_iter()
    .enumerate()
    {
        server.reply(0, call, Ok(reply));
    }
    settle().await;
    for call in 3..5 {
        server.reply(0, call, Ok(error_reply("ERR unknown command")));
        settle().await;
    }
    let [acquire, extension] = sent;
    assert_eq!(acquire.now_or_never().unwrap().unwrap(), Ok(Reply::Ok));
    assert_matches!(
        extension.now_or_never().unwrap().unwrap(),
        Ok(Reply::Error(_))
    );
}

#[tokio::test(start_paused = true)]
async fn delete_follows_its_acquire_when_the_node_is_down() {
    let (server, node) = rig([FakeDial::Accept, FakeDial::Refuse]);
    let _acquire = send(&node, &set(1, 100)).await;
    after(100).await;
    assert_eq!(
        send(&node, &delete(1, 500)).await.await.unwrap(),
        unknown(CauseKind::Unreachable, "connection refused")
    );
    settle().await;
    assert_eq!(server.calls(0), ["SET 01", "EVAL 01"]);
}

#[tokio::test(start_paused = true)]
async fn retired_connection_is_dropped_when_the_key_must_have_expired() {
    let (server, node) = rig([]);
    let acquire = send(&node, &set(1, 100)).await;
    after(110).await;
    let deleted = send(&node, &delete(1, 500)).await;
    server.reply(1, 0, Ok(Value::Int(0)));
    deleted.await.unwrap().unwrap_err();
    acquire.abort();
    after(1_000).await;
    assert_eq!(server.dropped(), 0);
    after(70_000).await;
    assert_eq!(server.dropped(), 1);
}

#[tokio::test(start_paused = true)]
async fn cancelled_acquire_does_not_keep_a_retired_connection() {
    let (server, node) = rig([]);
    let acquire = send(&node, &set(1, 100)).await;
    after(110).await;
    acquire.abort();
    settle().await;
    assert_eq!(server.dropped(), 1);
    let _deleted = send(&node, &delete(1, 500)).await;
    assert_eq!((server.calls(0).len(), server.calls(1).len()), (1, 1));
}

#[tokio::test(start_paused = true)]
async fn broken_connection_is_replaced_once() {
    let (server, node) = rig([
        FakeDial::Accept,
        FakeDial::AcceptAfter(Duration::from_millis(20)),
    ]);
    let first = send(&node, &set(1, 1_000)).await;
    let second = send(&node, &set(2, 1_000)).await;
    server.hang_up(0);
    settle().await;
    for sent in [first, second] {
        assert_eq!(
            sent.await.unwrap(),
            unknown(CauseKind::Disconnected, "broken pipe")
        );
    }
    let waits = send(&node, &set(3, 1_000)).await;
    after(20).await;
    assert_eq!(
        (server.calls(1), server.dialled()),
        (vec!["SET 03".to_owned()], 2)
    );
    server.reply(1, 0, Ok(Value::Okay));
    assert_eq!(waits.await.unwrap(), Ok(Reply::Ok));
}

#[tokio::test(start_paused = true)]
async fn unwritten_commands_of_a_broken_connection_go_to_the_next() {
    for waiting in [1, 100] {
        let (server, node) = rig([FakeDial::BreakAfter(Duration::from_millis(10))]);
        let sent: Vec<_> = (0..waiting)
            .map(|_| tokio::spawn(node.send_and_wait(&set(1, 1_000))))
            .collect();
        settle_all().await;
        after(10).await;
        settle_all().await;
        assert!((1..=waiting).contains(&server.calls(0).len()));
        // The first reply shows that the server works. Then the others are sent.
        for number in 0.. {
            if number == server.calls(1).len() {
                break;
            }
            server.reply(1, number, Ok(Value::Okay));
            settle().await;
        }
        // Commands that were still queued when the connection broke fail as not executed. No result
        // is unknown.
        for sent in sent {
            let reply = sent.await.unwrap();
            assert_matches!(reply, Ok(Reply::Ok) | Err(Fault::NotExecuted(_)));
            assert!(waiting > 1 || reply == Ok(Reply::Ok));
        }
        let next = send(&node, &set(2, 1_000)).await;
        server.reply(1, server.calls(1).len() - 1, Ok(Value::Okay));
        assert_eq!(next.await.unwrap(), Ok(Reply::Ok));
        assert_eq!((server.dialled(), server.dropped()), (2, 1));
    }
}

/// If the second connection breaks too, the server does not work.
#[tokio::test(start_paused = true)]
async fn command_is_moved_to_another_connection_once() {
    let broken = || FakeDial::BreakAfter(Duration::from_millis(10));
    let (server, node) = rig([broken(), broken(), broken()]);
    let sent = tokio::spawn(node.send_and_wait(&set(1, 1_000)));
    for _ in 0..3 {
        after(10).await;
        settle_all().await;
    }
    let fault = sent.now_or_never().unwrap().unwrap().unwrap_err();
    assert_matches!(&fault, Fault::NotExecuted(cause) if cause.kind() == CauseKind::Disconnected);
    assert!(server.dialled() >= 2);
}

#[tokio::test(start_paused = true)]
async fn delete_is_sent_until_it_has_a_reply_although_connections_break_before() {
    let broken = || FakeDial::BreakAfter(Duration::from_millis(10));
    let (server, node) = rig([broken(), broken(), broken()]);
    let sent = tokio::spawn(node.send_and_wait(&delete(1, 60_000)));
    for _ in 0..3 {
        after(10).await;
        settle_all().await;
    }
    assert!(sent.await.unwrap().is_err());
    after(10_000).await;
    assert!(server.dialled() > 3);
    assert!(server.calls(3).iter().all(|call| call.ends_with(" 01")));
    assert!(!server.calls(3).is_empty());
}

#[tokio::test(start_paused = true)]
async fn late_failure_does_not_affect_the_next_connection() {
    let (server, node) = rig([]);
    let late = send(&node, &set(1, 100)).await;
    after(100).await;
    let next = send(&node, &set(2, 1_000)).await;
    server.hang_up(0);
    assert_eq!(
        late.await.unwrap(),
        unknown(CauseKind::Disconnected, "broken pipe")
    );
    server.reply(1, 0, Ok(Value::Okay));
    assert_eq!(next.await.unwrap(), Ok(Reply::Ok));
    let again = send(&node, &set(3, 1_000)).await;
    server.reply(1, 1, Ok(Value::Okay));
    assert_eq!(again.await.unwrap(), Ok(Reply::Ok));
    assert_eq!(server.dialled(), 2);
}

#[tokio::test(start_paused = true)]
async fn parse_error_closes_the_connection() {
    let (server, node) = rig([]);
    let parse = send(&node, &set(1, 1_000)).await;
    let other = send(&node, &set(2, 1_000)).await;
    server.reply(0, 0, Err((ErrorKind::Parse, "odd").into()));
    settle().await;
    let fault = unknown(CauseKind::UnexpectedReply, "parse error: odd");
    assert_eq!(parse.await.unwrap(), fault);
    assert_eq!(other.now_or_never().unwrap().unwrap(), fault);
    assert_eq!((server.dialled(), server.dropped()), (2, 1));
}

#[tokio::test(start_paused = true)]
async fn server_error_is_a_reply() {
    let (server, node) = rig([]);
    for (call, line) in ["BUSY with a script", "MOVED 7 host:1"]
        .into_iter()
        .enumerate()
    {
        let sent = send(&node, &set(1, 1_000)).await;
        server.reply(0, call, Ok(error_reply(line)));
        let (code, message) = line.split_once(' ').unwrap();
        assert_eq!(
            sent.await.unwrap(),
            Ok(Reply::Error(ServerError::new(code, message)))
        );
    }
    let sent = send(&node, &set(1, 1_000)).await;
    server.reply(0, 2, error_reply("OOM no memory").extract_error());
    assert_eq!(
        sent.await.unwrap(),
        Ok(Reply::Error(ServerError::new("OOM", "no memory")))
    );
    assert_eq!(server.dialled(), 1);
}

#[tokio::test(start_paused = true)]
async fn node_that_accepts_and_never_replies_is_down() {
    let (server, node) = rig([]);
    let _first = send(&node, &set(1, 100)).await;
    after(100).await;
    // After the first connection without a reply, the node connects again.
    let _second = send(&node, &set(2, 200)).await;
    assert_eq!(
        (server.calls(1), server.dialled()),
        (vec!["SET 02".to_owned()], 2)
    );
    after(100).await;
    let third = send(&node, &set(3, 300)).await;
    assert_eq!(third.await.unwrap(), not_sent(Problem::NoReply));
    assert_eq!(server.dialled(), 2);

    // After a pause, the next request gets a new connection.
    after(1_800).await;
    let sent = send(&node, &set(9, 2_200)).await;
    server.reply(2, 0, Ok(Value::Okay));
    assert_eq!(sent.await.unwrap(), Ok(Reply::Ok));

    // After a reply, the failures before it do not count.
    let _fourth = send(&node, &set(4, 2_200)).await;
    after(100).await;
    let fifth = send(&node, &set(5, 3_000)).await;
    server.reply(3, 0, Ok(Value::Okay));
    assert_eq!(fifth.await.unwrap(), Ok(Reply::Ok));
}

#[tokio::test(start_paused = true)]
async fn time_to_connect_is_not_held_against_the_connection() {
    let (server, node) = rig([FakeDial::AcceptAfter(Duration::from_millis(90))]);
    let sent = send(&node, &set(1, 100)).await;
    after(150).await;
    assert_eq!(
        (server.calls(0), server.dialled()),
        (vec!["SET 01".to_owned()], 1)
    );
    after(39).await;
    assert_eq!(server.dialled(), 1);
    after(1).await;
    assert_eq!(server.dialled(), 2);
    server.reply(0, 0, Ok(Value::Okay));
    assert_eq!(sent.await.unwrap(), Ok(Reply::Ok));
}

#[tokio::test(start_paused = true)]
async fn late_command_is_sent_only_if_it_deletes() {
    let (server, node) = rig([]);
    prove(&server, &node, 0).await;
    after(100).await;
    let timeout = Err(Fault::NotExecuted(Cause::new(CauseKind::Timeout)));
    assert_eq!(
        node.send_and_wait(&set(1, 100)).now_or_never(),
        Some(timeout.clone())
    );
    assert_eq!(
        node.send_and_wait(&extend(1, 99)).now_or_never(),
        Some(timeout)
    );
    let deleted = send(&node, &delete(1, 50)).await;
    assert_eq!(server.calls(0)[1..], ["EVAL 01"]);
    after(100).await;
    server.reply(0, 1, Ok(Value::Int(1)));
    assert_eq!(deleted.await.unwrap(), Ok(Reply::Int(1)));
    assert_eq!(server.dialled(), 1);
}

#[tokio::test(start_paused = true)]
async fn stalled_connection_is_used_again_if_it_replies_before_another_is_open() {
    for dial in [FakeDial::Hang, FakeDial::Refuse] {
        let (server, node) = rig([vec![FakeDial::Accept], vec![dial; 99]].concat());
        prove(&server, &node, 0).await;
        // Its lease gives it up, and the connection is kept all the same.
        let late = send(&node, &extend(1, 100)).await;
        after(2_500).await;
        late.abort();
        settle().await;
        server.reply(0, 1, Ok(Value::Int(1)));
        settle().await;
        prove(&server, &node, 0).await;
        assert_eq!(server.dropped(), 0);
    }
}

#[tokio::test(start_paused = true)]
async fn connection_that_is_behind_is_not_replaced_while_it_replies() {
    let (server, node) = rig([]);
    let mut sent = Vec::new();
    for number in 1..=4 {
        sent.push(send(&node, &delete(number, 500)).await);
    }
    for (call, sent) in sent.into_iter().enumerate() {
        after(400).await;
        server.reply(0, call, Ok(Value::Int(1)));
        assert_eq!(sent.await.unwrap(), Ok(Reply::Int(1)));
    }
    assert_eq!((server.dialled(), server.calls(0).len()), (1, 4));
}
