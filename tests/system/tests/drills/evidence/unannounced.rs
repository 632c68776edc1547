//! Leases go on beside a replica with `replica-announced no`, which the sentinels do not list.

use redlock_tests::harness::{HANG_LIMIT, may_own_servers, unique};
use redlock_tokio::Manager;

use super::{deployment_with_short_down_after, runtime};
use crate::form::config;

#[test]
fn unannounced_replica_is_dead_beside_a_dead_sentinel() {
    if !may_own_servers() {
        return;
    }
    let servers = deployment_with_short_down_after().start();
    let replica = &servers.all_servers()[2];
    replica.config_set("replica-announced", "no");
    servers.wait_until_replica_has(replica.port(), "port", None);
    replica.kill();

    let runtime = runtime();
    let connect = || Manager::single(servers.url(), config().build().unwrap()).unwrap();
    let running = connect();
    let lock = running.lock("held");
    let held = runtime.block_on(lock.acquire_within(HANG_LIMIT)).unwrap();

    servers.sentinels()[2].kill();

    for manager in [&connect(), &running] {
        let lock = manager.lock(unique("new"));
        let lease = runtime.block_on(lock.acquire_within(HANG_LIMIT)).unwrap();
        runtime.block_on(lease.release()).unwrap();
    }

    let ttl = running.config().ttl().as_duration();
    runtime.block_on(held.extend(ttl)).unwrap();
    runtime.block_on(held.release()).unwrap();
}
