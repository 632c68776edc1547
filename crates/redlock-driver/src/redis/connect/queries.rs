//! Sends queries about a server, on a connection that requests may share.

use redlock_core::{Cause, CauseKind, ConnectStep, Reply};

use crate::redis::codec::{self, PackedPipeline, ServerState};
use crate::redis::socket::Connection;

/// Asks a server for its run.
///
/// # Errors
/// The cause, if the connection broke.
pub(crate) async fn query_run(connection: &impl Connection) -> Result<ServerState, Cause> {
    let mut commands = PackedPipeline::with_capacity(1);
    commands.push([&b"INFO"[..], b"server"], 0);
    read_info(connection, commands).await
}

/// Asks a server for the default sections of `INFO`.
///
/// # Errors
/// The cause, if the connection broke.
pub(crate) async fn query_info(connection: &impl Connection) -> Result<ServerState, Cause> {
    let mut commands = PackedPipeline::with_capacity(1);
    commands.push([&b"INFO"[..]], 0);
    read_info(connection, commands).await
}

async fn read_info(
    connection: &impl Connection,
    commands: PackedPipeline,
) -> Result<ServerState, Cause> {
    let mut server = ServerState::default();
    for reply in call(connection, commands).await? {
        server.add_info(&reply);
    }
    Ok(server)
}

/// Sends commands. The error is that of a connection which has ended without a reply.
pub(crate) async fn call(
    connection: &impl Connection,
    commands: PackedPipeline,
) -> Result<Vec<Reply>, Cause> {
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
