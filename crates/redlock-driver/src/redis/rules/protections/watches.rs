//! Keeps the *watches* of held leases, and decides which of their keys are read.
//!
//! A watch is a request that is never written. It ends when the server may have forgotten the key of
//! its lease. While there are watches, a *key check* reads one key twice a second, so that a restart is
//! noticed within the guard. The keys take turns. A *sweep* reads all of them: after a check has
//! missed its key, and after evictions.

use std::collections::BTreeMap;
use std::mem;
use std::sync::Arc;
use std::time::Duration;

use redlock_core::{Cause, Instant, Reply};

use crate::redis::rules::outbox::Outbox;
use crate::redis::rules::pipeline::{EndedTry, Entry};
use crate::request::{Request, RequestId};

/// The watches at one node.
pub(crate) struct LeaseWatches<S> {
    watches: BTreeMap<RequestId, Entry<S>>,
    /// When the node has last found that the server may have restarted.
    restarted_at: Option<Instant>,
    checked_at: Instant,
    /// When a check was sent that has missed its key, while leases of that time may lack a watch.
    missed_at: Option<Instant>,
    pass: Pass,
    further: FurtherReads,
    /// When the server was last seen to evict keys, unless a sweep has followed.
    evicted_at: Option<Instant>,
}

/// The keys that have yet to be read, before all get their next turn.
#[derive(Default)]
struct Pass {
    next: (RequestId, usize),
    /// Later watches wait for the next pass. Otherwise new leases could keep it from ending.
    last: RequestId,
}

/// What is read when the last check has its reply.
#[derive(Clone, Copy, PartialEq, Eq)]
enum FurtherReads {
    /// Nothing. The last checks were those of a sweep, so a missing key begins no other.
    AfterSweep,
    /// Nothing, unless the reply shows evictions or a missing key.
    AfterCheck,
    /// Some keys, because the server is evicting.
    Some,
    /// Nothing, unless one of those is missing.
    AfterSome,
    /// The rest of the pass.
    Sweep,
}

/// Watches.
impl<S> LeaseWatches<S> {
    pub(crate) fn new() -> Self {
        Self {
            watches: BTreeMap::new(),
            restarted_at: None,
            checked_at: Instant::EPOCH,
            missed_at: None,
            pass: Pass::default(),
            further: FurtherReads::AfterSweep,
            evicted_at: None,
        }
    }

    /// Keeps a watch, or ends it if the server has restarted since the attempt of its lease.
    pub(crate) fn park(&mut self, watch: Entry<S>, out: &mut Outbox<S>) {
        let details = watch.request.details.as_ref();
        let since = details.map_or(Instant::EPOCH, |details| details.watches_since);

        if self.restarted_at.is_some_and(|at| at > since) {
            return out.deliver(watch.end_try(Ok(Reply::Ok)));
        }
        self.watches.insert(watch.id, watch);

        // A lease that was too young for the last sweep may have lost its key with the others.
        if self.missed_at.is_some_and(|at| at >= since) {
            self.begin_sweep();
        }
    }

    /// Returns the sink of a watch that its lease does not need any more.
    pub(crate) fn cancel(&mut self, id: RequestId) -> Option<S> {
        self.watches.remove(&id)?.sink
    }

    /// Tells all leases that the server may have restarted. They check their keys themselves.
    pub(crate) fn on_restart(&mut self, now: Instant, out: &mut Outbox<S>) {
        self.restarted_at = Some(now);
        self.further = FurtherReads::AfterSweep;

        for watch in mem::take(&mut self.watches).into_values() {
            out.deliver(watch.end_try(Ok(Reply::Ok)));
        }
    }

    /// Ends all watches, because the node stops.
    pub(crate) fn stop(&mut self, cause: &Cause, out: &mut Outbox<S>) {
        for watch in mem::take(&mut self.watches).into_values() {
            out.give_up(watch, cause.clone());
        }
    }

    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.watches.is_empty()
    }

    pub(crate) fn any_key(&self) -> Option<&Arc<str>> {
        self.watches.values().next().map(|watch| &watch.request.key)
    }
}

/// Key checks.
impl<S> LeaseWatches<S> {
    /// Returns when the last check was sent.
    pub(crate) const fn checked_at(&self) -> Instant {
        self.checked_at
    }

    /// Returns when the next check is due, if there are watches.
    pub(crate) const fn next_check(&self) -> Instant {
        self.checked_at.saturating_add(CHECK_INTERVAL)
    }

    /// Returns the next check, which is due.
    pub(crate) fn take_check(&mut self, now: Instant) -> Option<Request> {
        self.checked_at = now;
        self.missed_at
            .take_if(|at| now.saturating_since(*at) >= 2 * CHECK_INTERVAL);

        if self.further != FurtherReads::Sweep {
            self.further = FurtherReads::AfterCheck;
        }
        self.read_in_turn(now)
    }

    /// Takes whether the count of evictions has grown, before the replies of its batch.
    ///
    /// While a cache keeps evicting, it grants nothing, and sweeps would multiply the commands of
    /// many leases. So the sweep follows once the count stands still.
    pub(crate) fn on_count(&mut self, now: Instant, has_grown: bool) {
        if has_grown {
            self.evicted_at = Some(now);
            if self.further == FurtherReads::AfterCheck {
                self.further = FurtherReads::Some;
            }
            return;
        }

        let is_over = |at: &mut Instant| now.saturating_since(*at) >= EVICTION_END;
        if self.evicted_at.take_if(is_over).is_some() {
            self.begin_sweep();
        }
    }

    /// Takes the reply to a check, and ends its watch if the key is missing.
    pub(crate) fn on_check_reply(
        &mut self,
        id: RequestId,
        check: &EndedTry<S>,
        out: &mut Outbox<S>,
    ) {
        let Some(token) = self.watches.get(&id).and_then(|watch| watch.request.token) else {
            return;
        };
        let is_missing = match check.reply() {
            Ok(Reply::Nil | Reply::Int(0)) => true,
            Ok(Reply::Text(value)) => !value.starts_with(token.to_hex().as_bytes()),
            _ => false,
        };
        if !is_missing {
            return;
        }

        if let Some(watch) = self.watches.remove(&id) {
            out.deliver(watch.end_try(Ok(Reply::Nil)));
        }
        let is_of_sweep = matches!(self.further, FurtherReads::Sweep | FurtherReads::AfterSweep);
        if !is_of_sweep {
            self.missed_at = Some(self.checked_at);
            self.begin_sweep();
        }
    }

    /// Returns the further checks that are sent once the earlier ones have their replies.
    pub(crate) fn take_further_checks(&mut self, now: Instant) -> Vec<Request> {
        match self.further {
            FurtherReads::AfterSweep | FurtherReads::AfterCheck | FurtherReads::AfterSome => {
                Vec::new()
            }
            FurtherReads::Some => {
                self.further = FurtherReads::AfterSome;
                let keys: usize = self
                    .watches
                    .values()
                    .map(|it| it.request.keys().len())
                    .sum();
                let count = keys.saturating_sub(1).min(READS_WHILE_EVICTING);
                (0..count).map_while(|_| self.read_in_turn(now)).collect()
            }
            FurtherReads::Sweep => {
                let checks: Vec<_> = (0..READS_OF_SWEEP)
                    .map_while(|_| self.read_next(now))
                    .collect();
                if checks.len() < READS_OF_SWEEP {
                    self.further = FurtherReads::AfterSweep;
                }
                checks
            }
        }
    }

    fn begin_sweep(&mut self) {
        self.begin_pass();
        self.further = FurtherReads::Sweep;
    }

    fn begin_pass(&mut self) {
        self.pass = Pass {
            next: Default::default(),
            last: self.watches.keys().next_back().copied().unwrap_or_default(),
        };
    }

    fn read_in_turn(&mut self, now: Instant) -> Option<Request> {
        self.read_next(now).or_else(|| {
            self.begin_pass();
            self.read_next(now)
        })
    }

    /// Returns the check for the next key of the pass.
    fn read_next(&mut self, now: Instant) -> Option<Request> {
        let (first, first_index) = self.pass.next;
        let last = self.pass.last;

        for (&id, watch) in self
            .watches
            .range(first..)
            .take_while(|(id, _)| **id <= last)
        {
            let index = if id == first { first_index } else { 0 };
            let timeout = watch.request.details.as_ref()?.options.reply_timeout;
            let deadline = now.saturating_add(timeout.max(CHECK_INTERVAL));

            if let Some(check) = watch.request.to_key_check(id, index, deadline) {
                self.pass.next = (id, index + 1);
                return Some(check);
            }
        }
        None
    }
}

/// The time between two checks. The guard leaves time for that, a check without a reply, a dial and
/// two round trips.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// For how long the count of evictions stands still before a sweep: two checks. The sweep then has
/// 500 ms before another client may get a grant.
const EVICTION_END: Duration = Duration::from_millis(900);

/// How many further keys each check reads while the server evicts. With the default ttl, that adds
/// two thirds to the renewals of 1,000 leases.
const READS_WHILE_EVICTING: usize = 32;

/// How many keys a sweep reads in one round trip.
const READS_OF_SWEEP: usize = 512;
