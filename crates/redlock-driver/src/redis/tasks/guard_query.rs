//! Makes the queries of the short restart guard: the first one of a dial, and those that follow
//! until the server grants leases.

use std::sync::Arc;

use redlock_core::{Cause, ConnectStep, Problem};

use super::shared::Shared;
use crate::redis::connect::{Greeting, expect_reply, query_info, query_run};
use crate::redis::rules::{GuardQuery, RunQueryPlan};
use crate::redis::socket::{Connect, Connection};
use crate::runtime::timeout;

/// Opens a connection with `open`, and asks its server about itself if the plan says so.
pub(super) async fn open_and_query<R: Connect, F>(
    shared: &Shared<R>,
    open: impl Fn() -> F,
) -> Result<(R::Connection, Option<Greeting>), Cause>
where
    F: Future<Output = Result<R::Connection, Cause>>,
{
    let connection = open().await?;

    let plan = shared.lock().machine.run_query_plan();
    if plan == RunQueryPlan::Never {
        return Ok((connection, None));
    }
    shared.lock().machine.on_querying();

    let cause = match query(shared, &connection, plan).await {
        Ok(reply) => return Ok((connection, Some(reply))),
        Err(cause) if plan == RunQueryPlan::First && is_closed_at_query(&cause) => cause,
        Err(cause) => return Err(cause),
    };

    // Some proxies close the connection at a command without a key. A server that has failed, or a
    // load balancer without a back end, would not reply to a command with a key either.
    let Ok(connection) = open().await else {
        return Err(cause);
    };
    let key = shared.lock().machine.any_key();
    if expect_reply(&connection, key.as_deref()).await.is_err() {
        return Err(cause);
    }

    match query(shared, &connection, plan).await {
        Ok(reply) => Ok((connection, Some(reply))),
        Err(cause) if is_closed_at_query(&cause) => {
            let connection = open().await?;
            Ok((connection, Some(Greeting::of_closing_proxy())))
        }
        Err(cause) => Err(cause),
    }
}

/// Makes a query that the machine has asked for, and passes its result on.
pub(super) async fn run<R: Connect>(
    shared: Arc<Shared<R>>,
    generation: u64,
    connection: R::Connection,
    planned: GuardQuery,
) {
    let runtime = &shared.runtime;
    let (GuardQuery::Run(at, _) | GuardQuery::ReadMark(at, _) | GuardQuery::LeaveMark(at, _)) =
        planned;
    timeout::sleep_until(runtime, at).await;

    let result = async {
        let is_marked = match &planned {
            GuardQuery::Run(_, plan) => {
                let reply = query(&shared, &connection, *plan).await?.run;
                shared.input(|machine, now| machine.on_run(now, generation, reply));
                return Ok(());
            }
            GuardQuery::ReadMark(_, mark) => mark.read(&connection).await?,
            GuardQuery::LeaveMark(_, mark) => {
                mark.leave(&connection).await?;
                true
            }
        };
        shared.input(|machine, now| machine.on_mark(now, generation, is_marked));
        Ok(())
    };

    let limit = shared.lock().machine.connect_timeout();
    let deadline = runtime.now().saturating_add(limit);
    match timeout::timeout_at(runtime, deadline, result).await {
        Some(Ok(())) => {}
        Some(Err(cause)) => {
            shared.input(|machine, now| machine.on_guard_query_failed(now, generation, cause));
        }
        None => shared.input(|machine, now| machine.on_guard_query_late(now, generation)),
    }
}

async fn query<R: Connect>(
    shared: &Shared<R>,
    connection: &impl Connection,
    plan: RunQueryPlan,
) -> Result<Greeting, Cause> {
    let runtime = &shared.runtime;
    if !shared.options.settings.restores_leases {
        return query_info(runtime, connection).await;
    }

    let asks_info = plan != RunQueryPlan::WithoutInfo;
    let shard_key = shared.lock().machine.shard_key();
    let shard_key = shard_key.as_deref();
    let on_further_query = |took| shared.input(|machine, now| machine.on_further_query(now, took));
    query_run(runtime, connection, asks_info, shard_key, on_further_query).await
}

/// Returns whether the peer has closed the connection without a reason.
fn is_closed_at_query(cause: &Cause) -> bool {
    let has_no_reason = matches!(cause.problem(), Problem::Other | Problem::Reset);
    cause.step() == Some(ConnectStep::Reply) && has_no_reason
}
