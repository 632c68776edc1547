//! Replies that come after their deadline, because etcd or the client's runtime is late.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use redlock_etcd::EtcdNode;
use redlock_tests::harness::{EtcdCluster, HANG_LIMIT, NarrowLink, Relay, Stopwatch, Warnings};
use redlock_tokio::{Config, Lease, Manager, Renewal, Tokio};
use tokio::task::yield_now;
use tokio::time::{interval, sleep};

use crate::relay::{DENIED, FULL, GrpcRelay, NO_LEADER};
use crate::{eventually, patient, require_password, time_left};

const SECOND: Duration = Duration::from_secs(1);

fn is_long() -> bool {
    std::env::var_os("REDLOCK_LONG").is_some()
}

fn address(servers: &EtcdCluster) -> String {
    servers.urls()[0].replace("http://", "")
}

async fn renewed_lease(manager: &Manager, resource: &str) -> Lease {
    let lock = manager.lock(resource);
    let lock = lock.configure(|it| it.auto_renew(Renewal::ThirdOfTtl));
    lock.acquire_within(HANG_LIMIT).await.unwrap()
}

/// A lease of 30 s behind a relay, on a member that requires a password.
struct Holder {
    servers: EtcdCluster,
    relay: Relay,
    manager: Manager,
    lease: Lease,
}

impl Holder {
    async fn start() -> Self {
        let servers = EtcdCluster::builder().arg("--bcrypt-cost", "4").start(1);
        require_password(&servers);
        let relay = Relay::start(address(&servers));
        let node = EtcdNode::new([relay.address()]).user("locker", "secret");

        let interval = if is_long() { 10 * SECOND } else { SECOND };
        let config = Config::builder().auto_renew(interval).build().unwrap();
        let manager = Manager::single(node, config).unwrap();
        let lease = manager.lock("locks/r").acquire_within(HANG_LIMIT).await;
        Self {
            servers,
            relay,
            manager,
            lease: lease.unwrap(),
        }
    }

    /// Waits until the lease was renewed, and with `REDLOCK_LONG` for five minutes.
    async fn hold(&self) {
        let watch = Stopwatch::start();
        let at_least = if is_long() { 300 * SECOND } else { SECOND };
        let is_renewed = || watch.elapsed() + self.lease.valid_for() > 30 * SECOND;

        loop {
            assert!(self.lease.is_valid(), "lost after {:?}", watch.elapsed());
            if is_renewed() && watch.elapsed() >= at_least {
                return;
            }
            sleep(SECOND / 10).await;
        }
    }
}

#[tokio::test]
async fn lease_is_renewed_although_each_reply_takes_over_2_s() {
    let holder = Holder::start().await;
    let connections = holder.relay.connections();
    let logins = holder.servers.logins();

    // A token is replaced after 2 s of silence. Replies that take just as long race with that
    // timer, and then cause up to one login in 30 s.
    holder.relay.delay_replies(Duration::from_millis(2_500));
    holder.hold().await;

    let connections = holder.relay.connections() - connections;
    let logins = holder.servers.logins() - logins;
    assert!(connections <= 2, "{connections} new connections");
    assert!(logins <= 2, "{logins} logins");
}

#[tokio::test]
async fn lease_is_renewed_on_a_thread_that_yields_every_2_s() {
    let holder = Holder::start().await;
    let connections = holder.relay.connections();
    let logins = holder.servers.logins();
    let warnings = Warnings::record();

    let work = tokio::spawn(async {
        loop {
            std::thread::sleep(2 * SECOND);
            yield_now().await;
        }
    });
    holder.hold().await;
    work.abort();

    let health = holder.manager.health();
    assert_eq!(warnings.outages_of(health.nodes()[0].name()), [""; 0]);
    assert_eq!(holder.relay.connections(), connections);
    assert_eq!(holder.servers.logins(), logins);
}

#[tokio::test]
async fn renewal_that_waits_on_a_dead_connection_gets_a_new_one() {
    let holder = Holder::start().await;
    let connections = holder.relay.connections();

    holder.relay.black_hole_existing();
    let is_replaced = async || holder.relay.connections() > connections;
    eventually("a new connection", is_replaced).await;

    // The keep-alive of HTTP/2 would end the connection 20 s after its last reply.
    assert!(holder.lease.valid_for() > 12 * SECOND);
    holder.hold().await;
}

/// A balancer passes connections to a frozen member until its health check fails.
#[tokio::test]
async fn lease_outlasts_three_new_connections_that_get_no_reply() {
    let holder = Holder::start().await;
    let connections = holder.relay.connections();
    holder.relay.black_hole_new(true);
    holder.relay.black_hole_existing();

    let has_tried = async || holder.relay.connections() >= connections + 3;
    eventually("three new connections", has_tried).await;
    holder.relay.black_hole_new(false);

    holder.hold().await;
}

#[tokio::test]
async fn reply_that_its_caller_has_given_up_keeps_the_connection() {
    let servers = EtcdCluster::start(1);
    let relay = Relay::start(address(&servers));
    let reader = EtcdNode::new([relay.address()]).reader(&Tokio::default());
    let reader = reader.unwrap();
    reader.read("r", HANG_LIMIT).await.unwrap();
    let connections = relay.connections();

    relay.hold_replies(true);
    reader.read("r", 2 * SECOND).await.unwrap_err();
    eventually("etcd replies", async || relay.is_holding()).await;
    relay.hold_replies(false);
    eventually("the reply arrives", async || !relay.is_holding()).await;
    sleep(SECOND / 2).await;

    reader.read("r", HANG_LIMIT).await.unwrap();
    assert_eq!(relay.connections(), connections);
}

#[tokio::test]
async fn acquire_that_has_sent_no_transaction_costs_no_delete() {
    let servers = EtcdCluster::start(1);
    let relay = GrpcRelay::start(&servers).await;
    let manager = Manager::single(relay.node(), patient().build().unwrap()).unwrap();

    relay.refuse("LeaseGrant", DENIED);
    for _ in 0..3 {
        relay.edit_reply("Range", <[u8]>::to_vec);
    }
    relay.refuse("Txn", NO_LEADER);
    relay.refuse("LeaseRevoke", NO_LEADER);
    manager.lock("r").try_acquire().await.unwrap_err();
    manager.close().await;

    // Only the two reads of the acquire and its grant were sent.
    assert_eq!(relay.clear(), 3);
}

#[tokio::test]
async fn acquire_whose_transaction_has_no_reply_leaves_no_key() {
    let servers = EtcdCluster::start(1);
    let relay = GrpcRelay::start(&servers).await;
    let manager = Manager::single(relay.node(), patient().build().unwrap()).unwrap();

    relay.replace_reply("Txn", FULL);
    relay.refuse("LeaseRevoke", DENIED);
    manager.lock("r").try_acquire().await.unwrap_err();
    manager.close().await;

    assert_eq!(relay.clear(), 0);
    assert_eq!(time_left(&servers, "r").await, None);
}

/// 10 managers, or 100 with `REDLOCK_LONG`. Their calls and renewals use about 0.4 of the link,
/// which also delivers the requests that were given up.
#[tokio::test]
async fn fleet_recovers_from_a_stall_and_loses_no_lease() {
    let size: u32 = if is_long() { 100 } else { 10 };
    let servers = EtcdCluster::start(1);
    let link = NarrowLink::start(&address(&servers), u32::MAX);

    // Three addresses, so that late requests are copied as in a real cluster.
    let node = EtcdNode::new(vec![format!("127.0.0.1:{}", link.port()); 3]);
    let mut managers = Vec::new();
    let mut leases = Vec::new();
    for number in 0..size {
        let manager = Manager::single(node.clone(), Config::default()).unwrap();
        leases.push(renewed_lease(&manager, &format!("leader:{number}")).await);
        managers.push(manager);
    }
    link.set_rate(500 * size);

    let in_a_row = Arc::new(AtomicU32::new(0));
    let load = tokio::spawn(call_in_turn(
        managers,
        5 * SECOND / size,
        Arc::clone(&in_a_row),
    ));
    sleep(4 * SECOND).await;
    servers.freeze(0);
    sleep(3 * SECOND).await;
    servers.thaw(0);

    in_a_row.store(0, Ordering::Relaxed);
    let has_recovered = async || in_a_row.load(Ordering::Relaxed) >= size;
    eventually("calls succeed at their first attempt", has_recovered).await;
    let are_renewed = async || leases.iter().all(|it| it.valid_for() > 19 * SECOND);
    eventually("all leases are renewed", are_renewed).await;
    load.abort();
}

/// Acquires and releases a new resource in each period, however long the earlier calls take. Counts
/// the calls in a row that have succeeded within the default timeout.
async fn call_in_turn(managers: Vec<Manager>, period: Duration, in_a_row: Arc<AtomicU32>) {
    let mut ticks = interval(period);

    for (number, manager) in managers.iter().cycle().enumerate() {
        ticks.tick().await;
        let lock = manager.lock(format!("orders:{number}"));
        let in_a_row = Arc::clone(&in_a_row);

        tokio::spawn(async move {
            let watch = Stopwatch::start();
            let lease = lock.acquire().await;
            if lease.is_ok() && watch.elapsed() < 2 * SECOND {
                in_a_row.fetch_add(1, Ordering::Relaxed);
            } else {
                in_a_row.store(0, Ordering::Relaxed);
            }
        });
    }
}

#[tokio::test]
async fn silent_cluster_gets_one_probe_for_many_acquires_and_stays_down() {
    let servers = EtcdCluster::start(1);
    let relay = GrpcRelay::start(&servers).await;
    let node = EtcdNode::new([relay.address()]);
    let manager = Manager::single(node, patient().build().unwrap()).unwrap();
    manager.holder("r").await.unwrap();
    let fail = async |number: u32| {
        let lock = manager.lock(format!("r:{number}"));
        let lock = lock.configure(|it| it.operation_timeout(2 * SECOND));
        lock.try_acquire().await.unwrap_err();
    };

    let held = [(); 100].map(|()| relay.hold_request("Range"));
    fail(0).await;
    sleep(SECOND / 10).await;
    join_all((1..=8).map(fail)).await;
    sleep(SECOND / 10).await;

    // Each acquire that is sent has two reads.
    let reads = held.len() - relay.clear();
    assert!(reads <= 6, "{reads} reads");
    assert!(!manager.health().is_usable());

    let lease = manager.lock("r").try_acquire().await.unwrap();
    assert!(lease.is_valid());
}
