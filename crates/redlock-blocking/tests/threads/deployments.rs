//! The blocking API on real servers.

use std::cell::RefCell;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU32, Ordering};
use std::thread;
use std::time::Duration;

use redlock_blocking::topology::{FindingKind, TopologyReport, Trial};
use redlock_blocking::{Address, BasicAuth, Config, Locks, Manager, credentials_fn};
use redlock_tests::harness::{Cluster, Cut, Relay, Server, may_own_servers};

use crate::HANG;

fn config() -> Config {
    Config::builder()
        .ttl(2 * HANG)
        .operation_timeout(HANG)
        .build()
        .unwrap()
}

#[test]
fn locks_span_the_shards_of_a_cluster() {
    if !may_own_servers() {
        return;
    }
    let (cluster, names) = (Cluster::start(), ["a", "b"]);
    assert_ne!(cluster.shard_of("a"), cluster.shard_of("b"));
    let stored = || names.map(|name| cluster.shards()[cluster.shard_of(name)].get(name).is_some());
    let manager = Manager::single(cluster.url(), config()).unwrap();
    let both = Locks::new(names.map(|name| manager.lock(name)));
    assert_eq!(both.run_within(HANG, |_| stored()).unwrap(), [true; 2]);
    assert_eq!(stored(), [false; 2]);
}

#[test]
fn trial_lease_has_a_key_that_the_user_may_use() {
    if !may_own_servers() {
        return;
    }
    let server = Server::builder()
        .direct()
        .config("user app on >secret ~app:* +@all")
        .start();
    let manager =
        Manager::single(format!("redis://app:secret@{}", server.address()), config()).unwrap();
    let is_untried = |report: TopologyReport| {
        report
            .findings
            .iter()
            .any(|finding| matches!(finding.kind, FindingKind::Untried { .. }))
    };
    assert!(is_untried(manager.verify(HANG).unwrap()));
    assert!(!is_untried(
        manager
            .verify_with(HANG, &Trial::default().key_prefix("app:"))
            .unwrap()
    ));
}

/// The nodes have a password. One is down, and one is 30 ms away. Only the leases protect the counters.
#[test]
fn sixty_four_threads_with_locks_in_both_orders_exclude_each_other() {
    if !may_own_servers() {
        return;
    }
    let servers = [(); 2].map(|()| Server::builder().direct().password("secret").start());
    let [near, far, down] = [0, 1, 1].map(|server| Relay::start(servers[server].address()));
    far.delay_replies(Duration::from_millis(30));
    down.refuse(true);
    let urls = [&near, &far, &down].map(|relay| format!("redis://:secret@{}", relay.address()));
    let manager = &Manager::redlock(urls, config()).unwrap();
    let counters = [const { AtomicU32::new(0) }; 4];
    thread::scope(|scope| {
        for (group, counter) in counters.iter().enumerate() {
            for names in [["a", "b"], ["b", "a"]].repeat(8) {
                let both = Locks::new(names.map(|name| manager.lock(format!("{group}:{name}"))));
                let count = || {
                    let seen = counter.load(Ordering::Relaxed);
                    thread::sleep(Duration::from_millis(1));
                    counter.store(seen + 1, Ordering::Relaxed);
                };
                scope.spawn(move || both.run_within(HANG, |_| count()).unwrap());
            }
        }
    });
    assert_eq!(counters.map(AtomicU32::into_inner), [16; 4]);
}

/// The caller reads its reply, and so is the first to see that the connection has broken.
#[test]
fn credentials_are_provided_in_the_background() {
    static THREADS: Mutex<Vec<Option<String>>> = Mutex::new(Vec::new());
    if !may_own_servers() {
        return;
    }
    let server = Server::builder().direct().password("secret").start();
    let relay = Relay::start(server.address());
    let credentials = credentials_fn(|| async {
        THREADS
            .lock()
            .unwrap()
            .push(thread::current().name().map(Into::into));
        Ok(BasicAuth::new(String::new(), "secret".into()))
    });
    let manager = Manager::single(
        Address::from(relay.url()).set_credentials_provider(credentials),
        config(),
    )
    .unwrap();
    for round in 0..5 {
        let lease = manager
            .lock(round.to_string())
            .acquire_within(HANG)
            .unwrap();
        relay.cut_requests_after(0, Cut::Reset);
        // It fails, unless another command has used up the cut.
        let _ = lease.release();
    }
    let threads = THREADS.lock().unwrap();
    assert!(
        threads.len() >= 5
            && threads
                .iter()
                .all(|name| name.as_deref() == Some("redlock")),
        "{threads:?}"
    );
}

/// The variable is made before those of the library, and so is dropped after them.
#[test]
fn lease_is_released_by_the_destructor_of_a_thread_local_variable() {
    struct Guard(Option<redlock_blocking::Lease>);
    impl Drop for Guard {
        fn drop(&mut self) {
            self.0.take().unwrap().release().unwrap();
        }
    }
    thread_local!(static GUARD: RefCell<Guard> = const { RefCell::new(Guard(None)) });
    if !may_own_servers() {
        return;
    }
    let server = Server::builder().direct().start();
    let lock = Manager::single(server.url(), config()).unwrap().lock("r");
    thread::spawn(move || GUARD.with_borrow_mut(|guard| guard.0 = lock.acquire().ok()))
        .join()
        .unwrap();
    assert_eq!(server.get("r"), None);
}
