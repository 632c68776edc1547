//! What an operator can learn about a queue.

use std::time::SystemTime;

use redis::cmd;
use redlock_claims::Item;
use redlock_tests::harness::{HANG_LIMIT, Stopwatch};
use tokio::time::sleep;

use crate::support::{Fixture, Queue, claim, eventually, ms, next, unrenewed};

fn server_time(fixture: &Fixture) -> SystemTime {
    let (seconds, micros): (u64, u64) = fixture.ask(&cmd("TIME"));
    SystemTime::UNIX_EPOCH + ms(seconds * 1_000 + micros / 1_000)
}

async fn only_failed(queue: &Queue) -> Item {
    <[Item; 1]>::try_from(queue.failed(9).await.unwrap())
        .unwrap()
        .into_iter()
        .next()
        .unwrap()
}

#[tokio::test]
async fn item_is_set_aside_at_once_with_its_reason_and_time() {
    let fixture = Fixture::new();
    let (queue, before) = (&fixture.queue, server_time(&fixture));
    queue.add("a\n", b"\x1b[2J\xff").await.unwrap();
    let first = claim(queue).await;
    assert!(!first.is_last_attempt());
    first.set_aside("no\0image\x1b").await.unwrap();
    assert!(queue.try_claim().await.unwrap().is_none());
    let item = only_failed(queue).await;
    assert_eq!(
        (item.attempt, item.reason.as_deref(), item.claimed_until),
        (1, Some("no\0image\x1b"), None)
    );
    assert!((before..=server_time(&fixture)).contains(&item.failed_at.unwrap()));
    let text = format!("{item:?}");
    assert!(
        text.starts_with(r#"Item { id: "a\n", payload: b"\x1b[2J\xff", attempt: 1, failed_at: "#),
        "{text}"
    );
    assert!(
        text.ends_with(r#"s after 1970, reason: "no\0image\u{1b}", .. }"#),
        "{text}"
    );

    // A long reason is cut between two characters.
    for (reason, stored) in [
        ("€".repeat(100_000), Some("€".repeat(170))),
        (String::new(), None),
    ] {
        assert_eq!(queue.revive("a\n").await, Ok(true));
        claim(queue).await.set_aside(&reason).await.unwrap();
        assert_eq!(
            only_failed(queue).await.reason.as_deref(),
            stored.as_deref()
        );
    }
    assert_eq!(queue.remove("a\n").await, Ok(true));
    assert_eq!(
        fixture.ask::<Vec<String>>(cmd("HKEYS").arg(fixture.key("items"))),
        ["fence"]
    );
}

#[tokio::test]
async fn each_end_of_the_last_attempt_has_its_reason() {
    let fixture = Fixture::new();
    let (queue, crashing) = (
        fixture.client(|settings| settings.attempts(2)),
        fixture.client(|settings| unrenewed(settings).attempts(2)),
    );
    for words in ["attempt failed", "dropped", "ran out"] {
        queue.add_or_update("a", "").await.unwrap();
        let first = claim(&queue).await;
        assert!(!first.is_last_attempt());
        first.retry_in(ms(0)).await.unwrap();
        let last = next(if words == "ran out" {
            &crashing
        } else {
            &queue
        })
        .await;
        assert!(last.is_last_attempt());
        match words {
            "attempt failed" => last.retry_in(HANG_LIMIT).await.unwrap(),
            "dropped" => drop(last),
            _ => {
                std::mem::forget(last);
                fixture.expire_claims();
                assert!(queue.try_claim().await.unwrap().is_none());
            }
        }
        eventually(&queue, [0, 0, 0, 1]).await;
        let item = only_failed(&queue).await;
        assert!(
            item.attempt == 2 && item.reason.as_ref().unwrap().contains(words),
            "{item:?}"
        );
    }
}

#[tokio::test]
async fn claimed_items_come_in_pages_without_their_tokens() {
    let fixture = Fixture::new();
    let (queue, mut claims) = (&fixture.queue, Vec::new());
    for id in ["a", "b", "c"] {
        queue.add(id, id).await.unwrap();
        claims.push(claim(queue).await);
    }
    for (claim, factor) in claims.iter().zip([30, 10, 20]) {
        claim.extend(factor * HANG_LIMIT).await.unwrap();
    }
    let first = queue.claimed(2).await.unwrap();
    let all = [
        &first[..],
        &queue.claimed_after(&first[1], 9).await.unwrap(),
    ]
    .concat();
    assert_eq!(
        Vec::from_iter(all.iter().map(|item| &*item.id)),
        ["b", "c", "a"]
    );
    let tokens: Vec<String> = fixture.ask(cmd("ZRANGE").arg(fixture.key("claimed")).arg(0).arg(-1));
    for (item, token) in all.iter().zip(tokens) {
        assert!(
            item.claimed_until > Some(server_time(&fixture)) && item.failed_at.is_none(),
            "{item:?}"
        );
        assert!(
            item.attempt == 1 && *item.payload == *item.id.as_bytes(),
            "{item:?}"
        );
        assert!(!format!("{item:?}").contains(&token));
    }
}

#[tokio::test]
async fn status_has_the_age_of_the_oldest_item_that_waits() {
    let fixture = Fixture::new();
    let queue = &fixture.queue;
    let age = async || queue.status().await.unwrap().unwrap().oldest_age;
    assert!(queue.try_claim().await.unwrap().is_none());
    assert_eq!(queue.status().await, Ok(None));
    queue.add_in(10 * HANG_LIMIT, "not due", "").await.unwrap();
    assert_eq!(age().await, None);

    let watch = Stopwatch::start();
    for id in ["given back", "old"] {
        queue.add(id, "").await.unwrap();
    }
    sleep(ms(100)).await;
    queue.add_or_update("old", "new").await.unwrap();
    claim(queue).await.release().await.unwrap();
    let oldest = age().await.unwrap();
    assert!(
        oldest >= ms(99) && oldest <= watch.elapsed() + ms(2),
        "{oldest:?}"
    );

    for id in ["given back", "old", "not due"] {
        assert_eq!(queue.remove(id).await, Ok(true));
    }
    assert_eq!(age().await, None, "an empty queue is still known");
}

#[tokio::test]
async fn only_a_reason_that_is_cut_is_marked() {
    let queue = Fixture::new().queue;
    let like_a_mark = "x".repeat(506) + " [...]";
    for (reason, kept) in [
        (like_a_mark, 512),
        ("x".repeat(513), 512),
        ("x".repeat(509) + "🦀", 509),
    ] {
        queue.add_or_update("a", "").await.unwrap();
        claim(&queue).await.set_aside(&reason).await.unwrap();
        let item = only_failed(&queue).await;
        assert_eq!(
            (item.reason.as_deref(), item.is_reason_cut),
            (Some(&reason[..kept]), kept < reason.len())
        );
    }
}
