//! The settings of a manager that its nodes apply.

use std::time::Duration;

use redlock_core::Config;

/// The settings of a node. Each layer passes them on as a whole, and reads those that it applies.
///
/// Managers share the connections to an address only if they have the default.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct NodeSettings {
    /// For how long after its restart the server gets no acquires.
    pub(crate) restart_guard: Option<Duration>,
    /// How many replicas must confirm a write.
    pub(crate) replicas: u32,
}

impl From<&Config> for NodeSettings {
    fn from(config: &Config) -> Self {
        Self {
            restart_guard: config.restart_guard(),
            replicas: config.replicas(),
        }
    }
}
