//! A lease expires on the holder's clock before another client can acquire it.

use redlock_tokio::{Error, LossReason, Renewal};
use tokio::time::Instant;

use crate::demo::Demo;
use crate::output::{Step, check, format_ms};
use crate::settings::{Failure, ms};

pub(crate) async fn show(demo: &Demo) -> Result<(), Failure> {
    let step = Step::begin(
        "3. Expiry: a holder without a connection knows when to stop",
        &[
            "The holder does not renew its lease, as if its network were down. The lease is valid for the ttl",
            "(600 ms), minus the time that the acquire took, minus a margin for clocks that run at different",
            "speeds (here 5 %). A rival tries to acquire the resource every few milliseconds.",
        ],
    );
    let lock = demo.lock("expiry").ttl(ms(600)).auto_renew(Renewal::Off);
    let holder = lock.acquire().await?;
    let end = Instant::now() + holder.valid_for();
    step.event(
        "holder",
        format_args!("acquired, valid for {}", format_ms(holder.valid_for())),
    );

    let rival = tokio::spawn(async move {
        let lease = lock.acquire_within(ms(5_000)).await?;
        Ok::<_, Error>((Instant::now(), lease))
    });
    let reason = holder.lost().await;
    step.event(
        "holder",
        format_args!(
            "lost: {reason} (noticed {} later)",
            format_ms(end.elapsed())
        ),
    );
    let (acquired_at, lease) = rival.await??;
    step.event("rival", "acquired");
    let margin = acquired_at.saturating_duration_since(end);
    let release = holder.release().await;
    if release.is_err() {
        step.event(
            "holder",
            "releases the lease, and learns that it had ended before",
        );
    }
    lease.release().await?;

    let holder_knows = reason == LossReason::Expired && matches!(release, Err(Error::LockLost(_)));
    let claim = format!(
        "the lease had ended {} before the rival acquired the resource",
        format_ms(margin)
    );
    check(holder_knows && acquired_at > end, &claim)
}
