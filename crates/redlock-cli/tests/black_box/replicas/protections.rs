//! The health of a node, the log and `redlock check` say which protections are in force.

use std::time::Duration;

use redlock_tests::harness::{
    Capabilities, HANG_LIMIT, Server, Stopwatch, may_own_servers, report_not_run, wait_until,
};
use redlock_tokio::Hazard::{Eviction, Failover, Restart};
use redlock_tokio::Protection::{InForce, NotNeeded, Off};
use redlock_tokio::{Config, Hazard, Manager, OffReason, Protection};
use serde_json::Value;
use tokio::time::sleep;

use super::support::{
    Deployment, Kind, as_user, connected_manager, has_key, primary_and_replica, program, resource,
    runtime,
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

        deployment.replica().freeze();
        let off = lock_until(&manager, |it| *it != InForce).await;
        let port = deployment.replica().public_port();
        assert!(off.to_string().contains(&format!(":{port} is")), "{off}");
        assert!(manager.health().is_usable());
        check(&url).assert(1, "has no protection against a failover");

        deployment.replica().thaw();
        lock_until(&manager, |it| *it == InForce).await;

        deployment.replica().kill();
        lock_until(&manager, |it| *it == Off(OffReason::NoReplica)).await;
        check(&url).assert(1, "has had a replica, and none is online");

        // Cron would send a mail at each run.
        let line = format!("run --resource {} -- true", resource("job"));
        let job = Finished::of(&mut program(&url, &line));
        assert_eq!((job.code, job.stderr.as_str()), (0, ""));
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
    finished.assert(0, "no protection against a failover: the server has had a");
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

/// Runs `redlock check` with a ttl that outlasts a failover.
fn check(url: &str) -> Finished {
    call(&[url.to_owned()], &["check", "--ttl", "2m"])
}
