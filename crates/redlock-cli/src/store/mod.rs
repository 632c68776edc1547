//! Reads, lists and deletes the keys of locks directly at the nodes, without a lease.

#[cfg(feature = "etcd")]
mod etcd;
mod key;
mod node;
mod redis;
mod replies;
mod status;
mod writes;

use std::time::Duration;

use futures_util::future::join_all;
use redlock_core::server_at;
use redlock_tokio::{Cause, CauseKind, Manager};

pub(crate) use self::key::{Expiry, Key, Value};
pub(crate) use self::node::NodeStore;
pub(crate) use self::status::{Status, Verdict};
use crate::exit::{Code, Failure};
use crate::nodes::{Advice, Target};

/// The keys at all nodes. Connects at the first use, and keeps the connections.
#[derive(Clone)]
pub(crate) struct Store {
    pub(crate) nodes: Vec<NodeStore>,
    pub(crate) advice: Advice,
}

/// The reply of one node, or the reason why there is none.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct NodeReply<T> {
    pub(crate) node: String,
    pub(crate) reply: Result<T, Cause>,
}

impl<T> NodeReply<T> {
    pub(crate) fn new(node: &NodeStore, reply: Result<T, Cause>) -> Self {
        let node = node.name().to_owned();
        Self { node, reply }
    }
}

impl Store {
    /// Creates a store that waits up to `timeout` for each reply.
    pub(crate) fn new(target: &Target, timeout: Duration) -> Result<Self, Failure> {
        Ok(Self {
            nodes: NodeStore::all(&target.servers, timeout)?,
            advice: target.advice.clone(),
        })
    }

    pub(crate) fn set_timeout(&mut self, timeout: Duration) {
        for node in &mut self.nodes {
            node.set_timeout(timeout);
        }
    }

    /// Reads the key of a resource at all nodes.
    pub(crate) async fn status(&mut self, resource: &str) -> Status {
        let nodes = self
            .each(async |node| Ok(node.read(&[resource]).await?.pop().flatten()))
            .await;
        Status::new(resource, nodes)
    }

    /// Does what [`status`](Self::status) does. If the resource is free, it also asks which nodes are
    /// evicting keys, because those grant no lease.
    pub(crate) async fn status_with_eviction(&mut self, resource: &str) -> Status {
        let mut status = self.status(resource).await;
        if status.verdict() != Verdict::Free {
            return status;
        }

        let ask = async |(node, read): (&mut NodeStore, &NodeReply<_>)| {
            // A node without a reply would only delay the result again.
            let is_evicting = read.reply.is_ok() && node.is_evicting(resource).await;
            is_evicting.then(|| read.node.clone())
        };
        let names = join_all(self.nodes.iter_mut().zip(&status.nodes).map(ask)).await;

        status.evicting = names.into_iter().flatten().collect();
        status
    }

    /// Reads the key of a resource on the connections of `manager`, so that a program that waits
    /// for the lease needs no further one. `manager` must have the same nodes in the same order.
    /// For etcd, this is [`status`](Self::status).
    pub(crate) async fn status_through(&mut self, manager: &Manager, resource: &str) -> Status {
        let has_etcd = self.nodes.iter().any(|node| node.redis().is_err());
        if has_etcd {
            return self.status(resource).await;
        }

        let replies = self.nodes.iter().zip(manager.read_key(resource).await);
        let nodes =
            replies.map(|(node, (value, ttl))| NodeReply::new(node, replies::key(value, ttl)));
        Status::new(resource, nodes.collect())
    }

    /// Deletes the key of a resource where it has this value. Each reply says whether it had.
    pub(crate) async fn delete(&mut self, resource: &str, value: &[u8]) -> Vec<NodeReply<bool>> {
        self.each(async |node| node.delete(resource, value).await)
            .await
    }

    /// Does something at all nodes at the same time.
    pub(crate) async fn each<T>(
        &mut self,
        action: impl AsyncFn(&mut NodeStore) -> Result<T, Cause>,
    ) -> Vec<NodeReply<T>> {
        let ask = async |node: &mut NodeStore| {
            let reply = action(node).await;
            NodeReply::new(node, reply)
        };
        join_all(self.nodes.iter_mut().map(ask)).await
    }

    pub(crate) const fn majority(&self) -> usize {
        self.nodes.len() / 2 + 1
    }

    /// Returns what to do about the nodes that have failed.
    pub(crate) fn remedy<T>(&self, replies: &[NodeReply<T>]) -> Option<String> {
        let mut causes = replies.iter().filter_map(|node| node.reply.as_ref().err());
        if causes.clone().any(|cause| cause.code() == Some("NOPERM")) {
            return Some(
                "grant the Redis user the ACL permissions that \
                 docs/cli.md#which-acl-permissions-does-the-cli-need lists"
                    .to_owned(),
            );
        }
        causes.find_map(|cause| self.advice.remedy(cause))
    }

    /// Creates the error for too few replies: the `outcome`, the nodes that have failed, and what
    /// to do.
    pub(crate) fn failure<T>(&self, outcome: &str, replies: &[NodeReply<T>]) -> Failure {
        let mut parts = Vec::new();
        for node in replies {
            if let Err(cause) = &node.reply {
                parts.push(format!("{}: {}", server_at(&node.node), reason(cause)));
            }
        }
        parts.extend(self.remedy(replies));

        Failure::new(
            Code::UNREACHABLE,
            format!("{outcome}: {}", parts.join("; ")),
        )
    }
}

/// Returns the number of nodes that have replied.
pub(crate) fn count_replies<T>(replies: &[NodeReply<T>]) -> usize {
    replies.iter().filter(|node| node.reply.is_ok()).count()
}

/// Describes why a node has failed, in few words.
pub(crate) fn reason(cause: &Cause) -> String {
    if cause.kind() == CauseKind::Disconnected {
        cause.to_string()
    } else {
        cause.brief()
    }
}
