//! Keeps a connection to each sentinel of a node, and passes their reports and events to the node's machine.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Poll, Waker};
use std::time::Duration;

use futures_util::future::{Either, join_all, select};
use futures_util::task::AtomicWaker;
use redlock_core::{Cause, CauseKind};
use tracing::debug;

use super::queries::without_panic;
use super::shared::Shared;
use crate::redis::connect::{
    CONNECT_TIMEOUT, Event, Progress, SentinelConnection, SentinelMachine, Sentinels, backoff, within,
};
use crate::redis::io::{Connect, PushSender};
use crate::redis::machine::LIFETIME;
use crate::runtime::{random_seed, timeout};

/// Follows all sentinels. Never returns.
pub(super) async fn follow<R: Connect>(shared: Arc<Shared<R>>, sentinels: Sentinels) {
    let follow_one =
        |index| Follower { shared: &shared, sentinels: &sentinels, index, signal: Arc::default() }.run();
    join_all((0..sentinels.count()).map(follow_one)).await;
}

/// Follows one sentinel.
struct Follower<'a, R: Connect> {
    shared: &'a Arc<Shared<R>>,
    sentinels: &'a Sentinels,
    index: usize,
    signal: Arc<Signal>,
}

/// Tells a [`Follower`] to ask its sentinel at once.
#[derive(Default)]
struct Signal {
    is_set: AtomicBool,
    waker: AtomicWaker,
}

/// A connection, and how long a query on it may take.
type Opened<R> = (SentinelConnection<<R as Connect>::Connection>, Duration);

impl<R: Connect> Follower<'_, R> {
    async fn run(self) {
        let (runtime, mut failures) = (&self.shared.runtime, 0_u32);
        loop {
            let began = runtime.now();
            let cause = match self.open().await {
                Ok(opened) => self.use_until_failure(opened).await,
                Err(cause) => cause,
            };
            debug!(node = %self.shared.name, sentinel = self.index, %cause, "sentinel query failed");
            self.input(|machine| machine.on_failure(self.index, cause));
            failures =
                if runtime.now().saturating_since(began) > INTERVAL { 1 } else { failures.saturating_add(1) };
            let random = random_seed(runtime).unwrap_or(u64::MAX);
            timeout::sleep(runtime, backoff::pause(failures, backoff::NEEDED, random)).await;
        }
    }

    /// Asks on a connection and on those that replace it. The name of the sentinel may lead to another one after a time.
    /// The next connection is opened before the last is closed, so that no event is missed.
    async fn use_until_failure(&self, mut opened: Opened<R>) -> Cause {
        loop {
            let replace = async {
                loop {
                    timeout::sleep(&self.shared.runtime, LIFETIME).await;
                    if let Ok(next) = self.open().await {
                        return next;
                    }
                }
            };
            let next = match select(pin!(self.ask_until_failure(&opened)), pin!(replace)).await {
                Either::Left((cause, _)) => return cause,
                Either::Right((next, _)) => next,
            };
            opened = next;
        }
    }

    async fn ask_until_failure(&self, (connection, limit): &Opened<R>) -> Cause {
        let (runtime, is_subscribed) = (&self.shared.runtime, connection.not_subscribed.is_none());
        loop {
            let expects_change =
                self.input(|machine| machine.expects_change(runtime.now(), self.index, is_subscribed));
            let interval = if expects_change == Some(true) { SHORT_INTERVAL } else { INTERVAL };
            let signal = poll_fn(|cx| self.signal.poll(cx.waker()));
            timeout::timeout_at(runtime, runtime.now().saturating_add(interval), signal).await;
            let version = self.input(|machine| machine.version(self.index)).unwrap_or_default();
            let asked = self.sentinels.ask(connection);
            match timeout::timeout_at(runtime, runtime.now().saturating_add(*limit), asked).await {
                Some(Ok(report)) => {
                    _ = self.input(|it| it.on_report(runtime.now(), self.index, version, report));
                }
                Some(Err(cause)) => return cause,
                None => return Cause::with_detail(CauseKind::Unreachable, "no answer in time"),
            }
        }
    }

    /// Opens a connection, and passes on its first report.
    async fn open(&self) -> Result<Opened<R>, Cause> {
        let (runtime, pushes) = (&self.shared.runtime, &self.pushes());
        let attempt = |attempt| async move {
            let (began, version) = (runtime.now(), self.input(|machine| machine.version(self.index)));
            let open = self.sentinels.open(runtime, self.index, &attempt, Some(pushes));
            let ((connection, report), now) = (open.await?, runtime.now());
            let limit = now.saturating_since(began).saturating_mul(2).max(CONNECT_TIMEOUT);
            self.shared.input(|machine, now| {
                // The primary is about as far away as its sentinels.
                machine.connect_timeout = machine.connect_timeout.max(limit);
                let is_taken = machine
                    .on_sentinels(now, |it| it.on_report(now, self.index, version.unwrap_or(0), report));
                self.signal.is_set.fetch_or(is_taken != Some(true), Ordering::AcqRel);
            });
            Ok((connection, limit))
        };
        without_panic(within(runtime, Duration::ZERO, &Progress::default(), attempt)).await
    }

    /// Returns the receiver of a connection's events. It stops the node at once, on the thread that has read the event.
    fn pushes(&self) -> PushSender {
        let (shared, signal) = (Arc::downgrade(self.shared), Arc::clone(&self.signal));
        let (sentinels, index) = (self.sentinels.clone(), self.index);
        PushSender::new(move |message| {
            let Some(event) = sentinels.event(&message) else { return };
            if let (Event::Failover, Some(shared)) = (event, shared.upgrade()) {
                shared.input(|machine, now| machine.on_sentinels(now, |it| it.on_event(now, index)));
            }
            signal.is_set.store(true, Ordering::Release);
            signal.waker.wake();
        })
    }

    fn input<T>(&self, input: impl FnOnce(&mut SentinelMachine) -> T) -> Option<T> {
        self.shared.input(|machine, now| machine.on_sentinels(now, input))
    }
}

impl Signal {
    fn poll(&self, waker: &Waker) -> Poll<()> {
        self.waker.register(waker);
        if self.is_set.swap(false, Ordering::AcqRel) { Poll::Ready(()) } else { Poll::Pending }
    }
}

/// How often a sentinel is asked. Not every change has an event, and a connection that is silent brings none.
const INTERVAL: Duration = Duration::from_secs(1);

/// How often a sentinel is asked while it is expected to name another primary.
const SHORT_INTERVAL: Duration = Duration::from_millis(100);
