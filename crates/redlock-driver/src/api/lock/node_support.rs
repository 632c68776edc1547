//! Says which features of a lock all nodes of a manager support.

use redlock_core::{ConfigError, Store};

use super::acquire::Acquirer;
use crate::node::{Node, store_of};
use crate::runtime::Runtime;

impl<R: Runtime> Acquirer<R> {
    pub(crate) fn is_cluster(&self) -> bool {
        self.context().nodes.iter().any(Node::is_cluster)
    }

    pub(crate) fn has_sentinels(&self) -> bool {
        self.context().nodes.iter().any(Node::has_sentinels)
    }

    /// Whether a node refuses fencing tokens that follow the clock.
    pub(crate) fn refuses_fencing_by_clock(&self) -> bool {
        store_of(&self.context().nodes) == Store::Etcd
    }

    /// Fails unless all nodes can run the scripts of this feature.
    pub(crate) fn require_redis(&self, feature: &'static str) -> Result<(), ConfigError> {
        let nodes = &self.context().nodes;
        if nodes.iter().all(|node| node.abilities().acts_like_redis) {
            return Ok(());
        }

        let reason = "it needs Redis, and a node is etcd or a transport of your own";
        Err(ConfigError::Unsupported { feature, reason })
    }

    /// Fails unless all nodes store labels.
    pub(crate) fn require_labels(&self) -> Result<(), ConfigError> {
        let mut nodes = self.context().nodes.iter();
        nodes.try_for_each(|node| node.abilities().require_holders("label"))
    }
}
