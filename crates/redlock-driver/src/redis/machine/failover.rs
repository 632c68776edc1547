//! Follows the verdicts of the sentinels: stops using a primary when its failover begins, and goes on at the next one.

use std::mem;
use std::time::Duration;

use redlock_core::{CauseKind, Instant, printable};

use super::node::{Dial, NodeMachine, Output, Phase};
use crate::redis::connect::{Primary, SentinelMachine, Verdict, failover_cause};

/// What the machine of a node with sentinels knows beyond that of another server.
pub(super) struct FailoverState {
    sentinels: SentinelMachine,
    verdict: Verdict,
    /// The primary of the last verdict that had one.
    primary: Option<Primary>,
    /// A failover is under way, or the replicas do not follow the new primary yet.
    is_unfinished: bool,
    finished_at: Option<Instant>,
}

impl<S> NodeMachine<S> {
    /// Makes this the machine of the primary that this many sentinels name. Forgets what sentinels have said before.
    pub(crate) fn follow_sentinels(&mut self, count: usize) {
        self.releases.keep_recent();
        self.failover = Some(Box::new(FailoverState {
            sentinels: SentinelMachine::new(count, LONGEST_FAILOVER),
            verdict: Verdict::Undecided,
            primary: self.failover.take().and_then(|state| state.primary),
            is_unfinished: false,
            finished_at: None,
        }));
    }

    /// Returns what is known of the sentinels, if the node has any.
    pub(crate) fn sentinels(&self) -> Option<(&SentinelMachine, &Verdict)> {
        self.failover.as_ref().map(|state| (&state.sentinels, &state.verdict))
    }

    /// Passes an input to the machine of the sentinels, and acts on its verdict. Returns `None` without sentinels.
    pub(crate) fn on_sentinels<T>(
        &mut self,
        now: Instant,
        input: impl FnOnce(&mut SentinelMachine) -> T,
    ) -> Option<T> {
        let state = self.failover.as_mut()?;
        let output = input(&mut state.sentinels);
        let verdict = state.sentinels.decide(now);
        let has_moved = matches!(&verdict, Verdict::Primary(new)
            if state.primary.replace(new.clone()).is_some_and(|old| old != *new));
        let is_unfinished = verdict == Verdict::Failover || state.sentinels.is_reconfiguring_replicas();
        if mem::replace(&mut state.is_unfinished, is_unfinished) || has_moved {
            state.finished_at = Some(now);
        }
        let is_new = mem::replace(&mut state.verdict, verdict.clone()) != verdict;
        if let Some(at) = state.sentinels.next_timeout(now) {
            self.wake_at(at);
        }
        if !is_new || self.is_closed() {
            return Some(output);
        }
        if let Verdict::Primary(Primary { host, port }) = &verdict {
            let address =
                if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") };
            self.health.set_primary(printable(&address).into());
        }
        if has_moved || verdict == Verdict::Failover {
            self.outputs.push_back(Output::Failover { has_moved });
            if self.phase != Phase::Idle {
                self.begin_failover(now);
            }
        }
        let may_connect = matches!(verdict, Verdict::Primary(_)) && self.is_down();
        if verdict != Verdict::Failover
            && (may_connect || matches!(self.phase, Phase::Connecting | Phase::Failover))
        {
            self.phase = Phase::Connecting;
            self.dial_at(now, now);
        }
        Some(output)
    }

    /// Whether the sentinels have been busy with a failover at any time within the last `span`.
    pub(crate) fn had_failover(&self, now: Instant, span: Duration) -> bool {
        self.failover.as_ref().is_some_and(|state| {
            state.is_unfinished || state.finished_at.is_some_and(|at| now.saturating_since(at) <= span)
        })
    }

    /// Closes all connections, so that no reply of the old primary counts. Requests wait for the next one.
    fn begin_failover(&mut self, now: Instant) {
        self.phase = Phase::Failover;
        self.set_dial(Dial::None);
        self.close_all(now, &failover_cause(CauseKind::Disconnected));
        self.report_down(now, failover_cause(CauseKind::Unreachable));
        // The earlier failures were those of the old primary.
        self.failures = 0;
        self.releases.repeat_recent(now);
        if let Some(deadline) = self.waiting.iter().map(|entry| entry.request.deadline).min() {
            self.wake_at(deadline);
        }
    }
}

/// How long requests wait for the end of a failover. A sentinel names the new primary after about a second. One that is
/// stuck may not give up before its `failover-timeout`, by default three minutes.
const LONGEST_FAILOVER: Duration = Duration::from_secs(5);
