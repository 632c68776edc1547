//! Decides whether a server grants leases although it can evict keys.
//!
//! It may have evicted the key of a holder, so a free key proves nothing. Its *count* of evictions
//! is read behind each batch with a grant, because tracking wakes a waiter at the moment of an eviction.
//!
//! | the server | a grant |
//! | --- | --- |
//! | is full, and has evicted keys | fails |
//! | was *seen* evicting: its count has grown between two readings within the ttl | fails for the ttl, and at least 30 s |
//! | has evicted keys at an unknown time | waits until the count has stood still for 2 s |
//!
//! At a full server, the buffers of a client's own connection evict keys. So if the first reading
//! finds it full, growth up to the second is refused for the ttl alone.
//!
//! A holder notices its loss within those 2 s. The refusals protect what no process watches: a
//! ticket, an item, or the key of a frozen holder.

use std::mem;
use std::time::Duration;

use redlock_core::{Cause, CauseKind, Fault, Instant, Problem, Reply, RestartGuard};

use super::dial_query::EvictionQuery;
use super::restart::QUERY_INTERVAL;
use crate::redis::codec::{Memory, ServerState};
use crate::redis::rules::pipeline::{EndedTry, Topics};
use crate::request::{Request, Role};

/// What a node knows of the evictions of its server.
#[derive(Default)]
pub(crate) struct EvictionWatch {
    /// Whether grants wait after an eviction at an unknown time. That is a part of the restart
    /// guard, without which no holder checks its key.
    has_guard: bool,
    count: u64,
    /// When the count of this run was last read.
    read_at: Option<Instant>,
    /// Whether that was the first reading, and the server was full.
    has_just_found_full: bool,
    /// When the server has last replied to a question about its evictions, with a count or without.
    replied_at: Option<Instant>,
    growth: Option<Growth>,
    /// Until when grants wait. It stays set until the server has the mark of this count.
    wait_until: Option<Instant>,
    /// A call waits for that, so the mark is read and left.
    is_awaited: bool,
}

/// The last time that the count has grown.
#[derive(Clone, Copy)]
struct Growth {
    read_at: Instant,
    /// The time since the reading before.
    within: Duration,
    /// For how long grants fail at least, if it was seen.
    min_refusal: Duration,
}

/// Readings.
impl EvictionWatch {
    pub(crate) fn new(has_guard: bool) -> Self {
        Self {
            has_guard,
            ..Self::default()
        }
    }

    /// Takes a reply on the current connection. Returns whether it shows further evictions, if it
    /// has the count.
    #[inline]
    pub(crate) fn on_reply(&mut self, now: Instant, reply: &ServerState) -> Option<bool> {
        self.replied_at = Some(now);
        let count = reply.evicted_keys?;

        // `CONFIG RESETSTAT` lowers it.
        if count < self.count {
            self.forget_count();
        }

        let has_grown = count > self.count;
        if has_grown {
            self.on_growth(now);
        }
        self.has_just_found_full = self.read_at.is_none() && reply.is_full();
        self.count = count;
        self.read_at = Some(now);
        Some(has_grown)
    }

    /// Forgets the count, because the next one cannot be compared with it.
    pub(crate) const fn forget_count(&mut self) {
        self.count = 0;
        self.read_at = None;
        self.wait_until = None;
    }

    /// Takes the count behind a reply on a retired connection, which may lead to another server.
    pub(crate) fn on_late_count(&mut self, now: Instant, count: u64) {
        if count > self.count {
            self.begin_wait(now);
        }
    }

    /// Takes the end of the queries of a dial, which began at `asked_at`, after their count.
    pub(crate) fn on_greeting(&mut self, asked_at: Instant, has_mark: bool) {
        // Without scripts there is no mark, and the wait ends all the same.
        self.wait_until
            .take_if(|until| has_mark || asked_at >= *until);
    }

    fn on_growth(&mut self, now: Instant) {
        self.begin_wait(now);
        let Some(before) = self.read_at else {
            return;
        };

        // An eviction at an unknown time must not end the refusal for one that was seen.
        let mut within = now.saturating_since(before);
        if let Some(last) = self.growth
            && now.saturating_since(last.read_at) < MIN_REFUSAL
        {
            within = within.min(last.within);
        }

        let is_by_own_connection = self.has_just_found_full && self.growth.is_none();
        let min_refusal = if is_by_own_connection {
            Duration::ZERO
        } else {
            MIN_REFUSAL
        };
        self.growth = Some(Growth {
            read_at: now,
            within,
            min_refusal,
        });
    }

    fn begin_wait(&mut self, now: Instant) {
        if self.has_guard {
            self.wait_until = Some(now.saturating_add(RestartGuard::DURATION));
            self.is_awaited = false;
        }
    }
}

/// Requests.
impl EvictionWatch {
    /// Returns why a request must not succeed that is written at this time.
    pub(crate) fn refusal(
        &self,
        written_at: Instant,
        server: &ServerState,
        request: &Request,
    ) -> Option<Cause> {
        let memory = server.evictable_memory()?;
        if !is_at_risk(request, memory) {
            return None;
        }

        if server.is_full() {
            return Some(evicting("its memory is over 90 % full", memory));
        }
        if self.was_seen_evicting(written_at, request) {
            return Some(evicting("it has evicted keys within the ttl", memory));
        }

        // A short program could end before its query has left the mark for the next one.
        let time_for_mark = if self.is_awaited {
            QUERY_INTERVAL
        } else {
            Duration::ZERO
        };
        let end = self
            .wait_until
            .map(|until| until.saturating_add(time_for_mark));

        // The key of a health check is no resource.
        let must_wait = end.is_some_and(|end| written_at < end);
        (must_wait && !request.is_trial).then(|| Problem::RecentEviction.cause())
    }

    fn was_seen_evicting(&self, now: Instant, request: &Request) -> bool {
        let Some(growth) = self.growth else {
            return false;
        };
        let ttl = request.ttl.map_or(MIN_REFUSAL, |ttl| ttl.as_duration());

        let is_seen = growth.within <= ttl.max(RestartGuard::DURATION);
        is_seen && now.saturating_since(growth.read_at) < ttl.max(growth.min_refusal)
    }

    /// Turns the yes of a server that evicts into a fault. The lease then deletes its key.
    pub(crate) fn judge<S>(
        &self,
        written_at: Instant,
        server: &ServerState,
        ended: EndedTry<S>,
    ) -> EndedTry<S> {
        let request = &ended.entry().request;
        let is_granted = match ended.reply() {
            Ok(Reply::Error(_)) | Err(_) => false,
            Ok(reply) => !(request.description.is_taken)(reply),
        };

        match self.refusal(written_at, server, request) {
            Some(cause) if is_granted => ended.replace(Fault::Unknown(cause)),
            _ => ended,
        }
    }

    /// Returns whether the last reply is recent enough to refuse requests without writing them.
    pub(crate) fn is_recent(&self, now: Instant) -> bool {
        self.replied_at
            .is_some_and(|at| now.saturating_since(at) < MAX_AGE)
    }

    /// Returns the questions for whose reply this request must wait. The key of a refused acquire is
    /// deleted again, but an item would stay in its queue.
    pub(crate) fn query_before(
        &self,
        now: Instant,
        server: &ServerState,
        request: &Request,
    ) -> Option<Topics> {
        let memory = server.evictable_memory()?;
        let is_item_at_risk = request.description.stores_item && is_at_risk(request, memory);
        let needs_reply = is_item_at_risk || self.refusal(now, server, request).is_some();
        if !needs_reply || self.is_recent(now) {
            return None;
        }

        // The refusal after a promotion ends by the offset of the server.
        if server.is_just_promoted == Some(true) {
            Some(Topics::EVICTION | Topics::REPLICATION)
        } else {
            Some(Topics::EVICTION)
        }
    }

    /// Notes that a request was refused. Returns whether it is the first of a wait.
    pub(crate) const fn on_refused(&mut self) -> bool {
        self.wait_until.is_some() && !mem::replace(&mut self.is_awaited, true)
    }

    /// Returns until when a call waits, unless the server has the mark of its count. At a full server
    /// it fails instead.
    pub(crate) fn awaited_until(&self, server: &ServerState) -> Option<Instant> {
        let may_grant = server.evictable_memory().is_some() && !server.is_full();
        self.wait_until.filter(|_| self.is_awaited && may_grant)
    }

    /// Returns what a dial does about the mark, at this time.
    pub(crate) fn query(&self, now: Instant) -> EvictionQuery {
        match self.wait_until {
            None => EvictionQuery::ReadUnless(self.count),
            Some(until) if now < until => EvictionQuery::ReadUnless(0),
            Some(_) => EvictionQuery::Leave(self.count),
        }
    }
}

/// Returns whether eviction can make the success of this request wrong.
fn is_at_risk(request: &Request, memory: &Memory) -> bool {
    request.is_grant() && (request.role == Role::Acquire || memory.evicts_all_keys())
}

/// Returns the cause of a refusal. It has no figures, so that the log takes each for the same one.
fn evicting(reason: &str, memory: &Memory) -> Cause {
    let detail = match &*memory.policy {
        "" => reason.to_owned(),
        policy => format!("{reason} (maxmemory-policy {policy})"),
    };
    Cause::described(CauseKind::Evicting, detail)
}

/// For how long grants fail at least after an eviction was seen: the default ttl, because the
/// evicted key may have had a longer one than the caller's. Items count as having this ttl.
const MIN_REFUSAL: Duration = Duration::from_secs(30);

const MAX_AGE: Duration = Duration::from_millis(100);
