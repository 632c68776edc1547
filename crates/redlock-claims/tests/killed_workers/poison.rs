//! One worker process that is restarted when it dies, and an item that ends it.

use std::assert_matches;
use std::process::{self, Child, Command, Stdio};
use std::time::Duration;
use std::{env, thread};

use futures_util::future::join_all;
use redlock_claims::Claims;
use redlock_tests::harness::{HANG_LIMIT, Stopwatch, shared_primaries, unique};
use redlock_tokio::{Config, Manager, Tokio};
use tokio::time::sleep;

/// The URL, the queue and the number of tasks, separated by spaces.
const WORKER: &str = "REDLOCK_POISON_WORKER";

/// The exit code of a worker that has got the poison item.
const POISONED: i32 = 17;

#[test]
#[ignore = "slow"]
fn only_the_poison_item_is_set_aside_with_4_tasks() {
    repeat(4);
}

#[test]
#[ignore = "slow"]
fn only_the_poison_item_is_set_aside_with_32_tasks() {
    repeat(32);
}

/// Makes one run, or 20 at the same time with `REDLOCK_LONG`.
fn repeat(tasks: usize) {
    let runs = if env::var_os("REDLOCK_LONG").is_some() {
        20
    } else {
        1
    };
    let mut took: Vec<_> = thread::scope(|scope| {
        let runs = Vec::from_iter((0..runs).map(|number| scope.spawn(move || run(tasks, number))));
        runs.into_iter().map(|run| run.join().unwrap()).collect()
    });
    took.sort();
    println!(
        "{tasks} tasks, {runs} runs: {:.1?} to {:.1?}",
        took[0],
        took[runs - 1]
    );
}

fn queue(url: &str, name: &str, ttl: Duration) -> Claims<Tokio> {
    let config = Config::builder()
        .ttl(ttl)
        .operation_timeout(HANG_LIMIT)
        .build()
        .unwrap();
    Claims::new(&Manager::single(url, config).unwrap(), name).unwrap()
}

/// `number` decides where the poison item is among the good ones. Returns the time until no item is left to do.
#[tokio::main(flavor = "current_thread")]
async fn run(tasks: usize, number: usize) -> Duration {
    let (url, name) = (shared_primaries(1)[0].url(), unique("poison"));
    let (queue, good) = (queue(&url, &name, HANG_LIMIT), tasks + 4);
    for id in 0..good {
        if id == number % good {
            queue.add("poison", "").await.unwrap();
        }
        queue.add(&id.to_string(), "").await.unwrap();
    }
    let start = || Process::start(&format!("{url} {name} {tasks}"));
    let (mut worker, mut deaths, watch) = (start(), 0, Stopwatch::start());
    loop {
        let counts = queue.counts().await.unwrap();
        if counts.ready + counts.later + counts.claimed == 0 {
            let failed = queue.failed(99).await.unwrap();
            assert_matches!(&failed[..], [item] if &*item.id == "poison", "{failed:#?}");
            assert!(
                counts.completed == good as u64 && deaths > 1,
                "{counts:?}, {deaths} deaths"
            );
            return watch.elapsed();
        }
        if let Some(status) = worker.0.try_wait().unwrap() {
            assert_eq!(status.code(), Some(POISONED));
            (worker, deaths) = (start(), deaths + 1);
        }
        assert!(watch.elapsed() < 5 * HANG_LIMIT, "{counts:?}");
        sleep(Duration::from_millis(50)).await;
    }
}

#[tokio::test]
#[ignore = "run by the other tests, as a process of its own"]
async fn not_a_test_worker_process() {
    let settings = env::var(WORKER).expect("run by the other tests");
    let [url, name, tasks] = settings.split(' ').collect::<Vec<_>>()[..] else {
        panic!("{settings}")
    };
    let queue = queue(url, name, Duration::from_secs(2));
    let work = async |_| {
        // Without items it ends, so that it does not outlive a test that was killed.
        while let Some(claim) = queue.claim_within(2 * HANG_LIMIT).await.unwrap() {
            if claim.id() == "poison" {
                sleep(Duration::from_millis(200)).await;
                process::exit(POISONED);
            }
            sleep(Duration::from_millis(600)).await;
            // On a busy machine the claim may have run out.
            let _ = claim.complete().await;
        }
    };
    join_all((0..tasks.parse::<usize>().unwrap()).map(work)).await;
}

/// A worker process, which is killed when this is dropped.
struct Process(Child);

impl Process {
    fn start(settings: &str) -> Self {
        let mut command = Command::new(env::current_exe().unwrap());
        command.args([
            "poison::not_a_test_worker_process",
            "--exact",
            "--ignored",
            "--nocapture",
        ]);
        Self(
            command
                .env(WORKER, settings)
                .stdout(Stdio::null())
                .spawn()
                .unwrap(),
        )
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
