//! Failovers and outages that go wrong only now and then, or only with many clients.
//!
//! Without `REDLOCK_LONG` each is played once, and the test promotes the replica of a failed primary: with a short time
//! for failure detection, a busy machine would cause failovers of its own.

use std::thread;
use std::time::Duration;

use redlock_tests::harness::{Cluster, HANG_LIMIT, Server, wait_until};
use redlock_tokio::{Config, ConfigBuilder, Lease, Renewal};

use crate::access::{Access, sentinel_rights};
use crate::form::{is_long, patient};
use crate::load::{HOLD, Load, Verdict, keys_of};
use crate::rounds;
use crate::steps::one_redis::{client, url};
use crate::steps::{cluster, sentinel};

#[test]
fn failovers_of_a_frozen_sentinel_primary_leave_no_key() {
    failed_primaries(30, |rounds| {
        let access = Access::quick();
        let down_after = if is_long() { DETECTION } else { HANG_LIMIT };
        let builder = sentinel::builder(&access, sentinel_rights());
        let deployment = builder
            .down_after(down_after)
            .failover_timeout(2 * DETECTION)
            .start();
        repeat(rounds, |round| {
            // Without `replicas(n)`, clients have the default confirmation.
            let load = Load::start(client(&access, &deployment.url(), settings(round)));
            let old = deployment.primary();
            load.with_failover(|| {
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
    failed_primaries(30, |rounds| {
        cluster_failovers(rounds, Server::freeze, Server::thaw)
    });
}

#[test]
fn failovers_of_a_killed_cluster_primary_leave_no_key() {
    failed_primaries(6, |rounds| {
        cluster_failovers(rounds, Server::kill, Server::restart)
    });
}

fn cluster_failovers(rounds: usize, fail: fn(&Server), recover: fn(&Server)) -> Verdict {
    let access = Access::quick();
    let timeout = if is_long() { DETECTION } else { HANG_LIMIT }
        .as_millis()
        .to_string();
    let cluster = Cluster::with_replicas(|server| {
        access
            .server(server)
            .arg("--cluster-node-timeout", &timeout)
    });
    let (mut old, mut new) = (&cluster.shards()[0], &cluster.replicas()[0]);
    repeat(rounds, |round| {
        let load = Load::start(client(&access, &cluster.url(), settings(round).replicas(1)));
        // With `replicas(1)`, the shard is ready when the old primary is its replica.
        load.with_failover(|| {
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
                wait_until_replica_gets_writes(new, old);
            });
        });
        (old, new) = (new, old);
        load.verdict(|| keys_of(cluster.servers()))
    })
}

/// Waits until the replica has all that the primary has written so far.
///
/// After a full resync, a replica reports its link as up, but may get no writes until its next
/// `REPLCONF ACK`. That takes up to a second, in which no client could get a confirmation.
fn wait_until_replica_gets_writes(primary: &Server, replica: &Server) {
    let offset = |server: &Server, field| server.info(field).unwrap().parse::<u64>().unwrap();
    let written = offset(primary, "master_repl_offset");

    wait_until("the replica gets writes", HANG_LIMIT, || {
        offset(replica, "slave_repl_offset") >= written
    });
}

/// Plays so many failovers, on three deployments side by side.
fn failed_primaries(long: usize, play: impl Fn(usize) -> Verdict + Sync) {
    let rounds = rounds(long);
    let shares = vec![rounds.div_ceil(3); rounds.min(3)];
    let verdict: Verdict = side_by_side(&shares, |share| play(*share))
        .into_iter()
        .sum();
    println!("{rounds} failovers: {verdict}");
    verdict.assert_only(&[]);
}

/// Runs alone, because no call may fail in a failover.
#[test]
fn serial_cluster_is_failed_over_and_resharded_under_64_clients() {
    for _ in 0..rounds(3) {
        let access = Access::quick();
        let cluster = Cluster::with_replicas(|server| access.server(server));
        let load = Load::with(64, 30, client(&access, &cluster.url(), patient()));
        cluster::fail_over(&load, &cluster, 0);
        cluster::move_slot(
            &load,
            &cluster,
            &cluster.replicas()[0],
            &cluster.shards()[1],
        );
        load.finish(|| keys_of(cluster.servers()));
    }
}

/// With a ttl of 14 s, the server is away for 10 s.
#[test]
fn holders_outlast_an_outage_that_ends_before_their_leases() {
    for _ in 0..rounds(3) {
        let (access, count) = (Access::quick(), if is_long() { 200 } else { 50 });
        let server = access.server(Server::builder()).start();
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let config = Config::builder()
            .ttl(Duration::from_secs(14))
            .auto_renew(Renewal::ThirdOfTtl);
        let connect = client(&access, &url(&server), config);
        let holders: Vec<_> = runtime.block_on(async {
            let mut holders = Vec::new();
            for number in 0..count {
                let manager = connect();
                holders.push((
                    manager
                        .lock(number.to_string())
                        .acquire_within(HANG_LIMIT)
                        .await
                        .unwrap(),
                    manager,
                ));
            }
            holders
        });
        let validities = || holders.iter().map(|(lease, _)| Lease::valid_for(lease));
        server.shut_down();
        thread::sleep(
            validities()
                .min()
                .unwrap()
                .saturating_sub(Duration::from_millis(3_500)),
        );
        let before: Vec<_> = holders
            .iter()
            .map(|(_, manager)| manager.stats().renewed)
            .collect();
        server.restart();
        let took = wait_until("each lease is renewed or lost", HANG_LIMIT, || {
            let mut holders = holders.iter().zip(&before);
            holders.all(|((lease, manager), before)| {
                manager.stats().renewed > *before || !lease.is_valid()
            })
        });
        let lost = validities().filter(Duration::is_zero).count();
        println!("{lost} of {count} leases lost, the others renewed after {took:.1?}");
        assert_eq!(lost, 0);
    }
}

/// Returns the settings of a round. With `REDLOCK_LONG`, every other round has the default timeouts.
pub(crate) fn settings(round: usize) -> ConfigBuilder {
    let config = Config::builder()
        .ttl(Duration::from_secs(30))
        .auto_renew(Renewal::ThirdOfTtl);
    if round.is_multiple_of(2) {
        config.operation_timeout(Duration::from_secs(6))
    } else {
        config
    }
}

pub(crate) fn repeat(rounds: usize, play: impl FnMut(usize) -> Verdict) -> Verdict {
    (0..rounds).map(play).sum()
}

#[allow(
    clippy::needless_collect,
    reason = "all of them are started before the first one is waited for"
)]
pub(crate) fn side_by_side<T: Sync, U: Send>(
    variants: &[T],
    play: impl Fn(&T) -> U + Sync,
) -> Vec<U> {
    thread::scope(|scope| {
        let threads: Vec<_> = variants
            .iter()
            .map(|variant| scope.spawn(|| play(variant)))
            .collect();
        threads
            .into_iter()
            .map(|thread| thread.join().unwrap())
            .collect()
    })
}

/// How long a primary may be silent until it is replaced.
const DETECTION: Duration = Duration::from_secs(3);
