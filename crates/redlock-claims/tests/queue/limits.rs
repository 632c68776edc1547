//! Large items, long lists, and a server that is full.

use std::assert_matches;
use std::time::Duration;

use futures_util::future::join_all;
use redis::cmd;
use redlock_claims::{Claims, Error, MAX_PAYLOAD};
use redlock_tests::harness::{HANG_LIMIT, Relay, Server, may_own_servers, wait_until};
use redlock_tokio::{Config, Manager};

use crate::support::{Fixture, claim, ms, next, numbers, queue};

#[tokio::test]
async fn items_that_look_like_the_protocol_arrive() {
    let queue = Fixture::new().client(|settings| settings.attempts(1));
    for part in ["\n", "7\n", "\r\n", "$1\r\n", "*9\r\n", "\0"] {
        let text = part.repeat(MAX_PAYLOAD / part.len());
        queue.add(&text, &text).await.unwrap();
        let claim = claim(&queue).await;
        assert!(
            claim.id() == text && claim.payload() == text.as_bytes(),
            "{part:?}"
        );
        claim.retry_in(ms(0)).await.unwrap();
    }
    let failed = queue.failed(9).await.unwrap();
    assert!(
        failed.len() == 6
            && failed
                .iter()
                .all(|item| item.id.as_bytes() == &*item.payload)
    );
}

#[tokio::test]
async fn longest_delay_keeps_no_other_item_waiting() {
    let queue = Fixture::new().queue;
    queue.add_in(Duration::MAX, "never", "").await.unwrap();
    assert!(queue.claim_within(ms(10)).await.unwrap().is_none());
    queue.add_in(ms(10), "soon", "").await.unwrap();
    assert_eq!(next(&queue).await.id(), "soon");
}

/// Each list is longer than one reply may be.
#[tokio::test]
async fn long_list_of_failed_items_comes_in_pages() {
    for (count, size) in [(70, MAX_PAYLOAD), (3_000, 10)] {
        let fixture = Fixture::new();
        let (mut payloads, mut times) = (cmd("HSET"), cmd("ZADD"));
        payloads.arg(fixture.key("items"));
        times.arg(fixture.key("failed"));
        // Many have the same time, and other programs have added ids that are not UTF-8.
        for number in 0..count {
            let id = [&b"\xff"[..], format!("{number:04}").as_bytes()].concat();
            payloads
                .arg([&b"p:"[..], &id].concat())
                .arg(vec![b'\n'; size]);
            times.arg(number / 500).arg(id);
        }
        (0..300).for_each(|number| _ = times.arg(0).arg(format!("deleted {number}")));
        fixture.ask::<()>(&payloads);
        fixture.ask::<()>(&times);

        let queue = &fixture.queue;
        let (all, added) = tokio::join!(queue.failed(u32::MAX), queue.add("beside", ""));
        let (all, _) = (all.unwrap(), added.unwrap());
        assert!(all.len() == count && all.is_sorted_by(|first, second| first.id < second.id));
        assert!(queue.failed(7).await.unwrap() == all[..7]);
        assert!(queue.failed_after(&all[6], 50).await.unwrap() == all[7..57]);
        fixture.ask::<()>(cmd("DEL").arg(fixture.key("items")));
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn workers_alone_drain_a_full_server() {
    redlock_tests::needs!(ServerErrors, Administration);
    if !may_own_servers() {
        return;
    }
    let server = Server::builder()
        .arg("--maxmemory", "8mb")
        .arg("--maxmemory-policy", "noeviction")
        .start();
    let client = || queue(&server.url(), "full", |settings| settings.attempts(2));
    let (queue, mut added) = (client(), 0);
    let refused = loop {
        match queue.add(&added.to_string(), [0; 20_000]).await {
            Ok(_) => added += 1,
            Err(error) => break error,
        }
    };
    assert_matches!(&refused, Error::Server(fault) if fault.cause().code() == Some("OOM"));
    assert!(refused.is_transient() && added > 100, "{added}");

    // From here on the server is full, whatever is deleted.
    server.config_set("maxmemory", "100kb");
    assert!(
        queue.add_or_update("0", "").await.is_err()
            && queue.add_in(ms(1), "new", "").await.is_err()
    );
    claim(&queue).await.release().await.unwrap();
    for _ in 0..2 {
        claim(&queue).await.retry_in(ms(0)).await.unwrap();
    }
    assert_eq!(queue.failed(9).await.unwrap().len(), 1);
    assert_eq!(queue.revive("0").await, Ok(true));
    let refused = claim(&queue).await;
    let id = refused.id().to_owned();
    refused.set_aside("a reason").await.unwrap();
    assert_eq!(queue.status().await.unwrap().unwrap().counts.failed, 1);
    assert_eq!(queue.revive(&id).await, Ok(true));
    let last = claim(&queue).await;
    claim(&queue).await.retry_in(ms(1)).await.unwrap();
    let work = async |_| {
        let queue = client();
        while let Some(claim) = queue.try_claim().await.unwrap() {
            claim.extend(HANG_LIMIT).await.unwrap();
            claim.complete().await.unwrap();
        }
    };
    join_all((0..4).map(work)).await;
    // A worker that has to wait gets its item too.
    last.retry_in(ms(200)).await.unwrap();
    next(&queue).await.complete().await.unwrap();
    assert_eq!(
        (
            numbers(&queue).await,
            queue.counts().await.unwrap().completed
        ),
        ([0; 4], added)
    );
}

/// Runs alone, because the server must reply within the default timeout.
#[tokio::test]
#[ignore = "needs a quiet machine"]
async fn serial_burst_of_adds_succeeds_with_the_default_timeout() {
    let Some(servers) = redlock_tests::harness::own_servers(1) else {
        return;
    };
    let manager = Manager::single(servers[0].url(), Config::default()).unwrap();
    let queue = Claims::new(&manager, "burst").unwrap();
    let count = if std::env::var_os("REDLOCK_LONG").is_some() {
        100_000
    } else {
        20_000
    };
    let ids: Vec<_> = (0..count).map(|id: u64| id.to_string()).collect();
    let added = join_all(ids.iter().map(|id| queue.add(id, "payload"))).await;
    assert_eq!(added.into_iter().find_map(Result::err), None);
    assert_eq!(numbers(&queue).await, [count, 0, 0, 0]);
}

#[tokio::test]
async fn full_cache_that_evicts_takes_no_item_if_it_could_evict_that() {
    redlock_tests::needs!(ServerErrors, Administration);
    if !may_own_servers() {
        return;
    }
    for (policy, is_refused) in [("allkeys-lru", true), ("volatile-lru", false)] {
        let server = Server::builder()
            .direct()
            .arg("--maxmemory", "64mb")
            .arg("--maxmemory-policy", policy)
            .start();
        server.set_px("old page", "", HANG_LIMIT);
        server.config_set("maxmemory", "1");
        wait_until("the page is evicted", HANG_LIMIT, || {
            server.get("old page").is_none()
        });
        server.config_set("maxmemory", "64mb");

        let queue = queue(&server.url(), "cached", |settings| settings);
        queue.add("early", "").await.unwrap();

        let mut page = cmd("SETRANGE");
        page.arg("page").arg(20_000_000).arg("x");
        page.exec(&mut server.connection()).unwrap();
        let used: u64 = server.info("used_memory").unwrap().parse().unwrap();
        server.config_set("maxmemory", &(used + used / 20).to_string());
        tokio::time::sleep(ms(200)).await;

        let added = queue.add("late", "").await;
        assert_eq!(added.is_err(), is_refused, "{policy}");
        if let Err(error) = added {
            assert!(
                error.is_transient() && error.to_string().contains("allow_eviction"),
                "{error}"
            );
        }

        // Workers go on, and find no item that was refused.
        let early = claim(&queue).await;
        assert_eq!(early.require_fencing_token().ok(), early.fencing_token());
        early.complete().await.unwrap();
        assert_eq!(
            queue.try_claim().await.unwrap().is_none(),
            is_refused,
            "{policy}"
        );
    }
}

/// The dial asks for `INFO` first, and two round trips are longer than the timeout. Before Redis 7,
/// it takes a further one.
#[tokio::test]
#[ignore = "slow"]
async fn first_add_and_first_read_succeed_on_a_far_server() {
    if !may_own_servers() {
        return;
    }
    let server = Server::builder().direct().start();
    let relay = Relay::start(server.address());
    relay.delay_replies(ms(3_000));
    let config = Config::builder()
        .operation_timeout(ms(5_500))
        .build()
        .unwrap();
    let manager = Manager::single(relay.url(), config).unwrap();
    let queue = Claims::new(&manager, "far").unwrap();

    let (added, holder) = tokio::join!(queue.add("first", ""), manager.holder("lock"));
    added.unwrap();
    assert!(holder.unwrap().is_none());
}
