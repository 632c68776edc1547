//! The watched keys of a server, and the state of the connection for them.

use std::collections::BTreeMap;
use std::mem;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Waker;
use std::time::Duration;

use futures_util::task::AtomicWaker;
use redlock_core::{Cause, CauseKind, Instant};

use crate::redis::connect::backoff;
use crate::runtime::CancelSignal;

/// Guarded by a lock that is held for a few steps only, and in which no foreign code runs.
pub(super) struct TrackingState<C> {
    phase: TrackingPhase<C>,
    /// The generation of the last attempt to connect, and of the connection that it opens.
    generation: u64,
    /// When a watch last ended, or the connection was opened.
    used: Instant,
    connected_at: Instant,
    /// Failed attempts in a row, and connections that broke soon.
    failures: u32,
    subscribers: BTreeMap<Arc<str>, Vec<Arc<Subscriber>>>,
    watches: usize,
}

#[derive(Clone)]
pub(super) enum TrackingPhase<C> {
    Idle,
    /// A task connects. It ends when the signal is dropped.
    Connecting {
        replaced: Arc<CancelSignal>,
        /// The task goes on, but no watch waits for it any more.
        is_late: bool,
    },
    /// The same task closes the connection when it is not needed any more.
    Up {
        connection: C,
        /// Ends that task when it is dropped.
        _replaced: Arc<CancelSignal>,
    },
    /// The last attempt has failed. The next one is not made before this instant.
    BackingOff(Instant),
    Closed,
}

impl<C> TrackingState<C> {
    pub(super) const fn new() -> Self {
        Self {
            phase: TrackingPhase::Idle,
            generation: 0,
            used: Instant::EPOCH,
            connected_at: Instant::EPOCH,
            failures: 0,
            subscribers: BTreeMap::new(),
            watches: 0,
        }
    }

    pub(super) const fn phase(&self) -> &TrackingPhase<C> {
        &self.phase
    }

    pub(super) const fn generation(&self) -> u64 {
        self.generation
    }

    /// Returns whether the connection of this generation is open.
    pub(super) const fn is_up(&self, generation: u64) -> bool {
        self.generation == generation && matches!(self.phase, TrackingPhase::Up { .. })
    }

    /// Returns whether there is no connection, and will be none soon.
    pub(super) fn is_unavailable(&self, now: Instant) -> bool {
        match self.phase {
            TrackingPhase::Idle | TrackingPhase::Up { .. } => false,
            TrackingPhase::Connecting { is_late, .. } => is_late,
            TrackingPhase::BackingOff(until) => now < until,
            TrackingPhase::Closed => true,
        }
    }

    /// Enters a phase, and returns the one before.
    pub(super) const fn replace_phase(&mut self, next: TrackingPhase<C>) -> TrackingPhase<C> {
        mem::replace(&mut self.phase, next)
    }

    /// Enters the phase of a new attempt, and returns its generation.
    pub(super) fn connect(&mut self) -> u64 {
        self.phase = TrackingPhase::Connecting {
            replaced: Arc::new(CancelSignal::new()),
            is_late: false,
        };
        self.generation += 1;
        self.generation
    }

    /// Notes that the attempt of this generation has succeeded, and returns the next phase. Returns
    /// `None` if that attempt was given up.
    pub(super) fn connected(
        &mut self,
        generation: u64,
        now: Instant,
        connection: C,
    ) -> Option<TrackingPhase<C>> {
        let replaced = self.running_attempt(generation)?;
        self.used = now;
        self.connected_at = now;
        Some(TrackingPhase::Up {
            connection,
            _replaced: replaced,
        })
    }

    /// Returns the phase when the attempt of this generation takes longer than watches wait.
    pub(super) fn late(&self, generation: u64) -> Option<TrackingPhase<C>> {
        Some(TrackingPhase::Connecting {
            replaced: self.running_attempt(generation)?,
            is_late: true,
        })
    }

    /// Returns the signal that keeps the task of this generation alive, if it is still connecting.
    fn running_attempt(&self, generation: u64) -> Option<Arc<CancelSignal>> {
        match &self.phase {
            TrackingPhase::Connecting { replaced, .. } if self.generation == generation => {
                Some(Arc::clone(replaced))
            }
            _ => None,
        }
    }

    /// Counts a failure, and returns when to connect again. Returns `None` if the connection has
    /// been given up already.
    pub(super) fn back_off(&mut self, now: Instant, cause: &Cause, random: u64) -> Option<Instant> {
        let was_stable = match self.phase {
            TrackingPhase::Connecting { .. } => false,
            TrackingPhase::Up { .. } => now.saturating_since(self.connected_at) >= MIN_STABLE_TIME,
            TrackingPhase::Idle | TrackingPhase::BackingOff(_) | TrackingPhase::Closed => {
                return None;
            }
        };

        if was_stable {
            self.failures = 0;
        }
        self.failures = self.failures.saturating_add(1);

        let pause = if refuses_tracking(cause) {
            REFUSAL_BACKOFF
        } else {
            backoff::pause(self.failures, backoff::BACKGROUND, random)
        };
        Some(now.saturating_add(pause))
    }

    /// Returns when the connection was last needed, which is `now` while a key is watched.
    pub(super) const fn last_used(&self, now: Instant) -> Instant {
        if self.is_watched() { now } else { self.used }
    }

    pub(super) const fn is_watched(&self) -> bool {
        self.watches > 0
    }

    /// Adds a subscriber for a key, unless there are too many, or there will be no connection soon.
    pub(super) fn subscribe(&mut self, now: Instant, key: &Arc<str>) -> Option<Arc<Subscriber>> {
        if self.watches >= MAX_WATCHES || self.is_unavailable(now) {
            return None;
        }

        self.watches += 1;
        let subscriber = Arc::new(Subscriber::default());
        self.subscribers
            .entry(Arc::clone(key))
            .or_default()
            .push(Arc::clone(&subscriber));
        Some(subscriber)
    }

    /// Removes a subscriber, and the entry of its key with the last one.
    pub(super) fn unsubscribe(
        &mut self,
        now: Instant,
        key: &Arc<str>,
        subscriber: &Arc<Subscriber>,
    ) {
        let Some(subscribers) = self.subscribers.get_mut(key) else {
            return;
        };
        let Some(at) = subscribers
            .iter()
            .position(|other| Arc::ptr_eq(other, subscriber))
        else {
            return;
        };

        subscribers.swap_remove(at);
        if subscribers.is_empty() {
            self.subscribers.remove(key);
        }

        self.watches -= 1;
        self.used = now;
    }

    pub(super) fn subscribers(&self, key: &[u8]) -> Vec<Arc<Subscriber>> {
        let key = str::from_utf8(key).ok();
        key.and_then(|key| self.subscribers.get(key))
            .cloned()
            .unwrap_or_default()
    }

    pub(super) fn subscribers_of(&self, matches: impl Fn(&str) -> bool) -> Vec<Arc<Subscriber>> {
        self.subscribers
            .iter()
            .filter(|(key, _)| matches(key))
            .flat_map(|(_, all)| all)
            .cloned()
            .collect()
    }

    pub(super) fn all_subscribers(&self) -> Vec<Arc<Subscriber>> {
        self.subscribers_of(|_| true)
    }
}

/// Is notified when its key has changed.
#[derive(Debug, Default)]
pub(super) struct Subscriber {
    changed: AtomicBool,
    moved: AtomicBool,
    waker: AtomicWaker,
}

impl Subscriber {
    pub(super) fn register(&self, waker: &Waker) {
        self.waker.register(waker);
    }

    pub(super) fn wake(&self) {
        self.waker.wake();
    }
    pub(super) fn on_changed(&self) {
        self.changed.store(true, Ordering::Release);
        self.waker.wake();
    }

    /// Ends the watch, because another server has the slot of the key.
    pub(super) fn on_moved(&self) {
        self.moved.store(true, Ordering::Release);
        self.waker.wake();
    }

    pub(super) fn has_moved(&self) -> bool {
        self.moved.load(Ordering::Acquire)
    }

    /// Whether the key has changed since the last call.
    pub(super) fn take_changed(&self) -> bool {
        self.changed.swap(false, Ordering::AcqRel)
    }
}

/// Returns whether a failure shows that the server cannot track keys, or does not allow it.
fn refuses_tracking(cause: &Cause) -> bool {
    match cause.kind() {
        CauseKind::Rejected | CauseKind::UnexpectedReply => true,
        // Errors such as `LOADING` are transient, so only `ERR` counts as a refusal.
        CauseKind::Server => cause.code().is_none_or(|code| code == "ERR"),
        _ => false,
    }
}

/// The most watches at one node at a time.
pub(super) const MAX_WATCHES: usize = 10_000;

/// A connection that has lasted this long ends the series of failures.
const MIN_STABLE_TIME: Duration = Duration::from_secs(10);

/// How long to wait after the server has refused to track keys.
pub(super) const REFUSAL_BACKOFF: Duration = Duration::from_secs(60);
