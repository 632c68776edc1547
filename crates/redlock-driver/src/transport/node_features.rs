//! What a node offers beyond the commands of a lease.

use std::time::Duration;

/// The features of a node that do not change. See [`Transport`](super::Transport) for what they mean.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct NodeFeatures {
    pub(crate) supports_extras: bool,
    /// Whether the node can take over a lease and raise a counter. A `Transport` cannot.
    pub(crate) supports_overrides: bool,
    pub(crate) always_fences: bool,
    pub(crate) min_ttl: Duration,
}

impl NodeFeatures {
    /// The features of a Redis server.
    pub(crate) const REDIS: Self = Self {
        supports_extras: true,
        supports_overrides: true,
        always_fences: false,
        min_ttl: Duration::ZERO,
    };
}
