//! The connection to one sentinel: the login, the queries, and the events of a failover.
//!
//! A *report* is what a sentinel says about the primary. The *leader* is the sentinel that carries
//! out a failover, and the *epoch* grows with each failover.

use std::time::Duration;

use futures_util::future::{join, join_all};
use redis::{FromRedisValue, PushInfo, PushKind, Value, cmd};
use redlock_core::{Cause, CauseKind, Instant, Problem};

use super::Sentinels;
use super::replies::{CachedInfo, InstanceFields, announced_replicas, unannounced_replicas};
use super::rules::replicas::ListedReplica;
use super::rules::{
    FailoverStage, Listing, PeerQuery, Primary, SentinelQuery, SentinelReply, SentinelReport,
};
use crate::redis::codec::is_refusal;
use crate::redis::connect::url::{settings_of, with_settings};
use crate::redis::connect::{Attempt, Purpose, Server};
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
    pub(super) reply: SentinelReply,
    /// The sentinel has refused a command that a login may allow.
    wants_login: bool,
}

impl Sentinels {
    /// Connects to a sentinel, and asks it for the primary and the other sentinels. It subscribes
    /// to the events of failovers first, if the sentinel allows that.
    pub(super) async fn open<R: Connect>(
        &self,
        runtime: &R,
        sentinel: &Server,
        attempt: &Attempt,
        pushes: &PushSender,
    ) -> Result<(SentinelConnection<R::Connection>, FirstReport), Cause> {
        let first = Box::pin(self.open_as(runtime, sentinel.clone(), attempt, pushes)).await;

        // A sentinel that wants a login, and has none of its own, gets that of the primary.
        let settings = settings_of(sentinel.client());
        let may_log_in = self.0.shares_login && settings.password().is_none();
        let needs_login = match &first {
            Ok((_, report)) => report.wants_login,
            Err(cause) => wants_login(cause),
        };
        if !may_log_in || !needs_login {
            return first;
        }

        let sentinel = self.with_login_of_primary(sentinel)?;
        match Box::pin(self.open_as(runtime, sentinel, attempt, pushes)).await {
            // A connection with few permissions is better than none.
            Err(_) if first.is_ok() => first,
            Err(cause) if cause.kind() == CauseKind::Rejected => Err(cause.and(OWN_PASSWORD)),
            second => second,
        }
    }

    /// Returns the address of a sentinel with the credentials of the primary.
    fn with_login_of_primary(&self, sentinel: &Server) -> Result<Server, Cause> {
        let primary = &self.0.primary;
        // Sentinels have no `SELECT`.
        let login = settings_of(primary.client()).clone().set_db(0);

        let client = with_settings(sentinel.client(), login).map_err(|it| primary.explain(&it))?;
        Ok(primary.at(client))
    }

    /// Connects with the login that `server` has, subscribes, and gets the first report.
    async fn open_as<R: Connect>(
        &self,
        runtime: &R,
        server: Server,
        attempt: &Attempt,
        pushes: &PushSender,
    ) -> Result<(SentinelConnection<R::Connection>, FirstReport), Cause> {
        let dialled_at = runtime.now();
        let (connection, is_subscribed) = match server
            .connect(runtime, attempt, Purpose::Pushes(pushes))
            .await
        {
            Ok(connection) => (connection, true),
            // The sentinel has no RESP3, or the runtime no push messages. Queries need neither. If
            // it is unreachable or wants a login, a second dial would fail as well.
            Err(cause) if cause.kind() != CauseKind::Unreachable && !wants_login(&cause) => (
                server.connect(runtime, attempt, Purpose::Requests).await?,
                false,
            ),
            Err(cause) => return Err(cause),
        };
        let mut opened = SentinelConnection {
            connection,
            server,
            is_subscribed,
        };

        let asked_at = runtime.now();
        let channels: &[&str] = if is_subscribed { &CHANNELS } else { &[] };
        // The `redis` crate expects one reply to a command, so each channel has its own.
        let subscribe = |channel| {
            opened
                .connection
                .call(cmd("SUBSCRIBE").arg(channel).to_owned())
        };
        let subscriptions = join_all(channels.iter().map(subscribe));
        let (subscribed, reply) = join(subscriptions, self.ask(&opened, SentinelQuery::ALL)).await;

        let refusal = subscribed
            .into_iter()
            .find_map(|it| opened.server.check_reply(it).err());
        if refusal.is_some() {
            opened.is_subscribed = false;
        }

        let reply = reply?;
        let wants_login = refusal.as_ref().is_some_and(wants_login) || lists_want_login(&reply);
        let first = FirstReport {
            dialled_at,
            asked_at,
            reply,
            wants_login,
        };
        Ok((opened, first))
    }

    /// Asks a sentinel for the primary, and for the lists of a query.
    pub(super) async fn ask(
        &self,
        sentinel: &SentinelConnection<impl Connection>,
        query: SentinelQuery,
    ) -> Result<SentinelReply, Cause> {
        match query.peers {
            PeerQuery::Always => {
                let report = self.report(sentinel, query.has_replicas);
                let (report, listing) = join(report, self.list(sentinel)).await;
                Ok(SentinelReply {
                    report: report?,
                    listing: Some(listing),
                })
            }
            PeerQuery::UnlessCountIs(count) => {
                let report = self.report(sentinel, query.has_replicas).await?;
                let listing = if report.sentinels == count {
                    None
                } else {
                    Some(self.list(sentinel).await)
                };
                Ok(SentinelReply { report, listing })
            }
        }
    }

    /// Asks a sentinel for the state of the primary, and with `has_replicas` for its replicas, in
    /// one round trip.
    async fn report(
        &self,
        sentinel: &SentinelConnection<impl Connection>,
        has_replicas: bool,
    ) -> Result<SentinelReport, Cause> {
        let service = &*self.0.service;
        let list = async {
            if !has_replicas {
                return None;
            }
            let words = ["REPLICAS", service];
            Some(sentinel.query::<Vec<InstanceFields>>(&words).await)
        };
        let (state, list) = join(sentinel.query(&["MASTER", service]), list).await;
        let state: InstanceFields = state.map_err(|cause| self.explain_failed_report(cause))?;
        let stage = state.failover_stage();

        // From the promotion to the end of its failover, the leader's `SENTINEL MASTER` has the new
        // epoch beside the old address. Then, or without an address, another command gives the
        // right one.
        let (host, port) = match state.address() {
            Some(address) if stage != FailoverStage::Promoted => address,
            _ => {
                let words = ["GET-MASTER-ADDR-BY-NAME", service];
                let address: Option<_> = sentinel.query(&words).await?;
                address.ok_or_else(|| self.unknown_service())?
            }
        };

        let epoch = state.number("config-epoch").unwrap_or(0);
        let promoted_for = if epoch == 0 {
            // There has been no failover.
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
            // Without the permission for the list, the rest of the report is still of use.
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

    /// Adds to a failure of `SENTINEL MASTER` what is wrong in the URL.
    fn explain_failed_report(&self, cause: Cause) -> Cause {
        match cause.problem() {
            Problem::UnknownService => self.unknown_service(),
            Problem::UnknownCommand => cause
                .restated(CauseKind::Rejected, cause.brief() + NO_SENTINEL)
                .with_problem(Problem::WrongUrl),
            _ => cause,
        }
    }

    fn unknown_service(&self) -> Cause {
        let service = &self.0.service;
        Problem::UnknownService.cause().and(format!(" {service}"))
    }

    /// Returns the replicas that a sentinel has listed, and those that it only counts.
    async fn all_replicas(
        &self,
        sentinel: &SentinelConnection<impl Connection>,
        primary: &InstanceFields,
        list: &[InstanceFields],
    ) -> Vec<ListedReplica> {
        let mut replicas = announced_replicas(primary, list);

        // A sentinel does not list a replica with `replica-announced no`, but can promote it.
        let unannounced = primary.count("num-slaves").saturating_sub(list.len());
        if unannounced > 0 {
            // Only the cached `INFO` shows which of these cannot be promoted. If the user may not
            // ask for it, the cache is empty, and writes wait for all of them to confirm.
            let reply = sentinel.query(&["INFO-CACHE", &self.0.service]).await;
            let (_service, cache): (String, Vec<CachedInfo>) = reply.unwrap_or_default();

            // The first entry is that of the primary.
            let of_replicas = cache.get(1..).unwrap_or_default();
            replicas.extend(unannounced_replicas(unannounced, of_replicas));
        }
        replicas
    }

    /// Asks a sentinel for its id and for the other sentinels.
    async fn list(&self, sentinel: &SentinelConnection<impl Connection>) -> Listing {
        let others = ["SENTINELS", &*self.0.service];
        let (id, peers) = join(
            sentinel.query::<String>(&["MYID"]),
            sentinel.query::<Vec<InstanceFields>>(&others),
        )
        .await;

        Listing {
            id: id.ok().map(Into::into),
            peers: peers.map(|it| it.iter().filter_map(InstanceFields::to_peer).collect()),
        }
    }
}

impl<C: Connection> SentinelConnection<C> {
    /// Sends a subcommand of `SENTINEL`, and parses its reply.
    pub(super) async fn query<T: FromRedisValue>(&self, words: &[&str]) -> Result<T, Cause> {
        let command = cmd("SENTINEL").arg(words).to_owned();
        let reply = self.connection.call(command).await;
        let reply = self.server.check_reply(reply)?;
        redis::from_redis_value(reply).map_err(|_| Cause::new(CauseKind::UnexpectedReply))
    }
}

/// Whether a push message says that the connection is closed, or that a failover of this primary
/// begins or ends.
pub(super) fn needs_query(message: &PushInfo, service: &str) -> bool {
    match (&message.kind, &message.data[..]) {
        (PushKind::Disconnection, _) => true,
        (PushKind::Message, [Value::BulkString(channel), Value::BulkString(text)]) => {
            // `+switch-master NAME ...`, and `+elected-leader master NAME ...`.
            let name_index = match channel.as_slice() {
                b"+switch-master" => 0,
                _ => 1,
            };
            let name = text.split(|byte| *byte == b' ').nth(name_index);
            name == Some(service.as_bytes())
        }
        _ => false,
    }
}

/// Returns whether the sentinel has refused a list that a login may allow.
fn lists_want_login(reply: &SentinelReply) -> bool {
    if let Some(listing) = &reply.listing
        && listing.peers.as_ref().is_err_and(wants_login)
    {
        return true;
    }
    matches!(&reply.report.replicas, Some(Err(cause)) if wants_login(cause))
}

fn wants_login(cause: &Cause) -> bool {
    cause.problem() == Problem::NoPassword || cause.problem().is_forbidden()
}

/// A sentinel sends `+elected-leader` with the first step of a failover, even if that is forced.
const CHANNELS: [&str; 2] = ["+elected-leader", "+switch-master"];

const NO_SENTINEL: &str = ": name the port of a sentinel, which is 26379 by default";

const OWN_PASSWORD: &str =
    " (if the sentinels have a password of their own, add ?sentinel_password=PASSWORD)";
