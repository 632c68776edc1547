//! The settings of a node's machine.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use crate::request::HealthTracker;

/// The settings of a machine that opens its own connections.
#[derive(Default)]
pub(crate) struct MachineOptions {
    pub(crate) server: ServerKind,
    pub(crate) is_tls: bool,
    /// For how long after its restart the server gets no acquires.
    pub(crate) restart_guard: Option<Duration>,
    /// How many replicas must confirm a write.
    pub(crate) replicas: u32,
    /// Gets what replies and failures say about the server.
    pub(crate) health: Arc<HealthTracker>,
}

/// The deployment that the server of a node belongs to.
#[derive(Default)]
pub(crate) enum ServerKind {
    #[default]
    Standalone,
    /// The primary that sentinels name.
    Sentinel,
    /// One primary of a cluster.
    Shard {
        /// The id of the last request to any primary of that cluster.
        last_id: Arc<AtomicU64>,
    },
}
