//! Follows the attempts of a lease through the window of its manager.

use std::hash::BuildHasher as _;
use std::mem;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use foldhash::quality::FixedState;
use redlock_core::{CommandId, Instant, Token, quorum};

use crate::lease::window::{SharedWindow, SlotEnd, WaitKey, WindowSlot, WindowWaiter};
use crate::runtime::lock;

/// Where the last attempt of a lease is in the window.
///
/// Invariant: an attempt keeps its room until its replies or its timeout, even if its caller has
/// gone, because the server has the work all the same.
#[derive(Default)]
pub(crate) struct Admission {
    state: AdmissionState,
    /// The attempt was in a pause when it last stopped waiting.
    was_paused: bool,
    /// The oldest attempt that has timed out, and may still get its replies.
    overdue: Option<Box<OverdueAttempt>>,
    /// The leases that have got room from this one. They are to be told outside the lock.
    admitted: Vec<Arc<dyn WindowWaiter>>,
}

#[derive(Default)]
enum AdmissionState {
    #[default]
    Outside,
    /// The attempt asks for room again at this time.
    Paused(Instant),
    Waiting(SharedWindow, WaitKey),
    Inside(SharedWindow, WindowSlot, AwaitedReplies),
}

struct OverdueAttempt {
    window: SharedWindow,
    slot: WindowSlot,
    awaited: AwaitedReplies,
    /// The jitter of the pause that its replies may cause.
    random: u64,
}

/// Counts the results of the commands of one attempt.
#[derive(Clone, Default)]
struct AwaitedReplies {
    commands: Range<u64>,
    replies: usize,
    faults: usize,
}

impl Admission {
    pub(crate) const fn is_waiting(&self) -> bool {
        matches!(
            self.state,
            AdmissionState::Paused(_) | AdmissionState::Waiting(..)
        )
    }

    pub(crate) const fn was_paused(&self) -> bool {
        self.was_paused
    }

    /// Enters the window with a new attempt, or else waits there. Returns whether it has entered.
    /// `waiter` returns when the call began, and the lease.
    #[inline]
    pub(crate) fn enter(
        &mut self,
        now: Instant,
        timeout: Duration,
        shared: SharedWindow,
        waiter: impl FnOnce() -> (Instant, Arc<dyn WindowWaiter>),
    ) -> bool {
        // The last attempt may have ended before its replies.
        self.leave(now, SlotEnd::NoReply);

        let mut window = lock(&shared);
        if let Some(until) = window.paused_until(now, timeout) {
            self.state = AdmissionState::Paused(until);
            return false;
        }
        if let Some(slot) = window.try_enter(now, timeout) {
            drop(window);
            self.state = AdmissionState::Inside(shared, slot, AwaitedReplies::default());
            return true;
        }

        let (call_begun, lease) = waiter();
        let key = window.wait(call_begun, lease);
        drop(window);
        self.state = AdmissionState::Waiting(shared, key);
        false
    }

    /// Enters the window if room is reserved for the attempt that waits. Returns whether it was.
    pub(crate) fn enter_if_admitted(&mut self, now: Instant, timeout: Duration) -> bool {
        let AdmissionState::Waiting(shared, key) = &self.state else {
            return false;
        };

        let paused_until = lock(shared).paused_until(now, timeout);
        if let Some(until) = paused_until {
            self.leave(now, SlotEnd::NoReply);
            self.state = AdmissionState::Paused(until);
            return false;
        }

        let Some(slot) = lock(shared).take_reserved(*key, now, timeout) else {
            return false;
        };

        self.state = AdmissionState::Inside(Arc::clone(shared), slot, AwaitedReplies::default());
        true
    }

    /// Notes the commands of the attempt that has entered.
    #[inline]
    pub(crate) const fn on_sent(&mut self, first: CommandId, nodes: usize) {
        if let AdmissionState::Inside(_, _, awaited) = &mut self.state {
            awaited.commands = first.get()..first.get() + nodes as u64;
        }
    }

    /// Takes the result of any command of the lease, and leaves the window if it ends the attempt.
    #[inline]
    pub(crate) fn on_result(&mut self, now: Instant, id: CommandId, is_reply: bool) {
        if let AdmissionState::Inside(_, _, awaited) = &mut self.state
            && let Some(end) = awaited.count(id, is_reply)
        {
            self.leave(now, end);
        }

        if let Some(overdue) = &mut self.overdue
            && let Some(end) = overdue.awaited.count(id, is_reply)
        {
            if matches!(end, SlotEnd::Replied) {
                lock(&overdue.window).on_late_reply(now, overdue.slot, overdue.random);
            }
            self.overdue = None;
        }
    }

    /// Returns when [`on_timeout`](Self::on_timeout) is due.
    #[inline]
    pub(crate) fn deadline(&self) -> Option<Instant> {
        match &self.state {
            AdmissionState::Inside(_, slot, _) => Some(slot.deadline()),
            AdmissionState::Paused(until) => Some(*until),
            AdmissionState::Outside | AdmissionState::Waiting(..) => None,
        }
    }

    /// Ends a pause that is over, or leaves the window if the attempt has timed out.
    pub(crate) fn on_timeout(&mut self, now: Instant, token: Token) {
        if self.deadline().is_none_or(|deadline| now < deadline) {
            return;
        }

        if let AdmissionState::Inside(window, slot, awaited) = &self.state
            && self.overdue.is_none()
        {
            self.overdue = Some(Box::new(OverdueAttempt {
                window: Arc::clone(window),
                slot: *slot,
                awaited: awaited.clone(),
                random: FixedState::default().hash_one(token),
            }));
        }
        self.leave(now, SlotEnd::NoReply);
    }

    /// Tells the window if the caller has gone while its attempt waited.
    pub(crate) fn on_abandoned(&self, now: Instant, timeout: Duration) {
        if let AdmissionState::Waiting(shared, _) = &self.state {
            lock(shared).on_caller_gone(now, timeout);
        }
    }

    /// Stops waiting or frees the room, and passes it on.
    #[inline]
    pub(crate) fn leave(&mut self, now: Instant, end: SlotEnd) {
        if !matches!(self.state, AdmissionState::Outside) {
            self.leave_window(now, end);
        }
    }

    fn leave_window(&mut self, now: Instant, end: SlotEnd) {
        let state = mem::take(&mut self.state);
        self.was_paused = matches!(state, AdmissionState::Paused(_));

        let mut window;
        match &state {
            AdmissionState::Outside | AdmissionState::Paused(_) => return,
            AdmissionState::Waiting(shared, key) => {
                window = lock(shared);
                window.cancel(*key);
            }
            AdmissionState::Inside(shared, slot, _) => {
                window = lock(shared);
                window.leave(now, *slot, end);
            }
        }

        while let Some(lease) = window.pop_admitted(now) {
            self.admitted.push(lease);
        }
    }

    /// Returns the leases that have got room from this one, if there are any.
    #[inline]
    pub(crate) fn take_admitted(&mut self) -> Option<AdmittedLeases> {
        if self.admitted.is_empty() {
            return None;
        }
        Some(AdmittedLeases(mem::take(&mut self.admitted)))
    }
}

/// Leases for which room is reserved. Dropping this tells them, which runs wakers.
pub(crate) struct AdmittedLeases(Vec<Arc<dyn WindowWaiter>>);

impl Drop for AdmittedLeases {
    fn drop(&mut self) {
        self.0.drain(..).for_each(WindowWaiter::on_admitted);
    }
}

impl AwaitedReplies {
    /// Counts a result. Returns how the attempt ends, if this decides it.
    #[inline]
    fn count(&mut self, id: CommandId, is_reply: bool) -> Option<SlotEnd> {
        if !self.commands.contains(&id.get()) {
            return None;
        }

        let nodes = (self.commands.end - self.commands.start) as usize;
        if is_reply {
            self.replies += 1;
            (self.replies >= quorum(nodes)).then_some(SlotEnd::Replied)
        } else {
            self.faults += 1;
            (self.faults > nodes - quorum(nodes)).then_some(SlotEnd::NoReply)
        }
    }
}
