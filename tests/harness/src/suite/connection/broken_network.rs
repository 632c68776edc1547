//! Faults of the network: what a caller sees, how soon, and what is left on the node.

use std::assert_matches;
use std::cell::Cell;
use std::time::Duration;

use futures_util::future::{join, join_all};
use redlock_driver::{Error, Lock, Manager};

use crate::harness::{Cut, HANG_LIMIT, Primary, Relay, shared_primaries, unused_address};
use crate::suite::support::{
    Adapter, WITHOUT_WAITING, ask_until_known_down, assert_outvoted, assert_outvoted_within,
    by_deadline, eventually, fault_text, is_silence, key, long_timeouts, ms, server_that_replies,
    sleep, timed,
};

/// For operations that must end at their deadline.
const SHORT_TIMEOUT: Duration = ms(200);

fn single<R: Adapter>(url: String) -> Manager<R> {
    Manager::single(url, long_timeouts().build().unwrap()).unwrap()
}

/// A lock for operations that must end at their deadline.
fn short_timeout<R: Adapter>(manager: &Manager<R>, key: impl AsRef<str>) -> Lock<R> {
    manager
        .lock(key)
        .configure(|settings| settings.operation_timeout(SHORT_TIMEOUT))
}

/// A relay in front of a node, and a manager that is connected through it.
async fn through_relay<R: Adapter>() -> (Primary, Relay, Manager<R>) {
    let node = shared_primaries(1).remove(0);
    let relay = Relay::start(node.address());
    let manager = single::<R>(relay.url());
    manager
        .lock(key("warm"))
        .acquire()
        .await
        .unwrap()
        .release()
        .await
        .unwrap();
    (node, relay, manager)
}

async fn wait_until_deleted<R: Adapter>(node: &Primary, key: &str) {
    eventually::<R>("the key is deleted", HANG_LIMIT, || node.get(key).is_none()).await;
}

/// Both sides take the connection for alive, but no bytes are delivered.
pub async fn a_connection_that_is_half_open<R: Adapter>() {
    let (node, relay, manager) = through_relay::<R>().await;
    let key = key("half-open");
    let lock = short_timeout(&manager, key.clone());
    let lease = lock.acquire_within(HANG_LIMIT).await.unwrap();
    relay.black_hole_existing();
    let (released, took) = by_deadline::<R, _>(SHORT_TIMEOUT, lease.release()).await;
    let seen = released.unwrap_err();
    assert_matches!(seen, Error::NotReleased(_));
    assert!(took >= SHORT_TIMEOUT, "{took:?}");
    wait_until_deleted::<R>(&node, &key).await;

    // The connection that has carried the delete may be replaced until it has replied.
    manager
        .lock(key.clone())
        .acquire_within(HANG_LIMIT)
        .await
        .unwrap()
        .release()
        .await
        .unwrap();
    relay.black_hole_existing();
    let (refused, took) = by_deadline::<R, _>(SHORT_TIMEOUT, lock.acquire()).await;
    fault_text(refused);
    assert!(took >= SHORT_TIMEOUT, "{took:?}");
    let again = manager.lock(key.clone()).acquire().await;
    again.unwrap().release().await.unwrap();
    assert_eq!(node.get(&key), None);

    // Requests are delivered, and replies are not.
    relay.cut_replies_after(0, Cut::Silence);
    let (refused, _) = by_deadline::<R, _>(SHORT_TIMEOUT, lock.acquire()).await;
    fault_text(refused);
    wait_until_deleted::<R>(&node, &key).await;
}

pub async fn a_peer_that_accepts_and_never_answers<R: Adapter>() {
    let node = shared_primaries(1).remove(0);
    let relay = Relay::start(node.address());
    relay.black_hole_new(true);
    let manager = single::<R>(relay.url());
    let lock = short_timeout(&manager, key("mute"));
    let (first, _) = by_deadline::<R, _>(SHORT_TIMEOUT, lock.acquire()).await;
    fault_text(first);
    ask_until_known_down(&lock, SHORT_TIMEOUT).await;
    assert_outvoted::<R>(relay.url()).await;
}

pub async fn a_reply_cut_in_the_middle<R: Adapter>() {
    for bytes in [0, 1, 2, 4] {
        let (node, relay, manager) = through_relay::<R>().await;
        let key = key("cut");
        relay.cut_replies_after(bytes, Cut::Reset);
        let (refused, took) = timed(manager.lock(key.clone()).acquire()).await;
        let seen = fault_text(refused);
        assert!(seen.contains("connection lost"), "{seen}");
        assert!(took < WITHOUT_WAITING, "{took:?}");
        wait_until_deleted::<R>(&node, &key).await;
        let again = manager.lock(key.clone()).acquire().await;
        again.unwrap().release().await.unwrap();
    }
}

/// The delete is sent again on the next connection. Otherwise the key would stay for its ttl.
pub async fn a_release_cut_in_mid_flight<R: Adapter>() {
    // A proxy that closes the connection at the query of the first dial gets two more.
    crate::needs!(AllCommands);
    let (node, relay, manager) = through_relay::<R>().await;
    let key = key("cut-release");
    let lease = manager.lock(key.clone()).acquire().await.unwrap();
    relay.hold_requests(true);
    let (released, ()) = join(lease.release(), async {
        eventually::<R>("the delete is at the relay", HANG_LIMIT, || {
            relay.is_holding()
        })
        .await;
        relay.reset_all();
        relay.hold_requests(false);
    })
    .await;
    let seen = released.unwrap_err();
    assert_matches!(
        seen,
        Error::NotReleased(_),
        "the outcome is unknown: {seen}"
    );
    assert!(seen.to_string().contains("connection lost"), "{seen}");
    wait_until_deleted::<R>(&node, &key).await;
    assert_eq!(relay.connections(), 2, "one reconnect");

    // The delete was executed and its reply lost. The second delete finds no key, which must not be reported as a loss.
    loop {
        let lease = manager.lock(key.clone()).acquire().await.unwrap();
        relay.cut_replies_after(0, Cut::Reset);
        let released = lease.release().await;
        assert_eq!(node.get(&key), None);
        if let Err(seen) = released {
            break assert_matches!(seen, Error::NotReleased(_), "not reported as lost: {seen}");
        }
        // The machine was paused, so that the idle connection was tested, and replaced before the delete.
    }
}

pub async fn a_peer_that_sends_garbage<R: Adapter>() {
    let web = b"HTTP/1.1 400 Bad Request\r\nConnection: close\r\n\r\n".to_vec();
    let huge = [
        b"$1048576\r\n".to_vec(),
        vec![b'x'; 1_048_576],
        b"\r\n".to_vec(),
    ]
    .concat();
    let endless = [b"$2000000000\r\n".to_vec(), vec![b'x'; 1_000_000]].concat();
    for (what, reply, is_complete) in [
        ("garbage instead of a reply", web, true),
        ("a reply of 1 MiB", huge, true),
        ("a reply of 2 GB of which 1 MB comes", endless, false),
    ] {
        let server = server_that_replies(reply);
        let manager = single::<R>(server.url());
        let lock = if is_complete {
            manager.lock(key("odd"))
        } else {
            short_timeout(&manager, key("odd"))
        };
        for number in 0..3 {
            let (refused, took) = timed(lock.acquire()).await;
            let seen = fault_text(refused);
            assert!(took < WITHOUT_WAITING, "{what}: {took:?}");
            let is_named = if is_complete {
                seen.starts_with("unexpected reply")
            } else {
                is_silence(&seen)
            };
            assert!(number > 0 || is_named, "{what}: {seen}");
        }
        // Reading 1 MB takes time.
        assert_outvoted_within::<R>(WITHOUT_WAITING, server.url()).await;
    }
}

/// Many callers get the error at once, and the manager reconnects only now and then.
pub async fn connects_that_are_refused<R: Adapter>() {
    let manager = single::<R>(format!("redis://{}", unused_address()));
    let lock = manager.lock(key("refused"));
    fault_text(lock.acquire().await);

    let node = shared_primaries(1).remove(0);
    let relay = Relay::start(node.address());
    relay.refuse(true);
    let manager = single::<R>(relay.url());
    let lock = manager.lock(key("refused"));
    let calls = Cell::new(0);
    let ask = async || {
        let mut longest = Duration::ZERO;
        while calls.get() < 1_000 {
            let (refused, took) = timed(lock.acquire()).await;
            fault_text(refused);
            calls.set(calls.get() + 1);
            longest = longest.max(took);
            sleep::<R>(ms(1)).await;
        }
        longest
    };
    let longest = join_all((0..32).map(|_| ask()))
        .await
        .into_iter()
        .max()
        .unwrap();
    let (calls, dials) = (calls.get(), relay.connections());
    assert!(longest < WITHOUT_WAITING, "{longest:?}");
    assert!(dials < 50, "{dials} dials for {calls} calls");
    relay.refuse(false);
    let again = lock.acquire_within(HANG_LIMIT).await;
    again.unwrap().release().await.unwrap();
}
