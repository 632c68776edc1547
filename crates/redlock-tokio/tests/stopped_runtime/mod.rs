//! A runtime stops before its manager is closed, as those of actix-web's workers do.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::future::pending;
use std::pin::pin;
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use redlock_tests::harness::{HANG_LIMIT, Server, may_own_servers, wait_until};
use redlock_tokio::{
    AioConnection, Config, IntoNode, Lease, LossReason, Manager, MemoryServer, Node, Tokio,
};
use tokio::runtime::{Builder, Runtime};

#[test]
fn owned_lease_keeps_its_key_until_it_is_released_or_the_manager_is_closed() {
    with_server(|server| {
        let manager = manager(server.url());
        let (main, worker) = (runtime(), runtime());
        let mut leases = acquire(&worker, &manager);
        drop(worker);

        for lease in &leases {
            assert_eq!(lease.check().unwrap_err().reason, LossReason::Closed);
            let second = main.block_on(manager.lock(lease.resource()).try_acquire());
            assert!(second.is_err());
        }
        assert_eq!(server.keys().len(), LEASES);

        main.block_on(async {
            let lease = leases.pop().unwrap();
            let lock = manager.lock(lease.resource());
            lease.release().await.unwrap_err();
            drop(lock.acquire_within(HANG_LIMIT).await.unwrap());
            manager.close().await;
        });
        assert_eq!(server.keys(), [""; 0]);
        assert_eq!(manager.stats().not_released, 0);
    });
}

#[test]
fn leases_of_tasks_and_threads_are_released_without_close() {
    redlock_tests::needs!(LastCommands);
    with_server(|server| {
        let manager = manager(server.url());
        let main = Runtime::new().unwrap();
        let mut leases = acquire(&main, &manager);

        let of_thread = leases.pop().unwrap();
        let (begin, begun) = mpsc::channel();
        main.spawn_blocking(move || {
            begin.send(()).unwrap();
            wait_until("the runtime stops", HANG_LIMIT, || !of_thread.is_valid());
        });
        begun.recv().unwrap();

        let outliving = leases.pop();
        hold_in_tasks(&main, leases);
        drop((manager, main, outliving));
        wait_until("no key is left", HANG_LIMIT, || server.keys().is_empty());
    });
}

#[test]
#[ignore = "slow"]
fn close_releases_dropped_leases_after_the_stop_and_during_it() {
    with_server(|server| {
        for round in 0..20 {
            let manager = manager(client_node(server));
            let (main, worker) = (runtime(), runtime());
            let mut leases = acquire(&worker, &manager);
            // The releases of these are under way at the stop.
            worker.block_on(async { leases.truncate(LEASES / 2) });
            hold_in_tasks(&worker, leases);

            let stop = thread::spawn(move || drop(worker));
            if round == 0 {
                stop.join().unwrap();
            }
            main.block_on(manager.close());
            assert_eq!(server.keys(), [""; 0], "round {round}");
            assert_eq!(manager.stats().not_released, 0);
        }
    });
}

#[test]
fn close_releases_dropped_leases_in_memory() {
    let server = MemoryServer::new(Tokio::default());
    let manager = manager(&server);
    let worker = runtime();
    hold_in_tasks(&worker, acquire(&worker, &manager));
    drop(worker);

    runtime().block_on(manager.close());
    assert!((0..LEASES).all(|number| server.get(&number.to_string()).is_none()));
}

#[test]
fn close_keeps_the_rest_of_hold_at_least() {
    with_server(|server| {
        let manager = manager(client_node(server));
        let worker = runtime();
        let lock = manager.lock("a").hold_at_least(HANG_LIMIT);
        let lease = worker.block_on(lock.acquire()).unwrap();
        drop((worker, lease));

        runtime().block_on(manager.close());
        let time_left = Duration::from_millis(server.pttl("a").try_into().unwrap());
        assert!(time_left < 2 * HANG_LIMIT, "{time_left:?}");
    });
}

#[test]
fn close_counts_once_what_it_cannot_release() {
    with_server(|server| {
        let manager = manager(server.url());
        let worker = runtime();
        let mut leases = acquire(&worker, &manager);
        server.kill();
        let _owned = leases.pop();
        hold_in_tasks(&worker, leases);
        drop(worker);

        for _ in 0..2 {
            runtime().block_on(manager.close());
            assert_eq!(manager.stats().not_released, LEASES as u64);
        }
    });
}

#[test]
fn release_under_way_ends_with_its_runtime() {
    with_server(|server| {
        let manager = manager(server.url());
        let worker = runtime();
        let lease = worker.block_on(manager.lock("a").acquire()).unwrap();
        let mut release = Box::pin(lease.release());
        server.freeze();
        worker.block_on(async { assert!(futures_util::poll!(&mut release).is_pending()) });
        drop(worker);

        runtime().block_on(release).unwrap_err();
        assert_eq!(manager.stats().running, 0);
        server.thaw();
    });
}

#[test]
fn lease_of_an_idle_runtime_is_released_by_a_drop_in_a_running_one() {
    with_server(|server| {
        for manager in [manager(server.url()), manager(client_node(server))] {
            let idle = runtime();
            let leases = acquire(&idle, &manager);

            let running = Runtime::new().unwrap();
            running.block_on(async move { drop(leases) });
            wait_until("no key is left", HANG_LIMIT, || server.keys().is_empty());
        }
    });
}

#[test]
fn lease_that_is_dropped_in_a_short_runtime_is_released_by_its_own() {
    with_server(|server| {
        for manager in [manager(server.url()), manager(client_node(server))] {
            let main = Runtime::new().unwrap();
            drop_in_short_runtime(acquire(&main, &manager));
            wait_until("no key is left", HANG_LIMIT, || server.keys().is_empty());

            main.block_on(manager.close());
            assert_eq!(manager.stats().not_released, 0);
        }
    });
}

#[test]
fn manager_is_not_refused_by_a_lease_that_a_short_runtime_has_dropped() {
    with_server(|server| {
        for main in [runtime(), Runtime::new().unwrap()] {
            let manager = manager(server.url());
            let lock = manager.lock("a");
            for _ in 0..10 {
                drop_in_short_runtime(main.block_on(lock.try_acquire()).unwrap());
            }
            main.block_on(manager.close());
        }
    });
}

#[test]
fn third_runtime_does_not_wait_for_the_idle_runtime_of_a_dropped_lease() {
    with_server(|server| {
        for manager in [manager(server.url()), manager(client_node(server))] {
            let (idle, lock) = (runtime(), manager.lock("a"));
            let lease = idle.block_on(lock.try_acquire()).unwrap();
            drop_in_short_runtime(lease);

            runtime().block_on(async {
                // This is shorter than the operation timeout, after which the wait would end.
                let acquired = tokio::time::timeout(HANG_LIMIT / 2, lock.try_acquire()).await;
                acquired.unwrap().unwrap().release().await.unwrap();
            });
        }
    });
}

#[test]
fn lease_is_released_by_its_own_runtime_if_a_third_one_stops_too() {
    with_server(|server| {
        let manager = manager(server.url());
        let (own, lock) = (runtime(), manager.lock("a"));
        drop_in_short_runtime(own.block_on(lock.try_acquire()).unwrap());

        runtime().block_on(async {
            let acquire = pin!(lock.try_acquire());
            assert!(futures_util::poll!(acquire).is_pending());
        });

        wait_until("no key is left", HANG_LIMIT, || {
            own.block_on(tokio::task::yield_now());
            server.keys().is_empty()
        });
    });
}

#[test]
fn close_releases_a_lease_of_an_idle_runtime_that_a_short_one_has_dropped() {
    with_server(|server| {
        let manager = manager(server.url());
        let idle = runtime();
        drop_in_short_runtime(acquire(&idle, &manager));

        runtime().block_on(manager.close());
        assert_eq!(server.keys(), [""; 0]);
        assert_eq!(manager.stats().not_released, 0);
    });
}

const LEASES: usize = 8;

fn with_server(test: impl FnOnce(&Server)) {
    if may_own_servers() {
        test(&Server::start());
    }
}

fn runtime() -> Runtime {
    Builder::new_current_thread().enable_all().build().unwrap()
}

fn manager(node: impl IntoNode<Tokio>) -> Manager {
    let config = Config::builder()
        .ttl(10 * HANG_LIMIT)
        .operation_timeout(HANG_LIMIT);
    Manager::single(node, config.build().unwrap()).unwrap()
}

/// Returns a node whose connections need a task to write, as those with TLS do.
fn client_node(server: &Server) -> impl IntoNode<Tokio> {
    // Twemproxy closes the connection at `CLIENT SETINFO`.
    let info: redis::ConnectionInfo = server.url().parse().unwrap();
    let settings = info.redis_settings().clone().set_skip_set_lib_name();
    let client = redis::Client::open(info.set_redis_settings(settings)).unwrap();

    Node::from_fn("client", move || {
        let client = client.clone();
        let config = redis::AsyncConnectionConfig::new()
            .set_connection_timeout(None)
            .set_response_timeout(None);
        async move {
            let connection = client.get_multiplexed_async_connection_with_config(&config);
            Ok(AioConnection::from(connection.await?))
        }
    })
}

fn acquire(runtime: &Runtime, manager: &Manager) -> Vec<Lease> {
    let locks = (0..LEASES).map(|number| manager.lock(number.to_string()));
    let leases = locks.map(|lock| runtime.block_on(lock.acquire()).unwrap());
    leases.collect()
}

fn hold_in_tasks(runtime: &Runtime, leases: Vec<Lease>) {
    for lease in leases {
        runtime.spawn(async move { lease.run(pending::<()>()).await });
    }
}

/// Drops a value in a runtime that stops before it has connected.
fn drop_in_short_runtime<T>(value: T) {
    runtime().block_on(async move { drop(value) });
}
