//! Queues on a `MemoryServer`, in paused time. `differential` shows that the scripts do the same.

mod crashes;
mod differential;
mod expiry;
mod imports;
mod long_names;

use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::join_all;
use redlock_tokio::claims::{Added, Claims, Error};
use redlock_tokio::{Config, Error as LeaseError, LossReason, Manager, MemoryServer, Tokio};
use tokio::time::{Instant, sleep};

use crate::support::{claim, ms, next, numbers, short};

const HOUR: Duration = Duration::from_secs(3_600);

fn start() -> (MemoryServer, Manager, Claims) {
    let server = MemoryServer::new(Tokio::default());
    let manager = Manager::single(&server, Config::default()).unwrap();
    let queue = Claims::new(&manager, "work").unwrap();
    (server, manager, queue)
}

#[tokio::test(start_paused = true)]
async fn claim_is_renewed_until_the_server_hangs() {
    let (server, manager, queue) = start();
    queue.add("a", "").await.unwrap();
    assert!(
        Claims::new(&manager, "other")
            .unwrap()
            .try_claim()
            .await
            .unwrap()
            .is_none()
    );
    let first = claim(&queue).await;
    sleep(HOUR).await;
    assert_eq!(first.check(), Ok(()));
    server.hang();
    first.lost().await;
    assert_eq!(first.check().unwrap_err().reason, LossReason::Expired);
    assert!(queue.add("b", "").await.unwrap_err().is_transient());
    server.restart_with_data();
    assert_eq!(next(&queue).await.attempt(), 2);
    server.restart_empty();
    assert_eq!(numbers(&queue).await, [0; 4]);
}

#[tokio::test(start_paused = true)]
async fn waiting_workers_outlast_a_refusal_and_get_new_items_at_once() {
    let (server, manager, queue) = start();
    server.refuse(true);
    let wait = async |_| {
        Claims::new(&manager, "work")
            .unwrap()
            .claim_within(Duration::MAX)
            .await
            .unwrap()
            .unwrap()
    };
    let add = async {
        sleep(ms(90_000)).await;
        server.refuse(false);
        sleep(ms(7_777)).await;
        for id in ["a", "b", "c", "d"] {
            queue.add(id, "").await.unwrap();
        }
        Instant::now()
    };
    let (_claims, added) = tokio::join!(join_all((0..4).map(wait)), add);
    assert_eq!(added.elapsed(), ms(0));
}

#[tokio::test(start_paused = true)]
async fn item_behind_many_exhausted_ones_is_found() {
    let queue = start()
        .2
        .configure(|settings| short(settings).attempts(1))
        .unwrap();
    for id in 0..200 {
        queue.add(&id.to_string(), "").await.unwrap();
        std::mem::forget(claim(&queue).await);
    }
    sleep(HOUR).await;
    queue.add("ready", "").await.unwrap();
    let found = claim(&queue).await;
    assert_eq!(
        (found.id(), numbers(&queue).await),
        ("ready", [0, 0, 1, 200])
    );
}

#[tokio::test(start_paused = true)]
async fn items_are_set_aside_at_once_and_can_be_revived_page_by_page() {
    let queue = start()
        .2
        .configure(|settings| settings.attempts(1))
        .unwrap();
    for id in 0..25 {
        queue.add(&id.to_string(), "").await.unwrap();
        claim(&queue).await.retry_in(HOUR).await.unwrap();
    }
    assert_eq!(numbers(&queue).await, [0, 0, 0, 25]);
    let (mut page, mut lengths) = (queue.failed(10).await.unwrap(), Vec::new());
    while let Some(last) = page.last() {
        lengths.push(page.len());
        assert_eq!(queue.revive(&last.id).await, Ok(true));
        page = queue.failed_after(last, 10).await.unwrap();
    }
    assert_eq!(lengths, [10, 10, 5]);
}

#[tokio::test(start_paused = true)]
async fn released_item_is_next_and_delayed_items_take_turns_with_ready_ones() {
    let (_, _, queue) = start();
    for (id, delay) in [
        ("released", 0),
        ("a", 0),
        ("b", 0),
        ("1", 1),
        ("2", 2),
        ("3", 3),
        ("4", 4),
    ] {
        queue.add_in(ms(delay), id, "").await.unwrap();
    }
    claim(&queue).await.release().await.unwrap();
    sleep(ms(4)).await;
    for id in ["released", "1", "a", "2", "b", "3", "4"] {
        let claim = claim(&queue).await;
        assert_eq!(claim.id(), id);
        claim.complete().await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn update_of_a_claimed_item_is_worked_on_however_the_claim_ends() {
    for end in ["complete", "retry", "set aside", "release", "drop", "crash"] {
        let queue = start()
            .2
            .configure(|settings| short(settings).attempts(1))
            .unwrap();
        assert_eq!(queue.add_or_update("a", "old").await, Ok(Added::New));
        let old = claim(&queue).await;
        assert_eq!(queue.add_or_update("a", "new").await, Ok(Added::Known));
        assert!(
            queue.try_claim().await.unwrap().is_none(),
            "two workers have the item"
        );
        match end {
            "complete" => old.complete().await.unwrap(),
            "retry" => old.retry_in(ms(9)).await.unwrap(),
            "set aside" => old.set_aside("old").await.unwrap(),
            "release" => old.release().await.unwrap(),
            "drop" => drop(old),
            _ => std::mem::forget(old),
        }
        let new = next(&queue).await;
        assert_eq!((new.payload(), new.attempt()), (&b"new"[..], 1), "{end}");
        new.complete().await.unwrap();
        assert_eq!(numbers(&queue).await, [0; 4], "{end}");
    }
}

#[tokio::test(start_paused = true)]
async fn close_gives_the_same_error_at_each_step_of_a_wait() {
    for (closes_manager, after) in [false, true]
        .into_iter()
        .flat_map(|it| (0..30).map(move |step| (it, 10 * step)))
    {
        let (server, manager, queue) = start();
        server.set_reply_delay(ms(35));
        let close = async {
            sleep(ms(after)).await;
            if closes_manager {
                manager.close().await;
            } else {
                queue.close().await;
            }
        };
        let (first, second, ()) =
            tokio::join!(queue.claim_within(HOUR), queue.claim_within(HOUR), close);
        for waited in [first, second] {
            assert_eq!(
                waited.unwrap_err(),
                Error::Lease(LeaseError::Closed),
                "after {after} ms"
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn close_ends_the_claims_and_waits_of_all_clones_at_once() {
    for closed in ["manager", "first", "configured"] {
        let (server, manager, first) = start();
        let configure = || {
            first
                .clone()
                .configure(|settings| settings.attempts(9))
                .unwrap()
        };
        let (configured, mut claims) = (configure(), Vec::new());
        for (id, queue) in [("a", &first), ("b", &configured), ("c", &configure())] {
            queue.add(id, "").await.unwrap();
            claims.push(claim(queue).await);
        }
        let close = async {
            sleep(ms(300)).await;
            match closed {
                "manager" => manager.close().await,
                "first" => first.close().await,
                _ => configured.close().await,
            }
        };
        let (begun, waits) = (
            Instant::now(),
            [&first, &first, &configured].map(|it| it.claim_within(HOUR)),
        );
        let ((waits, took), ()) =
            tokio::join!(async { (join_all(waits).await, begun.elapsed()) }, close);
        assert_eq!(took, ms(300), "{closed}");
        assert!(
            waits
                .into_iter()
                .all(|waited| !waited.unwrap_err().is_transient()),
            "{closed}"
        );
        assert!(claims.iter().all(|claim| !claim.is_valid()), "{closed}");
        assert!(configure().try_claim().await.is_err(), "{closed}");
        assert_eq!(
            first.counts().await.is_err(),
            closed == "manager",
            "{closed}"
        );
        let other = Claims::new(
            &Manager::single(&server, Config::default()).unwrap(),
            "work",
        )
        .unwrap();
        assert_eq!(numbers(&other).await, [3, 0, 0, 0], "{closed}");
    }
}

#[tokio::test(start_paused = true)]
async fn claim_that_ends_on_a_thread_without_a_runtime_is_completed() {
    let (_server, _manager, queue) = start();
    queue.add("a", "").await.unwrap();
    let mut complete = Box::pin(claim(&queue).await.complete());
    std::thread::scope(|scope| {
        scope.spawn(|| assert!((&mut complete).now_or_never().is_none()));
    });
    complete.await.unwrap();
    assert_eq!(numbers(&queue).await, [0; 4]);
}

#[tokio::test(start_paused = true)]
async fn postponed_item_waits_and_keeps_its_attempts_and_an_update() {
    let queue = start().2.configure(|it| it.attempts(2)).unwrap();
    queue.add("a", "old").await.unwrap();
    claim(&queue).await.retry_in(ms(0)).await.unwrap();

    for _ in 0..3 {
        let last = claim(&queue).await;
        assert_eq!(last.attempt(), 2);
        last.postpone(HOUR).await.unwrap();

        sleep(HOUR - ms(1)).await;
        assert!(queue.try_claim().await.unwrap().is_none());
        sleep(ms(1)).await;
    }

    let old = claim(&queue).await;
    queue.add_or_update("a", "new").await.unwrap();
    old.postpone(ms(1)).await.unwrap();
    let new = next(&queue).await;
    assert_eq!((new.payload(), new.attempt()), (&b"new"[..], 1));
}
