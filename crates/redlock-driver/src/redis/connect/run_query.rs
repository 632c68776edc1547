//! Asks the server of a new connection about itself, and reads and leaves the mark of the short
//! restart guard.
//!
//! A *run* is the life of one server process. The *mark* is a script that a client leaves in the
//! script cache before its first acquire on a run.

use std::sync::Arc;
use std::time::Duration;

use redlock_core::{
    Cause, CauseKind, ConnectStep, ErrorClass, Instant, Problem, Reply, RunInfo, RunReport, script,
};

use crate::redis::codec::{self, InfoFields, PackedPipeline, ServerState, UPTIME};
use crate::redis::socket::Connection;
use crate::runtime::Runtime;

/// What a server replies when it is asked about its run.
#[derive(Debug)]
pub(crate) enum RunReply {
    Known(RunReport, Mark),
    /// It serves no commands yet, for example because it is loading its data.
    Unavailable {
        asked_at: Instant,
        cause: Cause,
    },
    /// It has no script cache for this client. It may be a proxy that needs a key in each script.
    Unsupported,
    /// It is a proxy that closes the connection at such a query.
    Closes,
}

/// The script that marks a run.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Mark {
    script: Arc<str>,
    digest: Arc<str>,
}

/// What a dial learns about its server.
pub(crate) struct Greeting {
    pub(crate) run: RunReply,
    /// `None` if `INFO` was not asked for.
    pub(crate) server: Option<ServerState>,
    /// How long the server took to reply.
    pub(crate) took: Duration,
}

/// Asks only for `INFO`, for a node without the short restart guard.
///
/// # Errors
/// The cause, if the connection broke or the server takes no commands on it.
pub(crate) async fn query_info(
    runtime: &impl Runtime,
    connection: &impl Connection,
) -> Result<Greeting, Cause> {
    let mut commands = PackedPipeline::with_capacity(1);
    commands.push([&b"INFO"[..]], 0);

    let now = runtime.now();
    let info = call(connection, commands).await?.pop();
    let took = runtime.now().saturating_since(now);

    if let Some(Reply::Error(error)) = &info {
        judge_error(now, error.to_cause())?;
    }
    Ok(Greeting::new(took, RunReply::Unsupported, info.as_ref()))
}

/// Asks for `INFO` and the mark, as a rule in one round trip.
///
/// A shard of a cluster refuses all commands with keys for the first 2 s of its run, which would use
/// up the guard. `shard_key` is any key that the user may access, to find that out.
///
/// `on_further_query` is called before each further round trip, with the duration of the first.
///
/// # Errors
/// The cause, if the connection broke or the server takes no commands on it.
pub(crate) async fn query_run(
    runtime: &impl Runtime,
    connection: &impl Connection,
    asks_info: bool,
    shard_key: Option<&str>,
    on_further_query: impl Fn(Duration),
) -> Result<Greeting, Cause> {
    let mut commands = PackedPipeline::with_capacity(2);
    if asks_info {
        commands.push([&b"INFO"[..]], 0);
    }
    Mark::new(script::MARK).pack_read(&mut commands);

    let now = runtime.now();
    let mut replies = call(connection, commands).await?;
    let took = runtime.now().saturating_since(now);

    let mark_reply = replies.pop();
    let info = replies.pop();

    let info = info.as_ref();
    let announce = || on_further_query(took);
    let run = judge_run(now, connection, info, mark_reply, shard_key, announce).await?;
    Ok(Greeting::new(took, run, info))
}

/// Decides what the first two replies say about the run, and asks further if they are not enough.
async fn judge_run(
    now: Instant,
    connection: &impl Connection,
    info: Option<&Reply>,
    mark_reply: Option<Reply>,
    shard_key: Option<&str>,
    on_further_query: impl Fn(),
) -> Result<RunReply, Cause> {
    let mut mark = Mark::new(script::MARK);
    let mut is_marked = match mark_reply {
        Some(Reply::Error(error)) if ErrorClass::of(error.code()) != ErrorClass::NoScript => {
            return judge_error(now, error.to_cause());
        }
        Some(reply) => Mark::is_in(&reply),
        None => return Ok(RunReply::Unsupported),
    };

    let text = match info {
        Some(Reply::Text(text)) => String::from_utf8_lossy(text).into_owned(),
        _ => String::new(),
    };
    let info = read_info(&text);

    // With replicas, such a server saves its scripts in a snapshot. The mark of an earlier run may
    // then be there, so only one counts that names this run.
    if let Some(info) = &info
        && saves_scripts(&text)
    {
        mark = Mark::new(&format!("{} -- {}", script::MARK, info.id));
        on_further_query();
        is_marked = mark.read(connection).await?;
    }

    // An old server needs no guard, so its first acquire must not be refused for lack of the mark.
    if !is_marked && info.as_ref().is_some_and(RunInfo::is_old) {
        on_further_query();
        mark.leave(connection).await?;
        is_marked = true;
    }

    if !is_marked && let Some(key) = shard_key {
        on_further_query();
        if let Some(cause) = cluster_outage(connection, &mark, key).await? {
            return Ok(RunReply::Unavailable {
                asked_at: now,
                cause,
            });
        }
    }

    let report = RunReport {
        asked_at: now,
        info,
        is_marked,
    };
    Ok(RunReply::Known(report, mark))
}

/// Returns the error of a shard whose cluster is down. It gives that for the keys of all shards.
async fn cluster_outage(
    connection: &impl Connection,
    mark: &Mark,
    key: &str,
) -> Result<Option<Cause>, Cause> {
    let mut commands = PackedPipeline::with_capacity(1);
    let digest = mark.digest.as_bytes();
    commands.push([b"EVALSHA", digest, b"1", key.as_bytes()], 0);

    let Some(Reply::Error(error)) = call(connection, commands).await?.pop() else {
        return Ok(None);
    };
    // The same code with another text says that only the slot of this key has no primary.
    let is_down = error.code() == "CLUSTERDOWN" && error.message().contains("is down");
    Ok(is_down.then(|| error.to_cause()))
}

/// Succeeds if the peer replies anything to a command that each proxy passes on: a script for `key`,
/// or without a key `PING`.
pub(crate) async fn expect_reply(
    connection: &impl Connection,
    key: Option<&str>,
) -> Result<(), Cause> {
    let mut commands = PackedPipeline::with_capacity(1);
    match key {
        Some(key) => {
            // It has a key and an argument, like each script of a lease.
            commands.push([&b"EVAL"[..], b"return 0", b"1", key.as_bytes(), b"0"], 0);
        }
        None => commands.push([&b"PING"[..]], 0),
    }
    call(connection, commands).await.map(drop)
}

impl Greeting {
    /// Makes the greeting of a proxy that closes the connection at the query.
    pub(crate) fn of_closing_proxy() -> Self {
        Self {
            run: RunReply::Closes,
            server: Some(ServerState::default()),
            took: Duration::ZERO,
        }
    }

    fn new(took: Duration, run: RunReply, info: Option<&Reply>) -> Self {
        let server = info.map(|reply| {
            let mut server = ServerState::default();
            server.add_info(reply);
            server
        });
        Self { run, server, took }
    }
}

impl Mark {
    fn new(script: &str) -> Self {
        Self {
            script: script.into(),
            digest: redis::Script::new(script).get_hash().into(),
        }
    }

    /// Returns whether the server has the mark.
    pub(crate) async fn read(&self, connection: &impl Connection) -> Result<bool, Cause> {
        let mut commands = PackedPipeline::with_capacity(1);
        self.pack_read(&mut commands);

        let replies = call(connection, commands).await?;
        Ok(replies.first().is_some_and(Self::is_in))
    }

    /// Leaves the mark. If the server refuses that, other clients only wait for their own guard.
    pub(crate) async fn leave(&self, connection: &impl Connection) -> Result<(), Cause> {
        let mut commands = PackedPipeline::with_capacity(2);
        commands.push([b"EVAL", self.script.as_bytes(), b"0"], 0);

        // Clients without `INFO` do not know the run id.
        if *self.script != *script::MARK {
            commands.push([b"EVAL", script::MARK.as_bytes(), b"0"], 0);
        }
        call(connection, commands).await.map(drop)
    }

    /// Appends the command that reads the mark. It needs no permission besides `EVALSHA`.
    pub(crate) fn pack_read(&self, out: &mut PackedPipeline) {
        out.push([b"EVALSHA", self.digest.as_bytes(), b"0"], 0);
    }

    /// Returns whether the reply to a read shows that the server has the mark.
    const fn is_in(reply: &Reply) -> bool {
        !matches!(reply, Reply::Error(_))
    }

    /// Returns whether the reply to a read shows that the server lacks the mark.
    pub(crate) fn is_missing_in(reply: &Reply) -> bool {
        matches!(reply, Reply::Error(error) if ErrorClass::of(error.code()) == ErrorClass::NoScript)
    }
}

/// Sends commands. The error is that of a connection which has ended without a reply.
async fn call(connection: &impl Connection, commands: PackedPipeline) -> Result<Vec<Reply>, Cause> {
    let error = match connection.call_all(commands).await {
        Ok(values) => return Ok(values.into_iter().map(codec::reply).collect()),
        Err(error) => error,
    };

    let cause = match codec::error_reply(&error) {
        Ok(reply) => return Ok(vec![reply]),
        Err(fault) => fault.cause().clone(),
    };
    let outage = cause.restated(CauseKind::Unreachable, cause.to_string());
    Err(outage.with_step(Some(ConnectStep::Reply)))
}

/// Decides what an error in the reply to the query of a dial means.
fn judge_error(asked_at: Instant, cause: Cause) -> Result<RunReply, Cause> {
    match cause.code().map(ErrorClass::of) {
        Some(ErrorClass::Unavailable) => Ok(RunReply::Unavailable { asked_at, cause }),
        // Only another connection can help.
        Some(ErrorClass::NoLogin) => Err(cause),
        _ if cause.problem() == Problem::MaxClients => Err(cause),
        _ => Ok(RunReply::Unsupported),
    }
}

/// Reads the run id and the bounds of the uptime, if the server tells them.
fn read_info(text: &str) -> Option<RunInfo> {
    let (id, min_age) = codec::uptime(text).ok()?;
    let fields = InfoFields(text);

    // The uptime is the difference of two readings of a clock in whole seconds. So the server has
    // started at most that long before the current second began.
    let since_whole_second = match fields.number("server_time_usec") {
        0 => Duration::from_secs(1),
        micros => Duration::from_micros(micros % 1_000_000),
    };
    let uptime = Duration::from_secs(fields.number(UPTIME));

    Some(RunInfo {
        id: id.into(),
        min_age,
        max_age: uptime.saturating_add(since_whole_second),
    })
}

/// Returns whether the server is older than Redis 7.
fn saves_scripts(text: &str) -> bool {
    let version = InfoFields(text).get("redis_version").unwrap_or_default();
    let major = version.split('.').next().unwrap_or_default();
    major.parse().is_ok_and(|major: u32| major < 7)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn age_has_both_bounds() {
        let info = "run_id:a\r\nuptime_in_seconds:3\r\n";
        let with_time = format!("{info}server_time_usec:1700000000250000\r\n");

        for (text, max_millis) in [(info, 4_000), (&with_time, 3_250)] {
            let run = read_info(text).unwrap();
            assert_eq!(run.min_age, Duration::from_secs(2));
            assert_eq!(run.max_age, Duration::from_millis(max_millis));
        }
        assert_eq!(read_info("uptime_in_seconds:3\r\n"), None);
    }

    /// Clients of all versions must find the marks of each other.
    #[test]
    fn mark_keeps_its_text() {
        assert_eq!(script::MARK, "return 'redlock: open'");
    }
}
