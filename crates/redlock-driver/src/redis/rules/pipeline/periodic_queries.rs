//! Decides when a batch asks its server whether it has replicas, and whether it evicts keys.
//!
//! The questions go behind writes, whose replies are judged by the answers. So they cost no round
//! trip, and an idle connection sends nothing.

use std::time::Duration;

use redlock_core::Instant;

use super::query::{Query, Topics};

/// When one connection asks each question next.
#[derive(Default)]
pub(super) struct PeriodicQueries {
    due_at: Instant,
    memory_due_at: Instant,
    /// Set in a cluster, by each list of the replicas.
    list_due_at: Option<Instant>,
}

impl PeriodicQueries {
    /// Returns whether the next write takes the periodic questions along.
    #[inline]
    pub(super) fn is_due(&self, now: Instant) -> bool {
        now >= self.due_at
    }

    /// Returns whether the next write takes a list of the replicas along.
    #[inline]
    pub(super) fn is_list_due(&self, now: Instant) -> bool {
        self.list_due_at.is_some_and(|at| now >= at)
    }

    /// Adds these questions to the query of a batch with writes if they are due, or else the list.
    pub(super) fn ask_if_due(&mut self, now: Instant, topics: Topics, query: &mut Query) {
        if self.is_due(now) {
            query.ask(topics);
            self.on_asked(now);
        } else if self.is_list_due(now) {
            query.ask(Topics::REPLICATION);
            self.list_due_at = None;
        }
    }

    /// Takes a list of a shard's replicas. Each must confirm from when it has its copy, because a
    /// partition can promote it at once.
    pub(super) const fn on_list_of_shard(&mut self, now: Instant, is_replica_joining: bool) {
        self.list_due_at = Some(if is_replica_joining {
            now
        } else {
            now.saturating_add(LIST_INTERVAL)
        });
    }

    /// Adds the questions by which a grant is judged, on a server that can evict keys.
    pub(super) fn ask_for_evictions(&mut self, now: Instant, query: &mut Query) {
        // The count of evictions shows each one. The memory only shows that one may come soon.
        query.ask(Topics::STATS);
        if now >= self.memory_due_at {
            query.ask(Topics::MEMORY);
            self.memory_due_at = now.saturating_add(MEMORY_INTERVAL);
        }
    }

    pub(super) const fn on_asked(&mut self, now: Instant) {
        self.due_at = now.saturating_add(INTERVAL);
    }

    pub(super) const fn ask_behind_next_write(&mut self) {
        self.due_at = Instant::EPOCH;
    }

    /// Asks again soon, because replicas that are ruled out may be back at any time.
    pub(super) const fn hurry(&mut self, now: Instant) {
        self.due_at = now.saturating_add(SHORT_INTERVAL);
    }
}

/// For how long writes may miss that a replica has joined, or that a memory limit was set.
const INTERVAL: Duration = Duration::from_secs(8);

/// For how long writes may miss that a replica has joined a shard. From Redis 7 on, it waits 5 s for
/// its copy by default, so a list shows it before it can be promoted.
const LIST_INTERVAL: Duration = Duration::from_millis(500);

const SHORT_INTERVAL: Duration = Duration::from_secs(1);

/// With the memory behind each batch, 64 callers on a cache get a tenth fewer leases.
const MEMORY_INTERVAL: Duration = Duration::from_millis(2);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::redis::rules::testing::at;

    /// Returns the times among these at which `ask` adds the topic to a query.
    fn asked<const N: usize>(
        times: [u64; N],
        topic: Topics,
        mut ask: impl FnMut(Instant, &mut Query),
    ) -> Vec<u64> {
        let is_asked = |millis: &u64| {
            let mut query = Query::default();
            ask(at(*millis), &mut query);
            query.asks(topic)
        };
        times.into_iter().filter(is_asked).collect()
    }

    #[test]
    fn first_write_asks_and_then_one_in_eight_seconds() {
        let mut queries = PeriodicQueries::default();
        let ask = |now, query: &mut Query| queries.ask_if_due(now, Topics::INFO, query);
        assert_eq!(asked([5, 8_004, 8_005], Topics::INFO, ask), [5, 8_005]);
    }

    #[test]
    fn replicas_that_are_ruled_out_are_listed_after_a_second() {
        let mut queries = PeriodicQueries::default();
        queries.hurry(at(0));
        assert!(!queries.is_due(at(999)));
        assert!(queries.is_due(at(1_000)));
    }

    #[test]
    fn shard_is_listed_twice_a_second_and_at_once_while_a_replica_joins() {
        for (is_replica_joining, first) in [(false, 500), (true, 1)] {
            let mut queries = PeriodicQueries::default();
            queries.on_asked(at(0));
            queries.on_list_of_shard(at(0), is_replica_joining);

            let ask = |now, query: &mut Query| queries.ask_if_due(now, Topics::INFO, query);
            assert_eq!(asked([1, 499, 500, 501], Topics::REPLICATION, ask), [first]);
        }
    }

    #[test]
    fn each_grant_reads_the_evictions_and_some_the_memory() {
        for (topic, times) in [(Topics::STATS, &[0, 1, 2][..]), (Topics::MEMORY, &[0, 2])] {
            let mut queries = PeriodicQueries::default();
            let ask = |now, query: &mut Query| queries.ask_for_evictions(now, query);
            assert_eq!(asked([0, 1, 2], topic, ask), times);
        }
    }
}
