//! One manager on several runtimes, with one server and with a cluster.

use std::thread;

use redlock_tests::harness::{Cluster, HANG_LIMIT, Server, may_own_servers};
use redlock_tokio::{Config, Manager};
use tokio::runtime::{Builder, Runtime};

fn runtime() -> Runtime {
    Builder::new_current_thread().enable_all().build().unwrap()
}

fn with_each_deployment(test: impl Fn(&Manager)) {
    if !may_own_servers() {
        return;
    }
    let (server, cluster) = (Server::start(), Cluster::start());
    for url in [server.url(), cluster.url()] {
        let config = Config::builder()
            .ttl(3 * HANG_LIMIT)
            .operation_timeout(HANG_LIMIT / 2);
        let manager = Manager::single(url, config.build().unwrap()).unwrap();
        test(&manager);
        runtime().block_on(manager.close());
    }
    assert_eq!(
        cluster
            .shards()
            .iter()
            .chain([&server])
            .flat_map(Server::keys)
            .collect::<Vec<_>>(),
        [""; 0]
    );
}

async fn cycle(manager: &Manager, resource: String) {
    manager
        .lock(resource)
        .try_acquire()
        .await
        .unwrap()
        .release()
        .await
        .unwrap();
}

#[test]
#[ignore = "slow"]
fn end_of_a_runtime_costs_the_others_no_request() {
    with_each_deployment(|manager| {
        let work = |thread| {
            (0..50).for_each(|it| runtime().block_on(cycle(manager, format!("{thread}:{it}"))));
        };
        thread::scope(|scope| (0..4).for_each(|thread| _ = scope.spawn(move || work(thread))));
    });
}

#[test]
#[ignore = "slow"]
fn runtime_that_is_not_driven_holds_up_no_other() {
    with_each_deployment(|manager| {
        let idle = runtime();
        idle.block_on(cycle(manager, "a".to_owned()));
        runtime().block_on(cycle(manager, "a".to_owned()));
    });
}

#[test]
#[ignore = "slow"]
fn close_releases_the_leases_of_a_stopped_runtime() {
    with_each_deployment(|manager| {
        let worker = runtime();
        let acquire = |name| worker.block_on(manager.lock(name).acquire()).unwrap();
        let [dropped, forgotten] = ["a", "b"].map(acquire);

        drop((worker, dropped));
        std::mem::forget(forgotten);
    });
}

#[test]
#[ignore = "slow"]
fn lease_that_is_dropped_in_a_short_runtime_is_released_by_its_own() {
    with_each_deployment(|manager| {
        let main = runtime();
        let lease = main.block_on(manager.lock("a").acquire()).unwrap();
        runtime().block_on(async move { drop(lease) });

        main.block_on(cycle(manager, "a".to_owned()));
    });
}
