//! Decides when an attempt to connect begins and ends, and tells which of its steps is late.
//!
//! A *dial* is all that is done to get one connection. It has one attempt, and further ones beside
//! it while that hangs.
//!
//! An answer of DNS is *partial* if it *omits* IPv4 or IPv6, which the last connection may have
//! used. A *fallback* connects to addresses from an earlier answer.

mod address_rules;
mod attempt_rules;
pub(crate) mod backoff;
mod dns;

use std::future::poll_fn;
use std::net::SocketAddr;
use std::panic::AssertUnwindSafe;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::FutureExt as _;
use redis::Client;
use redlock_core::{Cause, Instant, Problem};

pub(in crate::redis) use self::attempt_rules::Path;
pub(crate) use self::attempt_rules::{Progress, Steps};
pub use self::dns::{Resolved, Resolver};
use crate::runtime::{Runtime, lock, random_seed, timeout};

/// One attempt of a dial. On a cluster or behind sentinels it may connect to several servers.
#[derive(Clone)]
pub(crate) struct Attempt {
    /// When it is dropped at the latest.
    pub(crate) deadline: Instant,
    number: u32,
    progress: Progress,
    pub(super) may_fall_back: bool,
    /// The dial has tried to connect before, and that has failed or is late.
    is_retry: bool,
    resolved: Arc<Mutex<Resolved>>,
    /// The address that is dialled in place of a look-up.
    address: Option<SocketAddr>,
}

/// What an attempt does if DNS gives no answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OnDnsFailure {
    Fail,
    /// Open a fallback. The caller must read [`Attempt::resolved`] before it trusts the server.
    UseLastAddresses,
}

impl Attempt {
    /// Makes an attempt that has no others beside it.
    pub(crate) fn until(deadline: Instant) -> Self {
        Self {
            deadline,
            number: 0,
            progress: Progress::default(),
            may_fall_back: false,
            is_retry: false,
            resolved: Arc::default(),
            address: None,
        }
    }

    /// Limits the attempt to one address of its host, if one is given.
    pub(super) fn with_address(self, address: Option<SocketAddr>) -> Self {
        Self { address, ..self }
    }

    pub(super) const fn address(&self) -> Option<SocketAddr> {
        self.address
    }

    /// Returns the same attempt for one server, with a look-up of its own.
    pub(in crate::redis) fn for_server(&self, on_dns_failure: OnDnsFailure) -> Self {
        Self {
            may_fall_back: on_dns_failure == OnDnsFailure::UseLastAddresses,
            resolved: Arc::default(),
            ..self.clone()
        }
    }

    /// Returns the result of its last look-up. Without one, there are no addresses and no failure.
    pub(in crate::redis) fn resolved(&self) -> Resolved {
        lock(&self.resolved).clone()
    }

    /// Takes the result of its look-up, and returns the addresses to connect to.
    pub(super) fn on_resolved(
        &self,
        mut resolved: Resolved,
        name_and_port: (&str, u16),
    ) -> Vec<SocketAddr> {
        // A partial answer gets the first try, because a fallback grants no leases.
        if self.is_retry && self.may_fall_back && resolved.is_partial() {
            resolved = resolved.with_omitted(name_and_port);
        }

        lock(&self.resolved).clone_from(&resolved);
        resolved.addresses
    }

    /// Returns a retry of this failed attempt, if that would have further addresses.
    pub(super) fn retry_with_omitted(&self) -> Option<Self> {
        let has_further_addresses = self.may_fall_back && self.resolved().is_partial();

        has_further_addresses.then(|| Self {
            is_retry: true,
            ..self.clone()
        })
    }

    pub(in crate::redis) const fn is_first(&self) -> bool {
        self.number == 0
    }

    /// Notes that the attempt begins to connect to the server of `client`.
    pub(super) fn begin(&self, now: Instant, client: &Client) -> Path {
        self.progress.begin(now, self.number, client)
    }
}

impl Path {
    /// Waits while another attempt of the dial is connecting to the same addresses, and is not late
    /// yet.
    pub(in crate::redis) async fn wait_for_turn(
        &self,
        runtime: &impl Runtime,
        addresses: &[SocketAddr],
    ) {
        while let Some(turn) = self.take_turn(runtime.now(), addresses) {
            // The other attempt may end before `turn`, so this one checks again after each
            // `CONNECT_TIMEOUT`.
            let wake_at = runtime.now().saturating_add(CONNECT_TIMEOUT);
            timeout::sleep_until(runtime, turn.min(wake_at)).await;
        }
    }
}

/// Dials for `limit` at most. Returns the result of the first attempt that succeeds, or the error
/// of one that fails while no other has reached its server.
///
/// The first attempt may take all the time. After each [`CONNECT_TIMEOUT`] another one begins
/// beside it, because the packets of the first may have been lost, or its server replaced.
/// [`Progress`] decides whether that one may go to the server, and for how long it is kept.
pub(crate) async fn within<T, F: Future<Output = Result<T, Cause>>>(
    runtime: &impl Runtime,
    limit: Duration,
    progress: &Progress,
    connect: impl Fn(Attempt) -> F,
) -> Result<T, Cause> {
    let deadline = runtime.now().saturating_add(limit);
    let mut running = Vec::new();
    let mut number = 0;

    while runtime.now() < deadline {
        drop_stalled(runtime, progress, &mut running);

        let attempt = Attempt {
            number,
            is_retry: number > 0,
            progress: progress.clone(),
            ..Attempt::until(deadline)
        };
        let future = Box::pin(connect(attempt));
        running.push(RunningAttempt { number, future });
        number += 1;

        // If the server accepts connections and does not reply, further ones add to its backlog.
        let mut pause = CONNECT_TIMEOUT;
        if progress.has_connected() {
            let random = random_seed(runtime).unwrap_or_default();
            pause = pause.max(backoff::after_silence(number, random));
        }
        if progress.is_urgent() {
            pause = pause.min(MAX_URGENT_PAUSE);
        }

        let next_start = runtime.now().saturating_add(pause).min(deadline);
        let ended = poll_fn(|cx| poll_attempts(progress, &mut running, cx));
        if let Some(result) = timeout::timeout_at(runtime, next_start, ended).await {
            return result;
        }
    }

    Err(progress.no_connection())
}

struct RunningAttempt<F> {
    number: u32,
    future: Pin<Box<F>>,
}

/// Drops the attempts that are not worth keeping beside the next one. The first always stays.
fn drop_stalled<F>(
    runtime: &impl Runtime,
    progress: &Progress,
    running: &mut Vec<RunningAttempt<F>>,
) {
    running.retain(|attempt| {
        let is_kept =
            attempt.number == 0 || progress.is_worth_keeping(attempt.number, runtime.now());
        if !is_kept {
            progress.forget_attempt(attempt.number);
        }
        is_kept
    });
}

/// Returns the result of the first attempt that ends. A failure is ignored if a server has accepted
/// the connection of another attempt, which may still succeed.
fn poll_attempts<T, F: Future<Output = Result<T, Cause>>>(
    progress: &Progress,
    running: &mut Vec<RunningAttempt<F>>,
    cx: &mut Context<'_>,
) -> Poll<Result<T, Cause>> {
    let mut index = 0;
    while let Some(attempt) = running.get_mut(index) {
        match attempt.future.as_mut().poll(cx) {
            Poll::Pending => index += 1,
            Poll::Ready(Ok(connection)) => return Poll::Ready(Ok(connection)),
            Poll::Ready(Err(cause)) => {
                progress.forget_attempt(attempt.number);
                if !progress.has_connected() {
                    return Poll::Ready(Err(cause));
                }
                running.remove(index);
            }
        }
    }
    Poll::Pending
}

/// Turns a panic in a step of connecting into its failure. A user's code runs in these steps, and
/// its panic must not end the task, which has other connections.
pub(super) async fn without_panic<T>(
    step: impl Future<Output = Result<T, Cause>>,
) -> Result<T, Cause> {
    AssertUnwindSafe(step)
        .catch_unwind()
        .await
        .unwrap_or_else(|_| Err(Problem::Panicked.cause()))
}

/// Returns the cause when no connection was opened in time, and the step is not known.
pub(crate) fn no_connection() -> Cause {
    Problem::NoConnection.cause()
}

/// After this time a step of connecting is late. Callers stop waiting for the dial then, unless
/// their operation timeout is longer, but the dial goes on.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// The longest pause between the attempts of an urgent dial. It leaves a restore time within the
/// restart guard. With a shorter one, a fleet of holders keeps a small server late after a stall.
const MAX_URGENT_PAUSE: Duration = Duration::from_millis(1_400);

/// After this time an attempt to connect counts as dead, whichever step it has reached.
pub const DIAL_TIMEOUT: Duration = Duration::from_secs(30);
