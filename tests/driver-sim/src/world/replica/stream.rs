//! Decides which writes a replica has, and what its primary reports of it.

use std::collections::VecDeque;
use std::sync::Arc;

use redlock_core::MemoryNode;

use crate::choices::Millis;
use crate::world::info::ListedReplica;

/// It is as far behind as Redis allows: it has the writes up to the last one that a `WAIT` or a
/// list of replicas has confirmed.
#[derive(Clone, Default)]
pub(crate) struct Replica {
    confirmed: Arc<Snapshot>,
    /// The later writes, the oldest first.
    unconfirmed: VecDeque<Arc<Snapshot>>,
    /// How many writes the primary has executed.
    writes: u64,
    /// The last fault, which may be over.
    fault: Option<Fault>,
    /// Until then, clients with the default settings may go on without it.
    optional_until: Millis,
    promotions: u64,
    /// How many faults have made it load a copy, or will when they end.
    copies: u64,
}

/// What is wrong with a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReplicaState {
    /// It gets each write this much later.
    Lagging(Millis),
    /// It loads a copy of the primary, which lists it as online at offset 0.
    Loading,
    /// It acknowledges nothing, and its connection stays open.
    Frozen,
    /// Its connection is closed.
    Gone,
    /// It is frozen, and then takes the place of the primary.
    AwaitingPromotion,
}

#[derive(Clone, Copy)]
struct Fault {
    state: ReplicaState,
    since: Millis,
    until: Millis,
}

/// The keys of a primary right after a write.
#[derive(Default)]
pub(crate) struct Snapshot {
    writes: u64,
    at: Millis,
    keys: MemoryNode,
}

/// The offset before the first write. Only a replica that loads its copy is at 0.
pub(crate) const FIRST_OFFSET: u64 = 10;

/// The default `repl-timeout`.
pub(crate) const REPLICATION_TIMEOUT: Millis = 60_000;

impl Snapshot {
    /// Makes a write that no replica ever confirms.
    pub(super) fn lost() -> Self {
        Self {
            writes: u64::MAX,
            at: Millis::MAX - 1,
            keys: MemoryNode::new(),
        }
    }
}

/// Questions.
impl Replica {
    pub(crate) fn keys(&self) -> &MemoryNode {
        &self.confirmed.keys
    }

    pub(crate) const fn primary_offset(&self) -> u64 {
        FIRST_OFFSET + self.writes
    }

    pub(crate) fn confirmed_offset(&self) -> u64 {
        FIRST_OFFSET + self.confirmed.writes
    }

    /// Returns how often it has asked for a copy of the primary, which includes its first one.
    pub(crate) fn syncs(&self, now: Millis) -> u64 {
        let is_gone = self.state(now) == Some(ReplicaState::Gone);
        1 + self.copies - u64::from(is_gone)
    }

    /// Returns how often a replica has taken the place of this primary.
    pub(crate) const fn promotions(&self) -> u64 {
        self.promotions
    }

    /// Returns whether it may lack a write that a client with the default settings has counted.
    pub(crate) const fn is_optional(&self, now: Millis) -> bool {
        now < self.optional_until
    }

    /// Returns whether a new fault may begin. A failover needs a replica that has each write that
    /// counts.
    pub(crate) fn is_healthy(&self, now: Millis) -> bool {
        let has_fault = self.fault.is_some_and(|it| now <= it.until);
        !has_fault && !self.is_awaiting_promotion() && !self.is_optional(now)
    }

    pub(crate) fn state(&self, now: Millis) -> Option<ReplicaState> {
        self.fault.filter(|it| now < it.until).map(|it| it.state)
    }

    /// Returns since when it has replied to no other server.
    pub(crate) fn silent_since(&self, now: Millis) -> Option<Millis> {
        match self.state(now)? {
            ReplicaState::Frozen | ReplicaState::Gone => self.fault.map(|it| it.since),
            ReplicaState::Lagging(_) | ReplicaState::Loading | ReplicaState::AwaitingPromotion => {
                None
            }
        }
    }

    /// Returns whether the primary has closed its connection, after a silence of `timeout`.
    pub(in crate::world) fn is_dropped(&self, now: Millis, timeout: Millis) -> bool {
        let is_silent = matches!(
            self.state(now),
            Some(ReplicaState::Frozen | ReplicaState::AwaitingPromotion)
        );
        is_silent && self.fault.is_some_and(|it| now > it.since + timeout)
    }

    /// Returns its entry in the primary's list, unless it has closed its connection.
    pub(in crate::world) fn listed_as(
        &self,
        host: String,
        port: u16,
        now: Millis,
    ) -> Option<ListedReplica> {
        let confirmed = self.confirmed_offset();
        let since = self.fault.map_or(now, |it| it.since);

        let (offset, silence) = match self.state(now) {
            None | Some(ReplicaState::Lagging(_)) => (confirmed, 0),
            Some(ReplicaState::Loading) => (0, 0),
            Some(ReplicaState::Frozen | ReplicaState::AwaitingPromotion) => {
                (confirmed, now - since)
            }
            Some(ReplicaState::Gone) => return None,
        };

        Some(ListedReplica {
            host,
            port,
            offset,
            silence,
        })
    }

    /// Returns from when on it can confirm a write. That is 0 if it has done so.
    pub(super) fn confirms_at(&self, write: Option<&Snapshot>, now: Millis) -> Millis {
        let fault_ends_at = self.fault.map_or(0, |it| it.until);
        let state = self.state(now);

        let Some(write) = write.filter(|write| write.writes > self.confirmed.writes) else {
            let has_no_data = matches!(state, Some(ReplicaState::Loading | ReplicaState::Gone));
            return if has_no_data { fault_ends_at } else { 0 };
        };

        let delayed_until = match state {
            _ if self.is_awaiting_promotion() => Millis::MAX,
            Some(ReplicaState::Lagging(lag)) => fault_ends_at.min(write.at.saturating_add(lag)),
            _ => fault_ends_at,
        };
        delayed_until.max(write.at + 1)
    }

    fn is_awaiting_promotion(&self) -> bool {
        self.fault
            .is_some_and(|it| it.state == ReplicaState::AwaitingPromotion)
    }
}

/// Changes.
impl Replica {
    pub(in crate::world) const fn begin_fault(
        &mut self,
        state: ReplicaState,
        since: Millis,
        until: Millis,
    ) {
        if matches!(state, ReplicaState::Loading | ReplicaState::Gone) {
            self.copies += 1;
        }

        self.fault = Some(Fault {
            state,
            since,
            until,
        });
    }

    pub(in crate::world) const fn make_optional_until(&mut self, end: Millis) {
        self.optional_until = end;
    }

    /// Adds a write to the stream, after which the primary has these keys.
    pub(super) fn append(&mut self, keys: MemoryNode, at: Millis) -> Arc<Snapshot> {
        self.writes += 1;

        let writes = self.writes;
        let write = Arc::new(Snapshot { writes, at, keys });
        self.unconfirmed.push_back(Arc::clone(&write));
        write
    }

    /// Takes a write, and all before it.
    pub(super) fn acknowledge(&mut self, write: Arc<Snapshot>) {
        if write.writes > self.confirmed.writes {
            self.unconfirmed.retain(|it| it.writes > write.writes);
            self.confirmed = write;
        }
    }

    /// Takes all writes that can have arrived.
    pub(super) fn acknowledge_arrived(&mut self, now: Millis) {
        let has_arrived = |write: &&Arc<Snapshot>| self.confirms_at(Some(write), now) <= now;

        if let Some(last) = self.unconfirmed.iter().rfind(has_arrived) {
            self.acknowledge(Arc::clone(last));
        }
    }

    /// Makes it the primary. Returns its keys, and the time of its last write.
    pub(super) fn promote(&mut self) -> (MemoryNode, Millis) {
        if self.is_awaiting_promotion() {
            self.fault = self.fault.map(|fault| Fault {
                state: ReplicaState::Frozen,
                ..fault
            });
        }

        self.promotions += 1;
        (self.confirmed.keys.clone(), self.confirmed.at)
    }

    /// Goes on at the offset of another stream, so that no connection sees an offset fall.
    pub(in crate::world) fn continue_stream_of(&mut self, other: &Self) {
        self.writes = self.writes.max(other.writes);
    }
}
