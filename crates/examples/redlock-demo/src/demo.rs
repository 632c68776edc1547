//! The managers and key names that all steps share.

use std::hash::{BuildHasher as _, RandomState};

use redlock_tokio::{Lock, Manager};

use crate::nodes::Nodes;
use crate::settings::Failure;

/// The state that all steps share.
pub(crate) struct Demo {
    pub(crate) nodes: Nodes,
    /// Manages leases on all nodes.
    pub(crate) manager: Manager,
    /// A random part of each key name, so that demos on the same servers do not use each other's keys.
    run_id: String,
}

/// The key names: one resource for each step that needs one, and the counter for fencing tokens.
const KEYS: [&str; 6] = [
    "counter",
    "renewal",
    "expiry",
    "quorum",
    "guarded",
    "guarded-fence",
];

impl Demo {
    pub(crate) fn new(nodes: Nodes) -> Result<Self, Failure> {
        let run_id = format!("{:016x}", RandomState::new().hash_one("demo"));
        Ok(Self {
            manager: nodes.manager()?,
            run_id,
            nodes,
        })
    }

    /// Acquires and releases a lease, so that an unreachable server is reported before the first step.
    pub(crate) async fn check_nodes(&self) -> Result<(), Failure> {
        Ok(self.lock("counter").acquire().await?.release().await?)
    }

    pub(crate) fn lock(&self, resource: &str) -> Lock {
        self.manager.lock(self.key(resource))
    }

    pub(crate) fn key(&self, resource: &str) -> String {
        format!("redlock-demo:{{{}}}:{resource}", self.run_id)
    }

    /// Closes the managers and deletes all keys of this run.
    pub(crate) async fn clean_up(&self) {
        self.manager.close().await;
        let keys: Vec<String> = KEYS.iter().map(|resource| self.key(resource)).collect();
        self.nodes.delete(&keys).await;
    }
}
