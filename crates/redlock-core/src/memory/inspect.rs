//! Reads and changes the keys of a node directly, without the simulated faults.

use core::time::Duration;

use super::clock::{after, between};
use crate::memory::MemoryNode;
use crate::time::Instant;

/// The remaining time to live of a key, as `PTTL` returns it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[expect(clippy::exhaustive_enums, reason = "released without `non_exhaustive`")]
pub enum Pttl {
    /// There is no such key. Redis replies -2.
    NoKey,
    /// The key does not expire. Redis replies -1.
    NoExpiry,
    /// The key expires after this time.
    Expires(Duration),
}

impl Pttl {
    /// Returns the number that Redis replies: milliseconds, rounded down.
    #[must_use]
    pub fn as_redis(self) -> i64 {
        match self {
            Self::NoKey => -2,
            Self::NoExpiry => -1,
            Self::Expires(left) => i64::try_from(left.as_millis()).unwrap_or(i64::MAX),
        }
    }
}

/// # Direct access
/// These methods ignore the simulated faults. The getters do not execute requests that are due: if
/// there are any, call [`poll`](Self::poll) first.
impl MemoryNode {
    /// Returns how often the server was restarted. Use it as the run id.
    #[must_use]
    pub const fn restarts(&self) -> u64 {
        self.run.restarts()
    }

    /// Returns how long the server has been running, on its own clock. After a restart this counts
    /// from the next call that takes `&mut self` and a `now`. A server that was never restarted
    /// returns [`Duration::MAX`].
    #[must_use]
    pub fn uptime(&self, now: Instant) -> Duration {
        self.run.uptime(self.clock.read(now))
    }

    /// Returns the value of the key.
    #[must_use]
    pub fn get(&self, now: Instant, key: &str) -> Option<&str> {
        self.keys
            .get(self.clock.read(now), key)
            .map(|entry| &*entry.value)
    }

    /// Returns the remaining time to live of the key, on the node's clock.
    #[must_use]
    pub fn pttl(&self, now: Instant, key: &str) -> Pttl {
        let now = self.clock.read(now);
        match self.keys.get(now, key).map(|entry| entry.expires) {
            None => Pttl::NoKey,
            Some(None) => Pttl::NoExpiry,
            Some(Some(expires)) => Pttl::Expires(between(now, expires)),
        }
    }

    /// Returns the keys in sorted order.
    pub fn keys(&self, now: Instant) -> impl Iterator<Item = &str> {
        self.keys.live(self.clock.read(now))
    }

    /// Sets a key, and replaces an old one. Without a `ttl` it does not expire.
    pub fn set(&mut self, now: Instant, key: &str, value: &str, ttl: Option<Duration>) {
        self.run_until(now);
        let expires = ttl.map(|ttl| after(self.clock.read(now), ttl));
        self.keys.put(key, value.into(), expires);
    }

    /// Deletes a key, whatever its value. Returns whether there was one.
    pub fn remove(&mut self, now: Instant, key: &str) -> bool {
        self.run_until(now);
        let existed = self.get(now, key).is_some();
        self.keys.remove(key);
        existed
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec::Vec;

    fn at(millis: u64) -> Instant {
        Instant::from_epoch(Duration::from_millis(millis))
    }

    #[test]
    fn key_set_directly_exists_until_its_ttl_is_over() {
        let mut node = MemoryNode::new();
        node.set(at(0), "b", "1", None);
        node.set(at(0), "a", "2", Some(Duration::from_micros(10_500)));
        node.set(at(0), "none", "3", Some(Duration::ZERO));
        assert_eq!(node.keys(at(10)).collect::<Vec<_>>(), ["a", "b"]);
        assert_eq!(node.keys(at(11)).collect::<Vec<_>>(), ["b"]);
        assert_eq!(node.get(at(10), "a"), Some("2"));
        let pttl = |now, key| node.pttl(at(now), key).as_redis();
        assert_eq!(
            [pttl(0, "a"), pttl(10, "a"), pttl(11, "a"), pttl(0, "b")],
            [10, 0, -2, -1]
        );
        assert_eq!(Pttl::Expires(Duration::MAX).as_redis(), i64::MAX);

        assert!(node.remove(at(0), "b"));
        assert!(!node.remove(at(0), "b"));
        assert!(!node.remove(at(11), "a"));
        assert_eq!(node, MemoryNode::new());
    }
}
