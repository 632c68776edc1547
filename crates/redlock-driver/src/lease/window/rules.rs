//! Admits attempts while the window has room, and keeps the others in order. No I/O.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use redlock_core::Instant;

use super::size_rules::{LateAttempt, Sample, WindowSize};
use crate::request::POLL_INTERVAL;

/// The attempts of a manager that are in flight to one server, and the leases `L` that wait.
///
/// Each lease waits once at most, and no longer than its caller.
///
/// Of the leases that a pause of the nodes has refused, only one tries again: the *poller*. When the
/// pause is over, the others wait for room in the order of their calls.
pub(crate) struct AcquireWindow<L> {
    size: WindowSize,
    /// Includes the attempts that are admitted, and that their leases have not sent yet.
    in_flight: usize,
    waiting: BTreeMap<WaitKey, L>,
    paused: BTreeMap<WaitKey, L>,
    /// Set from the admission of the poller until its attempt ends.
    poller: Option<WaitKey>,
    next_poll: Instant,
    last_number: u64,
    /// How many leases have got room after a wait.
    admitted: u64,
    /// Until then, most of the room goes to the newest calls.
    newest_first_until: Instant,
    /// The last time in which no attempt is sent, because the server stays late.
    hold_off: Range<Instant>,
    end_of_backoff: Instant,
}

/// Orders the leases that wait. The oldest call is first, so a caller that has waited for its
/// resource does not begin again behind all others.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct WaitKey {
    call_begun: Instant,
    number: u64,
}

/// The room that one attempt has in the window.
#[derive(Clone, Copy)]
pub(crate) struct WindowSlot {
    sent_at: Instant,
    timeout: Duration,
    in_flight: usize,
    is_poll: bool,
}

/// Why an attempt leaves the window.
#[derive(Clone, Copy)]
pub(crate) enum SlotEnd {
    /// A quorum of nodes has replied, with whatever result.
    Replied,
    /// Too many nodes have failed or are silent, or the lease has stopped waiting for them.
    NoReply,
    /// Too many nodes have failed, and one of them pauses.
    Paused,
}

impl<L> Default for AcquireWindow<L> {
    fn default() -> Self {
        Self {
            size: WindowSize::new(),
            in_flight: 0,
            waiting: BTreeMap::new(),
            paused: BTreeMap::new(),
            poller: None,
            next_poll: Instant::EPOCH,
            last_number: 0,
            admitted: 0,
            newest_first_until: Instant::EPOCH,
            hold_off: Instant::EPOCH..Instant::EPOCH,
            end_of_backoff: Instant::EPOCH,
        }
    }
}

impl<L> AcquireWindow<L> {
    /// Admits an attempt with this timeout, unless it has to wait.
    #[inline]
    pub(crate) fn try_enter(&mut self, now: Instant, timeout: Duration) -> Option<WindowSlot> {
        if !self.waiting.is_empty() || self.end_of_hold_off(now, timeout).is_some() {
            return None;
        }

        self.size.open_if_calm(now);
        if !self.has_room() {
            return None;
        }

        self.in_flight += 1;
        Some(self.slot(now, timeout))
    }

    /// Lets a lease wait until [`pop_admitted`](Self::pop_admitted) returns it.
    pub(crate) fn wait(&mut self, call_begun: Instant, lease: L) -> WaitKey {
        let key = self.next_key(call_begun);
        self.waiting.insert(key, lease);
        key
    }

    /// Does the same for a lease that a pause has refused just now.
    pub(crate) fn wait_in_pause(&mut self, now: Instant, call_begun: Instant, lease: L) -> WaitKey {
        // Other leases may be refused all the time, and must not put off the poll.
        if self.poller.is_none() {
            self.next_poll = now.saturating_add(POLL_INTERVAL);
        }

        let key = self.next_key(call_begun);
        self.paused.insert(key, lease);
        key
    }

    const fn next_key(&mut self, call_begun: Instant) -> WaitKey {
        self.last_number += 1;
        WaitKey {
            call_begun,
            number: self.last_number,
        }
    }

    /// Reserves room for the next lease that waits, and returns it.
    #[inline]
    pub(crate) fn pop_admitted(&mut self, now: Instant) -> Option<L> {
        if !self.paused.is_empty() && self.poller.is_none() {
            let (key, lease) = self.paused.pop_first()?;
            self.poller = Some(key);
            self.in_flight += 1;
            return Some(lease);
        }
        if self.waiting.is_empty() || !self.has_room() {
            return None;
        }

        self.admitted += 1;
        let is_for_oldest =
            now >= self.newest_first_until || self.admitted.is_multiple_of(OLDEST_INTERVAL);
        let (_, lease) = if is_for_oldest {
            self.waiting.pop_first()?
        } else {
            self.waiting.pop_last()?
        };

        self.in_flight += 1;
        Some(lease)
    }

    /// Returns the room that is reserved for a lease, or `None` if it still waits.
    pub(crate) fn take_reserved(
        &mut self,
        key: WaitKey,
        now: Instant,
        timeout: Duration,
    ) -> Option<WindowSlot> {
        let is_waiting = self.waiting.contains_key(&key) || self.paused.contains_key(&key);
        if is_waiting || self.due_at(key, now, timeout).is_some() {
            return None;
        }

        self.size.postpone_opening(now, timeout);
        Some(WindowSlot {
            is_poll: self.poller == Some(key),
            ..self.slot(now, timeout)
        })
    }

    /// Returns when a lease must ask again for the room that is reserved for it.
    pub(crate) fn due_at(&self, key: WaitKey, now: Instant, timeout: Duration) -> Option<Instant> {
        let awaits_poll = self.poller == Some(key) && now < self.next_poll;
        let next_poll = awaits_poll.then_some(self.next_poll);
        next_poll.max(self.end_of_hold_off(now, timeout))
    }

    #[inline]
    fn end_of_hold_off(&self, now: Instant, timeout: Duration) -> Option<Instant> {
        if now >= self.hold_off.end {
            return None;
        }

        // A call waits for room for one of its own timeouts, and a longer wait would fail it.
        let end = self
            .hold_off
            .end
            .min(self.hold_off.start.saturating_add(timeout));
        (now < end).then_some(end)
    }

    /// Gives most of the room to the newest calls for a while, because the oldest would end before
    /// their replies, and none be served.
    pub(crate) fn prefer_newest(&mut self, now: Instant, timeout: Duration) {
        self.newest_first_until = now.saturating_add(timeout);
    }

    /// Removes a lease that waits, or frees the room that is reserved for it.
    pub(crate) fn cancel(&mut self, key: WaitKey) {
        if self.waiting.remove(&key).is_none() && self.paused.remove(&key).is_none() {
            self.poller.take_if(|poller| *poller == key);
            self.in_flight -= 1;
        }
    }

    /// Frees the room of an attempt, and learns from its time.
    #[inline]
    pub(crate) fn leave(&mut self, now: Instant, slot: WindowSlot, end: SlotEnd) {
        let sample = slot.sample(now);

        match end {
            SlotEnd::Replied if sample.took <= slot.timeout => {
                self.size.on_reply(now, sample, self.in_flight);
            }
            // The reply was read before the timeout was judged, so this process was late.
            SlotEnd::Replied => {}
            // A transport may give up a little early, so that it can name the cause.
            SlotEnd::NoReply if sample.took >= slot.timeout - slot.timeout / 8 => {
                self.size.on_timeout(now, sample, self.in_flight);
                self.size.postpone_opening(now, slot.timeout);

                // The oldest calls have no time left for a late reply.
                self.prefer_newest(now, slot.timeout);

                // The server may not manage even one attempt from each client in each timeout.
                if self.size.stays_late() && now >= self.hold_off.end {
                    self.hold_off = now..now.saturating_add(slot.timeout);
                }
            }
            // While a node is down, callers gather. They must not all be sent when it is back.
            SlotEnd::NoReply | SlotEnd::Paused => self.size.postpone_opening(now, slot.timeout),
        }

        self.in_flight -= 1;
        if slot.is_poll || !self.paused.is_empty() {
            self.review_pause(now, slot, end);
        }
    }

    /// Lets the paused leases go on if the end of this attempt shows that the pause is over.
    #[cold]
    fn review_pause(&mut self, now: Instant, slot: WindowSlot, end: SlotEnd) {
        if slot.is_poll {
            self.poller = None;
            self.next_poll = now.saturating_add(POLL_INTERVAL);
        }

        let is_over = match end {
            SlotEnd::Replied => true,
            SlotEnd::NoReply => slot.is_poll,
            SlotEnd::Paused => false,
        };
        if is_over {
            self.waiting.append(&mut self.paused);
        }
    }

    /// Notes the replies to an attempt that has left the window at its timeout.
    pub(crate) fn on_late_reply(&mut self, now: Instant, attempt: LateAttempt) {
        self.size.on_late_reply(now, attempt);

        if self.size.stays_late() {
            let overdue_for = now.saturating_since(attempt.timed_out_at);
            self.end_of_backoff = now.saturating_add(overdue_for.min(MAX_BACKOFF));
        }
    }

    /// Returns until when the workers of a queue should spare a server that stays late. The window
    /// does not enforce that, because it would fail the calls that cannot wait.
    pub(crate) const fn end_of_backoff(&self) -> Instant {
        self.end_of_backoff
    }

    fn has_room(&self) -> bool {
        // The poller sleeps for most of a pause, and would fill a window that has shrunk to one.
        let without_poller = self.in_flight - usize::from(self.poller.is_some());
        without_poller < self.size.get()
    }

    const fn slot(&self, now: Instant, timeout: Duration) -> WindowSlot {
        WindowSlot {
            sent_at: now,
            timeout,
            in_flight: self.in_flight,
            is_poll: false,
        }
    }
}

impl WindowSlot {
    pub(crate) const fn sent_at(&self) -> Instant {
        self.sent_at
    }

    /// Returns when the attempt leaves the window without its replies.
    #[inline]
    pub(crate) fn deadline(&self) -> Instant {
        self.sent_at.saturating_add(self.timeout)
    }

    #[inline]
    const fn sample(&self, now: Instant) -> Sample {
        Sample {
            in_flight: self.in_flight,
            took: now.saturating_since(self.sent_at),
            timeout: self.timeout,
        }
    }
}

/// One of this many admissions is always for the oldest call, so that a standby does not starve.
const OLDEST_INTERVAL: u64 = 8;

/// A worker may notice this much later that its server has caught up.
const MAX_BACKOFF: Duration = Duration::from_secs(4);

#[cfg(test)]
mod tests {
    use std::{iter, mem};

    use super::*;

    const TIMEOUT: Duration = Duration::from_millis(500);

    fn at(millis: u64) -> Instant {
        Instant::from_epoch(Duration::from_millis(millis))
    }

    fn fill(window: &mut AcquireWindow<char>, now: u64) -> Vec<WindowSlot> {
        iter::from_fn(|| window.try_enter(at(now), TIMEOUT)).collect()
    }

    fn end_all(window: &mut AcquireWindow<char>, slots: Vec<WindowSlot>, now: u64) {
        for slot in slots {
            let end = if at(now) < slot.deadline() {
                SlotEnd::Replied
            } else {
                SlotEnd::NoReply
            };
            window.leave(at(now), slot, end);
        }
    }

    #[test]
    fn oldest_call_gets_the_room_and_passes_it_on_if_it_is_cancelled() {
        let mut window = AcquireWindow::default();
        let slots = fill(&mut window, 9);
        let young = window.wait(at(9), 'y');
        let old = window.wait(at(1), 'o');
        assert_eq!(window.pop_admitted(at(10)), None);

        window.leave(at(10), slots[0], SlotEnd::NoReply);
        assert!(window.try_enter(at(10), TIMEOUT).is_none());
        assert_eq!(window.pop_admitted(at(10)), Some('o'));
        assert!(window.take_reserved(young, at(10), TIMEOUT).is_none());

        window.cancel(old);
        assert_eq!(window.pop_admitted(at(10)), Some('y'));
        assert!(window.take_reserved(young, at(10), TIMEOUT).is_some());
        assert!(fill(&mut window, 10).is_empty());
    }

    #[test]
    fn window_shrinks_after_timeouts_and_opens_when_it_is_calm() {
        let mut window = AcquireWindow::default();
        let sizes =
            [(0, 500), (2_499, 2_500), (2_500, 2_501), (2_501, 2_502)].map(|(sent, end)| {
                let slots = fill(&mut window, sent);
                let size = slots.len();
                end_all(&mut window, slots, end);
                size
            });

        assert_eq!(sizes, [1_024, 2, 1_024, 3_072]);
    }

    /// Returns a window after two attempts with late replies, and a third that timed out at 2.5 s.
    fn after_late_rounds(is_wasted: bool) -> AcquireWindow<char> {
        let mut window = AcquireWindow::default();
        for sent in [0, 1_000, 2_000] {
            let slot = window.try_enter(at(sent), TIMEOUT).unwrap();
            window.leave(at(sent + 500), slot, SlotEnd::NoReply);

            let attempt = LateAttempt {
                sent_at: at(sent),
                timed_out_at: at(sent + 500),
                is_wasted,
            };
            window.on_late_reply(at(sent + 600), attempt);
        }
        window
    }

    #[test]
    fn wasted_attempts_cause_a_pause_of_one_timeout_at_most() {
        let mut window = after_late_rounds(true);
        let ends = [TIMEOUT / 2, TIMEOUT * 9].map(|it| window.end_of_hold_off(at(2_600), it));
        assert_eq!(ends, [Some(at(2_750)), Some(at(3_000))]);

        assert_eq!(fill(&mut window, 2_999).len(), 0);
        assert_eq!(fill(&mut window, 3_000).len(), 1);
    }

    #[test]
    fn backoff_begins_with_the_second_late_round_and_follows_the_lateness() {
        let mut window = AcquireWindow::<char>::default();

        let ends = [(0, 3_000), (3_000, 3_600), (4_000, 20_000)].map(|(sent, replied)| {
            let attempt = LateAttempt {
                sent_at: at(sent),
                timed_out_at: at(sent + 500),
                is_wasted: true,
            };
            window.on_late_reply(at(replied), attempt);
            window.end_of_backoff()
        });

        assert_eq!(ends, [Instant::EPOCH, at(3_700), at(24_000)]);
        assert!(window.try_enter(at(20_000), TIMEOUT).is_some());
    }

    #[test]
    fn open_attempts_cause_no_pause_in_a_slow_spell() {
        assert_eq!(fill(&mut after_late_rounds(false), 2_600).len(), 1_024);
    }

    #[test]
    fn fault_counts_as_a_timeout_only_shortly_before_it() {
        for (took, size) in [(100, 1_024), (475, 2)] {
            let mut window = AcquireWindow::default();
            for slot in fill(&mut window, 0) {
                window.leave(at(took), slot, SlotEnd::NoReply);
            }

            assert_eq!(fill(&mut window, took).len(), size);
        }
    }

    #[test]
    fn window_grows_again_at_a_server_that_stays_slow_for_each_command() {
        let mut window = AcquireWindow::default();
        for (sent, end) in [(0, 1), (1, 501)] {
            let slots = fill(&mut window, sent);
            end_all(&mut window, slots, end);
        }

        // Callers wait, so each reply makes room for the next attempts. For four of these rounds,
        // the window waits for the backlog of other clients.
        let mut slots = fill(&mut window, 501);
        for now in (1..=29).map(|round| 501 + 400 * round) {
            window.size.postpone_opening(at(now), TIMEOUT);
            for slot in mem::take(&mut slots) {
                window.leave(at(now), slot, SlotEnd::Replied);
                slots.extend(fill(&mut window, now));
            }
        }

        assert!(slots.len() >= 100, "{}", slots.len());
    }
}
