//! The work of queues in `stats()` and `health()` of their manager.

use redlock_tests::harness::{HANG_LIMIT, own_servers, shared_primaries, unique};
use redlock_tokio::claims::Claims;
use redlock_tokio::{Config, Manager, MemoryServer, NodeState, Stats, Tokio};

use crate::support::{claim, ms, next, short};

/// The items that were added, claimed, completed and given back, the lost claims, and the errors.
fn counters(manager: &Manager) -> [u64; 6] {
    let Stats {
        items_added,
        items_claimed,
        items_completed,
        items_given_back,
        claims_lost,
        queue_errors,
        ..
    } = manager.stats();
    [
        items_added,
        items_claimed,
        items_completed,
        items_given_back,
        claims_lost,
        queue_errors,
    ]
}

fn patient(url: &str) -> Manager {
    let config = Config::builder()
        .ttl(HANG_LIMIT)
        .operation_timeout(HANG_LIMIT)
        .build()
        .unwrap();
    Manager::single(url, config).unwrap()
}

#[tokio::test]
async fn work_of_all_queues_is_counted_apart_from_leases() {
    let manager = patient(&shared_primaries(1)[0].url());
    let [first, second] = [(); 2].map(|()| Claims::new(&manager, unique("queue")).unwrap());
    let second = second.configure(|settings| settings.attempts(1)).unwrap();
    assert!(first.try_claim().await.unwrap().is_none());
    for _ in 0..2 {
        first.add("a", "").await.unwrap();
        second.add_or_update("a", "").await.unwrap();
    }
    assert_eq!(counters(&manager), [2, 0, 0, 0, 0, 0]);
    claim(&first).await.release().await.unwrap();
    claim(&first).await.retry_in(ms(0)).await.unwrap();
    next(&first).await.complete().await.unwrap();
    // It is set aside.
    claim(&second).await.retry_in(ms(0)).await.unwrap();
    assert_eq!(counters(&manager), [2, 4, 1, 3, 0, 0]);

    first.add("b", "").await.unwrap();
    let removed = claim(&first).await;
    first.remove("b").await.unwrap();
    removed.complete().await.unwrap_err();
    assert_eq!(counters(&manager), [3, 5, 1, 3, 1, 0]);
    let Stats {
        acquired,
        not_acquired,
        taken,
        released,
        already_expired,
        ..
    } = manager.stats();
    assert_eq!(
        [acquired, not_acquired, taken, released, already_expired],
        [0; 5]
    );
}

#[tokio::test(start_paused = true)]
async fn lost_claims_and_failed_operations_count_once() {
    let server = MemoryServer::new(Tokio::default());
    let manager = Manager::single(&server, Config::default()).unwrap();
    let queue = Claims::new(&manager, "work").unwrap();
    queue.add("a", "").await.unwrap();
    let late = claim(&queue.clone().configure(short).unwrap()).await;
    late.lost().await;
    late.complete().await.unwrap();
    assert_eq!(counters(&manager), [1, 1, 1, 0, 1, 0]);

    server.hang();
    queue.add("b", "").await.unwrap_err();
    queue.try_claim().await.unwrap_err();
    assert_eq!(counters(&manager), [1, 1, 1, 0, 1, 2]);
    assert!(!manager.health().is_usable());
}

/// A queue has connections of its own, and a worker sends nothing on those of its manager.
#[tokio::test]
async fn requests_of_a_queue_show_the_state_of_the_node() {
    let Some(nodes) = own_servers(1) else { return };
    let manager = Manager::single(nodes[0].url(), Config::default()).unwrap();
    let queue = Claims::new(&manager, "work").unwrap();
    let add_until_connected = async || {
        while queue.add("a", "").await.is_err() {
            tokio::time::sleep(ms(20)).await;
        }
        assert_eq!(*manager.health().nodes()[0].state(), NodeState::Connected);
    };
    tokio::time::timeout(HANG_LIMIT, add_until_connected())
        .await
        .unwrap();
    nodes[0].freeze();
    queue.add("b", "").await.unwrap_err();
    // The server's time to reply begins when the request is sent, so on a busy machine it ends after the call.
    let until_down = async {
        while manager.health().is_usable() {
            tokio::time::sleep(ms(20)).await;
        }
    };
    tokio::time::timeout(HANG_LIMIT, until_down).await.unwrap();
    nodes[0].thaw();
    tokio::time::timeout(HANG_LIMIT, add_until_connected())
        .await
        .unwrap();
}
