//! Programs that run for long: idle connections, changed credentials, and the end of the program.

use std::sync::{Arc, Mutex};

use futures_util::future::join;
use redlock_driver::{Address, BasicAuth, Manager, Renewal, credentials_fn};

use crate::harness::{
    Cut, HANG_LIMIT, Relay, Server, may_own_servers, own_servers, shared_primaries,
};
use crate::suite::support::{Adapter, eventually, key, long_timeouts, ms, sleep};

/// A load balancer forgets connections that are idle for a second. It discards the next request, or replies with a
/// reset.
pub async fn connections_dropped_by_a_load_balancer_lose_no_lease<R: Adapter>() {
    let nodes = shared_primaries(1);
    let ask = async |cut: Cut| {
        let balancer = Relay::start(nodes[0].address());
        // With the probes of the guard, the connection of a held lease would not be idle.
        let config = long_timeouts().restart_guard(ms(0)).build().unwrap();
        let manager: Manager<R> = Manager::single(balancer.url(), config).unwrap();
        let lock = manager.lock(key("forgotten"));
        for round in 0..4 {
            let lease = lock.try_acquire().await;
            let lease = lease.unwrap_or_else(|error| panic!("{cut:?}, round {round}: {error}"));
            if round % 2 == 0 {
                sleep::<R>(ms(1_100)).await;
                balancer.cut_requests_after(0, cut);
            }
            lease.release().await.unwrap();
            sleep::<R>(ms(1_100)).await;
            balancer.cut_requests_after(0, cut);
        }
    };
    join(ask(Cut::Silence), ask(Cut::Reset)).await;
}

/// A connection breaks under the delete of a release, and the program ends. Closing the manager waits for the delete.
pub async fn close_deletes_keys_left_by_broken_connections<R: Adapter>() {
    for count in [1, 3] {
        let Some(nodes) = own_servers(count) else {
            return;
        };
        let manager: Manager<R> = match &nodes[..] {
            [only] => Manager::single(only.url(), long_timeouts().build().unwrap()).unwrap(),
            several => Manager::redlock(
                several.iter().map(|node| node.url()),
                long_timeouts().build().unwrap(),
            )
            .unwrap(),
        };
        let released = manager.lock("released").acquire().await.unwrap();
        let dropped = manager.lock("dropped").acquire().await.unwrap();
        let _held = manager.lock("held").acquire().await.unwrap();
        for node in &nodes {
            redis::cmd("CLIENT")
                .arg(&["KILL", "TYPE", "normal"])
                .exec(&mut node.connection())
                .unwrap();
        }
        // The result depends on the runtime.
        let _ = released.release().await;
        drop(dropped);
        manager.close().await;
        for node in &nodes {
            assert_eq!(node.keys(), [""; 0]);
        }
    }
}

/// The password changes while one caller holds the lease and another one waits for it.
pub async fn changed_credentials_are_used<R: Adapter>() {
    crate::needs!(Users);
    if !may_own_servers() {
        return;
    }
    let server = Server::builder().password("first").start();
    let mut admin = server.connection();
    let current_password = Arc::new(Mutex::new("first"));
    let credentials = {
        let current_password = Arc::clone(&current_password);
        credentials_fn(move || {
            let password = current_password.lock().unwrap().to_owned();
            async { Ok(BasicAuth::new(String::new(), password)) }
        })
    };
    let address = Address::from(format!("redis://{}", server.address()))
        .set_credentials_provider(credentials);
    let config = long_timeouts()
        .auto_renew(Renewal::Every(ms(200)))
        .build()
        .unwrap();
    let manager = || Manager::<R>::single(address.clone(), config.clone()).unwrap();
    let (holder, waiter) = (manager(), manager());
    let lease = holder.lock("changed").acquire().await.unwrap();
    let lock = waiter.lock("changed");
    let waits = lock.acquire_within(HANG_LIMIT);
    let change = async {
        sleep::<R>(ms(300)).await;
        redis::cmd("CONFIG")
            .arg(&["SET", "requirepass", "second"])
            .exec(&mut admin)
            .unwrap();
        redis::cmd("CLIENT")
            .arg(&["KILL", "TYPE", "normal"])
            .exec(&mut admin)
            .unwrap();
        eventually::<R>("renewals fail", HANG_LIMIT, || {
            holder.stats().renewals_failed > 0
        })
        .await;
        let failures = holder.stats().renewals_failed;
        eventually::<R>("renewals still fail", HANG_LIMIT, || {
            holder.stats().renewals_failed > failures + 1
        })
        .await;
        *current_password.lock().unwrap() = "second";
        let renewed = holder.stats().renewed;
        eventually::<R>("renewed again", HANG_LIMIT, || {
            holder.stats().renewed > renewed
        })
        .await;
        lease.release().await.unwrap();
    };
    let (waited, ()) = join(waits, change).await;
    waited.unwrap().release().await.unwrap();
}
