//! Failovers and a resharding on three primaries with replicas, while 64 clients contend.
//!
//! With `REDLOCK_LONG`, the cluster finds failures and elects by itself, and the times are checked. Otherwise the test
//! promotes the replicas, because a busy machine would cause failovers of its own.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use redis::cmd;
use redlock_tests::harness::{Cluster, HANG_LIMIT, Server, Stopwatch, may_own_servers, unique, wait_until};
use redlock_tokio::Manager;
use tokio::time::sleep;

use crate::urls::{cycle, manager, patient};

/// A tag of each shard.
const TAGS: [&str; 3] = ["{b}", "{c}", "{a}"];

/// What the clients have seen of one shard.
#[derive(Default)]
struct Seen {
    is_out: bool,
    /// Leases of the contenders.
    leases: usize,
    fencing_tokens: BTreeSet<u64>,
    /// Leases on free keys.
    probes: usize,
    problems: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Failover {
    Killed,
    Frozen,
    Planned,
}

#[tokio::test(flavor = "multi_thread")]
async fn leases_go_on_after_failovers_and_a_resharding() {
    if !may_own_servers() {
        return;
    }
    let is_long = std::env::var_os("REDLOCK_LONG").is_some();
    let node_timeout = if is_long { "3000" } else { "600000" };
    let cluster = Cluster::with_replicas(|server| {
        server.password("sesame").arg("--masterauth", "sesame").arg("--cluster-node-timeout", node_timeout)
    });
    let url = cluster.url().replace("://", "://:sesame@");
    let confirmed = Manager::single(&url, patient().replicas(1).build().unwrap()).unwrap();
    let (seen, prober, mut held) =
        (TAGS.map(|_| Arc::new(Mutex::new(Seen::default()))), manager(&url), Vec::new());
    for ((tag, seen), shard) in TAGS.into_iter().zip(&seen).zip(cluster.shards()) {
        held.push(confirmed.lock(format!("{tag}held")).acquire().await.unwrap());
        assert!(shard.command_calls("wait") > 0);
        tokio::spawn(probe(prober.clone(), tag, Arc::clone(seen)));
    }
    for client in 0..64 {
        tokio::spawn(contend(manager(&url), TAGS[client % 3], Arc::clone(&seen[client % 3])));
    }
    for seen in &seen {
        wait_for_leases(seen);
    }

    let mut pairs: Vec<_> = cluster.shards().iter().zip(cluster.replicas()).collect();
    for round in 0..if is_long { 20 } else { 3 } {
        let (kind, shard) =
            ([Failover::Killed, Failover::Frozen, Failover::Planned][round % 3], (round + round / 3) % 3);
        let ((old, new), seen) = (pairs[shard], &seen[shard]);
        // On a busy machine, a planned failover can pause writes for so long that the connection is given up.
        seen.lock().unwrap().is_out = kind != Failover::Planned || !is_long;
        promote(kind, old, new, is_long);
        let [free, contended] = wait_for_leases(seen);
        println!("{kind:?}: free keys after {free:.2?}, the contended key after {contended:.2?}");
        assert!(!is_long || contended < Duration::from_secs(2));
        match kind {
            Failover::Killed => old.restart(),
            Failover::Frozen => old.thaw(),
            Failover::Planned => {}
        }
        cluster.wait_for_replica(old);
        // The replica may have missed the last fencing tokens.
        seen.lock().unwrap().fencing_tokens.clear();
        seen.lock().unwrap().is_out = false;
        pairs[shard] = (new, old);
    }
    for (shard, tag) in TAGS.into_iter().enumerate() {
        let migration = cluster.begin_migration(tag, pairs[shard].0, pairs[(shard + 1) % 3].0);
        sleep(Duration::from_millis(100)).await;
        migration.move_keys();
        migration.finish();
        println!("resharded: {:.0?}", wait_for_leases(&seen[shard]));
    }
    for (lease, seen) in held.into_iter().zip(&seen) {
        // This manager was idle, and asks an old primary first. On a busy machine, that is left before its `MOVED` comes.
        if let Err(error) = lease.extend(HANG_LIMIT).await {
            assert!(error.to_string().contains("has replaced this primary"), "{error}");
            lease.extend(HANG_LIMIT).await.unwrap();
        }
        let seen = seen.lock().unwrap();
        println!("{} leases on free keys, {} on the contended key", seen.probes, seen.leases);
        assert_eq!(seen.problems, [""; 0]);
    }
}

fn promote(kind: Failover, old: &Server, new: &Server, is_automatic: bool) {
    match kind {
        Failover::Killed => old.kill(),
        Failover::Frozen => old.freeze(),
        Failover::Planned => {}
    }
    let mut asked: Option<Stopwatch> = None;
    wait_until("the replica is promoted", HANG_LIMIT, || {
        // A server gives up a planned failover after 5 seconds.
        let is_due = asked.as_ref().is_none_or(|asked| asked.elapsed() > Duration::from_secs(6));
        if is_due && (kind == Failover::Planned || !is_automatic) {
            let force = (kind != Failover::Planned).then_some("FORCE");
            let _ = cmd("CLUSTER").arg("FAILOVER").arg(force).exec(&mut new.connection());
            asked = Some(Stopwatch::start());
        }
        new.info("role").as_deref() == Some("master")
    });
}

/// Returns when there are leases on free keys, and on the contended one too. The first of each may have begun before.
fn wait_for_leases(seen: &Mutex<Seen>) -> [Duration; 2] {
    let counts = || seen.lock().map(|seen| [seen.probes, seen.leases]).unwrap();
    let (watch, before) = (Stopwatch::start(), counts());
    [0, 1].map(|kind| {
        wait_until("leases go on", HANG_LIMIT, || counts()[kind] > before[kind] + 1);
        watch.elapsed()
    })
}

/// Takes free keys. Outside of an outage of their shard, each single attempt must succeed.
async fn probe(manager: Manager, tag: &str, seen: Arc<Mutex<Seen>>) {
    loop {
        match (cycle(&manager, &format!("{tag}{}", unique("free"))).await, seen.lock().unwrap()) {
            (Ok(()), mut seen) => seen.probes += 1,
            (Err(_), seen) if seen.is_out => {}
            (Err(error), mut seen) => seen.problems.push(error.to_string()),
        }
        sleep(Duration::from_millis(20)).await;
    }
}

async fn contend(manager: Manager, tag: &str, seen: Arc<Mutex<Seen>>) {
    // The ttl is short, because a release that the replica has missed leaves its key.
    let lock = manager.lock(tag).ttl(Duration::from_secs(3)).fencing(format!("{tag}fence"));
    loop {
        let lease = lock.acquire_within(HANG_LIMIT).await;
        if let Ok(lease) = &lease {
            let (mut seen, token) = (seen.lock().unwrap(), lease.fencing_token().unwrap().get());
            seen.leases += 1;
            if !seen.fencing_tokens.insert(token) && !seen.is_out {
                seen.problems.push(format!("fencing token {token} twice"));
            }
        }
        sleep(Duration::from_millis(20)).await;
    }
}
