//! What becomes of an item that is added: it is new, known or invalid.

use crate::error::Error;
use crate::item::{MAX_ID, MAX_PAYLOAD};

/// The result of [`Claims::add`](crate::Claims::add).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_enums, reason = "released without `non_exhaustive`")]
pub enum Added {
    /// The item was added.
    New,
    /// The queue already has an item with this id: it waits, a worker has it, or it was set aside.
    /// Only [`Claims::add_or_update`](crate::Claims::add_or_update) changes it.
    ///
    /// Also an id that is repeated within one [`Claims::add_many`](crate::Claims::add_many).
    Known,
}

impl Added {
    /// Reads the digit that the script has for an item.
    pub(super) const fn from_digit(digit: u8) -> Self {
        match digit {
            b'1' => Self::New,
            _ => Self::Known,
        }
    }
}

/// Fails if an item has no id, or is too large.
pub(super) const fn check_item(id: &str, payload: &[u8]) -> Result<(), Error> {
    match (id.len(), payload.len()) {
        (0, _) => Err(Error::EmptyId),
        (size, _) if size > MAX_ID => Err(Error::IdTooLong { size }),
        (_, size) if size > MAX_PAYLOAD => Err(Error::PayloadTooLarge { size }),
        _ => Ok(()),
    }
}
