//! A request at its node, with what its earlier tries may have done.
//!
//! If an [`EndedTry`] may have been executed, it leaves a *doubt*. The only ways
//! from there to another try keep the doubt, and the only way to the caller applies it. So "may
//! have been executed" never turns into "not executed".

use std::time::Duration;

use redlock_core::{Cause, CauseKind, CommandId, Fault, Instant, Reply};

use crate::redis::codec::SyntaxNegotiation;
use crate::redis::connect::backoff;
use crate::request::{Request, RequestId, Role, script_fault};

/// A request that waits, or is written and not answered. `S` receives its reply.
///
/// Its public fields are plain data for the part that has the request. What its earlier tries may
/// have done is private.
pub(crate) struct Entry<S> {
    pub(crate) id: RequestId,
    pub(crate) request: Request,
    /// `None` if no caller waits for the reply.
    pub(crate) sink: Option<S>,
    /// When its connection counts as stalled. `None` once that has happened.
    pub(crate) timeout: Option<Instant>,
    /// How long the reply may take, without the wait for a connection.
    pub(crate) reply_timeout: Duration,
    /// Set if this is the repetition of a release.
    pub(crate) repeat: Option<Box<Repeat>>,
    /// Each write of it follows an `ASKING`, for a slot of a cluster that is being moved.
    pub(crate) asking: bool,
    /// How many redirects of a cluster it has followed without a pause.
    pub(crate) redirects: u8,
    /// It was written on a connection that was idle and not tested, or stays open on a silent one.
    pub(crate) written_untested: bool,
    /// Chosen when the request is first written on a connection.
    pub(super) syntax: Option<SyntaxNegotiation>,
    /// Set when it is written.
    pub(super) place: ReplyPlace,
    /// A script for several deletes did not find its token.
    pub(super) missed_when_joined: bool,
    /// Another try would come behind the release of its token.
    pub(crate) is_behind_release: bool,
    /// An earlier try has ended.
    is_retry: bool,
    /// It is a release, and a copy has taken over its repetitions.
    is_copied: bool,
    /// Why another try may have been executed.
    doubt: Option<Box<Cause>>,
}

/// Where the reply to a request is among those to its batch.
#[derive(Clone, Copy)]
pub(super) struct ReplyPlace {
    /// The index of the command that carries the request.
    pub(super) command: u16,
    /// Set if that command carries several requests.
    pub(super) joined: Option<JoinedPlace>,
}

/// Which of how many requests of one script a request is.
#[derive(Clone, Copy)]
pub(super) struct JoinedPlace {
    pub(super) index: u8,
    pub(super) count: u8,
}

/// The state of a release that is sent again until its reply is final.
pub(crate) struct Repeat {
    /// When the key must have expired.
    pub(crate) give_up_at: Instant,
    pub(crate) failures: u32,
}

/// A request with the result of one try.
pub(crate) struct EndedTry<S> {
    entry: Entry<S>,
    reply: Result<Reply, Fault>,
}

/// The reply for a caller.
pub(crate) struct Delivery<S> {
    pub(crate) sink: S,
    pub(crate) id: CommandId,
    pub(crate) reply: Result<Reply, Fault>,
}

impl Repeat {
    /// Returns the state with which the repetitions of a release begin.
    pub(crate) fn until(give_up_at: Instant) -> Box<Self> {
        Box::new(Self {
            give_up_at,
            failures: 0,
        })
    }

    /// Returns how many of so many failures are followed by a pause: all but the first two.
    pub(crate) const fn pauses_after(failures: u32) -> u32 {
        failures.saturating_sub(2)
    }
}

impl<S> Entry<S> {
    /// Makes the entry of a request that has had no try.
    #[inline]
    pub(crate) const fn new(id: RequestId, request: Request, sink: Option<S>) -> Self {
        Self {
            id,
            request,
            sink,
            timeout: None,
            reply_timeout: Duration::ZERO,
            repeat: None,
            asking: false,
            redirects: 0,
            written_untested: false,
            syntax: None,
            place: ReplyPlace {
                command: 0,
                joined: None,
            },
            missed_when_joined: false,
            is_behind_release: false,
            is_retry: false,
            is_copied: false,
            doubt: None,
        }
    }

    /// Makes a request without a caller that changes nothing, and shows whether the server replies.
    pub(crate) fn ping_for(request: &Request) -> Self {
        Self::new(RequestId::default(), request.to_ping(), None)
    }

    /// Returns whether its timeout has passed.
    pub(crate) fn is_late(&self, now: Instant) -> bool {
        self.timeout.is_some_and(|timeout| now >= timeout)
    }

    /// Returns until when a reply may count for its call. That is after the deadline if its attempt
    /// stays open.
    pub(crate) fn awaited_until(&self) -> Instant {
        let timeouts = self.request.further_timeouts.into();
        let overtime = self.reply_timeout.saturating_mul(timeouts);
        self.request.deadline.saturating_add(overtime)
    }

    /// Returns whether it belongs to an attempt that does not end with its timeout, and so depends
    /// on the node to find a dead connection.
    pub(crate) fn stays_open(&self, now: Instant) -> bool {
        self.request.further_timeouts > 0 && self.is_awaited(now)
    }

    /// Returns whether its lease would begin again with a new token if its connection were dead.
    pub(crate) fn can_begin_again(&self, now: Instant) -> bool {
        self.stays_open(now) || (self.request.is_plain_acquire() && self.is_awaited(now))
    }

    pub(crate) fn is_awaited(&self, now: Instant) -> bool {
        self.sink.is_some() && now < self.awaited_until()
    }

    /// If its timeout has passed, lets it count from the start of the server's silence instead, and
    /// last for `at_least`.
    pub(crate) fn extend_timeout_if_late(
        &mut self,
        now: Instant,
        silent_since: Instant,
        at_least: Duration,
    ) {
        if self.is_late(now) {
            let silence = self.reply_timeout.max(at_least);
            self.timeout = Some(silent_since.saturating_add(silence));
        }
    }

    /// Corrects a delayed release, which lets its key expire at a set time, for a write at `now`.
    /// With its first ttl, a release that is written late would keep the key beyond that time.
    #[inline]
    pub(super) fn shorten_delayed_release(&mut self, now: Instant) {
        let Some(release) = self.request.delayed() else {
            return;
        };

        match release.ttl(now) {
            Some(left) => self.request.ttl = self.request.ttl.map(|ttl| ttl.min(left)),
            // The time has passed, so the key is deleted.
            None => {
                self.request = self.request.to_delete();
                self.syntax = None;
            }
        }
    }

    /// Returns whether it may share a script with other requests. A repetition is sent alone, and
    /// `ASKING` holds for one command only.
    pub(super) const fn may_be_joined(&self) -> bool {
        !self.is_retry && !self.is_copied && !self.asking
    }

    /// Returns whether a caller or the node waits for the reply.
    pub(crate) const fn is_wanted(&self) -> bool {
        self.sink.is_some() || self.repeat.is_some()
    }

    /// Returns whether this is its first try at this server. A redirect has led it here from another.
    pub(crate) const fn is_first_try(&self) -> bool {
        (!self.is_retry || self.redirects > 0) && !self.is_copied
    }

    /// Returns whether another try may have been executed.
    pub(super) const fn has_doubt(&self) -> bool {
        self.doubt.is_some()
    }

    /// Returns whether this is a release that has to be repeated if this try fails.
    pub(crate) fn is_open_release(&self) -> bool {
        self.request.role == Role::Release && self.is_wanted() && !self.is_copied
    }

    /// Ends a try.
    #[inline]
    pub(crate) const fn end_try(self, reply: Result<Reply, Fault>) -> EndedTry<S> {
        EndedTry { entry: self, reply }
    }

    /// Returns the repetition of a release that has no reply in time. Either of the two may be
    /// executed first.
    pub(crate) fn copy_after_timeout(&mut self) -> Self {
        self.add_doubt(Cause::new(CauseKind::Timeout));
        self.copy_with_worker()
    }

    /// Returns a second release without a caller, for another connection. Either of the two may be
    /// executed first.
    pub(crate) fn duplicate(&mut self) -> Self {
        self.add_doubt(Cause::new(CauseKind::Timeout));
        Self {
            asking: self.asking,
            ..Self::new(self.id, self.request.clone(), None)
        }
    }

    /// Returns whether a repetition is sent within the first half of the time for the reply,
    /// however long its pause is.
    fn has_time_to_repeat(&self, now: Instant) -> bool {
        let failures = self.repeat.as_ref().map_or(0, |repeat| repeat.failures);
        // The try that has just failed is not counted yet.
        let pauses = Repeat::pauses_after(failures.saturating_add(1));
        let pause = backoff::pause(pauses, backoff::NEEDED, u64::MAX);
        self.request.deadline.saturating_since(now) > pause.saturating_add(self.reply_timeout / 2)
    }

    /// Notes that a try may have been executed. The first cause stays.
    fn add_doubt(&mut self, cause: Cause) {
        self.doubt.get_or_insert_with(|| Box::new(cause));
    }

    /// Returns a copy without a caller, which takes over the repetitions of this release.
    fn copy(&mut self) -> Self {
        self.is_copied = true;
        Self {
            repeat: self.repeat.take(),
            doubt: self.doubt.clone(),
            reply_timeout: self.reply_timeout,
            asking: self.asking,
            is_retry: true,
            ..Self::new(self.id, self.request.clone(), None)
        }
    }

    /// Returns a copy that also takes over the caller, if that is the worker of a queue.
    ///
    /// A worker must learn whether its item is completed. A lease needs the fault at once, to
    /// decide at quorum.
    fn copy_with_worker(&mut self) -> Self {
        let mut copy = self.copy();
        if self.request.is_script() {
            copy.sink = self.sink.take();
        }
        copy
    }
}

impl<S> EndedTry<S> {
    pub(crate) const fn entry(&self) -> &Entry<S> {
        &self.entry
    }

    /// Returns the result of this try alone.
    pub(crate) const fn reply(&self) -> &Result<Reply, Fault> {
        &self.reply
    }

    /// Returns whether all tries have certainly not been executed.
    pub(crate) fn is_not_executed(&self) -> bool {
        self.entry.doubt.is_none() && matches!(self.fault(), Some(Fault::NotExecuted(_)))
    }

    /// Returns whether this is a release of which one try may have removed the key, and that is not
    /// sent again.
    #[inline]
    pub(crate) fn may_have_removed_key(&self) -> bool {
        if self.entry.request.role != Role::Release {
            return false;
        }

        match &self.reply {
            Ok(Reply::Int(1)) => true,
            // The token is gone, perhaps because an earlier try has removed it.
            Ok(Reply::Int(0)) => self.entry.has_doubt(),
            Ok(_) => false,
            // With this fault the primary has executed it. After any other, it is sent again.
            Err(fault) => fault.cause().kind() == CauseKind::NotReplicated,
        }
    }

    /// Returns whether this is the reply to a read that may have a caller on another connection.
    #[inline]
    pub(crate) fn is_copy_of_read(&self) -> bool {
        self.entry.sink.is_none() && self.entry.request.is_read() && self.reply.is_ok()
    }

    pub(crate) fn set_sink(&mut self, sink: Option<S>) {
        self.entry.sink = sink;
    }

    /// Gives a reply that has waited for replicas the time for the evidence of sentinels.
    pub(super) fn renew_deadline(&mut self, now: Instant) {
        let deadline = now.saturating_add(self.entry.reply_timeout);
        self.entry.request.deadline = self.entry.request.deadline.max(deadline);
    }

    /// Drops the result, and returns the sink of the caller.
    pub(crate) fn into_sink(self) -> Option<S> {
        self.entry.sink
    }

    /// Puts a fault in the place of a reply that must not count.
    pub(crate) fn replace(self, fault: Fault) -> Self {
        self.entry.end_try(Err(fault))
    }

    /// Puts a no in the place of the reply to an acquire.
    pub(crate) fn refuse(self) -> Self {
        self.entry.end_try(Ok(Reply::Nil))
    }

    /// Returns the request for another try on the same connection.
    pub(super) fn retry(mut self) -> Entry<S> {
        self.keep_doubt();
        Entry {
            is_retry: true,
            ..self.entry
        }
    }

    /// Returns the request for another try on the next connection.
    pub(crate) fn retry_elsewhere(self) -> Entry<S> {
        Entry {
            syntax: None,
            ..self.retry()
        }
    }

    /// Returns the repetition of a release. Near its deadline the caller gets the server's refusal,
    /// which says more than a timeout.
    pub(crate) fn copy(&mut self, now: Instant) -> Entry<S> {
        self.keep_doubt();

        if self.reply.is_err() || self.entry.has_time_to_repeat(now) {
            self.entry.copy_with_worker()
        } else {
            self.entry.copy()
        }
    }

    /// Returns the repetition of a release whose reply lacks evidence. Its caller does not wait for
    /// that.
    pub(crate) fn copy_unconfirmed(&mut self) -> Entry<S> {
        self.keep_doubt();
        self.entry.copy()
    }

    /// Returns what all tries together mean, if a caller waits for that.
    #[inline]
    pub(crate) fn finish(mut self) -> Option<Delivery<S>> {
        if let Some(doubt) = self.entry.doubt.take() {
            self.apply_doubt(*doubt);
        }

        // If a connection turns out to be dead after it was idle or silent, its acquire fails as
        // stale, so that the lease repeats it with a new token.
        let is_untested_acquire =
            self.entry.written_untested && self.entry.request.role == Role::Acquire;
        if is_untested_acquire
            && let Err(Fault::Unknown(cause)) = &mut self.reply
            && cause.kind() == CauseKind::Disconnected
        {
            *cause = Cause::new(CauseKind::Stale);
        }

        Some(Delivery {
            sink: self.entry.sink?,
            id: self.entry.request.id,
            reply: self.reply,
        })
    }

    /// Makes the result unknown if it is wrong in case another try was executed.
    fn apply_doubt(&mut self, doubt: Cause) {
        if let Some(fault) = self.fault() {
            self.reply = Err(Fault::Unknown(fault.cause().clone()));
        } else if self.entry.request.role == Role::Release && self.reply == Ok(Reply::Int(0)) {
            // The other try may have removed the token.
            self.reply = Err(Fault::Unknown(doubt));
        }
    }

    /// Notes in the entry if this try may have been executed.
    fn keep_doubt(&mut self) {
        if let Some(Fault::Unknown(cause)) = self.fault() {
            self.entry.add_doubt(cause);
        }
    }

    #[inline]
    fn fault(&self) -> Option<Fault> {
        match &self.reply {
            Ok(Reply::Error(error)) => Some(script_fault(error.clone())),
            Ok(_) => None,
            Err(fault) => Some(fault.clone()),
        }
    }
}
