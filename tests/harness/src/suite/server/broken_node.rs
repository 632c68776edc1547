//! Faults of one server: what a caller sees, how soon, and what is left on the node.
//!
//! Each test disturbs the only node of a manager. Most tests
//! also show that the same node does not delay a lease on three nodes.

use std::assert_matches;
use std::cell::Cell;
use std::time::Duration;

use redlock_driver::{Error, Lock, LossReason, Manager, Renewal};

use crate::harness::{
    HANG_LIMIT, Random, Relay, Server, Stopwatch, may_own_servers, own_servers, shared_primaries,
};
use crate::suite::support::{
    Adapter, LONG, WITHOUT_WAITING, ask_until_known_down, assert_outvoted, by_deadline, eventually,
    fault_text, key, long_timeouts, ms, redlock, rounds, sleep, timed, urls,
};

/// For operations that must end at their deadline.
const SHORT_TIMEOUT: Duration = ms(200);

/// For the first lease of a manager. A dial may take the longest operation timeout that its node has
/// seen, so a frozen server counts as down only after this time, which must be below [`HANG_LIMIT`].
const FIRST_TIMEOUT: Duration = ms(10_000);

/// A manager that is connected to this node only.
async fn single<R: Adapter>(url: String) -> Manager<R> {
    let manager = Manager::single(url, long_timeouts().build().unwrap()).unwrap();
    manager
        .lock(key("warm"))
        .configure(|settings| settings.operation_timeout(FIRST_TIMEOUT))
        .acquire()
        .await
        .unwrap()
        .release()
        .await
        .unwrap();
    manager
}

/// The same lock, for operations that must end at their deadline.
fn short_timeout<R: Adapter>(lock: &Lock<R>) -> Lock<R> {
    lock.clone()
        .configure(|settings| settings.operation_timeout(SHORT_TIMEOUT))
}

/// A server for this test, or `None` if the test must not run.
fn own_server() -> Option<Server> {
    own_servers(1)?.pop()
}

async fn wait_until_empty<R: Adapter>(node: &Server) {
    eventually::<R>("no key is left", HANG_LIMIT, || node.keys().is_empty()).await;
}

pub async fn a_node_that_is_frozen<R: Adapter>() {
    let Some(node) = own_server() else { return };
    let manager = single::<R>(node.url()).await;
    let lock = manager.lock("frozen");
    node.freeze();
    let (first, took) = by_deadline::<R, _>(SHORT_TIMEOUT, short_timeout(&lock).acquire()).await;
    let seen = fault_text(first);
    assert_eq!(seen, "no answer in 200 ms");
    assert!(took >= SHORT_TIMEOUT, "{took:?}");
    ask_until_known_down(&short_timeout(&lock), SHORT_TIMEOUT).await;
    assert_outvoted::<R>(node.url()).await;
    node.thaw();
    let again = lock.acquire_within(HANG_LIMIT).await;
    again.unwrap().release().await.unwrap();
    wait_until_empty::<R>(&node).await;
}

pub async fn a_node_that_is_killed<R: Adapter>() {
    crate::needs!(ServerErrors, RefusedConnections);
    let Some(node) = own_server() else { return };
    let manager = single::<R>(node.url()).await;
    let lease = manager.lock("killed").acquire().await.unwrap();
    node.kill();
    let (released, took) = timed(lease.release()).await;
    let seen = released.unwrap_err();
    assert_matches!(seen, Error::NotReleased(_));
    assert!(took < WITHOUT_WAITING, "{took:?}");
    let (acquired, at_once) = timed(manager.lock("killed").acquire()).await;
    let down = fault_text(acquired);
    assert!(down.contains("refused"), "{down}");
    assert!(at_once < WITHOUT_WAITING, "{at_once:?}");
    assert_outvoted::<R>(node.url()).await;
    node.restart();
    let again = manager.lock("killed").acquire_within(HANG_LIMIT).await;
    again.unwrap().release().await.unwrap();
    wait_until_empty::<R>(&node).await;
}

pub async fn a_node_that_restarts_empty_without_a_guard<R: Adapter>() {
    crate::needs!(Administration);
    let Some(node) = own_server() else { return };
    // With the guard, the lease would be restored.
    let unguarded = long_timeouts().restart_guard(Duration::ZERO);
    let manager = Manager::<R>::single(node.url(), unguarded.build().unwrap()).unwrap();
    let lease = manager
        .lock("forgotten")
        .auto_renew(ms(50))
        .acquire()
        .await
        .unwrap();
    node.kill();
    node.restart();
    let (reason, took) = timed(lease.lost()).await;
    assert_eq!(reason, LossReason::Refused);
    assert!(!lease.is_valid());
    assert!(took < WITHOUT_WAITING, "{took:?}");
    assert_eq!(node.keys(), Vec::<String>::new());
    assert_outvoted::<R>(node.url()).await;
    assert_matches!(lease.release().await, Err(Error::LockLost(_)));
    wait_until_empty::<R>(&node).await;
}

pub async fn a_node_that_restarts_with_its_data<R: Adapter>() {
    if !may_own_servers() {
        return;
    }
    let node = Server::builder().appendonly(true).start();
    let manager = single::<R>(node.url()).await;
    let lease = manager
        .lock("kept")
        .auto_renew(ms(50))
        .acquire()
        .await
        .unwrap();
    let token = lease.token().to_hex().as_str().to_owned();
    node.kill();
    node.restart();
    let renewed = manager.stats().renewed;
    eventually::<R>("the lease is renewed", HANG_LIMIT, || {
        manager.stats().renewed > renewed
    })
    .await;
    assert!(lease.is_valid());
    assert_eq!(node.get("kept"), Some(token));
    assert_outvoted::<R>(node.url()).await;
    lease.release().await.unwrap();
    wait_until_empty::<R>(&node).await;
    assert_eq!(manager.stats().lost, 0);
}

pub async fn a_node_that_is_slow<R: Adapter>() {
    let nodes = shared_primaries(1);
    let relay = Relay::start(nodes[0].address());
    let manager = single::<R>(relay.url()).await;
    // The fencing counter shows how many commands have arrived.
    let (key, fence) = (key("slow"), key("slow-fence"));
    let lock = manager.lock(key.clone()).fencing(fence.clone());
    lock.acquire().await.unwrap().release().await.unwrap();
    let delay = |each: Duration| {
        relay.delay_requests(each);
        relay.delay_replies(each);
    };
    delay(ms(40));
    let (lease, took) = timed(lock.acquire()).await;
    let lease = lease.unwrap();
    assert!(took >= ms(80), "{took:?}");
    assert!(
        lease.valid_for() < LONG - ms(80),
        "the validity counts from the sending: {:?}",
        lease.valid_for()
    );
    lease.release().await.unwrap();
    assert_eq!(nodes[0].get(&key), None);

    delay(ms(150));
    let (refused, took) = by_deadline::<R, _>(SHORT_TIMEOUT, short_timeout(&lock).acquire()).await;
    fault_text(refused);
    assert!(took >= SHORT_TIMEOUT, "{took:?}");
    let arrived = || nodes[0].get(&fence).as_deref() == Some("3");
    eventually::<R>("the late command arrives", HANG_LIMIT, arrived).await;
    eventually::<R>("its key is deleted", HANG_LIMIT, || {
        nodes[0].get(&key).is_none()
    })
    .await;
    assert_outvoted::<R>(relay.url()).await;
    nodes[0].del(&fence);
}

pub async fn a_node_that_pauses_its_clients<R: Adapter>() {
    crate::needs!(Administration);
    let Some(node) = own_server() else { return };
    let manager = single::<R>(node.url()).await;
    let lock = manager.lock("paused");
    node.pause_all(ms(2_000));
    let (refused, took) = by_deadline::<R, _>(SHORT_TIMEOUT, short_timeout(&lock).acquire()).await;
    fault_text(refused);
    assert!(took >= SHORT_TIMEOUT, "{took:?}");
    assert_outvoted::<R>(node.url()).await;
    // This waits for the end of the pause.
    wait_until_empty::<R>(&node).await;
    let again = lock.acquire_within(HANG_LIMIT).await;
    again.unwrap().release().await.unwrap();
    wait_until_empty::<R>(&node).await;
}

pub async fn a_node_that_forgets_its_scripts<R: Adapter>() {
    let Some(node) = own_server() else { return };
    let manager = single::<R>(node.url()).await;
    let lock = manager.lock("scripts").fencing("scripts-fence");
    lock.acquire().await.unwrap().release().await.unwrap();
    let in_full = node.command_calls("eval");
    let flush = || {
        redis::cmd("SCRIPT")
            .arg("FLUSH")
            .exec(&mut node.connection())
            .unwrap();
    };
    flush();
    let lease = lock.acquire().await.unwrap();
    assert_eq!(
        lease.fencing_token().unwrap().get(),
        2,
        "the counter was increased once"
    );
    assert_eq!(node.command_calls("eval"), in_full + 1);
    flush();
    lease.extend(2 * LONG).await.unwrap();
    flush();
    lease.release().await.unwrap();
    assert_eq!(node.keys(), ["scripts-fence"]);
}

/// Kills the connection at 60 random moments of a lease.
pub async fn a_node_that_kills_its_clients<R: Adapter>() {
    crate::needs!(Administration);
    let Some(node) = own_server() else { return };
    let manager = single::<R>(node.url()).await;
    let mut killer = node.connection();
    let mut random = Random::new(14);
    for number in 0..60 {
        let lock = manager.lock(format!("killed-{number}"));
        let killed = Cell::new(false);
        let cycles = async {
            while !killed.get() {
                let lease = lock.acquire().await?;
                lease.extend(LONG).await?;
                lease.release().await?;
            }
            Ok(())
        };
        let kill = async {
            sleep::<R>(ms(1) + Duration::from_micros(random.number() % 3_000)).await;
            redis::cmd("CLIENT")
                .arg(&["KILL", "TYPE", "normal"])
                .exec(&mut killer)
                .unwrap();
            killed.set(true);
        };
        let ((ended, took), ()) = futures_util::future::join(timed(cycles), kill).await;
        match ended {
            Ok(()) | Err(Error::NotAcquired(_) | Error::NotExtended(_) | Error::NotReleased(_)) => {
            }
            Err(other) => panic!("{other}"),
        }
        eventually::<R>("its key is deleted", HANG_LIMIT, || node.keys().is_empty()).await;
        assert!(took < WITHOUT_WAITING, "{took:?}");
    }
    assert_outvoted::<R>(node.url()).await;
}

pub async fn a_node_without_room_for_clients<R: Adapter>() {
    let Some(node) = own_server() else { return };
    // One client may connect, and this is the one.
    let mut inside = node.connection();
    let mut room_for = |clients: &str| {
        redis::cmd("CONFIG")
            .arg(&["SET", "maxclients", clients])
            .exec(&mut inside)
            .unwrap();
    };
    room_for("1");
    let manager: Manager<R> =
        Manager::single(node.url(), long_timeouts().build().unwrap()).unwrap();
    let lock = manager.lock("maxclients").auto_renew(Renewal::ThirdOfTtl);
    let (refused, took) = timed(lock.acquire()).await;
    fault_text(refused);
    assert!(took < WITHOUT_WAITING, "{took:?}");
    assert_outvoted::<R>(node.url()).await;
    room_for("1000");
    let again = lock.acquire_within(HANG_LIMIT).await;
    again.unwrap().release().await.unwrap();
    wait_until_empty::<R>(&node).await;
}

/// Prints the ratio of the medians. The limit is generous, so that it holds on a busy machine.
pub async fn a_frozen_node_does_not_slow_the_others<R: Adapter>() {
    let Some(nodes) = own_servers(5) else { return };
    let timeout = ms(5_000);
    let config = long_timeouts().operation_timeout(timeout).build().unwrap();
    let manager = redlock::<R, _>(urls(&nodes), config);
    let lock = manager.lock("median");
    median_cycle(&lock, 20).await;
    let healthy = median_cycle(&lock, rounds(300)).await;
    nodes[4].freeze();
    let frozen = median_cycle(&lock, rounds(300)).await;
    nodes[4].thaw();
    let ratio = frozen.as_secs_f64() / healthy.as_secs_f64();
    println!(
        "acquire and release, median: {healthy:?} with five healthy nodes, {frozen:?} with one frozen ({ratio:.2} x)"
    );
    assert!(
        frozen < timeout / 5,
        "well below the operation timeout of {timeout:?}: {frozen:?}"
    );
}

async fn median_cycle<R: Adapter>(lock: &Lock<R>, cycles: usize) -> Duration {
    let mut times = Vec::with_capacity(cycles);
    for _ in 0..cycles {
        let watch = Stopwatch::start();
        lock.acquire().await.unwrap().release().await.unwrap();
        times.push(watch.elapsed());
    }
    times.sort_unstable();
    times[cycles / 2]
}
