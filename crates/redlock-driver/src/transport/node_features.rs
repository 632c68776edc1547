//! What a node offers beyond the commands of a lease.

use std::time::Duration;

use redlock_core::ConfigError;

/// The features of a node that do not change. See [`Transport`](super::Transport) for what they mean.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct NodeFeatures {
    pub(crate) supports_extras: bool,
    pub(crate) supports_several_resources: bool,
    /// Whether the node can take over a lease and raise a counter. A `Transport` cannot.
    pub(crate) supports_overrides: bool,
    pub(crate) supports_holders: bool,
    /// Whether the connections are the driver's own, which never repeat an acquire that may have been executed.
    pub(crate) is_managed: bool,
    pub(crate) always_fences: bool,
    pub(crate) refuses_fencing_by_clock: bool,
    pub(crate) min_ttl: Duration,
}

impl NodeFeatures {
    /// The features of a Redis server.
    pub(crate) const REDIS: Self = Self {
        supports_extras: true,
        supports_several_resources: true,
        supports_holders: true,
        supports_overrides: true,
        is_managed: true,
        always_fences: false,
        refuses_fencing_by_clock: false,
        min_ttl: Duration::ZERO,
    };

    /// Fails unless the node stores labels and reads keys.
    pub(crate) fn require_holders(self, feature: &'static str) -> Result<(), ConfigError> {
        let reason = "it needs Redis or etcd, and a node is a transport of your own";
        self.supports_holders.then_some(()).ok_or(ConfigError::Unsupported { feature, reason })
    }
}
