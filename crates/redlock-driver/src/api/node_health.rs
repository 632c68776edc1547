//! What a manager knows of its nodes.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use redlock_core::{Cause, Error, Instant, printable};

use crate::api::holder::HolderReader;
use crate::api::manager::Manager;
use crate::node::Node;
use crate::request::{NodeState, Protections, ReplyTime};
use crate::runtime::Runtime;

impl<R: Runtime> Manager<R> {
    /// Returns the state of each node, as the last requests have shown it. Does no I/O, and does
    /// not wait.
    ///
    /// An idle manager does not test its nodes, so their states are old. A health check calls
    /// [`probe`](Self::probe) instead.
    #[must_use]
    pub fn health(&self) -> Health {
        let now = self.runtime().now();
        let nodes: Option<Vec<_>> = (0..self.nodes().len())
            .map(|index| self.node_health(index, now))
            .collect();

        match nodes {
            Some(nodes) if !self.is_closed() => Health {
                nodes,
                is_open: true,
            },
            // The manager is closed, or this is a forked child.
            _ => Health {
                nodes: self.nodes().iter().map(NodeHealth::unused).collect(),
                is_open: false,
            },
        }
    }

    /// Returns the health of the node with this index, or `None` in a forked child.
    fn node_health(&self, index: usize, now: Instant) -> Option<NodeHealth> {
        let node = &self.nodes()[index];
        let (mut state, primary) = node.health(now)?;

        // A node that replies may still refuse leases.
        if !matches!(state, NodeState::Down { .. })
            && let Some(refusing) = self.context().refusals.state(now, index)
        {
            state = refusing;
        }

        Some(NodeHealth {
            name: Arc::clone(node.name()),
            state,
            reply_time: node.reply_time().map(ReplyTime::duration),
            primary,
            missing_sentinels: node.missing_sentinels(),
            protections: node.protections(),
        })
    }

    /// Asks each node whether it would grant and release a lease, and then returns
    /// [`health`](Self::health). Takes at most one operation timeout.
    ///
    /// ```
    /// # use redlock_driver::{Manager, Runtime};
    /// # async fn example<R: Runtime>(manager: &Manager<R>) {
    /// let is_ready = manager.probe("lock:health").await.is_ok_and(|health| health.is_usable());
    /// # }
    /// ```
    ///
    /// `resource` is any name that the user may lock. It is not locked: each node gets a `GET` of
    /// it, a `SET` of a longer name that expires after a millisecond, and a script that sets and
    /// deletes that name. If the user has no permission for the longer name, the script uses
    /// `resource`, in one atomic step. They use the connections of the leases, and do not count in
    /// [`stats`](Self::stats).
    ///
    /// A node is down unless these writes succeed, also if the user may not lock `resource`. If the
    /// reply to the script comes after the timeout, only later reports have its result.
    ///
    /// On a Redis Cluster it asks the shard of `resource`, and the shards that are down. On etcd it
    /// only reads, and each error counts as down.
    ///
    /// # Cancel safety
    /// The future may be dropped at any point.
    ///
    /// # Errors
    /// A failure of a node is no error, and shows in its state.
    /// - [`Error::Config`] for a resource that is empty or has more than 256 KiB, and for a
    ///   [`Transport`](crate::Transport) of your own. Probe that with `try_acquire` on a resource
    ///   of its own.
    /// - [`Error::NoRuntime`] if no async runtime runs here.
    pub async fn probe(&self, resource: impl AsRef<str>) -> Result<Health, Error> {
        let probe = async |reader: HolderReader<R>| {
            reader.probe().await;
            Ok(None)
        };
        let reader = self.holder_reader(resource.as_ref().into());
        reader.in_task(probe).await?;
        Ok(self.health())
    }
}

/// The states of the nodes of a manager at one moment. Returned by [`Manager::health`].
#[derive(Clone, Debug)]
pub struct Health {
    nodes: Vec<NodeHealth>,
    is_open: bool,
}

impl Health {
    /// Returns whether a majority of the nodes is not down, and so grants leases. A node that is
    /// unused counts, because the next request tries it.
    ///
    /// False if the manager is closed, and in a forked child of the process that has used it. All
    /// nodes are unused then.
    #[must_use]
    pub fn is_usable(&self) -> bool {
        let down = self
            .nodes
            .iter()
            .filter(|node| matches!(node.state, NodeState::Down { .. }))
            .count();
        self.is_open && 2 * down < self.nodes.len()
    }

    /// Returns the nodes, in the order in which the manager was given them.
    #[must_use]
    pub fn nodes(&self) -> &[NodeHealth] {
        &self.nodes
    }
}

/// Shows one line: `usable` or `not usable`, and then each node that is down, with its cause.
impl fmt::Display for Health {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match (self.is_usable(), self.is_open) {
            (true, _) => "usable",
            (false, true) => "not usable",
            (false, false) => "not usable: the manager is closed",
        })?;

        for NodeHealth { name, state, .. } in &self.nodes {
            if let NodeState::Down { duration, cause } = state {
                write!(
                    f,
                    "; {} is down for {} s: {cause}",
                    printable(name),
                    duration.as_secs()
                )?;
            }
        }

        Ok(())
    }
}

/// One node in a [`Health`].
#[derive(Clone, Debug)]
pub struct NodeHealth {
    name: Arc<str>,
    state: NodeState,
    reply_time: Option<Duration>,
    primary: Option<Arc<str>>,
    missing_sentinels: Option<Cause>,
    protections: Protections,
}

impl NodeHealth {
    fn unused(node: &Node) -> Self {
        Self {
            name: Arc::clone(node.name()),
            state: NodeState::Unused,
            reply_time: None,
            primary: None,
            missing_sentinels: None,
            protections: Protections::default(),
        }
    }

    /// Returns the name of the node, as in errors and logs. It has no credentials.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns what the last requests to the node have shown.
    #[must_use]
    pub const fn state(&self) -> &NodeState {
        &self.state
    }

    /// Returns how long the node takes to reply, or `None` before its first reply. For a Redis
    /// Cluster it is the time of the slowest shard in use.
    ///
    /// This is the quickest of its recent replies, so a short stall does not show. It falls with the
    /// next quick reply, and rises once all replies have been slower for about a second. A node that
    /// does not reply keeps its last time.
    #[must_use]
    pub const fn reply_time(&self) -> Option<Duration> {
        self.reply_time
    }

    /// Returns which protections are in force against a restart, a failover and eviction, and why
    /// one is not. A node grants leases also without them, so they do not change its state.
    #[must_use]
    pub const fn protections(&self) -> &Protections {
        &self.protections
    }

    /// Returns the primary that the sentinels have named last, as `host:port`. `None` before they
    /// have named one, and for a node without sentinels.
    #[must_use]
    pub fn primary(&self) -> Option<&str> {
        self.primary.as_deref()
    }

    /// Returns which sentinels of the node cannot be asked, and why. `None` if all can, and for a
    /// node without sentinels.
    ///
    /// The node goes on granting leases. But if such a sentinel leads a planned failover, there can
    /// be two holders.
    #[must_use]
    pub const fn missing_sentinels(&self) -> Option<&Cause> {
        self.missing_sentinels.as_ref()
    }
}
