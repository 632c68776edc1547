//! Keeps the writes of a connection that the primary has executed, until a replica has them too.

use std::collections::VecDeque;
use std::time::Duration;

use redlock_core::{Cause, CauseKind, Fault, Instant, Problem};

use super::watch::{Findings, ReplicaWatch};
use crate::redis::rules::pipeline::entry::{EndedTry, Entry};
use crate::request::{RequestId, Role};

/// The deferred writes of one connection, oldest first.
pub(crate) struct UnconfirmedWrites<S> {
    writes: VecDeque<UnconfirmedWrite<S>>,
}

struct UnconfirmedWrite<S> {
    batch: u64,
    written_at: Instant,
    /// The offset of the primary in the first list after the write.
    offset: Option<u64>,
    fails_at: Instant,
    ended: EndedTry<S>,
}

/// A write with its reply or a fault, and the number of its batch.
pub(crate) struct SettledWrite<S> {
    pub(crate) batch: u64,
    pub(crate) ended: EndedTry<S>,
}

impl<S> UnconfirmedWrites<S> {
    pub(crate) const fn new() -> Self {
        Self {
            writes: VecDeque::new(),
        }
    }

    pub(crate) fn push(
        &mut self,
        now: Instant,
        batch: u64,
        written_at: Instant,
        ended: EndedTry<S>,
    ) {
        self.writes.push_back(UnconfirmedWrite {
            batch,
            written_at,
            offset: None,
            fails_at: fails_at(now, ended.entry()),
            ended,
        });
    }

    /// Takes out the writes that need no more confirmation, or cannot get it.
    pub(crate) fn take_settled(
        &mut self,
        now: Instant,
        watch: &mut ReplicaWatch,
        findings: &Findings,
    ) -> Vec<SettledWrite<S>> {
        let mut settled = Vec::new();
        let mut staying = VecDeque::new();

        for mut write in self.writes.drain(..) {
            let has_reached = match findings.offsets {
                Some((primary, successor)) => successor >= *write.offset.get_or_insert(primary),
                None => false,
            };
            let is_needed = watch.is_unconfirmed(write.batch) && write.ended.entry().sink.is_some();

            if !is_needed {
                settled.push(write.settle());
            } else if has_reached {
                watch.on_reached(now.saturating_since(write.written_at));
                settled.push(write.settle());
            } else if let Some(cause) = &findings.failure {
                settled.push(write.fail(cause.clone()));
            } else if now >= write.fails_at {
                let cause = Cause::described(CauseKind::NotReplicated, watch.explain());
                settled.push(write.fail(cause.with_problem(Problem::LateReplica)));
            } else {
                staying.push_back(write);
            }
        }

        self.writes = staying;
        settled
    }

    /// Takes the sink out of a request that its caller does not wait for any more.
    pub(crate) fn cancel(&mut self, id: RequestId) -> Option<S> {
        let mut writes = self
            .writes
            .iter_mut()
            .filter(|it| it.ended.entry().id == id);
        writes.find_map(|write| write.ended.take_sink())
    }

    /// Ends all writes as if their replies had been lost.
    pub(crate) fn fail_all(self, cause: &Cause) -> impl Iterator<Item = EndedTry<S>> {
        self.writes
            .into_iter()
            .map(|write| write.fail(cause.clone()).ended)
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

    /// Returns when the next write fails.
    pub(crate) fn next_timeout(&self) -> Option<Instant> {
        self.writes.iter().map(|write| write.fails_at).min()
    }
}

impl<S> UnconfirmedWrite<S> {
    fn settle(self) -> SettledWrite<S> {
        SettledWrite {
            batch: self.batch,
            ended: self.ended,
        }
    }

    fn fail(self, cause: Cause) -> SettledWrite<S> {
        SettledWrite {
            batch: self.batch,
            ended: self.ended.replace(Fault::Unknown(cause)),
        }
    }
}

/// Returns until when a reply that is read `now` may be deferred: as long as a late one would count.
fn fails_at<S>(now: Instant, entry: &Entry<S>) -> Instant {
    let request = &entry.request;
    let counts_until = match (request.role, request.ttl) {
        (Role::Extend, Some(ttl)) => request.deadline.saturating_add(ttl.as_duration()),
        _ => entry.awaited_until(),
    };

    // The fault comes a little earlier than the caller's own timeout, which names no replica.
    let margin = (entry.reply_timeout / 10).min(MAX_MARGIN);
    let fails_at = counts_until.saturating_sub(margin);

    // The primary or this process is late, and the replicas have had no time yet.
    if now >= fails_at {
        return now.saturating_add(entry.reply_timeout);
    }
    fails_at
}

const MAX_MARGIN: Duration = Duration::from_millis(40);
