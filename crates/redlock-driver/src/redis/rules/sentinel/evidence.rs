//! Holds back each reply of a primary until there is evidence that no planned failover loses it: all sentinels vouch for it,
//! or all replicas that they could promote confirm it.
//!
//! The replicas are asked only while a sentinel is missing or late. The times in this file decide when they are asked, and
//! not whether a reply counts.

use std::collections::VecDeque;
use std::mem;
use std::sync::Arc;
use std::time::Duration;

use redlock_core::{Cause, CauseKind, Fault, Instant, Problem, Reply};

use crate::redis::rules::machine::{NodeMachine, Output};
use crate::redis::rules::pipeline::{
    Answer, BatchId, Check, Checked, Entry, LARGEST_BATCH, Liveness, Pipeline,
};
use crate::redis::sentinel::{Candidates, Fallback, View, Write, WriteKind, reset_advice};
use crate::request::{RequestId, Role};

/// The replies of a node that lack evidence, and the state of its checks.
pub(super) struct Evidence<S> {
    held: VecDeque<Held<S>>,
    /// When the first and the last reply were read for which a sentinel has yet to vouch, whether or not they are held.
    unvouched: Option<(Instant, Instant)>,
    /// While replies are held: when checks are repeated, and calls are ended whose time is nearly over.
    pub(super) review_at: Option<Instant>,
    /// When the sentinels were last asked while one was late.
    asked_at: Option<Instant>,
    /// The result of the last check, if it was not enough.
    failed_check: Option<Checked>,
    /// When a check was last not enough, or a call has failed for lack of evidence.
    pub(super) failed_at: Option<Instant>,
    /// The connection on which the server has last refused `WAIT`.
    refused_on: Option<u64>,
}

/// A reply that is held back.
struct Held<S> {
    need: Write,
    batch: BatchId,
    /// The replicas that have confirmed it in the last check.
    confirming: Option<Arc<[Arc<str>]>>,
    answer: Answer<S>,
}

impl<S> NodeMachine<S> {
    /// Has the evidence come in time for the replies to the batch that is about to be written.
    #[inline]
    pub(crate) fn expect_evidence(&mut self, now: Instant) {
        if let Some(state) = self.failover.as_ref().filter(|_| self.can_write()) {
            self.ask_sentinels(now, now.saturating_add(state.view.reply_time));
            self.plan_checks(now, true);
        }
    }

    /// Keeps a reply that was just read, unless the sentinels vouch for it. Otherwise returns it.
    #[inline]
    pub(crate) fn hold(
        &mut self,
        now: Instant,
        batch: BatchId,
        answer: Answer<S>,
    ) -> Option<Answer<S>> {
        let Some(state) = &mut self.failover else {
            return Some(answer);
        };
        let (evidence, entry) = (&mut state.evidence, answer.entry());
        if (evidence.is_vouched(&state.view, now, batch.generation) && evidence.held.is_empty())
            || matches!(answer.reply(), Err(_) | Ok(Reply::Error(_)))
            || !entry.is_wanted()
        {
            return Some(answer);
        }
        let kind = match entry.request.role {
            Role::Acquire => WriteKind::Grant,
            Role::Other if entry.request.description.is_replicated => WriteKind::Grant,
            Role::Other | Role::Extend | Role::Release => WriteKind::Renewal,
        };
        evidence.held.push_back(Held {
            need: Write {
                kind,
                reply_read_at: now,
            },
            batch,
            confirming: None,
            answer,
        });
        evidence.unvouched.get_or_insert((now, now)).1 = now;
        None
    }

    /// Takes the end of a batch, and the result of its check.
    #[inline]
    pub(crate) fn after_batch(&mut self, now: Instant, batch: BatchId, checked: Option<Checked>) {
        let Some(state) = &mut self.failover else {
            return;
        };
        let evidence = &mut state.evidence;
        if let Some(mut checked) = checked {
            let mut is_enough = true;
            let covers = |it: &&mut Held<S>| {
                it.batch.generation == batch.generation && it.batch.number <= batch.number
            };
            for held in evidence.held.iter_mut().filter(covers) {
                held.confirming = Some(Arc::clone(&checked.confirming));
                let need = Write::covered_by_reports(held.need.kind);
                is_enough &= state
                    .view
                    .candidates()
                    .is_some_and(|it| it.have_confirmed(need, &checked.confirming));
            }
            if let Some(candidates) = state.view.candidates() {
                for name in checked.confirming.iter().chain(&checked.behind) {
                    if candidates.is_unseen(name) {
                        self.outputs
                            .push_back(Output::ReplicaOnline(Arc::clone(name)));
                    }
                }

                // A replica that is left out may have ended the `WAIT` before a slower one has
                // confirmed. The next check waits for both, so it needs no pause.
                let grant = Write::covered_by_reports(WriteKind::Grant);
                let was_cut_short = checked
                    .confirming
                    .iter()
                    .any(|it| candidates.leaves_out(grant, it));
                let is_first_failure = !is_enough && evidence.failed_check.is_none();
                if is_first_failure && was_cut_short {
                    evidence.review_at = Some(now);
                }
            }
            let refusal = checked.refusal.take();
            if refusal.is_some() || evidence.refused_on.is_some_and(|it| it < batch.generation) {
                evidence.refused_on = evidence
                    .refused_on
                    .max(Some(batch.generation))
                    .filter(|_| refusal.is_some());
                self.outputs.push_back(Output::WaitRefused(refusal));
            } else {
                evidence.failed_at = evidence.failed_at.max((!is_enough).then_some(now));
                evidence.failed_check = (!is_enough).then_some(checked);
            }
        } else if evidence.held.is_empty() {
            return;
        }
        self.ask_sentinels(now, now);
        self.deliver_held(now);
    }

    /// Repeats the checks that were not enough, and ends the calls that would otherwise fail with a timeout, which names
    /// nothing.
    pub(crate) fn review_held(&mut self, now: Instant) {
        let current = self.current.as_ref().map(|it| it.generation);
        let Some(state) = &mut self.failover else {
            return;
        };
        let (view, evidence) = (&state.view, &mut state.evidence);
        if evidence.review_at.take_if(|at| *at <= now).is_none() || evidence.held.is_empty() {
            return;
        }
        let is_late = evidence.is_late(view, now);
        let ended = evidence.take(
            |evidence,
             Held {
                 need,
                 batch,
                 confirming,
                 answer,
             }| {
                let is_checking = confirming.is_none()
                    && current == Some(batch.generation)
                    && view.candidates().is_some();
                let deadline = match answer.entry() {
                    Entry {
                        sink: Some(_),
                        request,
                        ..
                    } => request.deadline,
                    _ => need.reply_read_at.saturating_add(LONGEST_WAIT),
                };
                is_late
                    && !is_checking
                    && !evidence.skips(view, batch.generation)
                    && deadline <= now.saturating_add(2 * REVIEW)
            },
        );
        if !ended.is_empty() {
            evidence.failed_at = Some(now);
        }
        let ended: Vec<_> = ended
            .into_iter()
            .map(|held| (held.explain(view), held.answer))
            .collect();
        for (cause, mut answer) in ended {
            // The promoted replica may have the key. A release that is pending makes `close` wait for the new primary.
            if answer.entry().is_open_release() && answer.may_have_removed_key() {
                answer = answer.replace(Fault::Unknown(cause.clone()));
                self.repeat_later(now, answer.copy_unconfirmed(), true);
            }
            self.finish(now, answer.replace(Fault::Unknown(cause)));
        }
        if is_late {
            self.ask_sentinels(now, now);
        }
        self.plan_checks(now, true);
        self.deliver_held(now);
    }

    /// Returns the requests whose replies are held back, each with the generation of its connection.
    pub(crate) fn held(&self) -> impl Iterator<Item = (u64, &Entry<S>)> {
        self.failover
            .iter()
            .flat_map(|it| &it.evidence.held)
            .map(|it| (it.batch.generation, it.answer.entry()))
    }

    #[inline]
    pub(crate) fn count_held(&self) -> usize {
        self.failover
            .as_ref()
            .map_or(0, |it| it.evidence.held.len())
    }

    /// Takes the sink out of a request whose reply is held back.
    pub(crate) fn cancel_held(&mut self, id: RequestId) -> Option<S> {
        let held = &mut self.failover.as_mut()?.evidence.held;
        let is_awaited =
            |it: &Held<S>| it.answer.entry().id == id && it.answer.entry().sink.is_some();
        let Held { need, answer, .. } = held.remove(held.iter().position(is_awaited)?)?;
        self.releases.remember(need.reply_read_at, &answer);
        answer.finish().map(|delivery| delivery.into_parts().0)
    }

    /// Ends the requests whose replies are held back, as if these had been lost.
    pub(crate) fn fail_held(&mut self, now: Instant, cause: &Cause) {
        let Some(state) = &mut self.failover else {
            return;
        };
        let next = Evidence {
            refused_on: state.evidence.refused_on,
            ..Evidence::new()
        };
        for held in mem::replace(&mut state.evidence, next).held {
            self.finish(now, held.answer.replace(Fault::Unknown(cause.clone())));
        }
    }

    /// Passes on the replies that have their evidence, and asks for that of the others.
    pub(super) fn deliver_held(&mut self, now: Instant) {
        let Some(state) = &mut self.failover else {
            return;
        };
        let (view, evidence) = (&state.view, &mut state.evidence);
        if let Some((until, (first, last))) = view.vouched_until.zip(evidence.unvouched) {
            evidence.unvouched = (until < last).then(|| (first.max(until), last));
        }
        let counted = evidence.take(
            |evidence,
             Held {
                 need,
                 batch,
                 confirming,
                 ..
             }| {
                evidence.is_vouched(view, need.reply_read_at, batch.generation)
                    || view
                        .candidates()
                        .zip(confirming.as_ref())
                        .is_some_and(|(all, it)| all.have_confirmed(*need, it))
            },
        );
        if evidence.held.is_empty() {
            evidence.review_at = None;
        } else {
            let late_at = evidence.late_at(view).filter(|at| now < *at);
            let at = late_at.unwrap_or_else(|| now.saturating_add(evidence.review_interval(now)));
            let at = *evidence
                .review_at
                .insert(evidence.review_at.map_or(at, |planned| planned.min(at)));
            self.wake_at(at);
        }
        counted
            .into_iter()
            .for_each(|held| self.finish(now, held.answer));
        self.plan_checks(now, false);
        self.close_finished();
    }

    /// Whether replies need the confirmation of replicas at present.
    #[inline]
    pub(crate) fn asks_replicas(&self) -> bool {
        self.current.as_ref().is_some_and(Pipeline::is_checking)
    }

    /// Puts a check behind the requests of each connection, if a sentinel is late. Without `is_for_all`, only if a reply is held
    /// that has had none.
    fn plan_checks(&mut self, now: Instant, is_for_all: bool) {
        let Some(state) = &self.failover else { return };
        let (view, evidence) = (&state.view, &state.evidence);
        let Some(candidates) = view.candidates().filter(|_| evidence.is_late(view, now)) else {
            return;
        };
        for connection in self.current.iter_mut().chain(&mut self.retired) {
            // A `WAIT` blocks its connection, so the timeouts of several would add up.
            if connection.is_checking() || evidence.skips(view, connection.generation) {
                continue;
            }

            // An idle connection is given up if its first batch takes long, as it would with a
            // `WAIT` for a distant replica. So the check follows the reply.
            if connection.liveness == Liveness::Untested {
                continue;
            }

            let held = evidence
                .held
                .iter()
                .filter(|it| it.batch.generation == connection.generation);
            let held = held
                .filter(|it| is_for_all || it.confirming.is_none())
                .map(|it| it.answer.entry());
            let waiting = self
                .waiting
                .iter()
                .take(LARGEST_BATCH)
                .filter(|_| connection.generation == self.last_generation);
            let unanswered = connection
                .entries()
                .chain(waiting)
                .take_while(|_| is_for_all);
            let wanted = held.chain(unanswered).filter(|it| it.is_wanted());
            let Some(timeout) = wait_timeout(now, view, wanted) else {
                continue;
            };
            connection.check = Some(Check {
                replicas: evidence.awaited(candidates),
                timeout,
            });
        }
    }

    fn ask_sentinels(&mut self, now: Instant, mut reply_at: Instant) {
        let Some(state) = &mut self.failover else {
            return;
        };
        let (view, evidence) = (&state.view, &mut state.evidence);
        if Some(reply_at) <= view.vouched_until {
            return;
        }
        // With a late sentinel each batch gets here, and each output costs a new view.
        if evidence.is_late(view, now) && !evidence.skips(view, self.last_generation) {
            if evidence
                .asked_at
                .is_some_and(|at| now.saturating_since(at) < REVIEW / 4)
            {
                return;
            }
            (evidence.asked_at, reply_at) =
                (Some(now), reply_at.max(now.saturating_add(REVIEW / 4)));
        }
        if self.outputs.back() != Some(&Output::AskSentinels(reply_at)) {
            self.outputs.push_back(Output::AskSentinels(reply_at));
        }
    }
}

impl<S> Evidence<S> {
    pub(super) const fn new() -> Self {
        Self {
            held: VecDeque::new(),
            unvouched: None,
            review_at: None,
            asked_at: None,
            failed_check: None,
            failed_at: None,
            refused_on: None,
        }
    }

    /// Whether the reports of the sentinels are enough for a reply that was read at this time.
    #[inline]
    fn is_vouched(&self, view: &View, read_at: Instant, generation: u64) -> bool {
        Some(read_at) <= view.vouched_until && (view.is_complete || self.skips(view, generation))
    }

    /// Whether the user lacks a permission to ask the replicas, so that sentinels are skipped which cannot be asked. Each new
    /// connection tries `WAIT` again.
    fn skips(&self, view: &View, generation: u64) -> bool {
        matches!(view.fallback, Fallback::Forbidden) || Some(generation) <= self.refused_on
    }

    /// Whether a sentinel is missing, or takes longer than the others.
    fn is_late(&self, view: &View, now: Instant) -> bool {
        self.late_at(view).is_some_and(|at| at <= now)
    }

    fn late_at(&self, view: &View) -> Option<Instant> {
        if view.is_complete {
            Some(self.unvouched?.0.saturating_add(view.reply_time))
        } else {
            Some(Instant::EPOCH)
        }
    }

    /// Returns how long after `now` the held replies need their next review.
    fn review_interval(&self, now: Instant) -> Duration {
        if self.failed_check.is_none() {
            return REVIEW;
        }

        // A missing replica takes seconds to come. Meanwhile callers pile up, and at the usual
        // interval their checks and queries would overload the sentinels.
        let entries = self.held.iter().map(|it| it.answer.entry());
        let awaited = entries.filter(|entry| entry.sink.is_some());
        let Some(deadline) = awaited.map(|entry| entry.request.deadline).min() else {
            return FAILED_CHECK_INTERVAL;
        };

        let time_left = deadline.saturating_since(now);
        time_left
            .saturating_sub(2 * REVIEW)
            .clamp(REVIEW, FAILED_CHECK_INTERVAL)
    }

    /// Returns for how many replicas the next `WAIT` waits. A wait for a replica that is not online would hold up the renewals
    /// behind it. And a replica that is left out must not end the wait for a slower one.
    fn awaited(&self, candidates: &Candidates) -> usize {
        let grant = Write::covered_by_reports(WriteKind::Grant);
        let renewal = Write::covered_by_reports(WriteKind::Renewal);
        match &self.failed_check {
            None => candidates.needed(renewal),
            Some(Checked {
                confirming, behind, ..
            }) => {
                confirming.len()
                    + behind
                        .iter()
                        .filter(|it| !candidates.leaves_out(grant, it))
                        .count()
            }
        }
    }

    /// Takes out the held replies for which `is_done` is true. Nearly always these are the oldest.
    fn take(&mut self, is_done: impl Fn(&Self, &Held<S>) -> bool) -> Vec<Held<S>> {
        let end = self
            .held
            .iter()
            .rposition(|it| is_done(self, it))
            .map_or(0, |last| last + 1);
        let mut done: Vec<_> = self.held.drain(..end).collect();
        let kept: Vec<_> = done.extract_if(.., |it| !is_done(self, it)).collect();
        kept.into_iter()
            .rev()
            .for_each(|it| self.held.push_front(it));
        done
    }
}

impl<S> Held<S> {
    /// Says which sentinels and replicas have not given their evidence.
    fn explain(&self, view: &View) -> Cause {
        let name = |role, names: Vec<&str>| match names.len() {
            0 => format!("a {role}"),
            1 => format!("{role} {}", names.concat()),
            _ => format!("{role}s {}", names.join(", ")),
        };
        let sentinels = view
            .sentinels
            .iter()
            .filter(|(_, until)| *until < Some(self.need.reply_read_at));
        let confirming = self.confirming.as_deref().unwrap_or_default();
        let replicas = view
            .candidates()
            .map(|it| it.missing(self.need, confirming))
            .unwrap_or_default();
        let (sentinels, replicas) = (
            name("sentinel", sentinels.map(|it| &*it.0).collect()),
            name("replica", replicas),
        );
        let detail = format!(
            "a failover may be under way: no report from {sentinels}, and no confirmation from {replicas}; {}",
            reset_advice(&view.service)
        );
        Cause::described(CauseKind::NotReplicated, detail).with_problem(Problem::Unconfirmed)
    }
}

/// Returns the timeout of the `WAIT` that confirms these requests, if there are any.
///
/// A repeated `WAIT` begins another round trip to the replicas. So a distant replica confirms only
/// if one `WAIT` gets most of the time of its call.
fn wait_timeout<'a, S: 'a>(
    now: Instant,
    view: &View,
    mut entries: impl Iterator<Item = &'a Entry<S>>,
) -> Option<Duration> {
    let first = entries.next()?;
    let last_deadline = entries
        .map(|entry| entry.request.deadline)
        .fold(first.request.deadline, Instant::max);
    let time_left = last_deadline.saturating_since(now).min(first.reply_timeout);

    // The reply must come while the caller waits, or its error cannot name the replica.
    let available = time_left.saturating_sub(SERVER_TIMER_INTERVAL + view.reply_time);

    // A replica that is gone blocks the connection for the whole timeout, so a long call gives the
    // `WAIT` only a third of its time.
    let timeout = available
        .min(DISTANT_ROUND_TRIP)
        .max(first.reply_timeout / 3);
    Some(timeout.clamp(REVIEW, LONGEST_WAIT))
}

/// The round trip to a replica on the other side of the world.
const DISTANT_ROUND_TRIP: Duration = Duration::from_millis(350);

/// How often an idle server checks the timeout of a `WAIT`.
const SERVER_TIMER_INTERVAL: Duration = Duration::from_millis(100);

/// The time between two reviews of the replies that are held.
const REVIEW: Duration = Duration::from_millis(20);

/// The time between two reviews after a check that was not enough.
const FAILED_CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// How long a `WAIT` blocks its connection at most, and how long the reply to a repeated release is held.
const LONGEST_WAIT: Duration = Duration::from_secs(1);
