//! A majority of the nodes fails, and recovers.

use redlock_tokio::{Error, Lease, LossReason, MemoryServer};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use crate::demo::Demo;
use crate::nodes::set;
use crate::output::{Step, check, format_ms};
use crate::settings::{Failure, ms};

/// A task that waits for the lease. Returns when it acquired it, and the lease.
type Rival = JoinHandle<Result<(Instant, Lease), Error>>;

pub(crate) async fn show(demo: &Demo, servers: &[MemoryServer]) -> Result<(), Failure> {
    let (end, rival) = lose_quorum(demo, servers).await?;
    recover(demo, servers, end, rival).await
}

/// Stops a majority of the nodes. The lease is lost when it expires, and not before, because the nodes could recover in
/// time.
async fn lose_quorum(demo: &Demo, servers: &[MemoryServer]) -> Result<(Instant, Rival), Failure> {
    let step = Step::begin(
        "4. Lost quorum: a majority of the nodes fails",
        &[
            "The holder renews its lease every 300 ms (ttl 1 s). Then three of the five nodes fail, and renewals",
            "fail too. Only the holder's own clock shows how long the lease is still valid.",
        ],
    );
    let lock = demo.lock("quorum").ttl(ms(1_000));
    let failed = demo.manager.stats().renewals_failed;
    let holder = lock.clone().auto_renew(ms(300)).acquire().await?;
    step.event(
        "holder",
        format_args!("acquired, valid for {}", format_ms(holder.valid_for())),
    );
    sleep(ms(1_050)).await;
    step.event(
        "holder",
        format_args!(
            "renewed several times, valid for {}",
            format_ms(holder.valid_for())
        ),
    );

    servers[0].hang();
    servers[1].hang();
    servers[2].refuse(true);
    let [one, two, three] = [0, 1, 2].map(|index| servers[index].name());
    step.event(
        "nodes",
        format_args!("{one} and {two} hang, {three} is down"),
    );
    // Replies to a renewal that was sent before may still arrive.
    sleep(ms(20)).await;
    let end = Instant::now() + holder.valid_for();

    if let Err(Error::NotAcquired(failure)) = lock.try_acquire().await {
        let message = failure.to_string();
        let mut parts = message.split("; ");
        step.event("rival", parts.next().unwrap_or_default());
        parts.for_each(|part| step.detail(part));
        step.detail(
            "(two have refused and one is down: no majority is possible, so it does not wait for the others)",
        );
    }
    let rival = tokio::spawn(async move {
        let lease = lock.acquire_within(ms(5_000)).await?;
        Ok((Instant::now(), lease))
    });
    let reason = holder.lost().await;
    let late = end.elapsed();
    let failed = demo.manager.stats().renewals_failed - failed;
    step.event(
        "holder",
        format_args!("lost, after {failed} failed renewals: {reason}"),
    );
    let invalid = !holder.is_valid();
    // Deletes the keys that are left, so that the rival need not wait for them to expire.
    let release = holder.release().await;
    if release.is_err() {
        step.event(
            "holder",
            "releases the lease, and learns that it had ended before",
        );
    }

    let holder_knows =
        reason == LossReason::Expired && invalid && matches!(release, Err(Error::LockLost(_)));
    let late = format_ms(late);
    let claim = format!(
        "the holder knew {late} after the lease had expired, by its own clock; the rival still waits"
    );
    check(holder_knows && !rival.is_finished(), &claim)?;
    Ok((end, rival))
}

async fn recover(
    demo: &Demo,
    servers: &[MemoryServer],
    end: Instant,
    rival: Rival,
) -> Result<(), Failure> {
    let step = Step::begin(
        "5. Recovery: the nodes come back",
        &[
            "The nodes that hung execute the commands that they received meanwhile: old renewals and deletes. These",
            "contain the old token, so they do not change the key of a new holder.",
        ],
    );
    servers[0].resume();
    servers[1].resume();
    servers[2].refuse(false);
    let (acquired_at, new) = rival.await??;
    step.event("rival", "acquired, after trying all the time");
    // Time for all late commands to arrive.
    sleep(ms(50)).await;
    let (key, token) = (demo.key("quorum"), new.token().to_hex());
    let holding = servers
        .iter()
        .filter(|server| server.get(&key).as_deref() == Some(token.as_str()))
        .count();
    let (valid, needed) = (format_ms(new.valid_for()), demo.nodes.quorum());
    step.event(
        "rival",
        format_args!(
            "valid for {valid}: {holding} of 5 nodes have granted it, {needed} are needed"
        ),
    );
    if holding < servers.len() {
        step.detail(
            "(the others recovered too late for this request, and the lease does not need them)",
        );
    }
    let holds = acquired_at > end && new.is_valid() && holding >= needed;
    let margin = format_ms(acquired_at.saturating_duration_since(end));
    check(
        holds,
        &format!(
            "the rival acquired the resource {margin} after the old lease had ended, and late commands changed nothing"
        ),
    )?;
    Ok(new.release().await?)
}

/// Shows the loss of the quorum without stopping the user's servers: changes only the demo's own key.
pub(crate) async fn show_on_real_servers(demo: &Demo, urls: &[String]) -> Result<(), Failure> {
    let step = Step::begin(
        "4. Lost quorum: a majority of the nodes has lost the key",
        &[
            "The demo does not stop your servers. Instead it overwrites its own key, as if the servers had lost it",
            "and granted the lease to another client. Leases rely on nodes that keep their keys.",
        ],
    );
    let key = demo.key("quorum");
    let holder = demo
        .lock("quorum")
        .ttl(ms(1_000))
        .auto_renew(ms(300))
        .acquire()
        .await?;
    step.event(
        "holder",
        format_args!("acquired, valid for {}", format_ms(holder.valid_for())),
    );
    sleep(ms(700)).await;
    for url in urls.iter().take(demo.nodes.quorum()) {
        set(url, &key, "another client").await?;
    }
    let overwritten = Instant::now();
    step.event(
        "nodes",
        format_args!(
            "the key is overwritten on {} of {}",
            demo.nodes.quorum(),
            urls.len()
        ),
    );
    let reason = holder.lost().await;
    step.event("holder", format_args!("lost: {reason}"));
    let claim = format!(
        "the holder knew {} later, by its next renewal",
        format_ms(overwritten.elapsed())
    );
    check(reason == LossReason::Refused && !holder.is_valid(), &claim)?;

    Step::begin(
        "5. Recovery: skipped, because none of your servers was stopped",
        &[],
    );
    Ok(())
}
