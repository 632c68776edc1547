//! Does what is due at a time: deadlines of requests, repetitions of releases, and dials.
//!
//! It also tells the health of the node whether its server replies in time. The phase cannot tell that: a frozen server
//! accepts connections, so its machine is up again after each dial.

use std::mem;
use std::time::Duration;

use redlock_core::{Cause, CauseKind, Fault, Instant, Problem};

use super::machine::{Dial, NodeMachine, Output, Phase, Reason};
use super::pipeline::{Entry, Pipeline};
use super::repeated_releases::MOST_PENDING;
use super::requests::RELEASE_TIMEOUT;
use crate::redis::connect::backoff;
use crate::redis::sentinel::failover_cause;
use crate::redis::socket::MAX_UNANSWERED;
use crate::request::{HealthEvent, Request, Role, SendOptions};

impl<S> NodeMachine<S> {
    /// Tells the machine the time. The call may come early or late. Afterwards the next timeout lies after `now`.
    pub(crate) fn handle_timeout(&mut self, now: Instant) {
        if self.timer.is_none_or(|timer| now < timer) {
            return;
        }
        self.check_reply_due(now);
        self.review_held(now);
        self.expire_written(now);
        self.expire_waiting(now);
        if let Phase::Testing {
            until,
            dial_failure: Some(cause),
            ..
        } = &self.phase
            && now >= *until
        {
            self.go_down(now, cause.clone(), Duration::ZERO);
        }
        // A dial that has begun no attempt is waiting for the sentinels. It has a timeout of its own.
        if self.dial_late_at().is_some_and(|late_at| now >= late_at) && self.progress.has_begun() {
            let cause = self.host.explain(self.progress.no_connection());
            if self.is_down() {
                // The failure of the previous dial, such as a refused connection, does not explain a slow one.
                self.phase = Phase::Down(cause.clone());
                self.report_down(now, cause);
            } else {
                self.go_down(now, cause, Duration::ZERO);
            }
        }
        self.close_finished();
        // Nearly all requests are answered long before their timeout. So no order of timeouts is kept for them.
        let written = self
            .current
            .iter()
            .chain(&self.retired)
            .flat_map(Pipeline::entries);
        let waiting = self.waiting.iter().filter_map(|it| {
            if self.is_up() {
                it.timeout
            } else {
                Some(it.request.deadline)
            }
        });
        self.timer = written
            .filter_map(|entry| entry.timeout)
            .chain(waiting)
            .chain(self.reply_due)
            .chain(self.next_review())
            .min();
        if let Phase::Testing {
            until,
            dial_failure: Some(_),
            ..
        } = self.phase
        {
            self.wake_at(until);
        }
        if let Some(late_at) = self.dial_late_at().filter(|late_at| now < *late_at) {
            self.wake_at(late_at);
        }
        match self.dial {
            Dial::At(at) => self.dial_at(now, at),
            // The dials have ended for lack of work, and then a release has failed on a retired connection.
            Dial::None if self.is_down() => self.dial_at(now, now),
            Dial::None | Dial::Running => {}
        }
        self.send_pending_releases(now);
    }

    /// Fails the requests that have no connection by their deadline.
    pub(super) fn expire_waiting(&mut self, now: Instant) {
        if self.is_up() || self.waiting.is_empty() {
            return;
        }
        let cause = self.why_no_reply();
        self.fail_waiting(now, |request| {
            (now >= request.deadline).then(|| Fault::NotExecuted(cause.clone()))
        });
    }

    /// Returns what a request is waiting for.
    pub(super) fn why_no_reply(&self) -> Cause {
        match (&self.phase, self.dial) {
            (Phase::Failover, _) => failover_cause(CauseKind::Unreachable),
            (Phase::Connecting, Dial::Running) => self.progress.explain(Problem::StillConnecting),
            (Phase::Connecting | Phase::Testing { .. }, _) => Cause::described(
                CauseKind::Timeout,
                "waiting for the reply to an earlier command",
            ),
            _ => Cause::new(CauseKind::Timeout),
        }
    }

    /// Returns when the dial that is running becomes the cause for which requests fail.
    fn dial_late_at(&self) -> Option<Instant> {
        let is_awaited = matches!(
            self.phase,
            Phase::Connecting | Phase::Testing { .. } | Phase::Down(_)
        );
        (is_awaited && self.dial == Dial::Running)
            .then(|| self.dialled_at.saturating_add(self.connect_timeout))
    }

    /// Repeats the releases that have no reply in time, and replaces the connection in use if it has stalled.
    fn expire_written(&mut self, now: Instant) {
        let is_replaceable = self.is_up() && !self.is_unmanaged;
        let is_late = |entry: &Entry<S>| entry.timeout.is_some_and(|timeout| now >= timeout);
        if let Some(connection) = self.current.as_mut().filter(|_| is_replaceable)
            && let Some(replied_at) = connection.replied_at
        {
            // A server that is behind still replies. Another connection, and copies of the releases, would add to its work.
            let is_behind = self.waiting.iter().any(is_late);
            for entry in connection
                .entries_mut()
                .chain(&mut self.waiting)
                .filter(|entry| is_late(entry))
            {
                entry.timeout = entry
                    .timeout
                    .max(Some(replied_at.saturating_add(entry.reply_timeout)));
            }
            if is_behind && !self.waiting.iter().any(is_late) {
                let is_useless =
                    |request: &Request| request.role != Role::Release && now >= request.deadline;
                self.fail_waiting(now, |it| {
                    is_useless(it).then(|| Fault::NotExecuted(Cause::new(CauseKind::Timeout)))
                });
            }
        }
        let (mut copies, mut is_stalled) = (
            Vec::new(),
            is_replaceable && self.waiting.iter().any(is_late),
        );
        let current = self
            .current
            .iter_mut()
            .map(|connection| (connection, is_replaceable));
        for (connection, is_replaceable) in
            self.retired.iter_mut().map(|it| (it, false)).chain(current)
        {
            for entry in connection.entries_mut() {
                if entry.timeout.take_if(|timeout| now >= *timeout).is_some() {
                    is_stalled |= is_replaceable;
                    copies.extend(entry.is_open_release().then(|| entry.copy_after_timeout()));
                }
            }
        }
        for copy in copies {
            self.repeat_later(now, copy, false);
        }
        if is_stalled {
            self.disconnect(now, Reason::Stalled);
        }
    }

    /// Queues the repetition of a release. The first two follow at once, and later ones after growing pauses,
    /// because the release itself may make the server close the connection.
    pub(super) fn repeat_later(&mut self, now: Instant, mut entry: Entry<S>, has_reply: bool) {
        let repeat = entry
            .repeat
            .get_or_insert_with(|| self.releases.first_repeat(&entry.request));
        let longest = if has_reply {
            backoff::NEEDED
        } else {
            backoff::BACKGROUND
        };
        let pause = self.pause(repeat.failures.saturating_sub(1), longest);
        let not_before = now.saturating_add(pause);
        repeat.failures = repeat.failures.saturating_add(1);
        self.wake_at(if self.is_up() {
            not_before
        } else {
            now.saturating_add(backoff::NEEDED)
        });
        self.releases.waiting.push_back((not_before, entry));
        // If too many releases wait, the oldest is given up: its key is the nearest to its expiry.
        if self.releases.waiting.len() > MOST_PENDING
            && let Some((_, oldest)) = self.releases.waiting.pop_front()
        {
            self.give_up(oldest, Cause::new(CauseKind::Overloaded));
        }
    }

    /// Puts the pending releases that are due on the connection in use, and drops those whose keys must have expired.
    pub(super) fn send_pending_releases(&mut self, now: Instant) {
        self.releases.lack_room = false;
        for (not_before, mut entry) in mem::take(&mut self.releases.waiting) {
            let give_up_at = entry
                .repeat
                .as_ref()
                .map_or(now, |repeat| repeat.give_up_at);
            if now >= give_up_at {
                self.give_up(entry, Cause::new(CauseKind::Timeout));
                continue;
            }
            let has_room = self.unanswered() < MAX_UNANSWERED;
            let next = match (&self.phase, &mut self.current) {
                (Phase::Up, _) if now < not_before => not_before,
                (Phase::Up, Some(connection)) if has_room => {
                    let timeout = now.saturating_add(entry.reply_timeout.max(RELEASE_TIMEOUT));
                    entry.timeout = Some(timeout);
                    connection.push(entry);
                    self.wake_at(timeout);
                    continue;
                }
                (Phase::Up, _) => {
                    self.releases.lack_room = true;
                    now.saturating_add(backoff::NEEDED)
                }
                // Each call of this function visits all releases. So it is not called more often than this, however many
                // of them expire.
                _ => give_up_at.max(now.saturating_add(backoff::NEEDED)),
            };
            self.wake_at(next);
            self.releases.waiting.push_back((not_before, entry));
        }
    }

    /// Ends a pending release without another try.
    pub(super) fn give_up(&mut self, entry: Entry<S>, cause: Cause) {
        self.replies
            .extend(entry.answer(Err(Fault::NotExecuted(cause))).finish());
    }
}

impl<S> NodeMachine<S> {
    /// Sends a read only to learn whether the server replies, unless another request will show that.
    pub(crate) fn probe(&mut self, now: Instant, read: &Request) {
        if self.unanswered() == 0 {
            self.enqueue(now, read.clone(), None, SendOptions::default());
        }
    }

    /// Notes that the server has replied on a connection that was not in use yet.
    pub(crate) fn report_connected(&mut self, now: Instant) {
        if !self.host.is_fallback() {
            self.report(self.health.on_connected(now));
        }
    }

    pub(super) fn report_down(&mut self, now: Instant, cause: Cause) {
        self.report(self.health.on_down(now, cause));
    }

    #[inline]
    pub(super) fn report(&mut self, event: Option<HealthEvent>) {
        if let Some(event) = event {
            self.outputs.push_back(Output::Health(event));
        }
    }

    /// Notes that the server has to reply by `timeout`. The timeouts of entries do not serve for that: they begin again on
    /// a new connection, and so end after their callers have failed.
    #[inline]
    pub(super) fn expect_reply(&mut self, timeout: Instant) {
        if self
            .reply_due
            .is_none_or(|due| timeout < due || self.unanswered() == 0)
        {
            self.reply_due = Some(timeout);
        }
    }

    /// Reports the node as down if it has requests, and no reply has come in time.
    pub(super) fn check_reply_due(&mut self, now: Instant) {
        if self.reply_due.take_if(|due| now >= *due).is_none() || self.unanswered() == 0 {
            return;
        }
        self.report_down(now, self.why_no_reply());
    }
}
