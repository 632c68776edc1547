//! Leases that a replica must confirm.

use std::assert_matches;
use std::thread;
use std::time::Duration;

use futures_util::future::{join, join_all};
use redis::cmd;
use redlock_tests::harness::{HANG_LIMIT, Relay, SentinelDeployment, Server, may_own_servers};
use redlock_tokio::{
    AioConnection, Config, ConfigError, Error, Lock, Manager, MemoryServer, Node, Tokio,
};

const PASSWORD: &str = "open-sesame";

fn config(replicas: u32) -> Config {
    Config::builder()
        .ttl(10 * HANG_LIMIT)
        .operation_timeout(HANG_LIMIT)
        .replicas(replicas)
        .build()
        .unwrap()
}

/// Gives the replica two seconds.
fn impatient(lock: Lock) -> Lock {
    lock.configure(|settings| settings.operation_timeout(Duration::from_secs(6)))
}

fn primary_and_replica() -> [Server; 2] {
    let start = |()| {
        Server::builder()
            .direct()
            .password(PASSWORD)
            .arg("--masterauth", PASSWORD)
            .start()
    };
    let servers = [(); 2].map(start);
    servers[1].follow(&servers[0]);
    servers
}

/// Cuts the replication, lets one client acquire, kills the primary, and lets another client acquire. Returns whether
/// both hold the lease, and whether they have the same fencing token.
#[tokio::main(flavor = "current_thread")]
async fn fail_over(replicas: u32) -> [bool; 2] {
    let deployment = SentinelDeployment::start_with_passwords(PASSWORD, PASSWORD);
    let ([primary, replica], service) = (deployment.servers(), SentinelDeployment::SERVICE);
    // So that a busy machine causes no failover.
    let down_after = |millis| {
        let words = ["SET", service, "down-after-milliseconds", millis];
        cmd("SENTINEL")
            .arg(&words)
            .exec(&mut deployment.sentinel().connection())
            .unwrap();
    };
    down_after("60000");
    let client = |replicas| {
        let node =
            Node::sentinel([deployment.sentinel().url()], service).primary_like(primary.url());
        // With the defaults, the first holder would soon learn of its loss, and the tokens would differ.
        let config = config(replicas).to_builder().fencing_by_clock(false);
        Manager::single(node, config.restart_guard(Duration::ZERO).build().unwrap()).unwrap()
    };
    let confirmed = client(1).lock("confirmed").acquire().await.unwrap();

    replica.cut_replication();
    let lock = || client(replicas).lock("payout").fencing("payout:fence");
    let first = impatient(lock()).try_acquire().await.ok();
    primary.kill();
    down_after("2000");
    deployment.wait_for_promotion(1);
    down_after("60000");
    let next = Server::builder()
        .direct()
        .password(PASSWORD)
        .arg("--masterauth", PASSWORD)
        .start();
    next.follow(replica);

    let second = lock().acquire_within(HANG_LIMIT).await.unwrap();
    assert_eq!(
        replica.get("confirmed").as_deref(),
        Some(confirmed.token().to_hex().as_str())
    );
    first.map_or([false; 2], |first| {
        [
            first.is_valid(),
            first.fencing_token() == second.fencing_token(),
        ]
    })
}

#[test]
#[ignore = "slow"]
fn failover_gives_two_holders_only_without_the_setting() {
    if !may_own_servers() {
        return;
    }
    let (rounds, at_once) = if std::env::var_os("REDLOCK_LONG").is_some() {
        (10, 5)
    } else {
        (1, 1)
    };
    for _ in 0..rounds {
        thread::scope(|scope| {
            for _ in 0..at_once {
                scope.spawn(|| {
                    assert_eq!(fail_over(0), [true, true], "two holders, with one token");
                });
                scope.spawn(|| {
                    assert_eq!(fail_over(1), [false, false], "two holders, with one token");
                });
            }
        });
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn without_its_replica_a_primary_grants_nothing() {
    if !may_own_servers() {
        return;
    }
    let [primary, replica] = primary_and_replica();
    let manager = Manager::single(primary.url(), config(1)).unwrap();
    let lock = |resource: &str| impatient(manager.lock(resource));
    let held = lock("held").acquire_within(HANG_LIMIT).await.unwrap();
    let kept = lock("kept").configure(|settings| settings.hold_at_least(10 * HANG_LIMIT));
    let kept = kept.acquire_within(HANG_LIMIT).await.unwrap();

    replica.cut_replication();
    let acquires =
        (0..64).map(async |number| lock(&number.to_string()).try_acquire().await.map(drop));
    let ((extended, released), acquired) = join(
        join(held.extend(20 * HANG_LIMIT), kept.release()),
        join_all(acquires),
    )
    .await;
    for result in acquired.into_iter().chain([extended, released]) {
        let error = result.unwrap_err().to_string();
        assert!(
            error.contains("not confirmed by replicas: 0 of 1"),
            "{error}"
        );
    }
    assert!(held.is_valid() && held.valid_for() < 10 * HANG_LIMIT);

    replica.resume_replication();
    let _later = manager.lock("later").acquire().await.unwrap();
    assert_eq!(replica.keys(), ["held", "kept", "later"]);
}

#[tokio::test]
#[ignore = "slow"]
async fn replica_has_each_lease_of_64_distant_clients_with_the_documented_rights() {
    if !may_own_servers() {
        return;
    }
    let [primary, replica] = primary_and_replica();
    let user = "SETUSER locker on >secret ~* +set +eval +evalsha +get +del +pexpire +exists +incr +psetex +wait +client|id";
    cmd("ACL")
        .arg(user.split(' ').collect::<Vec<_>>())
        .exec(&mut primary.connection())
        .unwrap();
    let relay = Relay::start(primary.address());
    relay.delay_replies(Duration::from_millis(30));
    let url = format!("redis://locker:secret@{}", relay.address());
    join_all((0..64).map(async |number| {
        let resources = [format!("a{number}"), format!("b{number}")];
        let lock = Manager::single(&url, config(1))
            .unwrap()
            .lock_all(resources.clone())
            .fencing("fence");
        let lease = lock.try_acquire().await.unwrap();
        assert_eq!(
            replica.get(&resources[1]).as_deref(),
            Some(lease.token().to_hex().as_str())
        );
        lease.release().await.unwrap();
    }))
    .await;
}

#[tokio::test]
async fn setting_is_advised_where_it_helps_and_refused_where_it_proves_nothing() {
    if !may_own_servers() {
        return;
    }
    let [primary, _replica] = primary_and_replica();
    for (replicas, is_advised) in [(0, true), (1, false)] {
        let manager = Manager::single(primary.url(), config(replicas)).unwrap();
        let findings = manager.verify(HANG_LIMIT).await.unwrap().findings;
        let has_advice = findings
            .iter()
            .any(|finding| finding.kind.remedy().contains("replicas(1)"));
        assert_eq!(has_advice, is_advised, "{findings:?}");
        let for_one_lock = manager
            .lock("k")
            .configure(|settings| settings.replicas(2))
            .acquire()
            .await;
        assert_matches!(
            for_one_lock,
            Err(Error::Config(ConfigError::PerManager { field: "replicas" }))
        );
    }
    let client = redis::Client::open(primary.url()).unwrap();
    let own = redlock_driver::dial(&client, &redlock_driver::dial_settings())
        .await
        .unwrap();
    let refused = Manager::single(Node::connection("own", AioConnection::from(own)), config(1));
    assert_eq!(
        refused.unwrap_err(),
        ConfigError::ReplicasUnsupported { node: "own".into() }
    );
    assert!(Manager::single(MemoryServer::new(Tokio::default()), config(1)).is_ok());
}

/// The dial asks for `INFO` and then for `CLIENT ID`, and two round trips are longer than the timeout.
#[tokio::test]
#[ignore = "slow"]
async fn first_attempt_on_a_far_server_outlasts_its_dial() {
    if !may_own_servers() {
        return;
    }
    let [primary, replica] = [(); 2].map(|()| Server::builder().direct().start());
    replica.follow(&primary);
    let relay = Relay::start(primary.address());
    relay.delay_replies(Duration::from_millis(3_000));

    let config = config(1).to_builder();
    let config = config.operation_timeout(Duration::from_millis(5_500));
    let manager = Manager::single(relay.url(), config.build().unwrap()).unwrap();

    let lease = manager.lock("far").try_acquire().await.unwrap();
    assert!(lease.is_valid());
}
