//! Decides when one sentinel is asked, and which replies of the primary its reports cover. Does no
//! I/O.
//!
//! A sentinel takes one step of a failover in each run of its timer, which comes every 50 to 100 ms
//! (`sentinel.c`). It promotes a replica two steps after it has left the state `wait_start`. So if
//! it reports no later state to a query that was sent at some time, it promotes no replica in the
//! 100 ms after that time. A reply of the primary that the client has read in the first half of
//! these was executed before the promotion, and the replicas had the second half to get it. The
//! report *covers* such a reply.
//!
//! Both times are read from the client's clock: one before the query is written, and the other
//! after the reply is read. So a client that is slow or paused only has less evidence.

use std::time::Duration;

use redlock_core::Instant;

/// The queries to one sentinel.
#[derive(Clone, Debug, Default)]
pub(crate) struct Schedule {
    /// When the last query was sent.
    asked_at: Option<Instant>,
    /// When the next query is to be sent for calls, or because of an event.
    due_at: Option<Instant>,
    /// The time of the latest reply that a call expects.
    expected_at: Option<Instant>,
}

impl Schedule {
    /// Plans a query that covers a reply of the primary that was read at `reply_at`, or is expected
    /// then.
    pub(crate) fn cover(&mut self, now: Instant, reply_at: Instant) {
        self.expected_at = self.expected_at.max(Some(reply_at));

        let is_covered = self
            .asked_at
            .is_some_and(|at| reply_at <= covered_until(at));
        if is_covered {
            return;
        }

        // For a reply that has yet to come, the query keeps an interval from the last one, so that
        // calls share it. A reply that has been read is holding up its caller, so it is due at
        // once.
        let is_in_flight = reply_at > now;
        let allowed_from = match self.asked_at {
            Some(asked_at) if is_in_flight => asked_at.saturating_add(BUSY_QUERY_INTERVAL),
            _ => now,
        };

        // An earlier query would not cover the reply.
        let useful_from = reply_at.saturating_sub(COVER_WINDOW);
        self.ask_at(useful_from.max(allowed_from));
    }

    /// Plans a query for this time at the latest.
    pub(crate) fn ask_at(&mut self, at: Instant) {
        self.due_at = Some(self.due_at.map_or(at, |due| due.min(at)));
    }

    /// Notes that a query is being sent.
    pub(crate) fn on_asked(&mut self, now: Instant) {
        self.asked_at = Some(now);

        let expects_later_reply = self.expected_at.is_some_and(|at| at > covered_until(now));
        self.due_at = expects_later_reply.then(|| now.saturating_add(BUSY_QUERY_INTERVAL));
    }

    /// Notes the first query of a connection. Later ones on the connection before it will have no
    /// reply.
    pub(crate) const fn on_opened(&mut self, asked_at: Instant) {
        self.asked_at = Some(asked_at);
    }

    /// Returns when the next query is to be sent, if one is needed after `interval` at the latest.
    pub(crate) fn next(&self, interval: Duration) -> Instant {
        let Some(asked_at) = self.asked_at else {
            return AT_ONCE;
        };

        let regular = asked_at.saturating_add(interval);
        self.due_at.map_or(regular, |due| due.min(regular))
    }
}

/// Returns until when a report covers replies of the primary, if its query was sent at this time.
pub(crate) const fn covered_until(asked_at: Instant) -> Instant {
    asked_at.saturating_add(COVER_WINDOW)
}

/// Returns how many queries may be in flight, given the shortest round trip of their connection. A
/// client or a sentinel that is short of processor time would otherwise fall behind without a
/// limit, and all reports would be too old.
pub(crate) const fn max_queries(round_trip: Duration) -> usize {
    2 + round_trip
        .as_millis()
        .div_ceil(BUSY_QUERY_INTERVAL.as_millis()) as usize
}

/// A deadline that has always passed.
pub(super) const AT_ONCE: Instant = Instant::EPOCH;

/// Half of the least time from a report without a failover to a promotion.
const COVER_WINDOW: Duration = Duration::from_millis(50);

/// The time between the queries for calls that are in flight.
const BUSY_QUERY_INTERVAL: Duration = COVER_WINDOW.saturating_sub(REPLY_MARGIN);

/// How much longer than a sentinel the primary may take to reply, without needing a further query.
pub(crate) const REPLY_MARGIN: Duration = Duration::from_millis(20);

#[cfg(test)]
mod tests {
    use super::*;

    const INTERVAL: Duration = Duration::from_secs(1);

    fn at(millis: u64) -> Instant {
        Instant::from_epoch(Duration::from_millis(millis))
    }

    fn asked_at(millis: u64) -> Schedule {
        let mut schedule = Schedule::default();
        schedule.on_asked(at(millis));
        schedule
    }

    #[test]
    fn first_query_is_due_at_once_and_the_next_after_the_interval() {
        assert_eq!(Schedule::default().next(INTERVAL), at(0));
        assert_eq!(asked_at(100).next(INTERVAL), at(1_100));
    }

    #[test]
    fn reply_needs_another_query_only_if_it_is_read_over_50_ms_after_the_last() {
        for (read_at, next) in [(100, 1_100), (150, 1_100), (151, 151), (400, 400)] {
            let mut schedule = asked_at(100);
            schedule.cover(at(read_at), at(read_at));
            assert_eq!(schedule.next(INTERVAL), at(next), "read at {read_at}");
        }
    }

    #[test]
    fn query_for_an_expected_reply_is_paced_and_late_enough_to_cover_it() {
        for (expected_at, next) in [(151, 130), (180, 130), (400, 350)] {
            let mut schedule = asked_at(100);
            schedule.cover(at(110), at(expected_at));
            assert_eq!(schedule.next(INTERVAL), at(next), "{expected_at}");
        }
    }

    #[test]
    fn queries_go_on_until_the_latest_expected_reply_is_covered() {
        let mut schedule = asked_at(100);
        schedule.cover(at(100), at(210));
        schedule.cover(at(100), at(160));

        for now in [130, 160] {
            assert_eq!(schedule.next(INTERVAL), at(now));
            schedule.on_asked(at(now));
        }
        assert_eq!(schedule.next(INTERVAL), at(1_160));
    }

    #[test]
    fn planned_query_is_never_postponed() {
        let mut schedule = asked_at(100);
        schedule.ask_at(at(5_000));
        assert_eq!(schedule.next(INTERVAL), at(1_100));

        schedule.ask_at(at(200));
        schedule.ask_at(at(300));
        assert_eq!(schedule.next(INTERVAL), at(200));
    }

    #[test]
    fn query_on_a_replaced_connection_covers_nothing() {
        let mut schedule = asked_at(200);
        schedule.on_opened(at(100));
        schedule.cover(at(210), at(210));
        assert_eq!(schedule.next(INTERVAL), at(210));
    }

    #[test]
    fn reply_that_is_read_while_the_first_connection_opens_gets_its_query() {
        let mut schedule = Schedule::default();
        schedule.cover(at(200), at(200));
        schedule.on_opened(at(100));
        assert_eq!(schedule.next(INTERVAL), at(200));
    }

    #[test]
    fn distant_sentinel_may_have_more_queries_in_flight() {
        for (round_trip, queries) in [(0, 2), (30, 3), (31, 4), (300, 12)] {
            assert_eq!(max_queries(Duration::from_millis(round_trip)), queries);
        }
    }
}
