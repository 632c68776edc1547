//! Checks of managers that are closed.
//!
//! After a failed `should` a check is tried again, because a busy machine may be the cause. `EARLY`
//! and `LATE` are the tolerances for measured times.

use redlock_core::{Error, LossReason, Renewal};
use redlock_driver::{MemoryServer, Runtime};

use super::super::outcome::{During as _, Failure, Outcome, should};
use super::super::time::{EARLY, LATE, ms, timed, with_timeout};
use super::bench::LeaseBench;

/// Checks that closing a clone of a manager ends its leases, and that later acquires fail.
pub(super) async fn manager_closes<R: Runtime>(runtime: R) -> Outcome {
    let bench = LeaseBench::new(runtime, 3, |settings| settings)?;
    let lease = bench
        .lock()
        .auto_renew(Renewal::ThirdOfTtl)
        .acquire()
        .await
        .during("acquiring a lease")?;
    let lost = lease.lost();
    let other = bench.manager.clone();

    let closed = with_timeout(&bench.runtime, ms(500) + LATE, other.close()).await;
    closed.ok_or_else(|| Failure::likely("closing a manager did not end"))?;
    bench.is_clean("after the manager was closed").await?;

    should(
        !lease.is_valid(),
        format_args!("a lease of a closed manager is valid"),
    )?;
    let reason = with_timeout(&bench.runtime, LATE, lost).await;
    should(
        reason == Some(LossReason::Closed),
        format_args!("the lease of a closed manager was lost as {reason:?}"),
    )?;

    let refused = bench.lock().acquire().await.err();
    should(
        refused == Some(Error::Closed),
        format_args!("acquiring from a closed manager ended as {refused:?}"),
    )
}

/// Checks that closing ends at the operation timeout if the nodes do not reply.
pub(super) async fn manager_closes_in_time<R: Runtime>(runtime: R) -> Outcome {
    let timeout = ms(60);
    let bench = LeaseBench::new(runtime, 3, |settings| settings.operation_timeout(timeout))?;
    let lease = bench.lock().acquire().await.during("acquiring a lease")?;

    bench.each(MemoryServer::hang);
    let ((), took) = timed(&bench.runtime, bench.manager.close()).await;
    let exact = took + EARLY >= timeout && took <= timeout + LATE;
    should(
        exact,
        format_args!("closing with silent nodes took {took:?} where {timeout:?} are allowed"),
    )?;

    drop(lease);
    bench.each(MemoryServer::resume);
    bench
        .is_clean("after a manager closed with silent nodes")
        .await
}
