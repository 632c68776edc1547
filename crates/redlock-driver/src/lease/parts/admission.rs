//! Follows the attempts of a lease through the window of its manager.

use std::mem;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use redlock_core::{CommandId, Instant, quorum};

use crate::lease::window::{SharedWindow, SlotEnd, WaitKey, WindowSlot, WindowWaiter};
use crate::runtime::lock;

/// Where the last attempt of a lease is in the window.
///
/// Invariant: an attempt keeps its room until its replies or its timeout, even if its caller has
/// gone, because the server has the work all the same.
#[derive(Default)]
pub(crate) struct Admission {
    state: AdmissionState,
    /// Where and when an attempt has timed out, until the lease gets any reply.
    timed_out: Option<(SharedWindow, Instant)>,
    /// The leases that have got room from this one. They are to be told outside the lock.
    admitted: Vec<Arc<dyn WindowWaiter>>,
}

#[derive(Default)]
enum AdmissionState {
    #[default]
    Outside,
    Waiting(SharedWindow, WaitKey),
    Inside(SharedWindow, WindowSlot, AwaitedReplies),
}

/// Counts the results of the commands of one attempt.
#[derive(Default)]
struct AwaitedReplies {
    commands: Range<u64>,
    replies: usize,
    faults: usize,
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
        // The last attempt may have ended before its replies. If it keeps its room, the new one asks
        // again when that is free.
        if matches!(&self.state, AdmissionState::Inside(_, slot, _) if slot.is_prolonged()) {
            return false;
        }
        self.leave(now, SlotEnd::NoReply);

        let mut window = lock(&shared);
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
        if is_reply && let Some((window, timed_out_at)) = self.timed_out.take() {
            lock(&window).on_late_reply(timed_out_at);
        }

        if let AdmissionState::Inside(_, _, awaited) = &mut self.state
            && let Some(end) = awaited.count(id, is_reply)
        {
            self.leave(now, end);
        }
    }

    /// Returns when [`on_timeout`](Self::on_timeout) is due.
    #[inline]
    pub(crate) fn deadline(&self) -> Option<Instant> {
        match &self.state {
            AdmissionState::Inside(_, slot, _) => Some(slot.deadline()),
            AdmissionState::Outside | AdmissionState::Waiting(..) => None,
        }
    }

    /// Leaves the window if the attempt has had no replies in time, even if it stays open.
    pub(crate) fn on_timeout(&mut self, now: Instant) {
        if let AdmissionState::Inside(window, slot, _) = &self.state
            && now >= slot.deadline()
        {
            self.timed_out
                .get_or_insert_with(|| (Arc::clone(window), now));
            self.leave(now, SlotEnd::NoReply);
        }
    }

    /// Tells the window if the caller has gone while its attempt waited, as at the timeout of an
    /// HTTP request.
    pub(crate) fn on_abandoned(&self, now: Instant, timeout: Duration) {
        if let AdmissionState::Waiting(shared, _) = &self.state {
            lock(shared).prefer_newest(now, timeout);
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
