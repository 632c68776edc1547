//! What a node reports of a key that a caller waits for.

use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::task::{Context, Poll};

/// Watches a key at one node until it is dropped.
pub(crate) trait KeyWatch: Send {
    /// Returns the next state of the key. It may read the key at the node, within a task of the
    /// runtime.
    ///
    /// After [`KeyState::Ended`] there are no more states.
    fn poll_state(&mut self, cx: &mut Context<'_>) -> Poll<KeyState>;

    /// Whether the node has said that the key of the last state has no expiry. It is learnt while
    /// the watch is polled.
    fn never_expires(&self) -> bool {
        false
    }
}

/// The state of a watched key. The key may have changed again when this arrives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum KeyState {
    /// There is no key.
    Free,
    /// The key is there, with this value.
    Held(ValueDigest),
    /// The key was deleted, set, or given a new time to live since the last state.
    Changed,
    /// The node reports nothing more.
    Ended,
}

/// Tells the values of a key apart without keeping them, because they are tokens.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct ValueDigest {
    value: u64,
    manager: ManagerDigest,
}

/// Identifies the manager that has set a value: the tokens of one manager begin alike.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct ManagerDigest(u64);

impl ValueDigest {
    pub(crate) fn of(value: &[u8]) -> Self {
        let start = value.get(..2 * MANAGER_LEN).unwrap_or(value);
        Self {
            value: hash(value),
            manager: ManagerDigest(hash(start)),
        }
    }

    pub(crate) const fn manager(self) -> ManagerDigest {
        self.manager
    }
}

/// How many bytes of a token are those of its manager. Each is two characters of the value.
pub(crate) const MANAGER_LEN: usize = 8;

fn hash(bytes: &[u8]) -> u64 {
    BuildHasherDefault::<DefaultHasher>::new().hash_one(bytes)
}
