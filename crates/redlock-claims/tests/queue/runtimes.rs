//! A queue works on other runtimes than tokio.

use redlock_smol::claims::Claims;
use redlock_smol::{Config, Manager};
use redlock_tests::harness::{HANG_LIMIT, shared_primaries, unique};

#[test]
fn waiting_worker_gets_an_item_on_smol() {
    let node = shared_primaries(1).remove(0);
    smol::block_on(async {
        let config = Config::builder()
            .ttl(HANG_LIMIT)
            .operation_timeout(HANG_LIMIT)
            .build()
            .unwrap();
        let queue = Claims::new(
            &Manager::single(node.url(), config).unwrap(),
            unique("smol"),
        )
        .unwrap();
        let worker = queue.clone();
        let work = smol::spawn(async move {
            let claim = worker
                .claim_within(HANG_LIMIT)
                .await
                .unwrap()
                .expect("an item");
            claim
                .run(smol::Timer::after(std::time::Duration::from_millis(1)))
                .await
                .unwrap();
            claim.complete().await
        });
        queue.add("a", "").await.unwrap();
        work.await.unwrap();
        assert_eq!(queue.counts().await.unwrap().completed, 1);
        queue.close().await;
    });
}

#[test]
fn delayed_item_comes_on_async_std() {
    let node = shared_primaries(1).remove(0);
    let config = Config::builder()
        .ttl(HANG_LIMIT)
        .operation_timeout(HANG_LIMIT)
        .build()
        .unwrap();
    let manager = redlock_async_std::Manager::single(node.url(), config).unwrap();
    let queue = redlock_async_std::claims::Claims::new(&manager, unique("async-std")).unwrap();
    smol::block_on(async {
        queue
            .add_in(std::time::Duration::from_millis(50), "a", "")
            .await
            .unwrap();
        queue
            .claim_within(HANG_LIMIT)
            .await
            .unwrap()
            .expect("an item")
            .complete()
            .await
            .unwrap();
    });
}
