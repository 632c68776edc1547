//! Follows the views of the sentinels: holds back the replies of a primary until the sentinels vouch for them, stops using it
//! when its failover begins, and goes on at the next one.

use std::collections::VecDeque;
use std::mem;
use std::time::Duration;

use redlock_core::{Cause, CauseKind, Fault, Instant, Reply};

use super::machine::{Dial, NodeMachine, Output, Phase};
use super::pipeline::Answer;
use crate::redis::sentinel::{Primary, Verdict, View, failover_cause};
use crate::request::RequestId;

/// What the machine of a node with sentinels knows beyond that of another server.
pub(super) struct FailoverState<S> {
    /// All connections were opened in its term.
    view: View,
    /// When the view was taken.
    viewed_at: Instant,
    /// A view has had a verdict, so later terms can be compared with its term.
    has_term: bool,
    /// The primary of the last verdict that had one.
    primary: Option<Primary>,
    /// When the last failover has ended that this node has seen.
    finished_at: Option<Instant>,
    /// The replies for which the sentinels do not vouch yet, with the times at which they were read.
    pub(super) held: VecDeque<(Instant, Answer<S>)>,
}

impl<S> NodeMachine<S> {
    /// Makes this the machine of the primary that sentinels name. Forgets what they have said before.
    pub(crate) fn follow_sentinels(&mut self) {
        self.releases.keep_recent();
        self.failover = Some(Box::new(FailoverState {
            view: View::default(),
            viewed_at: Instant::EPOCH,
            has_term: false,
            primary: self.failover.take().and_then(|state| state.primary),
            finished_at: None,
            held: VecDeque::new(),
        }));
    }

    /// Returns the verdict of the sentinels, if the node has any.
    pub(crate) fn verdict(&self) -> Option<&Verdict> {
        self.failover.as_ref().map(|state| &state.view.verdict)
    }

    /// Takes what the sentinels say, and acts on it.
    pub(crate) fn on_view(&mut self, now: Instant, view: &View) {
        let Some(state) = &mut self.failover else { return };
        let (last, verdict) = (mem::replace(&mut state.view, view.clone()), &view.verdict);
        let has_moved = matches!(verdict, Verdict::Primary(new)
            if state.primary.replace(new.clone()).is_some_and(|old| old != *new));
        let is_new_term = last.term != view.term && state.has_term;
        state.has_term |= *verdict != Verdict::Undecided;
        if is_unfinished(&last) || has_moved || is_new_term {
            state.finished_at = Some(now);
        }
        state.viewed_at = now;
        self.connect_timeout = self.connect_timeout.max(view.open_time.saturating_mul(2));
        if (last.verdict != *verdict || is_new_term) && !self.is_closed() {
            self.on_verdict(now, verdict, has_moved, is_new_term);
        }
        let is_vouched = |(read_at, _): &(Instant, _)| Some(*read_at) <= view.vouched_until;
        while let Some(held) = self.failover.as_mut().map(|state| &mut state.held)
            && held.front().is_some_and(is_vouched)
            && let Some((_, answer)) = held.pop_front()
        {
            self.finish(now, answer);
        }
    }

    /// Whether the sentinels have been busy with a failover at any time within the last `span`.
    pub(crate) fn had_failover(&self, now: Instant, span: Duration) -> bool {
        self.failover.as_deref().is_some_and(|FailoverState { view, viewed_at, finished_at, .. }| {
            is_unfinished(view)
                || finished_at.is_some_and(|at| now.saturating_since(at) <= span)
                || view.promoted_for.is_some_and(|age| age + now.saturating_since(*viewed_at) <= span)
        })
    }

    /// Has the sentinels asked in time for the replies to a batch that is being written.
    #[inline]
    pub(super) fn expect_evidence(&mut self, now: Instant) {
        if let Some(reply_at) = self.failover.as_ref().map(|state| now.saturating_add(state.view.reply_time))
        {
            self.ask_sentinels(reply_at);
        }
    }

    /// Keeps a reply that was just read, unless the sentinels vouch for it. Otherwise returns it.
    #[inline]
    pub(super) fn hold(&mut self, now: Instant, answer: Answer<S>) -> Option<Answer<S>> {
        let Some(state) = &mut self.failover else { return Some(answer) };
        let is_failure = matches!(answer.reply(), Err(_) | Ok(Reply::Error(_)));
        if (Some(now) <= state.view.vouched_until && state.held.is_empty())
            || is_failure
            || answer.entry().sink.is_none()
        {
            return Some(answer);
        }
        state.held.push_back((now, answer));
        self.ask_sentinels(now);
        None
    }

    /// Takes the sink out of a request whose reply is held back.
    pub(super) fn cancel_held(&mut self, id: RequestId) -> Option<S> {
        let held = &mut self.failover.as_mut()?.held;
        let (read_at, answer) = held.remove(held.iter().position(|(_, it)| it.entry().id == id)?)?;
        self.releases.remember(read_at, &answer);
        answer.finish().map(|delivery| delivery.into_parts().0)
    }

    /// Ends the requests whose replies are held back, as if these had been lost.
    pub(super) fn fail_held(&mut self, now: Instant, cause: &Cause) {
        for (_, answer) in self.failover.as_mut().map(|state| mem::take(&mut state.held)).unwrap_or_default()
        {
            self.finish(now, answer.replace(Fault::Unknown(cause.clone())));
        }
    }

    fn ask_sentinels(&mut self, reply_at: Instant) {
        let output = Output::AskSentinels(reply_at);
        let is_vouched =
            self.failover.as_ref().is_none_or(|state| Some(reply_at) <= state.view.vouched_until);
        if !is_vouched && self.outputs.back() != Some(&output) {
            self.outputs.push_back(output);
        }
    }

    fn on_verdict(&mut self, now: Instant, verdict: &Verdict, has_moved: bool, is_new_term: bool) {
        if let Verdict::Primary(primary) = verdict {
            self.health.set_primary(primary.name());
        }
        if has_moved || is_new_term || *verdict == Verdict::Failover {
            self.outputs.push_back(Output::Failover { has_moved });
            if self.phase != Phase::Idle {
                self.begin_failover(now);
            }
        }
        let may_connect = matches!(verdict, Verdict::Primary(_)) && self.is_down();
        if *verdict != Verdict::Failover
            && (may_connect || matches!(self.phase, Phase::Connecting | Phase::Failover))
        {
            self.phase = Phase::Connecting;
            self.dial_at(now, now);
        }
    }

    /// Closes all connections, so that no reply of the old primary counts. Requests wait for the next one.
    fn begin_failover(&mut self, now: Instant) {
        self.phase = Phase::Failover;
        self.set_dial(Dial::None);
        let cause = failover_cause(CauseKind::Disconnected);
        self.fail_held(now, &cause);
        self.close_all(now, &cause);
        self.report_down(now, failover_cause(CauseKind::Unreachable));
        // The earlier failures were those of the old primary.
        self.failures = 0;
        self.releases.repeat_recent(now);
        if let Some(deadline) = self.waiting.iter().map(|entry| entry.request.deadline).min() {
            self.wake_at(deadline);
        }
    }
}

/// Whether a failover is under way, or the replicas do not follow the new primary yet.
fn is_unfinished(view: &View) -> bool {
    view.verdict == Verdict::Failover || view.is_reconfiguring
}
