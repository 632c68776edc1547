//! What a manager knows of its nodes.

use std::iter;
use std::sync::Arc;

use redlock_core::Cause;

use crate::manager::Manager;
use crate::runtime::Runtime;
use crate::transport::NodeState;

impl<R: Runtime> Manager<R> {
    /// Returns the state of each node, as the last requests have shown it. Does no I/O, and does not wait.
    ///
    /// A manager sends nothing by itself, so the states of an idle one are old. A probe calls [`holder`](Self::holder)
    /// first, which costs one `GET` at each node, on the connections that leases use:
    ///
    /// ```
    /// # use redlock_driver::{Manager, Runtime};
    /// async fn is_ready<R: Runtime>(manager: &Manager<R>) -> bool {
    ///     // Any key that the user may read will do. A failure shows in the states.
    ///     let _ = manager.holder("lock:health").await;
    ///     manager.health().is_usable()
    /// }
    /// ```
    ///
    /// `holder` returns when a majority has replied. A silent node among the others is down one operation timeout later.
    /// On a Redis Cluster it asks the shard of its key, and the shards that are down. On etcd each error counts as down, so
    /// the user must be allowed to read that key. A [`Transport`](crate::Transport) of your own has no `holder`: probe it with
    /// `try_acquire` on a resource of its own.
    #[must_use]
    pub fn health(&self) -> Health {
        let now = self.runtime().now();
        let states: Option<Vec<_>> = self.nodes().iter().map(|node| node.health(now)).collect();
        let states = states.filter(|_| !self.is_closed());
        let is_open = states.is_some();
        let states = states.into_iter().flatten().chain(iter::repeat((NodeState::Unused, None)));
        let nodes = self.nodes().iter().zip(states).map(|(node, (state, primary))| NodeHealth {
            name: Arc::clone(node.name()),
            state,
            primary,
            missing_sentinels: node.missing_sentinels().filter(|_| is_open),
        });
        Health { nodes: nodes.collect(), is_open }
    }
}

/// The states of the nodes of a manager at one moment. Returned by [`Manager::health`].
#[derive(Clone, Debug)]
pub struct Health {
    nodes: Vec<NodeHealth>,
    is_open: bool,
}

impl Health {
    /// Returns whether a majority of the nodes is not down. A node that is unused counts, because the next request tries it.
    ///
    /// False if the manager is closed, and in a forked child of the process that has used it. All nodes are unused then.
    #[must_use]
    pub fn is_usable(&self) -> bool {
        let down = self.nodes.iter().filter(|node| matches!(node.state, NodeState::Down { .. })).count();
        self.is_open && 2 * down < self.nodes.len()
    }

    /// Returns the nodes, in the order in which the manager was given them.
    #[must_use]
    pub fn nodes(&self) -> &[NodeHealth] {
        &self.nodes
    }
}

/// One node in a [`Health`].
#[derive(Clone, Debug)]
pub struct NodeHealth {
    name: Arc<str>,
    state: NodeState,
    primary: Option<Arc<str>>,
    missing_sentinels: Option<Cause>,
}

impl NodeHealth {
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

    /// Returns the primary that the sentinels have named last, as `host:port`. `None` before they have named one, and for
    /// a node without sentinels.
    #[must_use]
    pub fn primary(&self) -> Option<&str> {
        self.primary.as_deref()
    }

    /// Returns which sentinels of the node cannot be asked, and why. `None` if all can, and for a node without sentinels.
    ///
    /// The node goes on granting leases. But if such a sentinel leads a planned failover, there can be two holders.
    #[must_use]
    pub const fn missing_sentinels(&self) -> Option<&Cause> {
        self.missing_sentinels.as_ref()
    }
}
