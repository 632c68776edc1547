//! One crash costs no lease.

use std::thread;

use redis::cmd;
use redlock_tests::harness::{HANG_LIMIT, Server, may_own_servers, wait_until};
use redlock_tokio::{Config, Lease, Manager};
use tokio::time::sleep;

use super::support::{
    cluster, connected_manager, has_key, primary_of, program, resource, runtime, seconds,
};
use crate::support::{Running, ms, urls};

#[test]
#[ignore = "slow"]
fn leases_with_a_shared_counter_replace_the_keys_of_their_predecessors() {
    if !may_own_servers() {
        return;
    }
    let server = Server::builder().direct().start();

    runtime().block_on(async {
        let manager = connected_manager(&server.url()).await;
        let lock = |number: u8| manager.lock(number.to_string()).shared_fencing("fence");

        let mut leases = Vec::new();
        for number in 0..6 {
            leases.push(lock(number).acquire().await.unwrap());
        }
        cmd("SAVE").exec(&mut server.connection()).unwrap();

        sleep(seconds(3)).await;
        for (number, lease) in (0..).zip(std::mem::take(&mut leases)) {
            lease.release().await.unwrap();
            leases.push(lock(number).acquire().await.unwrap());
        }

        // Another process with a later token is the first to restore its lease.
        let latest = leases[5].fencing_token().unwrap().get();
        server.kill();
        server.restart();
        server.set("fence", &(latest + 1).to_string());

        sleep(seconds(3)).await;
        for lease in leases {
            lease.release().await.unwrap();
        }
    });
}

#[test]
#[ignore = "slow"]
fn jobs_of_a_fenced_semaphore_replace_the_keys_of_their_predecessors() {
    if !may_own_servers() {
        return;
    }
    let server = Server::builder().direct().start();
    let start_jobs = |command: &str| {
        let slots = "--any --resource slot:0 --resource slot:1 --resource slot:2";
        let line = format!("run {slots} --fence fence --wait 60s -- {command}");
        let jobs = [(); 3].map(|()| Running::start(&mut program(&server.url(), &line)));

        wait_until("all slots are taken", HANG_LIMIT, || {
            (0..3).all(|slot| server.get(&format!("slot:{slot}")).is_some())
        });
        jobs
    };

    let earlier = start_jobs("sleep 4");
    cmd("SAVE").exec(&mut server.connection()).unwrap();
    for mut job in earlier {
        job.finish().succeeded();
    }

    let jobs = start_jobs("sleep 6");
    let latest: u64 = server.get("fence").unwrap().parse().unwrap();
    thread::sleep(seconds(1));

    // A job with a later token is the first to restore its lease.
    server.kill();
    server.restart();
    server.set("fence", &(latest + 1).to_string());

    for mut job in jobs {
        job.finish().succeeded();
    }
}

#[test]
#[ignore = "slow"]
fn lease_that_a_node_has_refused_outlasts_the_crash_of_another() {
    if !may_own_servers() {
        return;
    }
    let servers = [(); 3].map(|()| Server::start());
    let loser = "0".repeat(40);
    servers[0].set_px("job", &loser, HANG_LIMIT);

    runtime().block_on(async {
        let manager = Manager::redlock(urls(&servers), Config::default()).unwrap();
        let lease = manager
            .lock("job")
            .acquire_within(HANG_LIMIT)
            .await
            .unwrap();
        wait_until("the node refuses", HANG_LIMIT, || {
            servers[0].command_calls("set") >= 2
        });
        servers[0].del("job");

        let took = wait_until("the repair", HANG_LIMIT, || has_key(&servers[0], "job"));
        assert!(
            took < seconds(5),
            "the first renewal is due after 10 s: {took:?}"
        );

        // The node counts once the others have granted the renewal.
        wait_until("the renewal", HANG_LIMIT, || manager.stats().renewed > 0);
        servers[1].kill();
        lease.extend(seconds(30)).await.unwrap();
    });
}

#[test]
#[ignore = "slow"]
fn extension_right_after_the_grant_and_a_crash_keeps_the_lease() {
    if !may_own_servers() {
        return;
    }
    let server = Server::builder().direct().start();

    runtime().block_on(async {
        let manager = connected_manager(&server.url()).await;
        let lease = manager.lock("job").acquire().await.unwrap();
        server.kill();
        server.restart();

        lease.extend(seconds(30)).await.unwrap();
        assert!(has_key(&server, "job"));
    });
}

/// A lease renews its watch at the age of 5.5 s.
#[test]
#[ignore = "slow"]
fn serial_crash_in_a_cluster_costs_no_lease_of_any_age() {
    if !may_own_servers() {
        return;
    }
    let cluster = cluster(1, "");

    runtime().block_on(async {
        let manager = connected_manager(&cluster.url()).await;
        let mut leases = Vec::new();
        let aging = async {
            loop {
                let lock = manager.lock(resource(&leases.len().to_string()));
                leases.push(lock.acquire().await.unwrap());
                sleep(ms(5)).await;
            }
        };
        tokio::time::timeout(seconds(6), aging).await.unwrap_err();

        let primary = primary_of(&cluster);
        primary.kill();
        primary.restart();
        sleep(seconds(5)).await;

        let lost = leases.iter().filter(|it| !it.is_valid());
        assert_eq!(lost.map(Lease::resource).collect::<Vec<_>>(), [""; 0]);
    });
}
