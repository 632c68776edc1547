//! The keys at one Redis node: a server, the primary that sentinels name, or a cluster.

use std::time::Duration;

use futures_util::TryFutureExt as _;
use futures_util::future::{join, join_all, try_join_all};
use redis::{Cmd, FromRedisValue, RedisError, RedisResult, cmd};
use redlock_core::script::COMPARE_AND_DELETE;
use redlock_driver::AnyConnection;
use redlock_tokio::{Address, Cause, CauseKind, IntoNode as _, Node, Tokio};
use tokio::time::timeout;

use super::key::{Expiry, Key, Value};
use crate::exit::Failure;

#[derive(Clone)]
pub(crate) struct RedisStore {
    node: Node,
    /// The connection of the last read, if that succeeded.
    connection: Option<AnyConnection>,
}

impl RedisStore {
    pub(super) fn new(address: &Address) -> Result<Self, Failure> {
        Ok(Self { node: address.clone().into_node(&Tokio::default())?, connection: None })
    }

    pub(super) fn name(&self) -> &str {
        self.node.name()
    }

    /// Sends a command on a new connection to the server that has `key`. Returns the reply and the connection.
    pub(crate) async fn call<T: FromRedisValue>(
        &self,
        key: &str,
        command: &Cmd,
        limit: Duration,
    ) -> Result<(T, AnyConnection), Cause> {
        within(limit, async {
            let connection = self.node.connect_for(key).await?;
            Ok((connection.query(command).await.map_err(cause)?, connection))
        })
        .await
    }

    pub(super) async fn read(
        &mut self,
        resources: &[&str],
        limit: Duration,
    ) -> Result<Vec<Option<Key>>, Cause> {
        // On a cluster, each command for another shard opens a connection.
        let at_once = if self.node.is_cluster() { 8 } else { SCAN_COUNT };
        let mut keys = Vec::new();
        for resources in resources.chunks(at_once) {
            keys.extend(self.read_at_once(resources, limit).await?);
        }
        Ok(keys)
    }

    async fn read_at_once(&mut self, resources: &[&str], limit: Duration) -> Result<Vec<Option<Key>>, Cause> {
        let Some(first) = resources.first() else { return Ok(Vec::new()) };
        let read_all = async |connection: AnyConnection| {
            let keys = try_join_all(resources.iter().map(|resource| read_key(&connection, resource))).await;
            keys.map(|keys| (keys, connection)).map_err(cause)
        };
        let (keys, connection) = within(limit, async {
            // The server may have closed it since.
            if let Some(kept) = self.connection.take()
                && let Ok(read) = read_all(kept).await
            {
                return Ok(read);
            }
            read_all(self.node.connect_for(first).await?).await
        })
        .await?;
        self.connection = Some(connection);
        Ok(keys)
    }

    pub(super) async fn delete(&self, resource: &str, value: &[u8], limit: Duration) -> Result<bool, Cause> {
        match self
            .call(resource, cmd("EVAL").arg(COMPARE_AND_DELETE).arg(1).arg(resource).arg(value), limit)
            .await
        {
            // Old servers wrap the error of a script in their own.
            Err(cause) if cause.detail().is_some_and(|detail| detail.contains("WRONGTYPE")) => Ok(false),
            reply => reply.map(|(deleted, _)| deleted),
        }
    }

    /// Scans all primaries. One that fails does not keep the leases of the others from being found.
    pub(super) async fn scan(
        &self,
        prefix: &str,
        limit: Duration,
        mut found: impl AsyncFnMut(Vec<(String, Key)>) -> bool,
    ) -> Result<(), Cause> {
        let mut result = Ok(());
        for (name, connection) in within(limit, self.node.connect_to_primaries()).await? {
            match async { self.scan_primary(&connection?, prefix, limit, &mut found).await }.await {
                Err(cause) if self.node.is_cluster() => {
                    let detail = format!("{} (shard {name})", super::reason(&cause));
                    result = Err(Cause::with_detail(cause.kind(), detail));
                }
                scanned => scanned?,
            }
        }
        result
    }

    async fn scan_primary(
        &self,
        connection: &AnyConnection,
        prefix: &str,
        limit: Duration,
        found: &mut impl AsyncFnMut(Vec<(String, Key)>) -> bool,
    ) -> Result<(), Cause> {
        if !self.node.is_cluster() {
            within(limit, check_has_all_keys(connection, prefix)).await?;
        }
        let (pattern, mut cursor) = (pattern(prefix), "0".to_owned());
        loop {
            let mut scan = cmd("SCAN");
            scan.arg(&cursor).arg("MATCH").arg(&pattern).arg("COUNT").arg(SCAN_COUNT);
            let (next, names): (String, Vec<Vec<u8>>) =
                within(limit, connection.query(&scan).map_err(cause)).await?;
            // The name of a resource is text.
            let names: Vec<_> = names.into_iter().filter_map(|name| String::from_utf8(name).ok()).collect();
            let keys = try_join_all(names.iter().map(|name| peek(connection, name)));
            let keys = within(limit, keys.map_err(cause)).await?;
            let lease = |(name, key): (String, Option<Key>)| Some((name, key.filter(Key::is_lease)?));
            let leases = names.into_iter().zip(keys).filter_map(lease).collect();
            if !found(leases).await || next == "0" {
                return Ok(());
            }
            cursor = next;
        }
    }
}

async fn read_key(connection: &AnyConnection, name: &str) -> RedisResult<Option<Key>> {
    // Both commands are written together.
    let (value, expiry) =
        join(read_value(connection, cmd("GET").arg(name)), read_expiry(connection, name)).await;
    let Some(value) = value? else { return Ok(None) };
    match expiry {
        Err(error) if error.code() == Some("NOPERM") => Ok(Some(Key { value, expiry: Expiry::Unknown })),
        expiry => Ok(expiry?.map(|expiry| Key { value, expiry })),
    }
}

/// Reads a key if it expires, and no more of its value than a lease can have. Other values can have 512 MiB.
async fn peek(connection: &AnyConnection, name: &str) -> RedisResult<Option<Key>> {
    let Some(expiry @ Expiry::In(_)) = read_expiry(connection, name).await? else { return Ok(None) };
    let value = read_value(connection, cmd("GETRANGE").arg(name).arg(0).arg(MAX_VALUE_LEN)).await?;
    Ok(value.map(|value| Key { value, expiry }))
}

async fn read_value(connection: &AnyConnection, command: &Cmd) -> RedisResult<Option<Value>> {
    match connection.query::<Option<Vec<u8>>>(command).await {
        Err(error) if error.code() == Some("WRONGTYPE") => Ok(Some(Value::OtherType)),
        value => Ok(value?.map(Value::Bytes)),
    }
}

/// Returns `None` if there is no such key.
async fn read_expiry(connection: &AnyConnection, name: &str) -> RedisResult<Option<Expiry>> {
    Ok(match connection.query::<i64>(cmd("PTTL").arg(name)).await? {
        -1 => Some(Expiry::Never),
        millis => u64::try_from(millis).ok().map(|millis| Expiry::In(Duration::from_millis(millis))),
    })
}

/// Fails if the server is a sentinel, or one of several shards, whose `SCAN` would find only a part of the leases. Asks
/// for keys in different slots, which needs no further right.
async fn check_has_all_keys(connection: &AnyConnection, prefix: &str) -> Result<(), Cause> {
    let replies =
        join_all((0..16).map(async |number| read_expiry(connection, &format!("{prefix}{number}")).await))
            .await;
    let refusal = replies.into_iter().filter_map(Result::err).find(|error| error.code() != Some("NOPERM"));
    refusal.map_or(Ok(()), |error| Err(cause(error)))
}

/// Returns the pattern for the keys that begin with `prefix`.
fn pattern(prefix: &str) -> String {
    let escaped = prefix
        .chars()
        .flat_map(|letter| "*?[]\\".contains(letter).then_some('\\').into_iter().chain([letter]));
    escaped.chain(['*']).collect()
}

async fn within<T>(limit: Duration, reply: impl Future<Output = Result<T, Cause>>) -> Result<T, Cause> {
    let late = |_| Err(Cause::with_detail(CauseKind::Timeout, format!("no answer in {limit:?}")));
    timeout(limit, reply).await.unwrap_or_else(late)
}

/// Converts the error of a command.
fn cause(error: RedisError) -> Cause {
    match error.code() {
        Some(code) => {
            // A server repeats the arguments of a command that it does not know, and a token may be among them.
            let detail = error.detail().and_then(|detail| detail.split(", with args").next());
            Cause::with_detail(CauseKind::Server, format!("{code} {}", detail.unwrap_or_default()).trim_end())
        }
        None if error.is_io_error() => Cause::with_detail(CauseKind::Disconnected, error.to_string()),
        None => Cause::with_detail(CauseKind::UnexpectedReply, error.category()),
    }
}

/// How many keys the server looks at for one `SCAN`. That takes it about a millisecond.
const SCAN_COUNT: usize = 1_000;

/// More than the length of a token with time, process, host and label.
const MAX_VALUE_LEN: usize = 1_024;
