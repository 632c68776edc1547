//! Tests of `ManagedConnection` against a fake server, in paused time. This file has what they
//! share.

mod batches;
mod broken;
mod confirmed;
mod connecting;
mod credentials;
mod delayed_releases;
mod doubt;
mod idle;
mod late;
mod limits;
mod moved_address;
mod pending_deletes;
mod queues;
mod replicas;
mod restart_guard;
mod scripts;
mod syntaxes;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use redis::{ErrorKind, RedisError, Value};
use redlock_core::{Cause, CauseKind, Fault, Problem, Reply, ServerError};
use tokio::task::JoinHandle;

use super::{ManagedConnection, ManagedOptions, reply_to};
use crate::redis::rules::MAX_RETIRED;
use crate::redis::rules::pipeline::MAX_BATCH;
use crate::redis::socket::{MAX_UNANSWERED, ROOM_FOR_ACQUIRES};
use crate::redis::testing::{FakeDial, FakeServer, delete, extend, fenced, set};
use crate::request::Request;
use crate::runtime::Runtime as _;

pub(super) type Sent = JoinHandle<Result<Reply, Fault>>;

fn rig(
    dials: impl IntoIterator<Item = FakeDial>,
) -> (FakeServer, Arc<ManagedConnection<FakeServer>>) {
    rig_with(dials, ManagedOptions::default())
}

fn rig_with(
    dials: impl IntoIterator<Item = FakeDial>,
    options: ManagedOptions,
) -> (FakeServer, Arc<ManagedConnection<FakeServer>>) {
    let server = FakeServer::new(dials);
    let node = ManagedConnection::new(
        server.clone(),
        FakeServer::endpoint(),
        Arc::from("node"),
        options,
    );
    (server, node)
}

impl ManagedConnection<FakeServer> {
    /// Sends a request when the future is first polled, and resolves to the reply, however late.
    /// Dropping the future cancels the request, which may be executed all the same.
    fn send_and_wait(
        self: &Arc<Self>,
        request: &Request,
    ) -> impl Future<Output = Result<Reply, Fault>> + Send + 'static + use<> {
        let (this, request) = (Arc::clone(self), request.clone());
        async move {
            let now = this.0.runtime.now();
            reply_to(
                request,
                |request, sink, options| this.send(now, request, sink, options),
                |id| this.cancel(id),
            )
            .await
        }
    }
}

/// Sends a command in a task, and lets all tasks run as far as they can without time passing.
pub(super) async fn send(node: &Arc<ManagedConnection<FakeServer>>, command: &Request) -> Sent {
    let sent = tokio::spawn(node.send_and_wait(command));
    settle().await;
    sent
}

pub(super) async fn settle() {
    for _ in 0..50 {
        tokio::task::yield_now().await;
    }
}

/// The same for thousands of tasks.
async fn settle_all() {
    for _ in 0..50 {
        settle().await;
    }
}

/// Lets time pass.
pub(super) async fn after(millis: u64) {
    tokio::time::sleep(Duration::from_millis(millis)).await;
    settle().await;
}

/// Sends an acquire and replies to it, so that the connection counts as working.
async fn prove(server: &FakeServer, node: &Arc<ManagedConnection<FakeServer>>, connection: usize) {
    let sent = send(node, &set(99, 1_000_000)).await;
    let calls = server.calls(connection).len();
    server.reply(connection, calls - 1, Ok(Value::Okay));
    assert_eq!(sent.await.unwrap(), Ok(Reply::Ok));
}

fn not_executed(kind: CauseKind, detail: &str) -> Result<Reply, Fault> {
    Err(Fault::NotExecuted(Cause::with_detail(kind, detail)))
}

fn not_sent(problem: Problem) -> Result<Reply, Fault> {
    Err(Fault::NotExecuted(problem.cause()))
}

fn unknown(kind: CauseKind, detail: &str) -> Result<Reply, Fault> {
    Err(Fault::Unknown(Cause::with_detail(kind, detail)))
}

fn down() -> Result<Reply, Fault> {
    not_executed(CauseKind::Unreachable, "connection refused")
}

fn error_reply(line: &str) -> Value {
    redis::parse_redis_value(format!("-{line}\r\n").as_bytes()).unwrap()
}

fn paused() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build()
        .unwrap()
}

async fn served(server: &FakeServer, node: &Arc<ManagedConnection<FakeServer>>, connection: usize) {
    let sent = send(node, &set(7, 1_000_000)).await;
    assert_eq!(server.calls(connection), ["SET 07"]);
    server.reply(connection, 0, Ok(Value::Okay));
    assert_eq!(sent.await.unwrap(), Ok(Reply::Ok));
}
