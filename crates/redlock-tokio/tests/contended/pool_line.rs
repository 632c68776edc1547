//! The line of a pool of `lock_any` on real servers. Its shares and its times are checked in
//! simulated time, and in the bench.

use std::assert_matches;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use redlock_tests::harness::{
    Cluster, HANG_LIMIT, SentinelDeployment, Server, may_own_servers, own_servers, wait_until,
};
use redlock_tokio::{AnyLock, Config, ConfigBuilder, Error, Lease, Manager};
use tokio::runtime::Runtime;
use tokio::task::JoinHandle;
use tokio::time::timeout;

pub(crate) fn slots() -> Vec<String> {
    (0..10).map(|slot| format!("lock:slot:{slot}")).collect()
}

pub(crate) fn patient() -> ConfigBuilder {
    Config::builder()
        .ttl(10 * HANG_LIMIT)
        .operation_timeout(HANG_LIMIT)
}

pub(crate) fn manager(urls: &[String], config: ConfigBuilder) -> Manager {
    let config = config.build().unwrap();
    match urls {
        [url] => Manager::single(url, config).unwrap(),
        _ => Manager::redlock(urls, config).unwrap(),
    }
}

/// Acquires all resources of the pool.
pub(crate) async fn fill(manager: &Manager) -> Vec<Lease> {
    let acquire = async |slot: String| manager.lock(slot).acquire_within(HANG_LIMIT).await.unwrap();
    join_all(slots().into_iter().map(acquire)).await
}

/// Returns the keys of the places in the pool's line.
pub(crate) fn places(servers: &[Server]) -> Vec<String> {
    let places = |server: &Server| server.keys_matching("lock:slot:0:redlock-line:*[0-9]");
    servers.iter().flat_map(places).collect()
}

/// Starts a caller whose list of the resources begins at `first`.
fn start_waiter(manager: &Manager, first: usize) -> JoinHandle<Result<Lease, Error>> {
    let mut slots = slots();
    slots.rotate_left(first);
    let any = manager.lock_any(slots);
    tokio::spawn(async move { any.acquire_within(10 * HANG_LIMIT).await })
}

async fn served(waiter: JoinHandle<Result<Lease, Error>>) -> Lease {
    let joined = timeout(HANG_LIMIT, waiter).await.expect("it is served");
    joined.unwrap().unwrap()
}

/// Lets four managers come one after the other, and gives each release to the next of them.
async fn serve_in_order(urls: &[String], primaries: &[Server]) {
    let mut held = fill(&manager(urls, patient())).await;

    let mut waiters = Vec::new();
    for number in 0..4 {
        // After a `retry_delay`, a free resource is not left to the first in line.
        let manager = manager(urls, patient().retry_delay(10 * HANG_LIMIT));
        waiters.push(start_waiter(&manager, number));
        wait_until("it has a place", HANG_LIMIT, || {
            places(primaries).len() == number + 1
        });
    }

    let mut leases = Vec::new();
    for waiter in waiters {
        held.pop().unwrap().release().await.unwrap();
        leases.push(served(waiter).await);
    }

    drop((held, leases));
    wait_until("no key is left", HANG_LIMIT, || {
        primaries.iter().all(|server| server.keys().is_empty())
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn managers_are_served_in_order_on_one_node_and_on_three() {
    for count in [1, 3] {
        let Some(servers) = own_servers(count) else {
            return;
        };
        let urls = Vec::from_iter(servers.iter().map(|server| server.url()));
        serve_in_order(&urls, &servers).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn managers_are_served_in_order_on_a_cluster() {
    if may_own_servers() {
        let cluster = Cluster::start();
        serve_in_order(&[cluster.url()], cluster.shards()).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn managers_are_served_in_order_with_sentinel() {
    if may_own_servers() {
        let deployment = SentinelDeployment::start();
        let primary = &deployment.servers()[deployment.primary()];
        serve_in_order(&[deployment.url()], std::slice::from_ref(primary)).await;
    }
}

fn server_for_user(permissions: &str) -> (Server, [String; 1]) {
    let user = format!("user locker on >secret {permissions}\n");
    let server = Server::builder().direct().config(&user).start();
    let url = format!("redis://locker:secret@{}", server.address());
    (server, [url])
}

#[tokio::test(flavor = "multi_thread")]
async fn permission_for_the_lines_of_the_resources_covers_that_of_the_pool() {
    if may_own_servers() {
        let (server, urls) = server_for_user("~lock:slot:? ~lock:slot:?:redlock-line:* +@all");
        serve_in_order(&urls, &[server]).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn managers_without_the_permissions_for_a_line_are_served() {
    if !may_own_servers() {
        return;
    }
    for permissions in ["~lock:slot:? +@all", "~lock:* +@all -client"] {
        let (server, urls) = server_for_user(permissions);
        let held = fill(&manager(&urls, patient())).await;
        let waiters = [0, 1, 2].map(|first| start_waiter(&manager(&urls, patient()), first));

        wait_until("a command is denied", HANG_LIMIT, || {
            let log = redis::cmd("ACL").arg("LOG").query(&mut server.connection());
            log.is_ok_and(|log: Vec<redis::Value>| !log.is_empty())
        });
        drop(held);
        join_all(waiters.map(served)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn managers_are_served_after_the_line_is_lost() {
    let faults: [fn(&Server); 3] = [Server::kill, Server::freeze, |server| {
        for key in server.keys_matching("*:redlock-line:*") {
            server.del(&key);
        }
    }];

    for fault in faults {
        let Some(servers) = own_servers(3) else {
            return;
        };
        let urls = Vec::from_iter(servers.iter().map(|server| server.url()));
        let mut held = fill(&manager(&urls, patient())).await;
        wait_until("each node has each key", HANG_LIMIT, || {
            servers.iter().all(|server| server.keys().len() == 10)
        });

        // An attempt that a frozen node leaves undecided lasts for an operation timeout.
        let config = patient().operation_timeout(Duration::from_secs(2));
        let waiters = [0, 1, 2].map(|first| start_waiter(&manager(&urls, config.clone()), first));
        wait_until("all have a place", HANG_LIMIT, || {
            places(&servers).len() >= 3
        });
        let has_line = |server: &&Server| !places(std::slice::from_ref(server)).is_empty();
        fault(servers.iter().find(has_line).unwrap());

        // The waiters pass one resource on.
        drop(held.pop());
        join_all(waiters.map(async |waiter| drop(served(waiter).await))).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn place_is_given_up_after_a_cancellation_and_by_close() {
    let Some(servers) = own_servers(1) else {
        return;
    };
    let urls = [servers[0].url()];
    let _held = fill(&manager(&urls, patient())).await;
    let manager = manager(&urls, patient());
    let line_keys = || servers[0].keys_matching("*:redlock-line:*");

    let waiter = start_waiter(&manager, 0);
    wait_until("it has a place", HANG_LIMIT, || places(&servers).len() == 1);
    waiter.abort();
    wait_until("the line is gone", HANG_LIMIT, || line_keys().is_empty());

    let waiter = start_waiter(&manager, 0);
    wait_until("it has a place", HANG_LIMIT, || places(&servers).len() == 1);
    manager.close().await;
    assert_eq!(line_keys(), [""; 0]);
    assert_matches!(waiter.await.unwrap(), Err(Error::Closed));
}

/// Calls `wait` with a runtime of one thread, and a pool whose resources are all taken. Frees one
/// of them when the caller has a place that lasts for over 10 s, as after its first renewal.
fn with_lasting_place(servers: &[Server], wait: impl FnOnce(Runtime, AnyLock)) {
    let server = &servers[0];
    for slot in slots() {
        server.set(&slot, "another client");
    }

    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = runtime.enable_all().build().unwrap();
    let any = manager(&[server.url()], patient()).lock_any(slots());

    let is_renewed = |place: &String| server.pttl(place) > 10_000;
    std::thread::scope(|scope| {
        scope.spawn(|| {
            wait_until("the place is renewed", HANG_LIMIT, || {
                places(servers).iter().any(is_renewed)
            });
            server.del("lock:slot:3");
        });
        wait(runtime, any);
    });
}

fn await_empty_line(servers: &[Server]) {
    wait_until("the place is gone", Duration::from_secs(8), || {
        places(servers).is_empty()
    });
}

#[test]
fn place_is_given_up_before_the_runtime_of_its_caller_goes_idle() {
    let Some(servers) = own_servers(1) else {
        return;
    };

    with_lasting_place(&servers, |runtime, any| {
        let _lease = runtime.block_on(any.acquire_within(HANG_LIMIT)).unwrap();
        await_empty_line(&servers);
    });
}

#[test]
fn place_is_given_up_before_a_task_blocks_its_runtime() {
    let Some(servers) = own_servers(1) else {
        return;
    };
    let servers = Arc::new(servers);

    with_lasting_place(&servers, |runtime, any| {
        let servers = Arc::clone(&servers);
        let task = runtime.spawn(async move {
            let _lease = any.acquire_within(HANG_LIMIT).await.unwrap();
            await_empty_line(&servers);
        });
        runtime.block_on(task).unwrap();
    });
}

#[test]
#[ignore = "slow"]
fn close_does_not_wait_for_the_place_of_an_idle_runtime() {
    let Some(servers) = own_servers(1) else {
        return;
    };
    let server = &servers[0];
    for slot in slots() {
        server.set(&slot, "another client");
    }

    let [idle, closing] = [(); 2].map(|()| {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        runtime.enable_all().build().unwrap()
    });
    let manager = manager(&[server.url()], patient().operation_timeout(2 * HANG_LIMIT));
    idle.block_on(async {
        let waiter = start_waiter(&manager, 0);
        while places(&servers).is_empty() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        waiter.abort();
    });

    let closed = closing.block_on(async { timeout(HANG_LIMIT, manager.close()).await });
    assert!(closed.is_ok());
    wait_until("the line has expired", HANG_LIMIT, || {
        server.keys_matching("*:redlock-line:*").is_empty()
    });
}
