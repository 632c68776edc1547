//! Keeps the writes of a connection that the primary has executed, until replicas have them too.
//!
//! A write does not fail because replicas are late. Its caller is told that it waits, and ends that
//! wait by its own limit. So each write here has a caller, which bounds their number.

use std::collections::VecDeque;
use std::time::Duration;

use redlock_core::{Cause, CommandId, Fault, Instant};

use super::history::useless_at;
use super::watch::{Findings, ReplicaWatch};
use crate::redis::rules::pipeline::entry::{EndedTry, Entry};
use crate::request::{MAX_WAIT_FOR_REPLICAS, Request, RequestId};

/// The unacknowledged writes of one connection, oldest first.
pub(crate) struct UnacknowledgedWrites<S> {
    writes: VecDeque<UnacknowledgedWrite<S>>,
    /// The offset that the candidates have reached in the last list.
    reached: u64,
    /// Set if more writes need nothing more than one review passes on: when the next is due.
    resume_at: Option<Instant>,
    /// For how long the primary may owe a reply.
    max_silence: Duration,
}

struct UnacknowledgedWrite<S> {
    batch: u64,
    written_at: Instant,
    /// The offset of the primary in the first list after the write.
    offset: Option<u64>,
    /// Its caller has been told that it waits.
    is_announced: bool,
    ended: EndedTry<S>,
}

/// A write with its reply or a fault, and the number of its batch.
pub(crate) struct SettledWrite<S> {
    pub(crate) batch: u64,
    pub(crate) ended: EndedTry<S>,
}

/// Tells a caller that the server has executed its command, and that the reply waits for a replica.
pub(crate) struct AckWait<S> {
    pub(crate) sink: S,
    pub(crate) id: CommandId,
    pub(crate) cause: Cause,
}

/// The executed writes that wait while the node redials, because its primary may be replaced.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Hold {
    #[default]
    Nothing,
    /// Those that nothing else would repeat at the new primary.
    Writes,
    /// New leases too.
    WritesAndGrants,
}

impl Hold {
    #[inline]
    pub(crate) fn includes(self, request: &Request) -> bool {
        match self {
            Self::Nothing => false,
            Self::Writes => request.needs_current_primary(),
            Self::WritesAndGrants => request.needs_current_primary() || request.needs_open_server(),
        }
    }
}

impl<S> UnacknowledgedWrites<S> {
    pub(crate) const fn new() -> Self {
        Self {
            writes: VecDeque::new(),
            reached: 0,
            resume_at: None,
            max_silence: MIN_SILENCE,
        }
    }

    pub(crate) fn push(&mut self, batch: u64, written_at: Instant, ended: EndedTry<S>) {
        if self.writes.is_empty() {
            self.max_silence = MIN_SILENCE;
        }
        self.max_silence = self.max_silence.max(ended.entry().reply_timeout);

        self.writes.push_back(UnacknowledgedWrite {
            batch,
            written_at,
            offset: None,
            is_announced: false,
            ended,
        });
    }

    /// Adds an `AckWait` for each write whose caller has had none.
    pub(crate) fn announce(&mut self, cause: &Cause, ack_waits: &mut Vec<AckWait<S>>)
    where
        S: Clone,
    {
        let newest_first = self.writes.iter_mut().rev();
        for write in newest_first.take_while(|it| !it.is_announced) {
            write.is_announced = true;

            let entry = write.ended.entry();
            ack_waits.extend(entry.sink.clone().map(|sink| AckWait {
                sink,
                id: entry.request.id,
                cause: cause.clone(),
            }));
        }
    }

    /// Takes out the writes that need no more confirmation, or cannot get it. Those in `hold` stay
    /// although no replica is left to confirm them.
    pub(crate) fn take_settled(
        &mut self,
        now: Instant,
        watch: &mut ReplicaWatch,
        findings: &Findings,
        hold: Hold,
    ) -> Vec<SettledWrite<S>> {
        if let Some((written, reached)) = findings.offsets {
            self.on_offsets(written, reached);
        }

        self.resume_at = None;
        let mut settled = Vec::new();
        while let Some(write) = self.writes.front() {
            let waited = now.saturating_since(write.written_at);
            let has_reached = write.offset.is_some_and(|offset| self.reached >= offset);

            let request = &write.ended.entry().request;
            let is_held = hold.includes(request);
            let must_wait = is_held || watch.is_unacknowledged(write.batch);

            let failure = if has_reached || !must_wait {
                // A replica that confirms each write too late must be ruled out in the end.
                let is_useless =
                    useless_at(write.written_at, request.ttl).is_some_and(|at| now >= at);
                if !must_wait || !is_useless {
                    watch.on_settled(waited);
                }
                None
            } else if findings.failure.is_some() {
                findings.failure.clone()
            } else if waited >= MAX_WAIT_FOR_REPLICAS {
                Some(watch.explain())
            } else {
                watch.on_unacknowledged(write.written_at, request.ttl);
                break;
            };
            settled.extend(self.writes.pop_front().map(|it| it.end(now, failure)));

            if settled.len() >= MAX_SETTLED && findings.failure.is_none() {
                self.resume_at = Some(now.saturating_add(SETTLE_INTERVAL));
                break;
            }
        }
        settled
    }

    fn on_offsets(&mut self, written: u64, reached: u64) {
        self.reached = reached;

        let newest_first = self.writes.iter_mut().rev();
        for write in newest_first.take_while(|it| it.offset.is_none()) {
            write.offset = Some(written);
        }
    }

    /// Drops a write that its caller does not wait for any more, and returns its sink.
    pub(crate) fn cancel(&mut self, id: RequestId) -> Option<S> {
        let index = self.entries().position(|entry| entry.id == id)?;
        self.writes.remove(index)?.ended.into_sink()
    }

    /// Ends all writes as if their replies had been lost.
    pub(crate) fn fail_all(self, cause: &Cause) -> impl Iterator<Item = EndedTry<S>> {
        let fail = |it: UnacknowledgedWrite<S>| it.ended.replace(Fault::Unknown(cause.clone()));
        self.writes.into_iter().map(fail)
    }

    pub(crate) fn entries(&self) -> impl Iterator<Item = &Entry<S>> {
        self.writes.iter().map(|write| write.ended.entry())
    }

    #[inline]
    pub(crate) fn len(&self) -> usize {
        self.writes.len()
    }

    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.writes.is_empty()
    }

    /// Returns whether a list has followed the oldest write.
    pub(crate) fn has_offset(&self) -> bool {
        self.writes.front().is_some_and(|it| it.offset.is_some())
    }

    /// Returns when the writes fail, if the primary has owed a reply since this time.
    pub(crate) fn end_of_silence(&self, silent_since: Instant) -> Option<Instant> {
        (!self.is_empty()).then(|| silent_since.saturating_add(self.max_silence))
    }

    /// Returns when further writes are to be passed on.
    pub(crate) const fn resume_at(&self) -> Option<Instant> {
        self.resume_at
    }
}

impl<S> UnacknowledgedWrite<S> {
    fn end(mut self, now: Instant, failure: Option<Cause>) -> SettledWrite<S> {
        self.ended.renew_deadline(now);

        let ended = match failure {
            Some(cause) => self.ended.replace(Fault::Unknown(cause)),
            None => self.ended,
        };
        SettledWrite {
            batch: self.batch,
            ended,
        }
    }
}

/// For how long the primary may owe a reply, unless a write has a longer timeout. The default
/// `acquire` outlasts a stall of about this time too.
const MIN_SILENCE: Duration = Duration::from_secs(2);

/// How many writes one review passes on. No reply is read while their callers are woken, so the
/// next commands of a whole backlog would time out.
const MAX_SETTLED: usize = 256;

const SETTLE_INTERVAL: Duration = Duration::from_millis(5);
