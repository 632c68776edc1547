//! The health of a node, the log and `redlock check` say which protections are in force.

use std::time::Duration;

use redis::cmd;
use redlock_tests::harness::{
    Capabilities, Cluster, HANG_LIMIT, SentinelDeployment, Server, Stopwatch, Warnings,
    may_own_servers, report_not_run, wait_until,
};
use redlock_tokio::Hazard::{Eviction, Failover, Restart};
use redlock_tokio::Protection::{InForce, NotNeeded, Off};
use redlock_tokio::{Config, Hazard, Manager, OffReason, Protection};
use serde_json::Value;
use tokio::time::sleep;

use super::support::{
    Deployment, Kind, as_user, check, connected_manager, count_alarms, has_key,
    primary_and_replica, program, resource, runtime,
};
use crate::support::{Finished, Running, call};

const CACHE: &str = "maxmemory 1gb\nmaxmemory-policy volatile-lru\n";

#[test]
#[ignore = "slow"]
fn health_follows_the_only_replica_behind_a_plain_url() {
    health_follows_the_only_replica(Kind::PlainUrl);
}

#[test]
#[ignore = "slow"]
fn health_follows_the_only_replica_behind_sentinels() {
    health_follows_the_only_replica(Kind::Sentinel);
}

#[test]
#[ignore = "slow"]
fn health_follows_the_only_replica_of_a_shard() {
    health_follows_the_only_replica(Kind::Cluster);
}

fn health_follows_the_only_replica(kind: Kind) {
    if !may_own_servers() {
        return;
    }
    let deployment = Deployment::start(kind);
    let url = deployment.url();

    runtime().block_on(async {
        let manager = connected_manager(&url).await;
        lock_until(&manager, |it| *it == InForce).await;
        assert_eq!(protection(&manager, Restart), InForce);
        assert_eq!(protection(&manager, Eviction), NotNeeded);

        let warnings = Warnings::record();
        let alarms = || count_alarms(&warnings, &manager, deployment.primary());
        deployment.replica().freeze();
        let off = lock_until(&manager, |it| *it != InForce).await;
        let port = deployment.replica().public_port();
        assert!(off.to_string().contains(&format!(":{port} is")), "{off}");
        assert!(manager.health().is_usable());
        check(&url).assert(1, "has no protection against a failover");
        assert_eq!(alarms(), 1);

        deployment.replica().thaw();
        lock_until(&manager, |it| *it == InForce).await;

        deployment.replica().kill();
        let missing = missing(deployment.replica());
        lock_until(&manager, |it| *it == missing).await;

        // The new connections of `verify` have never seen the replica.
        manager.verify(HANG_LIMIT).await.unwrap();
        assert!(matches!(protection(&manager, Failover), Off(_)));
        assert_eq!(alarms(), 2);

        let words = format!(":{port} is not online");
        match &deployment {
            Deployment::PlainUrl(_) => check(&url).assert(0, "backlog and no replica"),
            Deployment::Sentinel(_) => check(&url).assert(1, &words),
            Deployment::Cluster(cluster) => {
                check(&url).assert(1, &words);

                wait_until_replica_has_failed(cluster);
                check(&url).assert(1, &words);

                let new_process = connected_manager(&url).await;
                lock_until(&new_process, |it| matches!(it, Off(_))).await;
            }
        }

        // Cron would send a mail at each run.
        let line = format!("run --resource {} -- true", resource("job"));
        let job = Finished::of(&mut program(&url, &line));
        assert_eq!((job.code, job.stderr.as_str()), (0, ""));
    });
}

/// Waits until `CLUSTER SLOTS` leaves out the dead replica.
fn wait_until_replica_has_failed(cluster: &Cluster) {
    let shards = cluster.shards();
    let set_timeout = |millis| {
        for shard in shards {
            shard.config_set("cluster-node-timeout", millis);
        }
    };

    set_timeout("3000");
    wait_until("the replica has failed", HANG_LIMIT, || {
        shards.iter().all(|shard| {
            let nodes = cmd("CLUSTER").arg("NODES").query(&mut shard.connection());
            nodes.is_ok_and(|it: String| it.contains("slave,fail "))
        })
    });
    set_timeout("60000");
}

#[test]
#[ignore = "slow"]
fn stopped_replica_is_named_once_beside_one_with_the_priority_0() {
    if !may_own_servers() {
        return;
    }
    let deployment = SentinelDeployment::builder().start();
    let [primary, replica] = deployment.servers();
    let read_replica = &deployment.all_servers()[2];
    read_replica.config_set("replica-priority", "0");
    deployment.wait_until_replica_has(read_replica.port(), "slave-priority", Some("0"));

    runtime().block_on(async {
        let manager = connected_manager(&deployment.url()).await;
        lock_until(&manager, |it| *it == InForce).await;

        let warnings = Warnings::record();
        replica.kill();
        lock_until(&manager, |it| *it == missing(replica)).await;

        let checked = check(&deployment.url());
        checked.assert(1, &format!("replica {} is not online", replica.address()));
        assert!(
            !checked.stdout.contains(read_replica.address()),
            "{checked:?}"
        );
        assert_eq!(count_alarms(&warnings, &manager, primary), 1);
    });
}

#[test]
#[ignore = "slow"]
fn log_warns_once_of_a_working_replica_that_sentinels_leave_out() {
    if !may_own_servers() {
        return;
    }
    let deployment = SentinelDeployment::builder().replicas(1).start();
    let [primary, replica] = deployment.servers();

    runtime().block_on(async {
        let manager = connected_manager(&deployment.url()).await;
        lock_until(&manager, |it| *it == InForce).await;

        // Sentinels take a replica that refuses their `PING` for silent.
        let warnings = Warnings::record();
        set_default_user(replica, "-ping");
        lock_until(&manager, |it| matches!(it, Off(_))).await;

        let alarms = || count_alarms(&warnings, &manager, primary);
        wait_until("the log has a warning", HANG_LIMIT, || alarms() > 0);
        assert_eq!(alarms(), 1);
    });
}

#[test]
fn log_warns_each_time_that_wait_is_forbidden() {
    if !may_own_servers() {
        return;
    }
    let [primary, _replica] = primary_and_replica(&Server::builder().direct());
    let warnings = Warnings::record();

    runtime().block_on(async {
        let manager = connected_manager(&primary.url()).await;
        for round in 1..=2 {
            lock_until(&manager, |it| *it == InForce).await;
            set_default_user(&primary, "-wait");
            lock_until(&manager, |it| *it == Off(OffReason::NoWait)).await;
            wait_until("the log has a warning", HANG_LIMIT, || {
                warnings.count(primary.address(), "no replica can confirm") == round
            });

            // A new connection tries the command again.
            set_default_user(&primary, "+wait");
            let mut kill = cmd("CLIENT");
            kill.arg(&["KILL", "TYPE", "normal"]);
            kill.exec(&mut primary.connection()).unwrap();
        }
    });
}

#[test]
#[ignore = "slow"]
fn check_does_not_call_a_node_sound_whose_replica_has_just_frozen() {
    if !may_own_servers() {
        return;
    }
    let [primary, replica] = primary_and_replica(&Server::builder().direct());
    wait_until("the node is sound", HANG_LIMIT, || {
        check(&primary.url()).code == 0
    });

    replica.freeze();
    check(&primary.url()).assert(1, "has no protection against a failover");
}

#[test]
#[ignore = "slow"]
fn job_is_warned_once_when_its_replica_stops_and_later_jobs_are_silent() {
    if !may_own_servers() {
        return;
    }
    let [primary, replica] = primary_and_replica(&Server::builder().direct());
    let line = "run --resource job --ttl 60s --renew 500ms -- sleep 10";

    let mut job = Running::start(&mut program(&primary.url(), line));
    wait_until("the job runs", HANG_LIMIT, || has_key(&replica, "job"));
    let first_expiry = primary.pttl("job");
    let watch = Stopwatch::start();
    wait_until("the job has renewed its lease", HANG_LIMIT, || {
        let passed = i64::try_from(watch.elapsed().as_millis()).unwrap();
        primary.pttl("job") > first_expiry - passed + 300
    });
    replica.kill();

    let finished = job.finish();
    let address = replica.address();
    finished.assert(
        0,
        &format!("no protection against a failover: replica {address} is not"),
    );
    assert_eq!(finished.stderr.lines().count(), 1, "{finished:?}");

    let later = Finished::of(&mut program(&primary.url(), "run --resource job -- true"));
    assert_eq!((later.code, later.stderr.as_str()), (0, ""));
}

#[test]
fn health_names_the_permission_that_a_protection_lacks() {
    if !may_own_servers() {
        return;
    }
    let users = "user all on >secret ~* +@all\n\
        user no-info on >secret ~* +@all -info\n\
        user no-wait on >secret ~* +@all -wait\n";
    let builder = Server::builder().relayed().config(CACHE).config(users);
    let [primary, _replica] = primary_and_replica(&builder);

    let table = [
        ("all", InForce, InForce),
        ("no-info", InForce, Off(OffReason::NoInfo)),
        ("no-wait", Off(OffReason::NoWait), InForce),
    ];
    runtime().block_on(async {
        for (user, failover, eviction) in table {
            let manager = connected_manager(&as_user(user, &primary.relay().url())).await;

            lock_until(&manager, |it| *it == failover).await;
            assert_eq!(protection(&manager, Restart), InForce, "{user}");
            assert_eq!(protection(&manager, Eviction), eviction, "{user}");
        }
    });
}

#[test]
fn lone_server_needs_only_the_restart_guard() {
    if !may_own_servers() {
        return;
    }
    let server = Server::builder().direct().start();

    let report = call(&[server.url()], &["check", "--json"]).succeeded();
    let report: Value = serde_json::from_str(&report).unwrap();
    assert_eq!(
        report["nodes"][0]["protections"].to_string(),
        r#"{"eviction":"not-needed","failover":"not-needed","restart":"in-force"}"#
    );
}

#[test]
fn health_names_the_settings_that_turn_protections_off() {
    if !may_own_servers() {
        return;
    }
    let [primary, _replica] = primary_and_replica(&Server::builder().direct().config(CACHE));
    let settings = || Config::builder().operation_timeout(HANG_LIMIT);

    let table = [
        (settings().restart_guard(Duration::ZERO), Restart),
        (settings().replicas(0), Failover),
        (settings().allow_eviction(true), Eviction),
    ];
    runtime().block_on(async {
        for (settings, hazard) in table {
            let manager = Manager::single(primary.url(), settings.build().unwrap()).unwrap();
            assert_eq!(protection(&manager, hazard), Protection::Unknown);

            manager.probe("lock:health").await.unwrap();
            assert_eq!(protection(&manager, hazard), Off(OffReason::Setting));
        }
    });
}

#[test]
#[ignore = "slow"]
fn restart_gives_one_holder_for_a_user_without_scripts_on_each_server() {
    if !may_own_servers() {
        return;
    }
    let user = "user unscripted on >secret ~* +@all -@scripting\n";
    let server = Server::builder().relayed().config(user).start();
    if !Capabilities::detect(&server).can_extend_without_scripts() {
        return report_not_run("this server renews no lease without scripts");
    }
    let url = as_user("unscripted", &server.relay().url());

    runtime().block_on(async {
        let holder = connected_manager(&url).await;
        assert_eq!(protection(&holder, Restart), InForce);
        let lease = holder.lock(resource("payout")).acquire().await.unwrap();

        server.restart();

        let rival = Manager::single(url.as_str(), Config::default()).unwrap();
        let lock = rival.lock(resource("payout"));
        let _second = lock.acquire_within(HANG_LIMIT).await.unwrap();
        assert!(!lease.is_valid());
    });
}

fn set_default_user(server: &Server, rule: &str) {
    let mut command = cmd("ACL");
    command.arg(&["SETUSER", "default", rule]);
    command.exec(&mut server.connection()).unwrap();
}

fn missing(replica: &Server) -> Protection {
    Off(OffReason::ReplicasMissing(vec![
        replica.public_address().into(),
    ]))
}

fn protection(manager: &Manager, hazard: Hazard) -> Protection {
    let health = manager.health();
    health.nodes()[0].protections().against(hazard).clone()
}

/// Acquires and releases leases until the protection against a failover is as wanted, and returns it.
async fn lock_until(manager: &Manager, is_wanted: impl Fn(&Protection) -> bool) -> Protection {
    let lock = manager.lock(resource("work"));
    let watch = Stopwatch::start();
    loop {
        let lease = lock.acquire_within(HANG_LIMIT).await.unwrap();
        lease.release().await.unwrap();

        let state = protection(manager, Failover);
        if is_wanted(&state) {
            return state;
        }
        assert!(watch.elapsed() < HANG_LIMIT, "it stays {state}");
        sleep(Duration::from_millis(100)).await;
    }
}
