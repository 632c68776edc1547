//! With the default settings, a flush and a crash with a snapshot leave one holder.
//!
//! No lease is renewed during a test, so only its probes can tell it of a loss.

use std::thread;
use std::time::Duration;

use futures_util::future::join_all;
use redis::cmd;
use redlock_tests::harness::{HANG_LIMIT, Server, may_own_servers, own_servers};
use redlock_tokio::{Config, Lease, Lock, LossReason, Manager};
use tokio::task::{spawn_blocking, yield_now};
use tokio::time::{sleep, timeout};

const TTL: Duration = HANG_LIMIT.saturating_mul(10);

fn config() -> Config {
    Config::builder().ttl(TTL).build().unwrap()
}

fn manager(server: &Server) -> Manager {
    Manager::single(server.url(), config()).unwrap()
}

fn send(server: &Server, command: &str) {
    cmd(command).exec(&mut server.connection()).unwrap();
}

async fn acquire(lock: &Lock) -> Lease {
    lock.acquire_within(HANG_LIMIT).await.unwrap()
}

async fn assert_lost(lease: &Lease) {
    let reason = timeout(HANG_LIMIT, lease.lost()).await;
    assert_eq!(reason, Ok(LossReason::Refused), "{}", lease.resource());
}

/// Waits until the server grants leases, so each holder has restored its keys or lost them.
async fn pass_guard(server: &Server) {
    drop(acquire(&manager(server).lock("free")).await);
}

#[tokio::test]
#[ignore = "slow"]
async fn each_holder_is_told_of_a_flush() {
    let Some(servers) = own_servers(1) else {
        return;
    };
    let manager = manager(&servers[0]);
    let mut locks: Vec<_> = (0..1_000).map(|it| manager.lock(format!("{it}"))).collect();
    locks.push(manager.lock("labelled").label("nightly report"));
    let leases = join_all(locks.iter().map(acquire)).await;

    sleep(Duration::from_secs(1)).await;
    assert!(leases.iter().all(Lease::is_valid));

    // At one key for each probe, that would take eight minutes.
    for key in servers[0].keys() {
        servers[0].del(&key);
    }
    join_all(leases.iter().map(assert_lost)).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn holder_in_redlock_mode_is_told_once_a_majority_is_flushed() {
    if !may_own_servers() {
        return;
    }
    let servers = [(); 3].map(|()| Server::builder().direct().start());
    let manager = Manager::redlock(servers.iter().map(|it| it.url()), config()).unwrap();
    let lease = acquire(&manager.lock("payout")).await;
    sleep(Duration::from_secs(1)).await;

    send(&servers[0], "FLUSHDB");
    sleep(Duration::from_secs(2)).await;
    assert!(lease.is_valid());

    for server in &servers {
        send(server, "FLUSHDB");
    }
    assert_lost(&lease).await;
}

/// A machine that stalls for the length of the guard costs the leases, so there are three tries.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn key_of_an_earlier_holder_in_the_snapshot_is_replaced_on_each_server() {
    if !may_own_servers() {
        return;
    }
    for _ in 0..3 {
        let server = Server::builder().direct().start();
        let manager = manager(&server);
        let locks = [
            manager.lock("plain"),
            manager.lock("fenced").fencing("fence"),
            manager.lock("labelled").label("nightly report"),
            manager.lock_all(["first", "second"]),
        ];

        let names = ["plain", "labelled", "first", "second"];
        let mut earlier = vec![acquire(&locks[1]).await];
        for name in names {
            earlier.push(acquire(&manager.lock(name).label("earlier")).await);
        }
        send(&server, "SAVE");
        for lease in earlier {
            lease.release().await.unwrap();
        }
        sleep(Duration::from_millis(500)).await;

        let leases = join_all(locks.iter().map(acquire)).await;
        let values = |server: &Server| {
            server
                .keys()
                .into_iter()
                .filter(|key| key != "free")
                .map(|key| server.get(&key))
                .collect::<Vec<_>>()
        };
        let before = values(&server);
        server.restart();
        pass_guard(&server).await;

        if leases.iter().all(Lease::is_valid) {
            assert_eq!(values(&server), before);
            return;
        }
    }
    panic!("leases were lost in each of three restarts");
}

/// The test keeps the only thread from the delete to the restart, so no probe comes between them.
#[tokio::test]
#[ignore = "slow"]
async fn key_of_a_later_holder_in_the_snapshot_stays() {
    if !may_own_servers() {
        return;
    }
    let token = "a".repeat(40);
    for (value, ttl, is_fenced) in [
        (&token[..], TTL, false),
        (&token[..], TTL / 2, true),
        ("the lock of another library", TTL / 2, false),
    ] {
        let server = Server::builder().direct().start();
        let mut lock = manager(&server).lock("payout");
        if is_fenced {
            lock = lock.fencing("fence");
        }
        let lease = acquire(&lock).await;

        server.set_px("payout", value, ttl);
        send(&server, "SAVE");
        server.restart();

        assert_lost(&lease).await;
        assert_eq!(server.get("payout").as_deref(), Some(value));
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn serial_work_that_keeps_its_thread_keeps_its_lease_through_a_restart() {
    if !may_own_servers() {
        return;
    }
    let server = Server::builder().direct().start();
    let lease = acquire(&manager(&server).lock("payout")).await;

    let fault = spawn_blocking(move || {
        thread::sleep(Duration::from_secs(2));
        server.restart();

        // Another client ends the guard as early as it may.
        thread::sleep(Duration::from_secs(2));
        server.end_restart_guard();
        server
    });
    let work = async {
        while !fault.is_finished() {
            thread::sleep(Duration::from_millis(500));
            yield_now().await;
        }
    };
    lease.run(work).await.unwrap();

    let server = fault.await.unwrap();
    assert_eq!(
        server.get("payout").unwrap(),
        lease.token().to_hex().as_str()
    );
}
