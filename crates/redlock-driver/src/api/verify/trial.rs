//! The settings and the result of a trial lease.

use redlock_core::{Cause, Error, LeaseSpec, Operation};

/// The settings of the lease with which [`Manager::verify_with`](crate::Manager::verify_with) tries
/// out each node. By default it has no fencing token, and a key such as `redlock-check:{9f2c...}`.
///
/// ```
/// # use redlock_driver::topology::Trial;
/// // For a user who may only touch keys that begin with `lock:`, and whose locks have fencing
/// // tokens.
/// let trial = Trial::default().key_prefix("lock:").fencing(true);
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Trial {
    key_prefix: String,
    fencing: bool,
}

impl Trial {
    /// Adds a prefix to the names of all keys that are used. This is for Redis users who may use
    /// only keys with that prefix. The rest of each name is random, so it cannot be the key of a
    /// lock. Each name may have 256 KiB.
    #[must_use]
    pub fn key_prefix(mut self, prefix: impl AsRef<str>) -> Self {
        self.key_prefix = prefix.as_ref().into();
        self
    }

    /// Sets whether the lease takes a fencing token. The counter is deleted afterwards. With
    /// fencing, the check also finds servers that may lose their counters.
    #[must_use]
    pub const fn fencing(mut self, fencing: bool) -> Self {
        self.fencing = fencing;
        self
    }

    pub(crate) const fn has_fencing(&self) -> bool {
        self.fencing
    }

    /// Returns a random key, which no other check and no lock has. The braces put the counter into
    /// the same slot of a cluster.
    pub(crate) fn key(&self) -> Result<String, Error> {
        let mut random = [0_u8; 16];
        getrandom::fill(&mut random).map_err(|_| Error::NoRandomness)?;
        let random = u128::from_be_bytes(random);
        let key = format!("{}{KEY}{{{random:032x}}}", self.key_prefix);

        LeaseSpec::check_name_bytes(key.len())?;
        Ok(key)
    }

    /// Returns `key`, and then keys like it for the other slots of a cluster.
    pub(crate) fn keys_like(key: &str) -> impl Iterator<Item = String> + use<> {
        let start = key.trim_end_matches('}').to_owned();
        // A primary with only one of the 16,384 slots is missed in fewer than one of 1,000 checks.
        std::iter::once(key.to_owned())
            .chain((0..1 << 17).map(move |number| format!("{start}-{number}}}")))
    }
}

/// The start of all key names, after the prefix.
pub(super) const KEY: &str = "redlock-check:";

/// The result of a trial lease at one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Tried {
    /// The lease was acquired, extended and released.
    Held,
    /// The key was already taken. Only the same check at another node can have taken it.
    Taken,
    /// This operation failed.
    Failed(Operation, Cause),
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_unique_and_have_the_prefix() {
        let trial = Trial::default().key_prefix("lock:");
        let (first, second) = (trial.key().unwrap(), trial.key().unwrap());
        assert_ne!(first, second);
        for key in [first, second] {
            assert!(key.starts_with("lock:redlock-check:{"), "{key}");
            assert!(key.ends_with('}'), "{key}");
        }
    }
}
