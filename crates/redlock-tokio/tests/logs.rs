//! Log events: control characters in names and server errors, the warning of overload, and a
//! subscriber that panics.

#![allow(clippy::unwrap_used, reason = "a panic is how a test fails")]

use std::fmt;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::join_all;
use redlock_tests::harness::{FakeServer, HANG_LIMIT};
use redlock_tokio::{Config, Manager, MemoryServer, Renewal, Tokio};
use tokio::time::timeout;
use tracing::field::{Field, Visit};
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Metadata, Subscriber, subscriber};

const CONTROL: &str = "orders\u{1b}[2J\n";

/// Records every field of every event as text.
#[derive(Clone, Default)]
struct Log(Arc<Mutex<Vec<String>>>);

impl Subscriber for Log {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.is_event() && metadata.target().starts_with("redlock_driver")
    }

    fn event(&self, event: &Event<'_>) {
        event.record(&mut self.clone());
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn enter(&self, _: &Id) {}

    fn exit(&self, _: &Id) {}
}

impl Visit for Log {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.0.lock().unwrap().push(format!("{field}={value:?}"));
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        self.0.lock().unwrap().push(format!("{field}={value}"));
    }
}

#[tokio::test]
async fn control_characters_are_escaped_in_logs() {
    let log = Log::default();
    subscriber::set_global_default(log.clone()).unwrap();

    let config = Config::builder()
        .operation_timeout(HANG_LIMIT)
        .build()
        .unwrap();
    let manager = Manager::single(MemoryServer::new(Tokio::default()), config.clone()).unwrap();
    let lease = manager.lock(CONTROL).acquire().await.unwrap();
    assert_eq!(lease.resource(), CONTROL, "the name itself is not changed");
    let taken = manager.lock(CONTROL).try_acquire().await.unwrap_err();
    assert_eq!(taken.to_string(), "not acquired: locked by another client");
    lease.release().await.unwrap();

    let server = FakeServer::with_error("ERR no\u{1b}[2J\u{9b}2J");
    let manager = Manager::single(server.url(), config).unwrap();
    let refused = manager
        .lock(CONTROL)
        .try_acquire()
        .await
        .unwrap_err()
        .to_string();
    assert!(refused.contains(r"ERR no\x1b[2J\u{9b}2J"), "{refused}");
    manager.close().await;

    let fields = log.0.lock().unwrap().clone();
    assert!(
        fields
            .iter()
            .any(|field| field == r"resource=orders\x1b[2J\n"),
        "{fields:?}"
    );
    assert!(
        fields
            .iter()
            .any(|field| field.starts_with("cause=") && field.contains(r"\x1b")),
        "{fields:?}"
    );
    let times = |name| {
        fields
            .iter()
            .filter_map(|field| field.strip_prefix(name)?.parse::<f64>().ok())
            .count()
    };
    assert_eq!(
        (times("waited_ms="), times("held_ms=")),
        (3, 1),
        "{fields:?}"
    );
    assert!(
        fields.iter().all(|field| !field.contains(char::is_control)),
        "{fields:?}"
    );
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn refused_calls_share_one_warning() {
    let log = Log::default();
    let _subscriber = subscriber::set_default(log.clone());
    let server = MemoryServer::new(Tokio::default());
    server.set_reply_delay(Duration::from_millis(400));
    let manager = Manager::single(server, Config::default()).unwrap();

    let call = |number| {
        let lock = manager.lock(format!("r{number}"));
        tokio::spawn(async move { lock.try_acquire().await })
    };
    let _results = join_all((0..4_500).map(call)).await;
    assert!(manager.stats().overloaded >= 100, "{:?}", manager.stats());

    let fields = log.0.lock().unwrap().clone();
    let warnings = fields
        .iter()
        .filter(|field| *field == "message=overloaded: calls are refused");
    assert_eq!(warnings.count(), 1);
}

/// Panics at one event, as `println!` does on a closed pipe.
struct Panicking {
    at_event: usize,
    events: Arc<AtomicUsize>,
}

impl Subscriber for Panicking {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.is_event() && metadata.target().starts_with("redlock_driver")
    }

    fn event(&self, _: &Event<'_>) {
        let number = self.events.fetch_add(1, Ordering::Relaxed);
        assert_ne!(number, self.at_event, "the pipe is closed");
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn enter(&self, _: &Id) {}

    fn exit(&self, _: &Id) {}
}

#[tokio::test(start_paused = true)]
async fn subscriber_that_panics_changes_no_result() {
    // While the process has only one subscriber, tracing asks the thread that first reaches an event
    // whether it is wanted. That may be the thread of another test.
    let _second = tracing::Dispatch::new(Log::default());

    for at_event in 0.. {
        let events = Arc::new(AtomicUsize::new(0));
        let _subscriber = subscriber::set_default(Panicking {
            at_event,
            events: Arc::clone(&events),
        });

        let ended = timeout(HANG_LIMIT, use_leases()).await;
        assert!(ended.is_ok(), "a call hangs after event {at_event}");

        let has_panicked = events.load(Ordering::Relaxed) > at_event;
        if !has_panicked {
            assert!(at_event > 10, "only {at_event} events");
            return;
        }
    }
}

/// Ends one lease in each way: by a release, a hand-over, an expiry and a drop.
async fn use_leases() {
    let ttl = Duration::from_secs(1);
    let server = MemoryServer::new(Tokio::default());
    let manager = Manager::single(&server, Config::default()).unwrap();
    let lock = manager.lock("a").ttl(ttl).auto_renew(Renewal::Off);

    let lease = lock.acquire().await.unwrap();
    lease.extend(ttl).await.unwrap();
    lease.release().await.unwrap();

    let lease = lock.acquire().await.unwrap();
    let ticket = lease.hand_over(ttl).await.unwrap();
    lock.take_over(&ticket).await.unwrap().lost().await;

    drop(lock.acquire().await.unwrap());
    manager.close().await;
    assert_eq!(server.keys(), [""; 0]);
    assert_eq!(manager.stats().running, 0);
}
