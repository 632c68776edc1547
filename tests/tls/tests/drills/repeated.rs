//! Failovers and outages that go wrong only now and then, or only with many clients.
//!
//! Without `REDLOCK_LONG` each is played once, and the test promotes the replica of a failed primary: with a short time
//! for failure detection, a busy machine would cause failovers of its own.

use std::thread;
use std::time::Duration;

use redlock_tests::harness::{Cluster, HANG_LIMIT, Server, wait_until};
use redlock_tokio::{Config, ConfigBuilder, Lease, Renewal};

use crate::access::{Access, sentinel_rights};
use crate::load::{HOLD, Load, Verdict, Violation, keys_of, patient};
use crate::steps::one_redis::{client, url};
use crate::steps::{cluster, sentinel};
use crate::{is_long, rounds};

#[test]
fn planned_sentinel_failovers_give_no_second_holder() {
    planned_failovers(sentinel_rights(), &[]);
}

/// Such clients learn of a failover only at its end, so the old primary grants leases and takes items that are lost.
#[test]
fn planned_sentinel_failovers_are_followed_without_the_right_to_subscribe() {
    use Violation::{ItemLost, ItemTwice, KeyLeft, LeaseLost, SecondHolder, TokenOutOfOrder};
    planned_failovers(
        NO_SUBSCRIBING,
        &[SecondHolder, TokenOutOfOrder, LeaseLost, ItemLost, ItemTwice, KeyLeft],
    );
}

/// The promoted replica confirms no write of the old primary, so clients need no announcement.
#[test]
fn planned_sentinel_failovers_give_no_second_holder_if_all_replicas_confirm() {
    let rounds = rounds(10);
    if rounds == 0 {
        return;
    }
    let access = Access::plain();
    let deployment = sentinel::builder(&access, NO_SUBSCRIBING).start();
    let replicas = u32::try_from(deployment.all_servers().len() - 1).unwrap();
    let verdict = repeat(rounds, |round| {
        let load = Load::start(client(&access, &deployment.url(), patient().replicas(replicas)));
        load.outage("the new primary has all replicas", || {
            deployment.demote(deployment.promote_by(round % 3)[0]);
            deployment.wait_until_ready();
        });
        load.verdict(|| keys_of(deployment.all_servers()))
    });
    println!("{rounds} failovers: {verdict}");
    // The manual promises new leases within a second only while enough replicas keep running.
    verdict.assert_only(&[Violation::Late]);
}

/// Plays 50 failovers for each of: with and without `replicas(1)`, clients near and 30 ms away.
fn planned_failovers(rights: &str, allowed: &[Violation]) {
    let rounds = rounds(50);
    let variants = [(0, 0), (0, 30), (1, 0), (1, 30)];
    let verdicts = side_by_side(&variants[..if rounds == 0 { 0 } else { 4 }], |&(replicas, distance)| {
        let access = Access::plain();
        let deployment = sentinel::builder(&access, rights).start();
        let distant = (distance > 0).then(|| deployment.at_a_distance(Duration::from_millis(distance)));
        let url = distant.as_ref().map_or_else(|| deployment.url(), |(url, _)| url.clone());
        let verdict = repeat(rounds, |round| {
            let load = Load::start(client(&access, &url, settings(round).replicas(replicas)));
            let [old, _] = load.outage("the sentinels have switched", || deployment.promote_by(round % 3));
            let verdict = load.verdict(|| deployment.all_servers()[deployment.primary()].keys());
            deployment.demote(old);
            deployment.wait_until_ready();
            verdict
        });
        println!("{rounds} failovers, replicas({replicas}), {distance} ms away: {verdict}");
        verdict
    });
    verdicts.into_iter().for_each(|verdict| verdict.assert_only(allowed));
}

#[test]
fn failovers_of_a_frozen_sentinel_primary_leave_no_key() {
    failed_primaries(30, |rounds| {
        let access = Access::plain();
        let down_after = if is_long() { DETECTION } else { HANG_LIMIT };
        let builder = sentinel::builder(&access, sentinel_rights());
        let deployment = builder.down_after(down_after).failover_timeout(2 * DETECTION).start();
        repeat(rounds, |round| {
            let load = Load::start(client(&access, &deployment.url(), settings(round).replicas(1)));
            let old = deployment.primary();
            load.outage("a replica is promoted", || {
                deployment.all_servers()[old].freeze();
                if !is_long() {
                    deployment.begin_failover(0);
                }
                let new = &deployment.all_servers()[deployment.wait_for_another_primary(old)];
                wait_until("it has a replica", HANG_LIMIT, || {
                    new.info("slave0").is_some_and(|it| it.contains("online"))
                });
            });
            load.outage("the old primary is back", || {
                deployment.all_servers()[old].thaw();
                deployment.demote(old);
                deployment.wait_until_ready();
            });
            load.verdict(|| keys_of(deployment.all_servers()))
        })
    });
}

#[test]
fn failovers_of_a_frozen_cluster_primary_leave_no_key() {
    failed_primaries(30, |rounds| cluster_failovers(rounds, Server::freeze, Server::thaw));
}

#[test]
fn failovers_of_a_killed_cluster_primary_leave_no_key() {
    failed_primaries(6, |rounds| cluster_failovers(rounds, Server::kill, Server::restart));
}

fn cluster_failovers(rounds: usize, fail: fn(&Server), recover: fn(&Server)) -> Verdict {
    let access = Access::plain();
    let timeout = if is_long() { DETECTION } else { HANG_LIMIT }.as_millis().to_string();
    let cluster =
        Cluster::with_replicas(|server| access.server(server).arg("--cluster-node-timeout", &timeout));
    let (mut old, mut new) = (&cluster.shards()[0], &cluster.replicas()[0]);
    repeat(rounds, |round| {
        let load = Load::start(client(&access, &cluster.url(), settings(round).replicas(1)));
        // With `replicas(1)`, the shard is ready when the old primary is its replica.
        load.outage("the roles are swapped", || {
            fail(old);
            if !is_long() {
                thread::sleep(HOLD);
                cluster::promote(new, "CLUSTER FAILOVER FORCE");
            }
            wait_until("the replica is promoted", HANG_LIMIT, || {
                new.info("role").as_deref() == Some("master")
            });
            recover(old);
            cluster.wait_for_replica(old);
        });
        (old, new) = (new, old);
        load.verdict(|| keys_of(cluster.servers()))
    })
}

/// Plays so many failovers, on three deployments side by side.
fn failed_primaries(long: usize, play: impl Fn(usize) -> Verdict + Sync) {
    let rounds = rounds(long);
    let shares = vec![rounds.div_ceil(3); rounds.min(3)];
    let verdict: Verdict = side_by_side(&shares, |share| play(*share)).into_iter().sum();
    println!("{rounds} failovers: {verdict}");
    verdict.assert_only(&[]);
}

#[test]
fn cluster_is_failed_over_and_resharded_under_64_clients() {
    for _ in 0..rounds(3) {
        let access = Access::plain();
        let cluster = Cluster::with_replicas(|server| access.server(server));
        let load = Load::with(64, 30, client(&access, &cluster.url(), patient()));
        cluster::fail_over(&load, &cluster, 0);
        cluster::move_slot(&load, &cluster, &cluster.replicas()[0], &cluster.shards()[1]);
        load.finish(|| keys_of(cluster.servers()));
    }
}

/// With a ttl of 14 s, the server is away for 10 s.
#[test]
fn holders_outlast_an_outage_that_ends_before_their_leases() {
    for _ in 0..rounds(3) {
        let (access, count) = (Access::plain(), if is_long() { 200 } else { 50 });
        let server = access.server(Server::builder()).start();
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let config = Config::builder().ttl(Duration::from_secs(14)).auto_renew(Renewal::ThirdOfTtl);
        let connect = client(&access, &url(&server), config);
        let holders: Vec<_> = runtime.block_on(async {
            let mut holders = Vec::new();
            for number in 0..count {
                let manager = connect();
                holders.push((
                    manager.lock(number.to_string()).acquire_within(HANG_LIMIT).await.unwrap(),
                    manager,
                ));
            }
            holders
        });
        let validities = || holders.iter().map(|(lease, _)| Lease::valid_for(lease));
        server.shut_down();
        thread::sleep(validities().min().unwrap().saturating_sub(Duration::from_millis(3_500)));
        let before: Vec<_> = holders.iter().map(|(_, manager)| manager.stats().renewed).collect();
        server.restart();
        let took = wait_until("each lease is renewed or lost", HANG_LIMIT, || {
            let mut holders = holders.iter().zip(&before);
            holders.all(|((lease, manager), before)| manager.stats().renewed > *before || !lease.is_valid())
        });
        let lost = validities().filter(Duration::is_zero).count();
        println!("{lost} of {count} leases lost, the others renewed after {took:.1?}");
        assert_eq!(lost, 0);
    }
}

/// Returns the settings of a round. With `REDLOCK_LONG`, every other round has the default timeouts.
fn settings(round: usize) -> ConfigBuilder {
    let config = Config::builder().ttl(Duration::from_secs(30)).auto_renew(Renewal::ThirdOfTtl);
    if round.is_multiple_of(2) { config.operation_timeout(Duration::from_secs(6)) } else { config }
}

fn repeat(rounds: usize, play: impl FnMut(usize) -> Verdict) -> Verdict {
    (0..rounds).map(play).sum()
}

#[allow(clippy::needless_collect, reason = "all of them are started before the first one is waited for")]
fn side_by_side<T: Sync>(variants: &[T], play: impl Fn(&T) -> Verdict + Sync) -> Vec<Verdict> {
    thread::scope(|scope| {
        let threads: Vec<_> = variants.iter().map(|variant| scope.spawn(|| play(variant))).collect();
        threads.into_iter().map(|thread| thread.join().unwrap()).collect()
    })
}

/// Rights on the sentinels with which clients hear no announcement.
const NO_SUBSCRIBING: &str = "resetchannels -@all +sentinel|master +sentinel|get-master-addr-by-name";

/// How long a primary may be silent until it is replaced.
const DETECTION: Duration = Duration::from_secs(3);
