//! Tells a split vote from a holder, and asks again after it.
//!
//! A refusal does not say which client has the key. If each of several clients has a minority, all
//! are refused, and a job that each of them tries once runs nowhere.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use redlock_core::{CauseKind, Error, LeaseSpec, NotAcquired, NotAcquiredReason, Outcome};

use crate::api::holder::reader::{HolderReader, HolderResult};
use crate::lease::Context;
use crate::runtime::{Runtime, random_seed, timeout};
use crate::wait::{MOMENT, random_pause};

/// Repeats `attempt` after random pauses while nodes refuse it and no client has a majority. Any
/// other failure is returned as it is.
pub(crate) async fn settle_split_vote<R: Runtime, T, F: Future<Output = Result<T, Error>>>(
    context: &Arc<Context<R>>,
    spec: &LeaseSpec,
    mut failure: NotAcquired,
    attempt: impl Fn() -> F,
) -> Result<T, Error> {
    let runtime = &context.runtime;
    let timeout = spec.config().operation_timeout();
    let reader = HolderReader {
        context: Arc::clone(context),
        defaults: spec.clone(),
        key: Arc::clone(spec.resource()),
    };
    let end = runtime.now().saturating_add(timeout.saturating_mul(4));

    for repetition in 0.. {
        if !may_be_split(&failure) {
            break;
        }

        let asked = runtime.now();
        match reader.clone().in_task(any_holder).await {
            Ok(None) => {}
            // While a node is down, the key of a contender that has failed too might be a part of a
            // majority, so the holder is unknown. If some nodes have granted our attempt, a split
            // vote is likely enough for one repetition.
            Err(Error::HolderUnknown(_)) if repetition == 0 && failure.quorum.succeeded > 0 => {}
            // There is a holder, or there may be one, so the refusal stands.
            Ok(Some(_)) | Err(_) => break,
        }

        let now = runtime.now();
        if repetition == MAX_REPETITIONS || now >= end {
            failure.reason = NotAcquiredReason::SplitVote;
            break;
        }

        // Attempts split the vote again if they begin within a round trip of each other.
        let round_trip = now.saturating_since(asked).max(MOMENT);
        let max_pause = round_trip
            .saturating_mul(4 << repetition)
            .min(timeout.min(MAX_PAUSE))
            .min(end.saturating_since(now));
        let pause = random_pause(random_seed(runtime)?, now, max_pause);
        timeout::sleep_in_task(runtime, now.saturating_add(pause))
            .await
            .map_err(|_| Error::NoRuntime)?;

        match attempt().await {
            Err(Error::NotAcquired(next)) => failure = next,
            other => return other,
        }
    }

    Err(failure.into())
}

/// Returns whether nodes have refused an attempt, and a read can show if a client has a majority.
fn may_be_split(failure: &NotAcquired) -> bool {
    let was_refused = matches!(
        failure.reason,
        NotAcquiredReason::Taken | NotAcquiredReason::Mixed
    );

    // A node that has restarted may have forgotten the key of a holder.
    let nodes = &failure.quorum.nodes;
    was_refused && !nodes.iter().any(|node| is_quarantined(&node.outcome))
}

fn is_quarantined(outcome: &Outcome) -> bool {
    matches!(outcome, Outcome::Fault(fault) if fault.cause().kind() == CauseKind::Quarantined)
}

/// Returns the holder of one of the resources of a lease. If it finds none, it fails unless all
/// could be read.
async fn any_holder<R: Runtime>(reader: HolderReader<R>) -> HolderResult {
    let mut reads = FuturesUnordered::new();
    for key in reader.defaults.resources() {
        let reader = HolderReader {
            key: Arc::clone(key),
            ..reader.clone()
        };
        reads.push(async move { reader.read().await });
    }

    let mut result = Ok(None);
    while let Some(read) = reads.next().await {
        match read {
            Ok(None) => {}
            Ok(Some(_)) => return read,
            Err(_) => result = read,
        }
    }
    result
}

/// How often an acquire is repeated after a split vote. If the vote is still split then, the caller
/// is told so.
const MAX_REPETITIONS: u32 = 8;
const MAX_PAUSE: Duration = Duration::from_secs(1);
