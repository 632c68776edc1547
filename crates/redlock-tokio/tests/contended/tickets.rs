//! Tickets and shared fencing counters on real servers, with many clients and only the documented rights.

use std::time::Duration;

use redlock_tests::harness::{HANG_LIMIT, Relay, Server, may_own_servers};
use redlock_tokio::{Config, Error, Manager};
use tokio::task::JoinSet;

const CLIENTS: usize = 64;
const SPAN: Duration = Duration::from_secs(3_600);
/// Later than any wall clock, so that counters differ until a second step raises them.
const AHEAD: u64 = 4_000_000_000_000_000;

fn server() -> Server {
    let user = "user locker on >secret ~lock:* -@all +set +eval +evalsha +get +del +pexpire +exists +incr +psetex";
    Server::builder().direct().config(user).start()
}

fn manager(addresses: &[&str]) -> Manager {
    let config = Config::builder()
        .ttl(4 * HANG_LIMIT)
        .fencing_by_clock(false)
        .operation_timeout(HANG_LIMIT)
        .build()
        .unwrap();
    let urls: Vec<_> = addresses
        .iter()
        .map(|address| format!("redis://locker:secret@{address}"))
        .collect();
    if let [url] = &urls[..] {
        Manager::single(url, config)
    } else {
        Manager::redlock(urls, config)
    }
    .unwrap()
}

#[tokio::test]
async fn one_of_many_receivers_gets_the_lease() {
    if !may_own_servers() {
        return;
    }
    let server = server();
    let giver = manager(&[server.address()]);
    let ticket = giver
        .lock("lock:a")
        .acquire()
        .await
        .unwrap()
        .hand_over(SPAN)
        .await
        .unwrap();
    giver.close().await;
    let receivers = (0..CLIENTS).map(|_| {
        let (lock, ticket) = (manager(&[server.address()]).lock("lock:a"), ticket.clone());
        async move { lock.take_over(&ticket).await }
    });
    let mut results = receivers.collect::<JoinSet<_>>().join_all().await;
    results.retain(|result| !matches!(result, Err(Error::LockLost(_))));
    assert_eq!(results.len(), 1, "{results:?}");
    results.remove(0).unwrap().release().await.unwrap();
    assert_eq!(server.get("lock:a"), None);
}

#[tokio::test]
#[ignore = "slow"]
async fn many_clients_share_a_counter_with_one_node_down_and_one_far_away() {
    if !may_own_servers() {
        return;
    }
    let [near, far] = [server(), server()];
    let [relay, down] = [far.address(), far.address()].map(Relay::start);
    relay.delay_requests(Duration::from_millis(30));
    down.refuse(true);
    near.set("lock:fence", &AHEAD.to_string());
    let clients = (0..CLIENTS).map(|client| {
        let manager = manager(&[near.address(), relay.address(), down.address()]);
        async move {
            let resources = [format!("lock:{client}"), format!("lock:{client}:other")];
            let lock = manager
                .lock(resources[0].as_str())
                .label("job")
                .shared_fencing("lock:fence");
            let both = manager
                .lock_all(resources)
                .shared_fencing("lock:fence")
                .try_acquire()
                .await
                .unwrap();
            let first = both.fencing_token().unwrap();
            both.release().await.unwrap();
            let given = lock.try_acquire().await.unwrap();
            let second = given.fencing_token().unwrap();
            let taken = lock
                .take_over(&given.hand_over(SPAN).await.unwrap())
                .await
                .unwrap();
            assert!(AHEAD < first.get() && first < second && Some(second) < taken.fencing_token());
            taken.release().await.unwrap();
        }
    });
    clients.collect::<JoinSet<_>>().join_all().await;
    assert_eq!(near.keys(), ["lock:fence"]);
}

#[tokio::test]
async fn receiver_without_scripts_is_told_so_and_leaves_the_ticket() {
    if !may_own_servers() {
        return;
    }
    let server = Server::builder()
        .direct()
        .config("user locker on >secret ~* +@all -eval -evalsha")
        .start();
    let receiver = manager(&[server.address()]);
    let lock = Manager::single(server.url(), receiver.config().clone())
        .unwrap()
        .lock("a")
        .fencing("fence");
    let ticket = lock.acquire().await.unwrap().hand_over(SPAN).await.unwrap();
    let error = receiver.lock("a").take_over(&ticket).await.unwrap_err();
    assert!(
        matches!(error, Error::NotAcquired(_)) && error.to_string().contains("'eval'"),
        "{error}"
    );
    assert_eq!(
        lock.take_over(&ticket)
            .await
            .unwrap()
            .fencing_token()
            .unwrap()
            .get(),
        2
    );
}
