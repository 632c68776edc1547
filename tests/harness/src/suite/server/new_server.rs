//! Calls at a server that has just started, with the default restart guard.

use std::time::Duration;

use futures_util::future::{join, join_all};
use redlock_driver::{Config, ConfigBuilder, Manager};

use crate::harness::{HANG_LIMIT, Server, may_own_servers};
use crate::suite::support::{Adapter, key, long_timeouts, ms, redlock, timed, urls};

const GUARD: Duration = ms(2_000);

fn new_server() -> Server {
    Server::builder().new_to_clients().start()
}

fn single<R: Adapter>(server: &Server, config: ConfigBuilder) -> Manager<R> {
    Manager::single(server.url(), config.build().unwrap()).unwrap()
}

/// Checks that a call need not wait for the guard. A busy machine delays any call, so there are several tries.
async fn assert_is_not_guarded<R: Adapter>(connect: impl AsyncFn() -> (Manager<R>, Vec<Server>)) {
    let mut delays = Vec::new();
    while delays.len() < 10 {
        let (manager, _servers) = connect().await;
        let (lease, took) = timed(manager.lock(key("job")).try_acquire()).await;
        drop(lease.unwrap());
        if took < GUARD {
            return;
        }
        delays.push(took);
    }
    panic!("each call has waited: {delays:?}");
}

pub async fn each_kind_of_call_waits_for_the_guard<R: Adapter>() {
    crate::needs!(VisibleRestarts);
    if !may_own_servers() {
        return;
    }

    let server = new_server();
    let manager = single::<R>(&server, long_timeouts());
    let call = async |kind: &str| {
        let (lock, patience) = (manager.lock(kind), ms(1_500));
        let pair = [format!("{kind}:1"), format!("{kind}:2")];
        match kind {
            "try" => drop(lock.try_acquire().await.unwrap()),
            "acquire" => drop(lock.acquire().await.unwrap()),
            "within" => drop(lock.acquire_within(patience).await.unwrap()),
            "run" => lock.run(async |_| ()).await.unwrap(),
            "fenced" => drop(lock.fencing("fence").try_acquire().await.unwrap()),
            "all" => drop(manager.lock_all(pair).try_acquire().await.unwrap()),
            _ => drop(manager.lock_any(pair).try_acquire().await.unwrap()),
        }
    };

    let kinds = ["try", "acquire", "within", "run", "fenced", "all", "any"];
    for ((), took) in join_all(kinds.map(|kind| timed(call(kind)))).await {
        assert!(took >= GUARD, "{took:?}");
    }
}

pub async fn guard_delays_only_the_first_client_of_a_server<R: Adapter>() {
    crate::needs!(VisibleRestarts);
    if !may_own_servers() {
        return;
    }

    let server = new_server();
    let first = single::<R>(&server, long_timeouts());
    let (lease, took) = timed(first.lock("first").try_acquire()).await;
    assert!(lease.is_ok() && took >= GUARD, "{lease:?} after {took:?}");

    assert_is_not_guarded::<R>(async || (single(&server, long_timeouts()), Vec::new())).await;
}

pub async fn guard_of_zero_delays_no_call_and_restores_no_key<R: Adapter>() {
    crate::needs!(VisibleRestarts);
    if !may_own_servers() {
        return;
    }

    let unguarded = || long_timeouts().restart_guard(Duration::ZERO);
    assert_is_not_guarded::<R>(async || {
        let server = new_server();
        (single(&server, unguarded()), vec![server])
    })
    .await;

    let server = new_server();
    let holder = single::<R>(&server, unguarded());
    let _lease = holder.lock("job").acquire().await.unwrap();
    server.restart();

    let rival = single::<R>(&server, Config::builder());
    let free = rival.lock("free").acquire_within(HANG_LIMIT).await;
    assert!(free.is_ok() && server.get("job").is_none());
}

pub async fn call_waits_only_if_the_other_nodes_are_no_majority<R: Adapter>() {
    crate::needs!(VisibleRestarts);
    if !may_own_servers() {
        return;
    }

    let connect = |servers: &[Server]| {
        let config = long_timeouts().build().unwrap();
        redlock::<R, _>(urls(servers), config)
    };

    let one_is_new = assert_is_not_guarded::<R>(async || {
        let servers = vec![new_server(), Server::start(), Server::start()];
        (connect(&servers), servers)
    });
    let two_are_new = async {
        let servers = [new_server(), new_server(), Server::start()];
        let manager = connect(&servers);
        let (lease, took) = timed(manager.lock("job").try_acquire()).await;
        assert!(lease.is_ok() && took >= GUARD, "{lease:?} after {took:?}");
    };
    join(one_is_new, two_are_new).await;
}
