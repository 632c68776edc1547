//! The settings of a manager that its nodes apply.

use std::time::Duration;

use redlock_core::{Config, ConfigError};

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

impl NodeSettings {
    /// Refuses the settings of a lock or a queue if they differ from those of its manager, whose
    /// nodes would ignore them.
    pub(crate) fn require_same(own: &Config, manager: &Config) -> Result<(), ConfigError> {
        // Without `..`, so that the compiler asks for a check of each new setting.
        let Self {
            restart_guard,
            replicas,
        } = Self::from(own);
        let manager = Self::from(manager);

        if restart_guard != manager.restart_guard {
            let field = "restart_guard";
            return Err(ConfigError::PerManager { field });
        }
        if replicas != manager.replicas {
            return Err(ConfigError::PerManager { field: "replicas" });
        }
        Ok(())
    }
}

impl From<&Config> for NodeSettings {
    fn from(config: &Config) -> Self {
        Self {
            restart_guard: config.restart_guard(),
            replicas: config.replicas(),
        }
    }
}
