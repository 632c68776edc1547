//! Decides how many sentinels must rule out a replica.
//!
//! A leader needs the votes of a majority of the sentinels that it lists, dead ones included, and
//! at least `quorum` (`sentinelGetLeader`). A sentinel forgets no peer until `SENTINEL RESET`, so
//! each pod that comes back with a new id and address leaves a stale entry in the older lists.

/// How many sentinels there are. Each list includes the sentinel that has it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Electorate {
    /// The length of the longest list.
    pub(crate) longest_list: usize,
    /// The length of the shortest list of a sentinel that replies.
    pub(crate) shortest_list: usize,
    /// How many sentinels are not reported as down, and at least those of the URL.
    pub(crate) present: usize,
    /// The lowest and the highest `quorum`, which each sentinel has in its own configuration.
    pub(crate) min_quorum: usize,
    pub(crate) max_quorum: usize,
}

impl Electorate {
    /// Returns how many sentinels are a majority. That is at least one.
    pub(super) fn majority(self) -> usize {
        // A sentinel that is new or reset lists no peer, but its `quorum` shows that there are
        // some.
        let of_all = self.longest_list.max(self.max_quorum) / 2 + 1;

        // Stale entries may outnumber the others for ever, so they raise the number only so far.
        let of_present = self.present / 2 + 1;
        let limit = of_present.max(self.max_quorum).max(MAJORITY_OF_FIVE);

        of_all.min(limit)
    }

    /// Returns whether the sentinels list fewer than their `quorum`, so that they may have yet to
    /// meet the others.
    pub(super) const fn is_below_quorum(self) -> bool {
        self.longest_list < self.max_quorum
    }

    /// Returns how many sentinels leave the rest too few to elect a leader. That is at least one.
    pub(crate) fn blocking(self) -> usize {
        // The newest sentinel does not list the entries that were stale when it joined. But if it
        // has never met a majority, it may have been started in a zone that is cut off. Its list is
        // then used only if no other is longer.
        let has_met_majority = self.shortest_list >= self.majority();
        let lists_agree = self.shortest_list == self.longest_list;
        if !has_met_majority && !lists_agree {
            return self.majority();
        }

        // A leader needs both a majority and its `quorum`. Each number here leaves the rest one
        // vote short of one of these, so the lower is enough.
        // The majority is that of the shortest list, which has the fewest stale entries. The
        // `quorum` must be out of reach even if all of the longest list are alive.
        let against_majority = self.shortest_list.div_ceil(2);
        let against_quorum = self.longest_list.saturating_sub(self.min_quorum) + 1;
        against_majority
            .min(against_quorum)
            .clamp(1, self.majority())
    }
}

/// With more than five sentinels, the manual asks for a `quorum` that is a majority.
const MAJORITY_OF_FIVE: usize = 3;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn majority_and_blocking_number_of_each_deployment() {
        // The longest and shortest list, those present, and the lowest and highest quorum.
        for (situation, numbers, majority, blocking) in [
            ("one", [1, 1, 1, 1, 1], 1, 1),
            ("one with the quorum 2", [1, 1, 1, 2, 2], 2, 1),
            ("two", [2, 2, 1, 1, 1], 2, 1),
            ("three", [3, 3, 1, 2, 2], 2, 2),
            ("three with the quorum 1", [3, 3, 1, 1, 1], 2, 2),
            ("three with the quorum 3", [3, 3, 1, 3, 3], 2, 1),
            ("three whose quorums differ", [3, 3, 3, 2, 3], 2, 2),
            ("five", [5, 5, 2, 2, 2], 3, 3),
            ("five with the quorum 4", [5, 5, 2, 4, 4], 3, 2),
            ("seven", [7, 7, 7, 2, 2], 4, 4),
            ("three of seven", [7, 7, 3, 4, 4], 4, 4),
            ("one stale entry in each list", [4, 4, 2, 2, 2], 3, 2),
            ("many stale entries in each list", [15, 15, 3, 2, 2], 3, 3),
            ("the newest lists no stale entry", [15, 3, 2, 2, 2], 3, 2),
            ("a new one in a zone that is cut off", [4, 2, 2, 2, 2], 3, 3),
            ("the only one there is replaced", [3, 1, 1, 2, 2], 2, 2),
            ("none replies", [0, 0, 0, 0, 0], 1, 1),
        ] {
            let [longest_list, shortest_list, present, min_quorum, max_quorum] = numbers;
            let electorate = Electorate {
                longest_list,
                shortest_list,
                present,
                min_quorum,
                max_quorum,
            };
            assert_eq!(electorate.majority(), majority, "{situation}");
            assert_eq!(electorate.blocking(), blocking, "{situation}");
        }
    }
}
