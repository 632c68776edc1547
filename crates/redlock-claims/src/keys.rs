//! The keys of a queue.

use std::sync::Arc;

use crate::error::Error;

/// The names of the keys. They share a hash tag, which is the name of the queue unless that has
/// one, so that a cluster keeps them in one slot.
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
    /// The ids of items that were set aside, by the time of that.
    pub(crate) failed: String,
    /// A counter that changes when there may be an item for a worker that waits.
    pub(crate) added: Arc<str>,
}

impl Keys {
    /// Names the keys of a queue. Fails if its name neither has a hash tag nor can be one.
    pub(crate) fn new(queue: &str) -> Result<Self, Error> {
        // A cluster takes what stands between the first `{` and the next `}`, unless that is empty.
        let tag = queue
            .split_once('{')
            .and_then(|(_, rest)| rest.split_once('}'));
        let prefix = match tag {
            Some((tag, _)) if !tag.is_empty() => queue.to_owned(),
            _ if !queue.is_empty() && !queue.contains(['{', '}']) => format!("{{{queue}}}"),
            _ => return Err(Error::InvalidName { name: queue.into() }),
        };

        let key = |name| format!("{prefix}:{name}");
        Ok(Self {
            items: key("items").into(),
            ready: key("ready"),
            later: key("later"),
            claimed: key("claimed"),
            failed: key("failed"),
            added: key("added").into(),
        })
    }

    /// Returns all keys, in the order in which scripts take them.
    pub(crate) fn all(&self) -> [&str; 6] {
        [
            &self.items,
            &self.ready,
            &self.later,
            &self.claimed,
            &self.failed,
            &self.added,
        ]
    }
}
