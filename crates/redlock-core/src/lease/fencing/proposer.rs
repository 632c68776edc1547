//! Chooses the number that an attempt proposes to the fencing counters of the nodes.
//!
//! Any proposal is safe: a node gives a larger number than all before, whatever is proposed. A
//! proposal that is larger than all counters makes the nodes give the same number.

use core::time::Duration;

use crate::command::Vote;
use crate::spec::LeaseSpec;
use crate::time::Instant;

/// The largest number that is proposed: the clock of a day in the year 2112.
///
/// The nodes refuse numbers from 2^53 on. A client with a wrong clock, or one node with a counter
/// close to that end, must not raise the counters of all nodes so far. Larger counters still grow
/// by one with each acquisition.
pub(in crate::lease) const LARGEST_PROPOSAL: u64 = 1 << 52;

/// The proposals of one machine. Without proposals it stays as it is, so that equal machines stay
/// equal.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(in crate::lease) struct Proposer {
    /// When the wall clock was read, and what it showed.
    pub(in crate::lease) wall_clock: Option<(Instant, u64)>,
    /// The largest number that a node has given.
    largest: u64,
    /// The proposal of the current attempt, or `None` if the lease makes no proposals.
    pub(in crate::lease) proposal: Option<u64>,
}

impl Proposer {
    pub(in crate::lease) fn for_lease(spec: &LeaseSpec) -> Self {
        Self {
            wall_clock: None,
            largest: 0,
            proposal: spec.proposes_fencing().then_some(0),
        }
    }

    /// Chooses the proposal of a new attempt: the wall clock in microseconds, or one more than any
    /// node has given, whichever is larger. A number that is too large to propose is left out.
    pub(in crate::lease) fn begin_attempt(&mut self, now: Instant) {
        let Some(proposal) = &mut self.proposal else {
            return;
        };

        let by_clock = match self.wall_clock {
            Some((read_at, reading)) => {
                reading.saturating_add(micros(now.saturating_since(read_at)))
            }
            None => 0,
        };
        let by_counters = self.largest.saturating_add(1);

        let numbers = [by_clock, by_counters].into_iter();
        let usable = numbers.filter(|number| *number <= LARGEST_PROPOSAL);
        *proposal = usable.max().unwrap_or(0);
    }

    /// Takes in the number that a node has given, in the current attempt or an earlier one.
    pub(in crate::lease) fn observe(&mut self, vote: &Vote) {
        if self.proposal.is_some()
            && let Vote::Yes(Some(number)) = vote
        {
            self.largest = self.largest.max(number.get());
        }
    }
}

fn micros(span: Duration) -> u64 {
    u64::try_from(span.as_micros()).unwrap_or(u64::MAX)
}
