//! The keys of a queue.

use std::sync::Arc;

use crate::error::Error;

/// The names of the keys. They share a hash tag, so that a cluster keeps them in one slot.
#[derive(Debug)]
pub(crate) struct Keys {
    /// A hash with everything about each item, and the fencing counter.
    pub(crate) items: Arc<str>,
    /// A list of ids, the next one first.
    pub(crate) ready: String,
    /// The ids of delayed items, by the time at which they are due.
    pub(crate) later: String,
    /// The tokens of claims, by the time at which they end.
    pub(crate) claimed: String,
    /// The ids of items that have used up their attempts, by the time at which that was found.
    pub(crate) failed: String,
    /// A counter that changes when there may be an item for a worker that waits.
    pub(crate) added: Arc<str>,
}

impl Keys {
    pub(crate) fn new(queue: &str) -> Result<Self, Error> {
        if queue.is_empty() || queue.contains(['{', '}']) {
            return Err(Error::InvalidName { name: queue.into() });
        }
        let key = |name| format!("{{{queue}}}:{name}");
        Ok(Self {
            items: key("items").into(),
            ready: key("ready"),
            later: key("later"),
            claimed: key("claimed"),
            failed: key("failed"),
            added: key("added").into(),
        })
    }
}
