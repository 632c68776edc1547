//! The keys at one Redis node: a server, the primary that sentinels name, or a cluster.

use std::time::Duration;

use futures_util::TryFutureExt as _;
use redis::{Cmd, FromRedisValue, RedisResult, cmd};
use redlock_core::script::COMPARE_AND_DELETE;
use redlock_core::{Party, Problem};
use redlock_driver::{AnyConnection, query_cause as cause};
use redlock_tokio::{Address, Cause, CauseKind, IntoNode as _, Node, Tokio};
use tokio::time::{sleep, timeout};

use super::key::{Expiry, Key, Value};
use crate::exit::Failure;

#[derive(Clone)]
pub(crate) struct RedisStore {
    pub(super) node: Node,
    /// The runtime of the node. Each has a clock of its own, by which the node judges deadlines.
    pub(super) runtime: Tokio,
    /// How long to wait for each reply.
    pub(super) timeout: Duration,
    /// The connection of the last read, if that succeeded.
    connection: Option<AnyConnection>,
    /// Whether `INFO` has failed. It is not sent again, because a proxy may close the connection at
    /// it, and a server logs each command that its user may not send.
    has_failed_info: bool,
}

impl RedisStore {
    pub(super) fn new(address: &Address, timeout: Duration) -> Result<Self, Failure> {
        let runtime = Tokio::default();

        Ok(Self {
            node: address.clone().into_node(&runtime)?,
            runtime,
            timeout,
            connection: None,
            has_failed_info: false,
        })
    }

    /// Sends a command on a new connection to the server that has `key`. Returns the reply and the
    /// connection.
    pub(crate) async fn call<T: FromRedisValue>(
        &self,
        key: &str,
        command: &Cmd,
    ) -> Result<(T, AnyConnection), Cause> {
        let call = async |connection: AnyConnection| {
            Ok((connection.query(command).await.map_err(cause)?, connection))
        };
        let no_kept_connection = None;
        self.on_connection(key, no_kept_connection, call).await
    }

    /// Does something on `kept`, or if that fails, on a new connection to the server that has
    /// `key`.
    ///
    /// Gives each attempt the timeout, and makes further ones for five seconds while sentinels
    /// replace the primary. The node opens no connection meanwhile, because a delete at the old
    /// primary would be lost.
    async fn on_connection<T>(
        &self,
        key: &str,
        mut kept: Option<AnyConnection>,
        action: impl AsyncFn(AnyConnection) -> Result<T, Cause>,
    ) -> Result<T, Cause> {
        let mut retries = 0;
        loop {
            let result = self.attempt(key, kept.take(), &action).await;

            let is_failover = matches!(&result, Err(cause) if cause.problem() == Problem::Failover);
            if !is_failover || retries == MAX_FAILOVER_RETRIES {
                return result;
            }

            retries += 1;
            sleep(RETRY_INTERVAL).await;
        }
    }

    /// Makes one attempt for [`on_connection`](Self::on_connection), which ends within the timeout.
    async fn attempt<T>(
        &self,
        key: &str,
        kept: Option<AnyConnection>,
        action: &impl AsyncFn(AnyConnection) -> Result<T, Cause>,
    ) -> Result<T, Cause> {
        // What the attempt is waiting for, for the message of a timeout.
        let mut missing = "answer";
        let attempt = async {
            // The server may have closed the `kept` connection since its last use.
            if let Some(kept) = kept
                && let Ok(done) = action(kept).await
            {
                return Ok(done);
            }

            missing = "connection";
            let connection = self.node.connect_for(key).await?;
            missing = "answer";
            action(connection).await
        };

        let result = timeout(self.timeout, attempt).await;
        result.unwrap_or_else(|_| {
            let cause = late(missing, self.timeout);
            Err(self.node.explain_query_timeout(Some(key), cause))
        })
    }

    /// Reads the key of each resource, in batches, and keeps the connection for the next one.
    pub(super) async fn read(&mut self, resources: &[&str]) -> Result<Vec<Option<Key>>, Cause> {
        // On a cluster, each command for another shard opens a connection, so batches are small.
        let at_once = if self.node.is_cluster() {
            8
        } else {
            SCAN_COUNT
        };

        let mut keys = Vec::new();
        for batch in resources.chunks(at_once) {
            let read_all = async |connection: AnyConnection| {
                let keys = read_keys(&connection, batch).await;
                keys.map(|keys| (keys, connection)).map_err(cause)
            };

            // On a cluster, a new connection goes to the shard of the first key. Commands for other
            // shards are redirected.
            let kept = self.connection.take();
            let (found, connection) = self.on_connection(batch[0], kept, read_all).await?;
            self.connection = Some(connection);
            keys.extend(found);
        }
        Ok(keys)
    }

    /// Returns whether the server that has `key` says that it is evicting keys.
    pub(super) async fn is_evicting(&mut self, key: &str) -> bool {
        if self.has_failed_info {
            return false;
        }

        // On a cluster, the connection of the last read may lead to another shard.
        let kept = if self.node.is_cluster() {
            None
        } else {
            self.connection.clone()
        };
        let ask = async |connection: AnyConnection| Ok(connection.query(&cmd("INFO")).await);

        match self.attempt::<RedisResult<String>>(key, kept, &ask).await {
            Ok(Ok(info)) => Node::shows_eviction(&info),
            Ok(Err(_)) => {
                self.has_failed_info = true;
                false
            }
            Err(_) => false,
        }
    }

    /// Deletes the key if it has this value, and returns whether it had.
    pub(super) async fn delete(&self, resource: &str, value: &[u8]) -> Result<bool, Cause> {
        // In a planned failover, the old primary accepts a plain delete that the new one never
        // gets. `delete_durably` succeeds only if the delete is not lost in that way.
        if self.node.has_sentinels() {
            match self.delete_durably(resource, value).await {
                // The server refuses scripts. The plain delete below also tries other commands.
                Err(cause) if is_not_executed(&cause) => {}
                result => return result,
            }
        }

        let delete = async |connection| compare_and_delete(&connection, resource, value).await;
        let no_kept_connection = None;
        self.on_connection(resource, no_kept_connection, delete)
            .await
    }

    pub(super) async fn scan(
        &self,
        prefix: &str,
        mut found: impl AsyncFnMut(Vec<(String, Key)>) -> bool,
    ) -> Result<(), Cause> {
        let read = async |connection: &AnyConnection, names: &[&str]| {
            Ok(found(read_leases(connection, names, self.timeout).await?).await)
        };
        self.scan_names(prefix, "*", read).await
    }

    /// Finds the keys whose names are `prefix` and then match the pattern `rest`, and passes them
    /// to `found` in batches. If that returns false, the scan goes on with the next primary. A
    /// primary that fails does not keep the keys of the others from being found.
    pub(crate) async fn scan_names(
        &self,
        prefix: &str,
        rest: &str,
        mut found: impl AsyncFnMut(&AnyConnection, &[&str]) -> Result<bool, Cause>,
    ) -> Result<(), Cause> {
        let no_key = None;
        let explain = |cause| self.node.explain_query_timeout(no_key, cause);
        let Ok(primaries) = timeout(self.timeout, self.node.connect_to_primaries()).await else {
            return Err(explain(late("connection", self.timeout)));
        };

        let mut result = Ok(());
        for (name, connection) in primaries? {
            let scanned = match connection {
                Ok(connection) => {
                    self.scan_primary(&connection, prefix, rest, &mut found)
                        .await
                }
                Err(cause) => Err(cause),
            };

            match scanned {
                Ok(()) => {}
                Err(cause) if self.node.is_cluster() => result = Err(cause.at(Party::Shard, &name)),
                Err(cause) => return Err(explain(cause)),
            }
        }
        result
    }

    /// Runs `SCAN` on one server until its cursor ends, or `found` returns false.
    async fn scan_primary(
        &self,
        connection: &AnyConnection,
        prefix: &str,
        rest: &str,
        found: &mut impl AsyncFnMut(&AnyConnection, &[&str]) -> Result<bool, Cause>,
    ) -> Result<(), Cause> {
        if !self.node.is_cluster() {
            within(self.timeout, check_has_all_keys(connection, prefix)).await?;
        }

        let pattern = pattern(prefix) + rest;
        let mut cursor = "0".to_owned();
        loop {
            let mut scan = cmd("SCAN");
            scan.arg((&cursor, "MATCH", &pattern, "COUNT", SCAN_COUNT));
            let (next, names): (String, Vec<Vec<u8>>) =
                within(self.timeout, connection.query(&scan).map_err(cause)).await?;

            // The name of a resource is text.
            let names: Vec<_> = names
                .iter()
                .filter_map(|name| str::from_utf8(name).ok())
                .collect();
            let wants_more = found(connection, &names).await?;
            if !wants_more || next == "0" {
                return Ok(());
            }
            cursor = next;
        }
    }
}

/// Deletes the key if it has this value, and returns whether it had. If the server refuses the
/// script, tries the commands that Valkey 9.0 and Redis 8.4 have for that, as the library does.
async fn compare_and_delete(
    connection: &AnyConnection,
    key: &str,
    value: &[u8],
) -> Result<bool, Cause> {
    let send = async |command: &Cmd| match connection.query::<bool>(command).await.map_err(cause) {
        Err(cause) if cause.code() == Some("WRONGTYPE") => Ok(false),
        reply => reply,
    };

    let mut script = cmd("EVAL");
    script.arg(COMPARE_AND_DELETE).arg(1).arg(key).arg(value);
    let refusal = match send(&script).await {
        Err(cause) if cause.kind() == CauseKind::Server => cause,
        reply => return reply,
    };

    for command in [
        cmd("DELIFEQ").arg(key).arg(value),
        cmd("DELEX").arg(key).arg("IFEQ").arg(value),
    ] {
        match send(command).await {
            Err(cause) if is_not_executed(&cause) => {}
            // The script has failed with an error, such as that of a proxy, after which it may have
            // deleted the key all the same. "Not there" proves nothing then, so return that error.
            Ok(false) | Err(_) if !is_not_executed(&refusal) => break,
            reply => return reply,
        }
    }
    Err(refusal)
}

/// Returns whether the server lacks the command, or the user lacks the permission for it.
fn is_not_executed(cause: &Cause) -> bool {
    cause.code() == Some("NOPERM")
        || matches!(cause.problem(), Problem::NoEval | Problem::UnknownCommand)
}

/// Reads the value and the expiry of each key. One that expires between the two counts as absent.
async fn read_keys(connection: &AnyConnection, names: &[&str]) -> RedisResult<Vec<Option<Key>>> {
    // One after the other: if the server has refused the connection, a second write would fail
    // before its reason is read.
    let values = connection.query_each("GET", names, &[]).await?;
    let ttls = connection.query_each("PTTL", names, &[]).await?;

    let key = |(reply, ttl): (_, RedisResult<i64>)| {
        let Some(value) = value(reply)? else {
            return Ok(None);
        };
        match ttl {
            Err(error) if error.code() == Some("NOPERM") => Ok(Some(Key {
                value,
                expiry: Expiry::Unknown,
            })),
            ttl => Ok(Expiry::from_pttl(ttl?).map(|expiry| Key { value, expiry })),
        }
    };
    values.into_iter().zip(ttls).map(key).collect()
}

/// Returns the leases among these keys. Reads only values that expire, and only their start: one
/// can have 512 MiB.
async fn read_leases(
    connection: &AnyConnection,
    names: &[&str],
    limit: Duration,
) -> Result<Vec<(String, Key)>, Cause> {
    let query = connection.query_each("PTTL", names, &[]);
    let ttls = within(limit, query.map_err(cause)).await?;

    let mut expiring = Vec::new();
    let mut expiries = Vec::new();
    for (&name, ttl) in names.iter().zip(ttls) {
        // A key that is gone or never expires is no lease.
        if let Some(expiry @ Expiry::In(_)) = Expiry::from_pttl(ttl.map_err(cause)?) {
            expiring.push(name);
            expiries.push(expiry);
        }
    }

    let query = connection.query_each("GETRANGE", &expiring, &LEASE_RANGE);
    let values = within(limit, query.map_err(cause)).await?;

    let mut leases = Vec::new();
    for ((name, expiry), reply) in expiring.into_iter().zip(expiries).zip(values) {
        let Some(value) = value(reply).map_err(cause)? else {
            continue;
        };

        let key = Key { value, expiry };
        if key.is_lease() {
            leases.push((name.to_owned(), key));
        }
    }
    Ok(leases)
}

/// Converts the reply to `GET` or `GETRANGE`.
fn value(reply: RedisResult<Option<Vec<u8>>>) -> RedisResult<Option<Value>> {
    match reply {
        Err(error) if error.code() == Some("WRONGTYPE") => Ok(Some(Value::OtherType)),
        value => Ok(value?.map(Value::Bytes)),
    }
}

/// Fails if the server is a sentinel, or one of several shards, whose `SCAN` would find only a part
/// of the leases.
///
/// Sends `PTTL` for made-up keys in different slots, which needs no further permission. A sentinel
/// does not know the command, and a shard replies `MOVED` for the slots of others. `NOPERM` shows
/// neither.
async fn check_has_all_keys(connection: &AnyConnection, prefix: &str) -> Result<(), Cause> {
    let names: [String; 16] = std::array::from_fn(|number| format!("{prefix}{number}"));
    let replies = connection
        .query_each::<i64>("PTTL", &names.each_ref().map(String::as_str), &[])
        .await
        .map_err(cause)?;

    let refusal = replies
        .into_iter()
        .filter_map(Result::err)
        .find(|error| error.code() != Some("NOPERM"));
    match refusal {
        Some(error) => Err(cause(error)),
        None => Ok(()),
    }
}

/// Returns the pattern that matches only `prefix`.
fn pattern(prefix: &str) -> String {
    let mut escaped = String::new();
    for letter in prefix.chars() {
        if "*?[]\\".contains(letter) {
            escaped.push('\\');
        }
        escaped.push(letter);
    }
    escaped
}

async fn within<T>(
    limit: Duration,
    reply: impl Future<Output = Result<T, Cause>>,
) -> Result<T, Cause> {
    timeout(limit, reply)
        .await
        .unwrap_or_else(|_| Err(late("answer", limit)))
}

fn late(missing: &str, limit: Duration) -> Cause {
    Cause::described(CauseKind::Timeout, format!("no {missing} in {limit:?}"))
}

/// How often a command is repeated while sentinels replace the primary.
const MAX_FAILOVER_RETRIES: u32 = 50;

const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// How many keys the server looks at for one `SCAN`.
const SCAN_COUNT: usize = 1_000;

/// The first and the last byte to read: more than a token with time, process, host and label.
const LEASE_RANGE: [&str; 2] = ["0", "1023"];
