//! The connection to one sentinel: the login, the query for the primary, and the events of a failover.

use std::collections::BTreeMap;

use futures_util::future::{join, join_all};
use redis::{Client, FromRedisValue, PushInfo, PushKind, RedisResult, Value, cmd};
use redlock_core::{Cause, CauseKind};

use super::Sentinels;
use super::machine::{Primary, Report, Stage, UNKNOWN_SERVICE};
use crate::redis::connect::dial::{Attempt, detail};
use crate::redis::connect::server::Server;
use crate::redis::io::{Connect, Connection, PushSender};

/// An open connection to a sentinel.
pub(crate) struct SentinelConnection<C> {
    connection: C,
    server: Server,
    /// Why the sentinel sends no events, although they were asked for.
    pub(crate) not_subscribed: Option<Cause>,
}

/// A push message on the connection to a sentinel.
pub(crate) enum Event {
    /// The sentinel begins or ends a failover of our primary.
    Failover,
    Disconnected,
}

impl Sentinels {
    /// Connects to the sentinel with this index, and asks it for the primary. With `pushes`, it subscribes to the events
    /// of failovers first, if the sentinel allows that.
    pub(crate) async fn open<R: Connect>(
        &self,
        runtime: &R,
        index: usize,
        attempt: &Attempt,
        pushes: Option<&PushSender>,
    ) -> Result<(SentinelConnection<R::Connection>, Report), Cause> {
        let (sentinel, primary) = (&self.0.sentinels[index], &self.0.primary);
        let info = sentinel.client().get_connection_info();
        let first = Box::pin(self.open_as(runtime, sentinel.clone(), attempt, pushes)).await;
        let refusal = first.as_ref().map_or_else(Some, |(opened, _)| opened.not_subscribed.as_ref());
        let may_log_in = self.0.shares_login && info.redis_settings().password().is_none();
        if !may_log_in || !refusal.is_some_and(wants_login) {
            return first;
        }
        let login = primary.client().get_connection_info().redis_settings().clone().set_db(0);
        let client = Client::open(info.clone().set_redis_settings(login));
        let sentinel = primary.at(client.map_err(|error| primary.explain(&error))?);
        match Box::pin(self.open_as(runtime, sentinel, attempt, pushes)).await {
            Err(_) if first.is_ok() => first,
            Err(cause) if cause.kind() == CauseKind::Rejected => {
                Err(Cause::with_detail(cause.kind(), detail(&cause) + OWN_PASSWORD))
            }
            second => second,
        }
    }

    async fn open_as<R: Connect>(
        &self,
        runtime: &R,
        server: Server,
        attempt: &Attempt,
        pushes: Option<&PushSender>,
    ) -> Result<(SentinelConnection<R::Connection>, Report), Cause> {
        let (connection, not_subscribed) = match server.connect(runtime, attempt, pushes).await {
            Ok(connection) => (connection, None),
            // The sentinel has no RESP3, or the runtime no push messages. Queries need neither.
            Err(cause)
                if pushes.is_some() && cause.kind() != CauseKind::Unreachable && !wants_login(&cause) =>
            {
                (server.connect(runtime, attempt, None).await?, Some(cause))
            }
            Err(cause) => return Err(cause),
        };
        let mut opened = SentinelConnection { connection, server, not_subscribed };
        // The `redis` crate expects one reply to a command, so each channel has its own.
        let channels = CHANNELS.iter().filter(|_| pushes.is_some() && opened.not_subscribed.is_none());
        let subscribe = |channel| opened.connection.call(cmd("SUBSCRIBE").arg(channel).to_owned());
        let (subscribed, report) = join(join_all(channels.map(subscribe)), self.ask(&opened)).await;
        let refusal = subscribed.into_iter().find_map(|reply| checked(reply, &opened.server).err());
        opened.not_subscribed = opened.not_subscribed.or(refusal);
        Ok((opened, report?))
    }

    /// Asks a sentinel for the primary. The epoch is read first: if the primary changes between the two replies, the
    /// address is newer than the epoch, and the stage shows a failover.
    pub(crate) async fn ask(&self, sentinel: &SentinelConnection<impl Connection>) -> Result<Report, Cause> {
        let (service, SentinelConnection { connection, server, .. }) = (&*self.0.service, sentinel);
        let unknown = || Cause::with_detail(CauseKind::Unreachable, format!("{UNKNOWN_SERVICE} {service}"));
        let query = |name: &str| connection.call(cmd("SENTINEL").arg(name).arg(service).to_owned());
        let (state, address) = join(query("MASTER"), query("GET-MASTER-ADDR-BY-NAME")).await;
        let state = checked(state, server).map_err(|cause| match detail(&cause) {
            text if text.contains("No such master") => unknown(),
            text if text.contains("unknown command") => {
                Cause::with_detail(CauseKind::Rejected, text + NO_SENTINEL)
            }
            _ => cause,
        })?;
        let state: BTreeMap<String, String> = read(state)?;
        let (host, port) = read::<Option<(String, u16)>>(checked(address, server)?)?.ok_or_else(unknown)?;
        let field = |name: &str| state.get(name).map_or("", String::as_str);
        let has_flag = |flag| field("flags").split(',').any(|it| it == flag);
        let stage = match field("failover-state") {
            _ if !has_flag("failover_in_progress") => Stage::None,
            // Without `SENTINEL FAILOVER`, a sentinel does nothing until it is elected.
            "wait_start" if !has_flag("force_failover") => Stage::None,
            "reconf_slaves" | "update_config" => Stage::Promoted,
            _ => Stage::Started,
        };
        Ok(Report {
            epoch: field("config-epoch").parse().unwrap_or(0),
            primary: Primary { host: host.into(), port },
            stage,
            sentinels: field("num-other-sentinels").parse().unwrap_or(0_usize).saturating_add(1),
        })
    }

    /// Reads a push message. Returns `None` if it is about something else, such as another primary.
    pub(crate) fn event(&self, message: &PushInfo) -> Option<Event> {
        match (&message.kind, &message.data[..]) {
            (PushKind::Disconnection, _) => Some(Event::Disconnected),
            (PushKind::Message, [Value::BulkString(channel), Value::BulkString(text)]) => {
                // `+switch-master NAME ...`, and otherwise `+try-failover master NAME ...`.
                let name = text.split(|byte| *byte == b' ').nth(usize::from(channel != SWITCH.as_bytes()));
                (name == Some(self.0.service.as_bytes())).then_some(Event::Failover)
            }
            _ => None,
        }
    }
}

fn wants_login(cause: &Cause) -> bool {
    cause.detail().is_some_and(|text| text.starts_with("NOAUTH") || text.starts_with("NOPERM"))
}

/// Turns an error of the connection or of the server into a cause without the password.
pub(super) fn checked(reply: RedisResult<Value>, server: &Server) -> Result<Value, Cause> {
    reply.and_then(Value::extract_error).map_err(|error| server.explain(&error))
}

fn read<T: FromRedisValue>(value: Value) -> Result<T, Cause> {
    redis::from_redis_value(value).map_err(|_| Cause::new(CauseKind::UnexpectedReply))
}

/// A sentinel takes one step of a failover in each run of its timer, which comes every 50 to 100 ms (`sentinel.c`). It
/// promotes a replica two steps after `+elected-leader`, which follows `+try-failover` also if the failover is forced.
const CHANNELS: [&str; 3] = ["+try-failover", "+elected-leader", SWITCH];

const SWITCH: &str = "+switch-master";

const NO_SENTINEL: &str = ": name the port of a sentinel, which is 26379 by default";

const OWN_PASSWORD: &str =
    " (if the sentinels have a password of their own, add ?sentinel_password=PASSWORD)";
