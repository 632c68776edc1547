//! Managers that wait for the same pool of `lock_any` take turns.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::cell::Cell;
use std::time::Duration;

use futures_util::future::join_all;
use redlock_tests::harness::Random;
use redlock_tokio::{AnyLock, Config, Manager, MemoryServer, Tokio};
use tokio::time::{Instant, sleep};

const HOUR: Duration = Duration::from_secs(3_600);

fn ms(millis: usize) -> Duration {
    Duration::from_millis(millis as u64)
}

fn names(size: usize) -> Vec<String> {
    (0..size).map(|number| format!("slot:{number}")).collect()
}

fn manager(server: &MemoryServer) -> Manager {
    Manager::single(server, Config::builder().ttl(HOUR).build().unwrap()).unwrap()
}

/// Managers whose tasks together want more resources than the pool has.
#[derive(Debug)]
struct Fleet {
    size: usize,
    /// The number of tasks of each manager.
    tasks: Vec<usize>,
    work_ms: usize,
    /// All work has the same length, so that many leases end together.
    is_regular: bool,
}

impl Fleet {
    fn draw(random: &mut Random) -> Self {
        let size = 9 + random.below(8);
        let most_tasks = *random.one_of(&[1, 3, size, 2 * size]);

        let mut tasks = Vec::new();
        while tasks.len() < 2 || tasks.iter().sum::<usize>() <= size {
            let more_managers = 1 + random.below(4);
            tasks.extend((0..more_managers).map(|_| 1 + random.below(most_tasks)));
        }

        Self {
            size,
            tasks,
            work_ms: *random.one_of(&[100, 500, 5_000]),
            is_regular: random.below(2) == 0,
        }
    }

    /// Returns the longest time for which a manager may get no lease.
    ///
    /// Each manager before it in the line needs one release, and stays the first for 10 ms. A
    /// manager that never had to wait keeps its resources for two leases and a second at most.
    fn longest_gap(&self) -> Duration {
        let turn = self.work_ms + 10;
        ms(self.tasks.len() * turn + 2 * self.work_ms + 1_000)
    }

    /// Runs all tasks for longer than that, and returns the longest gap of each manager.
    async fn run(&self, random: &mut Random) -> Vec<Duration> {
        let server = MemoryServer::new(Tokio::default());
        let end = Instant::now() + self.longest_gap() * 3 / 2;

        let managers = self.tasks.iter().map(|tasks| {
            let mut names = names(self.size);
            names.rotate_left(random.below(self.size));
            let any = manager(&server).lock_any(names);
            self.run_manager(any, *tasks, random.number(), end)
        });
        join_all(managers).await
    }

    async fn run_manager(&self, any: AnyLock, tasks: usize, seed: u64, end: Instant) -> Duration {
        let last_lease = Cell::new(Instant::now());
        let longest_gap = Cell::new(Duration::ZERO);

        join_all((0..tasks as u64).map(async |task| {
            let mut random = Random::new(seed ^ task);
            while Instant::now() < end {
                let lease = any.acquire_within(100 * HOUR).await.unwrap();
                let gap = last_lease.replace(Instant::now()).elapsed();
                longest_gap.update(|longest| longest.max(gap));

                let saved = if self.is_regular {
                    0
                } else {
                    random.below(self.work_ms / 2)
                };
                sleep(ms(self.work_ms - saved)).await;
                lease.release().await.unwrap();
            }
        }))
        .await;

        longest_gap.get()
    }
}

/// Tries 8 fleets, or 300 with `REDLOCK_LONG`.
#[tokio::test(start_paused = true)]
async fn each_waiting_manager_gets_a_turn_within_a_bound() {
    let is_long = std::env::var_os("REDLOCK_LONG").is_some();
    for seed in 0..if is_long { 300 } else { 8 } {
        let mut random = Random::new(seed);
        let fleet = Fleet::draw(&mut random);

        let gaps = fleet.run(&mut random).await;
        let bound = fleet.longest_gap();
        assert!(
            gaps.iter().all(|gap| *gap <= bound),
            "seed {seed}: {gaps:?} exceed {bound:?} in {fleet:?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn managers_are_served_in_the_order_in_which_they_came() {
    for size in [9, 1_024] {
        let server = MemoryServer::new(Tokio::default());
        for name in names(size) {
            server.set(&name, "another client", None);
        }

        let start = Instant::now();
        let waiters = join_all((1..=4).map(async |number| {
            sleep(ms(number)).await;
            let any = manager(&server).lock_any(names(size));
            let lease = any.acquire_within(HOUR).await.unwrap();
            (start.elapsed(), lease)
        }));
        let (served, ()) = tokio::join!(waiters, async {
            for name in names(4) {
                sleep(ms(100)).await;
                server.remove(&name);
            }
        });

        let times = Vec::from_iter(served.iter().map(|(at, _)| *at));
        assert_eq!(times, [100, 200, 300, 400].map(ms), "{size} resources");
    }
}

#[tokio::test(start_paused = true)]
async fn line_holds_up_neither_an_overlapping_pool_nor_a_plain_caller() {
    let server = MemoryServer::new(Tokio::default());
    for name in names(10) {
        server.set(&name, "another client", None);
    }

    let smaller = manager(&server).lock_any(names(9));
    tokio::spawn(async move { smaller.acquire_within(HOUR).await });
    sleep(ms(10)).await;

    let start = Instant::now();
    let larger = manager(&server).lock_any(names(10));
    let (lease, ()) = tokio::join!(larger.acquire_within(HOUR), async {
        sleep(ms(100)).await;
        server.remove("slot:9");
    });
    assert_eq!(lease.unwrap().resource(), "slot:9");
    assert_eq!(start.elapsed(), ms(100));

    // This manager is the first in the pool's line, but its caller is not polled again.
    let names = ["a", "b", "c", "d", "e", "f", "g", "h", "i"];
    for name in names {
        server.set(name, "another client", None);
    }
    let any = manager(&server).lock_any(names);
    let mut first = Box::pin(any.acquire_within(HOUR));
    assert!(tokio::time::timeout(ms(10), &mut first).await.is_err());

    let start = Instant::now();
    let plain = manager(&server).lock("a");
    let (lease, ()) = tokio::join!(plain.acquire_within(HOUR), async {
        sleep(ms(100)).await;
        server.remove("a");
    });
    assert!(lease.unwrap().is_valid());
    assert_eq!(start.elapsed(), ms(100));
}
