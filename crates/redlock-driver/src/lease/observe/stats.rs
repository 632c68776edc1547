//! Counters of the operations of a manager.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use redlock_core::{
    CauseKind, Error, Event, ExtendError, LossReason, MachineStats, ReleaseOutcome, Reply,
};

use super::histogram::{Histogram, Stopwatch, Times};
use super::oldest::OldestLease;
use super::overload::{is_overload, is_prevented_by};

/// Counters of a manager, from its start. They are read one after the other, so they may not match
/// exactly while leases are running. `stale_replies`, `clock_regressions` and `forgotten_cleanups`
/// grow only when a lease is over.
///
/// The queues of the manager count in the fields that name items, claims or queues, and in no
/// others.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Stats {
    /// Leases acquired.
    pub acquired: u64,
    /// Acquires that ended without a lease, also because the caller gave up after its turn had
    /// come. Each lease that `lock_any` or `Locks` tries in vain counts, even if the call succeeds.
    pub not_acquired: u64,
    /// Calls that failed because another client has the resource:
    /// [`is_taken`](redlock_core::NotAcquired::is_taken) is true for their error. A call of
    /// `lock_any` or `Locks` counts once, as in [`waited`](Self::waited).
    pub taken: u64,
    /// Calls that failed because too few nodes gave a usable reply:
    /// [`is_unreachable`](redlock_core::NotAcquired::is_unreachable) is true for their error. They
    /// count as in [`taken`](Self::taken). Those in [`evicting`](Self::evicting) are left out.
    pub unreachable: u64,
    /// The part of [`unreachable`](Self::unreachable) that failed because this client has more
    /// calls than the servers can take.
    pub overloaded: u64,
    /// Calls that failed because servers that reply are evicting keys, and so grant no lease: see
    /// [`allow_eviction`](redlock_core::ConfigBuilder::allow_eviction). They count as in
    /// [`taken`](Self::taken).
    pub evicting: u64,
    /// Failed attempts after which another attempt was made.
    pub attempts_failed: u64,
    /// Successful calls of `extend`.
    pub extended: u64,
    /// Successful automatic renewals.
    pub renewed: u64,
    /// Automatic renewals that failed and were repeated.
    pub renewals_failed: u64,
    /// Leases that were known to be lost before they were released or dropped. A loss that only the
    /// release finds counts in [`already_expired`](Self::already_expired).
    pub lost: u64,
    /// Leases that ended without a release, because the handle was dropped or the manager closed. A
    /// listener gets `Lost` with the reason `Closed` for them.
    pub given_up: u64,
    /// Leases that were handed over. One that is taken over counts as acquired.
    pub handed_over: u64,
    /// Successful releases.
    pub released: u64,
    /// Releases of a lease that had already ended.
    pub already_expired: u64,
    /// Releases that too few nodes have confirmed, also those that [`close`](crate::Manager::close)
    /// has given up.
    pub not_released: u64,
    /// Replies that came too late to be used.
    pub stale_replies: u64,
    /// Readings of the clock that were earlier than the previous one. A few are harmless.
    pub clock_regressions: u64,
    /// Clean-ups that were given up because a node did not reply. Their keys may stay until their
    /// ttl is over.
    pub forgotten_cleanups: u64,
    /// Attempts that were repeated because the nodes gave different fencing numbers. If there are
    /// many, consider `shared_fencing`.
    pub fencing_disagreements: u64,
    /// Leases and clean-ups in progress.
    pub running: u64,
    /// The lease that has been held for the longest time, among those that are still held. Work that
    /// hangs shows only here, because its lease is renewed until
    /// [`max_hold`](redlock_core::ConfigBuilder::max_hold). To leave out a leader, call
    /// [`Manager::oldest_lease_where`](crate::Manager::oldest_lease_where).
    pub oldest_lease: Option<OldestLease>,
    /// How long calls took that returned a lease or [`NotAcquired`](redlock_core::NotAcquired),
    /// with their time behind other callers. A call of `lock_any` counts once, and one of `Locks`
    /// once at the manager of its first lock.
    pub waited: Histogram,
    /// How long callers had their leases: until the result of the release, or until the lease was
    /// dropped or lost.
    pub held: Histogram,
    /// Items that were added to a queue, without those whose id it had already.
    pub items_added: u64,
    /// Items that a queue has handed out. Each attempt counts.
    pub items_claimed: u64,
    /// Items that were completed.
    pub items_completed: u64,
    /// Items that were given back without being completed, even if that has set them aside.
    pub items_given_back: u64,
    /// Claims that were lost while a worker had them.
    pub claims_lost: u64,
    /// Operations of queues that failed, because the server replied with an error or not in time.
    pub queue_errors: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Counters {
    pub(crate) times: Times,
    pub(crate) queues: Arc<QueueCounters>,
    /// The leases are the claims of a queue, and `queues` is shared with the manager on which the
    /// queue was made.
    pub(crate) is_of_claims: bool,
    acquired: AtomicU64,
    not_acquired: AtomicU64,
    taken: AtomicU64,
    unreachable: AtomicU64,
    overloaded: AtomicU64,
    evicting: AtomicU64,
    attempts_failed: AtomicU64,
    extended: AtomicU64,
    renewed: AtomicU64,
    renewals_failed: AtomicU64,
    lost: AtomicU64,
    given_up: AtomicU64,
    handed_over: AtomicU64,
    released: AtomicU64,
    already_expired: AtomicU64,
    not_released: AtomicU64,
    stale_replies: AtomicU64,
    clock_regressions: AtomicU64,
    forgotten_cleanups: AtomicU64,
    fencing_disagreements: AtomicU64,
}

/// A script of a queue. Not part of the API.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "`redlock-claims` describes the scripts")]
#[expect(
    clippy::exhaustive_enums,
    reason = "hidden, and only for our own crates"
)]
pub enum QueueScript {
    Add,
    Update,
    Claim,
    Prolong,
    KeyCheck,
    Complete,
    GiveBack,
    Backlog,
    Counts,
    List,
    Revive,
    Remove,
    ReviveOldest,
    Clear,
}

/// What all queues of a manager have done.
#[derive(Debug, Default)]
pub(crate) struct QueueCounters {
    added: AtomicU64,
    claimed: AtomicU64,
    completed: AtomicU64,
    given_back: AtomicU64,
    lost: AtomicU64,
    errors: AtomicU64,
}

impl QueueCounters {
    /// Counts what a script has done, by its reply.
    pub(crate) fn count(&self, script: QueueScript, reply: &Reply) {
        let counter = match (script, reply) {
            // The reply has a digit for each item: 1 if it was added, 0 if its id is known.
            (QueueScript::Add, Reply::Text(digits)) => {
                let added = digits.iter().filter(|digit| **digit == b'1').count();
                self.added.fetch_add(added as u64, Ordering::Relaxed);
                return;
            }
            // An update of an unknown id adds the item, and only then replies 1.
            (QueueScript::Add | QueueScript::Update, Reply::Int(1)) => &self.added,
            (QueueScript::Claim, Reply::Array(_)) => &self.claimed,
            (QueueScript::Complete, Reply::Int(1..)) => &self.completed,
            (QueueScript::GiveBack, Reply::Int(1..)) => &self.given_back,
            // The script has changed no item, or has no counter.
            _ => return,
        };
        counter.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns the counter for an event of a claim, if that is an error or a loss.
    fn counter_for(&self, event: &Event, stopwatch: Stopwatch) -> Option<&AtomicU64> {
        match event {
            Event::AcquireFailed(failure) if failure.is_unreachable() => Some(&self.errors),
            Event::RenewFailed { .. }
            | Event::ExtendFailed(ExtendError::NotExtended(_))
            | Event::ReleaseFailed(_) => Some(&self.errors),
            // The worker has dropped the claim, or closed its manager.
            Event::Lost {
                reason: LossReason::Closed,
            } => None,
            // A claim that was lost may be released later, and then has both events. The first
            // stops its stopwatch, so that the loss is counted once.
            Event::Lost { .. } | Event::Released(ReleaseOutcome::AlreadyExpired)
                if stopwatch.is_running() =>
            {
                Some(&self.lost)
            }
            _ => None,
        }
    }

    pub(crate) fn count_error(&self) {
        self.errors.fetch_add(1, Ordering::Relaxed);
    }
}

impl Counters {
    /// Makes the counters for the claims of a queue on this manager.
    pub(crate) fn for_claims(&self) -> Self {
        Self {
            queues: Arc::clone(&self.queues),
            is_of_claims: true,
            ..Self::default()
        }
    }

    /// Counts an event of a lease, before its stopwatch gets the event.
    pub(crate) fn count(&self, event: &Event, stopwatch: Stopwatch) {
        if self.is_of_claims
            && let Some(counter) = self.queues.counter_for(event, stopwatch)
        {
            counter.fetch_add(1, Ordering::Relaxed);
            return;
        }

        let counter = match event {
            Event::Acquired { .. } => &self.acquired,
            // A call that finds the nodes unreachable may be repeated during a failover, so
            // `count_failed_call` counts it once, when it ends. `is_counted` tells such a call from
            // one lease of a call for several, which is counted here.
            Event::AcquireFailed(failure) if stopwatch.is_counted() && failure.is_unreachable() => {
                return;
            }
            Event::AcquireFailed(_) => &self.not_acquired,
            Event::AttemptFailed { .. } => &self.attempts_failed,
            Event::Extended { .. } => &self.extended,
            Event::Renewed { .. } => &self.renewed,
            Event::RenewFailed { .. } => &self.renewals_failed,
            Event::Lost {
                reason: LossReason::Closed,
            } => &self.given_up,
            Event::Lost { .. } => &self.lost,
            Event::Released(ReleaseOutcome::Released) => &self.released,
            Event::Released(ReleaseOutcome::AlreadyExpired) => &self.already_expired,
            Event::ReleaseFailed(_) => &self.not_released,
            _ => return,
        };
        counter.fetch_add(1, Ordering::Relaxed);
    }

    /// Counts the error that a caller gets. `is_whole_call` says that one lease was the whole call.
    /// It is false if the call has tried several leases as its parts.
    pub(crate) fn count_failed_call(&self, error: &Error, is_whole_call: bool) {
        match error {
            Error::NotAcquired(failure) if failure.is_taken() => {
                self.taken.fetch_add(1, Ordering::Relaxed);
            }
            Error::NotAcquired(failure) if failure.is_unreachable() => {
                // If the call has tried several leases, `count` has counted each of them.
                if is_whole_call {
                    self.not_acquired.fetch_add(1, Ordering::Relaxed);
                }

                let counter = if is_prevented_by(failure, CauseKind::Evicting) {
                    &self.evicting
                } else {
                    &self.unreachable
                };
                counter.fetch_add(1, Ordering::Relaxed);

                if is_overload(failure) {
                    self.overloaded.fetch_add(1, Ordering::Relaxed);
                }
            }
            _ => {}
        }
    }

    pub(crate) fn count_unreleased(&self, leases: usize, claims: usize) {
        self.queues
            .errors
            .fetch_add(claims as u64, Ordering::Relaxed);
        self.not_released
            .fetch_add(leases as u64, Ordering::Relaxed);
    }

    pub(crate) fn count_hand_over(&self) {
        self.handed_over.fetch_add(1, Ordering::Relaxed);
    }

    /// Adds the counters of a lease that has ended.
    pub(crate) fn add(&self, machine: MachineStats) {
        let add = |counter: &AtomicU64, count| {
            // Most counts are zero. Skipping them avoids writes to a cache line that all threads
            // share.
            if count > 0 {
                counter.fetch_add(count, Ordering::Relaxed);
            }
        };
        add(
            &self.stale_replies,
            machine.stale_replies + machine.unknown_replies,
        );
        add(&self.clock_regressions, machine.clock_regressions);
        add(&self.forgotten_cleanups, machine.forgotten_cleanups);
        add(&self.fencing_disagreements, machine.fencing_disagreements);
    }

    /// Reads all counters. `running` is the number of leases and clean-ups in progress.
    pub(crate) fn snapshot(&self, running: usize, oldest_lease: Option<OldestLease>) -> Stats {
        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        Stats {
            acquired: read(&self.acquired),
            not_acquired: read(&self.not_acquired),
            taken: read(&self.taken),
            unreachable: read(&self.unreachable),
            overloaded: read(&self.overloaded),
            evicting: read(&self.evicting),
            attempts_failed: read(&self.attempts_failed),
            extended: read(&self.extended),
            renewed: read(&self.renewed),
            renewals_failed: read(&self.renewals_failed),
            lost: read(&self.lost),
            given_up: read(&self.given_up),
            handed_over: read(&self.handed_over),
            released: read(&self.released),
            already_expired: read(&self.already_expired),
            not_released: read(&self.not_released),
            stale_replies: read(&self.stale_replies),
            clock_regressions: read(&self.clock_regressions),
            forgotten_cleanups: read(&self.forgotten_cleanups),
            fencing_disagreements: read(&self.fencing_disagreements),
            running: running as u64,
            oldest_lease,
            waited: self.times.waited.snapshot(),
            held: self.times.held.snapshot(),
            items_added: read(&self.queues.added),
            items_claimed: read(&self.queues.claimed),
            items_completed: read(&self.queues.completed),
            items_given_back: read(&self.queues.given_back),
            claims_lost: read(&self.queues.lost),
            queue_errors: read(&self.queues.errors),
        }
    }
}
