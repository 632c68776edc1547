//! What becomes of an item.

use std::assert_matches;
use std::collections::BTreeMap;

use redis::cmd;
use redlock_claims::Added;
use redlock_tests::harness::{HANG_LIMIT, Stopwatch};
use redlock_tokio::{Error, LossReason};

use crate::support::{Claim, Fixture, claim, eventually, ms, next, numbers, unrenewed};

#[tokio::test]
async fn item_is_handed_out_until_it_is_completed() {
    let fixture = Fixture::new();
    let queue = &fixture.queue;
    assert!(queue.try_claim().await.unwrap().is_none());
    assert_eq!(queue.add("a", "payload of a").await, Ok(Added::New));
    let first = claim(queue).await;
    assert_eq!(
        (first.id(), first.payload(), first.attempt()),
        ("a", &b"payload of a"[..], 1)
    );
    assert!(first.is_valid() && first.valid_for() > ms(1_000));
    assert!(
        queue.try_claim().await.unwrap().is_none(),
        "it was handed out twice"
    );
    assert_eq!(numbers(queue).await, [0, 0, 1, 0]);
    first.complete().await.unwrap();
    let counts = queue.counts().await.unwrap();
    assert_eq!((numbers(queue).await, counts.completed), ([0; 4], 1));
    assert!(queue.try_claim().await.unwrap().is_none());
    // Nothing is left of the item.
    let mut fields: Vec<String> = fixture.ask(cmd("HKEYS").arg(fixture.key("items")));
    fields.sort();
    assert_eq!(fields, ["done", "fence"]);
}

#[tokio::test]
async fn known_id_keeps_its_payload() {
    for state in ["ready", "claimed", "delayed", "set aside"] {
        let fixture = Fixture::new();
        let queue = &fixture.queue;
        queue.add("a", "first").await.unwrap();

        let mut held = None;
        match state {
            "claimed" => held = Some(claim(queue).await),
            "delayed" => claim(queue).await.retry_in(10 * HANG_LIMIT).await.unwrap(),
            "set aside" => claim(queue).await.set_aside("").await.unwrap(),
            _ => {}
        }

        assert_eq!(queue.add("a", "second").await, Ok(Added::Known), "{state}");
        let payload: String = fixture.ask(cmd("HGET").arg(fixture.key("items")).arg("p:a"));
        assert_eq!(payload, "first", "{state}");
        drop(held);
    }
}

#[tokio::test]
async fn items_come_in_the_order_in_which_they_were_added() {
    let fixture = Fixture::new();
    let queue = &fixture.queue;
    for id in ["a", "b", "c"] {
        queue.add(id, "").await.unwrap();
    }
    let first = claim(queue).await;
    assert_eq!(first.id(), "a");
    // It was not begun, so it is the next one again, and the attempt does not count.
    first.release().await.unwrap();
    for id in ["a", "b", "c"] {
        let claim = claim(queue).await;
        assert_eq!((claim.id(), claim.attempt()), (id, 1));
        claim.complete().await.unwrap();
    }
}

#[tokio::test]
async fn delayed_item_comes_when_it_is_due() {
    let fixture = Fixture::new();
    let queue = &fixture.queue;
    queue.add_in(10 * HANG_LIMIT, "not due", "").await.unwrap();
    assert!(queue.try_claim().await.unwrap().is_none());
    assert_eq!(numbers(queue).await, [0, 1, 0, 0]);

    // The server counts whole milliseconds.
    let min_delay = ms(299);

    let watch = Stopwatch::start();
    queue.add_in(ms(300), "later", "").await.unwrap();
    let first = next(queue).await;
    assert!(watch.elapsed() >= min_delay, "{:?}", watch.elapsed());

    let watch = Stopwatch::start();
    first.retry_in(ms(300)).await.unwrap();
    let second = next(queue).await;
    assert!(watch.elapsed() >= min_delay, "{:?}", watch.elapsed());
    assert_eq!((second.id(), second.attempt()), ("later", 2));
}

#[tokio::test]
async fn item_that_kills_its_workers_is_set_aside() {
    let fixture = Fixture::new();
    let queue = fixture.client(|settings| unrenewed(settings).attempts(3));
    queue.add("deadly", "").await.unwrap();
    for attempt in 1..=3 {
        let claim = next(&queue).await;
        assert_eq!((claim.id(), claim.attempt()), ("deadly", attempt));
        match attempt {
            // A worker that vanishes: nothing ends its claim.
            1 => {
                std::mem::forget(claim);
                fixture.expire_claims();
            }
            // A worker that panics.
            2 => assert!(
                tokio::spawn(async move { panic!("by {claim:?}") })
                    .await
                    .is_err()
            ),
            _ => drop(claim),
        }
    }
    eventually(&queue, [0, 0, 0, 1]).await;

    queue.add("harmless", "").await.unwrap();
    let claim = next(&queue).await;
    assert_eq!(claim.id(), "harmless");
    claim.complete().await.unwrap();
    assert!(queue.try_claim().await.unwrap().is_none());
    assert_eq!(numbers(&queue).await, [0, 0, 0, 1]);
}

#[tokio::test]
async fn replaced_worker_can_change_nothing() {
    let fixture = Fixture::new();
    let stalled = fixture.client(unrenewed);
    fixture.queue.add("a", "").await.unwrap();

    let mut stale = Vec::new();
    for _ in 0..4 {
        stale.push(claim(&stalled).await);
        fixture.expire_claims();
    }

    let current = claim(&fixture.queue).await;
    assert_eq!((current.id(), current.attempt()), ("a", 5));
    assert!(
        stale
            .iter()
            .all(|claim| claim.fencing_token() < current.fencing_token())
    );

    let [first, second, third, fourth] = <[_; 4]>::try_from(stale).unwrap();
    let results = [
        first.extend(20 * HANG_LIMIT).await.map(drop),
        second.complete().await,
        third.retry_in(ms(0)).await,
        fourth.release().await,
    ];
    for result in results {
        assert_matches!(result, Err(Error::LockLost(_)));
    }

    assert_eq!(numbers(&fixture.queue).await, [0, 0, 1, 0]);
    assert!(current.is_valid());
    current.complete().await.unwrap();
    assert_eq!(fixture.queue.counts().await.unwrap().completed, 1);
}

#[tokio::test]
async fn late_worker_completes_unless_another_has_replaced_it() {
    let fixture = Fixture::new();
    let queue = fixture.client(unrenewed);
    queue.add("a", "").await.unwrap();
    let late = next(&queue).await;
    fixture.expire_claims();
    late.complete().await.unwrap();
    assert_eq!(
        (
            numbers(&queue).await,
            queue.counts().await.unwrap().completed
        ),
        ([0; 4], 1)
    );
}

#[tokio::test]
async fn fencing_tokens_grow_over_items_and_over_lives_of_an_id() {
    let fixture = Fixture::new();
    let queue = &fixture.queue;
    let mut last = None;
    for id in ["a", "b", "a", "a"] {
        assert_eq!(queue.add(id, "").await, Ok(Added::New));
        let claim = claim(queue).await;
        let token = claim.fencing_token();
        assert!(token.is_some() && token > last, "{token:?} after {last:?}");
        last = token;
        claim.complete().await.unwrap();
    }
    // Tokens by the clock are much larger, and those that follow are larger still.
    let by_clock = fixture.client(|settings| settings.fencing_by_clock(true));
    for queue in [&by_clock, queue] {
        queue.add("a", "").await.unwrap();
        let claim = claim(queue).await;
        assert!(claim.fencing_token() > last && claim.fencing_token().unwrap().get() > 1 << 50);
        last = claim.fencing_token();
        claim.complete().await.unwrap();
    }
}

/// The resource remembers the largest fencing token of each id, and refuses smaller ones.
#[tokio::test]
async fn protected_resource_refuses_a_stale_worker() {
    let fixture = Fixture::new();
    let stalled = fixture.client(unrenewed);
    let queue = &fixture.queue;
    let mut resource = BTreeMap::new();
    let mut write = |claim: &Claim| {
        let largest = resource.entry(claim.id().to_owned()).or_insert(None);
        let is_accepted = claim.fencing_token() >= *largest;
        *largest = claim.fencing_token().max(*largest);
        is_accepted
    };
    queue.add("a", "").await.unwrap();
    let first = next(&stalled).await;
    assert!(write(&first));
    fixture.expire_claims();
    let second = next(queue).await;
    assert!(write(&second));
    assert!(!write(&first), "a worker of the same item");
    second.complete().await.unwrap();
    queue.add("a", "").await.unwrap();
    let third = claim(queue).await;
    assert_eq!(third.attempt(), 1);
    assert!(
        write(&third) && !write(&first),
        "a worker of an earlier item with the same id"
    );
}

#[tokio::test]
async fn closed_queue_gives_its_items_back() {
    let fixture = Fixture::new();
    fixture.queue.add("a", "").await.unwrap();
    let claimed = claim(&fixture.queue).await;
    fixture.queue.close().await;
    assert_eq!(claimed.lost().await, LossReason::Closed);
    assert_matches!(claimed.complete().await, Err(Error::LockLost(_)));
    assert!(fixture.queue.try_claim().await.is_err());
    let other = fixture.client(|settings| settings);
    eventually(&other, [1, 0, 0, 0]).await;
    assert_eq!(claim(&other).await.attempt(), 2);
}

#[tokio::test]
async fn failed_item_can_be_revived_or_removed() {
    let fixture = Fixture::new();
    let queue = fixture.client(|settings| settings.attempts(1));
    for id in ["a", "b"] {
        queue.add(id, "payload").await.unwrap();
        claim(&queue).await.retry_in(ms(0)).await.unwrap();
        assert!(queue.try_claim().await.unwrap().is_none());
    }
    assert_eq!(queue.failed(0).await.unwrap(), []);
    assert_eq!(queue.failed(1).await.unwrap().len(), 1);
    let failed = queue.failed(9).await.unwrap();
    let seen: Vec<_> = failed
        .iter()
        .map(|item| (&*item.id, &*item.payload, item.attempt))
        .collect();
    assert_eq!(seen, [("a", &b"payload"[..], 1), ("b", b"payload", 1)]);

    assert_eq!(
        (queue.revive("a").await, queue.revive("a").await),
        (Ok(true), Ok(false))
    );
    let revived = claim(&queue).await;
    assert_eq!((revived.id(), revived.attempt()), ("a", 1));
    assert_eq!(
        (queue.remove("b").await, queue.remove("b").await),
        (Ok(true), Ok(false))
    );
    // The worker that has it loses its claim.
    assert_eq!(queue.remove("a").await, Ok(true));
    assert!(revived.complete().await.is_err());

    queue.add("ready", "").await.unwrap();
    queue.add_in(ms(60_000), "later", "").await.unwrap();
    for id in ["ready", "later"] {
        assert_eq!(
            (queue.remove(id).await, queue.remove(id).await),
            (Ok(true), Ok(false))
        );
    }
    assert_eq!(numbers(&queue).await, [0; 4]);
    let left: Vec<String> = fixture.ask(cmd("HKEYS").arg(fixture.key("items")));
    assert_eq!(left, ["fence"]);
}
