//! Tests of the server in memory.

use std::assert_matches;
use std::pin::pin;

use futures_util::future::{join_all, select};
use redlock_core::{CauseKind, Command, CommandId, Intent, NodeId, Token, Ttl};

use super::*;
use crate::request::Request;
use crate::runtime::NotRunning;

const OURS: Token = Token::from_bytes([1; Token::LEN]);
const THEIRS: Token = Token::from_bytes([2; Token::LEN]);

/// Tokio's clock and timer. Each value has its own epoch.
#[derive(Clone, Copy)]
struct Paused {
    epoch: tokio::time::Instant,
    /// How much too early the timers fire.
    grain: Duration,
}

impl Paused {
    fn new() -> Self {
        Self {
            epoch: tokio::time::Instant::now(),
            grain: Duration::ZERO,
        }
    }
}

impl Runtime for Paused {
    fn now(&self) -> Instant {
        Instant::from_epoch(self.epoch.elapsed())
    }

    fn sleep_until(&self, deadline: Instant) -> impl Future<Output = ()> + Send + 'static {
        tokio::time::sleep_until(self.epoch + deadline.since_epoch().saturating_sub(self.grain))
    }

    fn spawn(&self, _: impl Future<Output = ()> + Send + 'static) -> Result<(), NotRunning> {
        Err(NotRunning)
    }
}

fn command(intent: Intent) -> Request {
    Command {
        id: CommandId::new(0),
        node: NodeId::new(0),
        deadline: Instant::EPOCH,
        key: "lock".into(),
        intent,
    }
    .into()
}

fn set(token: Token) -> Request {
    command(Intent::SetNxPx {
        token,
        ttl: Ttl::from_millis(1_000).unwrap(),
    })
}

fn millis(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// Returns the reply and how long it took, or `None` if there is none within a minute.
async fn timed<T>(reply: impl Future<Output = T>) -> Option<(T, Duration)> {
    let start = tokio::time::Instant::now();
    let reply = tokio::time::timeout(millis(60_000), reply).await.ok()?;
    Some((reply, start.elapsed()))
}

#[tokio::test(start_paused = true)]
async fn replies_come_in_the_order_of_the_calls() {
    let runtime = Paused::new();
    let server = MemoryServer::new(runtime);
    let ours = server.send(&runtime, &set(OURS));
    let theirs = server.send(&runtime, &set(THEIRS));
    assert_eq!(theirs.await, Ok(Reply::Nil));
    assert_eq!(ours.await, Ok(Reply::Ok));
    assert_eq!(server.get("lock").as_deref(), Some(OURS.to_hex().as_str()));
    assert!(lock(&server.shared.state).waiting.is_empty());
}

#[tokio::test(start_paused = true)]
async fn keys_expire_without_a_command() {
    let runtime = Paused::new();
    let server = MemoryServer::new(runtime);
    server.send(&runtime, &set(OURS)).await.unwrap();
    tokio::time::advance(millis(999)).await;
    assert_eq!(server.pttl("lock"), Pttl::Expires(millis(1)));
    tokio::time::advance(millis(1)).await;
    assert_eq!(
        (server.get("lock"), server.pttl("lock")),
        (None, Pttl::NoKey)
    );
    assert!(server.keys().is_empty());
}

#[tokio::test(start_paused = true)]
async fn delays_are_exact() {
    let runtime = Paused::new();
    let server = MemoryServer::new(runtime);
    server.set_request_delay(millis(30));
    server.set_reply_delay(millis(12));
    assert_eq!(
        timed(server.send(&runtime, &set(OURS))).await,
        Some((Ok(Reply::Ok), millis(42)))
    );
    assert_eq!(server.pttl("lock"), Pttl::Expires(millis(988)));
}

#[tokio::test(start_paused = true)]
async fn concurrent_commands_get_their_own_replies() {
    let runtime = Paused::new();
    let server = MemoryServer::new(runtime);
    let sent = (0..50).map(|number| {
        server.set_request_delay(millis(100 - number));
        tokio::spawn(timed(
            server.send(&runtime, &set(OURS.for_attempt(number as u32))),
        ))
    });
    let replies = join_all(sent).await;
    for (number, received) in replies.into_iter().enumerate() {
        // The last command has the shortest delay, so it arrives first.
        let reply = if number == 49 { Reply::Ok } else { Reply::Nil };
        assert_eq!(
            received.unwrap(),
            Some((Ok(reply), millis(100 - number as u64)))
        );
    }
}

#[tokio::test(start_paused = true)]
async fn order_is_kept_if_the_first_future_is_dropped() {
    let runtime = Paused::new();
    let server = MemoryServer::new(runtime);
    server.set_request_delay(millis(100));
    let first = server.send(&runtime, &set(OURS));
    let second = server.send(&runtime, &set(THEIRS));
    let second = tokio::spawn(timed(second));
    assert!(tokio::time::timeout(millis(50), first).await.is_err());
    assert_eq!(second.await.unwrap(), Some((Ok(Reply::Nil), millis(100))));
}

#[tokio::test(start_paused = true)]
async fn dropping_the_future_does_not_cancel_the_command() {
    let runtime = Paused::new();
    let server = MemoryServer::new(runtime);
    server.set_request_delay(millis(100));
    drop(server.send(&runtime, &set(OURS)));
    assert!(lock(&server.shared.state).waiting.is_empty());
    tokio::time::advance(millis(600)).await;
    assert_eq!(
        server.pttl("lock"),
        Pttl::Expires(millis(500)),
        "executed on time, not when the key is read"
    );
    tokio::time::advance(millis(500)).await;
    assert_eq!(server.get("lock"), None);
}

#[tokio::test(start_paused = true)]
async fn replies_of_dropped_futures_do_not_accumulate() {
    let runtime = Paused::new();
    let server = MemoryServer::new(runtime);
    for _ in 0..MemoryNode::MAX_PENDING {
        drop(server.send(&runtime, &set(OURS)));
    }
    assert_eq!(server.send(&runtime, &set(THEIRS)).await, Ok(Reply::Nil));

    server.hang();
    let held = (0..MemoryNode::MAX_PENDING).map(|_| server.send(&runtime, &set(OURS)));
    let held = held.collect::<Vec<_>>();
    let refused = server.send(&runtime, &set(OURS)).await;
    assert_matches!(
        refused,
        Err(Fault::NotExecuted(cause)) if cause.kind() == CauseKind::Overloaded
    );
    drop(held);
}

#[tokio::test(start_paused = true)]
async fn changing_a_fault_wakes_waiting_futures() {
    let runtime = Paused::new();
    let server = MemoryServer::new(runtime);
    server.hang();
    let resumed = tokio::spawn(timed(server.send(&runtime, &set(OURS))));
    tokio::time::sleep(millis(5_000)).await;
    server.resume();
    assert_eq!(resumed.await.unwrap(), Some((Ok(Reply::Ok), millis(5_000))));

    server.hang();
    let ended = tokio::spawn(timed(server.send(&runtime, &set(THEIRS))));
    tokio::time::sleep(millis(100)).await;
    server.with(|node, now| node.hang_until(now.saturating_add(millis(2_000))));
    assert_eq!(ended.await.unwrap(), Some((Ok(Reply::Ok), millis(2_100))));

    server.hang();
    let broken = tokio::spawn(timed(server.send(&runtime, &set(OURS))));
    tokio::time::sleep(millis(100)).await;
    server.restart_empty();
    let (result, elapsed) = broken.await.unwrap().unwrap();
    assert_matches!(result, Err(Fault::Unknown(cause)) if cause.kind() == CauseKind::Disconnected);
    assert_eq!(elapsed, millis(100));
    assert!(server.keys().is_empty());
}

#[tokio::test(start_paused = true)]
async fn other_faults_reach_the_node() {
    let runtime = Paused::new();
    let server = MemoryServer::new(runtime);
    server.refuse(true);
    let refused = server.send(&runtime, &set(OURS)).await;
    assert_matches!(
        refused,
        Err(Fault::NotExecuted(cause)) if cause.kind() == CauseKind::Unreachable
    );
    server.refuse(false);
    server.set_read_only(true);
    let reply = server.send(&runtime, &set(OURS)).await;
    assert_matches!(reply, Ok(Reply::Error(error)) if error.code() == "READONLY");
    server.set_read_only(false);

    server.lose_requests(true);
    assert_eq!(timed(server.send(&runtime, &set(OURS))).await, None);
    assert_eq!(server.get("lock"), None);
    server.lose_requests(false);
    server.lose_replies(true);
    let lost = server.send(&runtime, &set(OURS));
    assert!(server.get("lock").is_some());
    server.lose_replies(false);
    assert_eq!(timed(lost).await, None);

    server.set("lock", "by hand", Some(millis(100)));
    server.restart_with_data();
    server.jump_clock_back(millis(50));
    server.jump_clock_forward(millis(20));
    assert_eq!(server.pttl("lock"), Pttl::Expires(millis(130)));
    assert!(server.remove("lock"));
    assert!(!server.remove("lock"));
}

#[tokio::test(start_paused = true)]
async fn reply_is_on_time_with_another_epoch_and_early_timers() {
    let server = MemoryServer::new(Paused::new());
    tokio::time::advance(millis(7_000)).await;
    let other = Paused {
        grain: millis(3),
        ..Paused::new()
    };
    server.set_request_delay(millis(50));
    assert_eq!(
        timed(server.send(&other, &set(OURS))).await,
        Some((Ok(Reply::Ok), millis(47)))
    );
}

#[tokio::test(start_paused = true)]
async fn future_can_move_to_another_task() {
    let runtime = Paused::new();
    let server = MemoryServer::new(runtime);
    server.set_request_delay(millis(100));
    let mut sent = Box::pin(server.send(&runtime, &set(OURS)));
    assert!(
        sent.as_mut()
            .poll(&mut Context::from_waker(Waker::noop()))
            .is_pending()
    );
    let (elapsed, sent) = match select(pin!(tokio::time::sleep(millis(10))), sent).await {
        futures_util::future::Either::Left(((), sent)) => (millis(10), sent),
        futures_util::future::Either::Right(_) => panic!("too early"),
    };
    let rest = tokio::spawn(timed(sent)).await.unwrap();
    assert_eq!(rest, Some((Ok(Reply::Ok), millis(100) - elapsed)));
}

#[tokio::test(start_paused = true)]
async fn server_is_usable_after_a_panic_in_a_closure() {
    let runtime = Paused::new();
    let server = MemoryServer::new(runtime);
    let clone = server.clone();
    std::thread::spawn(move || clone.with(|_, _| panic!("a test's assertion")))
        .join()
        .unwrap_err();
    assert_eq!(server.send(&runtime, &set(OURS)).await, Ok(Reply::Ok));
}

#[tokio::test(start_paused = true)]
async fn debug_shows_only_the_unique_name() {
    let a = MemoryServer::new(Paused::new());
    let b = MemoryServer::new(Paused::new());
    a.set("lock", OURS.to_hex().as_str(), None);
    assert!(a.name().starts_with("memory-"));
    assert_ne!(a.name(), b.name());
    assert_eq!(a.clone().name(), a.name());
    assert_eq!(
        format!("{a:?}"),
        format!("MemoryServer {{ name: {:?}, .. }}", a.name())
    );
}
