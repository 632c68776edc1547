//! Asks about the server of a node: in a dial, then until the server grants leases, and while
//! a replica is silent.

use std::sync::Arc;

use redlock_core::Cause;

use super::shared::Shared;
use crate::redis::cluster::contact::find_contact;
use crate::redis::codec::{Greeting, Mark, PackedPipeline, Support};
use crate::redis::connect::{Attempt, Purpose, call};
use crate::redis::endpoint::Endpoint;
use crate::redis::rules::pipeline::{ClusterContact, ContactQuery};
use crate::redis::rules::{DialQuery, GuardQuery, NextQuery, ReplicaCount};
use crate::redis::socket::{Connect, Connection};
use crate::runtime::timeout;

/// Makes the queries that the machine wants before a connection is used. `open` makes another if
/// the peer closes it.
pub(super) async fn query_opened<R: Connect, F>(
    shared: &Shared<R>,
    mut connection: R::Connection,
    open: impl Fn() -> F,
) -> Result<(R::Connection, Option<Greeting>), Cause>
where
    F: Future<Output = Result<R::Connection, Cause>>,
{
    let Some(mut query) = shared.lock().machine.dial_query(shared.runtime.now()) else {
        return Ok((connection, None));
    };
    shared.lock().machine.on_querying();

    loop {
        match ask(shared, &connection, &mut query).await? {
            Ok(greeting) if greeting.server.info == Support::Closes => {
                return Ok((open().await?, Some(greeting)));
            }
            Ok(greeting) => return Ok((connection, Some(greeting))),
            Err(cause) => connection = open().await.map_err(|_| cause)?,
        }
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
    timeout::sleep_until(runtime, planned.at()).await;

    let result = async {
        let mut commands = PackedPipeline::default();
        let is_marked = match &planned {
            GuardQuery::Run(_) => return ask_again(&shared, generation, &connection).await,
            GuardQuery::ReadMark(_, mark) => {
                mark.pack_read(&mut commands);
                let replies = call(&connection, commands).await?;
                replies.first().is_some_and(Mark::is_in)
            }
            GuardQuery::LeaveMark(_, mark) => {
                mark.pack_leave(&mut commands);
                call(&connection, commands).await?;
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

/// Tries to reach the other members of the node's cluster, and passes the result on.
pub(super) async fn ask_cluster<R: Connect>(shared: Arc<Shared<R>>, query: ContactQuery) {
    let runtime = &shared.runtime;
    let asked_at = runtime.now();
    let asks_replicas = query == ContactQuery::PrimariesAndReplicas;

    let found = match &shared.endpoint {
        Endpoint::Cluster(members, Some(primary)) => {
            find_contact(runtime, members, primary, asks_replicas).await
        }
        _ => None,
    };

    let contact = found.map(|found| ClusterContact {
        asked_at,
        replicas: found.replicas,
    });
    shared.input(|machine, now| machine.on_cluster_contact(now, contact));
}

/// Counts the replicas on a new connection, and passes their number on if the server tells it.
pub(super) async fn count_replicas<R: Connect>(shared: Arc<Shared<R>>, generation: u64) {
    let runtime = &shared.runtime;
    let limit = shared.lock().machine.connect_timeout();
    let attempt = Attempt::until(runtime.now().saturating_add(limit));

    let query = async {
        let connection = shared
            .endpoint
            .connect(runtime, &attempt, Purpose::Requests);
        let connection = connection.await.ok()?;

        let mut commands = PackedPipeline::default();
        ReplicaCount::AT_ONCE.pack(&mut commands);
        ReplicaCount::all_online(&call(&connection, commands).await.ok()?)
    };

    if let Some(Some(count)) = timeout::timeout_at(runtime, attempt.deadline, query).await {
        shared.input(|machine, _| machine.on_replicas_counted(generation, count));
    }
}

/// Repeats the queries of the dial, at a server that did not serve commands or tell its age.
async fn ask_again<R: Connect>(
    shared: &Shared<R>,
    generation: u64,
    connection: &impl Connection,
) -> Result<(), Cause> {
    let now = shared.runtime.now();
    let Some(mut query) = shared.lock().machine.repeated_dial_query(now) else {
        return Ok(());
    };

    let greeting = ask(shared, connection, &mut query).await??;
    shared.input(|machine, now| machine.on_greeting(now, generation, greeting));
    Ok(())
}

/// Makes the queries that one connection can take. The inner error says that the next one needs
/// another connection.
async fn ask<R: Connect>(
    shared: &Shared<R>,
    connection: &impl Connection,
    query: &mut DialQuery,
) -> Result<Result<Greeting, Cause>, Cause> {
    loop {
        let result = call(connection, query.commands(shared.runtime.now())).await;

        let next = query.on_result(shared.runtime.now(), result);
        if query.has_info_reply() {
            shared.lock().machine.on_info_reply();
        }

        match next? {
            NextQuery::Send(took) => {
                shared.input(|machine, now| machine.on_further_query(now, took));
            }
            NextQuery::Reconnect(cause) => return Ok(Err(cause)),
            NextQuery::Done(greeting) => return Ok(Ok(greeting)),
        }
    }
}
