//! A request that may have been executed is never reported as not executed, however it is repeated.

use std::assert_matches;

use super::*;

const UNCLEAR: &str = "ERR Command is not available: 'EVAL'";

/// Sends a request, gives it these replies one after the other, and returns its result.
async fn play(request: &Request, replies: &[Value]) -> Result<Reply, Fault> {
    let (server, node) = rig([]);
    let sent = send(&node, request).await;
    for (call, reply) in replies.iter().enumerate() {
        server.reply(0, call, Ok(reply.clone()));
        settle().await;
    }
    sent.await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn refusal_of_the_next_syntax_keeps_the_doubt() {
    for (request, errors) in [
        (set(1, 100), &[UNCLEAR, "LOADING"][..]),
        (delete(1, 100), &[UNCLEAR, "LOADING"]),
        (extend(1, 100), &[UNCLEAR, "ERR unknown command", "LOADING"]),
    ] {
        let replies: Vec<_> = errors.iter().copied().map(error_reply).collect();
        assert_eq!(
            play(&request, &replies).await,
            unknown(CauseKind::Server, "LOADING"),
            "{request:?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn key_that_an_earlier_try_may_have_deleted_is_not_reported_missing() {
    for (found, expected) in [
        (1, Ok(Reply::Int(1))),
        (0, unknown(CauseKind::Server, UNCLEAR)),
    ] {
        assert_eq!(
            play(&delete(1, 100), &[error_reply(UNCLEAR), Value::Int(found)]).await,
            expected
        );
    }
    // An extension finds the key with another token all the same.
    let replies = [
        error_reply(UNCLEAR),
        error_reply("ERR wrong number of arguments"),
        Value::Nil,
    ];
    assert_eq!(play(&extend(1, 100), &replies).await, Ok(Reply::Int(0)));
}

#[tokio::test(start_paused = true)]
async fn node_that_goes_down_keeps_the_doubt() {
    for request in [
        extend(1, 100),
        crate::redis::testing::delayed_release(1, 100, 5_000),
    ] {
        let (server, node) = rig([FakeDial::Accept, FakeDial::Refuse]);
        let sent = send(&node, &request).await;
        server.hang_up(0);
        assert_matches!(sent.await.unwrap(), Err(Fault::Unknown(_)), "{request:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn one_error_for_a_whole_batch_leaves_all_of_it_unknown() {
    let (server, node) = rig([]);
    let sent = [1, 2].map(|token| tokio::spawn(node.send_and_wait(&fenced(token, 100))));
    settle().await;
    server.reply(0, 0, Ok(Value::Int(1)));
    server.reply(0, 1, error_reply("LOADING").extract_error());
    for sent in sent {
        assert_matches!(sent.await.unwrap(), Err(Fault::Unknown(_)));
    }
}
