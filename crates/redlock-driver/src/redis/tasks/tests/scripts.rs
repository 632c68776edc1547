//! Scripts that the server has lost are sent again in full.

use super::syntaxes::{OLD, done};
use super::*;
use crate::redis::testing::on_two_keys;

/// Makes a node whose server has all scripts.
async fn known() -> (FakeServer, Arc<ManagedConnection<FakeServer>>) {
    let rig = rig([]);
    for command in [fenced(9, 1_000), delete(9, 1_000), extend(9, 1_000)] {
        done(&rig, 0, OLD, &command).await;
    }
    rig
}

#[tokio::test(start_paused = true)]
async fn missing_acquire_script_is_not_sent_behind_its_delete() {
    let (server, node) = known().await;
    let acquire = send(&node, &fenced(1, 1_000)).await;
    let deleted = send(&node, &delete(1, 1_000)).await;
    server.reply(0, 3, Ok(error_reply("NOSCRIPT first")));
    server.reply(0, 4, Ok(error_reply("NOSCRIPT first")));
    settle().await;
    assert_eq!(
        server.calls(0)[3..],
        ["EVALSHA 01", "EVALSHA 01", "EVAL 01"]
    );
    assert_eq!(
        server.words(0, 5)[1],
        redlock_core::script::COMPARE_AND_DELETE
    );
    assert_eq!(
        acquire.await.unwrap(),
        Ok(Reply::Error(ServerError::new("NOSCRIPT", "first")))
    );
    server.reply(0, 5, Ok(Value::Int(0)));
    assert_eq!(deleted.await.unwrap(), Ok(Reply::Int(0)));
}

/// The next acquire of the resource is sent before the server has replied that it does not have the
/// script of the delete.
#[tokio::test(start_paused = true)]
async fn acquire_is_sent_again_behind_a_repeated_delete() {
    let second_key = || Value::Array(vec![Value::Int(2)]);
    for (acquire, taken) in [
        (set(2, 1_000), Value::Nil),
        (fenced(2, 1_000), Value::Int(0)),
        (on_two_keys(&set(2, 1_000)), second_key()),
        (on_two_keys(&fenced(2, 1_000)), second_key()),
    ] {
        let (server, node) = known().await;
        let deleted = send(&node, &delete(1, 1_000)).await;
        let acquired = send(&node, &acquire).await;
        let verb = server.calls(0)[4].clone();
        server.reply(0, 3, Ok(error_reply("NOSCRIPT No matching script")));
        server.reply(0, 4, Ok(taken.clone()));
        settle().await;
        assert_eq!(
            server.calls(0)[3..],
            ["EVALSHA 01", &verb, "EVAL 01", &verb]
        );
        server.reply(0, 5, Ok(Value::Int(1)));
        server.reply(0, 6, Ok(taken));
        assert_eq!(deleted.await.unwrap(), Ok(Reply::Int(1)));
        // This reply counts: the key belongs to another owner.
        acquired.await.unwrap().unwrap();
        assert_eq!(server.calls(0).len(), 7);
    }
}

#[tokio::test(start_paused = true)]
async fn read_is_sent_again_only_behind_a_delete_that_came_before_it() {
    let no_script = || Ok(error_reply("NOSCRIPT No matching script"));
    let value = || Ok(Value::BulkString(b"other".to_vec()));
    let (earlier, later) = (delete(1, 1_000), delete(2, 1_000));
    let read = Request::read(Arc::clone(&earlier.key), earlier.deadline);

    let (server, node) = known().await;
    let _earlier = send(&node, &earlier).await;
    let found = send(&node, &read).await;
    let _later = send(&node, &later).await;
    server.reply(0, 3, no_script());
    server.reply(0, 4, value());
    settle().await;
    assert_eq!(server.words(0, 7)[0], "GET");

    server.reply(0, 5, no_script());
    server.reply(0, 6, Ok(Value::Int(1)));
    server.reply(0, 7, value());
    settle().await;
    assert_eq!(server.calls(0)[8..], ["EVAL 02"]);

    let other = Reply::Text(b"other".as_slice().into());
    assert_eq!(found.await.unwrap(), Ok(other));
}

#[tokio::test(start_paused = true)]
async fn repeated_delete_is_sent_before_waiting_commands() {
    let (server, node) = known().await;
    let _deleted = send(&node, &delete(1, 1_000)).await;
    server.reply(0, 3, Ok(error_reply("NOSCRIPT No matching script")));
    // These are queued before the driver of the connection has read the reply.
    let sent = [
        tokio::spawn(node.send_and_wait(&set(2, 1_000))),
        tokio::spawn(node.send_and_wait(&set(3, 1_000))),
    ];
    settle().await;
    let calls = server.calls(0);
    let place = |call: &str| calls.iter().position(|other| other == call).unwrap();
    assert!(place("EVAL 01") < place("SET 03"), "{calls:?}");
    assert!(sent.iter().all(|sent| !sent.is_finished()));
}
