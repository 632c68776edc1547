//! Follows the attempts of a lease through the window of its manager.

use std::mem;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use redlock_core::{CommandId, Fault, Instant, Reply, quorum};

use crate::lease::window::{LateAttempt, SharedWindow, SlotEnd, WaitKey, WindowSlot, WindowWaiter};

/// Where the last attempt of a lease is in the window.
///
/// Invariant: an attempt keeps its room until its replies or its timeout, even if its caller has
/// gone, because the server has the work all the same.
#[derive(Default)]
pub(crate) struct Admission {
    state: AdmissionState,
    timed_out: Option<Box<TimedOut>>,
    /// The leases that have got room from this one. They are to be told outside the lock.
    admitted: Vec<Arc<dyn WindowWaiter>>,
}

#[derive(Default)]
enum AdmissionState {
    #[default]
    Outside,
    /// With the time at which to ask again, if the lease has room that it cannot use yet.
    Waiting(SharedWindow, WaitKey, Option<Instant>),
    Inside(SharedWindow, WindowSlot, AwaitedReplies),
}

/// Counts the results of the commands of one attempt.
#[derive(Clone, Default)]
struct AwaitedReplies {
    commands: Range<u64>,
    replies: usize,
    faults: usize,
    has_met_pause: bool,
    unacknowledged: Vec<CommandId>,
    may_stay_open: bool,
}

/// An attempt that has timed out, until its commands have their results.
struct TimedOut {
    window: SharedWindow,
    attempt: LateAttempt,
    awaited: AwaitedReplies,
}

impl Admission {
    pub(crate) const fn is_waiting(&self) -> bool {
        matches!(self.state, AdmissionState::Waiting(..))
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

        let mut window = shared.lock();
        if let Some(slot) = window.try_enter(now, timeout) {
            drop(window);
            self.state = AdmissionState::Inside(shared, slot, AwaitedReplies::default());
            return true;
        }

        let (call_begun, lease) = waiter();
        let key = window.wait(call_begun, lease);

        // There may be no attempt in flight that would pass its room on.
        self.admitted.extend(window.pop_admitted(now));
        drop(window);
        self.state = AdmissionState::Waiting(shared, key, None);
        false
    }

    /// Waits in the window with an attempt that a pause of the nodes has refused.
    pub(crate) fn wait_in_pause(
        &mut self,
        now: Instant,
        shared: SharedWindow,
        (call_begun, lease): (Instant, Arc<dyn WindowWaiter>),
    ) {
        self.leave(now, SlotEnd::Paused);

        let mut window = shared.lock();
        let key = window.wait_in_pause(now, call_begun, lease);
        self.admitted.extend(window.pop_admitted(now));
        drop(window);
        self.state = AdmissionState::Waiting(shared, key, None);
    }

    /// Enters the window if room is reserved for the attempt that waits. Returns whether it was.
    pub(crate) fn enter_if_admitted(&mut self, now: Instant, timeout: Duration) -> bool {
        let AdmissionState::Waiting(shared, key, due_at) = &mut self.state else {
            return false;
        };

        let mut window = shared.lock();
        let Some(slot) = window.take_reserved(*key, now, timeout) else {
            *due_at = window.due_at(*key, now, timeout);
            return false;
        };
        drop(window);

        self.state = AdmissionState::Inside(Arc::clone(shared), slot, AwaitedReplies::default());
        true
    }

    /// Notes the commands of the attempt that has entered.
    #[inline]
    pub(crate) const fn on_sent(&mut self, first: CommandId, nodes: usize, may_stay_open: bool) {
        if let AdmissionState::Inside(_, _, awaited) = &mut self.state {
            awaited.commands = first.get()..first.get() + nodes as u64;
            awaited.may_stay_open = may_stay_open;
        }
    }

    /// Takes the result of any command of the lease, and leaves the window if it ends the attempt.
    #[inline]
    pub(crate) fn on_result(&mut self, now: Instant, id: CommandId, result: &Result<Reply, Fault>) {
        if let Some(timed_out) = &mut self.timed_out
            && let Some(end) = timed_out.awaited.count(id, result)
        {
            if matches!(end, SlotEnd::Replied) {
                timed_out
                    .window
                    .lock()
                    .on_late_reply(now, timed_out.attempt);
            }
            self.timed_out = None;
        }

        if let AdmissionState::Inside(_, _, awaited) = &mut self.state
            && let Some(end) = awaited.count(id, result)
        {
            self.leave(now, end);
        }
    }

    /// Counts a command whose reply waits for a replica as answered. Its reply then counts for nothing.
    pub(crate) fn on_unacknowledged(&mut self, now: Instant, id: CommandId) {
        self.on_result(now, id, &Ok(Reply::Ok));

        if let Some(timed_out) = &mut self.timed_out {
            timed_out.awaited.unacknowledged.push(id);
        }
        if let AdmissionState::Inside(_, _, awaited) = &mut self.state {
            awaited.unacknowledged.push(id);
        }
    }

    /// Returns when [`on_timeout`](Self::on_timeout) or [`enter_if_admitted`](Self::enter_if_admitted) is due.
    #[inline]
    pub(crate) fn deadline(&self) -> Option<Instant> {
        match &self.state {
            AdmissionState::Inside(_, slot, _) => Some(slot.deadline()),
            AdmissionState::Waiting(_, _, due_at) => *due_at,
            AdmissionState::Outside => None,
        }
    }

    /// Leaves the window if the attempt has had no replies in time, even if it stays open.
    pub(crate) fn on_timeout(&mut self, now: Instant) {
        let AdmissionState::Inside(window, slot, awaited) = &self.state else {
            return;
        };
        if now < slot.deadline() {
            return;
        }

        if self.timed_out.is_none() {
            self.timed_out = Some(Box::new(TimedOut {
                window: Arc::clone(window),
                attempt: LateAttempt {
                    sent_at: slot.sent_at(),
                    timed_out_at: now,
                    is_wasted: !awaited.may_stay_open,
                },
                awaited: awaited.clone(),
            }));
        }
        self.leave(now, SlotEnd::NoReply);
    }

    /// Tells the window if the caller has gone while its attempt waited, as at the timeout of an
    /// HTTP request.
    pub(crate) fn on_abandoned(&self, now: Instant, timeout: Duration) {
        if let AdmissionState::Waiting(shared, ..) = &self.state {
            shared.lock().prefer_newest(now, timeout);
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

        let mut window;
        match &state {
            AdmissionState::Outside => return,
            AdmissionState::Waiting(shared, key, _) => {
                window = shared.lock();
                window.cancel(*key);
            }
            AdmissionState::Inside(shared, slot, _) => {
                window = shared.lock();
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
    fn count(&mut self, id: CommandId, result: &Result<Reply, Fault>) -> Option<SlotEnd> {
        if !self.commands.contains(&id.get()) || self.unacknowledged.contains(&id) {
            return None;
        }

        let nodes = (self.commands.end - self.commands.start) as usize;
        let Err(fault) = result else {
            self.replies += 1;
            return (self.replies >= quorum(nodes)).then_some(SlotEnd::Replied);
        };

        self.faults += 1;
        self.has_met_pause |= fault.cause().problem().is_pause();
        let end = if self.has_met_pause {
            SlotEnd::Paused
        } else {
            SlotEnd::NoReply
        };
        (self.faults > nodes - quorum(nodes)).then_some(end)
    }
}
