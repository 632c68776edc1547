//! Keeps the *watches* of held leases, and decides which of their keys are read.
//!
//! A watch is a request that is never written. It ends when the server may have forgotten the key of
//! its lease. While there are watches, a *probe* reads one key twice a second, so that a restart is
//! noticed within the guard. The keys take turns. A *sweep* reads all of them: after a probe has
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
    probed_at: Instant,
    /// When a probe was sent that has missed its key, while leases of that time may lack a watch.
    missed_at: Option<Instant>,
    round: Round,
    further: FurtherReads,
    /// When the server was last seen to evict keys, unless a sweep has followed.
    evicted_at: Option<Instant>,
}

/// The keys that have yet to be read, before all get their next turn.
#[derive(Default)]
struct Round {
    next: (RequestId, usize),
    /// Later watches wait for the next round. Otherwise new leases could keep it from ending.
    last: RequestId,
}

/// What is read when the last probe has its reply.
#[derive(Clone, Copy, PartialEq, Eq)]
enum FurtherReads {
    /// Nothing. The last probes were those of a sweep, so a missing key begins no other.
    AfterSweep,
    /// Nothing, unless the reply shows evictions or a missing key.
    AfterProbe,
    /// Some keys, because the server is evicting.
    Some,
    /// Nothing, unless one of those is missing.
    AfterSome,
    /// The rest of the round.
    Sweep,
}

/// Watches.
impl<S> LeaseWatches<S> {
    pub(crate) fn new() -> Self {
        Self {
            watches: BTreeMap::new(),
            restarted_at: None,
            probed_at: Instant::EPOCH,
            missed_at: None,
            round: Round::default(),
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

/// Probes.
impl<S> LeaseWatches<S> {
    pub(crate) const fn probed_at(&self) -> Instant {
        self.probed_at
    }

    /// Returns when the next probe is due, if there are watches.
    pub(crate) const fn next_probe(&self) -> Instant {
        self.probed_at.saturating_add(PROBE_INTERVAL)
    }

    /// Returns the next probe, which is due.
    pub(crate) fn take_probe(&mut self, now: Instant) -> Option<Request> {
        self.probed_at = now;
        self.missed_at
            .take_if(|at| now.saturating_since(*at) >= 2 * PROBE_INTERVAL);

        if self.further != FurtherReads::Sweep {
            self.further = FurtherReads::AfterProbe;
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
            if self.further == FurtherReads::AfterProbe {
                self.further = FurtherReads::Some;
            }
            return;
        }

        let is_over = |at: &mut Instant| now.saturating_since(*at) >= EVICTION_END;
        if self.evicted_at.take_if(is_over).is_some() {
            self.begin_sweep();
        }
    }

    /// Takes the reply to a probe, and ends its watch if the key is missing.
    pub(crate) fn on_probe_reply(
        &mut self,
        id: RequestId,
        probe: &EndedTry<S>,
        out: &mut Outbox<S>,
    ) {
        let Some(token) = self.watches.get(&id).and_then(|watch| watch.request.token) else {
            return;
        };
        let is_missing = match probe.reply() {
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
            self.missed_at = Some(self.probed_at);
            self.begin_sweep();
        }
    }

    /// Returns the further probes that are sent once the earlier ones have their replies.
    pub(crate) fn take_further_probes(&mut self, now: Instant) -> Vec<Request> {
        match self.further {
            FurtherReads::AfterSweep | FurtherReads::AfterProbe | FurtherReads::AfterSome => {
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
                let probes: Vec<_> = (0..READS_OF_SWEEP)
                    .map_while(|_| self.read_next(now))
                    .collect();
                if probes.len() < READS_OF_SWEEP {
                    self.further = FurtherReads::AfterSweep;
                }
                probes
            }
        }
    }

    fn begin_sweep(&mut self) {
        self.begin_round();
        self.further = FurtherReads::Sweep;
    }

    fn begin_round(&mut self) {
        self.round = Round {
            next: Default::default(),
            last: self.watches.keys().next_back().copied().unwrap_or_default(),
        };
    }

    fn read_in_turn(&mut self, now: Instant) -> Option<Request> {
        self.read_next(now).or_else(|| {
            self.begin_round();
            self.read_next(now)
        })
    }

    /// Returns the probe for the next key of the round.
    fn read_next(&mut self, now: Instant) -> Option<Request> {
        let (first, first_index) = self.round.next;
        let last = self.round.last;

        for (&id, watch) in self
            .watches
            .range(first..)
            .take_while(|(id, _)| **id <= last)
        {
            let index = if id == first { first_index } else { 0 };
            let timeout = watch.request.details.as_ref()?.options.reply_timeout;
            let deadline = now.saturating_add(timeout.max(PROBE_INTERVAL));

            if let Some(probe) = watch.request.to_key_probe(id, index, deadline) {
                self.round.next = (id, index + 1);
                return Some(probe);
            }
        }
        None
    }
}

/// The time between two probes. The guard leaves time for that, a probe without a reply, a dial and
/// two round trips.
const PROBE_INTERVAL: Duration = Duration::from_millis(500);

/// For how long the count of evictions stands still before a sweep: two probes. The sweep then has
/// 500 ms before another client may get a grant.
const EVICTION_END: Duration = Duration::from_millis(900);

/// How many further keys each probe reads while the server evicts. With the default ttl, that adds
/// two thirds to the renewals of 1,000 leases.
const READS_WHILE_EVICTING: usize = 32;

/// How many keys a sweep reads in one round trip.
const READS_OF_SWEEP: usize = 512;
