//! Finds out whether nodes grant and release leases.
//!
//! That takes a *trial* of two requests: the `SET` of an acquire, on a key that no lease has, and a
//! script that sets and deletes that key. If the user has no permission for the key, the script
//! uses the resource itself.

use std::sync::Arc;

use futures_channel::oneshot;
use futures_util::future::{join, join_all, join3};
use redlock_core::{
    Cause, CauseKind, Command, CommandId, Fault, Instant, Intent, NodeId, Problem, Reply, Token,
    Ttl,
};

use super::reader::{HolderReader, HolderResult};
use crate::lease::{Asked, Context};
use crate::node::send_until_deadline;
use crate::request::description::TRIAL;
use crate::request::{Request, Role, key_beside};
use crate::runtime::{Runtime, fork, timeout};

/// One trial at one node.
struct NodeTrial {
    node: usize,
    resource: Arc<str>,
    purpose: Purpose,
}

#[derive(Clone, Copy)]
enum Purpose {
    /// The caller has named the resource, and the node is down unless the trial succeeds.
    Probe,
    /// The node has refused the resource, and the trial shows whether that is over.
    Retry,
}

impl<R: Runtime> HolderReader<R> {
    /// Reads the key and makes a trial at each node, and waits for all of them.
    pub(crate) async fn probe(&self) {
        let nodes = &self.context.nodes;

        // Keys that a node has refused earlier get trials too, because they may be on another
        // shard, or have other access rules. `open` lists them with their nodes. This key gets its
        // trial below in any case.
        let mut refused = self.context.refusals.open();
        refused.retain(|(_, key)| *key != self.key);

        // The read tests what the trials miss: etcd, which has no trials, and the other shards of a
        // cluster that are down, to which the cluster passes a read on.
        let read = Request::read(Arc::clone(&self.key), self.deadline());
        let reads = nodes.iter().map(|node| self.read_at(node, &read));

        let trials = (0..nodes.len()).map(|node| {
            self.start_trial(NodeTrial {
                node,
                resource: Arc::clone(&self.key),
                purpose: Purpose::Probe,
            })
        });
        join3(join_all(trials), join_all(reads), self.retry(refused)).await;
    }

    /// Does what [`read`](Self::read) does, and makes a trial at the nodes that refuse leases. A
    /// service that reports an outage may get no more requests. If its health check only reads, it
    /// would never learn that the outage is over.
    pub(crate) async fn read_and_retry(self) -> HolderResult {
        let retry = self.retry(self.context.refusals.open());
        let ((), holder) = join(retry, self.read()).await;
        holder
    }

    /// Makes a trial for each of these nodes and refused keys. Waits only for nodes that reply.
    async fn retry(&self, refused: Vec<(usize, Arc<str>)>) {
        let Context { runtime, nodes, .. } = &*self.context;
        let mut awaited = Vec::new();
        for (index, key) in refused {
            let trial = self.start_trial(NodeTrial {
                node: index,
                resource: key,
                purpose: Purpose::Retry,
            });

            let is_down = nodes[index].outage(runtime.now()).is_some();
            if !is_down {
                awaited.push(trial);
            }
        }

        join_all(awaited).await;
    }

    /// Starts a trial in a task, and returns a future that waits for it for one operation timeout.
    /// If its two round trips take longer, the next report of the health has the second result.
    fn start_trial(&self, trial: NodeTrial) -> impl Future<Output = ()> {
        let runtime = &self.context.runtime;
        let node = &self.context.nodes[trial.node];
        let deadline = self.deadline();
        // Nothing is sent on these channels. The task drops each sender when its step has ended.
        let (set_running, set_ended) = oneshot::channel::<()>();
        let (script_running, script_ended) = oneshot::channel::<()>();

        let this = self.clone();
        // Without a runtime there is no health to report.
        let _ = fork::spawn(runtime, async move {
            let script = this.try_set(&trial, deadline).await;
            drop(set_running);

            if let Some(script) = script {
                let reply = this.send_for(&trial, &script).await;
                this.record(&trial, Asked::Trial, &reply);
            }
            drop(script_running);
        });

        async move {
            // The `SET` ends by the deadline. A second timer could fire before that is recorded.
            let _ = set_ended.await;

            let ended = timeout::timeout_at(runtime, deadline, script_ended).await;
            // This lets the node note the missing reply before the caller reads its health.
            if ended.is_none() {
                node.handle_timeout();
            }
        }
    }

    /// Sends the `SET` of a trial, and records its reply. Returns the script if the trial goes on.
    async fn try_set(&self, trial: &NodeTrial, deadline: Instant) -> Option<Request> {
        let context = &self.context;
        if !context.nodes[trial.node].abilities().acts_like_redis || context.leases.is_closed() {
            return None;
        }

        let mut token = [0; Token::LEN];
        if let Err(error) = context.runtime.fill_with_random(&mut token) {
            let cause = Cause::described(CauseKind::Unreachable, error.to_string());
            self.record(trial, Asked::Set, &Err(Fault::NotExecuted(cause)));
            return None;
        }

        // No state machine awaits the reply, so the ids are placeholders. With the shortest ttl,
        // the key needs no release.
        let mut set = Request::from(Command {
            id: CommandId::new(0),
            node: NodeId::new(0),
            deadline,
            key: key_beside(&trial.resource, "probe").into(),
            intent: Intent::SetNxPx {
                token: Token::from_bytes(token),
                ttl: Ttl::from_millis(1)?,
            },
        });
        set.is_trial = true;

        // If the user has no permission for the key of the trial, that says nothing about leases.
        // So it is not recorded, and the script tries the resource itself.
        let key = match self.send_for(trial, &set).await {
            Ok(Reply::Error(error)) if error.to_cause().problem() == Problem::ForbiddenKey => {
                Arc::clone(&trial.resource)
            }
            reply => {
                self.record(trial, Asked::Set, &reply);
                if !matches!(reply, Ok(Reply::Ok | Reply::Nil)) {
                    return None;
                }
                Arc::clone(&set.key)
            }
        };

        Some(Request {
            // In the role of a release it would be repeated until it succeeds.
            role: Role::Extend,
            description: &TRIAL,
            key,
            deadline: self.deadline(),
            ..set
        })
    }

    /// Sends a request of a trial, and waits for the reply until its deadline.
    async fn send_for(&self, trial: &NodeTrial, request: &Request) -> Result<Reply, Fault> {
        let node = &self.context.nodes[trial.node];
        let mut reply = send_until_deadline(&self.context.runtime, node, request).await;

        // If a connection turns out to be dead, an acquire is repeated too, with a new token.
        if matches!(&reply, Err(fault) if fault.cause().kind() == CauseKind::Stale) {
            let repetition = Request {
                token: request.token.map(|token| token.for_attempt(1)),
                ..request.clone()
            };
            reply = send_until_deadline(&self.context.runtime, node, &repetition).await;
        }

        reply
    }

    fn record(&self, trial: &NodeTrial, asked: Asked, reply: &Result<Reply, Fault>) {
        let now = self.context.runtime.now();
        let refusals = &self.context.refusals;
        match trial.purpose {
            Purpose::Probe => refusals.on_trial(now, trial.node, &trial.resource, asked, reply),
            Purpose::Retry => refusals.on_retrial(now, trial.node, &trial.resource, asked, reply),
        }
    }
}
