//! The errors of a queue.

use redlock_driver::{ConfigError, Error as LeaseError, Fault};
use thiserror::Error as ThisError;

use crate::item::MAX_PAYLOAD;

/// An error of an operation on a queue.
#[derive(Clone, Debug, PartialEq, ThisError)]
#[non_exhaustive]
pub enum Error {
    /// An item was not claimed, for a reason other than that there is none. Reported like the errors of a lease.
    #[error(transparent)]
    Lease(#[from] LeaseError),
    /// The server has not replied as expected. After [`Fault::Unknown`] it may have done what it was asked to.
    #[error("the queue cannot be used: {}{}", .0, remedy(.0))]
    Server(Fault),
    /// The manager has several independent nodes, which have no common queue, or a node that is not a Redis server.
    #[error("a queue needs one logical Redis: make a manager with `Manager::single` and an address")]
    NoServer,
    /// A setting of the manager or of the queue does not work for claims.
    #[error("{setting} does not work for claims: leave it out, or use another manager for the queue")]
    Unsupported {
        /// The setting.
        setting: &'static str,
    },
    /// The name of the queue is empty, or contains a brace.
    #[error("{name:?} cannot be the name of a queue: it must not be empty and have no braces")]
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
}

impl From<ConfigError> for Error {
    fn from(error: ConfigError) -> Self {
        Self::Lease(error.into())
    }
}

/// Returns the remedy for an error of a cluster. The other remedies speak of locks.
fn remedy(fault: &Fault) -> String {
    fault
        .cause()
        .remedy()
        .filter(|remedy| remedy.contains("Cluster"))
        .map(|remedy| format!(" (remedy: {remedy})"))
        .unwrap_or_default()
}
