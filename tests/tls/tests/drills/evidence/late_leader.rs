//! Planned failovers whose leader is far away, slow or unreachable: once each, or 30 times with `REDLOCK_LONG`.

use std::collections::BTreeSet;
use std::thread;
use std::time::Duration;

use futures_util::future::join_all;
use redlock_tests::harness::{HANG_LIMIT, unique};
use redlock_tokio::claims::Claims;
use redlock_tokio::{Config, Lease, Manager};
use tokio::time::sleep;

use super::{deployment, runtime};
use crate::form::{is_long, patient};
use crate::repeated::side_by_side;
use crate::rounds;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Leader {
    /// With a round trip of so many milliseconds.
    Away(u64),
    AwayWithPassword(u64),
    /// It stalls for 400 ms after it has promoted the replica.
    Stalls,
    /// Its `fsync` takes 200 ms longer.
    SlowDisk,
    /// The connections of clients to it drop all bytes.
    CutOff,
}

#[test]
fn new_primary_has_each_lease_token_and_item() {
    // Each with the setting `replicas`.
    let mut rows = vec![
        (Leader::AwayWithPassword(60), 0),
        (Leader::CutOff, 0),
        (Leader::Away(100), 1),
    ];
    if is_long() {
        rows.extend([0, 70, 100].map(|millis| (Leader::Away(millis), 0)));
        rows.extend([
            (Leader::Away(100), 2),
            (Leader::Stalls, 0),
            (Leader::SlowDisk, 0),
        ]);
    }
    let rounds = rounds(30);
    rows.retain(|_| rounds > 0);
    let losses = side_by_side(&rows, |&(leader, replicas)| play(leader, replicas, rounds));
    assert!(
        losses.iter().all(|it| *it == [0; 3]),
        "{rows:?}: {losses:?}"
    );
}

/// Returns the numbers of second holders, repeated tokens and lost items.
fn play(leader: Leader, replicas: u32, rounds: usize) -> [usize; 3] {
    let (servers, login) = match leader {
        Leader::AwayWithPassword(_) => (deployment().passwords("secret", "secret"), "://:secret@"),
        Leader::SlowDisk => (deployment().sentinels(|it| it.clock()), "://"),
        _ => (deployment(), "://"),
    };
    let (servers, runtime) = (servers.start(), runtime());
    let millis = if let Leader::Away(millis) | Leader::AwayWithPassword(millis) = leader {
        millis
    } else {
        0
    };
    let (url, relays) = servers.with_one_sentinel_away(Duration::from_millis(millis));
    let url = url.replace("://", login);
    let connect =
        || Manager::single(&*url, Config::builder().replicas(replicas).build().unwrap()).unwrap();
    let (long_lived, _context) = (connect(), runtime.enter());
    match leader {
        Leader::SlowDisk => servers.sentinel().write_file("slow-disk", ""),
        Leader::CutOff => relays[0].black_hole_new(true),
        _ => {}
    }
    let (mut losses, mut leases) = ([0; 3], 0);
    for _ in 0..rounds {
        servers.wait_until_ready();
        servers.wait_until_failover_would_last(Duration::from_secs(2));
        let name = unique("round");
        let first = long_lived
            .lock(&*name)
            .ttl(3 * HANG_LIMIT)
            .fencing("counter");
        let first = runtime.block_on(first.acquire_within(HANG_LIMIT)).unwrap();
        let job = |number: u64| {
            let manager = if number.is_multiple_of(3) {
                connect()
            } else {
                long_lived.clone()
            };
            runtime.spawn(work(manager, name.clone(), number))
        };
        let jobs: Vec<_> = (0..60).map(job).collect();
        thread::sleep(Duration::from_millis(100));
        let old = servers.begin_failover(0);
        if leader == Leader::Stalls {
            thread::sleep(Duration::from_millis(300));
            servers.sentinel().freeze();
            thread::sleep(Duration::from_millis(400));
            servers.sentinel().thaw();
        }
        let jobs = runtime
            .block_on(join_all(jobs))
            .into_iter()
            .map(Result::unwrap);
        let (held, added): (Vec<_>, Vec<_>) = jobs.unzip();
        let held: Vec<_> = held.into_iter().flatten().chain([first]).collect();
        let new = &servers.all_servers()[servers.wait_for_another_primary(old)];
        servers.demote(old);
        let found = runtime.block_on(judge(&new.url(), &name, &held, added));
        (losses, leases) = (
            [0, 1, 2].map(|at| losses[at] + found[at]),
            leases + held.len(),
        );
    }
    println!(
        "{rounds} failovers, {leader:?}, replicas({replicas}): {leases} leases, losses {losses:?}"
    );
    losses
}

/// Takes a lease and adds an item, at a time that follows from the number. Returns what has succeeded.
async fn work(manager: Manager, name: String, number: u64) -> (Option<Lease>, Option<String>) {
    sleep(Duration::from_millis(30 * number)).await;
    let (queue, id) = (
        Claims::new(&manager, &*name).unwrap(),
        format!("{name}:{number}"),
    );
    let lock = manager.lock(&*id).ttl(3 * HANG_LIMIT).fencing("counter");
    let (lease, added) = tokio::join!(lock.try_acquire(), queue.add(&id, ""));
    (lease.ok(), added.is_ok().then_some(id))
}

/// Tries to acquire the same resources at the new primary, and looks for the items there.
async fn judge(url: &str, name: &str, held: &[Lease], added: Vec<Option<String>>) -> [usize; 3] {
    let manager = Manager::single(url, patient().build().unwrap()).unwrap();
    let (queue, mut losses) = (Claims::new(&manager, name).unwrap(), [0; 3]);
    let next = manager
        .lock(unique("next"))
        .fencing("counter")
        .acquire()
        .await
        .unwrap()
        .fencing_token();
    let mut tokens = BTreeSet::new();
    for lease in held {
        losses[0] += usize::from(manager.lock(lease.resource()).try_acquire().await.is_ok());
        losses[1] +=
            usize::from(!tokens.insert(lease.fencing_token()) || lease.fencing_token() >= next);
    }
    for id in added.into_iter().flatten() {
        losses[2] += usize::from(!queue.remove(&id).await.unwrap());
    }
    losses
}
