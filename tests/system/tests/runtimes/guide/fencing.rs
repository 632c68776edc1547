//! The listing of the chapter on fencing.

use redlock_tests::harness::{Cluster, HANG_LIMIT, may_own_servers};
use redlock_tests::manual::{code_blocks, commands};
use redlock_tokio::{Config, Manager, MemoryServer, Tokio};

use super::hello::OUTPUT;

in_memory!("guide/4-fencing": paused_holder = 0);

#[tokio::test(start_paused = true)]
async fn late_write_is_rejected_in_each_run() {
    let server = MemoryServer::new(Tokio::default());
    let page = super::chapter("guide/4-fencing");
    let [(_, printed)] = commands(&page);

    let with_any_token = |text: &str| text.replace(|it: char| it.is_ascii_digit(), "0");

    for _ in 0..2 {
        paused_holder::run(&server).await;
        assert_eq!(with_any_token(&OUTPUT.take()), with_any_token(printed));
    }
}

#[tokio::test]
async fn names_of_the_lock_and_its_counter_work_on_a_cluster() {
    if !may_own_servers() {
        return;
    }
    let page = super::chapter("guide/4-fencing");
    let (_, code) = code_blocks(&page).find(|block| block.0 == "rust").unwrap();
    let mut names = code.split('"').filter(|text| text.starts_with("lock:"));
    let (resource, counter) = (names.next().unwrap(), names.next().unwrap());
    let cluster = Cluster::start();
    let manager = Manager::single(cluster.url(), Config::default()).unwrap();

    let lock = manager.lock(resource).fencing(counter);
    let lease = lock.acquire_within(HANG_LIMIT).await.unwrap();

    assert!(lease.fencing_token().is_some());
}
