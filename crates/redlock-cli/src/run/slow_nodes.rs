//! Repeats the one attempt of `run` and `acquire` while the nodes are only slow.
//!
//! A scheduled job starts on all machines at once. If a stall of half a second ended the attempts of all, it would run on none.

use std::time::Duration;

use redlock_tokio::{CauseKind, Error, Lease, NotAcquired, Outcome};
use tokio::time::{Instant, sleep};

use super::wanted::Wanted;

/// Makes one attempt, and further ones that end within `patience` if that has failed because of slow nodes.
pub(super) async fn acquire(wanted: &Wanted, patience: Duration) -> Result<Lease, Error> {
    let (started, config) = (Instant::now(), wanted.config()?);
    let mut was_slow = false;
    loop {
        let result = wanted.acquire_once().await;
        let Err(Error::NotAcquired(failure)) = &result else {
            return result;
        };
        // After a stall, the nodes execute the late attempts of all machines, and then their deletes. So the first refusal may
        // come from a key that has no holder.
        let may_be_stale = std::mem::replace(&mut was_slow, is_slow(failure)) && failure.is_taken();
        let next_ends = started.elapsed() + config.retry_delay() + config.operation_timeout();
        if !(was_slow || may_be_stale) || next_ends > patience {
            return result;
        }
        sleep(config.retry_delay()).await;
    }
}

/// Whether the attempt would have succeeded with a yes from each node that was late.
fn is_slow(failure: &NotAcquired) -> bool {
    let is_late = |outcome: &&Outcome| match outcome {
        Outcome::Silent { .. } => true,
        Outcome::Fault(fault) => {
            fault.cause().is_timeout() || fault.cause().kind() == CauseKind::Stale
        }
        Outcome::Yes | Outcome::No | Outcome::NotAwaited => false,
    };
    let outcomes = || failure.quorum.nodes.iter().map(|report| &report.outcome);
    let (late, others) = (
        outcomes().filter(is_late).count(),
        outcomes()
            .filter(|it| matches!(it, Outcome::Yes | Outcome::NotAwaited))
            .count(),
    );
    late > 0 && late + others >= failure.quorum.required
}

/// For how long the program goes on without `--wait` and `--timeout` while the nodes are slow.
pub(super) const PATIENCE: Duration = Duration::from_secs(10);
