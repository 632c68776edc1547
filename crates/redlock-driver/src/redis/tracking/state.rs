//! The watched keys of a server, and the state of the connection for them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::task::AtomicWaker;
use redlock_core::{Cause, CauseKind, Instant};

use crate::redis::connect::backoff;
use crate::runtime::CancelSignal;

/// Guarded by a lock that is held for a few steps only, and in which no foreign code runs.
pub(super) struct TrackingState<C> {
    pub(super) phase: TrackingPhase<C>,
    /// The generation of the last attempt to connect, and of the connection that it opens.
    pub(super) generation: u64,
    /// When a watch last ended, or the connection was opened.
    pub(super) used: Instant,
    connected_at: Instant,
    /// Failed attempts in a row, and connections that broke soon.
    failures: u32,
    subscribers: BTreeMap<Arc<str>, Vec<Arc<Subscriber>>>,
    watches: usize,
}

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
        replaced: Arc<CancelSignal>,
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

    /// Enters the phase of a new attempt, and returns its generation.
    pub(super) fn connect(&mut self) -> u64 {
        self.phase = TrackingPhase::Connecting {
            replaced: Arc::new(CancelSignal::new()),
            is_late: false,
        };
        self.generation += 1;
        self.generation
    }

    /// The phase after the attempt of this generation has succeeded.
    pub(super) fn connected(
        &mut self,
        generation: u64,
        now: Instant,
        connection: C,
    ) -> Option<TrackingPhase<C>> {
        let TrackingPhase::Connecting { replaced, .. } = &self.phase else {
            return None;
        };
        if self.generation != generation {
            return None;
        }
        (self.used, self.connected_at) = (now, now);
        Some(TrackingPhase::Up {
            connection,
            replaced: Arc::clone(replaced),
        })
    }

    /// Returns the phase when the attempt of this generation takes longer than watches wait.
    pub(super) fn late(&self, generation: u64) -> Option<TrackingPhase<C>> {
        let TrackingPhase::Connecting { replaced, .. } = &self.phase else {
            return None;
        };
        (self.generation == generation).then(|| TrackingPhase::Connecting {
            replaced: Arc::clone(replaced),
            is_late: true,
        })
    }

    /// When to connect again after a failure; `None` if the failure is known.
    pub(super) fn back_off(&mut self, now: Instant, cause: &Cause, random: u64) -> Option<Instant> {
        match self.phase {
            TrackingPhase::Connecting { .. } => {}
            TrackingPhase::Up { .. } if now.saturating_since(self.connected_at) < PROVEN => {}
            TrackingPhase::Up { .. } => self.failures = 0,
            TrackingPhase::Idle | TrackingPhase::BackingOff(_) | TrackingPhase::Closed => {
                return None;
            }
        }
        self.failures = self.failures.saturating_add(1);
        let refused = match cause.kind() {
            CauseKind::Rejected | CauseKind::UnexpectedReply => true,
            // Errors such as `LOADING` are transient, so only `ERR` counts as a refusal.
            CauseKind::Server => cause.code().is_none_or(|code| code == "ERR"),
            _ => false,
        };
        let pause = if refused {
            REFUSED
        } else {
            backoff::pause(self.failures, backoff::BACKGROUND, random)
        };
        Some(now.saturating_add(pause))
    }

    pub(super) const fn is_watched(&self) -> bool {
        self.watches > 0
    }

    /// Adds a subscriber for a key, unless there are too many, or there will be no connection soon.
    pub(super) fn subscribe(&mut self, now: Instant, key: &Arc<str>) -> Option<Arc<Subscriber>> {
        let backs_off = matches!(self.phase, TrackingPhase::BackingOff(until) if now < until);
        if self.watches >= MOST_WATCHES
            || backs_off
            || matches!(
                self.phase,
                TrackingPhase::Closed | TrackingPhase::Connecting { is_late: true, .. }
            )
        {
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

impl<C: Clone> Clone for TrackingPhase<C> {
    fn clone(&self) -> Self {
        match self {
            Self::Idle => Self::Idle,
            Self::Connecting { replaced, is_late } => Self::Connecting {
                replaced: Arc::clone(replaced),
                is_late: *is_late,
            },
            Self::Up {
                connection,
                replaced,
            } => Self::Up {
                connection: connection.clone(),
                replaced: Arc::clone(replaced),
            },
            Self::BackingOff(until) => Self::BackingOff(*until),
            Self::Closed => Self::Closed,
        }
    }
}

/// Is notified when its key has changed.
#[derive(Debug, Default)]
pub(super) struct Subscriber {
    changed: AtomicBool,
    moved: AtomicBool,
    pub(super) waker: AtomicWaker,
}

impl Subscriber {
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

/// The most watches at one node at a time.
pub(super) const MOST_WATCHES: usize = 10_000;

/// A connection that has lasted this long ends the series of failures.
const PROVEN: Duration = Duration::from_secs(10);

/// How long to wait after the server has refused to track keys.
pub(super) const REFUSED: Duration = Duration::from_secs(60);
