//! A request at its node, with what its earlier tries may have done.
//!
//! A try ends as an [`Answer`]. The only ways from there to another try keep the doubt, and the only way to the caller
//! applies it. So "may have been executed" never turns into "not executed".

use std::time::Duration;

use redlock_core::{Cause, CauseKind, CommandId, Fault, Instant, Reply};

use crate::redis::codec::SyntaxFallback;
use crate::redis::connect::backoff;
use crate::request::{Request, RequestId, Role, script_fault};

/// A request that waits, or is written and not answered. `S` receives its reply.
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
    /// It was written on a connection that was idle and not tested.
    pub(crate) after_silence: bool,
    /// Chosen when the request is first written on a connection.
    pub(super) syntax: Option<SyntaxFallback>,
    /// Which command of its batch carries it, and if that joins several requests, which of how many it is.
    pub(super) place: (u16, Option<[u8; 2]>),
    /// A script for several deletes did not find its token.
    pub(super) missed: bool,
    /// Another try would come behind the release of its token.
    pub(crate) overtaken: bool,
    is_retry: bool,
    is_copied: bool,
    /// Why another try may have been executed.
    doubt: Option<Box<Cause>>,
}

/// The state of a release that is sent again until its reply is final.
pub(crate) struct Repeat {
    /// When the key must have expired.
    pub(crate) give_up_at: Instant,
    pub(crate) failures: u32,
}

/// A request with the result of one try.
pub(crate) struct Answer<S> {
    entry: Entry<S>,
    reply: Result<Reply, Fault>,
}

/// The reply for a caller.
pub(crate) struct Delivery<S>(S, CommandId, Result<Reply, Fault>);

impl<S> Entry<S> {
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
            after_silence: false,
            syntax: None,
            place: (0, None),
            missed: false,
            overtaken: false,
            is_retry: false,
            is_copied: false,
            doubt: None,
        }
    }

    /// Whether a caller or the node waits for the reply.
    pub(crate) const fn is_wanted(&self) -> bool {
        self.sink.is_some() || self.repeat.is_some()
    }

    pub(crate) const fn is_first_try(&self) -> bool {
        !self.is_retry && !self.is_copied
    }

    /// Whether another try may have been executed.
    pub(super) const fn has_doubt(&self) -> bool {
        self.doubt.is_some()
    }

    /// Whether this is a release that has to be repeated if this try fails.
    pub(crate) fn is_open_release(&self) -> bool {
        self.request.role == Role::Release && self.is_wanted() && !self.is_copied
    }

    /// Ends a try.
    #[inline]
    pub(crate) const fn answer(self, reply: Result<Reply, Fault>) -> Answer<S> {
        Answer { entry: self, reply }
    }

    /// Returns the repetition of a release that has no reply in time. Either of the two may be executed first.
    pub(crate) fn copy_after_timeout(&mut self) -> Self {
        self.doubt
            .get_or_insert_with(|| Box::new(Cause::new(CauseKind::Timeout)));
        self.copy(true)
    }

    /// Returns a second release without a caller, for another connection. Either of the two may be executed first.
    pub(crate) fn duplicate(&mut self) -> Self {
        self.doubt
            .get_or_insert_with(|| Box::new(Cause::new(CauseKind::Timeout)));
        Self {
            asking: self.asking,
            ..Self::new(self.id, self.request.clone(), None)
        }
    }

    /// Whether a repetition is sent within the first half of the time for the reply, however long its pause is.
    fn has_time_to_repeat(&self, now: Instant) -> bool {
        let failures = self.repeat.as_ref().map_or(0, |repeat| repeat.failures);
        let pause = backoff::pause(failures.saturating_sub(1), backoff::NEEDED, u64::MAX);
        self.request.deadline.saturating_since(now) > pause.saturating_add(self.reply_timeout / 2)
    }

    fn copy(&mut self, may_wait: bool) -> Self {
        self.is_copied = true;
        // A worker must learn whether its item is completed. A lease needs the fault at once, to decide at quorum.
        let sink = self.sink.take_if(|_| may_wait && self.request.is_script());
        let (repeat, doubt) = (self.repeat.take(), self.doubt.clone());
        Self {
            repeat,
            doubt,
            reply_timeout: self.reply_timeout,
            asking: self.asking,
            is_retry: true,
            ..Self::new(self.id, self.request.clone(), sink)
        }
    }
}

impl<S> Answer<S> {
    pub(crate) const fn entry(&self) -> &Entry<S> {
        &self.entry
    }

    /// Returns the result of this try alone.
    pub(crate) const fn reply(&self) -> &Result<Reply, Fault> {
        &self.reply
    }

    /// Whether all tries have certainly not been executed.
    pub(crate) fn is_not_executed(&self) -> bool {
        self.entry.doubt.is_none() && matches!(self.fault(), Some(Fault::NotExecuted(_)))
    }

    /// Whether this is a release of which one try may have removed the key, and that is not sent again.
    #[inline]
    pub(crate) fn may_have_removed_key(&self) -> bool {
        self.entry.request.role == Role::Release
            && match &self.reply {
                Ok(Reply::Int(0)) => self.entry.has_doubt(),
                Ok(reply) => *reply == Reply::Int(1),
                Err(fault) => fault.cause().kind() == CauseKind::NotReplicated,
            }
    }

    /// Puts a fault in the place of a reply that must not count.
    pub(crate) fn replace(self, fault: Fault) -> Self {
        self.entry.answer(Err(fault))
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

    /// Returns the repetition of a release. Near its deadline the caller gets the server's refusal, which says more than a
    /// timeout.
    pub(crate) fn copy(&mut self, now: Instant) -> Entry<S> {
        self.keep_doubt();
        self.entry
            .copy(self.reply.is_err() || self.entry.has_time_to_repeat(now))
    }

    /// Returns the repetition of a release whose reply lacks evidence. Its caller does not wait for that.
    pub(crate) fn copy_unconfirmed(&mut self) -> Entry<S> {
        self.keep_doubt();
        self.entry.copy(false)
    }

    /// Returns what all tries together mean, if a caller waits for that.
    #[inline]
    pub(crate) fn finish(mut self) -> Option<Delivery<S>> {
        if let Some(doubt) = self.entry.doubt.take() {
            if let Some(fault) = self.fault() {
                self.reply = Err(Fault::Unknown(fault.cause().clone()));
            } else if self.entry.request.role == Role::Release && self.reply == Ok(Reply::Int(0)) {
                // The other try may have removed the token.
                self.reply = Err(Fault::Unknown(*doubt));
            }
        }
        if self.entry.after_silence
            && self.entry.request.role == Role::Acquire
            && let Err(Fault::Unknown(cause)) = &mut self.reply
            && cause.kind() == CauseKind::Disconnected
        {
            *cause = Cause::new(CauseKind::Stale);
        }
        Some(Delivery(
            self.entry.sink?,
            self.entry.request.id,
            self.reply,
        ))
    }

    fn keep_doubt(&mut self) {
        if let Some(Fault::Unknown(cause)) = self.fault() {
            self.entry.doubt.get_or_insert_with(|| Box::new(cause));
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

impl<S> Delivery<S> {
    pub(crate) fn into_parts(self) -> (S, CommandId, Result<Reply, Fault>) {
        (self.0, self.1, self.2)
    }
}
