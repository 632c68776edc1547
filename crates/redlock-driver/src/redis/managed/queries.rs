//! The slow work of a node's task: dials, and queries to servers, sentinels and providers of credentials.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::join;
use redis::{Value, cmd};
use redlock_core::{Cause, CauseKind};
use tracing::debug;

use super::shared::Shared;
use crate::redis::command;
use crate::redis::connect::{CONNECT_TIMEOUT, Endpoint, PrimaryAddr, Uptime, query_uptime, within};
use crate::redis::io::{Connect, Connection};
use crate::runtime::timeout;

/// A connection that is not used yet, and what is known of its server.
pub(super) struct Dialled<C> {
    pub(super) connection: C,
    pub(super) primary: Option<PrimaryAddr>,
    pub(super) uptime: Option<Uptime>,
    /// How long other connections and queries of the node may take, by the time that this one took.
    pub(super) limit: Duration,
}

/// Makes one attempt to connect.
pub(super) async fn dial<R: Connect>(shared: Arc<Shared<R>>) -> Result<Dialled<R::Connection>, Cause> {
    let Shared { runtime, endpoint, restart_guard, .. } = &*shared;
    let (limit, replicas) = shared.input(|machine, _| (machine.connect_timeout, machine.replicas));
    let connect = |deadline| async move {
        let started = runtime.now();
        let (connection, primary) = endpoint.connect(runtime, deadline).await?;
        if replicas > 0 {
            check_not_shared(&connection).await?;
        }
        let uptime = if restart_guard.is_some() { Some(query_uptime(&connection).await?) } else { None };
        let limit = runtime.now().saturating_since(started).saturating_mul(2).clamp(CONNECT_TIMEOUT, limit);
        Ok(Dialled { connection, primary, uptime, limit })
    };
    // A user's provider of credentials runs here. Its panic must not end the connection in use.
    let dialled = AssertUnwindSafe(within(runtime, limit, connect)).catch_unwind().await;
    dialled.unwrap_or_else(|_| Err(Cause::with_detail(CauseKind::Unreachable, "connecting has panicked")))
}

/// Fails unless the server sees the connection as one client. Behind a proxy that spreads commands over connections of
/// its own, `WAIT` would say yes without covering our writes.
async fn check_not_shared(connection: &impl Connection) -> Result<(), Cause> {
    let id =
        || connection.call(cmd("CLIENT").arg("ID").to_owned()).map(|id| id.and_then(Value::extract_error));
    let seen = match join(id(), id()).await {
        (Ok(Value::Int(first)), Ok(Value::Int(second))) if first == second => return Ok(()),
        (Ok(_), Ok(_)) => "no constant number".to_owned(),
        (Err(error), _) | (_, Err(error)) => {
            let cause = command::connect_cause(&error, None);
            let detail = format!("CLIENT ID, which replicas needs: {}", cause.detail().unwrap_or_default());
            match error.code() {
                Some("BUSY" | "LOADING" | "NOAUTH") => return Err(cause),
                None | Some("NOPERM") => return Err(Cause::with_detail(cause.kind(), detail)),
                Some(_) => cause.detail().unwrap_or_default().to_owned(),
            }
        }
    };
    let detail = format!("this may be a proxy, behind which WAIT proves nothing (CLIENT ID: {seen})");
    Err(Cause::with_detail(CauseKind::NotReplicated, detail))
}

/// Ends the watches of keys, unless their connection still works and leads to the same server as this new one.
pub(super) async fn check_tracking<R: Connect>(shared: Arc<Shared<R>>, new: R::Connection, limit: Duration) {
    let Shared { runtime, tracking, .. } = &*shared;
    let Some(tracked) = tracking.connection() else { return };
    let both = join(query_uptime(&tracked), query_uptime(&new));
    match timeout::timeout_at(runtime, runtime.now().saturating_add(limit), both).await {
        Some((Ok(Uptime::Known(one, _)), Ok(Uptime::Known(other, _)))) if one == other => {}
        _ => tracking.disconnect(),
    }
}

/// Queries once a second what can change while a connection is in use: whether the sentinels still name `primary`,
/// and how long the server behind `uptime_from` has been running, until that is known.
///
/// A healthy primary that is replaced accepts writes for about ten seconds more. They are lost, so the node must leave
/// it soon.
pub(super) async fn watch_server<R: Connect>(
    shared: Arc<Shared<R>>,
    generation: u64,
    primary: Option<PrimaryAddr>,
    mut uptime_from: Option<R::Connection>,
    limit: Duration,
) {
    let Shared { runtime, endpoint, name: node, .. } = &*shared;
    let mut sentinel = None;
    while primary.is_some() || uptime_from.is_some() {
        timeout::sleep(runtime, QUERY_INTERVAL).await;
        let deadline = runtime.now().saturating_add(limit);
        if let Some(connection) = uptime_from.clone()
            && let Some(Ok(uptime)) = timeout::timeout_at(runtime, deadline, query_uptime(&connection)).await
        {
            uptime_from.take_if(|_| matches!(uptime, Uptime::Known(..)));
            shared.input(|machine, now| machine.on_uptime(now, generation, uptime));
        }
        if let (Endpoint::Sentinel(sentinels), Some(primary)) = (endpoint, &primary) {
            let moved = sentinels.has_moved(runtime, &mut sentinel, primary);
            match timeout::timeout_at(runtime, deadline, moved).await {
                Some(Ok(true)) => return shared.input(|machine, now| machine.on_moved(now, generation)),
                Some(Ok(false)) => {}
                Some(Err(cause)) => debug!(%node, %cause, "sentinel query failed"),
                None => debug!(%node, "sentinel query timed out"),
            }
        }
    }
}

const QUERY_INTERVAL: Duration = Duration::from_secs(1);
