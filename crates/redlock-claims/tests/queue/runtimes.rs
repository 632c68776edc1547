//! A queue works on other runtimes than tokio, and outlives a runtime.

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

#[test]
fn claims_of_a_stopped_runtime_keep_their_items_until_close() {
    let node = shared_primaries(1).remove(0);
    let config = Config::builder()
        .ttl(10 * HANG_LIMIT)
        .operation_timeout(HANG_LIMIT);
    let config = config.build().unwrap();

    for closes_manager in [false, true] {
        let name = unique("stopped");
        let open = || {
            let manager = redlock_tokio::Manager::single(node.url(), config.clone()).unwrap();
            (
                redlock_claims::Claims::new(&manager, &*name).unwrap(),
                manager,
            )
        };
        let ((queue, manager), (observer, _)) = (open(), open());
        let [main, worker] = [(); 2].map(|()| tokio::runtime::Runtime::new().unwrap());
        let claimed = || main.block_on(observer.counts()).unwrap().claimed;

        let [dropped, owned] = ["a", "b"].map(|id| {
            main.block_on(queue.add(id, "")).unwrap();
            worker.block_on(queue.try_claim()).unwrap().unwrap()
        });
        drop(worker);
        assert!(!owned.is_valid());
        assert_eq!(claimed(), 2);

        drop(dropped);
        if closes_manager {
            drop((owned, queue));
            main.block_on(manager.close());
        } else {
            main.block_on(queue.close());
        }
        assert_eq!(claimed(), 0);
    }
}

#[test]
fn claim_that_is_dropped_in_another_runtime_is_back_in_its_queue() {
    let node = shared_primaries(1).remove(0);
    let config = Config::builder()
        .ttl(10 * HANG_LIMIT)
        .operation_timeout(HANG_LIMIT);
    let manager = redlock_tokio::Manager::single(node.url(), config.build().unwrap()).unwrap();
    let [own, short, running] = [(); 3].map(|()| {
        let mut builder = tokio::runtime::Builder::new_current_thread();
        builder.enable_all().build().unwrap()
    });

    let queue = redlock_claims::Claims::new(&manager, unique("moved")).unwrap();
    let claim = || own.block_on(queue.try_claim()).unwrap().expect("the item");
    own.block_on(queue.add("a", "")).unwrap();

    // This runtime stops before it has connected, so the claim's own gives the item back.
    let first = claim();
    short.block_on(async move { drop(first) });
    drop(short);

    // This one gives it back itself, while the claim's own is idle.
    let second = claim();
    running.block_on(async {
        drop(second);
        assert_eq!(queue.counts().await.unwrap().claimed, 0);
    });
}

#[test]
fn third_runtime_does_not_wait_for_the_idle_runtime_of_a_dropped_claim() {
    let node = shared_primaries(1).remove(0);
    let config = Config::builder()
        .ttl(10 * HANG_LIMIT)
        .operation_timeout(HANG_LIMIT);
    let manager = redlock_tokio::Manager::single(node.url(), config.build().unwrap()).unwrap();
    let [idle, short, third] = [(); 3].map(|()| {
        let mut builder = tokio::runtime::Builder::new_current_thread();
        builder.enable_all().build().unwrap()
    });

    let queue = redlock_claims::Claims::new(&manager, unique("idle")).unwrap();
    idle.block_on(queue.add("a", "")).unwrap();
    let first = idle.block_on(queue.try_claim()).unwrap().expect("the item");
    short.block_on(async move { drop(first) });
    drop(short);

    third.block_on(async {
        // This is shorter than the operation timeout, after which the wait would end.
        let claimed = tokio::time::timeout(HANG_LIMIT / 2, queue.try_claim()).await;
        let second = claimed.unwrap().unwrap().expect("the item");
        second.complete().await.unwrap();
    });
}
