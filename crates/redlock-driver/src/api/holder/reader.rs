//! Reads one key at all nodes.

use std::pin::pin;
use std::slice;
use std::sync::Arc;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use redlock_core::{
    Cause, CauseKind, ConfigError, Error, HolderUnknown, Instant, KeyReading, LeaseSpec, Reply,
    Verdict,
};

use super::Holder;
use crate::lease::Context;
use crate::node::{Node, send_until_deadline};
use crate::request::Request;
use crate::runtime::{Runtime, cooperative, fork};

pub(crate) type HolderResult = Result<Option<Holder>, Error>;

/// Reads the holder of one resource.
#[derive(Clone)]
pub(crate) struct HolderReader<R> {
    pub(crate) context: Arc<Context<R>>,
    /// The settings of the manager.
    pub(crate) defaults: LeaseSpec,
    pub(crate) key: Arc<str>,
}

impl<R: Runtime> HolderReader<R> {
    /// Checks that the key can be read at all nodes, and runs `read` in a task of the runtime, so that
    /// this future may be polled anywhere. Dropping it ends the task.
    pub(crate) async fn in_task<F>(self, read: impl FnOnce(Self) -> F) -> HolderResult
    where
        F: Future<Output = HolderResult> + Send + 'static,
    {
        let call = pin!(async {
            self.context.check_process()?;
            if self.key.is_empty() {
                return Err(ConfigError::Empty { field: "resource" }.into());
            }
            LeaseSpec::check_name_bytes(self.key.len())?;
            for node in self.context.nodes.iter() {
                node.abilities().require_holders("holder")?;
            }

            let runtime = self.context.runtime.clone();
            let task =
                fork::spawn_until_dropped(&runtime, read(self)).map_err(|_| Error::NoRuntime)?;

            match fork::in_this_process(task).await {
                Some(Ok(result)) => result,
                // The runtime has dropped the task, or the process has forked.
                Some(Err(_)) | None => Err(Error::NoRuntime),
            }
        });

        cooperative(call).await
    }

    /// Asks all nodes, and returns as soon as the missing replies cannot change the result.
    pub(crate) async fn read(&self) -> HolderResult {
        self.check_open()?;
        let Context { runtime, nodes, .. } = &*self.context;

        let timeout = self.defaults.config().operation_timeout();
        let resources = slice::from_ref(&self.key);
        self.context.wait_for_deletes(resources, timeout).await;

        let Some(slot) = self.context.admit_read(&self.key, timeout).await else {
            return Err(self.explain_refusal().into());
        };
        let request = Request::read(Arc::clone(&self.key), self.deadline());

        let mut replies = FuturesUnordered::new();
        for (index, node) in nodes.iter().enumerate() {
            let this = self.clone();
            let node = node.clone();
            let request = request.clone();
            replies.push(async move { (index, this.read_at(&node, &request).await) });
        }

        let mut readings = vec![KeyReading::Unknown; nodes.len()];
        let mut causes = vec![None; nodes.len()];
        while let Some((index, reply)) = replies.next().await {
            match reply {
                Ok(Some(value)) => {
                    readings[index] = KeyReading::Held {
                        value,
                        expires_in: None,
                    }
                }
                Ok(None) => readings[index] = KeyReading::Free,
                Err(cause) => {
                    let node = &nodes[index];
                    let cause = node.explain_timeout(Some(&self.key), cause);
                    causes[index] = Some((Arc::clone(node.name()), cause));
                }
            }

            let holder = match Verdict::of(&readings) {
                Verdict::Held { value, .. } => Some(value.clone()),
                Verdict::Free | Verdict::Split => None,
                Verdict::Unknown => continue,
            };
            slot.on_replied();

            if !replies.is_empty() {
                // The other reads go on until their deadline, or `Manager::health` would not learn
                // of a silent node.
                let _ = fork::spawn(runtime, replies.for_each(async |_| ()));
            }
            return Ok(holder);
        }

        // Too many reads have failed, perhaps because the manager was closed meanwhile.
        self.check_open()?;
        let mut unknown = HolderUnknown::default();
        unknown.failures.extend(causes.into_iter().flatten());
        Err(unknown.into())
    }

    /// Says why a read has got no room. If a node is silent, reads fill the window at any load.
    fn explain_refusal(&self) -> HolderUnknown {
        let mut unknown = HolderUnknown::default();
        for node in self.context.nodes.iter() {
            let outage = node.outage(self.context.runtime.now());
            let cause = outage.unwrap_or(Cause::new(CauseKind::Overloaded));
            unknown.failures.push((Arc::clone(node.name()), cause));
        }
        unknown
    }

    pub(super) fn deadline(&self) -> Instant {
        self.context
            .runtime
            .now()
            .saturating_add(self.defaults.config().operation_timeout())
    }

    /// Sends a `GET` to one node, and returns who has the key there.
    pub(super) async fn read_at(
        &self,
        node: &Node,
        request: &Request,
    ) -> Result<Option<Holder>, Cause> {
        let reply = send_until_deadline(&self.context.runtime, node, request).await;
        let reply = reply.map_err(|fault| fault.cause().clone())?;

        match reply {
            Reply::Nil => Ok(None),
            Reply::Text(value) => Ok(Some(Holder::from_value(&value))),
            // Some libraries lock with a hash, which excludes leases as any key does.
            Reply::Error(error) if error.code() == "WRONGTYPE" => Ok(Some(Holder::from_value(&[]))),
            Reply::Error(error) => Err(error.to_cause()),
            _ => Err(Cause::new(CauseKind::UnexpectedReply)),
        }
    }

    fn check_open(&self) -> Result<(), Error> {
        let is_open = !self.context.leases.is_closed();
        is_open.ok_or(Error::Closed)
    }
}
