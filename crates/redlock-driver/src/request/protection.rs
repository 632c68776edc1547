//! Says which protections against a second holder are in force at a node.

use std::fmt;
use std::sync::Arc;

use redlock_core::printable;

/// A failure of a server that loses keys, and so could give a second holder.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Hazard {
    /// The server restarts without its latest keys.
    Restart,
    /// A replica is promoted without the latest keys.
    Failover,
    /// The server is full, and evicts keys.
    Eviction,
}

/// The state of the protection against one [`Hazard`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Protection {
    /// No reply has shown it yet. It stays unknown on a server in memory, and behind a transport of
    /// your own.
    #[default]
    Unknown,
    /// The hazard gives no second holder.
    InForce,
    /// The node does not have the hazard, as a server without replicas or without a memory limit.
    NotNeeded,
    /// The hazard can give a second holder. Locking goes on.
    Off(OffReason),
}

/// Why a protection is off.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum OffReason {
    /// A setting turns it off: `restart_guard(Duration::ZERO)`, `replicas(0)` or `allow_eviction`.
    Setting,
    /// The node has connections of your own, and no URL.
    OwnConnections,
    /// The server or the user has no scripts, and the restart guard cannot do without them there.
    NoScripts,
    /// `INFO` is refused, or does not show evictions.
    NoInfo,
    /// `WAIT` is refused.
    NoWait,
    /// The server has had a replica whose address is not known, and none is online.
    NoReplica,
    /// No replica that could be promoted is online. This client has seen some at these addresses,
    /// or the sentinels list them.
    ReplicasMissing(Vec<Arc<str>>),
    /// Writes go on without the replicas at these addresses.
    ReplicasLeftOut(Vec<Arc<str>>),
}

/// The protections of one node. On a Cluster, each is that of the worst shard in use.
///
/// ```
/// # use redlock_driver::{Manager, Protection, Runtime};
/// # fn example<R: Runtime>(manager: &Manager<R>) {
/// for node in manager.health().nodes() {
///     for (hazard, protection) in node.protections().iter() {
///         if let Protection::Off(reason) = protection {
///             println!("{} has no protection against {hazard}: {reason}", node.name());
///         }
///     }
/// }
/// # }
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Protections {
    restart: Protection,
    failover: Protection,
    eviction: Protection,
}

impl Hazard {
    const ALL: [Self; 3] = [Self::Restart, Self::Failover, Self::Eviction];

    /// Returns its name: `restart`, `failover` or `eviction`. Programs can rely on it.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Restart => "restart",
            Self::Failover => "failover",
            Self::Eviction => "eviction",
        }
    }
}

impl Protection {
    /// Returns the name of the state: `unknown`, `in-force`, `not-needed` or `off`. Programs can rely
    /// on it.
    #[must_use]
    pub const fn name(&self) -> &'static str {
        match self {
            Self::Unknown => "unknown",
            Self::InForce => "in-force",
            Self::NotNeeded => "not-needed",
            Self::Off(_) => "off",
        }
    }

    /// Orders the states. The greatest stands for several servers.
    const fn rank(&self) -> u8 {
        match self {
            Self::NotNeeded => 0,
            Self::InForce => 1,
            Self::Unknown => 2,
            Self::Off(_) => 3,
        }
    }
}

impl Protections {
    /// Makes the protections from the state that `state_of` returns for each hazard.
    pub(crate) fn from_fn(state_of: impl Fn(Hazard) -> Protection) -> Self {
        Self {
            restart: state_of(Hazard::Restart),
            failover: state_of(Hazard::Failover),
            eviction: state_of(Hazard::Eviction),
        }
    }

    /// Returns the protection against this hazard.
    #[must_use]
    pub const fn against(&self, hazard: Hazard) -> &Protection {
        match hazard {
            Hazard::Restart => &self.restart,
            Hazard::Failover => &self.failover,
            Hazard::Eviction => &self.eviction,
        }
    }

    /// Returns each hazard with its protection.
    pub fn iter(&self) -> impl Iterator<Item = (Hazard, &Protection)> {
        Hazard::ALL.into_iter().map(|it| (it, self.against(it)))
    }

    pub(crate) const fn against_mut(&mut self, hazard: Hazard) -> &mut Protection {
        match hazard {
            Hazard::Restart => &mut self.restart,
            Hazard::Failover => &mut self.failover,
            Hazard::Eviction => &mut self.eviction,
        }
    }

    /// Combines two shards. The worse state counts, because a lease may be on either.
    pub(crate) fn or_worse(&self, other: &Self) -> Self {
        Self::from_fn(|hazard| {
            let own = self.against(hazard);
            let other = other.against(hazard);
            std::cmp::max_by_key(other, own, |it| it.rank()).clone()
        })
    }
}

/// Shows the words that follow "protection against".
impl fmt::Display for Hazard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Restart => "a restart",
            Self::Failover => "a failover",
            Self::Eviction => "eviction",
        })
    }
}

impl fmt::Display for Protection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unknown => f.write_str("unknown"),
            Self::InForce => f.write_str("in force"),
            Self::NotNeeded => f.write_str("not needed"),
            Self::Off(reason) => write!(f, "off, because {reason}"),
        }
    }
}

impl fmt::Display for OffReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Setting => f.write_str("a setting of this client turns it off"),
            Self::OwnConnections => f.write_str("the node has connections of your own"),
            Self::NoScripts => f.write_str("the restart guard cannot run its script"),
            Self::NoInfo => f.write_str("INFO is refused, or does not show evictions"),
            Self::NoWait => f.write_str("WAIT is refused"),
            Self::NoReplica => f.write_str("the server has had a replica, and none is online"),
            Self::ReplicasMissing(addresses) => match addresses.as_slice() {
                [only] => write!(f, "replica {} is not online", printable(only)),
                all => write!(f, "replicas {} are not online", printable(&all.join(", "))),
            },
            Self::ReplicasLeftOut(addresses) => write!(
                f,
                "replica {} is silent, far behind or loading its copy, or sentinels leave it out",
                printable(&addresses.join(", "))
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn worst_shard_stands_for_a_cluster() {
        let off = Protection::Off(OffReason::NoReplica);
        let best_first = [
            Protection::NotNeeded,
            Protection::InForce,
            Protection::Unknown,
            off,
        ];

        for [better, worse] in best_first.array_windows() {
            let better = Protections::from_fn(|_| better.clone());
            let worse = Protections::from_fn(|_| worse.clone());
            assert_eq!(better.or_worse(&worse), worse);
            assert_eq!(worse.or_worse(&better), worse);
        }
    }
}
