//! Many items in one call.

use std::assert_matches;

use futures_util::future::join_all;
use redlock_claims::{Added, Claims, Error, MAX_PAYLOAD};
use redlock_tests::harness::{HANG_LIMIT, own_servers};
use redlock_tokio::{Config, Fault, Manager, MemoryServer, Tokio};

use crate::support::{Fixture, claim, ms, next, numbers, queue};

#[tokio::test]
async fn each_item_has_its_result_and_keeps_its_order() {
    let fixture = Fixture::new();
    let config = Config::builder()
        .ttl(HANG_LIMIT)
        .operation_timeout(HANG_LIMIT)
        .build()
        .unwrap();
    let manager = Manager::single(fixture.node.url(), config).unwrap();
    let (queue, size) = (
        Claims::new(&manager, &*fixture.name).unwrap(),
        MAX_PAYLOAD + 1,
    );
    queue.add("known", "old").await.unwrap();
    let large = "x".repeat(size);
    let items = [
        ("", ""),
        ("b", "1"),
        ("known", "new"),
        ("large", &large),
        ("a", "2"),
        ("b", "3"),
        ("", ""),
    ];
    let (new, known, empty) = (Ok(Added::New), Ok(Added::Known), Err(Error::EmptyId));
    let too_large = Err(Error::PayloadTooLarge { size });
    let expected = [&empty, &new, &known, &too_large, &new, &known, &empty].map(Clone::clone);
    assert_eq!(queue.add_many(&items).await, expected);
    assert_eq!(queue.add_many(&items[..0]).await, []);
    assert_eq!(
        (manager.stats().items_added, numbers(&queue).await),
        (3, [3, 0, 0, 0])
    );
    for (id, payload) in [("known", "old"), ("b", "1"), ("a", "2")] {
        let claim = claim(&queue).await;
        assert_eq!((claim.id(), claim.payload()), (id, payload.as_bytes()));
        claim.complete().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn long_input_is_split_by_number_and_by_size() {
    for (count, size, scripts) in [(20_000, 10, 40), (40, MAX_PAYLOAD - 8, 20)] {
        let Some(servers) = own_servers(1) else {
            return;
        };
        let (server, queue) = (
            &servers[0],
            queue(&servers[0].url(), "jobs", |settings| settings),
        );
        let items = Vec::from_iter((0..count).map(|id| (id.to_string(), vec![b'\n'; size])));
        for expected in [Added::New, Added::Known] {
            // In a task, for which the future must be `Send`.
            let (queue, items) = (queue.clone(), items.clone());
            let added = tokio::spawn(async move { queue.add_many(&items).await })
                .await
                .unwrap();
            assert!(added.len() == count && added.iter().all(|added| *added == Ok(expected)));
        }
        // The first batch is smaller, because the link has shown nothing yet.
        assert!((scripts..=scripts + 1).contains(&server.command_calls("rpush")));
        let ready: Vec<String> = redis::cmd("LRANGE")
            .arg(&["{jobs}:ready", "0", "-1"])
            .query(&mut server.connection())
            .unwrap();
        assert!(ready.iter().eq(items.iter().map(|(id, _)| id)));
    }
}

#[tokio::test(start_paused = true)]
async fn items_behind_a_batch_that_fails_are_not_sent() {
    let server = MemoryServer::new(Tokio::default());
    let queue = Claims::new(
        &Manager::single(&server, Config::default()).unwrap(),
        "work",
    )
    .unwrap();
    server.set_reply_delay(ms(100));
    let items = Vec::from_iter((0..2_000).map(|id| (id.to_string(), "")));
    let hang = async {
        tokio::time::sleep(ms(50)).await;
        server.hang();
    };
    let (added, ()) = tokio::join!(queue.add_many(&items), hang);
    let is_unknown = |added: &_| matches!(added, Err(Error::Server(Fault::Unknown(_))));
    let is_not_sent = |added: &_| matches!(added, Err(Error::Server(Fault::NotExecuted(_))));
    let stored = added.iter().take_while(|added| added.is_ok()).count();
    let sent = stored
        + added[stored..]
            .iter()
            .take_while(|added| is_unknown(*added))
            .count();
    assert!(
        0 < stored && stored < sent && sent <= stored + 512,
        "{stored}, {sent}"
    );
    assert!(added.len() == 2_000 && added[sent..].iter().all(is_not_sent));
    server.restart_with_data();
    assert!(queue.add_many(&items).await.iter().all(Result::is_ok));
    assert_eq!(numbers(&queue).await, [2_000, 0, 0, 0]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn repeated_id_is_known_although_a_worker_has_completed_it() {
    let Some(servers) = own_servers(1) else {
        return;
    };
    let queue = queue(&servers[0].url(), "jobs", |settings| settings);
    let mut items = Vec::from_iter((0..100_000).map(|id| (id.to_string(), "")));
    items.extend_from_within(..4);

    let workers = join_all((0..4).map(async |_| next(&queue).await.complete().await.unwrap()));
    let (results, _) = tokio::join!(queue.add_many(&items), workers);

    let (first, repeated) = results.split_at(100_000);
    assert!(first.iter().all(|result| *result == Ok(Added::New)));
    assert_eq!(repeated, [Added::Known; 4].map(Ok));
    assert_eq!(numbers(&queue).await, [100_000 - 4, 0, 0, 0]);
}

#[tokio::test(start_paused = true)]
async fn repeated_id_fails_only_if_its_first_valid_item_does() {
    let server = MemoryServer::new(Tokio::default());
    server.set_reply_delay(ms(100));
    let manager = Manager::single(&server, Config::default()).unwrap();
    let queue = Claims::new(&manager, "work").unwrap();

    let too_large = "x".repeat(MAX_PAYLOAD + 1);
    let mut items = vec![("1".to_owned(), too_large.as_str())];
    items.extend((1..2_000).chain([1, 1_999]).map(|id| (id.to_string(), "")));

    let hang_after_first_batch = async {
        tokio::time::sleep(ms(50)).await;
        server.hang();
    };
    let (results, ()) = tokio::join!(queue.add_many(&items), hang_after_first_batch);

    assert_matches!(results[0], Err(Error::PayloadTooLarge { .. }));
    assert_eq!(results[1], Ok(Added::New));
    assert_eq!(results[2_000], Ok(Added::Known));
    assert!(results[1_999].is_err());
    assert_eq!(results[2_001], results[1_999]);
}
