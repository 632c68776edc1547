//! With a restart guard, a node sends no acquire to a server that was started too recently.

use std::sync::Arc;
use std::time::Duration;

use redis::Value;
use redlock_core::{CauseKind, Fault, Reply};

use super::{ManagedOptions, Sent, after, rig_with, send, settle};
use crate::redis::ManagedConnection;
use crate::redis::testing::{FakeDial, FakeServer, delete, extend, fenced, set};
use crate::request::NodeSettings;

const GUARD: Duration = Duration::from_secs(30);

fn rig(
    dials: impl IntoIterator<Item = FakeDial>,
) -> (FakeServer, Arc<ManagedConnection<FakeServer>>) {
    let (server, node) = rig_with(
        dials,
        ManagedOptions {
            settings: NodeSettings {
                restart_guard: Some(GUARD),
                ..NodeSettings::default()
            },
            ..ManagedOptions::default()
        },
    );
    server.test_info();
    (server, node)
}

fn info(run_id: &str, uptime: u64) -> Value {
    let run = format!("run_id:{run_id}\r\nuptime_in_seconds:{uptime}\r\n");
    Value::BulkString(format!("{run}role:master\r\nconnected_slaves:0\r\n").into_bytes())
}

/// Refuses the commands with which a dial counts the replicas of a server without `INFO`.
async fn refuse_count(server: &FakeServer) {
    settle().await;
    assert_eq!(server.calls(0)[1..], ["HELLO -", "WAIT -"]);

    for call in [1, 2] {
        server.reply(0, call, redis::parse_redis_value(b"-NOPERM no\r\n"));
    }
}

/// Waits for the result of a command, and fails if there is none.
async fn ended(sent: Sent) -> Result<Reply, Fault> {
    tokio::time::timeout(Duration::from_secs(60), sent)
        .await
        .expect("a reply")
        .unwrap()
}

#[track_caller]
fn kept_back(result: &Result<Reply, Fault>, text: &str) {
    match result {
        Err(Fault::NotExecuted(cause)) if cause.kind() == CauseKind::Quarantined => {
            assert!(cause.to_string().contains(text), "{cause}");
        }
        other => panic!("{other:?}"),
    }
}

#[tokio::test(start_paused = true)]
async fn young_server_gets_no_acquire() {
    let (server, node) = rig([]);
    let waiting = send(&node, &set(1, 1_000_000)).await;
    let release = send(&node, &delete(2, 1_000_000)).await;
    assert_eq!(
        server.calls(0),
        ["INFO -"],
        "other commands wait for its reply"
    );
    // The uptime counts from the arrival of the reply.
    after(500).await;
    server.reply(0, 0, Ok(info("a", 11)));
    kept_back(
        &ended(waiting).await,
        "restarted 10 s ago, no votes for 20 s more",
    );
    settle().await;
    assert_eq!(server.calls(0), ["INFO -", "EVAL 02"], "a release is sent");
    server.reply(0, 1, Ok(Value::Int(1)));
    assert_eq!(ended(release).await, Ok(Reply::Int(1)));

    let extension = send(&node, &extend(3, 1_000_000)).await;
    assert_eq!(server.calls(0)[2..], ["EVAL 03"], "so does an extension");
    server.reply(0, 2, Ok(Value::Int(1)));
    ended(extension).await.unwrap();
    after(19_900).await;
    kept_back(
        &ended(send(&node, &fenced(4, 1_000_000)).await).await,
        "no votes for 1 s more",
    );
    after(100).await;
    let _old_enough = send(&node, &set(5, 1_000_000)).await;
    assert_eq!(server.calls(0)[3..], ["SET 05", "INFO -"]);
}

#[tokio::test(start_paused = true)]
async fn each_connection_asks_for_the_uptime() {
    let (server, node) = rig([]);
    let first = send(&node, &set(1, 1_000_000)).await;
    server.reply(0, 0, Ok(info("a", 1_000)));
    settle().await;
    server.hang_up(0);
    ended(first).await.unwrap_err();
    settle().await;
    assert_eq!(server.calls(1), ["INFO -"]);
    let second = send(&node, &set(2, 1_000_000)).await;
    server.reply(1, 0, Ok(info("b", 0)));
    kept_back(
        &ended(second).await,
        "restarted 0 s ago, no votes for 30 s more",
    );
    assert_eq!(server.calls(1).len(), 1);
}

#[tokio::test(start_paused = true)]
async fn server_without_an_uptime_does_not_vote() {
    let (server, node) = rig([]);
    let first = send(&node, &set(1, 1_000_000)).await;
    server.reply(
        0,
        0,
        redis::parse_redis_value(b"-NOPERM no permissions to run the 'info' command\r\n"),
    );
    refuse_count(&server).await;
    kept_back(&ended(first).await, "+info");
    let _release = send(&node, &delete(2, 1_000_000)).await;
    assert_eq!(server.calls(0)[3..], ["EVAL 02"]);
    after(1_000).await;
    assert_eq!(server.calls(0)[4..], ["INFO -"], "asked again");
    // As Dragonfly replies.
    server.reply(
        0,
        4,
        Ok(Value::BulkString(
            b"redis_version:7.4.0\r\nuptime_in_seconds:1000\r\n".to_vec(),
        )),
    );
    settle().await;
    kept_back(
        &ended(send(&node, &set(3, 1_000_000)).await).await,
        "INFO has no run_id",
    );
    after(1_000).await;
    server.reply(0, 5, Ok(info("a", 1_000)));
    settle().await;
    let _votes = send(&node, &set(4, 1_000_000)).await;
    assert_eq!(server.calls(0)[6..], ["SET 04"]);
    after(10_000).await;
    assert_eq!(
        server.calls(0).len(),
        7,
        "a known uptime is not queried again"
    );
}

#[tokio::test(start_paused = true)]
async fn server_that_does_not_reply_to_info_is_down() {
    let (server, node) = rig([]);
    let first = send(&node, &set(1, 1_000_000)).await;
    after(1_000).await;
    let fault = ended(first).await.unwrap_err();
    assert_eq!(fault.cause().kind(), CauseKind::Unreachable);
    assert_eq!(server.calls(0), ["INFO -"]);
    // It replies to the latest attempt.
    let last = server.dialled() - 1;
    assert!(last > 0);
    assert_eq!(server.calls(last), ["INFO -"]);
    server.reply(last, 0, Ok(info("a", 1_000)));
    settle().await;
    let _votes = send(&node, &set(2, 1_000_000)).await;
    assert_eq!(server.calls(last)[1..], ["SET 02"]);
}

#[tokio::test(start_paused = true)]
async fn closed_node_asks_no_more() {
    let (server, node) = rig([]);
    let first = send(&node, &set(1, 1_000_000)).await;
    server.reply(0, 0, redis::parse_redis_value(b"-NOPERM no\r\n"));
    refuse_count(&server).await;
    ended(first).await.unwrap_err();
    node.close();
    after(10_000).await;
    assert_eq!((server.calls(0).len(), server.dropped()), (3, 1));
}
