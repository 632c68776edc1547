//! Finds the current one of the primaries behind one address.

use std::time::Duration;

use redlock_core::Instant;

use crate::redis::codec::ReplicationIds;
use crate::redis::connect::{Purpose, Server, query_at_once, query_info};
use crate::redis::socket::Connect;

/// Opens further connections to a host. Returns the one whose primary replaces `first` and those of
/// the others, if there is one by `deadline`.
pub(super) async fn find_new_primary<R: Connect>(
    runtime: &R,
    host: &Server,
    first: &ReplicationIds,
    deadline: Instant,
) -> Option<R::Connection> {
    let query = |attempt| async move {
        for _ in 0..TRIES {
            let connected = host.connect(runtime, &attempt, Purpose::Requests).await;
            let connection = connected.ok()?;

            if let Ok(server) = query_info(&connection, [b"INFO"]).await {
                return Some((connection, server.replication_ids?));
            }
        }
        None
    };
    let primaries = query_at_once(runtime, host, FURTHER_CONNECTIONS, deadline, query).await;

    let mut current: Option<(R::Connection, ReplicationIds)> = None;
    for (connection, ids) in primaries {
        let best = current.as_ref().map_or(first, |(_, best)| best);
        if ids.replaces(best) {
            current = Some((connection, ids));
        }
    }
    current.map(|(connection, _)| connection)
}

/// Returns how long the further connections may take, if the first one `took` so long. A load
/// balancer may let those to a dead server hang.
pub(super) fn time_limit(took: Duration) -> Duration {
    took.saturating_mul(2).max(MIN_TIME)
}

/// A load balancer that takes its servers in turn leads these to three of them. With seven, jobs
/// that start together exceed a `maxclients` of 100.
const FURTHER_CONNECTIONS: usize = 3;

/// A connection that breaks is opened once more, because it may have been the only one to the new
/// primary.
const TRIES: usize = 2;

const MIN_TIME: Duration = Duration::from_millis(250);
