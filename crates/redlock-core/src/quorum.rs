//! Computes how many nodes make a majority.

/// Returns how many of `nodes` make a majority: `nodes / 2 + 1`.
///
/// The safety of Redlock rests on this number. Two majorities of the same nodes have at least one
/// node in common, and a node gives a key to one client only. So two clients cannot both hold the
/// key on a majority. (Source: the Redlock description in the Redis documentation.)
///
/// ```
/// use redlock_core::quorum;
///
/// assert_eq!(quorum(1), 1);
/// assert_eq!(quorum(3), 2);
/// assert_eq!(quorum(5), 3);
/// ```
#[must_use]
pub const fn quorum(nodes: usize) -> usize {
    nodes / 2 + 1
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec::Vec;

    #[test]
    fn two_majorities_share_a_node() {
        for nodes in 1..=9_usize {
            let majorities: Vec<u32> = (0_u32..1 << nodes)
                .filter(|set| set.count_ones() as usize >= quorum(nodes))
                .collect();
            for a in &majorities {
                assert!(majorities.iter().all(|b| a & b != 0), "{nodes} nodes");
            }
        }
    }

    #[test]
    fn quorum_is_the_smallest_majority() {
        for nodes in 1..=255_usize {
            assert!(quorum(nodes) * 2 > nodes);
            assert!((quorum(nodes) - 1) * 2 <= nodes);
        }
    }
}
