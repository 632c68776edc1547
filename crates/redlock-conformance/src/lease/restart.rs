//! Checks of nodes that go down and come back.
//!
//! `must` fails a check at once. After a failed `should` it is tried again, because a busy machine
//! may be the cause.

use futures_util::future::join;
use redlock_core::{ConfigBuilder, Error, LockLost, LossReason};
use redlock_driver::Runtime;

use super::super::outcome::{During as _, Failure, Outcome, must, should};
use super::super::time::{eventually, ms, pause, with_timeout};
use super::bench::{LONG, LeaseBench, RESOURCE};

/// Checks that nodes that have refused connections are used again as soon as they are back.
pub(super) async fn refusing_node_comes_back<R: Runtime>(runtime: R) -> Outcome {
    let bench = LeaseBench::new(runtime, 3, |settings| settings.attempts(1))?;
    for back in [false, true, false, true] {
        bench.nodes[0].refuse(!back);
        let nodes = if back { 3 } else { 2 };
        let lease = bench
            .lock()
            .acquire()
            .await
            .during("acquiring while a node comes and goes")?;
        let all = || bench.holders() == nodes;
        eventually(
            &bench.runtime,
            ms(500),
            "the key did not get to every node that is up",
            all,
        )
        .await?;
        lease
            .release()
            .await
            .during("releasing while a node comes and goes")?;
        bench.is_clean("while a node comes and goes").await?;
    }

    bench.each(|node| node.refuse(true));
    let refused = bench.lock().acquire().await;
    must(
        refused.is_err(),
        format_args!("a lease was acquired although all nodes are down"),
    )?;

    bench.each(|node| node.refuse(false));
    bench
        .lock()
        .acquire()
        .await
        .during("acquiring when all nodes are back")?
        .release()
        .await
        .during("releasing")
}

/// Checks that a lease survives when one of three nodes loses its data, and is lost when two do.
pub(super) async fn restarted_node_has_forgotten<R: Runtime>(runtime: R) -> Outcome {
    let bench = LeaseBench::new(runtime, 3, without_guard)?;
    let lease = bench.lock().acquire().await.during("acquiring a lease")?;
    let all = || bench.holders() == 3;
    eventually(
        &bench.runtime,
        ms(500),
        "the key did not get to all nodes",
        all,
    )
    .await?;

    bench.nodes[0].restart_empty();
    lease
        .extend(LONG)
        .await
        .during("extending when one of three nodes has forgotten")?;
    let created = bench.nodes[0].get(RESOURCE).is_some();
    must(!created, format_args!("an extension created a key"))?;

    bench.nodes[1].restart_empty();
    let refused = lease.extend(LONG).await;
    let lost = Err(Error::LockLost(LockLost {
        reason: LossReason::Refused,
    }));
    should(
        refused == lost,
        format_args!("when two of three nodes had forgotten extending ended as {refused:?}"),
    )?;

    let reason = with_timeout(&bench.runtime, ms(500), lease.lost()).await;
    let heard = reason == Some(LossReason::Refused);
    should(
        heard,
        format_args!("the loss of a refused lease was reported as {reason:?}"),
    )?;

    drop(lease);
    bench
        .is_clean("after two of three nodes had forgotten")
        .await
}

/// The node restarts while its reply is in transit. The next attempt acquires the lease.
pub(super) async fn restart_breaks_an_attempt<R: Runtime>(runtime: R) -> Outcome {
    let bench = LeaseBench::new(runtime, 1, |settings| {
        without_guard(settings).attempts(3).retry_delay(ms(5))
    })?;
    let node = &bench.nodes[0];
    node.set_reply_delay(ms(200));

    let lock = bench.lock();
    let (lease, ()) = join(
        with_timeout(&bench.runtime, ms(150), lock.acquire()),
        async {
            pause(&bench.runtime, ms(10)).await;
            node.set_reply_delay(ms(0));
            node.restart_empty();
        },
    )
    .await;
    let lease =
        lease.ok_or_else(|| Failure::likely("the attempt after a broken one was not made"))?;
    let lease = lease.during("acquiring from a node that breaks once")?;

    let failed = bench.manager.stats().attempts_failed;
    should(
        failed == 1,
        format_args!("a node that breaks once made {failed} attempts fail"),
    )?;

    lease
        .release()
        .await
        .during("releasing at a node that broke once")?;
    bench.is_clean("after a node broke once").await
}

/// Turns the restart guard off, so that no key is restored and no attempt waits for a restarted node.
const fn without_guard(settings: ConfigBuilder) -> ConfigBuilder {
    settings.restart_guard(ms(0))
}
