//! Estimates how long a node takes to reply, and compares that with the other nodes. No I/O.

use std::time::Duration;

use redlock_core::{Instant, quorum};

/// Follows the quickest of a node's recent replies.
///
/// The estimate falls at once, and rises only if all replies of a period are slower. So a short
/// stall of the server, of this process or of their machine does not change it.
#[derive(Debug, Default)]
pub(crate) struct ReplyTimeEstimator {
    estimate: Option<ReplyTime>,
    period: Option<Period>,
}

/// The time that a node takes to reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ReplyTime {
    duration: Duration,
    /// False during the first period, all of whose replies one stall may have delayed.
    is_settled: bool,
}

/// The replies since the estimate could last rise.
#[derive(Clone, Copy, Debug)]
struct Period {
    first_reply_at: Instant,
    quickest: Duration,
}

/// The time in which a majority of the nodes replies. An attempt takes at least that long.
#[derive(Clone, Copy, Debug)]
pub(crate) struct QuorumTime(ReplyTime);

impl ReplyTimeEstimator {
    /// Returns the estimate, or `None` before the first reply.
    pub(crate) const fn estimate(&self) -> Option<ReplyTime> {
        self.estimate
    }

    /// Takes a reply that has come `took` after its request was written.
    #[inline]
    pub(crate) fn on_reply(&mut self, now: Instant, took: Duration) {
        let estimate = self.estimate.get_or_insert(ReplyTime {
            duration: took,
            is_settled: false,
        });
        estimate.duration = estimate.duration.min(took);

        let period = self.period.get_or_insert(Period {
            first_reply_at: now,
            quickest: took,
        });
        period.quickest = period.quickest.min(took);

        // A stall delays all requests that are in flight. So only a request that was written well
        // after the first reply ends the period.
        let written_at = now.saturating_sub(took);
        if written_at.saturating_since(period.first_reply_at) >= PERIOD {
            *estimate = ReplyTime {
                duration: period.quickest,
                is_settled: true,
            };
            self.period = None;
        }
    }
}

impl ReplyTime {
    pub(crate) const fn duration(self) -> Duration {
        self.duration
    }
}

impl QuorumTime {
    /// Takes the time of each node, or `None` for a node that does not count. Returns `None` if
    /// fewer than a majority count.
    pub(crate) fn of(times: impl ExactSizeIterator<Item = Option<ReplyTime>>) -> Option<Self> {
        let required = quorum(times.len());
        let mut times: Vec<_> = times.flatten().collect();
        times.sort_by_key(|time| time.duration);

        times.get(required - 1).copied().map(Self)
    }

    pub(crate) const fn duration(self) -> Duration {
        self.0.duration
    }

    /// Returns whether a node with this time is much slower than the majority.
    pub(crate) fn is_slow(self, node: ReplyTime) -> bool {
        let margin = if node.is_settled {
            MARGIN
        } else {
            UNSETTLED_MARGIN
        };
        node.duration > self.limit(margin)
    }

    /// Returns whether a node is known to be so distant that it can be slow for another client.
    ///
    /// The majorities of the two clients have a node in common. By way of that node and of this
    /// client, the other client is no further from `node` than its own quorum time plus this sum.
    pub(crate) fn may_be_slow_elsewhere(self, node: ReplyTime) -> bool {
        let is_settled = self.0.is_settled && node.is_settled;
        is_settled && self.duration().saturating_add(node.duration) > MARGIN
    }

    /// Returns for how long a node's first reply may be missing until the node counts as slow.
    pub(crate) const fn first_reply_limit(self) -> Duration {
        self.limit(FIRST_REPLY_MARGIN)
    }

    const fn limit(self, margin: Duration) -> Duration {
        self.duration()
            .saturating_mul(SLOW_FACTOR)
            .saturating_add(margin)
    }
}

const PERIOD: Duration = Duration::from_millis(500);

/// A node is slow if it takes this many times the quorum time, plus a margin.
const SLOW_FACTOR: u32 = 4;

/// Nodes in the zones of one region differ by less.
const MARGIN: Duration = Duration::from_millis(10);

/// A busy machine can delay a few replies by this much.
const UNSETTLED_MARGIN: Duration = Duration::from_millis(50);

/// The first reply also has to wait for the connection.
const FIRST_REPLY_MARGIN: Duration = Duration::from_millis(100);

#[cfg(test)]
impl ReplyTime {
    pub(crate) const fn settled(millis: u64) -> Self {
        Self {
            duration: Duration::from_millis(millis),
            is_settled: true,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Takes replies as pairs of their arrival and their time, and returns each estimate.
    fn estimates<const N: usize>(replies: [(u64, u64); N]) -> [ReplyTime; N] {
        let mut estimator = ReplyTimeEstimator::default();
        replies.map(|(at, took)| {
            let now = Instant::from_epoch(Duration::from_millis(at));
            estimator.on_reply(now, Duration::from_millis(took));
            estimator.estimate().unwrap()
        })
    }

    fn millis<const N: usize>(replies: [(u64, u64); N]) -> [u128; N] {
        estimates(replies).map(|time| time.duration().as_millis())
    }

    #[test]
    fn estimate_rises_after_a_slow_period_and_falls_at_once() {
        let replies = [(10, 1), (600, 80), (700, 90), (1_300, 85), (1_400, 2)];
        assert_eq!(millis(replies), [1, 1, 1, 85, 2]);
    }

    #[test]
    fn one_stall_does_not_raise_the_estimate() {
        let replies = [(10, 1), (600, 1), (3_000, 2_300), (3_600, 700), (3_700, 1)];
        assert_eq!(millis(replies), [1; 5]);
    }

    #[test]
    fn first_replies_need_a_larger_margin_to_be_slow() {
        let quorum = QuorumTime(ReplyTime::settled(1));
        let is_slow = |took| estimates([(100, took), (800, took)]).map(|it| quorum.is_slow(it));

        assert_eq!(is_slow(14), [false, false]);
        assert_eq!(is_slow(15), [false, true]);
        assert_eq!(is_slow(55), [true, true]);
    }

    #[test]
    fn quorum_time_is_that_of_the_quickest_majority() {
        let of = |times: [Option<u64>; 5]| {
            let times = times.into_iter().map(|it| it.map(ReplyTime::settled));
            QuorumTime::of(times).map(|time| time.duration().as_millis())
        };

        assert_eq!(of([300, 1, 3, 80, 2].map(Some)), Some(3));
        assert_eq!(of([Some(300), Some(1), None, None, Some(2)]), Some(300));
        assert_eq!(of([None, Some(1), None, None, Some(2)]), None);
    }
}
