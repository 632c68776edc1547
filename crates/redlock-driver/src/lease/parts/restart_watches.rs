//! Decides when a held lease asks its nodes to report a restart, and remembers these *watches*.
//!
//! Most leases end before their first watch is due, so a short call costs nothing.

use std::time::Duration;

use redlock_core::Instant;

use crate::request::RequestId;

/// The watches of one lease. Each ends with one reply, and is then made again.
#[derive(Default)]
pub(crate) struct RestartWatches {
    /// When the last attempt was sent. A later restart may have lost its key.
    attempt_at: Instant,
    /// When watches are made next. `None` if all are in place, or the nodes report no restarts.
    due_at: Option<Instant>,
    /// One for each node, from the first watch on.
    nodes: Box<[NodeWatch]>,
}

#[derive(Clone, Copy)]
struct NodeWatch {
    /// The lease knows of all restarts that were found up to this time.
    since: Instant,
    state: WatchState,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum WatchState {
    Missing,
    Sending,
    Parked(RequestId),
}

/// A watch that is to be made.
pub(crate) struct DueWatch {
    pub(crate) node: usize,
    pub(crate) since: Instant,
    /// The watch that it replaces.
    pub(crate) replaces: Option<RequestId>,
}

impl RestartWatches {
    /// Notes an attempt at nodes that report restarts.
    #[inline]
    pub(crate) const fn on_attempt(&mut self, now: Instant) {
        self.attempt_at = now;
        self.due_at = Some(now.saturating_add(DELAY));
    }

    #[inline]
    pub(crate) const fn due_at(&self) -> Option<Instant> {
        self.due_at
    }

    /// Returns the watches that a held lease makes at a call of its timer. The first are made at any
    /// call, so that they precede the first renewal.
    pub(crate) fn take_due(&mut self, now: Instant, nodes: usize, may_move: bool) -> Vec<DueWatch> {
        let Some(due_at) = self.due_at else {
            return Vec::new();
        };
        if self.nodes.is_empty() {
            let missing = NodeWatch {
                since: self.attempt_at,
                state: WatchState::Missing,
            };
            self.nodes = vec![missing; nodes].into();
        } else if now < due_at {
            return Vec::new();
        }

        // In a cluster, the key may have gone to another primary.
        self.due_at = may_move.then(|| now.saturating_add(MOVE_INTERVAL));

        let mut due = Vec::new();
        for (node, watch) in self.nodes.iter_mut().enumerate() {
            let replaces = match watch.state {
                WatchState::Missing => None,
                WatchState::Parked(id) if may_move => Some(id),
                WatchState::Parked(_) | WatchState::Sending => continue,
            };
            watch.state = WatchState::Sending;
            due.push(DueWatch {
                node,
                since: watch.since,
                replaces,
            });
        }
        due
    }

    /// Notes that a node has taken a watch. Returns false if that is not needed any more.
    pub(crate) fn on_sent(&mut self, node: usize, id: RequestId) -> bool {
        match self.nodes.get_mut(node) {
            Some(watch) if watch.state == WatchState::Sending => {
                watch.state = WatchState::Parked(id);
                true
            }
            _ => false,
        }
    }

    /// Notes that a watch has ended, with a restart or because its node has stopped.
    pub(crate) fn on_ended(&mut self, now: Instant, node: usize, has_restarted: bool) {
        let Some(watch) = self.nodes.get_mut(node) else {
            return;
        };
        watch.state = WatchState::Missing;

        let due_at = if has_restarted {
            watch.since = now;
            now
        } else {
            now.saturating_add(DELAY)
        };
        self.due_at = Some(self.due_at.map_or(due_at, |earlier| earlier.min(due_at)));
    }

    /// Removes all watches, because the lease has ended. Returns those to cancel, with their nodes.
    #[inline]
    pub(crate) fn take_all(&mut self) -> Vec<(usize, RequestId)> {
        if self.nodes.is_empty() {
            return Vec::new();
        }

        let mut parked = Vec::new();
        for (node, watch) in std::mem::take(&mut self.nodes).iter().enumerate() {
            if let WatchState::Parked(id) = watch.state {
                parked.push((node, id));
            }
        }
        parked
    }
}

/// How long after its attempt a lease makes its watches. With the default operation timeout, its
/// timer is set for this time anyway.
const DELAY: Duration = Duration::from_millis(500);

/// How often a lease on a cluster makes its watch again.
const MOVE_INTERVAL: Duration = Duration::from_secs(5);
