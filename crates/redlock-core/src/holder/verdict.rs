//! Combines what the nodes store in one key into one result.

use alloc::vec::Vec;
use core::cmp::Reverse;
use core::time::Duration;

use crate::quorum::quorum;

/// A key at one node.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(
    clippy::exhaustive_enums,
    reason = "hidden, and only for our own crates"
)]
pub enum KeyReading<V> {
    /// The node gave no usable reply.
    Unknown,
    /// There is no key.
    Free,
    /// There is a key.
    Held {
        /// Its value.
        value: V,
        /// Its time to live, if it has one.
        expires_in: Option<Duration>,
    },
}

/// Who holds a resource, according to the nodes that replied.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(
    clippy::exhaustive_enums,
    reason = "hidden, and only for our own crates"
)]
pub enum Verdict<V> {
    /// A majority of the nodes has the same value.
    Held {
        /// That value.
        value: V,
        /// How many nodes have it.
        nodes: usize,
        /// The time until they are no majority, if the lease is not renewed. `None` if that never
        /// happens.
        expires_in: Option<Duration>,
    },
    /// A majority of the nodes has no key.
    Free,
    /// No value has a majority, whatever the silent nodes store, and no majority is known to be
    /// free.
    Split,
    /// The silent nodes could complete a majority for one value.
    Unknown,
}

impl<'a, V: Eq> Verdict<&'a V> {
    /// Combines one reading of each node.
    #[must_use]
    pub fn of(readings: &'a [KeyReading<V>]) -> Self {
        let required = quorum(readings.len());
        let keys = readings.iter().filter_map(|reading| match reading {
            KeyReading::Held { value, expires_in } => Some((value, *expires_in)),
            KeyReading::Unknown | KeyReading::Free => None,
        });

        // The lock is held if a quorum of nodes has the same value.
        let mut max_agreeing = 0;
        for (value, _) in keys.clone() {
            let same = keys.clone().filter(|(other, _)| *other == value);
            let mut expiries: Vec<_> = same.map(|(_, expires_in)| expires_in).collect();

            // The lease lasts as long as a quorum has the key, so the latest expiries count.
            expiries.sort_by_key(|expires_in| Reverse(expires_in.unwrap_or(Duration::MAX)));
            if let Some(&expires_in) = expiries.get(required - 1) {
                return Self::Held {
                    value,
                    nodes: expiries.len(),
                    expires_in,
                };
            }
            max_agreeing = max_agreeing.max(expiries.len());
        }

        let count = |kind| readings.iter().filter(|reading| **reading == kind).count();
        if count(KeyReading::Free) >= required {
            Self::Free
        } else if max_agreeing + count(KeyReading::Unknown) < required {
            // No value has a quorum, whatever the nodes without a reading hold.
            Self::Split
        } else {
            Self::Unknown
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_majority_holds() {
        let held = |nodes, seconds| Verdict::Held {
            value: &'a',
            nodes,
            expires_in: Some(Duration::from_secs(seconds)),
        };
        for (nodes, verdict) in [
            ("a", held(1, 1)),
            ("aaa", held(3, 2)),
            ("b?aaa", held(3, 3)),
            ("a--", Verdict::Free),
            ("?--", Verdict::Free),
            ("ab-", Verdict::Split),
            ("ab--?", Verdict::Split),
            ("a-?", Verdict::Unknown),
            ("-??", Verdict::Unknown),
        ] {
            let reading = |(node, seconds)| match node {
                '?' => KeyReading::Unknown,
                '-' => KeyReading::Free,
                value => KeyReading::Held {
                    value,
                    expires_in: Some(Duration::from_secs(seconds)),
                },
            };
            let readings: Vec<_> = nodes.chars().zip(1..).map(reading).collect();
            assert_eq!(Verdict::of(&readings), verdict, "{nodes}");
        }
    }
}
