//! Asks a server for its settings and state.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join;
use redis::{Cmd, FromRedisValue, Value, from_redis_value};
use redlock_core::{Cause, CauseKind, Problem, Reply};

use super::facts::{APPENDFSYNC, COPY_DELAY, NODE_TIMEOUT, ServerFacts};
use crate::redis::codec::{self, Support, has_flag, own_replicas};
use crate::redis::socket::Connection;
use crate::runtime::Clock;

/// Asks a server over this connection, which may be shared. Only `INFO` must succeed. Facts that
/// the user may not read stay unknown. `key` stands for the keys of leases, and is not written.
pub(crate) async fn query(
    clock: Clock,
    connection: impl Connection,
    key: &str,
) -> Result<ServerFacts, Cause> {
    let connection = &connection;
    let info = call_server(connection, &["INFO"]).await?;
    // A cluster connection returns the replies of all primaries.
    let is_cluster = matches!(info, Value::Map(_));
    let mut facts = read_info(info).ok_or_else(|| Cause::new(CauseKind::UnexpectedReply))?;

    if facts.is_sentinel {
        // A sentinel holds no locks. Its `ROLE` names the primaries that it monitors, so that the
        // error can suggest the right URL.
        let role = call_server(connection, &["ROLE"])
            .await
            .map_or(Reply::Nil, codec::reply);
        return Err(codec::sentinel_cause(&role));
    }

    read_clock(connection, &clock, &mut facts).await;
    let sentinels = is_monitored(connection);
    let ((), is_monitored) = join(read_settings(connection, &mut facts), sentinels).await;
    facts.is_monitored = is_monitored;

    if facts.hides_replicas {
        facts.replicas = ask(connection, WAIT_FOR_NONE).await.unwrap_or_default();
    }
    if facts.replicas > 0 {
        read_replication_settings(connection, &mut facts).await;
        facts.wait_refusal = wait_refusal(connection).await;
    }
    if facts.shard {
        read_cluster(connection, is_cluster, &mut facts).await;
    }
    if facts.appendonly && facts.loads_as_default_user() {
        facts.drops_transactions = refuses_default_user(connection, key).await;
    }

    Ok(facts)
}

/// A `WAIT` for no replica, which does not block. Its reply counts those that are in sync.
const WAIT_FOR_NONE: &[&str] = &["WAIT", "0", "1"];

/// Returns why the server refuses `WAIT`.
async fn wait_refusal(connection: &impl Connection) -> Option<Cause> {
    refusal_of(connection, WAIT_FOR_NONE).await?;

    // Kvrocks refuses only a wait for no replica. One for a replica can block a connection that the
    // user shares, so it comes second.
    refusal_of(connection, &["WAIT", "1", "1"]).await
}

async fn refusal_of(connection: &impl Connection, wait: &[&str]) -> Option<Cause> {
    let reply = match connection.call(command(wait)).await {
        Ok(value) => codec::reply(value),
        Err(error) => codec::error_reply(&error).ok()?,
    };
    Support::of_wait(&reply).refusal().cloned()
}

/// Returns whether sentinels monitor the server. Each subscribes to one channel there.
async fn is_monitored(connection: &impl Connection) -> bool {
    let question = &["PUBSUB", "NUMSUB", "__sentinel__:hello"];
    let subscribers = ask::<BTreeMap<String, u64>>(connection, question).await;
    subscribers.is_some_and(|it| it.values().any(|count| *count > 0))
}

/// Returns whether the server says that the user `default` may not set `key`. `ACL GETUSER` would
/// tell that too, but its reply has the hashes of passwords.
async fn refuses_default_user(connection: &impl Connection, key: &str) -> bool {
    let question = &["ACL", "DRYRUN", "default", "SET", key, "1"];

    // A refusal is a text. An error means that our own user may not ask.
    let reply = ask::<String>(connection, question).await;
    reply.is_some_and(|reply| reply != "OK")
}

/// Measures the round trip, and the offset of the server's wall clock from our `clock`.
async fn read_clock(connection: &impl Connection, clock: &Clock, facts: &mut ServerFacts) {
    let asked = clock();
    let Some((seconds, micros)) = ask::<(u64, u64)>(connection, &["TIME"]).await else {
        return;
    };
    facts.round_trip = clock().saturating_since(asked);

    // Redis returns the microseconds within the second. Envoy returns the microseconds since 1970.
    let micros = u32::try_from(micros % 1_000_000).unwrap_or_default();
    let wall = Duration::new(seconds, micros * 1_000);

    // The server is assumed to have read its clock halfway through the round trip.
    let read_at = asked.since_epoch() + facts.round_trip / 2;
    facts.clock = wall.saturating_sub(read_at);
}

/// Reads the settings of persistence and of active replication, all at the same time.
async fn read_settings(connection: &impl Connection, facts: &mut ServerFacts) {
    let log = join(
        setting(connection, APPENDFSYNC),
        setting(connection, "no-appendfsync-on-rewrite"),
    );
    let others = join(
        setting(connection, "save"),
        setting(connection, "active-replica"),
    );
    let ((appendfsync, on_rewrite), (save, active_replica)) = join(log, others).await;

    if facts.appendonly && appendfsync.is_none() {
        facts.unread_settings.push(APPENDFSYNC);
    }

    facts.appendfsync = appendfsync;
    facts.no_appendfsync_on_rewrite = is_on(on_rewrite.as_deref());
    facts.snapshots = save.map(|save| !save.is_empty());
    facts.active_replication |= is_on(active_replica.as_deref());
}

/// Reads the settings that delay a failover or a confirmation, and keeps those that apply to this
/// server.
async fn read_replication_settings(connection: &impl Connection, facts: &mut ServerFacts) {
    let number = async |name| setting(connection, name).await?.parse().ok();
    let copy = join(
        setting(connection, "repl-diskless-sync"),
        number(COPY_DELAY),
    );
    let others = join(
        number(NODE_TIMEOUT),
        setting(connection, "repl-disable-tcp-nodelay"),
    );
    let ((diskless, delay), (node_timeout, disables_nodelay)) = join(copy, others).await;

    if delay.is_none() {
        facts.unread_settings.push(COPY_DELAY);
    }
    if facts.shard && node_timeout.is_none() {
        facts.unread_settings.push(NODE_TIMEOUT);
    }

    facts.delays_replication = is_on(disables_nodelay.as_deref());
    if is_on(diskless.as_deref()) {
        facts.copy_delay = delay.map(Duration::from_secs);
    }
    if facts.shard {
        facts.node_timeout = node_timeout.map(Duration::from_millis);
    }
}

/// Reads the members and slots of the server's cluster. The server counts as a shard only if some
/// keys cannot be reached through this connection.
async fn read_cluster(
    connection: &impl Connection,
    is_cluster_connection: bool,
    facts: &mut ServerFacts,
) {
    let reply = call_server(connection, &["CLUSTER", "NODES"]).await;

    // Envoy reports that it is a cluster, whatever is behind it.
    let has_no_cluster = matches!(&reply, Err(cause) if cause.problem() == Problem::NoCluster);
    let nodes = match reply {
        Ok(nodes) => from_redis_value::<String>(nodes).unwrap_or_default(),
        Err(_) => String::new(),
    };

    let reaches_all_keys = is_cluster_connection || has_no_cluster || own_slots(&nodes) >= SLOTS;
    facts.shard = !reaches_all_keys;
    facts.cluster = members(&nodes);
    facts.open_slots = open_slots(&nodes);
    facts.cluster_replicas = own_replicas(&nodes);
}

fn is_on(setting: Option<&str>) -> bool {
    setting == Some("yes")
}

/// Returns the commands that the scripts of a lease call, and that the server does not have.
///
/// Each is sent without arguments, so it is never executed. A server reports an unknown command
/// before it checks arguments and permissions.
pub(crate) async fn missing_commands(connection: impl Connection) -> Vec<&'static str> {
    let mut missing = Vec::new();
    for name in ["SET", "GET", "DEL", "PEXPIRE", "PSETEX", "EXISTS", "INCR"] {
        let problem = call_server(&connection, &[name]).await.err();
        let problem = problem.map(|cause| cause.problem());

        if let Some(Problem::UnknownCommand | Problem::UnknownRead) = problem {
            missing.push(name);
        }
    }
    missing
}

/// Sends a command. An error of the server is an `Err`.
pub(super) async fn call_server(
    connection: &impl Connection,
    words: &[&str],
) -> Result<Value, Cause> {
    connection
        .call(command(words))
        .await
        .and_then(Value::extract_error)
        .map_err(codec::query_cause)
}

/// Parses the reply of one server, or of several behind one connection.
fn read_info(info: Value) -> Option<ServerFacts> {
    let texts = match info {
        Value::Map(replies) => replies.into_iter().map(|(_, reply)| reply).collect(),
        reply => vec![reply],
    };

    let read = |text| {
        Some(ServerFacts::from_info(
            &from_redis_value::<String>(text).ok()?,
        ))
    };
    let servers: Option<Vec<_>> = texts.into_iter().map(read).collect();
    servers?.into_iter().reduce(ServerFacts::or_worse)
}

/// Reads a setting of the server. The reply is an array in RESP2 and a map in RESP3.
async fn setting(connection: &impl Connection, name: &str) -> Option<String> {
    let mut settings: BTreeMap<String, String> = ask(connection, &["CONFIG", "GET", name]).await?;
    settings.remove(name)
}

fn command(words: &[&str]) -> Cmd {
    Cmd::new().arg(words).to_owned()
}

async fn ask<T: FromRedisValue>(connection: &impl Connection, question: &[&str]) -> Option<T> {
    let reply = connection.call(command(question)).await.ok()?;
    from_redis_value(reply).ok()
}

/// The number of slots in a Redis Cluster.
const SLOTS: u32 = 16_384;

/// The ids of all members. Each line of `CLUSTER NODES` starts with one.
fn members(nodes: &str) -> BTreeSet<String> {
    nodes
        .lines()
        .filter_map(|line| line.split(' ').next())
        .filter(|id| !id.is_empty())
        .map(str::to_owned)
        .collect()
}

/// The slots of the server that has replied to `CLUSTER NODES`. They are at the end of its own
/// line, such as `0-5460 7000 [93-<-07c3]`.
fn own_ranges(nodes: &str) -> impl Iterator<Item = &str> {
    nodes
        .lines()
        .filter(|line| has_flag(line, "myself"))
        .flat_map(|line| line.split(' ').skip(8))
}

/// The slots that this server is migrating (`[93->-07c3]`) or importing (`[93-<-07c3]`).
fn open_slots(nodes: &str) -> Vec<u16> {
    own_ranges(nodes)
        .filter_map(|range| range.strip_prefix('[')?.split_once('-')?.0.parse().ok())
        .collect()
}

/// The number of slots that this server has.
fn own_slots(nodes: &str) -> u32 {
    let count = |range: &str| {
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        // Slots in brackets are being moved from or to another server, and do not parse.
        let first: u16 = first.parse().ok()?;
        let last: u16 = last.parse().ok()?;
        Some(u32::from(last.checked_sub(first)?) + 1)
    };
    own_ranges(nodes).filter_map(count).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODES: &str = "07c3 127.0.0.1:30004@31004 slave e7d1 0 1 4 connected\n\
                         e7d1 127.0.0.1:30001@31001 myself,master - 0 0 1 connected 0-5460 7000 [93-<-07c3]\n\
                         67ed 127.0.0.1:30002@31002 master - 0 1 2 connected 5461-10922\n";

    #[test]
    fn each_line_starts_with_the_id_of_a_member() {
        assert_eq!(
            members(NODES),
            ["07c3", "67ed", "e7d1"].map(str::to_owned).into()
        );
        assert!(members("").is_empty());
    }

    #[test]
    fn own_slots_are_counted() {
        assert_eq!(own_slots(NODES), 5_462);
        assert_eq!(
            own_slots("e7d1 :30001@31001 myself,master - 0 0 1 connected 0-16383\n"),
            SLOTS
        );
        assert_eq!(
            own_slots("e7d1 :30001@31001 myself,master - 0 0 1 connected\n"),
            0
        );
        assert_eq!(
            own_slots("e7d1 :30001@31001 myself,master - 0 0 1 connected 9-1 x-y -\n"),
            0
        );
        assert_eq!(own_slots(""), 0);
    }

    #[test]
    fn info_is_parsed_in_all_reply_types() {
        let text =
            || Value::BulkString(b"run_id:a\r\nuptime_in_seconds:9\r\naof_enabled:1\r\n".to_vec());
        let verbatim = Value::VerbatimString {
            format: redis::VerbatimFormat::Text,
            text: "run_id:a\r\nuptime_in_seconds:9\r\naof_enabled:1\r\n".to_owned(),
        };
        let of_shards = Value::Map(vec![(Value::Nil, text()), (Value::Nil, text())]);
        let expected = read_info(text()).unwrap();
        assert_eq!(expected.run_id, "a");
        for shape in [verbatim, of_shards] {
            assert_eq!(read_info(shape), Some(expected.clone()));
        }
        assert_eq!(read_info(Value::Array(vec![])), None);
        assert_eq!(read_info(Value::Map(vec![])), None);
    }
}
