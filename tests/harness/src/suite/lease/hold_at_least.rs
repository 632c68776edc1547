//! Releases that leave the resource locked for the rest of `hold_at_least`.

use std::assert_matches;

use futures_util::future::{join, join_all};
use redlock_driver::{Error, Lease, Lock, Manager};

use crate::harness::{HANG_LIMIT, Primary, Relay, own_servers, shared_primaries, unused_address};
use crate::suite::support::{Adapter, LONG, eventually, key, long_timeouts, ms, redlock};

/// Returns a manager whose span is six times its ttl.
fn manager<R: Adapter>(urls: &[String]) -> Manager<R> {
    let config = long_timeouts().hold_at_least(6 * LONG).build().unwrap();
    match urls {
        [only] => Manager::single(only.clone(), config).unwrap(),
        _ => redlock(urls.to_vec(), config),
    }
}

/// Returns locks on one resource and on two, without and with fencing.
fn each_kind<R: Adapter>(manager: &Manager<R>) -> [Lock<R>; 4] {
    let (one, two) = (
        || manager.lock(key("span")),
        || manager.lock_all([key("span"), key("span")]),
    );
    [
        one(),
        two(),
        one().fencing(key("fence")),
        two().fencing(key("fence")),
    ]
}

/// Whether all keys of the lock outlive the ttl at this node.
fn keeps_span<R: Adapter>(node: &Primary, lock: &Lock<R>) -> bool {
    lock.resources()
        .iter()
        .all(|key| node.pttl(key) > i64::try_from(LONG.as_millis()).unwrap())
}

/// Releases the lease, and resets the connection while the relay has the command.
async fn release_with_a_cut<R: Adapter>(lease: Lease<R>, relay: &Relay) -> Result<(), Error> {
    relay.hold_requests(true);
    let cut = async {
        eventually::<R>("the release is at the relay", HANG_LIMIT, || {
            relay.is_holding()
        })
        .await;
        relay.reset_all();
        relay.hold_requests(false);
    };
    join(lease.release(), cut).await.0
}

/// The lease is won at two nodes of three, and one of them does not get the release.
pub async fn span_at_a_minority_is_not_reported_as_released<R: Adapter>() {
    let nodes = shared_primaries(3);
    for (kind, third_is_down) in (0..4).flat_map(|kind| [(kind, false), (kind, true)]) {
        let relay = Relay::start(nodes[1].address());
        let third = if third_is_down {
            format!("redis://{}", unused_address())
        } else {
            nodes[2].url()
        };
        let manager = manager::<R>(&[nodes[0].url(), relay.url(), third]);
        let lock = &each_kind(&manager)[kind];
        nodes[2].set_px(lock.resource(), "another client", LONG);
        let lease = lock.acquire().await.unwrap();
        relay.refuse(true);
        let released = release_with_a_cut(lease, &relay).await;
        assert_matches!(
            released,
            Err(Error::NotReleased(_)),
            "{lock:?}: {released:?}"
        );
        assert!(!keeps_span(&nodes[1], lock));
    }
}

pub async fn span_is_kept_at_the_memory_limit<R: Adapter>() {
    crate::needs!(Administration);
    let Some(servers) = own_servers(1) else {
        return;
    };
    let manager = manager::<R>(&[servers[0].url()]);
    for lock in each_kind(&manager) {
        let lease = lock.acquire().await.unwrap();
        servers[0].config_set("maxmemory", "1");
        lease.release().await.unwrap();
        assert!(keeps_span(&servers[0], &lock), "{lock:?}");
        servers[0].config_set("maxmemory", "0");
    }
}

/// Each of 64 clients wants to run the same job. Of three nodes one is near, one is distant, and one is down.
pub async fn job_runs_once_among_many_clients<R: Adapter>() {
    let (nodes, job) = (shared_primaries(2), key("job"));
    let relay = Relay::start(nodes[1].address());
    relay.delay_requests(ms(2));
    relay.delay_replies(ms(2));
    let urls = [
        nodes[0].url(),
        relay.url(),
        format!("redis://{}", unused_address()),
    ];
    let clients = (0..64).map(async |_| {
        let manager = manager::<R>(&urls);
        // Clients that are woken together split the vote again, which only makes the test longer.
        let lock = manager
            .lock(job.clone())
            .configure(|settings| settings.wake_on_release(false));
        // The vote may be split, so each client goes on until it is refused after the job has run.
        loop {
            let has_run = nodes.iter().all(|node| keeps_span(node, &lock));
            match lock.acquire_within(ms(300)).await {
                Ok(lease) => {
                    lease.release().await.unwrap();
                    assert!(nodes.iter().all(|node| keeps_span(node, &lock)));
                    return 1;
                }
                Err(Error::NotAcquired(_)) if has_run => return 0,
                Err(Error::NotAcquired(_)) => {}
                Err(other) => panic!("{other}"),
            }
        }
    });
    assert_eq!(join_all(clients).await.iter().sum::<u32>(), 1);
}

pub async fn release_that_is_cut_is_sent_again<R: Adapter>() {
    let nodes = shared_primaries(3);
    // A span that is shorter than the ttl must free the resource too.
    for (count, span) in [(1, 6 * LONG), (3, 6 * LONG), (1, ms(50))] {
        for kind in 0..4 {
            let relay = Relay::start(nodes[0].address());
            let manager = manager::<R>(&[relay.url(), nodes[1].url(), nodes[2].url()][..count]);
            let lock = each_kind(&manager)[kind].clone().hold_at_least(span);
            nodes[2].set_px(lock.resource(), "another client", LONG);
            let released = release_with_a_cut(lock.acquire().await.unwrap(), &relay).await;
            assert_matches!(released, Ok(()) | Err(Error::NotReleased(_)));
            let is_free = || {
                lock.resources()
                    .iter()
                    .all(|key| nodes[0].get(key).is_none())
            };
            let is_done = || {
                if span > LONG {
                    keeps_span(&nodes[0], &lock)
                } else {
                    is_free()
                }
            };
            eventually::<R>("the release is repeated", HANG_LIMIT, is_done).await;
        }
    }
}

/// An extension stays on a connection that the client has lost, and arrives after the release.
pub async fn late_extension_does_not_shorten_the_span<R: Adapter>() {
    let Some(servers) = own_servers(1) else {
        return;
    };
    let server = &servers[0];
    for kind in 0..4 {
        let slow = Relay::start(server.address());
        let front = Relay::start(slow.address());
        let manager = manager::<R>(&[front.url()]);
        let lock = &each_kind(&manager)[kind];
        let lease = lock.acquire().await.unwrap();
        slow.hold_requests(true);
        let (extended, ()) = join(lease.extend(LONG), async {
            eventually::<R>("the extension is at the relay", HANG_LIMIT, || {
                slow.is_holding()
            })
            .await;
            front.set_target(server.address());
            front.reset_all();
        })
        .await;
        extended.unwrap_err();
        // The release needs the new connection.
        manager
            .lock(key("connected"))
            .acquire_within(HANG_LIMIT)
            .await
            .unwrap()
            .release()
            .await
            .unwrap();
        lease.release().await.unwrap();
        let reads = server.command_calls("get");
        slow.hold_requests(false);
        eventually::<R>("the extension is executed", HANG_LIMIT, || {
            server.command_calls("get") > reads
        })
        .await;
        assert!(keeps_span(server, lock), "{lock:?}");
    }
}
