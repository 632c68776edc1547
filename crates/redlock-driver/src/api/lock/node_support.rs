//! Says which features of a lock all nodes of a manager support.

use std::sync::Arc;

use redlock_core::ConfigError;

use crate::node::Node;

/// What the nodes of a manager can do together.
pub(crate) struct NodeSupport {
    nodes: Arc<[Node]>,
    always_fences: bool,
}

impl NodeSupport {
    pub(super) fn new(nodes: Arc<[Node]>) -> Self {
        let always_fences = matches!(&*nodes, [node] if node.abilities().always_fences);
        Self {
            nodes,
            always_fences,
        }
    }

    pub(crate) fn is_cluster(&self) -> bool {
        self.nodes.iter().any(Node::is_cluster)
    }

    pub(crate) fn has_sentinels(&self) -> bool {
        self.nodes.iter().any(Node::has_sentinels)
    }

    /// Whether all nodes get the numbers that fenced acquires propose.
    pub(crate) fn supports_extras(&self) -> bool {
        self.nodes.iter().all(Node::supports_extras)
    }

    /// Whether all nodes can lock several resources in one step.
    pub(crate) fn supports_several_resources(&self) -> bool {
        self.nodes
            .iter()
            .all(|node| node.abilities().supports_several_resources)
    }

    /// Whether a node refuses fencing tokens that follow the clock.
    pub(crate) fn refuses_fencing_by_clock(&self) -> bool {
        self.nodes.iter().any(|node| node.abilities().is_etcd)
    }

    /// Fails unless all nodes can run the scripts of this feature.
    pub(crate) fn require_redis(&self, feature: &'static str) -> Result<(), ConfigError> {
        let nodes = &self.nodes;
        if nodes.iter().all(|node| node.abilities().acts_like_redis) {
            return Ok(());
        }

        let reason = "it needs Redis, and a node is etcd or a transport of your own";
        Err(ConfigError::Unsupported { feature, reason })
    }

    /// Fails unless all nodes store labels.
    pub(crate) fn require_labels(&self) -> Result<(), ConfigError> {
        self.nodes
            .iter()
            .try_for_each(|node| node.abilities().require_holders("label"))
    }

    /// Whether each lease has a fencing token, although its user names no counter.
    pub(crate) const fn always_fences(&self) -> bool {
        self.always_fences
    }
}
