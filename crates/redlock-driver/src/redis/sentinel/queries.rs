//! The connection to one sentinel: the login, the queries, and the events of a failover.

use std::time::Duration;

use futures_util::future::{join, join_all};
use redis::{Client, FromRedisValue, PushInfo, PushKind, RedisResult, Value, cmd};
use redlock_core::{Cause, CauseKind, Instant, Problem};

use super::Sentinels;
use super::replies::{CachedInfo, Instance, announced_replicas, unannounced_replicas};
use super::rules::replicas::ListedReplica;
use super::rules::{FailoverStage, Listing, Primary, Query, SentinelReport};
use crate::redis::codec::is_refusal;
use crate::redis::connect::dial::Attempt;
use crate::redis::connect::server::Server;
use crate::redis::socket::{Connect, Connection, PushSender};

/// An open connection to a sentinel.
pub(super) struct SentinelConnection<C> {
    connection: C,
    /// The address, with the login that has worked.
    pub(super) server: Server,
    pub(super) is_subscribed: bool,
}

/// The first report on a connection.
pub(super) struct FirstReport {
    pub(super) dialled_at: Instant,
    pub(super) asked_at: Instant,
    pub(super) reply: (SentinelReport, Option<Listing>),
    /// The sentinel has refused a command that a login may allow.
    wants_login: bool,
}

impl Sentinels {
    /// Connects to a sentinel, and asks it for the primary and the other sentinels. It subscribes to the events of failovers
    /// first, if the sentinel allows that.
    pub(super) async fn open<R: Connect>(
        &self,
        runtime: &R,
        sentinel: &Server,
        attempt: &Attempt,
        pushes: &PushSender,
    ) -> Result<(SentinelConnection<R::Connection>, FirstReport), Cause> {
        let (info, primary) = (sentinel.client().get_connection_info(), &self.0.primary);
        let first = Box::pin(self.open_as(runtime, sentinel.clone(), attempt, pushes)).await;
        let may_log_in = self.0.shares_login && info.redis_settings().password().is_none();
        if !may_log_in
            || !first
                .as_ref()
                .map_or_else(wants_login, |(_, first)| first.wants_login)
        {
            return first;
        }
        let login = primary
            .client()
            .get_connection_info()
            .redis_settings()
            .clone()
            .set_db(0);
        let client = Client::open(info.clone().set_redis_settings(login));
        let sentinel = primary.at(client.map_err(|error| primary.explain(&error))?);
        match Box::pin(self.open_as(runtime, sentinel, attempt, pushes)).await {
            Err(_) if first.is_ok() => first,
            Err(cause) if cause.kind() == CauseKind::Rejected => Err(cause.and(OWN_PASSWORD)),
            second => second,
        }
    }

    async fn open_as<R: Connect>(
        &self,
        runtime: &R,
        server: Server,
        attempt: &Attempt,
        pushes: &PushSender,
    ) -> Result<(SentinelConnection<R::Connection>, FirstReport), Cause> {
        let dialled_at = runtime.now();
        let (connection, is_subscribed) = match server.connect(runtime, attempt, Some(pushes)).await
        {
            Ok(connection) => (connection, true),
            // The sentinel has no RESP3, or the runtime no push messages. Queries need neither.
            Err(cause) if cause.kind() != CauseKind::Unreachable && !wants_login(&cause) => {
                (server.connect(runtime, attempt, None).await?, false)
            }
            Err(cause) => return Err(cause),
        };
        let (mut opened, asked_at) = (
            SentinelConnection {
                connection,
                server,
                is_subscribed,
            },
            runtime.now(),
        );
        // The `redis` crate expects one reply to a command, so each channel has its own.
        let channels = CHANNELS.iter().filter(|_| is_subscribed);
        let subscribe = |channel| {
            opened
                .connection
                .call(cmd("SUBSCRIBE").arg(channel).to_owned())
        };
        let (subscribed, reply) = join(
            join_all(channels.map(subscribe)),
            self.ask(&opened, Query::ALL),
        )
        .await;
        let (refusal, reply) = (
            subscribed
                .into_iter()
                .find_map(|it| checked(it, &opened.server).err()),
            reply?,
        );
        opened.is_subscribed &= refusal.is_none();
        let not_listed = reply
            .1
            .as_ref()
            .and_then(|listing| listing.peers.as_ref().err());
        let no_replicas = reply
            .0
            .replicas
            .as_ref()
            .and_then(|list| list.as_ref().err());
        let wants_login = refusal
            .iter()
            .chain(not_listed)
            .chain(no_replicas)
            .any(wants_login);
        Ok((
            opened,
            FirstReport {
                dialled_at,
                asked_at,
                reply,
                wants_login,
            },
        ))
    }

    /// Asks a sentinel for the primary, and for the lists of a query.
    pub(super) async fn ask(
        &self,
        sentinel: &SentinelConnection<impl Connection>,
        Query {
            listed,
            has_replicas,
        }: Query,
    ) -> Result<(SentinelReport, Option<Listing>), Cause> {
        let Some(listed) = listed else {
            let (report, listing) =
                join(self.report(sentinel, has_replicas), self.list(sentinel)).await;
            return Ok((report?, Some(listing)));
        };
        let report = self.report(sentinel, has_replicas).await?;
        let listing = if report.sentinels == listed {
            None
        } else {
            Some(self.list(sentinel).await)
        };
        Ok((report, listing))
    }

    async fn report(
        &self,
        sentinel: &SentinelConnection<impl Connection>,
        has_replicas: bool,
    ) -> Result<SentinelReport, Cause> {
        let service = &*self.0.service;
        let unknown = || Problem::UnknownService.cause().and(format!(" {service}"));
        let list = async {
            if has_replicas {
                Some(
                    sentinel
                        .query::<Vec<Instance>>(&["REPLICAS", service])
                        .await,
                )
            } else {
                None
            }
        };
        let (state, list) = join(sentinel.query(&["MASTER", service]), list).await;
        let state: Instance = state.map_err(|cause| match cause.problem() {
            Problem::UnknownService => unknown(),
            Problem::UnknownCommand => cause
                .restated(CauseKind::Rejected, cause.brief() + NO_SENTINEL)
                .with_problem(Problem::WrongUrl),
            _ => cause,
        })?;
        let stage = state.failover_stage();

        // Until the end of its failover, the leader has the new epoch beside the old address.
        let (host, port) = match state.address().filter(|_| stage != FailoverStage::Promoted) {
            Some(address) => address,
            None => sentinel
                .query::<Option<_>>(&["GET-MASTER-ADDR-BY-NAME", service])
                .await?
                .ok_or_else(unknown)?,
        };

        let epoch = state.number("config-epoch").unwrap_or(0);
        let promoted_for = if epoch == 0 {
            None
        } else if stage == FailoverStage::Promoted {
            Some(Duration::ZERO)
        } else {
            state
                .number("role-reported-time")
                .map(Duration::from_millis)
        };

        let replicas = match list {
            None => None,
            Some(Ok(list)) => Some(Ok(self.all_replicas(sentinel, &state, &list).await)),
            Some(Err(cause)) if is_refusal(&cause) => Some(Err(cause)),
            Some(Err(cause)) => return Err(cause),
        };

        Ok(SentinelReport {
            quorum: state.count("quorum"),
            replica_count: state.count("num-slaves"),
            replicas,
            epoch,
            primary: Primary {
                host: host.into(),
                port,
            },
            stage,
            sentinels: state.count("num-other-sentinels").saturating_add(1),
            promoted_for,
            down_after: state.duration("down-after-milliseconds"),
        })
    }

    /// Returns the replicas that a sentinel has listed, and those that it only counts.
    async fn all_replicas(
        &self,
        sentinel: &SentinelConnection<impl Connection>,
        primary: &Instance,
        list: &[Instance],
    ) -> Vec<ListedReplica> {
        let mut replicas = announced_replicas(primary, list);

        let unannounced = primary.count("num-slaves").saturating_sub(list.len());
        if unannounced > 0 {
            // If the user may not send this command, all of them must confirm.
            let reply = sentinel.query(&["INFO-CACHE", &self.0.service]).await;
            let (_service, cache): (String, Vec<CachedInfo>) = reply.unwrap_or_default();

            // The first entry is that of the primary.
            let of_replicas = cache.get(1..).unwrap_or_default();
            replicas.extend(unannounced_replicas(unannounced, of_replicas));
        }
        replicas
    }

    async fn list(&self, sentinel: &SentinelConnection<impl Connection>) -> Listing {
        let others = ["SENTINELS", &*self.0.service];
        let (id, peers) = join(
            sentinel.query::<String>(&["MYID"]),
            sentinel.query::<Vec<Instance>>(&others),
        )
        .await;

        Listing {
            id: id.ok().map(Into::into),
            peers: peers.map(|it| it.iter().filter_map(Instance::to_peer).collect()),
        }
    }
}

impl<C: Connection> SentinelConnection<C> {
    async fn query<T: FromRedisValue>(&self, words: &[&str]) -> Result<T, Cause> {
        let reply = checked(
            self.connection
                .call(cmd("SENTINEL").arg(words).to_owned())
                .await,
            &self.server,
        )?;
        redis::from_redis_value(reply).map_err(|_| Cause::new(CauseKind::UnexpectedReply))
    }
}

/// Whether a push message says that the connection is closed, or that a failover of this primary begins or ends.
pub(super) fn is_news(message: &PushInfo, service: &str) -> bool {
    match (&message.kind, &message.data[..]) {
        (PushKind::Disconnection, _) => true,
        (PushKind::Message, [Value::BulkString(channel), Value::BulkString(text)]) => {
            // `+switch-master NAME ...`, and `+elected-leader master NAME ...`.
            let name = text
                .split(|byte| *byte == b' ')
                .nth(usize::from(channel != SWITCH.as_bytes()));
            name == Some(service.as_bytes())
        }
        _ => false,
    }
}

fn wants_login(cause: &Cause) -> bool {
    cause.problem() == Problem::NoPassword || cause.problem().is_forbidden()
}

/// Turns an error of the connection or of the server into a cause without the password.
pub(super) fn checked(reply: RedisResult<Value>, server: &Server) -> Result<Value, Cause> {
    reply
        .and_then(Value::extract_error)
        .map_err(|error| server.explain_reply(error))
}

/// A sentinel sends `+elected-leader` with the first step of a failover, even if that is forced.
const CHANNELS: [&str; 2] = ["+elected-leader", SWITCH];

const SWITCH: &str = "+switch-master";

const NO_SENTINEL: &str = ": name the port of a sentinel, which is 26379 by default";

const OWN_PASSWORD: &str =
    " (if the sentinels have a password of their own, add ?sentinel_password=PASSWORD)";
