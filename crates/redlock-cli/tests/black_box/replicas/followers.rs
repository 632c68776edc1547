//! A follower that cannot be promoted holds up no call, and a busy replica no more than a frozen one.

use std::thread;
use std::time::Duration;

use redis::cmd;
use redlock_tests::harness::{
    HANG_LIMIT, SentinelDeployment, Server, ServerBuilder, may_own_servers, wait_until,
};
use redlock_tokio::Manager;
use tokio::time::sleep;

use super::support::{
    cluster, connected_manager, has_key, manager, primary_of, promised, resource, runtime, seconds,
    timed,
};
use crate::support::ms;

#[test]
#[ignore = "slow"]
fn replica_of_a_cluster_that_runs_a_script_is_ruled_out_like_a_frozen_one() {
    if !may_own_servers() {
        return;
    }
    let cluster = cluster(2, "lua-time-limit 100");
    let busy = &cluster.replicas()[0];

    runtime().block_on(async {
        let lock = connected_manager(&cluster.url())
            .await
            .lock(resource("job"));

        let mut connection = busy.connection();
        let script = cmd("EVAL").arg("while true do end").arg(0).to_owned();
        thread::spawn(move || script.exec(&mut connection));
        wait_until("the replica is busy", HANG_LIMIT, || {
            let reply = cmd("PING").exec(&mut busy.connection());
            reply.is_err_and(|it| it.code() == Some("BUSY"))
        });

        let (lease, took) = timed(lock.try_acquire()).await;
        busy.kill();
        let _lease = lease.unwrap();
        assert!(took <= promised(seconds(3)), "{took:?}");
    });
}

#[test]
#[ignore = "slow"]
fn follower_that_is_no_member_of_the_cluster_holds_up_no_call() {
    if !may_own_servers() {
        return;
    }
    let cluster = cluster(1, "");
    let primary = primary_of(&cluster);

    runtime().block_on(async {
        let running = connected_manager(&cluster.url()).await;

        let copy = Server::builder().relayed().start();
        copy.follow(primary);
        primary.wait_for_confirmation(2);
        primary.delay_replica(&copy, DISTANCE);

        // The running manager lists the replicas again after 8 s.
        sleep(seconds(8)).await;
        for manager in [running, manager(&cluster.url())] {
            assert_calls_are_quick(&manager, &cluster.replicas()[0]).await;
        }
    });
}

#[test]
#[ignore = "slow"]
fn distant_standby_holds_up_no_call_after_the_replica_was_late_once() {
    if !may_own_servers() {
        return;
    }
    let builder = SentinelDeployment::builder().replicas(2);
    let deployment = builder.servers(ServerBuilder::relayed).start();
    let [primary, near, standby] = deployment.all_servers() else {
        panic!("two replicas");
    };
    standby.config_set("replica-priority", "0");
    deployment.wait_until_replica_has(standby.public_port(), "slave-priority", Some("0"));
    primary.delay_replica(standby, DISTANCE);

    runtime().block_on(async {
        let manager = connected_manager(&deployment.url()).await;
        let lock = manager.lock(resource("late"));

        // The standby confirms first.
        primary.delay_replica(near, DISTANCE + ms(30));
        for _ in 0..5 {
            lock.acquire().await.unwrap().release().await.unwrap();
        }
        primary.delay_replica(near, Duration::ZERO);

        assert_calls_are_quick(&manager, near).await;
    });
}

/// Requires that the replica confirms each lease, and that most calls wait for no distant follower.
async fn assert_calls_are_quick(manager: &Manager, replica: &Server) {
    let mut times = Vec::new();
    for number in 0..40 {
        let name = resource(&format!("quick-{number}"));
        let (lease, took) = timed(manager.lock(&*name).acquire()).await;

        let lease = lease.unwrap();
        assert!(has_key(replica, &name), "{name} is not confirmed");
        lease.release().await.unwrap();
        times.push(took);
    }

    times.sort();
    assert!(times[times.len() / 2] < DISTANCE, "{times:.0?}");
}

/// It is within the 200 ms of one `WAIT`.
const DISTANCE: Duration = ms(120);
