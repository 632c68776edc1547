//! Finds a primary by asking all of its sentinels at the same time.
//!
//! The `redis` crate has a sentinel client too. But it believes the first sentinel that replies, does not listen to
//! events, and opens connections itself, on the runtime that it detects.

mod connection;
mod machine;
#[cfg(test)]
mod machine_tests;

use std::fmt;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use redis::{ConnectionAddr, Value, cmd};
use redlock_core::{Cause, CauseKind, ConfigError, Instant, printable};

use self::connection::checked;
pub(crate) use self::connection::{Event, SentinelConnection};
pub(crate) use self::machine::{Primary, SentinelMachine, Verdict, failover_cause};
#[cfg(test)]
pub(crate) use self::machine::{Report, Stage};
use super::dial::{Attempt, detail, no_connection, summary};
use super::server::Server;
use super::url::{is_tls, node_name};
use crate::redis::command::NAMED_PRIMARY;
use crate::redis::io::{Connect, Connection as _, PushSender};
use crate::runtime::{lock, timeout};

/// The addresses and settings of the sentinels of one primary.
#[derive(Clone)]
pub(crate) struct Sentinels(Arc<Inner>);

struct Inner {
    /// The name of the primary in the sentinels' configuration.
    service: Box<str>,
    sentinels: Vec<Server>,
    /// The settings and credentials for the primary. Its host and port are not used.
    primary: Server,
    /// A sentinel that wants a login, and has none of its own, gets that of the primary.
    shares_login: bool,
    /// The address of the last attempt to connect to the primary, for the message of a timeout.
    last_named: Mutex<Option<Arc<str>>>,
}

impl Sentinels {
    /// Makes a group of sentinels that know their primary as `service`. Connections to it have the settings of
    /// `primary`, except host and port. Does no I/O.
    ///
    /// # Errors
    /// [`ConfigError::InvalidNode`] without a sentinel or a name, and for a `primary` that is a Unix socket.
    pub(crate) fn new(
        service: &str,
        sentinels: Vec<Server>,
        primary: Server,
        shares_login: bool,
    ) -> Result<Self, ConfigError> {
        let invalid = |reason: &str| ConfigError::InvalidNode { node: service.into(), reason: reason.into() };
        if service.is_empty() {
            return Err(invalid("the name by which the sentinels know the primary is empty"));
        }
        if sentinels.is_empty() {
            return Err(invalid("no sentinel is given"));
        }
        match primary.client().get_connection_info().addr() {
            ConnectionAddr::Tcp(..) | ConnectionAddr::TcpTls { .. } => {}
            _ => {
                return Err(invalid(
                    "sentinels name hosts and ports, so the primary cannot be a Unix socket",
                ));
            }
        }
        let last_named = Mutex::default();
        Ok(Self(Arc::new(Inner { service: service.into(), sentinels, primary, shares_login, last_named })))
    }

    /// The name for logs: `service@host:port,host:port`. It does not depend on the order of the sentinels.
    pub(crate) fn name(&self) -> Arc<str> {
        let mut sentinels: Vec<_> =
            self.0.sentinels.iter().map(|sentinel| node_name(sentinel.client())).collect();
        sentinels.sort();
        sentinels.dedup();
        printable(&format!("{}@{}", self.0.service, sentinels.join(","))).into()
    }

    /// Returns the number of sentinels.
    pub(crate) fn count(&self) -> usize {
        self.0.sentinels.len()
    }

    pub(super) fn first(&self) -> Option<Server> {
        self.0.sentinels.first().cloned()
    }

    /// Returns the settings and credentials for the primary.
    pub(super) fn settings(&self) -> &Server {
        &self.0.primary
    }

    /// Returns the address of the primary, unless the sentinels have yet to name it.
    pub(super) fn last_named(&self) -> Option<Arc<str>> {
        lock(&self.0.last_named).clone()
    }

    /// Asks the sentinels once, and connects to the primary. With `pushes`, the connection passes on the primary's push
    /// messages. Without, it may be used for writes, so this fails during a failover.
    pub(super) async fn connect<R: Connect>(
        &self,
        runtime: &R,
        attempt: &Attempt,
        pushes: Option<&PushSender>,
    ) -> Result<R::Connection, Cause> {
        if pushes.is_none() && attempt.is_first() {
            // If the sentinels are silent this time, the timeout is not that of the primary.
            *lock(&self.0.last_named) = None;
        }
        let (mut machine, _) = self.ask_all(runtime, attempt, None).await;
        let Verdict::Primary(primary) = machine.decide(runtime.now()) else {
            return Err(self.explain(&machine));
        };
        if pushes.is_none() && machine.is_replacing_primary() {
            return Err(failover_cause(CauseKind::Unreachable));
        }
        let failure = match self.connect_to(runtime, &primary, attempt, pushes).await {
            Ok(connection) => return Ok(connection),
            Err(cause) => cause,
        };
        machine.on_dialled(runtime.now(), false);
        match machine.decide(runtime.now()) {
            Verdict::Primary(other) if other != primary => {
                self.connect_to(runtime, &other, attempt, pushes).await
            }
            _ => Err(failure),
        }
    }

    /// Connects to the server that sentinels have named, and checks that it is a primary.
    pub(crate) async fn connect_to<R: Connect>(
        &self,
        runtime: &R,
        primary: &Primary,
        attempt: &Attempt,
        pushes: Option<&PushSender>,
    ) -> Result<R::Connection, Cause> {
        let Inner { sentinels, primary: settings, .. } = &*self.0;
        let hosts = sentinels.iter().filter_map(|it| match it.client().get_connection_info().addr() {
            ConnectionAddr::Tcp(host, _) | ConnectionAddr::TcpTls { host, .. } => Some(host.as_str()),
            _ => None,
        });
        let server = settings.announced(&primary.host, primary.port, hosts)?;
        let name = node_name(server.client());
        *lock(&self.0.last_named) = Some(Arc::clone(&name));
        let connect = async {
            let connection = server.connect(runtime, attempt, pushes).await?;
            match checked(connection.call(cmd("ROLE")).await, &server)? {
                Value::Array(role) => match role.first() {
                    Some(Value::BulkString(word)) if word == b"master" => Ok(connection),
                    _ => Err(Cause::with_detail(CauseKind::Unreachable, "is not a primary")),
                },
                _ => Err(Cause::new(CauseKind::UnexpectedReply)),
            }
        };
        let connected = timeout::timeout_at(runtime, attempt.deadline, connect).await;
        connected.unwrap_or_else(|| Err(no_connection())).map_err(|cause| {
            let may_need_tls = sentinels.iter().any(|sentinel| is_tls(sentinel.client()))
                && !is_tls(server.client())
                && cause.kind() != CauseKind::Server;
            let advice = if may_need_tls { NO_TLS } else { "" };
            let kind =
                if cause.kind() == CauseKind::Rejected { cause.kind() } else { CauseKind::Unreachable };
            Cause::with_detail(kind, format!("{NAMED_PRIMARY} {name}: {}{advice}", detail(&cause)))
        })
    }

    /// Fails if a sentinel could begin a failover without a warning to this client. Sentinels that do not reply are
    /// left out.
    pub(crate) async fn check(&self, runtime: &impl Connect, deadline: Instant) -> Result<(), Cause> {
        let (machine, refusal) =
            self.ask_all(runtime, &Attempt::until(deadline), Some(&PushSender::new(drop))).await;
        let (named, known) = (self.count(), machine.known_sentinels());
        let unnamed = || format!("the address names {named} of {known} sentinels");
        let unnamed = (known > named).then(|| Cause::with_detail(CauseKind::Unreachable, unnamed()));
        refusal.or(unnamed).map_or(Ok(()), Err)
    }

    /// Says for each sentinel why it has not named a primary.
    pub(crate) fn explain(&self, machine: &SentinelMachine) -> Cause {
        let names = self.0.sentinels.iter().map(|sentinel| node_name(sentinel.client()));
        summary("sentinel", &names.zip(machine.failures()).collect::<Vec<_>>())
    }

    /// Asks all sentinels until the machine has a verdict. With `pushes`, also returns why one of them sends no events.
    async fn ask_all(
        &self,
        runtime: &impl Connect,
        attempt: &Attempt,
        pushes: Option<&PushSender>,
    ) -> (SentinelMachine, Option<Cause>) {
        // No sentinel is asked again, so a failover cannot be waited for.
        let (mut machine, mut refusal) = (SentinelMachine::new(self.count(), Duration::ZERO), None);
        let open = |index| async move { (index, self.open(runtime, index, attempt, pushes).await) };
        let deadline = attempt.deadline;
        let mut replies: FuturesUnordered<_> = (0..self.count()).map(open).collect();
        while runtime.now() < deadline && machine.decide(runtime.now()) == Verdict::Undecided {
            let until = machine.next_timeout(runtime.now()).map_or(deadline, |at| at.min(deadline));
            match timeout::timeout_at(runtime, until, replies.next()).await {
                Some(Some((index, Ok((connection, report))))) => {
                    machine.on_report(runtime.now(), index, 0, report);
                    let name = node_name(self.0.sentinels[index].client());
                    let named = |cause| summary("sentinel", &[(name, cause)]);
                    refusal = refusal.or_else(|| connection.not_subscribed.map(named));
                }
                Some(Some((index, Err(cause)))) => machine.on_failure(index, cause),
                Some(None) => break,
                None => {}
            }
        }
        (machine, refusal)
    }
}

impl fmt::Debug for Sentinels {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Sentinels").field(&self.name()).finish()
    }
}

const NO_TLS: &str =
    " (without TLS: if it needs TLS as the sentinels do, add primary_like(\"rediss://any\"))";
