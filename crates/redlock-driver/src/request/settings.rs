//! The settings of a manager that its nodes apply.

use std::time::Duration;

use redlock_core::{Config, ConfigError};

/// The settings of a node. Each layer passes them on as a whole, and reads those that it applies.
///
/// Managers share the connections to an address only if they have the settings of the default
/// `Config`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct NodeSettings {
    /// Whether a server that has just started gets the short guard, in which keys are restored.
    pub(crate) restores_leases: bool,
    /// The long guard: for how long after its restart the server gets no acquires.
    pub(crate) restart_guard: Option<Duration>,
    /// How many replicas must confirm a write.
    pub(crate) replicas: u32,
    /// Whether one replica confirms a write, while the server has one online.
    pub(crate) follows_replicas: bool,
    /// Whether a server that is evicting keys grants nothing.
    pub(crate) refuses_eviction: bool,
    /// Whether the node has only the trial leases of `verify`. It asks for the short guard, and
    /// does not wait for it.
    pub(crate) is_for_trials: bool,
}

impl NodeSettings {
    /// The settings for a connection of the user, which may lead to several servers.
    pub(crate) const UNPROTECTED: Self = Self {
        restores_leases: false,
        restart_guard: None,
        replicas: 0,
        follows_replicas: false,
        refuses_eviction: false,
        is_for_trials: false,
    };

    /// Returns whether the user has turned all protections off.
    pub(crate) fn is_unprotected(&self) -> bool {
        let of_leases = Self {
            is_for_trials: false,
            ..*self
        };
        of_leases == Self::UNPROTECTED
    }

    /// Returns whether calls wait for the short guard, and leases hear of a restart.
    pub(crate) const fn applies_short_guard(&self) -> bool {
        self.restores_leases && !self.is_for_trials
    }

    /// Refuses the settings of a lock or a queue if they differ from those of its manager, whose
    /// nodes would ignore them.
    pub(crate) fn require_same(own: &Config, manager: &Config) -> Result<(), ConfigError> {
        // Without `..`, so that the compiler asks for a check of each new setting.
        let Self {
            restores_leases,
            restart_guard,
            replicas,
            // A lock with `replicas(0)` asks for no number of replicas, as the default does.
            follows_replicas: _,
            refuses_eviction,
            is_for_trials: _,
        } = Self::from(own);
        let manager = Self::from(manager);

        if restores_leases != manager.restores_leases || restart_guard != manager.restart_guard {
            let field = "restart_guard";
            return Err(ConfigError::PerManager { field });
        }
        if replicas != manager.replicas {
            return Err(ConfigError::PerManager { field: "replicas" });
        }
        // Settings that do not name it take it from the manager.
        if !refuses_eviction && manager.refuses_eviction {
            let field = "allow_eviction";
            return Err(ConfigError::PerManager { field });
        }
        Ok(())
    }
}

impl Default for NodeSettings {
    fn default() -> Self {
        Self::from(&Config::default())
    }
}

impl From<&Config> for NodeSettings {
    fn from(config: &Config) -> Self {
        Self {
            restores_leases: config.restores_leases(),
            restart_guard: config.restart_guard(),
            replicas: config.replicas(),
            follows_replicas: config.follows_replicas(),
            refuses_eviction: !config.allow_eviction(),
            is_for_trials: false,
        }
    }
}
