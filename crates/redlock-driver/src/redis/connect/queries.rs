//! Sends queries about a server, on a connection that requests may share.

use redlock_core::{Cause, CauseKind, ConnectStep, Reply};

use crate::redis::codec::{self, PackedPipeline, ServerState};
use crate::redis::socket::Connection;

/// Returns the `run_id` of a server, if it tells that.
pub(crate) async fn query_run_id(connection: &impl Connection) -> Option<Box<str>> {
    let server = query_info(connection, [b"INFO", b"server"]).await;
    server.ok()?.run?.id
}

/// Sends the words of one `INFO`, and reads its reply.
///
/// # Errors
/// The cause, if the connection broke.
pub(crate) async fn query_info<const N: usize>(
    connection: &impl Connection,
    words: [&[u8]; N],
) -> Result<ServerState, Cause> {
    let mut commands = PackedPipeline::with_capacity(1);
    commands.push(words, 0);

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
