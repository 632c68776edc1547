//! Holds each reply of a primary until there is evidence that no planned failover loses it.
//!
//! A reply *counts* if the reports of all sentinels *cover* it (see [`ReportCoverage`]), or if all
//! *candidates*, the replicas that a sentinel could promote, confirm it. Other replicas are *left
//! out*. Replicas are asked only while a sentinel is missing or late, by a *confirmation query*.
//! At a periodic *review*, held replies near their deadline fail, and the node repeats the
//! confirmation queries for the others.
//!
//! The times in this file decide when replicas are asked, and not whether a reply counts.

use std::collections::VecDeque;
use std::mem;
use std::sync::Arc;
use std::time::Duration;

use redlock_core::{Instant, Reply};

use super::coverage::{ReportCoverage, WaitPermission};
use super::held_reply::{ExpiredReply, HeldReply};
use crate::redis::rules::pipeline::{
    BatchId, EndedTry, Entry, Liveness, Pipeline, ReplicaConfirmation, Wait, wait_timeout,
};
use crate::redis::sentinel::View;
use crate::redis::sentinel::rules::replicas::{Candidates, Write, WriteKind};
use crate::request::RequestId;

/// The replies of a node that lack evidence, and the state of its confirmation queries.
///
/// Only [`take_counted`](Self::take_counted) returns replies that a caller may get. After it, a
/// review is planned if and only if a reply is held.
pub(crate) struct Evidence<S> {
    /// In the order in which they were read.
    held: VecDeque<HeldReply<S>>,
    coverage: ReportCoverage,
    review_at: Option<Instant>,
    /// The last confirmation, if it was not enough.
    failed_confirmation: Option<ReplicaConfirmation>,
    /// When a confirmation was last not enough, or a call has failed for lack of evidence.
    failed_at: Option<Instant>,
}

/// The requests of a connection that are a reason for a confirmation query.
#[derive(Clone, Copy)]
pub(crate) enum ConfirmationScope {
    /// Those whose replies are held, or have yet to come.
    All,
    /// Those whose replies are held and have had no confirmation query. The others wait for the
    /// next review.
    NotAsked,
}

/// What a confirmation has shown that concerns all nodes with the same sentinels.
pub(crate) struct ConfirmationFindings {
    /// The replicas that are online, and were left out until they are seen again.
    pub(crate) seen_again: Vec<Arc<str>>,
    pub(crate) wait: WaitPermission,
}

/// The result of a review.
pub(crate) struct HeldReview<S> {
    pub(crate) is_sentinel_late: bool,
    pub(crate) expired: Vec<ExpiredReply<S>>,
}

/// Which replies count.
impl<S> Evidence<S> {
    pub(crate) fn new() -> Self {
        Self {
            held: VecDeque::new(),
            coverage: ReportCoverage::default(),
            review_at: None,
            failed_confirmation: None,
            failed_at: None,
        }
    }

    /// Returns whether a reply that was just read has to be held.
    #[inline]
    pub(crate) fn must_hold(
        &self,
        now: Instant,
        view: &View,
        batch: BatchId,
        ended: &EndedTry<S>,
    ) -> bool {
        // While others are held, a covered reply goes behind them, to keep the order.
        if self.held.is_empty() && self.coverage.covers(view, now, batch.generation) {
            return false;
        }

        // A failure promises nothing that a failover could undo.
        let has_failed = matches!(ended.reply(), Err(_) | Ok(Reply::Error(_)));
        // No caller relies on an unwanted reply, such as that to a ping or a cancelled request.
        !has_failed && ended.entry().is_wanted()
    }

    /// Holds a reply that was just read.
    pub(crate) fn hold(&mut self, now: Instant, batch: BatchId, ended: EndedTry<S>) {
        self.held.push_back(HeldReply::new(now, batch, ended));
        self.coverage.on_reply(now);
    }

    /// Takes out the replies that count, and plans the review of the others.
    pub(crate) fn take_counted(&mut self, now: Instant, view: &View) -> Vec<HeldReply<S>> {
        self.coverage.on_view(view);

        let counted = take_if(&mut self.held, |held| {
            let is_covered = self
                .coverage
                .covers(view, held.read_at(), held.generation());
            is_covered || held.is_confirmed(view)
        });

        self.plan_review(now, view);
        counted
    }

    /// Takes out the reply to a request that its caller does not wait for any more.
    pub(crate) fn remove(&mut self, id: RequestId) -> Option<HeldReply<S>> {
        let index = self
            .entries()
            .position(|entry| entry.id == id && entry.sink.is_some())?;
        self.held.remove(index)
    }

    /// Takes out all replies and forgets their confirmation queries, because the node leaves its
    /// primary. None of them counts.
    pub(crate) fn take_all(&mut self) -> VecDeque<HeldReply<S>> {
        self.coverage.forget_replies();
        self.review_at = None;
        self.failed_confirmation = None;
        self.failed_at = None;
        mem::take(&mut self.held)
    }

    /// Returns the requests whose replies are held.
    #[inline]
    pub(crate) fn entries(&self) -> impl ExactSizeIterator<Item = &Entry<S>> {
        self.held.iter().map(HeldReply::entry)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.held.is_empty()
    }

    /// Returns whether a reply is held that has come on the connection of this generation.
    pub(crate) fn has_reply_from(&self, generation: u64) -> bool {
        self.held.iter().any(|held| held.generation() == generation)
    }

    /// Returns whether evidence was missing within the last `span`. `confirming_since` is when the
    /// confirmation query was written that has no reply yet.
    pub(crate) fn was_missing(
        &self,
        now: Instant,
        span: Duration,
        confirming_since: Option<Instant>,
    ) -> bool {
        let has_failed = self
            .failed_at
            .is_some_and(|at| now.saturating_since(at) <= span);

        // The confirmation query for a lock with a long timeout may fail only after `span`.
        let is_confirmation_slow =
            confirming_since.is_some_and(|at| now.saturating_since(at) > span / 2);

        has_failed || is_confirmation_slow
    }
}

/// Asking sentinels and replicas.
impl<S> Evidence<S> {
    /// Plans a query to the sentinels. See [`ReportCoverage::plan_query`].
    pub(crate) fn plan_query(
        &mut self,
        now: Instant,
        view: &View,
        generation: u64,
        reply_at: Instant,
    ) -> Option<Instant> {
        self.coverage.plan_query(now, view, generation, reply_at)
    }

    /// Returns the confirmation query for the next batch of a connection, if it needs one.
    /// `waiting` are the requests that will join that batch.
    pub(crate) fn next_confirmation<'a>(
        &'a self,
        now: Instant,
        view: &View,
        scope: ConfirmationScope,
        connection: &'a Pipeline<S>,
        waiting: impl Iterator<Item = &'a Entry<S>>,
    ) -> Option<Wait> {
        let candidates = view.candidates()?;
        let generation = connection.generation();
        let asks_replicas = self.coverage.is_sentinel_late(now, view)
            && self.coverage.may_ask_replicas(view, generation);
        if !asks_replicas {
            return None;
        }

        // A `WAIT` blocks its connection, so the timeouts of several would add up.
        if connection.awaits_replicas() {
            return None;
        }

        // An idle connection is given up if its first batch takes long, as it would with a `WAIT`
        // for a distant replica. So the query follows the reply.
        if connection.liveness() == Liveness::Untested {
            return None;
        }

        // Without a request in the scope, there is no timeout and no query.
        let held = self.held.iter().filter(|it| it.generation() == generation);
        let timeout = match scope {
            ConfirmationScope::All => {
                let unanswered = connection.entries().chain(waiting);
                let all = held.map(HeldReply::entry).chain(unanswered);
                wait_timeout::for_sentinel(now, view.reply_time, all)?
            }
            ConfirmationScope::NotAsked => {
                let not_asked = held.filter(|it| !it.were_replicas_asked());
                wait_timeout::for_sentinel(now, view.reply_time, not_asked.map(HeldReply::entry))?
            }
        };

        Some(Wait {
            replicas: self.replicas_to_await(candidates),
            timeout,
        })
    }

    /// Returns for how many replicas the next `WAIT` waits.
    fn replicas_to_await(&self, candidates: &Candidates) -> usize {
        // The first query waits for the fewest replicas that any write needs.
        let Some(failed) = &self.failed_confirmation else {
            return candidates.needed(NON_GRANT);
        };

        // The last confirmation was not enough, and has shown which replicas are online. Only these
        // are awaited, because a wait for another would delay the renewals behind it. `WAIT` takes
        // a number and counts any replica. So that number is all that have confirmed, even if they
        // are left out, plus the needed ones that were behind.
        let needed_behind = failed
            .behind
            .iter()
            .filter(|name| !candidates.leaves_out(GRANT, name));
        failed.confirming.len() + needed_behind.count()
    }

    /// Takes the result of the confirmation query at the end of a batch.
    pub(crate) fn on_confirmation(
        &mut self,
        now: Instant,
        view: &View,
        batch: BatchId,
        mut confirmation: ReplicaConfirmation,
    ) -> ConfirmationFindings {
        let mut is_enough = true;
        for held in self
            .held
            .iter_mut()
            .filter(|it| it.is_written_by_end_of(batch))
        {
            held.on_confirmation(Arc::clone(&confirmation.confirming));
            is_enough &= held.has_enough_replicas(view);
        }

        // A replica that is left out may have ended the `WAIT` before a slower one has confirmed.
        // The next query waits for both, so it needs no pause. After further failures the pause
        // applies, or queries could follow each other without end.
        let is_first_failure = !is_enough && self.failed_confirmation.is_none();
        if is_first_failure && has_counted_left_out_replica(view, &confirmation) {
            self.review_at = Some(now);
        }

        let seen_again = replicas_seen_again(view, &confirmation);
        let wait = self
            .coverage
            .on_wait(batch.generation, confirmation.refusal.take());
        match wait {
            WaitPermission::Unchanged if is_enough => self.failed_confirmation = None,
            WaitPermission::Unchanged => self.on_confirmation_failed(now, confirmation),
            // Such a query has only tested the permission, and is no sign of a failover.
            WaitPermission::Refused(_) | WaitPermission::Restored => {}
        }

        ConfirmationFindings { seen_again, wait }
    }

    fn on_confirmation_failed(&mut self, now: Instant, confirmation: ReplicaConfirmation) {
        self.failed_confirmation = Some(confirmation);
        if self.failed_at.is_none_or(|last| now > last) {
            self.failed_at = Some(now);
        }
    }
}

/// Reviews.
impl<S> Evidence<S> {
    pub(crate) const fn next_review(&self) -> Option<Instant> {
        self.review_at
    }

    /// Plans a review for when a sentinel becomes late, or after an interval if one is already.
    fn plan_review(&mut self, now: Instant, view: &View) {
        if self.held.is_empty() {
            self.review_at = None;
            return;
        }

        let at = match self.coverage.reports_due(view) {
            Some(due) if !self.coverage.is_sentinel_late(now, view) => due,
            _ => now.saturating_add(self.review_interval(now)),
        };
        if self.review_at.is_none_or(|planned| at < planned) {
            self.review_at = Some(at);
        }
    }

    /// Returns how long after `now` the held replies need their next review.
    fn review_interval(&self, now: Instant) -> Duration {
        if self.failed_confirmation.is_none() {
            return REVIEW_INTERVAL;
        }

        // A missing replica takes seconds to come. Meanwhile callers pile up, and at the usual
        // interval their queries would overload the sentinels.
        let awaited = self.held.iter().filter(|it| it.entry().sink.is_some());
        let Some(deadline) = awaited.map(|it| it.deadline(now)).min() else {
            return UNCONFIRMED_INTERVAL;
        };

        // The review must still come in time to fail the first call before its deadline.
        let until_expiry = deadline.saturating_since(now).saturating_sub(EXPIRY_MARGIN);
        until_expiry.clamp(REVIEW_INTERVAL, UNCONFIRMED_INTERVAL)
    }

    /// Begins a review, or returns `None` if none is due or no reply is held. If a sentinel is
    /// late, takes out the replies that expire. `current` is the generation of the connection in
    /// use.
    ///
    /// The caller then repeats the confirmation queries, and calls
    /// [`take_counted`](Self::take_counted), which plans the next review.
    pub(crate) fn review(
        &mut self,
        now: Instant,
        view: &View,
        current: Option<u64>,
    ) -> Option<HeldReview<S>> {
        let due = self.review_at.take_if(|at| now >= *at);
        if due.is_none() || self.held.is_empty() {
            return None;
        }

        let is_sentinel_late = self.coverage.is_sentinel_late(now, view);
        // While no sentinel is late, the reports may still cover each reply in time.
        let expired = if is_sentinel_late {
            self.take_expired(now, view, current)
        } else {
            Vec::new()
        };

        Some(HeldReview {
            is_sentinel_late,
            expired,
        })
    }

    /// Fails the replies that replicas have not confirmed, and whose deadline is near. Their calls
    /// would otherwise end with a timeout, which names no sentinel and no replica.
    fn take_expired(
        &mut self,
        now: Instant,
        view: &View,
        current: Option<u64>,
    ) -> Vec<ExpiredReply<S>> {
        let expired = take_if(&mut self.held, |held| {
            let is_deadline_near = held.deadline(now) <= now.saturating_add(EXPIRY_MARGIN);

            // Without the permission to ask replicas, a reply waits for the reports alone.
            let needs_replicas = self.coverage.may_ask_replicas(view, held.generation());

            // The first confirmation query of a reply may still succeed in time.
            let can_be_confirmed =
                current == Some(held.generation()) && view.candidates().is_some();
            let awaits_first_confirmation = can_be_confirmed && !held.were_replicas_asked();

            is_deadline_near && needs_replicas && !awaits_first_confirmation
        });

        if !expired.is_empty() {
            self.failed_at = Some(now);
        }
        expired.into_iter().map(|held| held.expire(view)).collect()
    }
}

/// Returns whether the `WAIT` of a confirmation query has counted a replica that need not confirm.
fn has_counted_left_out_replica(view: &View, confirmation: &ReplicaConfirmation) -> bool {
    let Some(candidates) = view.candidates() else {
        return false;
    };
    confirmation
        .confirming
        .iter()
        .any(|name| candidates.leaves_out(GRANT, name))
}

/// Returns the replicas that a confirmation query has found online, and that are left out until
/// they are seen.
fn replicas_seen_again(view: &View, confirmation: &ReplicaConfirmation) -> Vec<Arc<str>> {
    let Some(candidates) = view.candidates() else {
        return Vec::new();
    };

    let online = confirmation.confirming.iter().chain(&confirmation.behind);
    online
        .filter(|name| candidates.is_unseen(name))
        .cloned()
        .collect()
}

/// Takes out the items for which `is_taken` is true, and keeps the order of both groups.
///
/// Nearly always these are the oldest, so the items behind the last of them are not moved.
fn take_if<T>(queue: &mut VecDeque<T>, is_taken: impl Fn(&T) -> bool) -> Vec<T> {
    let Some(last) = queue.iter().rposition(&is_taken) else {
        return Vec::new();
    };

    let mut taken: Vec<T> = queue.drain(..=last).collect();
    let staying: Vec<T> = taken.extract_if(.., |item| !is_taken(item)).collect();
    for item in staying.into_iter().rev() {
        queue.push_front(item);
    }
    taken
}

/// Any grant for which the reports of the sentinels are recent enough.
const GRANT: Write = Write::covered_by_reports(WriteKind::Grant);

/// Any write that is no grant, and for which the reports of the sentinels are recent enough.
const NON_GRANT: Write = Write::covered_by_reports(WriteKind::NonGrant);

/// The time between two reviews while a sentinel is late.
const REVIEW_INTERVAL: Duration = Duration::from_millis(20);

/// The time between two reviews after a confirmation that was not enough.
const UNCONFIRMED_INTERVAL: Duration = Duration::from_millis(200);

/// How long before its deadline a reply without evidence is failed.
const EXPIRY_MARGIN: Duration = REVIEW_INTERVAL.saturating_mul(2);

#[cfg(test)]
#[path = "evidence_tests.rs"]
mod tests;
