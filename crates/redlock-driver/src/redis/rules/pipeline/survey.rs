//! Decides when a batch asks its server whether it has replicas, and whether it evicts keys.
//!
//! The questions go behind writes, whose replies are judged by the answers. So they cost no round
//! trip, and an idle connection sends nothing.

use std::time::Duration;

use redlock_core::Instant;

use super::query::{Query, Topics};

/// The periodic questions of one connection.
pub(super) struct Survey {
    topics: Topics,
    /// From when a write takes them along. `None` without topics.
    due_at: Option<Instant>,
    /// The server can evict keys, so each grant is checked.
    checks_grants: bool,
    /// From when that check includes the memory.
    memory_due_at: Instant,
    slots_due_at: Instant,
}

impl Survey {
    pub(super) const fn new(topics: Topics, checks_grants: bool) -> Self {
        Self {
            topics,
            due_at: if topics.has_any(Topics::REPLICAS) {
                Some(Instant::EPOCH)
            } else {
                None
            },
            checks_grants,
            memory_due_at: Instant::EPOCH,
            slots_due_at: Instant::EPOCH,
        }
    }

    /// Takes what the node has learned about its server.
    pub(super) fn update(&mut self, topics: Topics, checks_grants: bool) {
        if topics != self.topics {
            *self = Self::new(topics, checks_grants);
        }
        self.checks_grants = checks_grants;
    }

    /// Returns whether the next batch may get any question.
    #[inline]
    pub(super) fn may_ask(&self, now: Instant) -> bool {
        self.checks_grants || self.is_due(now)
    }

    /// Adds the questions for a batch with writes to its query.
    pub(super) fn ask_behind_writes(&mut self, now: Instant, has_grant: bool, query: &mut Query) {
        if self.is_due(now) {
            query.ask(self.topics);
            self.on_asked(now);
        }
        if !self.checks_grants || !has_grant {
            return;
        }

        // The count of evictions shows each one. The memory only shows that one may come soon.
        query.ask(Topics::STATS);
        if now >= self.memory_due_at {
            query.ask(Topics::MEMORY);
            self.memory_due_at = now.saturating_add(MEMORY_INTERVAL);
        }
    }

    /// Asks whether the cluster has ruled out the replicas, unless that was asked just now.
    pub(super) fn ask_for_slots(&mut self, now: Instant, query: &mut Query) {
        if now >= self.slots_due_at {
            query.ask(Topics::SLOTS);
            self.slots_due_at = now.saturating_add(SLOTS_INTERVAL);
        }
    }

    pub(super) fn on_asked(&mut self, now: Instant) {
        if let Some(due_at) = &mut self.due_at {
            *due_at = now.saturating_add(INTERVAL);
        }
    }

    /// Asks again soon, because replicas that are ruled out may be back at any time.
    pub(super) fn hurry(&mut self, now: Instant) {
        if let Some(due_at) = &mut self.due_at {
            *due_at = now.saturating_add(SHORT_INTERVAL);
        }
    }

    #[inline]
    fn is_due(&self, now: Instant) -> bool {
        self.due_at.is_some_and(|at| now >= at)
    }
}

/// For how long writes may miss that a replica has joined, or that a memory limit was set.
const INTERVAL: Duration = Duration::from_secs(8);

const SHORT_INTERVAL: Duration = Duration::from_secs(1);

/// With the memory behind each batch, 64 callers on a cache get a tenth fewer leases.
const MEMORY_INTERVAL: Duration = Duration::from_millis(2);

/// `CLUSTER SLOTS` takes a large cluster much longer than the other questions.
const SLOTS_INTERVAL: Duration = Duration::from_millis(500);
