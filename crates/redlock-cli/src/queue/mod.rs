//! `redlock queue`: shows a queue of `redlock-claims`, and revives or removes an item.

mod list;
mod render;

use std::io;

use redlock_tokio::claims::{Claims, Error, Status};
use redlock_tokio::{Config, Fault};
use serde_json::json;

use self::render::List;
use crate::args::{NodeArgs, QueueArgs};
use crate::exit::{Code, Failure};
use crate::nodes::Target;
use crate::output::stdout::write;
use crate::runtime::block_on;
use crate::store::{NodeReply, Store};

pub(crate) fn run(args: &QueueArgs) -> Result<Code, Failure> {
    block_on(async {
        let queue = Queue::new(&args.name, &args.nodes)?;
        // A misspelled name must not look like an empty queue.
        let status = queue.status().await?;
        match args {
            QueueArgs { failed: true, .. } => list::print(&queue, List::Failed, args.json).await?,
            QueueArgs { claimed: true, .. } => list::print(&queue, List::Claimed, args.json).await?,
            QueueArgs { revive: Some(id), .. } => {
                let revived = queue.claims.revive(id).await;
                queue.report_change(revived, "failed item", id, "revived", args.json)?;
            }
            QueueArgs { remove: Some(id), .. } => {
                let removed = queue.claims.remove(id).await;
                queue.report_change(removed, "item", id, "removed", args.json)?;
            }
            _ => {
                let failed = queue.claims.failed(1).await.map_err(|error| queue.read_failure(error))?;
                print(&render::status(queue.name, &status, failed.first(), args.json))?;
            }
        }
        Ok(Code::OK)
    })
}

/// A queue, with what its messages need.
struct Queue<'a> {
    name: &'a str,
    claims: Claims,
    /// Describes the failure of the node.
    store: Store,
}

impl<'a> Queue<'a> {
    fn new(name: &'a str, nodes: &NodeArgs) -> Result<Self, Failure> {
        let (target, timeout) = (Target::from_args(nodes)?, nodes.query_timeout());
        let manager = target.manager(Config::builder().operation_timeout(timeout).build()?)?;
        let claims = Claims::new(&manager, name).map_err(|error| match error {
            Error::NoServer => Failure::usage(
                "a queue is on one Redis, Sentinel or Cluster, and not on etcd or several nodes: name the node of its \
                 workers",
            ),
            error => Failure::usage(format!("--name: {error}")),
        })?;
        Ok(Self { name, claims, store: Store::new(&target, timeout)? })
    }

    async fn status(&self) -> Result<Status, Failure> {
        self.claims.status().await.map_err(|error| self.read_failure(error))?.ok_or_else(|| {
            let message = format!(
                "there is no queue {:?}: no item was ever added to it. Check --name, and the node and its database",
                self.name
            );
            Failure::new(Code::UNCHANGED, message)
        })
    }

    /// Prints that an item is revived or removed, or returns why it is not. `wanted` is the kind of item that it must be.
    fn report_change(
        &self,
        changed: Result<bool, Error>,
        wanted: &str,
        id: &str,
        state: &str,
        json: bool,
    ) -> Result<(), Failure> {
        match changed {
            Ok(true) if json => {
                print(&render::json_line(&json!({ "queue": self.name, "id": id, "state": state })))
            }
            Ok(true) => print(&format!("{id:?} is {state}\n")),
            Ok(false) => {
                let message =
                    format!("the queue {:?} has no {wanted} {id:?}: nothing was changed", self.name);
                Err(Failure::new(Code::UNCHANGED, message))
            }
            Err(error @ Error::Server(Fault::NotExecuted(_))) => {
                Err(self.failure(&format!("{id:?} is not {state}"), error))
            }
            Err(error) => Err(self.failure(&format!("it is not known whether {id:?} is {state}"), error)),
        }
        .map(drop)
    }

    fn read_failure(&self, error: Error) -> Failure {
        self.failure(&format!("the queue {:?} cannot be read", self.name), error)
    }

    fn failure(&self, outcome: &str, error: Error) -> Failure {
        match (error, self.store.nodes.first()) {
            // The usual advice for this error speaks of locks. Old servers wrap it in an error of their own.
            (Error::Server(fault), _)
                if fault.cause().detail().is_some_and(|text| text.contains("WRONGTYPE")) =>
            {
                let message =
                    format!("{outcome}: one of its keys holds something else (WRONGTYPE); check --name");
                Failure::new(Code::UNREACHABLE, message)
            }
            (Error::Server(fault), Some(node)) => {
                let reply =
                    NodeReply::<()> { node: node.name().to_owned(), reply: Err(fault.cause().clone()) };
                self.store.failure(outcome, &[reply])
            }
            (error, _) => Failure::internal(outcome, error),
        }
    }
}

/// Writes to standard output. Returns false if the reader has closed the pipe, as `head` does when it has enough.
fn print(text: &str) -> Result<bool, Failure> {
    match write(text) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(false),
        Err(error) => Err(Failure::internal("the output cannot be written", error)),
    }
}
