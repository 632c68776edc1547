//! Finds a primary by asking sentinels, each time that a connection is opened.
//!
//! Each failover raises the configuration epoch of the sentinels. A reply with an older epoch than one seen before
//! is ignored, so an outdated sentinel cannot lead back to a former primary.
//!
//! The `redis` crate has a sentinel client too. But it opens connections itself, with its own timeouts and retries,
//! on the runtime that it detects. Here the adapter opens every connection, one deadline holds for the whole
//! attempt, and the role of the server is checked before the connection is used.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use redis::{Client, ConnectionAddr, RedisError, Value, cmd};
use redlock_core::{Cause, CauseKind, ConfigError, Instant, printable};

use super::server::{CONNECT_TIMEOUT, Server};
use super::url::{client_at, is_tls, node_name};
use crate::redis::io::{Connect, Connection, PushSender};
use crate::runtime::timeout;

/// The sentinels of one primary. Clones share what they learn.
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
    /// The index of the sentinel to ask first: the last one that named a working primary.
    first: AtomicUsize,
    /// The latest configuration epoch that a sentinel has reported.
    epoch: AtomicU64,
}

/// The name of the primary that a connection was opened to, as `host:port`.
pub(crate) type PrimaryAddr = Arc<str>;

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
        let (first, epoch) = (AtomicUsize::new(0), AtomicU64::new(0));
        Ok(Self(Arc::new(Inner { service: service.into(), sentinels, primary, shares_login, first, epoch })))
    }

    /// The name for logs: `service@host:port,host:port`. It does not depend on the order of the sentinels.
    pub(crate) fn name(&self) -> Arc<str> {
        let mut sentinels: Vec<_> =
            self.0.sentinels.iter().map(|sentinel| node_name(sentinel.client())).collect();
        sentinels.sort();
        sentinels.dedup();
        printable(&format!("{}@{}", self.0.service, sentinels.join(","))).into()
    }

    /// Asks one sentinel after the other for the primary, connects to it, and checks its role.
    ///
    /// Each sentinel may use only its share of the time until `deadline`. The primary may use all the time that is
    /// left. If the attempt fails, the next one begins with another sentinel. With `pushes`, the connection passes
    /// on the primary's push messages.
    pub(super) async fn connect<R: Connect>(
        &self,
        runtime: &R,
        deadline: Instant,
        pushes: Option<&PushSender>,
    ) -> Result<(R::Connection, PrimaryAddr), Cause> {
        let Inner { sentinels, first, epoch, .. } = &*self.0;
        let start = first.load(Ordering::Relaxed);
        let mut failures = Vec::new();
        for (asked, index) in (0..sentinels.len()).map(|step| (start + step) % sentinels.len()).enumerate() {
            // Set before the attempt, because the caller may drop this future: the next one asks another sentinel.
            first.store((index + 1) % sentinels.len(), Ordering::Relaxed);
            let sentinel = &sentinels[index];
            let left = deadline.saturating_since(runtime.now());
            let share = left / u32::try_from(sentinels.len() - asked + 1).unwrap_or(u32::MAX);
            match self.primary(runtime, sentinel, [share, left], pushes).await {
                Ok(found) => {
                    first.store(index, Ordering::Relaxed);
                    return Ok(found);
                }
                Err(cause) => failures.push((node_name(sentinel.client()), cause)),
            }
        }
        // New sentinels start with epoch 0. So if none has a later epoch, older ones are accepted the next time.
        epoch.store(0, Ordering::Relaxed);
        Err(summary("sentinel", &failures))
    }

    /// Connects to the primary that one sentinel names. The sentinel may take `share` of the time that is `left`.
    async fn primary<R: Connect>(
        &self,
        runtime: &R,
        sentinel: &Server,
        [share, left]: [Duration; 2],
        pushes: Option<&PushSender>,
    ) -> Result<(R::Connection, PrimaryAddr), Cause> {
        let now = runtime.now();
        let (until, deadline) = (now.saturating_add(share), now.saturating_add(left));
        let ask = self.connect_and_ask(runtime, sentinel, until);
        let (_, (host, port)) = timeout::timeout_at(runtime, until, ask)
            .await
            .unwrap_or_else(|| Err(Cause::with_detail(CauseKind::Unreachable, "no answer in time")))?;
        let primary = self.0.primary.at(self.client(host, port)?);
        let addr = node_name(primary.client());
        let connection = match primary.connect(runtime, deadline, pushes).await {
            Ok(connection) => check(&connection, &primary).await.map(|()| (connection, Arc::clone(&addr))),
            Err(cause) => Err(cause),
        };
        connection.map_err(|cause| {
            let may_need_tls =
                is_tls(sentinel.client()) && !is_tls(primary.client()) && cause.kind() != CauseKind::Server;
            let text =
                format!("its primary {addr}: {}{}", detail(&cause), if may_need_tls { NO_TLS } else { "" });
            Cause::with_detail(cause.kind(), text)
        })
    }

    /// Asks a sentinel whether the primary is another one than `addr`. Uses the connection in `kept`, if there is
    /// one, and keeps it there for the next time.
    pub(crate) async fn has_moved<R: Connect>(
        &self,
        runtime: &R,
        kept: &mut Option<(R::Connection, usize)>,
        addr: &PrimaryAddr,
    ) -> Result<bool, Cause> {
        let Inner { sentinels, first, .. } = &*self.0;
        let (connection, index, (host, port)) = match kept.take() {
            Some((connection, index)) => {
                let address = self.ask(&connection, &sentinels[index]).await?;
                (connection, index, address)
            }
            None => {
                let index = first.load(Ordering::Relaxed);
                first.store((index + 1) % sentinels.len(), Ordering::Relaxed);
                let deadline = runtime.now().saturating_add(CONNECT_TIMEOUT);
                let (connection, address) =
                    self.connect_and_ask(runtime, &sentinels[index], deadline).await?;
                (connection, index, address)
            }
        };
        first.store(index, Ordering::Relaxed);
        *kept = Some((connection, index));
        Ok(node_name(&self.client(host, port)?) != *addr)
    }

    /// Connects to a sentinel, and asks it for the primary's address.
    async fn connect_and_ask<R: Connect>(
        &self,
        runtime: &R,
        sentinel: &Server,
        deadline: Instant,
    ) -> Result<(R::Connection, (String, u16)), Cause> {
        let connection = sentinel.connect(runtime, deadline, None).await?;
        match self.ask(&connection, sentinel).await {
            Err(cause) if self.0.shares_login && detail(&cause).starts_with("NOAUTH") => {}
            address => return Ok((connection, address?)),
        }
        let primary = &self.0.primary;
        let login = primary.client().get_connection_info().redis_settings().clone().set_db(0);
        let client = Client::open(sentinel.client().get_connection_info().clone().set_redis_settings(login));
        let sentinel = primary.at(client.map_err(|error| primary.explain(&error))?);
        let advise = |cause: Cause| match cause.kind() {
            CauseKind::Rejected => Cause::with_detail(cause.kind(), detail(&cause) + OWN_PASSWORD),
            _ => cause,
        };
        let connection = sentinel.connect(runtime, deadline, None).await.map_err(advise)?;
        let address = self.ask(&connection, &sentinel).await.map_err(advise)?;
        Ok((connection, address))
    }

    /// Asks a sentinel for the primary's address. The epoch is read first: if the primary changes between the two
    /// replies, the address is newer than the epoch, which does no harm.
    async fn ask(&self, connection: &impl Connection, sentinel: &Server) -> Result<(String, u16), Cause> {
        let Inner { service, epoch: latest, .. } = &*self.0;
        let unknown =
            || Cause::with_detail(CauseKind::Unreachable, format!("knows no primary called {service}"));
        let query = |name: &str| {
            let mut query = cmd("SENTINEL");
            query.arg(name).arg(&**service);
            query
        };
        let state =
            call(connection, query("MASTER"), sentinel).await.map_err(|cause| match detail(&cause) {
                text if text.contains("No such master") => unknown(),
                text if text.contains("unknown command") => {
                    Cause::with_detail(CauseKind::Rejected, text + NO_SENTINEL)
                }
                _ => cause,
            })?;
        let state: BTreeMap<String, String> = read(state)?;
        let epoch = state.get("config-epoch").and_then(|epoch| epoch.parse().ok()).unwrap_or(0);
        if latest.fetch_max(epoch, Ordering::Relaxed) > epoch {
            return Err(Cause::with_detail(CauseKind::Unreachable, "has an outdated configuration"));
        }
        let address = call(connection, query("GET-MASTER-ADDR-BY-NAME"), sentinel).await?;
        read::<Option<(String, u16)>>(address)?.ok_or_else(unknown)
    }

    /// Makes a client for the primary at this address.
    fn client(&self, host: String, port: u16) -> Result<Client, Cause> {
        client_at(self.0.primary.client(), host, port).map_err(|error| self.0.primary.explain(&error))
    }
}

impl fmt::Debug for Sentinels {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Sentinels").field(&self.name()).finish()
    }
}

/// Checks that a server is a primary. The sentinel may be outdated, or the server may have become a replica.
async fn check(connection: &impl Connection, server: &Server) -> Result<(), Cause> {
    match call(connection, cmd("ROLE"), server).await? {
        Value::Array(role) => match role.first() {
            Some(Value::BulkString(word)) if word == b"master" => Ok(()),
            _ => Err(Cause::with_detail(CauseKind::Unreachable, "is not a primary")),
        },
        _ => Err(Cause::new(CauseKind::UnexpectedReply)),
    }
}

async fn call(connection: &impl Connection, query: redis::Cmd, server: &Server) -> Result<Value, Cause> {
    let reply = connection.call(query).await.and_then(Value::extract_error);
    reply.map_err(|error: RedisError| server.explain(&error))
}

fn read<T: redis::FromRedisValue>(value: Value) -> Result<T, Cause> {
    redis::from_redis_value(value).map_err(|_| Cause::new(CauseKind::UnexpectedReply))
}

/// Joins the causes of all servers that were asked into one.
pub(super) fn summary(role: &str, failures: &[(Arc<str>, Cause)]) -> Cause {
    let rejected = failures.iter().all(|(_, cause)| cause.kind() == CauseKind::Rejected);
    let kind = if rejected { CauseKind::Rejected } else { CauseKind::Unreachable };
    let texts: Vec<_> =
        failures.iter().map(|(name, cause)| format!("{role} {name}: {}", detail(cause))).collect();
    Cause::with_detail(kind, texts.join("; "))
}

pub(super) fn detail(cause: &Cause) -> String {
    cause.detail().map_or_else(|| cause.to_string(), str::to_owned)
}

const NO_SENTINEL: &str = ": name the port of a sentinel, which is 26379 by default";

const NO_TLS: &str =
    " (without TLS: if it needs TLS as the sentinels do, add primary_like(\"rediss://any\"))";

const OWN_PASSWORD: &str =
    " (if the sentinels have a password of their own, add ?sentinel_password=PASSWORD)";

#[cfg(test)]
#[path = "sentinel_tests.rs"]
mod tests;
