//! Finds out whether nodes grant and release leases.
//!
//! That takes a *trial* of two requests: the `SET` of an acquire, on a key that no lease has, and a script that sets and
//! deletes that key. If the user has no permission for the key, the script uses the resource itself.

use std::sync::Arc;

use futures_channel::oneshot;
use futures_util::future::{join, join_all, join3};
use redlock_core::{Command, CommandId, Instant, Intent, NodeId, Problem, Reply, Token, Ttl};

use super::reader::{HolderReader, HolderResult};
use crate::lease::{Asked, Context};
use crate::request::description::TRIAL;
use crate::request::{NodeState, Request, Role};
use crate::runtime::{Runtime, fork, timeout};

impl<R: Runtime> HolderReader<R> {
    /// Reads the key and makes a trial at each node, and waits for all of them.
    pub(crate) async fn probe(&self) {
        let Context {
            nodes, refusals, ..
        } = &*self.context;
        let read = Request::read(Arc::clone(&self.key), self.deadline());
        let trials =
            (0..nodes.len()).map(|index| self.start_trial(index, Arc::clone(&self.key), false));
        // A read is all that etcd gets, and a cluster passes it on to its shards that are down.
        let reads = nodes.iter().map(|node| self.read_at(node, &read));
        // A refused key may be on another shard, or have other access rules than this one.
        join3(
            join_all(trials),
            join_all(reads),
            self.retry(refusals.open()),
        )
        .await;
    }

    /// Does what [`read`](Self::read) does, and makes a trial at the nodes that refuse leases. A service that reports
    /// an outage may get no more requests. If its health check only reads, it would never learn that the outage is over.
    pub(crate) async fn read_and_retry(self) -> HolderResult {
        join(self.retry(self.context.refusals.open()), self.read())
            .await
            .1
    }

    /// Makes a trial for each of these nodes and refused keys. Waits only for nodes that reply.
    async fn retry(&self, refused: Vec<(usize, Arc<str>)>) {
        let Context { runtime, nodes, .. } = &*self.context;
        let mut awaited = Vec::new();
        for (index, key) in refused {
            let trial = self.start_trial(index, key, true);
            if !matches!(
                nodes[index].health(runtime.now()),
                Some((NodeState::Down { .. }, _))
            ) {
                awaited.push(trial);
            }
        }
        join_all(awaited).await;
    }

    /// Starts a trial in a task, and returns a future that waits for it for one operation timeout. If its two round trips take
    /// longer, the next report of the health has its result.
    fn start_trial(
        &self,
        node: usize,
        resource: Arc<str>,
        was_refused: bool,
    ) -> impl Future<Output = ()> {
        let (this, deadline, (running, ended)) =
            (self.clone(), self.deadline(), oneshot::channel::<()>());
        // Without a runtime there is no health to report.
        let _ = fork::spawn(&self.context.runtime, async move {
            this.trial(node, &resource, was_refused, deadline).await;
            drop(running);
        });
        async move {
            if timeout::timeout_at(&self.context.runtime, deadline, ended)
                .await
                .is_none()
            {
                self.context.nodes[node].handle_timeout();
            }
        }
    }

    /// Makes a trial, and records its replies. Returns `None` if the node is not Redis, or does not reply in time.
    async fn trial(
        &self,
        index: usize,
        resource: &Arc<str>,
        was_refused: bool,
        deadline: Instant,
    ) -> Option<()> {
        let Context {
            runtime,
            nodes,
            refusals,
            leases,
            ..
        } = &*self.context;
        let node = nodes
            .get(index)
            .filter(|node| node.abilities().supports_trials && !leases.is_closed())?;
        let mut token = [0; Token::LEN];
        runtime.fill_with_random(&mut token).ok()?;
        let intent = Intent::SetNxPx {
            token: Token::from_bytes(token),
            ttl: Ttl::from_millis(1)?,
        };
        let key = trial_key(resource).into();
        let set = Request::from(Command {
            id: CommandId::new(0),
            node: NodeId::new(0),
            deadline,
            key,
            intent,
        });
        let record = |asked, reply: &_| {
            if was_refused {
                refusals.on_retrial(runtime.now(), index, resource, asked, reply);
            } else {
                refusals.on_reply(runtime.now(), index, resource, asked, reply);
            }
        };
        let key = match self.send(node, &set).await? {
            Ok(Reply::Error(error)) if error.to_cause().problem() == Problem::ForbiddenKey => {
                Arc::clone(resource)
            }
            reply => {
                record(Asked::Set, &reply);
                if !matches!(reply, Ok(Reply::Ok | Reply::Nil)) {
                    return Some(());
                }
                Arc::clone(&set.key)
            }
        };
        // In the role of a release it would be repeated until it succeeds.
        let script = Request {
            role: Role::Extend,
            description: &TRIAL,
            key,
            deadline: self.deadline(),
            ..set
        };
        record(Asked::Trial, &self.send(node, &script).await?);
        Some(())
    }
}

/// Returns the key of a trial. It begins with the resource, so the same access rules cover it. On a Cluster it has the slot
/// of the resource, unless that has braces that are no tag.
fn trial_key(resource: &str) -> String {
    let tag = if resource.contains(['{', '}']) {
        "probe"
    } else {
        resource
    };
    format!("{resource}:redlock-probe:{{{tag}}}")
}
