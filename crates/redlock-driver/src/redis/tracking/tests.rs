//! Watches report each change of a key, and end with the connection.

use std::assert_matches;
use std::future::poll_fn;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use redis::{RedisResult, Value};

use super::TrackingConnection;
use super::state::{MAX_WATCHES, REFUSAL_BACKOFF};
use super::task::IDLE_TIMEOUT;
use crate::redis::testing::{FakeDial, FakeServer};
use crate::request::{KeyState, KeyWatch, ValueDigest};

fn tracking(server: &FakeServer) -> Arc<TrackingConnection<FakeServer>> {
    Arc::new(TrackingConnection::new(
        server.clone(),
        FakeServer::endpoint(),
        "node".into(),
    ))
}

fn watch(tracking: &Arc<TrackingConnection<FakeServer>>, key: &str) -> Box<dyn KeyWatch> {
    Box::new(tracking.watch(&key.into()).expect("a watch"))
}

/// Returns the next state, if there is one at this time.
async fn see(watch: &mut Box<dyn KeyWatch>) -> Option<KeyState> {
    tokio::time::sleep(Duration::from_millis(1)).await;
    let state = poll_fn(|cx| watch.poll_state(cx)).now_or_never();
    tokio::time::sleep(Duration::from_millis(1)).await;
    state
}

async fn watch_once(tracking: &Arc<TrackingConnection<FakeServer>>) {
    match tracking.watch(&"k".into()) {
        Some(watch) => _ = see(&mut (Box::new(watch) as _)).await,
        None => tokio::time::sleep(Duration::from_millis(2)).await,
    }
}

fn okay() -> RedisResult<Value> {
    Ok(Value::Okay)
}

fn text(text: &str) -> RedisResult<Value> {
    Ok(Value::BulkString(text.into()))
}

fn error(line: &[u8]) -> RedisResult<Value> {
    redis::parse_redis_value(line)
}

/// Makes a watch that is connected and has sent its first `GET`.
async fn connected(
    server: &FakeServer,
    tracking: &Arc<TrackingConnection<FakeServer>>,
) -> Box<dyn KeyWatch> {
    let mut watch = watch(tracking, "k");
    assert_eq!(see(&mut watch).await, None);
    server.reply(0, 0, okay());
    assert_eq!(see(&mut watch).await, None);
    assert_eq!(server.calls(0), ["CLIENT -", "GET -"]);
    watch
}

#[tokio::test(start_paused = true)]
async fn key_is_read_once_for_each_change() {
    let server = FakeServer::new([]);
    let tracking = tracking(&server);
    let mut watch = connected(&server, &tracking).await;
    assert_eq!(
        (server.words(0, 0), server.words(0, 1)),
        (words("CLIENT TRACKING ON"), words("GET k"))
    );
    server.reply(0, 1, text("a"));
    assert_eq!(
        see(&mut watch).await,
        Some(KeyState::Held(ValueDigest::of(b"a")))
    );
    // A change of another key is ignored.
    server.invalidate(0, Some("other"));
    assert_eq!(see(&mut watch).await, None);
    server.invalidate(0, Some("k"));
    assert_eq!(see(&mut watch).await, Some(KeyState::Changed));
    assert_eq!(see(&mut watch).await, None);
    server.reply(0, 2, Ok(Value::Nil));
    assert_eq!(see(&mut watch).await, Some(KeyState::Free));
    assert_eq!(see(&mut watch).await, None);
    // A flush changes all keys.
    server.invalidate(0, None);
    assert_eq!(see(&mut watch).await, Some(KeyState::Changed));
    assert_eq!(server.calls(0).len(), 3);
}

#[tokio::test(start_paused = true)]
async fn failover_ends_a_watch_whose_read_has_no_reply() {
    let failovers: [fn(&TrackingConnection<FakeServer>); 2] =
        [TrackingConnection::disconnect, |tracking| {
            tracking.end_watches(|_| true);
        }];

    for fail_over in failovers {
        let server = FakeServer::new([]);
        let tracking = tracking(&server);
        let mut watch = connected(&server, &tracking).await;
        server.reply(0, 1, text("a"));
        assert!(see(&mut watch).await.is_some());

        // The server freezes after it has reported a change.
        server.invalidate(0, Some("k"));
        assert_eq!(see(&mut watch).await, Some(KeyState::Changed));
        assert_eq!(see(&mut watch).await, None);

        fail_over(&tracking);
        assert_eq!(see(&mut watch).await, Some(KeyState::Ended));
    }
}

fn words(line: &str) -> Vec<String> {
    line.split(' ').map(String::from).collect()
}

#[tokio::test(start_paused = true)]
async fn nothing_is_dialled_before_a_key_is_watched() {
    let server = FakeServer::new([]);
    let tracking = tracking(&server);
    let _watch = watch(&tracking, "k");
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(server.dialled(), 0);
}

#[tokio::test(start_paused = true)]
async fn idle_connection_is_closed_and_opened_again() {
    let server = FakeServer::new([]);
    let tracking = tracking(&server);
    let mut first = connected(&server, &tracking).await;
    server.reply(0, 1, text("a"));
    assert!(see(&mut first).await.is_some());
    tokio::time::sleep(10 * IDLE_TIMEOUT).await;
    assert_eq!(server.dropped(), 0, "it is watched");
    drop(first);
    tokio::time::sleep(IDLE_TIMEOUT / 2).await;
    let mut second = watch(&tracking, "k");
    assert_eq!(see(&mut second).await, None);
    drop(second);
    tokio::time::sleep(IDLE_TIMEOUT - Duration::from_secs(1)).await;
    assert_eq!((server.dialled(), server.dropped()), (1, 0));
    tokio::time::sleep(IDLE_TIMEOUT + Duration::from_secs(1)).await;
    assert_eq!(server.dropped(), 1);
    let mut third = watch(&tracking, "k");
    assert_eq!(see(&mut third).await, None);
    assert_eq!(server.dialled(), 2);
}

#[tokio::test(start_paused = true)]
async fn refusal_is_remembered_for_a_minute() {
    let server = FakeServer::new([]);
    let tracking = tracking(&server);
    let mut refused = watch(&tracking, "k");
    assert_eq!(see(&mut refused).await, None);
    server.reply(
        0,
        0,
        error(b"-NOPERM User locker has no permissions to run the 'client|tracking' command\r\n"),
    );
    assert_eq!(see(&mut refused).await, Some(KeyState::Ended));
    tokio::time::sleep(REFUSAL_BACKOFF - Duration::from_secs(1)).await;
    assert!(tracking.watch(&"k".into()).is_none());
    assert_eq!((server.dialled(), server.dropped()), (1, 1));
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(see(&mut watch(&tracking, "k")).await, None);
    assert_eq!(server.dialled(), 2);
}

#[tokio::test(start_paused = true)]
async fn loading_server_has_not_refused() {
    let server = FakeServer::new([]);
    let tracking = tracking(&server);
    let mut first = connected(&server, &tracking).await;
    server.reply(
        0,
        1,
        error(b"-LOADING Redis is loading the dataset in memory\r\n"),
    );
    assert_eq!(see(&mut first).await, Some(KeyState::Ended));
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(see(&mut watch(&tracking, "k")).await, None);
    assert_eq!(server.dialled(), 2);
}

#[tokio::test(start_paused = true)]
async fn key_that_cannot_be_read_ends_no_other_watch() {
    for (line, state) in [
        (
            "-WRONGTYPE Operation against a key\r\n",
            KeyState::Held(ValueDigest::of(&[])),
        ),
        (
            "-NOPERM No permissions to access a key\r\n",
            KeyState::Ended,
        ),
    ] {
        let server = FakeServer::new([]);
        let tracking = tracking(&server);
        let mut first = connected(&server, &tracking).await;
        server.reply(0, 1, text("a"));
        assert!(see(&mut first).await.is_some());
        let mut second = watch(&tracking, "other");
        assert_eq!(see(&mut second).await, None);
        server.reply(0, 2, error(line.as_bytes()));
        assert_eq!(see(&mut second).await, Some(state));
        server.invalidate(0, Some("k"));
        assert_eq!(
            (see(&mut first).await, server.dropped()),
            (Some(KeyState::Changed), 0)
        );
    }
}

#[tokio::test(start_paused = true)]
async fn failed_read_closes_the_connection() {
    let server = FakeServer::new([]);
    let tracking = tracking(&server);
    let mut watch = connected(&server, &tracking).await;
    tokio::time::sleep(Duration::from_secs(4)).await;
    assert_eq!(
        (see(&mut watch).await, server.dropped()),
        (None, 0),
        "the server may be slow"
    );
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(see(&mut watch).await, Some(KeyState::Ended));
    assert_eq!(server.dropped(), 1);
}

#[tokio::test(start_paused = true)]
async fn late_connection_ends_the_watches_and_may_finish() {
    let server = FakeServer::new(
        [
            vec![FakeDial::AcceptAfter(Duration::from_secs(3))],
            vec![FakeDial::Hang; 9],
        ]
        .concat(),
    );
    let tracking = tracking(&server);
    let mut watch: Box<dyn KeyWatch> = Box::new(tracking.watch(&"k".into()).unwrap());
    assert_eq!(see(&mut watch).await, None);
    tokio::time::sleep(Duration::from_millis(3_001)).await;
    assert_eq!(see(&mut watch).await, Some(KeyState::Ended));
    assert!(tracking.watch(&"k".into()).is_none());
    server.reply(0, 0, okay());
    tokio::time::sleep(Duration::from_millis(1)).await;
    assert!(tracking.connection().is_some());
    assert!(tracking.watch(&"k".into()).is_some());
}

#[tokio::test(start_paused = true)]
async fn failures_back_off() {
    let server = FakeServer::new(vec![FakeDial::Refuse; 1_000]);
    let tracking = tracking(&server);
    // A caller that starts a new watch each millisecond.
    for _ in 0..60_000 {
        watch_once(&tracking).await;
    }
    assert!(
        (10..100).contains(&server.dialled()),
        "{}",
        server.dialled()
    );
}

#[tokio::test(start_paused = true)]
async fn short_connections_count_as_failures() {
    let server = FakeServer::new([]);
    let tracking = tracking(&server);
    let mut broken = 0;
    for _ in 0..60_000 {
        watch_once(&tracking).await;
        if server.dialled() > broken {
            server.reply(broken, 0, okay());
            tokio::time::sleep(Duration::from_millis(1)).await;
            server.disconnect(broken);
            broken += 1;
        }
    }
    assert!((10..100).contains(&broken), "{broken}");
}

#[tokio::test(start_paused = true)]
async fn broken_connection_ends_its_watches() {
    let server = FakeServer::new([]);
    let tracking = tracking(&server);
    let mut first = connected(&server, &tracking).await;
    server.reply(0, 1, text("a"));
    assert!(see(&mut first).await.is_some());
    server.disconnect(0);
    assert_eq!(see(&mut first).await, Some(KeyState::Ended));
    assert_eq!(see(&mut first).await, Some(KeyState::Ended));
    // A late push message of the broken connection is ignored.
    server.disconnect(0);
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(see(&mut watch(&tracking, "k")).await, None);
    assert_eq!((server.dialled(), server.dropped()), (2, 1));
}

#[tokio::test(start_paused = true)]
async fn disconnecting_ends_watches_and_reconnects() {
    let server = FakeServer::new([]);
    let tracking = tracking(&server);
    let mut first = connected(&server, &tracking).await;
    server.reply(0, 1, text("a"));
    assert!(see(&mut first).await.is_some());
    tracking.disconnect();
    assert_eq!(see(&mut first).await, Some(KeyState::Ended));
    assert_eq!(see(&mut watch(&tracking, "k")).await, None);
    assert_eq!((server.dialled(), server.dropped()), (2, 1));
}

#[tokio::test(start_paused = true)]
async fn closing_or_dropping_ends_the_task() {
    for close in [true, false] {
        for dialling in [true, false] {
            let server = FakeServer::new(dialling.then_some(FakeDial::Hang));
            let tracking = tracking(&server);
            let mut watch = if dialling {
                let mut watch = watch(&tracking, "k");
                assert_eq!(see(&mut watch).await, None);
                watch
            } else {
                connected(&server, &tracking).await
            };
            if close {
                tracking.close();
                assert_eq!(see(&mut watch).await, dialling.then_some(KeyState::Ended));
                assert!(tracking.watch(&"k".into()).is_none());
            }
            let weak = Arc::downgrade(&tracking);
            drop((watch, tracking));
            tokio::time::sleep(Duration::from_millis(1)).await;
            assert!(weak.upgrade().is_none());
            assert_eq!(
                server.dropped(),
                usize::from(!dialling),
                "close: {close}, dialling: {dialling}"
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn watches_are_bounded() {
    let tracking = tracking(&FakeServer::new([]));
    let mut watches: Vec<_> = (0..MAX_WATCHES).map(|_| watch(&tracking, "k")).collect();
    assert!(tracking.watch(&"k".into()).is_none());
    watches.pop();
    watches.push(watch(&tracking, "other"));
    assert!(tracking.watch(&"k".into()).is_none());
    drop(watches);
    let state = crate::runtime::lock(&tracking.state);
    assert!(!state.is_watched());
    assert!(state.all_subscribers().is_empty());
}

#[test]
fn watch_without_a_runtime_reports_nothing() {
    let server = FakeServer::new([]);
    let tracking = tracking(&server);
    for _ in 0..3 {
        let watch = tracking.watch(&"k".into());
        let state = watch.and_then(|mut watch| poll_fn(|cx| watch.poll_state(cx)).now_or_never());
        assert_matches!(state, Some(KeyState::Ended) | None);
    }
    assert_eq!(server.dialled(), 0);
}
