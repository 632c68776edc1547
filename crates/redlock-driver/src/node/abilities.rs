//! States what each kind of node can do, and which settings it accepts. No I/O.

use std::time::Duration;

use redlock_core::ConfigError;

use crate::node::transport::Transport;

/// What a node can do beyond the commands of a lease. [`Transport`] documents the fields that have
/// the names of its methods. The default has no ability.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Abilities {
    /// A Redis server is behind it, which takes any command and any Lua script.
    pub(crate) is_redis: bool,
    /// It refuses fencing tokens that follow the clock.
    pub(crate) is_etcd: bool,
    /// The driver opens the connections. They never repeat an acquire that may have been executed.
    pub(crate) is_managed: bool,
    pub(crate) supports_extras: bool,
    pub(crate) supports_several_resources: bool,
    /// It is a Redis server, or the model of one. So it takes over leases, raises fencing counters,
    /// runs the scripts of a queue, and takes the trials of `Manager::probe`. Its watches report
    /// each change of their key, or end.
    pub(crate) acts_like_redis: bool,
    /// It notices a restart of its server, so it can have the short restart guard.
    pub(crate) notices_restarts: bool,
    pub(crate) accepts_restart_guard: bool,
    pub(crate) accepts_replicas: bool,
    pub(crate) always_fences: bool,
    pub(crate) min_ttl: Duration,
}

impl Abilities {
    /// A server, a Sentinel deployment or a cluster that is given by its address.
    pub(super) const ADDRESS: Self = Self {
        is_redis: true,
        is_etcd: false,
        is_managed: true,
        supports_extras: true,
        supports_several_resources: true,
        acts_like_redis: true,
        notices_restarts: true,
        accepts_restart_guard: true,
        accepts_replicas: true,
        always_fences: false,
        min_ttl: Duration::ZERO,
    };

    /// A function of the user that opens connections. These may reconnect by themselves, so neither
    /// the uptime of the server nor a `WAIT` says anything about the next command.
    pub(super) const FUNCTION: Self = Self {
        notices_restarts: false,
        accepts_restart_guard: false,
        accepts_replicas: false,
        ..Self::ADDRESS
    };

    /// One connection that the user keeps alive.
    pub(super) const USER_CONNECTION: Self = Self {
        is_managed: false,
        ..Self::FUNCTION
    };

    /// A server in memory. It accepts `replicas` without having any, so that tests can use the
    /// settings of production.
    pub(super) const IN_MEMORY: Self = Self {
        is_redis: false,
        is_managed: false,
        ..Self::ADDRESS
    };

    /// Returns the abilities of the claims of a queue, which have only the commands of a fenced
    /// lease. The node of the queue applies the restart guard.
    pub(super) fn of_claims(notices_restarts: bool) -> Self {
        Self {
            supports_extras: true,
            notices_restarts,
            accepts_restart_guard: true,
            ..Self::default()
        }
    }

    /// Asks a transport for its abilities.
    pub(super) fn of(transport: &impl Transport) -> Self {
        Self {
            is_etcd: transport.is_etcd(),
            supports_extras: transport.supports_extras(),
            supports_several_resources: transport.supports_several_resources(),
            accepts_restart_guard: transport.never_forgets(),
            always_fences: transport.always_fences(),
            min_ttl: transport.min_ttl(),
            ..Self::default()
        }
    }

    /// Fails unless the node stores labels and reads keys.
    pub(crate) const fn require_holders(self, feature: &'static str) -> Result<(), ConfigError> {
        if self.acts_like_redis || self.is_etcd {
            return Ok(());
        }

        let reason = "it needs Redis or etcd, and a node is a transport of your own";
        Err(ConfigError::Unsupported { feature, reason })
    }
}
