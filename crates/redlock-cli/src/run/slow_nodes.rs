//! Repeats the one attempt of `run` and `acquire` while the nodes are only slow, or after a
//! connection has broken.
//!
//! A scheduled job starts on all machines at once. If a stall of half a second ended the attempts
//! of all, it would run on none.

use std::time::Duration;

use redlock_core::{ConnectStep, Problem};
use redlock_tokio::{CauseKind, Config, Error, Lease, NotAcquired, Outcome};
use tokio::time::{Instant, sleep, timeout_at};

use super::wanted::Wanted;

/// Why an attempt is repeated.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Retry {
    /// Nodes were slow, their connections broke, or etcd had no leader.
    Interrupted,
    /// The first refusal after that. The nodes execute the late attempts of all machines, and then
    /// their deletes, so it may come from a key that has no holder.
    MayBeStale,
}

/// Makes one attempt. If that is interrupted, makes further ones that end within `limit`.
pub(super) async fn acquire(wanted: &Wanted, limit: Duration) -> Result<Lease, Error> {
    let started = Instant::now();
    let config = wanted.config()?;
    let mut result = wanted.acquire_once(None).await;
    let mut retry = None;
    let mut is_slow = false;

    while let Err(Error::NotAcquired(failure)) = &result {
        retry = next_retry(retry, failure);
        let next_ends = started.elapsed() + config.retry_delay() + config.operation_timeout();
        if retry.is_none() || next_ends > limit {
            break;
        }
        sleep(config.retry_delay()).await;

        // A refusal within the longer timeout does not show that the nodes are fast again. With
        // the short one, timeouts and refusals would alternate until `limit`.
        is_slow |= has_failed_only_by(failure, has_timed_out);
        let time_left = limit.saturating_sub(started.elapsed());
        let timeout = is_slow.then(|| longer_timeout(config, time_left));

        // During a failover one attempt can outlast `limit`, because the library repeats its call.
        // It must not succeed after `--at-least` is over: another machine may have run the job and
        // freed the resource by then. At that deadline, the previous failure stands.
        let attempt = wanted.acquire_once(timeout);
        let deadline = config
            .hold_at_least()
            .and_then(|span| started.checked_add(span));
        result = match deadline {
            Some(deadline) => timeout_at(deadline, attempt).await.unwrap_or(result),
            None => attempt.await,
        };
    }
    result
}

/// Returns whether a late reply has just granted `lease`. A `max_hold` below the TTL hides that.
///
/// With `--wait`, the library waits for such a reply. But its lease keeps the short timeout, within
/// which that server confirms neither a hand-over nor a release.
pub(super) fn is_granted_late(lease: &Lease, config: &Config) -> bool {
    let ttl = config.ttl();
    let validity = ttl.as_duration().saturating_sub(config.drift().drift(ttl));
    let validity = validity.min(config.max_hold().unwrap_or(Duration::MAX));

    // The validity counts from when the command was sent.
    validity.saturating_sub(lease.valid_for()) >= config.operation_timeout()
}

/// Returns the timeout for an attempt and its lease, after one that has timed out.
///
/// A new process knows nothing of a backlog. If hundreds gave up each attempt just as early, none
/// would succeed, and their attempts would keep the server late.
pub(super) fn longer_timeout(config: &Config, time_left: Duration) -> Duration {
    // The connection may be dead, so half of the time stays for further attempts.
    let longest = (config.ttl().as_duration() / 5).min(time_left / 2);
    longest.max(config.operation_timeout())
}

fn has_timed_out(outcome: &Outcome) -> bool {
    match outcome {
        Outcome::Silent { .. } => true,
        Outcome::Fault(fault) => fault.cause().is_timeout(),
        Outcome::Yes | Outcome::No | Outcome::NotAwaited => false,
    }
}

/// Returns why a failed attempt is repeated, if it is. `previous` is the reason for that attempt.
fn next_retry(previous: Option<Retry>, failure: &NotAcquired) -> Option<Retry> {
    if has_failed_only_by(failure, is_interrupted) {
        return Some(Retry::Interrupted);
    }
    if previous != Some(Retry::Interrupted) {
        return None;
    }

    if failure.is_taken() {
        return Some(Retry::MayBeStale);
    }
    // The server may be restarting. Go on, because the interrupted attempt may have set its key and
    // turned the other machines away: if this one gave up too, the job would run nowhere.
    has_failed_only_by(failure, is_restarting).then_some(Retry::Interrupted)
}

/// Returns whether the attempt would have succeeded with a yes in place of each such outcome.
fn has_failed_only_by(failure: &NotAcquired, is_transient: fn(&Outcome) -> bool) -> bool {
    let outcomes = || failure.quorum.nodes.iter().map(|report| &report.outcome);
    let transient = outcomes().filter(|it| is_transient(it)).count();
    let willing = outcomes()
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

/// For how long the program goes on without `--wait` and `--timeout` while the nodes are slow.
pub(super) const MAX_RETRY_TIME: Duration = Duration::from_secs(10);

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
