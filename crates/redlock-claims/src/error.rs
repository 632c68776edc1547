//! The errors of a queue.

use std::fmt;

use redlock_core::server_at;
use redlock_driver::{CauseKind, ConfigError, Error as LeaseError, Fault};
use thiserror::Error as ThisError;

use crate::item::{MAX_ID, MAX_PAYLOAD};

/// An error of an operation on a queue.
#[derive(Clone, Debug, PartialEq, ThisError)]
#[non_exhaustive]
pub enum Error {
    /// An item was not claimed, for a reason other than that there is none. Also a setting that
    /// cannot work.
    #[error(fmt = describe_lease)]
    Lease(LeaseError),
    /// The server has not replied as expected. After [`Fault::Unknown`] it may have done what it
    /// was asked to.
    #[error("the queue cannot be used: {}{}", .0, remedy(.0))]
    Server(Fault),
    /// The manager has several independent nodes, which have no common queue, or a node that is
    /// etcd or a transport.
    #[error(
        "a queue needs one logical Redis: make a manager with `Manager::single` and an address"
    )]
    NoServer,
    /// A setting of the manager or of the queue does not work for claims.
    #[error(
        "{setting} does not work for claims: leave it out, or use another manager for the queue"
    )]
    Unsupported {
        /// The setting.
        setting: &'static str,
    },
    /// The name of the queue is empty, or has a brace and no `{tag}`.
    #[error(
        "{name:?} cannot be the name of a queue: it must not be empty, and may have braces only around a {{tag}}"
    )]
    InvalidName {
        /// The name.
        name: Box<str>,
    },
    /// The id of an item is empty.
    #[error("the id of an item must not be empty")]
    EmptyId,
    /// The payload is too large. It would delay the commands of other claims.
    #[error(
        "a payload of {size} bytes is too large: store it elsewhere, and add its address ({MAX_PAYLOAD} bytes at most)"
    )]
    PayloadTooLarge {
        /// The size in bytes.
        size: usize,
    },
    /// The id of an item is too long.
    #[error("an id of {size} bytes is too long ({MAX_ID} bytes at most)")]
    #[non_exhaustive]
    IdTooLong {
        /// The size in bytes.
        size: usize,
    },
}

impl Error {
    /// Returns whether the same call may work later, by [the rule for
    /// locks](LeaseError::is_transient). False for a closed queue, and for input that cannot work.
    #[must_use]
    pub fn is_transient(&self) -> bool {
        match self {
            Self::Server(fault) => !fault.cause().is_lasting(),
            Self::Lease(error) => error.is_transient(),
            _ => false,
        }
    }
}

/// Says what the error of a lease means for a queue.
fn describe_lease(error: &LeaseError, f: &mut fmt::Formatter<'_>) -> fmt::Result {
    match error {
        LeaseError::NotAcquired(failure) if failure.is_unreachable() => {
            // The manual tells operators to look for `no item was claimed`.
            write!(f, "no item was claimed: {}", failure.quorum)
        }
        LeaseError::NotAcquired(failure) => {
            write!(f, "no item was claimed: {}", failure.reason)?;
            let mut nodes = failure.quorum.nodes.iter();
            nodes.try_for_each(|node| write!(f, " ({})", server_at(&node.name)))
        }
        LeaseError::NotReleased(replies) => {
            write!(f, "the end of the claim is not confirmed: {replies}")
        }
        LeaseError::LockLost(lost) => write!(f, "the claim was lost: {}", lost.reason),
        LeaseError::Closed => f.write_str("the queue or its manager is closed"),
        error => write!(f, "{error}"),
    }
}

impl From<LeaseError> for Error {
    fn from(error: LeaseError) -> Self {
        Self::Lease(error)
    }
}

impl From<ConfigError> for Error {
    fn from(error: ConfigError) -> Self {
        Self::Lease(error.into())
    }
}

/// Returns the remedy for an error of a cluster, or for eviction. The others do not fit a queue.
fn remedy(fault: &Fault) -> String {
    let codes = ["MOVED", "ASK", "CLUSTERDOWN", "CROSSSLOT", "TRYAGAIN"].map(Some);
    let is_of_cluster = codes.contains(&fault.cause().code());
    let is_evicting = fault.cause().kind() == CauseKind::Evicting;

    match fault.cause().remedy() {
        Some(remedy) if is_of_cluster || is_evicting => format!(" (remedy: {remedy})"),
        _ => String::new(),
    }
}
