//! Items that are in no list, because a key was deleted or evicted.

use std::cmp::Ordering;

use redis::cmd;
use redlock_claims::Added;
use redlock_tests::harness::{HANG_LIMIT, own_servers};

use crate::support::{Fixture, Queue, claim, ms, next, numbers, queue};

fn items(count: usize, payload: &'static str) -> Vec<(String, &'static str)> {
    (0..count).map(|id| (id.to_string(), payload)).collect()
}

async fn add_all(queue: &Queue, items: &[(String, &str)], expected: Added) {
    let added = queue.add_many(items).await;
    assert_eq!(
        added.iter().position(|added| *added != Ok(expected)),
        None,
        "{expected:?}"
    );
}

#[tokio::test]
async fn ids_of_a_deleted_backlog_can_be_added_again() {
    let fixture = Fixture::new();
    let queue = &fixture.queue;
    add_all(queue, &items(2_000, "old"), Added::New).await;
    fixture.ask::<()>(cmd("DEL").arg(fixture.key("ready")));
    // The list is there again, and too long for a search.
    let others = Vec::from_iter((0..300).map(|id| (format!("other {id}"), "new")));
    add_all(queue, &others, Added::New).await;
    assert_eq!(queue.compare_keys().await, Ok(Ordering::Greater));
    assert_eq!(queue.add("1999", "new").await, Ok(Added::New));
    assert_eq!(queue.add_or_update("1998", "new").await, Ok(Added::New));
    add_all(queue, &items(1_998, "new"), Added::New).await;
    add_all(
        queue,
        &[items(2_000, "other"), others].concat(),
        Added::Known,
    )
    .await;
    assert_eq!(
        (numbers(queue).await, queue.compare_keys().await),
        ([2_300, 0, 0, 0], Ok(Ordering::Equal))
    );
    assert_eq!(
        fixture.ask::<String>(cmd("HGET").arg(fixture.key("items")).arg("p:7")),
        "new"
    );
}

#[tokio::test]
async fn only_the_items_of_the_deleted_key_are_new() {
    let states = [
        ("ready", "released"),
        ("later", "delayed"),
        ("later", "retried"),
        ("failed", "failed"),
    ];
    for deleted in ["ready", "later", "failed", "added"] {
        let fixture = Fixture::new();
        let queue = &fixture.queue;
        for id in ["retried", "failed", "claimed", "released"] {
            queue.add(id, "").await.unwrap();
        }
        queue.add_in(HANG_LIMIT, "delayed", "").await.unwrap();
        claim(queue).await.retry_in(HANG_LIMIT).await.unwrap();
        claim(queue).await.set_aside("17").await.unwrap();
        let _claim = claim(queue).await;
        claim(queue).await.release().await.unwrap();
        add_all(queue, &items(300, ""), Added::New).await;
        fixture.ask::<()>(cmd("DEL").arg(fixture.key(deleted)));
        let is_whole = queue.compare_keys().await == Ok(Ordering::Equal);
        assert_eq!(is_whole, deleted == "added");

        // After `added` was deleted, this item has a smaller number than those before it.
        tokio::time::sleep(ms(2)).await;
        queue.add("last", "").await.unwrap();
        for (key, id) in states
            .into_iter()
            .chain([("claimed", "claimed"), ("", "last")])
        {
            let expected = if key == deleted {
                Added::New
            } else {
                Added::Known
            };
            assert_eq!(
                queue.add(id, "").await,
                Ok(expected),
                "{id} without {deleted}"
            );
            assert_eq!(
                queue.add(id, "").await,
                Ok(Added::Known),
                "{id} without {deleted}"
            );
        }
    }
}

#[tokio::test]
async fn item_of_a_deleted_claim_does_not_go_to_a_second_worker() {
    for is_alive in [true, false] {
        let fixture = Fixture::new();
        let queue = &fixture.queue;
        queue.add("a", "old").await.unwrap();
        let old = claim(queue).await;
        fixture.ask::<()>(cmd("DEL").arg(fixture.key("claimed")));
        if is_alive {
            assert_eq!(queue.add("a", "new").await, Ok(Added::New));
            assert!(queue.try_claim().await.unwrap().is_none());
            old.complete().await.unwrap();
        } else {
            let producer = fixture.client(|settings| settings.ttl(ms(200)));
            assert_eq!(producer.add_or_update("a", "new").await, Ok(Added::New));
        }
        let new = next(queue).await;
        assert_eq!((new.payload(), new.attempt()), (&b"new"[..], 1));
    }
}

/// Stores ready items as formats 2 to 4 do: without a state, or with a time and no number.
fn store_released(fixture: &Fixture, items: &[(String, &str)], state: Option<&str>) {
    let (mut fields, mut ready) = (cmd("HSET"), cmd("RPUSH"));
    fields.arg(fixture.key("items"));
    ready.arg(fixture.key("ready"));
    for (id, payload) in items {
        fields
            .arg(format!("p:{id}"))
            .arg(payload)
            .arg(state.map(|state| (format!("a:{id}"), state)));
        ready.arg(id);
    }
    fixture.ask::<()>(&fields);
    fixture.ask::<()>(&ready);
}

#[tokio::test]
async fn items_of_released_states_are_known_until_their_list_is_deleted() {
    for (count, state) in [(200, None), (2_000, Some("0\0n1700000000000"))] {
        let fixture = Fixture::new();
        let (queue, items) = (&fixture.queue, items(count, ""));
        store_released(&fixture, &items, state);
        add_all(queue, &items, Added::Known).await;
        assert_eq!(queue.compare_keys().await, Ok(Ordering::Equal));
        fixture.ask::<()>(cmd("DEL").arg(fixture.key("ready")));
        queue.add("first", "").await.unwrap();
        add_all(queue, &items, Added::New).await;
    }
    for state in [None, Some("0\0n4700000000000")] {
        let fixture = Fixture::new();
        fixture.queue.add("first", "").await.unwrap();
        store_released(&fixture, &items(300, ""), state);
        add_all(&fixture.queue, &items(300, ""), Added::Known).await;
    }
}

#[tokio::test]
async fn known_id_takes_few_commands_in_a_long_queue() {
    let Some(servers) = own_servers(1) else {
        return;
    };
    let queue = queue(&servers[0].url(), "jobs", |settings| settings);
    add_all(&queue, &items(5_000, ""), Added::New).await;
    assert_eq!(queue.add("4999", "").await, Ok(Added::Known));
    assert_eq!(
        ["lindex", "lrem", "zscore"].map(|name| servers[0].command_calls(name)),
        [1, 0, 0]
    );
}
