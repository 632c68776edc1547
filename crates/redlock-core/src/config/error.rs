//! Describes settings that cannot work.

use alloc::boxed::Box;
use core::time::Duration;

use thiserror::Error;

use crate::text::printable;

/// A setting that cannot work, with its value and the bound that it violates. No command was sent.
#[derive(Clone, Debug, PartialEq, Error)]
#[non_exhaustive]
pub enum ConfigError {
    /// A duration is too short to be used.
    #[error("{field} {value:?} is too short: it must be at least {min:?}")]
    TooShort {
        /// The setting.
        field: &'static str,
        /// The given value.
        value: Duration,
        /// The smallest allowed value.
        min: Duration,
    },
    /// A duration is too long to be used.
    #[error("{field} {value:?} is too long: it must be at most {max:?}")]
    TooLong {
        /// The setting.
        field: &'static str,
        /// The given value.
        value: Duration,
        /// The largest allowed value.
        max: Duration,
    },
    /// The drift factor is not a fraction.
    #[error("drift_factor {value} is not a number from 0 (included) to 1 (excluded)")]
    DriftFactor {
        /// The given value.
        value: f64,
    },
    /// A count is zero.
    #[error("{field} is 0: it must be at least 1")]
    Zero {
        /// The setting.
        field: &'static str,
    },
    /// A name is empty.
    #[error("{field} is empty: name a key")]
    Empty {
        /// The setting.
        field: &'static str,
    },
    /// The fencing counter has the key of its lock, or of a lock that is acquired together with it.
    #[error("the fencing key {key:?} is the resource itself: name another key for the counter")]
    FencingKeyIsResource {
        /// The name given to both.
        key: Box<str>,
    },
    /// The lock and its fencing counter are on different shards of a Redis Cluster.
    #[error(
        "on a cluster {resource:?} (slot {resource_slot}) and {fencing_key:?} (slot {fencing_slot}) \
         must share a slot: give both the same {{tag}}, as in \"lock:{{orders}}\" and \
         \"lock:{{orders}}:fence\""
    )]
    CrossSlot {
        /// The lock's key.
        resource: Box<str>,
        /// Its slot.
        resource_slot: u16,
        /// The counter's key.
        fencing_key: Box<str>,
        /// Its slot.
        fencing_slot: u16,
    },
    /// Redlock does not work with this number of nodes.
    #[error(
        "{given} nodes: Redlock needs an odd number of independent primaries from 3 to 255; \
         for one logical Redis use the single mode"
    )]
    NodeCount {
        /// How many nodes were given.
        given: usize,
    },
    /// The same node was given twice. Its vote would count twice.
    #[error("{} is given twice: nodes must be independent of each other", printable(.node))]
    DuplicateNode {
        /// The node's name or address.
        node: Box<str>,
    },
    /// The library cannot notice a restart of this node's server, so `restart_guard` does not work
    /// there.
    #[error(
        "node {}: restart_guard cannot be kept on a connection, cluster or transport of your own: \
         give the node by its URL or as a redis::Client, or leave restart_guard out",
        printable(.node)
    )]
    RestartGuardUnsupported {
        /// The node's name.
        node: Box<str>,
    },
    /// A setting of the manager was changed for a single lock, where it has no effect.
    #[error("{field} is a setting of the manager: set it there")]
    PerManager {
        /// The setting.
        field: &'static str,
    },
    /// The address of a node cannot be used.
    #[error("node {}: {}", printable(.node), printable(.reason))]
    InvalidNode {
        /// The address, without credentials.
        node: Box<str>,
        /// Why it cannot be used.
        reason: Box<str>,
    },
    /// Too many things were given: resources, or bytes in names. For more resources than `lock_all`
    /// takes, use `Locks`.
    #[error("{given} {field} are too many: at most {max} are allowed")]
    TooMany {
        /// What was given.
        field: &'static str,
        /// How many were given.
        given: usize,
        /// How many are allowed.
        max: usize,
    },
    /// The node locks one resource at a time: it is a transport without `send_with_extras`.
    #[error(
        "a lease has only one resource on a node that cannot lock several in one step: \
         lock each by itself and hold the locks together"
    )]
    SeveralResourcesUnsupported,
    /// The resources of one lease are on different shards of a Redis Cluster.
    #[error(
        "on a cluster the resources of one lease must share a slot, and {first:?} and {second:?} do not: \
         give all names the same {{tag}}, or lock each by itself and hold the locks together"
    )]
    ResourcesCrossSlot {
        /// A resource.
        first: Box<str>,
        /// Another one, in another slot.
        second: Box<str>,
    },
    /// The label cannot be stored.
    #[error("the label cannot be used: {reason}")]
    InvalidLabel {
        /// What is wrong with it.
        reason: &'static str,
    },
    /// A feature does not work with this lock or these nodes.
    #[error("{feature} cannot be used here: {reason}")]
    Unsupported {
        /// The method or setting.
        feature: &'static str,
        /// What prevents it.
        reason: &'static str,
    },
    /// The library cannot ask the replicas of this node, so `replicas` does not work there.
    #[error(
        "node {}: replicas can confirm leases only on connections to Redis that redlock opens itself: \
         give the node by its Redis URL, or leave replicas out",
        printable(.node)
    )]
    ReplicasUnsupported {
        /// The node's name.
        node: Box<str>,
    },
}

/// Fails if a setting is given and is shorter than `min`.
pub(super) fn at_least(
    min: Duration,
    field: &'static str,
    value: Option<Duration>,
) -> Result<(), ConfigError> {
    match value {
        Some(value) if value < min => Err(ConfigError::TooShort { field, value, min }),
        Some(_) | None => Ok(()),
    }
}

/// Fails if a setting is given and is longer than `max`.
pub(super) fn at_most(
    max: Duration,
    field: &'static str,
    value: Option<Duration>,
) -> Result<(), ConfigError> {
    match value {
        Some(value) if value > max => Err(ConfigError::TooLong { field, value, max }),
        Some(_) | None => Ok(()),
    }
}
