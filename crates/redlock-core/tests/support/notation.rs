//! Formats errors for transcripts. The texts are short, the same for any number of nodes, and independent of the
//! library's own messages.

use core::fmt::Write as _;
use std::time::Duration;

use redlock_core::{
    Error, LossReason, NotAcquired, NotAcquiredReason, Obstacle, Operation, Outcome, QuorumError,
};

pub(crate) fn error(error: &Error) -> String {
    match error {
        Error::NotAcquired(failure) => not_acquired(failure),
        Error::NotHeld(_) => "not held".into(),
        Error::AlreadyHeld(_) => "already held, or being acquired or released".into(),
        Error::LockLost(lost) => format!("lock lost: {}", loss(lost.reason)),
        Error::NotExtended(cause) => {
            format!("not extended, but not lost either: {}", quorum(cause))
        }
        Error::NotReleased(cause) => format!("not known to be released: {}", quorum(cause)),
        other => other.to_string(),
    }
}

pub(crate) fn not_acquired(failure: &NotAcquired) -> String {
    let reason = match failure.reason {
        NotAcquiredReason::Taken => obstacle(Obstacle::Taken).into(),
        NotAcquiredReason::Unreachable => obstacle(Obstacle::Unreachable).into(),
        NotAcquiredReason::Mixed => obstacle(Obstacle::Mixed).into(),
        NotAcquiredReason::ExpiredWhileAcquiring => obstacle(Obstacle::Expired).into(),
        NotAcquiredReason::WaitedInVain { seen } => {
            format!("waited in vain, last seen {}", obstacle(seen))
        }
        NotAcquiredReason::Cancelled => "cancelled".into(),
        NotAcquiredReason::FencingDisagreement => "different fencing numbers".into(),
        other => format!("{other:?}"),
    };
    format!("not acquired, {reason}: {}", quorum(&failure.quorum))
}

pub(crate) fn quorum(error: &QuorumError) -> String {
    let mut text = format!(
        "{}: {} of {} required",
        error.operation, error.succeeded, error.required
    );
    for report in &error.nodes {
        let what = match &report.outcome {
            Outcome::Yes => continue,
            Outcome::No if error.operation == Operation::Release => continue,
            Outcome::No if error.operation == Operation::Acquire => "held by another".into(),
            Outcome::No => "does not hold our token".into(),
            Outcome::Fault(fault) => {
                let remedy = fault
                    .cause()
                    .remedy()
                    .map(|remedy| format!(" (remedy: {remedy})"));
                format!("{fault}{}", remedy.unwrap_or_default())
            }
            Outcome::Silent { waited } => format!("no answer in {}", duration(*waited)),
            Outcome::NotAwaited => "not awaited".into(),
        };
        let _ = write!(text, "; {} ({}): {what}", report.node, report.name);
    }
    text
}

pub(crate) fn loss(reason: LossReason) -> String {
    match reason {
        LossReason::Expired => "its validity ran out".into(),
        LossReason::Refused => "a quorum no longer holds our token".into(),
        LossReason::MaxHold => "the longest allowed hold is over".into(),
        LossReason::RenewalFailed => "renewal failed as often as allowed".into(),
        LossReason::Closed => "closed".into(),
        other => format!("{other:?}"),
    }
}

const fn obstacle(obstacle: Obstacle) -> &'static str {
    match obstacle {
        Obstacle::Taken => "taken by another",
        Obstacle::Unreachable => "too few nodes reachable",
        Obstacle::Mixed => "taken at some nodes, others unreachable",
        Obstacle::Expired => "expired while acquiring",
    }
}

fn duration(duration: Duration) -> String {
    if duration.subsec_nanos().is_multiple_of(1_000_000) {
        format!("{} ms", duration.as_millis())
    } else {
        format!("{duration:?}")
    }
}
