//! Looks up the addresses of hosts, and keeps the last answer for a time when DNS gives none.
//!
//! The error of a look-up does not tell an outage from a name that is gone: with `hosts: dns files` in `nsswitch.conf`,
//! both are `EAI_NONAME`. So all errors count alike, and only an answer replaces an answer.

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
/// Each connection begins with a look-up. All callers share the one that is running for a host, and it goes on when they
/// stop waiting.
#[derive(Debug, Default)]
pub struct Resolver(Mutex<BTreeMap<String, Arc<Mutex<Host>>>>);

/// The addresses of a host. For the crates of this workspace, and not part of the API.
#[derive(Clone, Debug, Default)]
pub struct Resolved {
    /// The addresses to connect to.
    pub addresses: Vec<SocketAddr>,
    /// Why the look-up has no answer. The addresses are then those of the last answer, and may lead to another server.
    pub failure: Option<Cause>,
    host: Arc<Mutex<Host>>,
}

#[derive(Default)]
struct Host {
    running: Option<(Instant, SharedLookUp)>,
    addresses: KnownAddresses,
    /// Until when DNS counts as slow. Otherwise each dial to a server that is restarting would first wait for it.
    slow_until: Instant,
    /// Until when an answer that was slow is used without another look-up.
    cached_until: Instant,
    has_warned: bool,
}

type SharedLookUp = Shared<BoxFuture<'static, Answer>>;
type Answer = Result<Vec<SocketAddr>, Cause>;

impl Resolver {
    /// Returns the addresses of `name` with `port`. With `may_fall_back`, these are the last ones if the look-up fails or
    /// takes more than [`CONNECT_TIMEOUT`].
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
        if hosts.len() >= MOST_HOSTS {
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

    fn fallback(host: Arc<Mutex<Host>>, (name, port): (&str, u16), cause: Cause) -> Self {
        if !mem::replace(&mut lock(&host).has_warned, true) {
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

/// Waits for the look-up that is running, or else for `look_up`.
async fn ask(
    runtime: &impl Runtime,
    host: &Mutex<Host>,
    look_up: LookUp,
    may_fall_back: bool,
) -> Answer {
    // A look-up may have ended long ago, without a caller. Its answer serves only as the last one.
    let earlier = lock(host).running.clone();
    if let Some((_, earlier)) = earlier
        && let Some(answer) = earlier.clone().now_or_never()
    {
        lock(host).on_end(&earlier, &answer);
    }
    let now = runtime.now();
    let (look_up, late_at, give_up_at) = {
        let mut host = lock(host);
        if now < host.cached_until && host.has_answer() {
            return Ok(host.addresses.last_answer().to_vec());
        }

        // A shared future that has panicked would panic for each later caller.
        let new = || (now, without_panic(look_up.map(to_answer)).boxed().shared());
        let (begun, look_up) = host.running.get_or_insert_with(new).clone();
        let late_at = begun.saturating_add(CONNECT_TIMEOUT);
        let give_up_at = if now < host.slow_until { now } else { late_at };
        (
            look_up,
            late_at,
            (may_fall_back && host.has_answer()).then_some(give_up_at),
        )
    };
    let answer = match give_up_at {
        Some(deadline) => timeout::timeout_at(runtime, deadline, look_up.clone()).await,
        None => Some(look_up.clone().await),
    };
    let (now, mut host) = (runtime.now(), lock(host));
    if now >= late_at {
        host.slow_until = now.saturating_add(backoff::BACKGROUND);
    } else if answer.is_some() {
        host.slow_until = now;
    }
    let answer = answer.ok_or_else(|| no_connection().waiting_for(Some(ConnectStep::LookUp)))?;
    host.on_end(&look_up, &answer);
    answer.inspect(|_| host.cached_until = host.slow_until)
}

fn to_answer(result: io::Result<Vec<SocketAddr>>) -> Answer {
    let cause = match result {
        Ok(addresses) if !addresses.is_empty() => return Ok(addresses),
        Ok(_) => Cause::described(CauseKind::Unreachable, "the host has no address"),
        Err(error) => io_cause(&error)
            .unwrap_or_else(|| Cause::with_detail(CauseKind::Unreachable, error.to_string())),
    };
    Err(cause.with_step(Some(ConnectStep::LookUp)))
}

impl Host {
    fn has_answer(&self) -> bool {
        !self.addresses.last_answer().is_empty()
    }

    fn is_partial(&self) -> bool {
        self.addresses.for_fallback() != self.addresses.last_answer()
    }

    fn on_end(&mut self, look_up: &SharedLookUp, answer: &Answer) {
        // Of the callers that share a look-up, a slow one must not undo the answer of a later one.
        let ended = self.running.take_if(|(_, running)| running.ptr_eq(look_up));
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
const MOST_HOSTS: usize = 1_024;
