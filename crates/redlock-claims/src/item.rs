//! An item as the server returns it.

use redlock_driver::Reply;

/// An item of a queue.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Item {
    /// The id with which it was added.
    pub id: Box<str>,
    /// The payload with which it was added or last updated.
    pub payload: Box<[u8]>,
    /// The number of its last attempt, counted from 1.
    pub attempt: u32,
    /// Its place among the items that were set aside.
    pub(crate) position: Option<Position>,
}

/// The time at which an item was set aside, and its id, as the server has them.
pub(crate) type Position = [Box<[u8]>; 2];

impl Item {
    /// Reads the id, the payload and the number of the attempt.
    pub(crate) fn from_reply(fields: [Reply; 3]) -> Option<Self> {
        let [Reply::Text(id), Reply::Text(payload), Reply::Int(attempt)] = fields else { return None };
        // Another program may have added an id that is not UTF-8.
        let id = String::from_utf8_lossy(&id).into();
        Some(Self { id, payload, attempt: u32::try_from(attempt).unwrap_or(u32::MAX), position: None })
    }
}

/// The largest payload, in bytes.
pub const MAX_PAYLOAD: usize = 64 * 1024;

/// The longest id, in bytes. Without a limit, the reply to a claim could be too long to be read.
pub(crate) const MAX_ID: usize = 64 * 1024;
