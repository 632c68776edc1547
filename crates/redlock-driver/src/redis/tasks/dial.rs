//! The slow work of a node's task: dials, and queries to servers.
//!
//! The *machine* has the node's rules, and asks for each dial. The *verdict* of the sentinels names
//! the primary, or says why there is none.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::join;
use redis::{RedisError, Value, cmd};
use redlock_core::{Cause, CauseKind, ErrorClass, Instant};

use super::current_primary;
use super::server_queries::query_opened;
use super::shared::Shared;
use crate::redis::codec::{self, Greeting};
use crate::redis::connect::{
    Attempt, CONNECT_TIMEOUT, DIAL_TIMEOUT, Progress, Purpose, Resolved, backoff, no_connection,
    query_run_id, within,
};
use crate::redis::endpoint::Endpoint;
use crate::redis::sentinel::{Primary, SentinelVerdict, Sentinels};
use crate::redis::socket::{Connect, Connection};
use crate::runtime::{Runtime, timeout};

/// A connection that is not used yet, and what is known of its server.
pub(super) struct Dialled<C> {
    pub(super) connection: C,
    pub(super) greeting: Option<Greeting>,
    pub(super) resolved: Resolved,
}

/// Opens a connection, and asks its server what the node's settings need to know. The machine sees
/// how far that has come.
pub(super) async fn dial<R: Connect>(
    shared: Arc<Shared<R>>,
) -> Result<Dialled<R::Connection>, Cause> {
    let Shared {
        runtime,
        endpoint,
        options,
        ..
    } = &*shared;
    let progress = Progress::new(shared.lock().machine.has_restart_watches());
    let limit = shared.input(|machine, _| {
        machine.on_dial_started(progress.clone());
        machine.connect_timeout()
    });
    let replicas = options.settings.replicas;
    let named = &match endpoint {
        Endpoint::Sentinel(sentinels) => {
            Some((sentinels, named_primary(&shared, sentinels, limit).await?))
        }
        _ => None,
    };

    let shared = &shared;
    let begun = runtime.now();
    let connect = |attempt: Attempt| async move {
        let on_dns_failure = shared.input(|machine, now| machine.on_attempt(now, begun));
        let attempt = attempt.for_server(on_dns_failure);
        let open = || async {
            match named {
                Some((sentinels, primary)) => {
                    sentinels
                        .connect_to(runtime, primary, &attempt, Purpose::Requests)
                        .await
                }
                None => endpoint.connect(runtime, &attempt, Purpose::Requests).await,
            }
        };
        let opened_at = runtime.now();
        let opened = open().await?;
        let (mut connection, mut greeting) = query_opened(shared, opened, open).await?;

        // After a failure of DNS, the connection is a fallback and grants nothing.
        if let Some(first) = &greeting
            && attempt.resolved().failure.is_none()
            && let Some(primary) = find_new_primary(shared, first, opened_at).await
        {
            (connection, greeting) = query_opened(shared, primary, open).await?;
        }

        if let Some(greeting) = &mut greeting {
            add_cluster_replicas(shared, &connection, greeting).await;
        }

        // Replicas confirm by `WAIT`, which covers only the writes of its own connection.
        if replicas > 0 {
            if let Some(Greeting { took, .. }) = &greeting {
                shared.input(|machine, now| machine.on_further_query(now, *took));
            }
            refuse_proxy_pool(&connection).await?;
        }

        Ok(Dialled {
            connection,
            greeting,
            resolved: attempt.resolved(),
        })
    };
    // After `limit` the dial is only late, and goes on for later requests.
    within(runtime, limit.max(DIAL_TIMEOUT), &progress, connect).await
}

/// Adds the replicas that a cluster expects for this primary.
async fn add_cluster_replicas<R: Connect>(
    shared: &Shared<R>,
    connection: &R::Connection,
    greeting: &mut Greeting,
) {
    let Greeting { server, took, .. } = greeting;
    let in_map = shared.endpoint.count_replicas();
    server.add_cluster_replicas(in_map);

    // The map leaves out a replica that has failed or just joined. So it does not show whether a
    // backlog is that of a backup, or a further follower a member.
    let list = server.replication.as_ref();
    let has_further_follower = list.is_some_and(|it| it.count_followers() > in_map);
    let is_shard = matches!(shared.endpoint, Endpoint::Cluster(..));
    if is_shard && (has_further_follower || server.has_unexplained_backlog()) {
        shared.input(|machine, now| machine.on_further_query(now, *took));

        let query = cmd("CLUSTER").arg("NODES").to_owned();
        if let Ok(nodes) = connection.call(query).await {
            server.add_cluster_nodes(&codec::reply(nodes));
        }
    }
}

/// Returns a connection to the current primary, if the address leads to several and the one that was
/// opened at this time is not that.
async fn find_new_primary<R: Connect>(
    shared: &Shared<R>,
    first: &Greeting,
    opened_at: Instant,
) -> Option<R::Connection> {
    let Endpoint::Server(host) = &shared.endpoint else {
        return None;
    };
    let ids = first.server.replication_ids.as_ref()?;
    if !shared.lock().machine.must_compare(first) {
        return None;
    }

    let now = shared.runtime.now();
    let limit = current_primary::time_limit(now.saturating_since(opened_at));
    shared.input(|machine, now| machine.on_further_query(now, limit));

    let deadline = now.saturating_add(limit);
    current_primary::find_new_primary(&shared.runtime, host, ids, deadline).await
}

/// Returns the primary that the sentinels name. While they are undecided, it fails after `limit`.
/// It need not look again: at a verdict, the machine drops this dial and starts another.
async fn named_primary<R: Connect>(
    shared: &Shared<R>,
    sentinels: &Sentinels,
    limit: Duration,
) -> Result<Primary, Cause> {
    let verdict = shared.lock().machine.verdict().cloned();
    match verdict {
        Some(SentinelVerdict::Primary(primary)) => return Ok(primary),
        Some(SentinelVerdict::Undecided) => timeout::sleep(&shared.runtime, limit).await,
        // No sentinel replies, or a failover is under way: there is no primary to dial.
        _ => {}
    }

    Err(sentinels
        .explain(&shared.runtime)
        .unwrap_or_else(no_connection))
}

/// Fails unless the server sees the connection as one client. Behind a proxy that spreads commands
/// over connections of its own, `WAIT` would say yes without covering our writes.
async fn refuse_proxy_pool(connection: &impl Connection) -> Result<(), Cause> {
    let id = || {
        connection
            .call(cmd("CLIENT").arg("ID").to_owned())
            .map(|id| id.and_then(Value::extract_error))
    };

    match join(id(), id()).await {
        (Ok(Value::Int(first)), Ok(Value::Int(second))) if first == second => Ok(()),
        (Ok(_), Ok(_)) => Err(proxy_cause("no constant number")),
        (Err(error), _) | (_, Err(error)) => Err(client_id_cause(&error)),
    }
}

/// Converts an error of `CLIENT ID`.
fn client_id_cause(error: &RedisError) -> Cause {
    let cause = codec::connect_cause(error, None);
    let text = cause.detail().unwrap_or_default();

    match error.code().map(ErrorClass::of) {
        // Any other command would fail in the same way.
        Some(ErrorClass::Unavailable | ErrorClass::NoLogin) => cause,
        // The connection broke at this command, or the user may not send it.
        None | Some(ErrorClass::Forbidden) => {
            let detail = format!("CLIENT ID, which replicas needs: {text}");
            cause.restated(cause.kind(), detail)
        }
        // Redis itself knows the command, so any other error points to a proxy.
        Some(_) => proxy_cause(text),
    }
}

fn proxy_cause(reply: &str) -> Cause {
    let detail =
        format!("this may be a proxy, behind which WAIT proves nothing (CLIENT ID: {reply})");
    Cause::described(CauseKind::NotReplicated, detail)
}

/// Ends the watches of keys, unless their connection still works and leads to the same server as
/// this new one.
pub(super) async fn end_watches_if_moved<R: Connect>(shared: Arc<Shared<R>>, new: R::Connection) {
    let Shared {
        runtime, tracking, ..
    } = &*shared;
    let Some(tracked) = tracking.connection() else {
        return;
    };

    // A server that is slow is slow on both connections. So the time of the old one counts from the
    // reply on the new one.
    let is_same_server = match run_id(runtime, &new, QUERY_TIMEOUT).await {
        Some(id) => run_id(runtime, &tracked, CONNECT_TIMEOUT).await == Some(id),
        None => false,
    };
    if !is_same_server {
        tracking.disconnect();
    }
}

/// Returns the `run_id` of a server, if it gives that within `limit`.
async fn run_id(
    runtime: &impl Runtime,
    connection: &impl Connection,
    limit: Duration,
) -> Option<Box<str>> {
    let deadline = runtime.now().saturating_add(limit);
    timeout::timeout_at(runtime, deadline, query_run_id(connection)).await?
}

/// How long a query on a new connection may take. No caller waits for it.
const QUERY_TIMEOUT: Duration = backoff::BACKGROUND;
