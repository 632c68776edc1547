//! The calls of a queue wait through the manual's steps for a planned failover with Sentinel.

use std::thread;

use futures_util::future::join_all;
use redis::cmd;
use redlock_tests::harness::{HANG_LIMIT, SentinelDeployment, Server, may_own_servers};
use redlock_tests::manual::steps;
use redlock_tokio::claims::Claims;
use tokio::time::sleep;

use super::support::{manager, resource, runtime};
use crate::support::ms;

#[test]
#[ignore = "slow"]
fn no_call_of_a_queue_fails_in_a_planned_failover() {
    if !may_own_servers() {
        return;
    }
    let builder = SentinelDeployment::builder().with_default_timeouts();
    let deployment = builder.replicas(1).start();

    let runtime = runtime();
    let queue = Claims::new(&manager(&deployment.url()), resource("queue")).unwrap();
    let idle = Claims::new(&manager(&deployment.url()), resource("idle")).unwrap();
    runtime.block_on(async {
        queue.add("first", "").await.unwrap();
        idle.try_claim().await.unwrap();
    });

    let calls = (0..CALLS).map(async |number| {
        sleep(number * ms(20)).await;
        let id = number.to_string();

        let (added, claimed) = tokio::join!(queue.add(&id, ""), idle.try_claim());
        added.unwrap();
        assert!(claimed.unwrap().is_none());
    });

    thread::scope(|scope| {
        scope.spawn(|| fail_over(&deployment));
        runtime.block_on(join_all(calls));
    });

    runtime.block_on(async {
        for _ in 0..=CALLS {
            let claim = queue.claim_within(HANG_LIMIT).await.unwrap();
            claim.expect("an item").complete().await.unwrap();
        }
    });
}

const CALLS: u32 = 150;

fn fail_over(deployment: &SentinelDeployment) {
    let [pause, fail_over, demote, save, unpause] = steps("A planned failover with Sentinel");
    let old = &deployment.servers()[0];
    thread::sleep(ms(300));

    send(old, pause);
    send(
        deployment.sentinel(),
        &fail_over.replace("NAME", "mymaster"),
    );

    let new = &deployment.all_servers()[deployment.wait_for_another_primary(0)];
    let address = new.address().replace(':', " ");
    send(old, &demote.replace("NEW_HOST NEW_PORT", &address));
    send(old, save);
    send(old, unpause);
}

fn send(server: &Server, line: &str) {
    let (name, arguments) = line.split_once(' ').unwrap();
    let arguments: Vec<_> = arguments.split(' ').collect();
    let sent = cmd(name).arg(arguments).exec(&mut server.connection());
    sent.unwrap();
}
