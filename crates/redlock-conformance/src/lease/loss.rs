//! Checks of leases that end before they are released.
//!
//! `must` fails a check at once. After a failed `should` it is tried again, because a busy machine
//! may be the cause.

use std::future::pending;
use std::mem::DropGuard;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures_channel::oneshot;
use futures_util::future::{join, join_all};
use redlock_core::{LockLost, LossReason};
use redlock_driver::{Lease, MemoryServer, Runtime};

use super::super::outcome::{During as _, Outcome, must, should};
use super::super::time::{LATE, ms, with_timeout};
use super::bench::LeaseBench;

pub(super) async fn ends_at_its_deadline<R: Runtime>(runtime: R) -> Outcome {
    let bench = LeaseBench::new(runtime, 3, |settings| settings.ttl(ms(100)))?;
    let lease = bench.lock().acquire().await.during("acquiring a lease")?;
    expires_in_time(&bench, &lease).await
}

/// The nodes do not reply. The lease must end without them.
pub(super) async fn ends_although_it_is_renewed<R: Runtime>(runtime: R) -> Outcome {
    let bench = LeaseBench::new(runtime, 3, |settings| {
        settings.ttl(ms(120)).auto_renew(ms(30))
    })?;
    let lease = bench.lock().acquire().await.during("acquiring a lease")?;
    bench.each(MemoryServer::hang);
    expires_in_time(&bench, &lease).await?;
    drop(lease);
    bench.each(MemoryServer::resume);
    bench.is_clean("after a lease that was not renewed").await
}

/// Waits for the loss of the lease, which must come when its validity ends.
async fn expires_in_time<R: Runtime>(bench: &LeaseBench<R>, lease: &Lease<R>) -> Outcome {
    let runtime = &bench.runtime;
    let deadline = runtime.now().saturating_add(lease.valid_for());

    // Compares with a sleep to the same deadline, because a busy machine makes both late.
    let lost = async {
        let reason = lease.lost().await;
        (reason, runtime.now())
    };
    let control = async {
        runtime.sleep_until(deadline).await;
        runtime.now()
    };
    let ((reason, ended), control) = join(lost, control).await;

    should(
        reason == LossReason::Expired,
        format_args!("a lease that has expired was lost for another reason: {reason}"),
    )?;
    must(
        !lease.is_valid(),
        format_args!("a lease that was lost is valid"),
    )?;

    let early = deadline.saturating_since(ended);
    must(
        early.is_zero(),
        format_args!("a lease was lost {early:?} before its validity was over"),
    )?;
    let late = ended.saturating_since(deadline.max(control));
    should(
        late <= LATE,
        format_args!("a lease was lost {late:?} after its validity was over"),
    )
}

/// Checks that `lost()` reports an expiry to every task, reports a drop, and ignores a release.
pub(super) async fn loss_is_heard_by_all<R: Runtime>(runtime: R) -> Outcome {
    let bench = LeaseBench::new(runtime, 3, |settings| settings.ttl(ms(60)))?;
    let lease = bench.lock().acquire().await.during("acquiring a lease")?;

    let mut heard = Vec::new();
    for _ in 0..5 {
        let (sender, receiver) = oneshot::channel();
        #[expect(clippy::redundant_clone, reason = "a clone must be notified too")]
        let lost = lease.lost().clone();
        let listen = async move {
            let _ = sender.send(lost.await);
        };
        bench.runtime.spawn(listen).during("spawning a task")?;
        heard.push(receiver);
    }

    let reasons = with_timeout(&bench.runtime, ms(60) + LATE, join_all(heard)).await;
    let all = reasons
        .iter()
        .flatten()
        .filter(|reason| **reason == Ok(LossReason::Expired))
        .count();
    should(
        all == 5,
        format_args!("only {all} of five tasks were notified of the loss of a lease"),
    )?;

    let late = with_timeout(&bench.runtime, LATE, lease.lost()).await;
    should(
        late == Some(LossReason::Expired),
        format_args!("a task that waits after the loss got {late:?}"),
    )?;
    drop(lease);

    let lease = bench
        .lock()
        .acquire()
        .await
        .during("acquiring a lease that had expired")?;
    let lost = lease.lost();
    drop(lease);
    let reason = with_timeout(&bench.runtime, LATE, lost).await;
    should(
        reason == Some(LossReason::Closed),
        format_args!("a task that waits for a dropped lease got {reason:?}"),
    )?;
    bench.is_clean("after a lease was dropped").await?;

    let lease = bench
        .lock()
        .acquire()
        .await
        .during("acquiring a lease that was dropped")?;
    let lost = lease.lost();
    lease.release().await.during("releasing a lease")?;
    let none = with_timeout(&bench.runtime, ms(10), lost).await;
    should(
        none.is_none(),
        format_args!("a release was reported as a loss: {none:?}"),
    )
}

/// Checks that `Lease::run` drops endless work when the lease expires, and reports the loss.
pub(super) async fn work_ends_with_it<R: Runtime>(runtime: R) -> Outcome {
    let bench = LeaseBench::new(runtime, 3, |settings| settings.ttl(ms(60)))?;
    let lease = bench.lock().acquire().await.during("acquiring a lease")?;

    let stopped = Arc::new(AtomicBool::new(false));
    let flag = DropGuard::new(Arc::clone(&stopped), |stopped| {
        stopped.store(true, Ordering::Release);
    });
    let work = async move {
        let _flag = flag;
        pending::<()>().await;
    };

    let ended = with_timeout(&bench.runtime, ms(60) + LATE, lease.run(work)).await;
    let lost = Some(Err(LockLost {
        reason: LossReason::Expired,
    }));
    should(
        ended == lost,
        format_args!("work under a lease of 60 ms ended after 160 ms as {ended:?}"),
    )?;
    must(
        stopped.load(Ordering::Acquire),
        format_args!("work was not dropped when its lease was lost"),
    )
}
