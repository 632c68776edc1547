//! With the default settings, one replica confirms each write, and its failure does not stop locking.

use std::assert_matches;
use std::time::Duration;

use futures_util::future::join_all;
use redis::cmd;
use redlock_tests::harness::{
    Cluster, HANG_LIMIT, Relay, SentinelDeployment, Server, Stopwatch, Warnings, may_own_servers,
    wait_until,
};
use redlock_tokio::{Config, Error, Lock, Manager};
use tokio::time::sleep;

const GOING_ON: &str = "going on without the confirmation of a replica";

/// A primary, and replicas that each follow it through a relay.
struct Replicated {
    primary: Server,
    replicas: Vec<(Server, Relay)>,
}

impl Replicated {
    fn start(replicas: usize) -> Self {
        let mut this = Self {
            primary: Server::builder().direct().start(),
            replicas: Vec::new(),
        };
        for _ in 0..replicas {
            this.add_replica();
        }
        this
    }

    fn add_replica(&mut self) {
        let replica = Server::builder().direct().start();
        let link = Relay::start(self.primary.address());
        cmd("REPLICAOF")
            .arg("127.0.0.1")
            .arg(link.port())
            .exec(&mut replica.connection())
            .unwrap();

        self.replicas.push((replica, link));
        self.primary.wait_for_confirmation(self.replicas.len());
    }

    fn manager(&self) -> Manager {
        manager(&self.primary.url())
    }
}

fn manager(url: &str) -> Manager {
    Manager::single(url, Config::default()).unwrap()
}

/// Acquires and releases a lease, with time for a busy machine.
async fn cycle(manager: &Manager, resource: &str) {
    let lease = manager
        .lock(resource)
        .acquire_within(HANG_LIMIT)
        .await
        .unwrap();
    let _ = lease.release().await;
}

async fn findings(manager: &Manager) -> String {
    let report = manager.verify(HANG_LIMIT).await.unwrap();
    report.findings.iter().map(ToString::to_string).collect()
}

/// Fails unless a call waits for a confirmation until its own limit.
async fn assert_unconfirmed(lock: &Lock) {
    let patient = lock
        .clone()
        .configure(|it| it.operation_timeout(Duration::from_secs(2)));
    let limit = Duration::from_secs(2);
    let error = patient.acquire_within(limit).await.unwrap_err();
    assert_matches!(error, Error::NotAcquired(_));
    assert!(error.is_transient(), "{error}");
    assert!(error.to_string().contains("replica"), "{error}");
}

#[tokio::test]
#[ignore = "slow"]
async fn lease_that_was_granted_during_a_lag_is_on_the_promoted_replica() {
    if !may_own_servers() {
        return;
    }
    let servers = Replicated::start(1);
    let (replica, link) = &servers.replicas[0];
    let manager = servers.manager();
    cycle(&manager, "warm").await;

    link.hold_replies(true);
    let lock = manager.lock("payout");
    assert_unconfirmed(&lock).await;

    let resume = async {
        sleep(Duration::from_secs(1)).await;
        link.hold_replies(false);
    };
    let (lease, ()) = tokio::join!(lock.acquire(), resume);
    let lease = lease.unwrap();

    servers.primary.kill();
    assert_eq!(
        replica.get("payout").as_deref(),
        Some(lease.token().to_hex().as_str())
    );
}

#[tokio::test]
#[ignore = "slow"]
async fn replica_that_joins_later_confirms_within_ten_seconds() {
    if !may_own_servers() {
        return;
    }
    let mut servers = Replicated::start(0);
    let manager = servers.manager();
    cycle(&manager, "alone").await;
    assert_eq!(servers.primary.command_calls("wait"), 0);

    servers.add_replica();
    sleep(Duration::from_secs(10)).await;
    servers.replicas[0].1.hold_replies(true);
    assert_unconfirmed(&manager.lock("joined")).await;
}

#[tokio::test]
async fn server_without_replicas_gets_no_further_command_for_a_call() {
    if !may_own_servers() {
        return;
    }
    let primary = Server::builder().direct().start();
    let manager = manager(&primary.url());
    cycle(&manager, "warm").await;

    let before = primary.command_calls("info");
    let watch = Stopwatch::start();
    for _ in 0..200 {
        cycle(&manager, "cheap").await;
    }

    // The harness reads the counts with `INFO`, and a busy machine may cause dials.
    let asked = primary.command_calls("info") - before;
    assert!(asked <= 2 + watch.elapsed().as_secs() * 2, "{asked}");
    assert_eq!(primary.command_calls("wait"), 0);
}

#[tokio::test]
#[ignore = "slow"]
async fn one_of_two_replicas_is_enough() {
    if !may_own_servers() {
        return;
    }
    let servers = Replicated::start(2);
    let manager = servers.manager();
    cycle(&manager, "warm").await;
    let warnings = Warnings::record();

    servers.replicas[0].0.freeze();
    let lease = manager
        .lock("payout")
        .acquire_within(HANG_LIMIT)
        .await
        .unwrap();

    let token = lease.token().to_hex();
    assert_eq!(
        servers.replicas[1].0.get("payout").as_deref(),
        Some(token.as_str())
    );
    assert_eq!(warnings.count(servers.primary.address(), GOING_ON), 0);
}

#[tokio::test]
#[ignore = "slow"]
async fn far_replica_is_awaited() {
    if !may_own_servers() {
        return;
    }
    let servers = Replicated::start(1);
    let (replica, link) = &servers.replicas[0];
    let manager = servers.manager();

    for millis in [200, 700] {
        link.delay_replies(Duration::from_millis(millis));
        let resource = format!("far-{millis}");
        let lease = manager.lock(&*resource).acquire().await.unwrap();
        assert_eq!(
            replica.get(&resource).as_deref(),
            Some(lease.token().to_hex().as_str())
        );
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn calls_go_on_without_the_only_replica_and_wait_for_it_again_when_it_is_back() {
    if !may_own_servers() {
        return;
    }
    let servers = Replicated::start(1);
    let (replica, link) = &servers.replicas[0];
    let manager = servers.manager();
    let held = manager
        .lock("held")
        .acquire_within(HANG_LIMIT)
        .await
        .unwrap();
    let warnings = Warnings::record();

    replica.freeze();
    let watch = Stopwatch::start();
    let lease = manager.lock("during").acquire().await.unwrap();
    assert!(
        watch.elapsed() >= Duration::from_secs(6),
        "{:?}",
        watch.elapsed()
    );
    lease.release().await.unwrap();

    sleep(Duration::from_secs(2)).await;
    cycle(&manager, "later").await;
    held.extend(Duration::from_secs(30)).await.unwrap();
    assert_eq!(warnings.count(servers.primary.address(), GOING_ON), 1);

    replica.thaw();
    servers.primary.wait_for_confirmation(1);
    sleep(Duration::from_secs(1)).await;
    cycle(&manager, "back").await;
    link.hold_replies(true);
    assert_unconfirmed(&manager.lock("again")).await;

    // A replica that has died is not online.
    link.refuse(true);
    link.reset_all();
    cycle(&manager, "alone").await;
    assert_eq!(warnings.count(servers.primary.address(), GOING_ON), 1);
}

#[tokio::test]
#[ignore = "slow"]
async fn confirmation_can_be_turned_off_and_is_skipped_without_the_permission() {
    if !may_own_servers() {
        return;
    }
    let servers = Replicated::start(1);
    cmd("ACL")
        .arg(&["SETUSER", "limited", "on", ">pw", "~*", "+@all", "-wait"])
        .exec(&mut servers.primary.connection())
        .unwrap();
    servers.replicas[0].1.hold_replies(true);
    let waits = servers.primary.command_calls("wait");
    let warnings = Warnings::record();

    let off = Config::builder().replicas(0).build().unwrap();
    cycle(&Manager::single(servers.primary.url(), off).unwrap(), "off").await;

    let limited = manager(&format!("redis://limited:pw@{}", servers.primary.address()));
    cycle(&limited, "first").await;
    cycle(&limited, "second").await;

    assert_eq!(servers.primary.command_calls("wait"), waits);
    let address = servers.primary.address();
    assert_eq!(warnings.count(address, "no replica can confirm writes"), 1);
    assert_eq!(warnings.count(address, GOING_ON), 0);

    let report = findings(&limited).await;
    assert!(report.contains("+wait"), "{report}");
    let report = findings(&servers.manager()).await;
    assert!(!report.contains("may lose locks in a failover"), "{report}");
}

#[tokio::test]
#[ignore = "slow"]
async fn replica_with_the_priority_0_confirms_nothing_until_sentinels_rule_out_the_other() {
    if !may_own_servers() {
        return;
    }
    let deployment = SentinelDeployment::builder()
        .down_after(Duration::from_secs(60))
        .start();
    let [_, first, never] = deployment.all_servers() else {
        panic!("three servers");
    };
    never.config_set("replica-priority", "0");
    deployment.wait_until_replica_has(never.port(), "slave-priority", Some("0"));
    let manager = manager(&deployment.url());
    cycle(&manager, "warm").await;

    first.freeze();
    let lock = manager.lock("payout");
    assert_unconfirmed(&lock).await;
    let _lease = lock.acquire_within(HANG_LIMIT).await.unwrap();
}

#[tokio::test]
#[ignore = "slow"]
async fn pause_for_a_replica_and_a_sentinel_is_not_logged_as_overload() {
    if !may_own_servers() {
        return;
    }
    let deployment = SentinelDeployment::builder()
        .down_after(Duration::from_secs(60))
        .start();
    let manager = manager(&deployment.url());
    cycle(&manager, "warm").await;

    deployment.all_servers()[2].kill();
    deployment.sentinels()[2].kill();
    let calls = (0..120).map(async |number| {
        sleep(number * Duration::from_millis(50)).await;
        let lock = manager.lock(format!("call-{number}"));
        lock.run(async |_| ())
            .await
            .map_err(|error| error.to_string())
    });

    for error in join_all(calls).await.into_iter().filter_map(Result::err) {
        assert!(error.contains("replica"), "{error}");
    }
    assert_eq!(manager.stats().overloaded, 0);
    cycle(&manager, "after").await;
}

/// Servers that are frozen in turn stand for the two sides of a partition.
#[tokio::test]
#[ignore = "slow"]
async fn shard_that_is_cut_off_grants_nothing_and_goes_on_once_its_cluster_has_ruled_out_the_replica()
 {
    if !may_own_servers() {
        return;
    }
    let cluster = Cluster::with_replicas(|server| server);
    let shard = cluster.shard_of("payout");
    let (primary, replica) = (&cluster.shards()[shard], &cluster.replicas()[shard]);
    let set_node_timeout = |millis| {
        for server in cluster
            .servers()
            .iter()
            .filter(|it| it.port() != replica.port())
        {
            server.config_set("cluster-node-timeout", millis);
        }
    };

    // A replica is listed once its primary has heard that it has got a write.
    cycle(&manager(&cluster.url()), "payout").await;
    wait_until("the primary lists its replica", HANG_LIMIT, || {
        let slots: redis::Value = cmd("CLUSTER")
            .arg("SLOTS")
            .query(&mut primary.connection())
            .unwrap();
        format!("{slots:?}").contains(&format!("int({})", replica.port()))
    });
    set_node_timeout("600000");

    // The first manager may have ruled out the replica while it was not listed.
    let manager = manager(&cluster.url());
    cycle(&manager, "payout").await;

    let others = || {
        cluster
            .servers()
            .iter()
            .filter(|it| it.port() != primary.port())
    };
    others().for_each(Server::freeze);
    let lock = manager.lock("payout");
    let error = lock
        .acquire_within(Duration::from_secs(10))
        .await
        .unwrap_err();
    assert!(error.is_transient(), "{error}");

    others()
        .filter(|it| it.port() != replica.port())
        .for_each(Server::thaw);
    set_node_timeout("5000");
    let _lease = lock.acquire_within(HANG_LIMIT).await.unwrap();
}
