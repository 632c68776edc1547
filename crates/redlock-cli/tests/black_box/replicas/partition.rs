//! One partition of a cluster gives no second holder.
//!
//! The primary is on the smaller side, which is called the inside. A replica outside is promoted.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use redlock_tests::harness::{
    Cluster, HANG_LIMIT, Server, ServerBuilder, Stopwatch, may_own_servers, wait_until,
};
use redlock_tests::manual::locker;
use redlock_tokio::{Error, Lease, Manager};
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::support::{
    as_user, cluster, connected_manager, manager, primary_of, resource, runtime, seconds,
};
use crate::support::ms;

/// One user with all permissions, the user of the manual, and one without `INFO`.
const INSIDE: [&str; 3] = ["inside", "locker", "limited"];

#[test]
#[ignore = "slow"]
fn primary_that_is_cut_off_with_one_of_two_replicas_grants_nothing() {
    if !may_own_servers() {
        return;
    }
    let cluster = cluster(2, &users());
    let inside = [primary_of(&cluster), &cluster.replicas()[0]];

    runtime().block_on(async {
        let partition = Partition::begin(&cluster, &inside, &INSIDE, seconds(30)).await;
        let rival = partition.wait_for_failover().await;

        partition.compete_for(seconds(12), &rival).await;
        partition.assert_held_leases_move_to(&rival).await;
    });
}

/// The last acknowledgement of the replica outside comes while writes are waiting for it.
#[test]
#[ignore = "slow"]
fn partition_under_traffic_with_a_far_replica_outside_gives_no_second_holder() {
    if !may_own_servers() {
        return;
    }
    let cluster = cluster(2, &users());
    let inside = [primary_of(&cluster), &cluster.replicas()[0]];
    inside[0].delay_replica(&cluster.replicas()[1], ms(600));

    runtime().block_on(async {
        let busy = connected_manager(&as_user("inside", &cluster.url())).await;
        let mut calls = JoinSet::new();
        let names: Vec<_> = (0..100).map(|it| resource(&format!("busy-{it}"))).collect();
        for (number, name) in (0..).zip(&names) {
            let lock = busy.lock(&**name);
            calls.spawn(async move {
                sleep(number * ms(100)).await;
                lock.try_acquire().await.ok()
            });
        }
        sleep(seconds(2)).await;

        let mut partition = Partition::begin(&cluster, &inside, &["inside"], seconds(30)).await;
        let rival = partition.wait_for_failover().await;

        partition.wanted.extend(names);
        while let Some(acquired) = calls.try_join_next() {
            partition.leases.lock().unwrap().extend(acquired.unwrap());
        }
        partition.compete_for(seconds(5), &rival).await;
    });
}

/// The follower inside confirms each write. Only `INFO` tells it from a replica.
#[test]
#[ignore = "slow"]
fn follower_that_is_no_member_confirms_for_no_replica_outside() {
    if !may_own_servers() {
        return;
    }
    let cluster = cluster(1, &users());
    let primary = primary_of(&cluster);
    let follower = Server::builder().relayed().start();
    follower.follow(primary);
    primary.wait_for_confirmation(2);

    runtime().block_on(async {
        let users = ["inside", "locker"];
        let partition = Partition::begin(&cluster, &[primary], &users, seconds(30)).await;
        let rival = partition.wait_for_failover().await;

        partition.compete_for(seconds(12), &rival).await;
    });
}

/// One caller has connected before the replica outside has joined.
#[test]
#[ignore = "slow"]
fn replica_that_has_just_joined_is_not_taken_for_an_outsider() {
    if !may_own_servers() {
        return;
    }
    let mut cluster = cluster(1, &users());
    let shard = cluster.shard_of(&resource(""));

    runtime().block_on(async {
        let earlier = connected_manager(&as_user("inside", &cluster.url())).await;
        let configure = |server: ServerBuilder| {
            let server = server.relayed().config(&users());
            server.arg("--cluster-node-timeout", "15000")
        };
        cluster.add_server(configure, Some(shard));
        primary_of(&cluster).wait_for_confirmation(2);

        let inside = [primary_of(&cluster), &cluster.replicas()[0]];
        let users = ["inside", "locker"];
        let mut partition = Partition::begin(&cluster, &inside, &users, seconds(30)).await;

        let name = resource("of-earlier-caller");
        let lock = earlier.lock(&*name);
        let leases = Arc::clone(&partition.leases);
        partition.wanted.push(name);
        tokio::spawn(async move {
            let acquired = lock.try_acquire().await;
            leases.lock().unwrap().extend(acquired.ok());
        });

        let rival = partition.wait_for_failover().await;
        partition.compete_for(seconds(5), &rival).await;
    });
}

/// Only the network between the servers is split.
#[test]
#[ignore = "slow"]
fn client_that_reaches_both_sides_of_a_partition_is_no_second_holder() {
    if !may_own_servers() {
        return;
    }
    let cluster = cluster(2, &users());
    let inside = [primary_of(&cluster), &cluster.replicas()[0]];

    runtime().block_on(async {
        let partition = Partition::begin(&cluster, &inside, &["anywhere"], seconds(30)).await;
        let rival = partition.wait_for_failover().await;

        partition.compete_for(seconds(12), &rival).await;
    });
}

/// The writes have a ttl that outlasts `repl-timeout`, which is 60 s. So they are still waiting when
/// the primary lists no replica any more.
#[test]
#[ignore = "slow"]
fn primary_that_drops_its_replica_at_the_repl_timeout_releases_no_write() {
    if !may_own_servers() {
        return;
    }
    let cluster = cluster(1, &users());
    let primary = primary_of(&cluster);

    runtime().block_on(async {
        let partition = Partition::begin(&cluster, &[primary], &INSIDE, seconds(300)).await;
        let rival = partition.wait_for_failover().await;

        wait_until("the primary drops its replica", 2 * HANG_LIMIT, || {
            std::thread::sleep(ms(200));
            primary.info("connected_slaves").as_deref() == Some("0")
        });
        partition.compete_for(seconds(12), &rival).await;
    });
}

fn users() -> String {
    let unrestricted = ["inside", "outside", "anywhere"];
    let unrestricted = unrestricted.map(|name| format!("user {name} on >secret ~* &* +@all\n"));
    let limited = "user limited on >secret ~* &* +@all -@dangerous\n";

    let of_manual = locker("secret", &["+cluster"]);

    unrestricted.concat() + limited + &of_manual
}

/// A split cluster, and the callers that reach its old primary.
struct Partition<'a> {
    cluster: &'a Cluster,
    /// The resources of the leases that the callers had before.
    held: Vec<String>,
    /// The resources that the callers have asked for since.
    wanted: Vec<String>,
    /// All leases that the callers have got.
    leases: Arc<Mutex<Vec<Lease>>>,
    _calls: JoinSet<()>,
}

impl<'a> Partition<'a> {
    /// Splits the cluster. Each user calls from a running and from a new process, until the old
    /// primary notices that it is cut off.
    async fn begin(
        cluster: &'a Cluster,
        inside: &[&Server],
        users: &[&str],
        ttl: Duration,
    ) -> Self {
        let (mut callers, mut leases) = (Vec::new(), Vec::new());
        for user in users {
            let url = as_user(user, &cluster.url());
            let running = connected_manager(&url).await;
            let lock = running.lock(resource(&format!("held-by-{user}")));
            leases.push(lock.acquire().await.unwrap());
            callers.push((user, running, url));
        }
        let held = leases.iter().map(|it| it.resource().to_owned()).collect();
        let leases = Arc::new(Mutex::new(leases));

        cluster.partition(inside, &INSIDE, &["outside"]);

        let (mut wanted, mut calls) = (Vec::new(), JoinSet::new());
        for (user, running, url) in callers {
            for second in [0, 1, 4, 9, 13] {
                for (process, caller) in [("running", running.clone()), ("new", manager(&url))] {
                    let name = resource(&format!("{user}-{process}-at-{second}-s"));
                    let lock = caller.lock(&*name).ttl(ttl);
                    let leases = Arc::clone(&leases);

                    wanted.push(name);
                    calls.spawn(async move {
                        sleep(seconds(second)).await;
                        let acquired = lock.try_acquire().await;
                        leases.lock().unwrap().extend(acquired.ok());
                    });
                }
            }
        }

        Self {
            cluster,
            held,
            wanted,
            leases,
            _calls: calls,
        }
    }

    /// Returns a manager outside, once the promoted replica grants leases.
    async fn wait_for_failover(&self) -> Manager {
        let old = primary_of(self.cluster);
        wait_until("the old primary executes acquires", HANG_LIMIT, || {
            old.keys_matching(&resource("*-running-at-0-s")).len() == self.held.len()
        });

        let promoted = self.cluster.replicas().last().unwrap();
        wait_until("the replica is promoted", 2 * HANG_LIMIT, || {
            std::thread::sleep(ms(100));
            promoted.info("role").as_deref() == Some("master")
        });

        let url = format!("redis+cluster://{}", promoted.public_address());
        connected_manager(&as_user("outside", &url)).await
    }

    /// Lets the rival take each resource that is free outside. No caller may hold one of them.
    async fn compete_for(&self, duration: Duration, rival: &Manager) {
        let mut won = Vec::new();
        let mut open: Vec<_> = self.wanted.iter().chain(&self.held).collect();

        let watch = Stopwatch::start();
        while watch.elapsed() < duration {
            for name in std::mem::take(&mut open) {
                match rival.lock(&**name).try_acquire().await {
                    Ok(lease) => won.push(lease),
                    Err(Error::NotAcquired(_)) => open.push(name),
                    Err(error) => panic!("{name}: {error}"),
                }
            }

            self.assert_no_caller_holds(&won);
            sleep(ms(200)).await;
        }

        assert!(!won.is_empty(), "the rival has got nothing");
    }

    /// Checks that the callers lose their earlier leases before the rival gets them.
    async fn assert_held_leases_move_to(&self, rival: &Manager) {
        for name in &self.held {
            let lease = rival.lock(&**name).acquire_within(HANG_LIMIT).await;
            self.assert_no_caller_holds(&[lease.unwrap()]);
        }
    }

    fn assert_no_caller_holds(&self, of_rival: &[Lease]) {
        let is_of_rival = |name: &str| of_rival.iter().any(|it| it.resource() == name);

        let leases = self.leases.lock().unwrap();
        let valid = leases.iter().filter(|lease| lease.is_valid());
        let twice: Vec<_> = valid
            .map(Lease::resource)
            .filter(|name| is_of_rival(name))
            .collect();
        assert!(twice.is_empty(), "two holders: {twice:#?}");
    }
}
