use std::time::Duration;

use redis::RedisResult;
use tokio::task::JoinHandle;

use super::*;
use crate::redis::testing::{Dial, FakeConnection, FakeServer};
use crate::runtime::Runtime;

#[path = "sentinel_watch_tests.rs"]
mod watching;

type Found = JoinHandle<Result<(FakeConnection, PrimaryAddr), Cause>>;

fn client(url: &str) -> Server {
    Client::open(url).unwrap().into()
}

fn sentinels(count: usize) -> Sentinels {
    let sentinels = (0..count).map(|number| client(&format!("redis://:hunter2@sentinel-{number}:26379")));
    let primary = client("redis://locker:hunter3@any:1/2");
    Sentinels::new("mymaster", sentinels.collect(), primary, false).unwrap()
}

/// Starts an attempt to connect, with a timeout of one second.
async fn find(server: &FakeServer, sentinels: &Sentinels) -> Found {
    let (runtime, sentinels) = (server.clone(), sentinels.clone());
    let found = tokio::spawn(async move {
        let deadline = runtime.now().saturating_add(Duration::from_secs(1));
        let found =
            timeout::timeout_at(&runtime, deadline, sentinels.connect(&runtime, deadline, None)).await;
        found.unwrap_or_else(|| Err(Cause::new(CauseKind::Timeout)))
    });
    settle().await;
    found
}

async fn settle() {
    for _ in 0..50 {
        tokio::task::yield_now().await;
    }
}

/// Replies to the last command on this connection.
async fn reply(server: &FakeServer, connection: usize, bytes: &[u8]) {
    let calls = server.calls(connection).len();
    assert!(server.reply(connection, calls - 1, parse(bytes)));
    settle().await;
}

/// Replies like a sentinel that has this configuration epoch and this address of the primary.
async fn tell(server: &FakeServer, connection: usize, epoch: u64, address: &[u8]) {
    let state = format!("*4\r\n$4\r\nname\r\n$8\r\nmymaster\r\n$12\r\nconfig-epoch\r\n+{epoch}\r\n");
    reply(server, connection, state.as_bytes()).await;
    reply(server, connection, address).await;
}

fn parse(bytes: &[u8]) -> RedisResult<Value> {
    redis::parse_redis_value(bytes)
}

fn addresses(server: &FakeServer) -> Vec<String> {
    server.addresses().iter().map(ToString::to_string).collect()
}

fn cause(found: Result<(FakeConnection, PrimaryAddr), Cause>) -> (CauseKind, String) {
    let cause = found.map(|_| ()).unwrap_err();
    assert!(!cause.to_string().contains("hunter"), "{cause}");
    (cause.kind(), detail(&cause))
}

const HERE: &[u8] = b"*2\r\n$8\r\nserver-a\r\n$4\r\n6379\r\n";
const THERE: &[u8] = b"*2\r\n$8\r\nserver-b\r\n$4\r\n6379\r\n";
const PRIMARY: &[u8] = b"*3\r\n$6\r\nmaster\r\n:3\r\n*0\r\n";
const REPLICA: &[u8] = b"*5\r\n$5\r\nslave\r\n$1\r\nb\r\n:1\r\n$9\r\nconnected\r\n:3\r\n";

#[tokio::test(start_paused = true)]
async fn first_sentinel_is_asked_and_the_primary_is_checked() {
    let (server, sentinels) = (FakeServer::new([]), sentinels(3));
    let found = find(&server, &sentinels).await;
    tell(&server, 0, 1, HERE).await;
    assert_eq!(server.words(0, 0), ["SENTINEL", "MASTER", "mymaster"]);
    assert_eq!(server.words(0, 1), ["SENTINEL", "GET-MASTER-ADDR-BY-NAME", "mymaster"]);
    assert_eq!(addresses(&server), ["sentinel-0:26379", "server-a:6379"]);
    assert_eq!(server.words(1, 0), ["ROLE"]);
    assert!(!found.is_finished(), "its role is not known yet");
    assert_eq!(server.dropped(), 1, "the connection to the sentinel is closed");
    reply(&server, 1, PRIMARY).await;
    assert!(found.await.unwrap().is_ok());
}

#[test]
fn primary_gets_the_configured_user_and_database() {
    let client = sentinels(1).client("server-a".to_owned(), 7).unwrap();
    assert_eq!(&*node_name(&client), "server-a:7");
    let redis = client.get_connection_info().redis_settings();
    assert_eq!((redis.username(), redis.password(), redis.db()), (Some("locker"), Some("hunter3"), 2));
}

#[tokio::test(start_paused = true)]
async fn last_successful_sentinel_is_asked_first() {
    let refuse = || [Dial::Refuse, Dial::Accept, Dial::Accept];
    let (server, sentinels) = (FakeServer::new(refuse()), sentinels(3));
    let found = find(&server, &sentinels).await;
    tell(&server, 0, 1, HERE).await;
    reply(&server, 1, PRIMARY).await;
    found.await.unwrap().unwrap();
    let again = find(&server, &sentinels).await;
    tell(&server, 2, 1, THERE).await;
    reply(&server, 3, PRIMARY).await;
    again.await.unwrap().unwrap();
    let expected =
        ["sentinel-0:26379", "sentinel-1:26379", "server-a:6379", "sentinel-1:26379", "server-b:6379"];
    assert_eq!(addresses(&server), expected);
}

#[tokio::test(start_paused = true)]
async fn silent_sentinel_uses_only_its_share_of_the_time() {
    let (server, sentinels) = (FakeServer::new([Dial::Hang]), sentinels(3));
    let watch = tokio::time::Instant::now();
    let found = find(&server, &sentinels).await;
    while server.dialled() < 2 {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    assert!(watch.elapsed() <= Duration::from_millis(252), "{:?}", watch.elapsed());
    settle().await;
    tell(&server, 0, 1, HERE).await;
    reply(&server, 1, PRIMARY).await;
    assert!(found.await.unwrap().is_ok());
}

#[tokio::test(start_paused = true)]
async fn sentinel_that_names_a_replica_is_skipped() {
    let (server, sentinels) = (FakeServer::new([]), sentinels(2));
    let found = find(&server, &sentinels).await;
    tell(&server, 0, 1, HERE).await;
    reply(&server, 1, REPLICA).await;
    tell(&server, 2, 1, THERE).await;
    reply(&server, 3, PRIMARY).await;
    assert!(found.await.unwrap().is_ok());
    let expected = ["sentinel-0:26379", "server-a:6379", "sentinel-1:26379", "server-b:6379"];
    assert_eq!(addresses(&server), expected);
}

/// The first sentinel names a primary that accepts no connection, which uses up the time.
#[tokio::test(start_paused = true)]
async fn next_attempt_begins_with_another_sentinel() {
    let (server, sentinels) = (FakeServer::new([Dial::Accept, Dial::Hang]), sentinels(2));
    let found = find(&server, &sentinels).await;
    tell(&server, 0, 1, HERE).await;
    assert_eq!(cause(found.await.unwrap()).0, CauseKind::Timeout);
    let again = find(&server, &sentinels).await;
    assert_eq!(addresses(&server), ["sentinel-0:26379", "server-a:6379", "sentinel-1:26379"]);
    again.abort();
}

#[tokio::test(start_paused = true)]
async fn error_has_the_cause_of_each_sentinel() {
    let (server, sentinels) = (FakeServer::new([Dial::Refuse, Dial::Hang]), sentinels(5));
    let found = find(&server, &sentinels).await;
    tokio::time::sleep(Duration::from_millis(250)).await;
    settle().await;
    reply(&server, 0, b"-ERR No such master with that name\r\n").await;
    reply(&server, 1, b":7\r\n").await;
    reply(&server, 2, b"-NOAUTH Authentication required.\r\n").await;
    let (kind, text) = cause(found.await.unwrap());
    assert_eq!(kind, CauseKind::Unreachable);
    let expected = [
        "sentinel sentinel-0:26379: connection refused",
        "sentinel sentinel-1:26379: no answer in time",
        "sentinel sentinel-2:26379: knows no primary called mymaster",
        "sentinel sentinel-3:26379: unexpected reply",
        "sentinel sentinel-4:26379: NOAUTH Authentication required.",
    ];
    assert_eq!(text, expected.join("; "));
}

#[tokio::test(start_paused = true)]
async fn error_names_the_primary_that_has_caused_it() {
    let table: [(&[u8], CauseKind, &str); 4] = [
        (REPLICA, CauseKind::Unreachable, "is not a primary"),
        (b"*3\r\n$8\r\nsentinel\r\n:3\r\n*0\r\n", CauseKind::Unreachable, "is not a primary"),
        (b":1\r\n", CauseKind::Unreachable, "unexpected reply"),
        (
            b"-NOPERM this user has no permissions to run the 'role' command\r\n",
            CauseKind::Rejected,
            "NOPERM this user has no permissions to run the 'role' command",
        ),
    ];
    for (role, kind, text) in table {
        let (server, sentinels) = (FakeServer::new([]), sentinels(1));
        let found = find(&server, &sentinels).await;
        tell(&server, 0, 1, HERE).await;
        reply(&server, 1, role).await;
        let expected = format!("sentinel sentinel-0:26379: its primary server-a:6379: {text}");
        assert_eq!(cause(found.await.unwrap()), (kind, expected));
    }
}

/// A sentinel with an older epoch may not know of the last failover.
#[tokio::test(start_paused = true)]
async fn older_epoch_is_ignored_in_the_first_attempt() {
    let (server, sentinels) = (FakeServer::new([]), sentinels(2));
    let found = find(&server, &sentinels).await;
    tell(&server, 0, 7, THERE).await;
    reply(&server, 1, PRIMARY).await;
    let (_, place) = found.await.unwrap().unwrap();
    assert_eq!(&*place, "server-b:6379");

    // The first sentinel is gone, and the second one does not know of the failover.
    let server = FakeServer::new([Dial::Refuse]);
    let found = find(&server, &sentinels).await;
    let behind = b"*2\r\n$12\r\nconfig-epoch\r\n$1\r\n6\r\n";
    reply(&server, 0, behind).await;
    let (kind, text) = cause(found.await.unwrap());
    assert_eq!(kind, CauseKind::Unreachable);
    assert!(text.ends_with("sentinel sentinel-1:26379: has an outdated configuration"), "{text}");

    // No sentinel had a later epoch, so this one is accepted the next time.
    let server = FakeServer::new([Dial::Refuse]);
    let found = find(&server, &sentinels).await;
    tell(&server, 0, 6, HERE).await;
    reply(&server, 1, PRIMARY).await;
    assert_eq!(&*found.await.unwrap().unwrap().1, "server-a:6379");
}
