//! The slow work of a node's task: dials, and queries to servers.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::join;
use redis::{Value, cmd};
use redlock_core::{Cause, CauseKind, ErrorClass};

use super::shared::Shared;
use crate::redis::codec;
use crate::redis::connect::{
    Attempt, CONNECT_TIMEOUT, Progress, Resolved, Uptime, backoff, no_connection, query_uptime,
    within,
};
use crate::redis::endpoint::Endpoint;
use crate::redis::sentinel::{Primary, Sentinels, Verdict};
use crate::redis::socket::{Connect, Connection};
use crate::runtime::timeout;

/// A connection that is not used yet, and what is known of its server.
pub(super) struct Dialled<C> {
    pub(super) connection: C,
    pub(super) uptime: Option<Uptime>,
    pub(super) resolved: Resolved,
}

/// Dials, and lets the machine see how far that has come.
pub(super) async fn dial<R: Connect>(
    shared: Arc<Shared<R>>,
) -> Result<Dialled<R::Connection>, Cause> {
    let Shared {
        runtime,
        endpoint,
        options,
        ..
    } = &*shared;
    let progress = Progress::default();
    let limit = shared.input(|machine, _| {
        machine.on_dial_started(progress.clone());
        machine.connect_timeout()
    });
    let replicas = options.replicas;
    let named = &match endpoint {
        Endpoint::Sentinel(sentinels) => {
            Some((sentinels, named_primary(&shared, sentinels, limit).await?))
        }
        _ => None,
    };
    let (shared, begun) = (&shared, runtime.now());
    let connect = |attempt: Attempt| async move {
        let attempt =
            attempt.with_fallback(shared.input(|machine, now| machine.on_attempt(now, begun)));
        let connection = match named {
            Some((sentinels, primary)) => {
                sentinels
                    .connect_to(runtime, primary, &attempt, None)
                    .await?
            }
            None => endpoint.connect(runtime, &attempt, None).await?,
        };
        if replicas > 0 {
            check_not_shared(&connection).await?;
        }
        let uptime = if options.restart_guard.is_some() {
            Some(query_uptime(&connection).await?)
        } else {
            None
        };
        Ok(Dialled {
            connection,
            uptime,
            resolved: attempt.resolved(),
        })
    };
    within(runtime, limit, &progress, connect).await
}

/// Returns the primary that the sentinels name. Without a verdict it waits for `limit`: the machine replaces the dial as soon
/// as it has one.
async fn named_primary<R: Connect>(
    shared: &Shared<R>,
    sentinels: &Sentinels,
    limit: Duration,
) -> Result<Primary, Cause> {
    let verdict = shared.lock().machine.verdict().cloned();
    match verdict {
        Some(Verdict::Primary(primary)) => return Ok(primary),
        Some(Verdict::Undecided) => timeout::sleep(&shared.runtime, limit).await,
        _ => {}
    }
    Err(sentinels
        .explain(&shared.runtime)
        .unwrap_or_else(no_connection))
}

/// Fails unless the server sees the connection as one client. Behind a proxy that spreads commands over connections of
/// its own, `WAIT` would say yes without covering our writes.
async fn check_not_shared(connection: &impl Connection) -> Result<(), Cause> {
    let id = || {
        connection
            .call(cmd("CLIENT").arg("ID").to_owned())
            .map(|id| id.and_then(Value::extract_error))
    };
    let seen = match join(id(), id()).await {
        (Ok(Value::Int(first)), Ok(Value::Int(second))) if first == second => return Ok(()),
        (Ok(_), Ok(_)) => "no constant number".to_owned(),
        (Err(error), _) | (_, Err(error)) => {
            let cause = codec::connect_cause(&error, None);
            let detail = format!(
                "CLIENT ID, which replicas needs: {}",
                cause.detail().unwrap_or_default()
            );
            match error.code().map(ErrorClass::of) {
                Some(ErrorClass::Unavailable | ErrorClass::NoLogin) => return Err(cause),
                None | Some(ErrorClass::Forbidden) => {
                    return Err(cause.restated(cause.kind(), detail));
                }
                Some(_) => cause.detail().unwrap_or_default().to_owned(),
            }
        }
    };
    let detail =
        format!("this may be a proxy, behind which WAIT proves nothing (CLIENT ID: {seen})");
    Err(Cause::described(CauseKind::NotReplicated, detail))
}

/// Ends the watches of keys, unless their connection still works and leads to the same server as this new one.
pub(super) async fn check_tracking<R: Connect>(shared: Arc<Shared<R>>, new: R::Connection) {
    let Shared {
        runtime, tracking, ..
    } = &*shared;
    let Some(tracked) = tracking.connection() else {
        return;
    };
    let ask = async |connection, limit| {
        let uptime = timeout::timeout_at(
            runtime,
            runtime.now().saturating_add(limit),
            query_uptime(connection),
        );
        if let Ok(Uptime::Known(run, _)) = uptime.await?.map_err(drop) {
            Some(run)
        } else {
            None
        }
    };
    // A server that is slow is slow on both connections. So the time of the old one counts from the reply on the new one.
    let run = ask(&new, backoff::BACKGROUND).await;
    if run.is_none() || ask(&tracked, CONNECT_TIMEOUT).await != run {
        tracking.disconnect();
    }
}

/// Asks a server once a second how long it has been running, until that is known.
pub(super) async fn watch_uptime<R: Connect>(
    shared: Arc<Shared<R>>,
    generation: u64,
    mut connection: Option<R::Connection>,
) {
    let runtime = &shared.runtime;
    while let Some(asked) = connection.clone() {
        timeout::sleep(runtime, QUERY_INTERVAL).await;
        let deadline = runtime.now().saturating_add(backoff::BACKGROUND);
        if let Some(Ok(uptime)) = timeout::timeout_at(runtime, deadline, query_uptime(&asked)).await
        {
            connection.take_if(|_| matches!(uptime, Uptime::Known(..)));
            shared.input(|machine, now| machine.on_uptime(now, generation, uptime));
        }
    }
}

const QUERY_INTERVAL: Duration = Duration::from_secs(1);
