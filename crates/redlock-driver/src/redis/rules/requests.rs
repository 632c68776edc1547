//! Takes requests, writes them, and ends each with a reply or another try.

use std::collections::VecDeque;
use std::time::Duration;

use redlock_core::{Cause, CauseKind, Fault, Instant};

use super::machine::{NodeMachine, Phase};
use super::pipeline::{Answer, Batch, BatchId, CallResult, Entry};
use crate::redis::socket::{MAX_UNANSWERED, ROOM_FOR_ACQUIRES};
use crate::request::{Request, RequestId, Role, SendOptions};

impl<S> NodeMachine<S> {
    /// Takes a request.
    #[inline]
    pub(crate) fn send(
        &mut self,
        now: Instant,
        request: Request,
        sink: S,
        options: SendOptions,
    ) -> RequestId {
        self.enqueue(now, request, Some(sink), options)
    }

    #[inline]
    pub(super) fn enqueue(
        &mut self,
        now: Instant,
        request: Request,
        sink: Option<S>,
        options: SendOptions,
    ) -> RequestId {
        self.last_id = self
            .shard
            .as_ref()
            .map_or(RequestId(self.last_id.0 + 1), |shard| shard.next_id());
        let mut entry = Entry::new(self.last_id, request, sink);
        match self.admit(now, &mut entry, options) {
            Ok(()) => self.waiting.push_back(entry),
            Err(cause) => self.finish(now, entry.answer(Err(Fault::NotExecuted(cause)))),
        }
        self.last_id
    }

    #[inline]
    pub(super) fn admit(
        &mut self,
        now: Instant,
        entry: &mut Entry<S>,
        options: SendOptions,
    ) -> Result<(), Cause> {
        let is_release = entry.request.role == Role::Release;
        let request = &mut entry.request;
        self.releases.on_request(request);
        // A user's connection has timeouts of its own. Only the end of a claim gets one here, because its worker waits
        // for the repetition.
        if self.is_unmanaged && !(is_release && request.is_script()) {
            entry.reply_timeout = UNMANAGED_TIMEOUT;
        } else {
            if now >= request.deadline {
                if !is_release {
                    return Err(Cause::new(CauseKind::Timeout));
                }
                request.deadline = now.saturating_add(RELEASE_TIMEOUT);
            }
            entry.reply_timeout = request
                .deadline
                .saturating_since(now)
                .max(options.reply_timeout);
            self.expect_reply(
                *entry
                    .timeout
                    .insert(now.saturating_add(entry.reply_timeout)),
            );
            self.connect_timeout = self.connect_timeout.max(options.reply_timeout);
            self.wake_at(request.deadline);
            for connection in &mut self.retired {
                self.releases.follow_acquire(connection, entry);
            }
            self.on_use(now, &entry.request, options.urgent);
        }
        let limit = match entry.request.role {
            // The node has refused the acquire of this token, so the release has no key to delete. With the limit of
            // other releases, the deletes of refused acquires would fill the room that is kept for renewals.
            Role::Release if self.releases.is_needless(&entry.request) => ROOM_FOR_ACQUIRES,
            // After a server has stalled, releases delete the keys that its late acquires have set.
            Role::Release => MAX_UNANSWERED,
            // Acquires and their deletes must not crowd out the renewals of leases that are held.
            Role::Extend => 3 * ROOM_FOR_ACQUIRES,
            Role::Acquire => ROOM_FOR_ACQUIRES,
            // Reads and scripts without a lease must leave room for acquires and renewals.
            Role::Other => ROOM_FOR_ACQUIRES / 2,
        };
        match &self.phase {
            Phase::Down(cause) => Err(cause.clone()),
            Phase::Closed => Err(Cause::new(CauseKind::Closed)),
            _ if self.unanswered() >= limit => Err(Cause::new(CauseKind::Overloaded)),
            _ => Ok(()),
        }
    }

    /// Returns the sink of a request that its caller does not wait for any more. If the request was not written yet,
    /// it never is.
    pub(crate) fn cancel(&mut self, id: RequestId) -> Option<S> {
        if let Ok(at) = self.waiting.binary_search_by_key(&id, |entry| entry.id) {
            return self.waiting.remove(at)?.sink;
        }
        let sink = self
            .current
            .iter_mut()
            .chain(&mut self.retired)
            .find_map(|connection| connection.cancel(id));
        self.close_finished();
        let mut repeated = self
            .releases
            .waiting
            .iter_mut()
            .filter(|(_, entry)| entry.id == id);
        sink.or_else(|| repeated.find_map(|(_, entry)| entry.sink.take()))
            .or_else(|| self.shard.as_mut()?.cancel(id))
            .or_else(|| self.cancel_held(id))
    }

    /// Whether there is a batch to write.
    pub(crate) fn can_write(&self) -> bool {
        self.current
            .as_ref()
            .is_some_and(|connection| connection.can_write(self.writable()))
            || self
                .retired
                .iter()
                .any(|connection| connection.can_write(0))
    }

    /// Whether there is a batch that would gain nothing by waiting for more requests.
    pub(crate) fn should_write_now(&self) -> bool {
        self.current.as_ref().is_some_and(|connection| {
            connection.is_quiet() && connection.can_write(self.writable())
        })
    }

    fn writable(&self) -> usize {
        if self.takes_requests() {
            self.waiting.len()
        } else {
            0
        }
    }

    /// Returns the next batch to write. A managed connection gets no other before [`on_written`](Self::on_written).
    pub(crate) fn poll_write(&mut self, now: Instant) -> Option<Batch> {
        let none = &mut VecDeque::new();
        if let Some(batch) = self
            .retired
            .iter_mut()
            .find_map(|connection| connection.write(now, none))
        {
            return Some(batch);
        }
        if !self.takes_requests() {
            return self.current.as_mut()?.write(now, none);
        }
        self.refuse_on_fallback(now);
        // The restart guard is checked right before the write, because a request may have been admitted while another
        // server was connected.
        if let Some(quarantine) = self.quarantine.take() {
            self.fail_waiting(now, |request| request.check(&quarantine, now).err());
            self.quarantine = Some(quarantine);
        }
        self.expect_evidence(now);
        self.current.as_mut()?.write(now, &mut self.waiting)
    }

    /// Notes that a batch has its place in the order of its connection. Returns false if that is closed.
    pub(crate) fn on_written(&mut self, batch: BatchId) -> bool {
        self.connection(batch.generation)
            .map(|(connection, _)| connection.on_written())
            .is_some()
    }

    /// Takes the replies to a batch, or the error of its connection.
    pub(crate) fn on_replies(&mut self, now: Instant, batch: BatchId, result: CallResult) {
        let BatchId { generation, number } = batch;
        let is_stalled = generation == self.last_generation && self.stalled().is_some();
        let Some(mut replies) = self
            .connection(generation)
            .and_then(|(it, _)| it.take_batch(now, number, result))
        else {
            return;
        };
        if let Some(patience) = &mut self.patience {
            patience.note(now, replies.took.saturating_mul(2));
        }
        let is_watched = !self.is_unmanaged && self.is_current(generation);
        let is_alive = is_watched && replies.broken.is_none();
        if is_alive && matches!(self.phase, Phase::Testing { .. }) {
            self.resume(now);
        }
        while let Some(answer) = self
            .connection(generation)
            .and_then(|(it, waiting)| it.next_answer(&mut replies, waiting))
        {
            if is_watched && let Ok(reply) = answer.reply() {
                self.on_server_reply(now, reply);
            }
            if let Some(answer) = self.hold(now, batch, answer) {
                self.finish(now, answer);
            }
        }
        if is_alive && !self.retired.is_empty() {
            self.fail_untested();
        }
        match replies.broken {
            Some(cause) if !self.is_unmanaged => self.on_broken(now, generation, cause),
            None if self.host.keeps(generation) => self.restore_kept(now),
            None if is_stalled => self.revive(now),
            _ => self.close_finished(),
        }
        self.after_batch(now, batch, replies.checked);
        if self.releases.lack_room && self.unanswered() < ROOM_FOR_ACQUIRES {
            self.send_pending_releases(now);
        }
    }

    /// Notes that the call of a batch was dropped before its end.
    pub(crate) fn on_aborted(&mut self, now: Instant, batch: BatchId) {
        let Some((connection, _)) = self.connection(batch.generation) else {
            return;
        };
        for answer in connection.abort(batch.number, &Cause::new(CauseKind::Timeout)) {
            self.finish(now, answer);
        }
    }

    /// Fails the waiting requests for which `fault` returns one.
    pub(super) fn fail_waiting(&mut self, now: Instant, fault: impl Fn(&Request) -> Option<Fault>) {
        let mut at = 0;
        while let Some(entry) = self.waiting.get(at) {
            match fault(&entry.request)
                .and_then(|fault| Some(self.waiting.remove(at)?.answer(Err(fault))))
            {
                Some(answer) => self.finish(now, answer),
                None => at += 1,
            }
        }
    }

    /// Passes the result of a try to the caller, unless the request goes to the next connection.
    #[inline]
    pub(super) fn finish(&mut self, now: Instant, mut answer: Answer<S>) {
        if self.shard.is_some() {
            let Some(kept) = self.redirect(now, answer) else {
                return;
            };
            answer = kept;
        }
        if self.may_move(&answer) {
            let entry = answer.retry_elsewhere();
            self.wake_at(entry.request.deadline);
            return self.waiting.insert(
                self.waiting.partition_point(|other| other.id < entry.id),
                entry,
            );
        }
        self.releases.remember(now, &answer);
        self.releases.confirmed +=
            u64::from(answer.entry().request.role == Role::Release && answer.reply().is_ok());
        if self.releases.needs_repeat(&answer) && !matches!(self.phase, Phase::Idle | Phase::Closed)
        {
            self.repeat_later(now, answer.copy(now), answer.reply().is_ok());
        }
        if let Some(reply) = answer.finish() {
            self.replies.push_back(reply);
        }
    }

    /// Whether a request whose connection broke gets one more try while its caller waits: it was not written, or it
    /// is a delayed release, whose second reply is as good as the first.
    #[inline]
    fn may_move(&self, answer: &Answer<S>) -> bool {
        let (entry, Err(fault)) = (answer.entry(), answer.reply()) else {
            return false;
        };
        fault.cause().kind() == CauseKind::Disconnected
            && entry.sink.is_some()
            && entry.is_first_try()
            && !matches!(self.phase, Phase::Idle | Phase::Down(_) | Phase::Closed)
            && !self.is_unmanaged
            && (matches!(fault, Fault::NotExecuted(_)) || entry.request.delayed().is_some())
    }
}

/// How long the reply to a release may take that is sent after its deadline.
pub(super) const RELEASE_TIMEOUT: Duration = Duration::from_secs(1);

/// How long the reply to a repeated release may take on a user's connection.
pub(crate) const UNMANAGED_TIMEOUT: Duration = Duration::from_secs(10);
