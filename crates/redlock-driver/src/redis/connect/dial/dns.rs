//! Looks up the addresses of hosts, and keeps the last answer for a time when DNS gives none.
//!
//! The error of a look-up does not tell an outage from a name that is gone: with `hosts: dns files`
//! in `nsswitch.conf`, both are `EAI_NONAME`. So all errors count alike, and only an answer
//! replaces an answer.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex};
use std::{fmt, io, mem};

use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, Shared};
use redlock_core::{Cause, CauseKind, ConnectStep, Instant};
use tracing::warn;

use super::address_rules::KnownAddresses;
use super::{CONNECT_TIMEOUT, backoff, no_connection, without_panic};
use crate::io_cause::io_cause;
use crate::log_target;
use crate::redis::socket::LookUp;
use crate::runtime::{Runtime, lock, timeout};

/// The DNS look-ups of one node. For the crates of this workspace, and not part of the API.
///
/// Each connection begins with a look-up. All callers share the one that is running for a host, and
/// it goes on when they stop waiting.
#[derive(Debug, Default)]
pub struct Resolver(Mutex<BTreeMap<String, Arc<Mutex<Host>>>>);

/// The addresses of a host. For the crates of this workspace, and not part of the API.
#[derive(Clone, Debug, Default)]
pub struct Resolved {
    /// The addresses to connect to.
    pub addresses: Vec<SocketAddr>,
    /// Why the look-up has no answer. The addresses are then those of the last answer, and may lead
    /// to another server.
    pub failure: Option<Cause>,
    host: Arc<Mutex<Host>>,
}

#[derive(Default)]
struct Host {
    running: Option<RunningLookUp>,
    addresses: KnownAddresses,
    /// Until when DNS counts as slow. Otherwise each dial to a server that is restarting would
    /// first wait for it.
    slow_until: Instant,
    /// Until when an answer that was slow is used without another look-up.
    cached_until: Instant,
    has_warned: bool,
}

#[derive(Clone)]
struct RunningLookUp {
    late_at: Instant,
    answer: SharedLookUp,
}

type SharedLookUp = Shared<BoxFuture<'static, DnsAnswer>>;
type DnsAnswer = Result<Vec<SocketAddr>, Cause>;

impl Resolver {
    /// Returns the addresses of `name` with `port`. With `may_fall_back`, these are the last ones
    /// if the look-up fails or takes more than [`CONNECT_TIMEOUT`].
    ///
    /// # Errors
    /// The cause of the failure, unless the last addresses are returned.
    pub async fn resolve(
        &self,
        runtime: &impl Runtime,
        (name, port): (&str, u16),
        look_up: LookUp,
        may_fall_back: bool,
    ) -> Result<Resolved, Cause> {
        if let Ok(address) = name.parse::<IpAddr>() {
            return Ok(Resolved {
                addresses: vec![(address, port).into()],
                ..Resolved::default()
            });
        }

        let host = self.host(name);
        match ask(runtime, &host, look_up, may_fall_back).await {
            Ok(addresses) => Ok(Resolved {
                addresses: with_port(addresses, port),
                failure: None,
                host,
            }),
            Err(cause) if may_fall_back && lock(&host).has_answer() => {
                Ok(Resolved::fallback(host, (name, port), cause))
            }
            Err(cause) => Err(cause),
        }
    }

    fn host(&self, name: &str) -> Arc<Mutex<Host>> {
        let mut hosts = lock(&self.0);
        if hosts.len() >= MAX_HOSTS {
            // A host with a connection or a dial stays.
            hosts.retain(|_, host| Arc::strong_count(host) > 1);
        }
        Arc::clone(hosts.entry(name.to_owned()).or_default())
    }
}

impl Resolved {
    /// Returns whether the host has lost one of the addresses. An adapter does not say to which of
    /// them it has connected.
    pub(crate) fn has_moved(&self) -> bool {
        let host = lock(&self.host);
        let is_lost = |address| !host.addresses.contains(address);

        host.has_answer() && self.addresses.iter().any(is_lost)
    }

    /// Notes that a connection was opened to one of the addresses.
    pub(in crate::redis) fn on_connected(&self) {
        if self.failure.is_none() {
            lock(&self.host).addresses.on_connected(&self.addresses);
        }
    }

    /// Returns whether this answer lacks a family that the last connection may have used.
    pub(super) fn is_partial(&self) -> bool {
        self.failure.is_none() && lock(&self.host).is_partial()
    }

    /// Turns a partial answer into a fallback that has the omitted addresses too.
    pub(super) fn with_omitted(self, name_and_port: (&str, u16)) -> Self {
        let family = if self.addresses.iter().any(SocketAddr::is_ipv4) {
            "IPv6"
        } else {
            "IPv4"
        };
        let detail = format!("the DNS look-up gives no {family} address");
        let cause =
            Cause::described(CauseKind::Unreachable, detail).with_step(Some(ConnectStep::LookUp));

        Self::fallback(self.host, name_and_port, cause)
    }

    /// Returns the last addresses of a host, because of this failure. Warns once in each outage.
    fn fallback(host: Arc<Mutex<Host>>, (name, port): (&str, u16), cause: Cause) -> Self {
        let had_warned = mem::replace(&mut lock(&host).has_warned, true);
        if !had_warned {
            warn!(
                target: log_target::DNS, host = %name, %cause,
                "the DNS look-up has no answer: using the last addresses"
            );
        }

        let addresses = lock(&host).addresses.for_fallback();
        Self {
            addresses: with_port(addresses, port),
            failure: Some(cause),
            host,
        }
    }

    /// Gives the host a new answer, and returns the result of that look-up.
    #[cfg(test)]
    pub(crate) fn after_answer(&self, ip: [u8; 4]) -> Self {
        let addresses = vec![(ip, 0).into()];
        lock(&self.host).addresses.on_answer(&addresses);

        Self {
            addresses,
            failure: None,
            host: Arc::clone(&self.host),
        }
    }
}

fn with_port(mut addresses: Vec<SocketAddr>, port: u16) -> Vec<SocketAddr> {
    for address in &mut addresses {
        address.set_port(port);
    }
    addresses
}

/// Waits for the look-up that is running, or else for `look_up`. If the caller can fall back to the
/// last addresses, gives up when that is late.
async fn ask(
    runtime: &impl Runtime,
    host: &Mutex<Host>,
    look_up: LookUp,
    may_fall_back: bool,
) -> DnsAnswer {
    collect_abandoned(host);

    let now = runtime.now();
    let mut give_up_at = None;
    let running = {
        let mut host = lock(host);
        if now < host.cached_until && host.has_answer() {
            return Ok(host.addresses.last_answer().to_vec());
        }

        let running = host.join_or_start(now, look_up);
        if may_fall_back && host.has_answer() {
            // If DNS was slow a moment ago, the caller falls back without waiting for it again.
            let is_slow = now < host.slow_until;
            give_up_at = Some(if is_slow { now } else { running.late_at });
        }
        running
    };

    let answer = match give_up_at {
        Some(deadline) => timeout::timeout_at(runtime, deadline, running.answer.clone()).await,
        None => Some(running.answer.clone().await),
    };

    let now = runtime.now();
    lock(host).on_waited(now, &running, answer)
}

/// Ends a look-up that has got its answer after all callers gave up. That may be long ago, so the
/// answer serves only as the last one.
fn collect_abandoned(host: &Mutex<Host>) {
    let Some(running) = lock(host).running.clone() else {
        return;
    };
    if let Some(answer) = running.answer.clone().now_or_never() {
        lock(host).on_end(&running.answer, &answer);
    }
}

fn to_answer(result: io::Result<Vec<SocketAddr>>) -> DnsAnswer {
    let cause = match result {
        Ok(addresses) if !addresses.is_empty() => return Ok(addresses),
        Ok(_) => Cause::described(CauseKind::Unreachable, "the host has no address"),
        Err(error) => io_cause(&error)
            .unwrap_or_else(|| Cause::with_detail(CauseKind::Unreachable, error.to_string())),
    };
    Err(cause.with_step(Some(ConnectStep::LookUp)))
}

impl Host {
    /// Returns the look-up that is running. If there is none, `look_up` becomes it.
    fn join_or_start(&mut self, now: Instant, look_up: LookUp) -> RunningLookUp {
        let start = || RunningLookUp {
            late_at: now.saturating_add(CONNECT_TIMEOUT),
            // A shared future that has panicked would panic for each later caller.
            answer: without_panic(look_up.map(to_answer)).boxed().shared(),
        };
        self.running.get_or_insert_with(start).clone()
    }

    /// Notes whether DNS is slow, and returns the result of a caller. `answer` is `None` if that
    /// caller has given up.
    fn on_waited(
        &mut self,
        now: Instant,
        look_up: &RunningLookUp,
        answer: Option<DnsAnswer>,
    ) -> DnsAnswer {
        if now >= look_up.late_at {
            self.slow_until = now.saturating_add(backoff::BACKGROUND);
        } else if answer.is_some() {
            self.slow_until = now;
        }

        let Some(answer) = answer else {
            return Err(no_connection().waiting_for(Some(ConnectStep::LookUp)));
        };
        self.on_end(&look_up.answer, &answer);

        // Addresses are cached only while DNS is slow. After a prompt answer, `slow_until` is
        // `now`, so the next caller asks again.
        if answer.is_ok() {
            self.cached_until = self.slow_until;
        }
        answer
    }
    fn has_answer(&self) -> bool {
        !self.addresses.last_answer().is_empty()
    }

    fn is_partial(&self) -> bool {
        self.addresses.for_fallback() != self.addresses.last_answer()
    }

    /// Stores the addresses that a look-up has brought, once.
    fn on_end(&mut self, look_up: &SharedLookUp, answer: &DnsAnswer) {
        // Of the callers that share a look-up, a slow one must not undo the answer of a later one.
        let ended = self.running.take_if(|it| it.answer.ptr_eq(look_up));
        if ended.is_none() {
            return;
        }

        if let Ok(addresses) = answer {
            self.addresses.on_answer(addresses);
            if !self.is_partial() {
                self.has_warned = false;
            }
        }
    }
}

impl fmt::Debug for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.addresses.fmt(f)
    }
}

/// For how many hosts addresses are kept.
const MAX_HOSTS: usize = 1_024;
