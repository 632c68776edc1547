//! Uses the queues of a fixture.

use std::collections::BTreeMap;
use std::time::Duration;

use redis::Commands as _;
use redlock_claims::{Added, Claim, Claims};
use redlock_tokio::Tokio;

use crate::entry::without_times;
use crate::fixture::Loaded;

/// After this time, all stored claims have expired, and all delayed items are due.
const TWO_HOURS: Duration = Duration::from_secs(7_200);

pub(crate) async fn items_are_counted_and_listed(stored: &Loaded) {
    let queue = stored.queue("work");
    let has_marks = stored.format >= 4;

    let status = queue.status().await.unwrap().unwrap();
    let counts = status.counts;
    assert_eq!(
        [
            counts.ready,
            counts.later,
            counts.claimed,
            counts.failed,
            counts.completed
        ],
        [2, 1, 1, 1, 1]
    );
    assert_eq!(status.oldest_age.is_some(), has_marks);

    let [claimed] = queue.claimed(9).await.unwrap().try_into().unwrap();
    assert_eq!(
        (&*claimed.id, &*claimed.payload, claimed.attempt),
        ("claimed", &b"3"[..], 1)
    );

    let [failed] = queue.failed(9).await.unwrap().try_into().unwrap();
    assert_eq!(
        (&*failed.id, &*failed.payload, failed.attempt),
        ("failed", &b"2"[..], 2)
    );
    assert_eq!(
        failed.reason.as_deref(),
        has_marks.then_some("the last attempt failed")
    );

    for id in ["failed", "claimed", "returned", "ready", "delayed"] {
        assert_eq!(queue.add(id, "other").await, Ok(Added::Known), "{id}");
    }
}

pub(crate) async fn each_item_is_completed(stored: &Loaded) {
    let queue = stored.queue("work");
    let added: u64 = stored
        .value("string", "{work}:added", "stays")
        .parse()
        .unwrap();

    let returned = claim(&queue, "returned 4 1").await;
    assert_eq!(returned.fencing_token().unwrap().get(), 6);
    returned.release().await.unwrap();
    assert_eq!(
        stored.redis.get("{work}:added"),
        Some((added + 1).to_string())
    );
    if stored.format >= 4 {
        let old = stored.value("hash", "{work}:items", "a:returned");
        let new = &fields(stored, "work")["a:returned"];
        assert_eq!(without_times(new), without_times(old));
    }
    complete(&queue, &["returned 4 1", "ready 5 1"]).await;

    stored.set_clock(TWO_HOURS);
    complete(&queue, &["claimed 3 2", "delayed 6 1"]).await;
    assert_eq!(queue.revive("failed").await, Ok(true));
    complete(&queue, &["failed 2 1"]).await;

    assert_empty(stored, "work", "done=6 fence=11");
}

pub(crate) async fn updated_item_begins_again(stored: &Loaded) {
    complete(&stored.queue("updates"), &["updated new 1"]).await;
    assert_empty(stored, "updates", "done=1 fence=2");
}

/// Without the field `turn`, the due item would be the first. Without the mark of a new item, it
/// would be the last.
pub(crate) async fn ready_and_due_items_take_turns(stored: &Loaded) {
    let items = ["ready-1 r 1", "due-2 d 1", "ready-2 r 1"];
    complete(&stored.queue("turns"), &items).await;
    assert_empty(stored, "turns", "done=4 fence=4 turn=1");
}

pub(crate) async fn reason_is_read(stored: &Loaded, name: &str, reason: &str, is_cut: bool) {
    let queue = stored.queue(name);
    let [item] = queue.failed(9).await.unwrap().try_into().unwrap();
    assert_eq!(
        (item.reason.as_deref(), item.is_reason_cut),
        (Some(reason), is_cut)
    );

    assert_eq!(queue.revive("refused").await, Ok(true));
    complete(&queue, &["refused r 1"]).await;
    assert_empty(stored, name, "done=1 fence=2");
}

/// Without the mark of a crash, or without the field `alone`, the ready item would be claimed.
pub(crate) async fn suspect_waits_for_the_claim_of_another(stored: &Loaded) {
    let queue = stored.queue("crashes");
    assert!(queue.try_claim().await.unwrap().is_none());

    let counts = queue.counts().await.unwrap();
    assert_eq!([counts.ready, counts.claimed, counts.suspects], [0, 1, 1]);
}

/// Without the field `was_alone`, the suspect would be the first.
pub(crate) async fn suspect_lets_an_item_pass(stored: &Loaded) {
    let queue = stored.queue("suspects");
    assert_eq!(queue.counts().await.unwrap().suspects, 1);

    claim(&queue, "ordinary o 1")
        .await
        .complete()
        .await
        .unwrap();
    complete(&queue, &["a 1 2"]).await;
    assert_eq!(queue.counts().await.unwrap().completed, 3);
}

pub(crate) async fn update_keeps_the_sequence_number(stored: &Loaded) {
    let queue = stored.queue("work");
    assert_eq!(queue.add_or_update("ready", "5").await, Ok(Added::Known));

    let old = stored.value("hash", "{work}:items", "a:ready");
    assert_eq!(without_times(old), "0\0nMILLIS\x006");
    assert_eq!(fields(stored, "work")["a:ready"], old);
}

/// Claims an item, which must be `ID PAYLOAD ATTEMPT`.
async fn claim(queue: &Claims<Tokio>, expected: &str) -> Claim<Tokio> {
    let claim = queue.try_claim().await.unwrap().expect(expected);
    let payload = String::from_utf8_lossy(claim.payload());
    assert_eq!(
        format!("{} {payload} {}", claim.id(), claim.attempt()),
        expected
    );
    claim
}

/// Completes these items, which must come in this order and be all that can be claimed.
async fn complete(queue: &Claims<Tokio>, items: &[&str]) {
    for item in items {
        claim(queue, item).await.complete().await.unwrap();
    }
    assert!(queue.try_claim().await.unwrap().is_none());
}

/// Checks that a queue has only its counter and these fields left, so that none was ignored.
#[track_caller]
fn assert_empty(stored: &Loaded, name: &str, expected: &str) {
    let mut keys = stored.redis.keys_matching(&format!("{{{name}}}*"));
    keys.sort();
    assert_eq!(
        keys,
        ["added", "items"].map(|suffix| format!("{{{name}}}:{suffix}"))
    );

    let left = fields(stored, name).into_iter();
    let left = Vec::from_iter(left.map(|(field, value)| format!("{field}={value}")));
    assert_eq!(left.join(" "), expected);
}

fn fields(stored: &Loaded, name: &str) -> BTreeMap<String, String> {
    let key = format!("{{{name}}}:items");
    stored.redis.connection().hgetall(key).unwrap()
}
