//! Measures clients that wait for one resource, each with connections of its own, as separate processes have.

pub(crate) mod etcd;
pub(crate) mod growth;

use std::time::Duration;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};

use crate::failure::Failure;
use crate::measure::open_files;
use crate::subject::Kind;
use crate::workers::contention_worker::Worker;

/// How long a client holds each lease.
const HOLD: Duration = Duration::from_millis(5);

/// Returns the resource of a subject. The slot of its tag is 3300, so on one, three or five nodes,
/// redlock's line begins at the node whose name sorts first.
fn resource(kind: Kind) -> String {
    format!("waiting:{{b}}:{}", kind.name())
}

/// Connects clients, a few at a time.
async fn connect(kind: Kind, urls: &[String], clients: usize) -> Result<Vec<Worker>, Failure> {
    let connect = async |id| Worker::connect(kind, urls, &resource(kind), id).await;
    stream::iter(0..clients)
        .map(connect)
        .buffered(32)
        .try_collect()
        .await
}

/// Raises the limit of open files to two connections from each client to each node.
fn allow_connections(clients: usize, nodes: usize) -> Result<(), Failure> {
    open_files::allow(2 * clients * (nodes + 1) + 256)
}
