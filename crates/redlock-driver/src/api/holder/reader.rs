//! Reads one key at all nodes.

use std::pin::pin;
use std::sync::Arc;

use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use redlock_core::{
    Cause, CauseKind, ConfigError, Error, Fault, HolderUnknown, Instant, KeyReading, LeaseSpec,
    Reply, Verdict,
};

use super::Holder;
use crate::lease::Context;
use crate::node::Node;
use crate::request::Request;
use crate::runtime::{Runtime, cooperative, fork, timeout};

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
    /// Runs `read` in a task of the runtime, so that this future may be polled anywhere. Dropping it ends the task.
    pub(crate) async fn in_task<F>(self, read: impl FnOnce(Self) -> F) -> HolderResult
    where
        F: Future<Output = HolderResult> + Send + 'static,
    {
        cooperative(pin!(self.check_and_spawn(read))).await
    }

    async fn check_and_spawn<F>(self, read: impl FnOnce(Self) -> F) -> HolderResult
    where
        F: Future<Output = HolderResult> + Send + 'static,
    {
        self.context.check_process()?;
        if self.key.is_empty() {
            return Err(ConfigError::Empty { field: "resource" }.into());
        }
        self.context
            .nodes
            .iter()
            .try_for_each(|node| node.abilities().require_holders("holder"))?;
        let (runtime, read) = (self.context.runtime.clone(), read(self));
        let result = fork::spawn_until_dropped(&runtime, read).map_err(|_| Error::NoRuntime)?;
        fork::in_this_process(result)
            .await
            .and_then(Result::ok)
            .unwrap_or(Err(Error::NoRuntime))
    }

    /// Asks all nodes, and returns as soon as the missing replies cannot change the result.
    pub(crate) async fn read(&self) -> HolderResult {
        self.check_open()?;
        let Context { runtime, nodes, .. } = &*self.context;
        let request = Request::read(Arc::clone(&self.key), self.deadline());
        let mut replies = FuturesUnordered::new();
        for (index, node) in nodes.iter().enumerate() {
            let (this, node, request) = (self.clone(), node.clone(), request.clone());
            replies.push(async move { (index, this.read_at(&node, &request).await) });
        }
        let (mut readings, mut causes) = (
            vec![KeyReading::Unknown; nodes.len()],
            vec![None; nodes.len()],
        );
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
                    causes[index] = Some((
                        Arc::clone(node.name()),
                        node.explain_timeout(Some(&self.key), cause),
                    ));
                }
            }
            let holder = match Verdict::of(&readings) {
                Verdict::Held { value, .. } => Some(value.clone()),
                Verdict::Free | Verdict::Split => None,
                Verdict::Unknown => continue,
            };
            if !replies.is_empty() {
                // The other reads go on until their deadline, or `Manager::health` would not learn of a silent node.
                let _ = fork::spawn(runtime, replies.for_each(async |_| ()));
            }
            return Ok(holder);
        }
        self.check_open()?;
        let mut unknown = HolderUnknown::default();
        unknown.failures.extend(causes.into_iter().flatten());
        Err(unknown.into())
    }

    pub(super) fn deadline(&self) -> Instant {
        self.context
            .runtime
            .now()
            .saturating_add(self.defaults.config().operation_timeout())
    }

    /// Sends a request. Returns `None` if there is no reply by its deadline.
    pub(super) async fn send(
        &self,
        node: &Node,
        request: &Request,
    ) -> Option<Result<Reply, Fault>> {
        let mut reply = pin!(node.send_and_wait(request));
        timeout::timeout_at(&self.context.runtime, request.deadline, &mut reply)
            .await
            .or_else(|| {
                node.handle_timeout();
                reply.now_or_never()
            })
    }

    pub(super) async fn read_at(
        &self,
        node: &Node,
        request: &Request,
    ) -> Result<Option<Holder>, Cause> {
        let reply = self.send(node, request).await;
        match reply
            .ok_or_else(|| Cause::new(CauseKind::Timeout))?
            .map_err(|fault| fault.cause().clone())?
        {
            Reply::Nil => Ok(None),
            Reply::Text(value) => Ok(Some(Holder::from_value(&value))),
            // Some libraries lock with a hash, which excludes leases as any key does.
            Reply::Error(error) if error.code() == "WRONGTYPE" => Ok(Some(Holder::from_value(&[]))),
            Reply::Error(error) => Err(error.to_cause()),
            _ => Err(Cause::new(CauseKind::UnexpectedReply)),
        }
    }

    fn check_open(&self) -> Result<(), Error> {
        if self.context.leases.is_closed() {
            Err(Error::Closed)
        } else {
            Ok(())
        }
    }
}
