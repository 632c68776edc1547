//! An item as the server returns it.

use std::fmt;
use std::time::SystemTime;

use redlock_driver::Reply;

/// An item of a queue. `Debug` shows it as text, with escapes for control characters and for bytes
/// that are not UTF-8.
///
/// Its times are those of the server's clock. That of a `MemoryServer` begins in 1970.
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Item {
    /// The id with which it was added.
    pub id: Box<str>,
    /// The payload with which it was added or last updated.
    pub payload: Box<[u8]>,
    /// The number of its last attempt, counted from 1. It is 0 for a claimed item that was updated
    /// during its claim.
    pub attempt: u32,
    /// For a claimed item: when its claim runs out unless it is renewed.
    pub claimed_until: Option<SystemTime>,
    /// For a failed item: when it was set aside.
    pub failed_at: Option<SystemTime>,
    /// For a failed item: the text of [`Claim::set_aside`](crate::Claim::set_aside), or words on
    /// how its last attempt has ended. `None` if that text was empty, or an older version of this
    /// crate has set the item aside.
    pub reason: Option<Box<str>>,
    /// Whether `reason` is only the beginning of a text that had more than 512 bytes.
    pub is_reason_cut: bool,
    /// Its place in the list that it comes from.
    pub(crate) position: Option<Position>,
}

/// The score and the member of an item in `claimed` or `failed`, as the server has them.
pub(crate) type Position = [Box<[u8]>; 2];

impl Item {
    /// Reads the id, the payload and the number of the attempt.
    pub(crate) fn from_reply(fields: [Reply; 3]) -> Option<Self> {
        let [Reply::Text(id), Reply::Text(payload), Reply::Int(attempt)] = fields else {
            return None;
        };

        // Another program may have added an id that is not UTF-8.
        let id = String::from_utf8_lossy(&id).into();
        let attempt = u32::try_from(attempt).unwrap_or(u32::MAX);

        Some(Self {
            id,
            payload,
            attempt,
            claimed_until: None,
            failed_at: None,
            reason: None,
            is_reason_cut: false,
            position: None,
        })
    }
}

impl fmt::Debug for Item {
    /// Shows the payload as text, and leaves out the fields that are not set.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut item = f.debug_struct("Item");
        item.field("id", &self.id);
        match str::from_utf8(&self.payload) {
            Ok(text) => item.field("payload", &text),
            Err(_) => item.field(
                "payload",
                &format_args!("b\"{}\"", self.payload.escape_ascii()),
            ),
        };
        item.field("attempt", &self.attempt);

        for (name, time) in [
            ("claimed_until", self.claimed_until),
            ("failed_at", self.failed_at),
        ] {
            if let Some(Ok(time)) = time.map(|time| time.duration_since(SystemTime::UNIX_EPOCH)) {
                item.field(name, &format_args!("{time:?} after 1970"));
            }
        }
        if let Some(reason) = &self.reason {
            item.field("reason", reason);
        }
        if self.is_reason_cut {
            item.field("is_reason_cut", &true);
        }

        // The position of a claimed item has its token, with which any client could end the claim.
        item.finish_non_exhaustive()
    }
}

/// Returns a reason as it is stored: a long one is cut between two characters, and gets a mark.
pub(crate) fn stored_reason(reason: &str) -> Box<str> {
    if reason.len() <= MAX_REASON {
        return reason.into();
    }

    let start = (0..=MAX_REASON).rev().find_map(|end| reason.get(..end));
    [start.unwrap_or_default(), CUT].concat().into()
}

/// Returns the text of a stored reason, and whether it was cut.
pub(crate) fn read_reason(stored: &[u8]) -> (Option<Box<str>>, bool) {
    if stored.is_empty() {
        return (None, false);
    }

    let text = |bytes| Some(String::from_utf8_lossy(bytes).into());
    match stored.strip_suffix(CUT.as_bytes()) {
        Some(start) if stored.len() > MAX_REASON => (text(start), true),
        _ => (text(stored), false),
    }
}

/// The largest payload, in bytes.
pub const MAX_PAYLOAD: usize = 64 * 1024;

/// The longest id, in bytes. Without a limit, the reply to a claim could be too long to be read.
pub(crate) const MAX_ID: usize = 64 * 1024;

/// How many bytes of a reason are stored. A full server stores them too.
const MAX_REASON: usize = 512;

/// Follows a reason that was cut. It is longer than a character, so only such a reason has more
/// than [`MAX_REASON`] bytes.
const CUT: &str = " [...]";
