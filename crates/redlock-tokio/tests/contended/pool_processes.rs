//! Processes that share a pool of `lock_any`. The others are processes of this test program, which
//! run the ignored test.

use std::process::{Child, Command, Stdio};
use std::time::Duration;
use std::{env, slice};

use futures_util::future::join_all;
use redis::Commands as _;
use redlock_tests::harness::{HANG_LIMIT, Server, own_servers, wait_until};
use redlock_tokio::Manager;
use tokio::time::sleep;

use crate::pool_line::{fill, manager, patient, places, slots};

const URL: &str = "REDLOCK_POOL_URL";
const ROLE: &str = "REDLOCK_POOL_ROLE";
const WORK: Duration = Duration::from_millis(200);

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn quiet_process_beside_a_busy_one_fails_no_call() {
    let Some(servers) = own_servers(1) else {
        return;
    };
    let server = &servers[0];
    let _busy = Process::start(server, "busy");
    wait_until("the pool is busy", HANG_LIMIT, || {
        count(server, "turns") > 20
    });

    let any = manager(&[server.url()], patient()).lock_any(slots());
    for _ in 0..15 {
        let work = async |_: &_| sleep(WORK / 4).await;
        any.run_within(Duration::from_secs(5), work).await.unwrap();
        sleep(WORK).await;
    }

    let turns = count(server, "turns");
    wait_until("the busy process goes on", HANG_LIMIT, || {
        count(server, "turns") > turns
    });
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn resource_is_used_while_the_first_in_line_is_frozen_or_dead() {
    for signal in ["-STOP", "-KILL"] {
        let Some(servers) = own_servers(1) else {
            return;
        };
        let server = &servers[0];
        let urls = [server.url()];
        let mut held = fill(&manager(&urls, patient())).await;

        // After its first renewal, the place lasts for over 10 s.
        let first = Process::start(server, "busy");
        let is_renewed = |place: &String| server.pttl(place) > 10_000;
        wait_until("its place is renewed", HANG_LIMIT, || {
            places(&servers).iter().any(is_renewed)
        });
        first.signal(signal);
        let first_place = places(&servers).remove(0);

        let any = manager(&urls, patient()).lock_any(slots());
        let second = tokio::spawn(async move { any.acquire_within(HANG_LIMIT).await });
        wait_until("both have a place", HANG_LIMIT, || {
            places(&servers).len() == 2
        });

        held.pop().unwrap().release().await.unwrap();
        assert!(second.await.unwrap().unwrap().is_valid());
        assert!(
            server.pttl(&first_place) > 0,
            "it has waited for the expiry"
        );

        let line_keys = server.keys_matching("*:redlock-line:*");
        assert!(line_keys.iter().all(|key| server.pttl(key) != -1));
    }
}

#[test]
#[ignore = "slow"]
fn readers_share_a_pool_and_writers_are_alone() {
    let Some(servers) = own_servers(1) else {
        return;
    };
    let server = &servers[0];
    let roles = ["reader:a", "reader:b", "writer:a", "writer:b"];
    let _processes = roles.map(|role| Process::start(server, role));

    wait_until("each has had its turns", 2 * HANG_LIMIT, || {
        roles.iter().all(|role| count(server, role) >= 5)
    });
    assert_eq!(count(server, "overlaps"), 0);
    assert!(count(server, "shared reads") > 0);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "run by the other tests, as a process of its own"]
async fn not_a_test_process() {
    let [url, role] = [URL, ROLE].map(|name| env::var(name).expect("run by the other tests"));
    let manager = manager(slice::from_ref(&url), patient());
    let tasks = if role.starts_with("writer") { 1 } else { 20 };

    let all = join_all((0..tasks).map(async |_| {
        let client = redis::Client::open(&*url).unwrap();
        let mut counters = Counters(client.get_connection().unwrap());
        loop {
            match role.split(':').next() {
                Some("reader") => read(&manager, &mut counters).await,
                Some("writer") => write(&manager, &mut counters).await,
                _ => work(&manager, &mut counters).await,
            }
            counters.add(&role, 1);
        }
    }));

    // The process ends by itself if the test that has started it is killed.
    let _ = tokio::time::timeout(5 * HANG_LIMIT, all).await;
}

const PATIENCE: Duration = HANG_LIMIT.saturating_mul(5);

async fn work(manager: &Manager, counters: &mut Counters) {
    let any = manager.lock_any(slots());
    let lease = any.acquire_within(PATIENCE).await.unwrap();

    // If all leases ended together, a process that loses each race would still get one.
    let percent = 50 + counters.add("turns", 1) * 61 % 100;
    sleep(WORK * percent as u32 / 100).await;
    lease.release().await.unwrap();
}

/// Reads as in the example `readers_writers`, whose pool is too small for a line.
async fn read(manager: &Manager, counters: &mut Counters) {
    let gate = manager
        .lock("lock:gate")
        .acquire_within(PATIENCE)
        .await
        .unwrap();
    let slot = manager
        .lock_any(slots())
        .acquire_within(PATIENCE)
        .await
        .unwrap();
    drop(gate);

    if counters.add("readers", 1) > 1 {
        counters.add("shared reads", 1);
    }
    if counters.add("writers", 0) > 0 {
        counters.add("overlaps", 1);
    }
    sleep(WORK).await;
    counters.add("readers", -1);
    slot.release().await.unwrap();
}

async fn write(manager: &Manager, counters: &mut Counters) {
    let gate = manager
        .lock("lock:gate")
        .acquire_within(PATIENCE)
        .await
        .unwrap();
    let all = manager
        .lock_all(slots())
        .acquire_within(PATIENCE)
        .await
        .unwrap();
    drop(gate);

    if counters.add("writers", 1) > 1 || counters.add("readers", 0) > 0 {
        counters.add("overlaps", 1);
    }
    sleep(WORK / 10).await;
    counters.add("writers", -1);
    all.release().await.unwrap();

    // The readers fill the pool meanwhile.
    sleep(3 * WORK).await;
}

/// Numbers at the server, which all processes share.
struct Counters(redis::Connection);

impl Counters {
    fn add(&mut self, name: &str, amount: i64) -> i64 {
        self.0.incr(name, amount).unwrap()
    }
}

fn count(server: &Server, name: &str) -> i64 {
    server.get(name).map_or(0, |count| count.parse().unwrap())
}

/// A process that runs until this is dropped.
struct Process(Child);

impl Process {
    fn start(server: &Server, role: &str) -> Self {
        let mut command = Command::new(env::current_exe().unwrap());
        command.args(["pool_processes::not_a_test_process", "--exact", "--ignored"]);
        command.envs([(URL, &*server.url()), (ROLE, role)]);
        Self(command.stdout(Stdio::null()).spawn().unwrap())
    }

    fn signal(&self, signal: &str) {
        let id = self.0.id().to_string();
        let sent = Command::new("kill").args([signal, &id]).status();
        assert!(sent.unwrap().success());
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // The test may have killed it already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
