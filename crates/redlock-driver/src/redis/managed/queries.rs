//! The slow work of a node's task: dials, and queries to servers, sentinels and providers of credentials.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use redlock_core::{Cause, CauseKind, Instant};
use tracing::debug;

use super::shared::Shared;
use crate::redis::connect::{CONNECT_TIMEOUT, Endpoint, PrimaryAddr, Uptime, no_connection, query_uptime};
use crate::redis::io::Connect;
use crate::runtime::timeout;

/// A connection that is not used yet, and what is known of its server.
pub(super) struct Dialled<C> {
    pub(super) connection: C,
    pub(super) primary: Option<PrimaryAddr>,
    pub(super) uptime: Option<Uptime>,
}

/// Makes one attempt to connect.
pub(super) async fn dial<R: Connect>(shared: Arc<Shared<R>>) -> Result<Dialled<R::Connection>, Cause> {
    let Shared { runtime, endpoint, restart_guard, .. } = &*shared;
    let deadline = runtime.now().saturating_add(CONNECT_TIMEOUT);
    let connect = async {
        let (connection, primary) = endpoint.connect(runtime, deadline).await?;
        let uptime = if restart_guard.is_some() { Some(query_uptime(&connection).await?) } else { None };
        Ok(Dialled { connection, primary, uptime })
    };
    // A user's provider of credentials runs here. Its panic must not end the connection in use.
    match timeout::timeout_at(runtime, deadline, AssertUnwindSafe(connect).catch_unwind()).await {
        Some(Ok(dialled)) => dialled,
        Some(Err(_)) => Err(Cause::with_detail(CauseKind::Unreachable, "connecting has panicked")),
        None => Err(no_connection()),
    }
}

/// Ends the pause before the next dial if there are other credentials than at the last one.
pub(super) async fn watch_credentials<R: Connect>(shared: Arc<Shared<R>>, until: Instant) {
    let Shared { runtime, endpoint, .. } = &*shared;
    while runtime.now().saturating_add(CREDENTIALS_INTERVAL) < until {
        timeout::sleep(runtime, CREDENTIALS_INTERVAL).await;
        if endpoint.has_new_credentials(runtime, until).await {
            return shared.input(|machine, now| machine.dial_now(now, false));
        }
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
) {
    let Shared { runtime, endpoint, name: node, .. } = &*shared;
    let mut sentinel = None;
    while primary.is_some() || uptime_from.is_some() {
        timeout::sleep(runtime, QUERY_INTERVAL).await;
        let deadline = runtime.now().saturating_add(CONNECT_TIMEOUT);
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

/// How often credentials are asked for while those that were rejected keep the node from connecting.
const CREDENTIALS_INTERVAL: Duration = Duration::from_millis(500);

const QUERY_INTERVAL: Duration = Duration::from_secs(1);
