//! Reads a queue, and describes its failures.
//!
//! A queue stores its items in one key, and their ids in *lists*, one for each state. After a key
//! was deleted or evicted, these disagree: `Claims::compare_keys` returns `Greater` if items are in
//! no list, and `Less` if the lists name items that are gone.

use std::cmp::Ordering;
use std::io;

use redlock_core::{Cause, server_at};
use redlock_tokio::Config;
use redlock_tokio::claims::{Claims, Error};

use super::render::Summary;
use crate::args::QueueArgs;
use crate::exit::{Code, Failure};
use crate::nodes::Target;
use crate::output::stdout::write;
use crate::store::{NodeReply, NodeStore, Store};

/// A queue, with what its messages need.
pub(super) struct Queue<'a> {
    pub(super) name: &'a str,
    pub(super) claims: Claims,
    /// Describes the failure of the node.
    pub(super) store: Store,
    /// Whether `--json` is given.
    pub(super) json: bool,
}

impl<'a> Queue<'a> {
    /// Checks the name and the nodes, and makes the handle. Does not connect.
    pub(super) fn new(name: &'a str, args: &QueueArgs) -> Result<Self, Failure> {
        let target = Target::from_args(&args.nodes)?;
        let timeout = args.nodes.query_timeout();
        let manager = target.manager(Config::builder().operation_timeout(timeout).build()?)?;

        let claims = Claims::new(&manager, name).map_err(|error| match error {
            Error::NoServer => Failure::usage(
                "a queue is on one Redis, Sentinel or Cluster, and not on etcd or several nodes: \
                 name the node of its workers",
            ),
            error => Failure::usage(format!("--name: {error}")),
        })?;

        Ok(Self {
            name,
            claims,
            store: Store::new(&target, timeout)?,
            json: args.json,
        })
    }

    /// Reads the counts of the queue. Fails if there is no such queue.
    pub(super) async fn summary(&self) -> Result<Summary, Failure> {
        let mut summary = summary(&self.claims)
            .await
            .map_err(|error| self.read_failure(error))?;

        // If all keys but the one with the items were deleted, the queue seems not to exist. Show
        // it with counts of zero, so that the user gets the warning and can clear it.
        if summary.is_none()
            && let Ok(keys @ Ordering::Greater) = self.claims.compare_keys().await
        {
            summary = Some(Summary {
                keys: Some(keys),
                ..Summary::default()
            });
        }

        summary.ok_or_else(|| {
            let message = format!(
                "there is no queue {:?}: no item was ever added to it. Check --name, and the \
                 node and its database",
                self.name
            );
            Failure::new(Code::UNCHANGED, message)
        })
    }

    pub(super) fn read_failure(&self, error: Error) -> Failure {
        self.failure(&format!("the queue {:?} cannot be read", self.name), error)
    }

    /// Creates the error for a failed call. `outcome` says what that means for the user.
    pub(super) fn failure(&self, outcome: &str, error: Error) -> Failure {
        // The usual advice for this error speaks of locks.
        if is_of_another_type(&error) {
            let message = format!(
                "{outcome}: one of its keys holds something else (WRONGTYPE); check --name"
            );
            return Failure::new(Code::UNREACHABLE, message);
        }

        match (error, self.store.nodes.first()) {
            (Error::Server(fault), Some(node)) => {
                self.node_failure(outcome, node, without_name(fault.cause(), node.name()))
            }
            // A queue always has one node, so this is an error that has not come from the server.
            (error, _) => Failure::internal(outcome, error),
        }
    }

    /// Creates the error for a node that has failed.
    pub(super) fn node_failure(&self, outcome: &str, node: &NodeStore, cause: Cause) -> Failure {
        let reply = NodeReply::<()>::new(node, Err(cause));
        self.store.failure(outcome, &[reply])
    }
}

/// Removes the name of the server that a queue appends to a cause. Our messages begin with it.
fn without_name(cause: &Cause, node: &str) -> Cause {
    let server = server_at(node);
    if cause.detail() == Some(&server) {
        return Cause::new(cause.kind());
    }

    let text = cause.brief().replace(&format!(" ({server})"), "");
    cause.restated(cause.kind(), text)
}

/// Reads what is shown of a queue. Returns `None` if there is no such queue.
pub(super) async fn summary(claims: &Claims) -> Result<Option<Summary>, Error> {
    let Some(status) = claims.status().await? else {
        return Ok(None);
    };

    let keys = match claims.compare_keys().await {
        // Only this comparison needs a permission that a worker lacks, so go on without it.
        Err(error) if is_forbidden(&error) => None,
        keys => Some(keys?),
    };

    // Read the oldest failed item for its time, unless items are gone: the server might then go
    // through the whole list to find one that exists.
    let failed = if keys == Some(Ordering::Less) {
        Vec::new()
    } else {
        claims.failed(1).await?
    };
    let failed_at = failed.first().and_then(|item| item.failed_at);

    Ok(Some(Summary {
        counts: status.counts,
        oldest_age: status.oldest_age,
        failed_at,
        keys,
    }))
}

/// Whether a key has another type.
pub(super) fn is_of_another_type(error: &Error) -> bool {
    matches!(error, Error::Server(fault) if fault.cause().code() == Some("WRONGTYPE"))
}

/// Whether the user lacks a permission.
pub(super) fn is_forbidden(error: &Error) -> bool {
    matches!(error, Error::Server(fault) if fault.cause().problem().is_forbidden())
}

/// Writes to standard output. Returns false if the reader has closed the pipe, as `head` does when
/// it has enough.
pub(super) fn print(text: &str) -> Result<bool, Failure> {
    match write(text) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(false),
        Err(error) => Err(Failure::internal("the output cannot be written", error)),
    }
}
