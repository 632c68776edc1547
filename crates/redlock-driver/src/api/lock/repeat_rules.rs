//! Decides whether a failed `acquire` is repeated, and when. No I/O.
//!
//! | after | why the attempts of a lease do not suffice |
//! | --- | --- |
//! | a split vote | If each of several clients has a minority, all are refused, and a job that each tries once runs nowhere |
//! | a failover | They end before sentinels have named the new primary, or before a silent replica is ruled out |
//! | a stall, in the CLI | A scheduled job starts on all machines at once. A stall of half a second would end the attempts of all |

use std::time::Duration;

use redlock_core::{
    CauseKind, Config, ConfigBuilder, ConnectStep, Instant, NotAcquired, NotAcquiredReason,
    Outcome, Problem,
};

use crate::request::POLL_INTERVAL;
use crate::wait::{AcquireMode, MOMENT, random_pause};

/// What one call remembers of its failures.
pub(super) struct RepeatRules {
    begun: Instant,
    /// The shortest `hold_at_least`. A client that has begun a little earlier may have done the
    /// work, and have freed the resource after this time.
    hold: Option<Duration>,
    stall_limit: Duration,
    /// When the first of the split votes in a row was seen, and how many repetitions it has had.
    split: Option<(Instant, u32)>,
    failing_since: Option<Instant>,
    stall: Option<Stall>,
    /// The longer operation timeout, once a try has timed out.
    timeout: Option<Duration>,
}

/// Why a try is repeated after a stall.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Stall {
    /// Nodes were slow, their connections broke, or etcd had no leader.
    Interrupted,
    /// The first refusal after that. The nodes execute the late attempts of all machines, and then
    /// their deletes, so it may come from a key that has no holder.
    MayBeStale,
}

/// One try of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Try {
    First,
    /// With another operation timeout, if it has one.
    Again(Option<Duration>),
    /// The same, with one attempt. The stats have counted the call with its failure.
    AfterSplit(Option<Duration>),
}

impl Try {
    pub(crate) const fn mode(self) -> AcquireMode {
        match self {
            Self::First | Self::Again(_) => AcquireMode::Attempts,
            Self::AfterSplit(_) => AcquireMode::Once,
        }
    }

    /// Applies the operation timeout of this try, which also holds for its lease.
    pub(crate) fn configure(self, settings: ConfigBuilder) -> ConfigBuilder {
        match self {
            Self::Again(Some(timeout)) | Self::AfterSplit(Some(timeout)) => {
                settings.operation_timeout(timeout)
            }
            Self::First | Self::Again(None) | Self::AfterSplit(None) => settings,
        }
    }
}

/// What was found out after a failure.
#[derive(Clone, Copy)]
pub(super) struct Evidence {
    pub(super) holders: Holders,
    /// When the holders were asked for.
    pub(super) asked_at: Instant,
    pub(super) had_failover: bool,
    pub(super) seed: u64,
}

/// Whether holders explain a refusal, which does not say which client has the key.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Holders {
    /// They do, or they were not read.
    Found,
    None,
    Unknown,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Decision {
    Fail,
    FailAsSplit,
    /// The next try begins `at` this time, and is dropped at the deadline.
    Repeat {
        next: Try,
        at: Instant,
        deadline: Option<Instant>,
    },
}

impl RepeatRules {
    pub(super) const fn new(begun: Instant, hold: Option<Duration>, stall_limit: Duration) -> Self {
        Self {
            begun,
            hold,
            stall_limit,
            split: None,
            failing_since: None,
            stall: None,
            timeout: None,
        }
    }

    /// Decides what follows a failed try.
    pub(super) fn decide(
        &mut self,
        now: Instant,
        config: &Config,
        failure: &NotAcquired,
        evidence: Evidence,
    ) -> Decision {
        let after_split = self.after_split(now, config, failure, evidence);
        if let Decision::Repeat { .. } = after_split {
            return after_split;
        }
        self.split = None;

        self.after_failover(now, failure, evidence)
            .or_else(|| self.after_stall(now, config, failure))
            .unwrap_or(after_split)
    }

    fn after_split(
        &mut self,
        now: Instant,
        config: &Config,
        failure: &NotAcquired,
        evidence: Evidence,
    ) -> Decision {
        let (since, repetitions) = self.split.unwrap_or((evidence.asked_at, 0));
        let is_split = match evidence.holders {
            Holders::None => true,
            // While a node is down, the key of a contender that has failed too might be a part of a
            // majority. If some nodes have granted our attempt, a split vote is likely enough for one
            // repetition.
            Holders::Unknown => repetitions == 0 && failure.quorum.succeeded > 0,
            Holders::Found => false,
        };
        if !is_split {
            return Decision::Fail;
        }

        let timeout = self.timeout.unwrap_or_else(|| config.operation_timeout());
        let end = since.saturating_add(timeout.saturating_mul(4));
        if repetitions == MAX_SPLIT_REPETITIONS || now >= end {
            return Decision::FailAsSplit;
        }
        self.split = Some((since, repetitions + 1));

        // Attempts split the vote again if they begin within a round trip of each other.
        let round_trip = now.saturating_since(evidence.asked_at).max(MOMENT);
        let longest = round_trip
            .saturating_mul(4 << repetitions)
            .min(timeout.min(MAX_SPLIT_DELAY))
            .min(end.saturating_since(now));

        Decision::Repeat {
            next: Try::AfterSplit(self.timeout),
            at: now.saturating_add(random_pause(evidence.seed, now, longest)),
            deadline: None,
        }
    }

    fn after_failover(
        &mut self,
        now: Instant,
        failure: &NotAcquired,
        evidence: Evidence,
    ) -> Option<Decision> {
        let failing_for = now.saturating_since(*self.failing_since.get_or_insert(now));
        let may_be_failover = evidence.had_failover || outcomes(failure).any(has_late_replica);
        if failure.is_taken() || !may_be_failover || failing_for >= MAX_FAILOVER_TIME {
            return None;
        }

        // With `replicas` the next try may fail at once, which must not become a busy loop.
        let at = now.saturating_add(POLL_INTERVAL);
        let deadline = self.hold.map(|hold| self.begun.saturating_add(hold / 2));
        let has_time = deadline.is_none_or(|deadline| at < deadline);

        let next = Try::Again(self.timeout);
        has_time.then_some(Decision::Repeat { next, at, deadline })
    }

    fn after_stall(
        &mut self,
        now: Instant,
        config: &Config,
        failure: &NotAcquired,
    ) -> Option<Decision> {
        self.stall = next_stall(self.stall, failure);

        let at = now.saturating_add(config.retry_delay());
        let time_left = self
            .stall_limit
            .checked_sub(at.saturating_since(self.begun))?;
        if self.stall.is_none() || time_left < config.operation_timeout() {
            return None;
        }

        // A refusal within the longer timeout does not show that the nodes are fast again. With
        // the short one, timeouts and refusals would alternate until the limit.
        if self.timeout.is_some() || has_failed_only_by(failure, has_timed_out) {
            self.timeout = Some(config.timeout_after_stall(time_left));
        }

        Some(Decision::Repeat {
            next: Try::Again(self.timeout),
            at,
            deadline: self.hold.map(|hold| self.begun.saturating_add(hold)),
        })
    }
}

/// Returns whether several nodes were asked, some have refused, and a read can show if a client has
/// a majority.
pub(super) fn may_be_split(failure: &NotAcquired) -> bool {
    let was_refused = matches!(
        failure.reason,
        NotAcquiredReason::Taken | NotAcquiredReason::Mixed
    );

    // A node that has restarted may have forgotten the key of a holder.
    let may_lack_key = outcomes(failure).any(is_quarantined);
    failure.quorum.nodes.len() > 1 && was_refused && !may_lack_key
}

fn outcomes(failure: &NotAcquired) -> impl Iterator<Item = &Outcome> {
    failure.quorum.nodes.iter().map(|report| &report.outcome)
}

fn is_quarantined(outcome: &Outcome) -> bool {
    matches!(outcome, Outcome::Fault(fault) if fault.cause().kind() == CauseKind::Quarantined)
}

/// Returns whether the node has granted the key, and its replica has not confirmed that in time.
fn has_late_replica(outcome: &Outcome) -> bool {
    matches!(outcome, Outcome::Fault(fault) if fault.cause().problem() == Problem::LateReplica)
}

fn has_timed_out(outcome: &Outcome) -> bool {
    match outcome {
        Outcome::Silent { .. } => true,
        Outcome::Fault(fault) => fault.cause().is_timeout(),
        Outcome::Yes | Outcome::No | Outcome::NotAwaited => false,
    }
}

/// Returns why a failed attempt is repeated, if it is. `previous` is the reason for that attempt.
fn next_stall(previous: Option<Stall>, failure: &NotAcquired) -> Option<Stall> {
    if has_failed_only_by(failure, is_interrupted) {
        return Some(Stall::Interrupted);
    }
    if previous != Some(Stall::Interrupted) {
        return None;
    }

    if failure.is_taken() {
        return Some(Stall::MayBeStale);
    }
    // The server may be restarting. Go on, because the interrupted attempt may have set its key and
    // turned the other machines away: if this one gave up too, the job would run nowhere.
    has_failed_only_by(failure, is_restarting).then_some(Stall::Interrupted)
}

/// Returns whether the attempt would have succeeded with a yes in place of each such outcome.
fn has_failed_only_by(failure: &NotAcquired, is_transient: fn(&Outcome) -> bool) -> bool {
    let transient = outcomes(failure).filter(|it| is_transient(it)).count();
    let willing = outcomes(failure)
        .filter(|it| matches!(it, Outcome::Yes | Outcome::NotAwaited))
        .count();

    transient > 0 && transient + willing >= failure.quorum.required
}

fn is_interrupted(outcome: &Outcome) -> bool {
    match outcome {
        Outcome::Silent { .. } => true,
        Outcome::Fault(fault) => {
            let cause = fault.cause();
            let is_broken = matches!(cause.kind(), CauseKind::Stale | CauseKind::Disconnected);
            // The first command on a connection is the query of the restart guard.
            let is_broken_at_query = cause.kind() == CauseKind::Unreachable
                && cause.step() == Some(ConnectStep::Reply)
                && matches!(cause.problem(), Problem::Other | Problem::Reset);
            // After late replies, an attempt may find no room beside those for other resources.
            let is_slow = cause.is_timeout() || cause.kind() == CauseKind::Overloaded;
            is_slow || is_broken || is_broken_at_query || cause.problem() == Problem::NoLeader
        }
        Outcome::Yes | Outcome::No | Outcome::NotAwaited => false,
    }
}

/// Returns whether the outcome is one of those that a restart of the server causes.
fn is_restarting(outcome: &Outcome) -> bool {
    match outcome {
        Outcome::Fault(fault) if fault.cause().kind() == CauseKind::Unreachable => true,
        Outcome::Fault(fault) if fault.cause().code() == Some("LOADING") => true,
        other => is_interrupted(other),
    }
}

/// If replicas must confirm, there are no leases until enough replicas have copied the new primary.
/// Sentinels make the old primary a replica after 10 to 20 s, and Redis 7 begins a copy 5 s after
/// it is asked for.
pub(super) const MAX_FAILOVER_TIME: Duration = Duration::from_secs(30);

const MAX_SPLIT_REPETITIONS: u32 = 8;
const MAX_SPLIT_DELAY: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use redlock_core::{Cause, Fault};

    use super::*;

    #[test]
    fn attempt_that_was_held_back_is_repeated_unlike_one_without_a_server() {
        let failed_by = |kind| Outcome::Fault(Fault::NotExecuted(Cause::new(kind)));

        assert!(is_interrupted(&failed_by(CauseKind::Overloaded)));
        assert!(!is_interrupted(&failed_by(CauseKind::Unreachable)));
    }
}
