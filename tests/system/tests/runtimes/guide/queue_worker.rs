//! The queue worker.

use std::assert_matches;
use std::fs::{self, File};
use std::process::Command;
use std::time::Duration;
use std::{env, thread};

use redlock_tests::harness::{HANG_LIMIT, unique, wait_until};
use redlock_tests::manual::commands;
use redlock_tokio::claims::{Claim, Claims, Counts, Error};
use redlock_tokio::{Config, Manager, MemoryServer, Tokio};
use rustix::process::Signal;
use tokio::runtime::Runtime;

use super::process::{Process, Site};

mod first {
    include_examples!("recipes/queue-worker": 0);
    pub(super) const MAIN: fn() -> anyhow::Result<()> = main;
}

#[allow(unreachable_pub, reason = "it is a library in the guide")]
mod thumbnails {
    include_examples!("recipes/queue-worker": 1);
}

mod printed_producer {
    use super::thumbnails;
    include_examples!("recipes/queue-worker": 2);
    pub(super) const MAIN: fn() -> anyhow::Result<()> = main;
}

mod printed {
    use super::thumbnails;
    include_examples!("recipes/queue-worker": 3 4 5 6 7 8);
    include_examples!("recipes/leader": 3);
    pub(super) const MAIN: fn() = main;

    /// Runs the loop in four tasks for this long.
    pub(super) async fn work_for(images: &Claims, time: Duration) {
        let stop = CancellationToken::new();
        let tasks = futures_util::future::try_join_all([(); 4].map(|()| work(images, &stop)));
        timeout(time, tasks).await.unwrap_err();
    }
}

/// The printed worker with a later `Job`, in which a field has another name. A width of 0 panics.
mod later {
    mod thumbnails {
        use std::fmt;

        pub(super) use super::super::thumbnails::open_queue;

        #[derive(serde::Deserialize)]
        pub(super) struct Job {
            #[serde(rename = "source")]
            pub(super) path: String,
            pub(super) width: Width,
        }

        #[derive(serde::Deserialize)]
        pub(super) struct Width(u32);

        impl fmt::Display for Width {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                assert!(self.0 > 0);
                self.0.fmt(f)
            }
        }
    }
    include_examples!("recipes/queue-worker": 3 4 5 6 7);
    include_examples!("recipes/leader": 3);
    pub(super) const MAIN: fn() = main;
}

const PNG: &[u8] = b"\x89PNG";

/// The process that adds items.
struct Producer {
    images: Claims,
    runtime: Runtime,
}

impl Producer {
    fn new(site: &Site) -> Self {
        Self::of_queue(site, "lock:{thumbnails}")
    }

    fn of_queue(site: &Site, name: &str) -> Self {
        fs::create_dir(site.folder.join("uploads")).unwrap();
        let config = Config::builder()
            .ttl(10 * HANG_LIMIT)
            .operation_timeout(HANG_LIMIT)
            .build()
            .unwrap();
        let images =
            Claims::new(&Manager::single(site.server.url(), config).unwrap(), name).unwrap();
        Self {
            images,
            runtime: Runtime::new().unwrap(),
        }
    }

    fn upload(&self, site: &Site, image: u64, content: Option<&[u8]>) {
        if let Some(content) = content {
            fs::write(site.folder.join(format!("uploads/{image}.png")), content).unwrap();
        }
        let job = serde_json::to_vec(&thumbnails::Job {
            path: format!("uploads/{image}.png"),
            width: 200,
        })
        .unwrap();
        self.runtime
            .block_on(self.images.add(&format!("image-{image}"), job))
            .unwrap();
    }

    fn add_in_later_format(&self, site: &Site, image: u64, width: u32) {
        let source = format!("uploads/{image}.png");
        fs::write(site.folder.join(&source), PNG).unwrap();
        let job = serde_json::json!({ "source": source, "width": width }).to_string();
        self.runtime
            .block_on(self.images.add(&format!("image-{image}"), job))
            .unwrap();
    }

    fn counts(&self) -> Counts {
        self.runtime.block_on(self.images.counts()).unwrap()
    }

    /// Waits for these counts of completed, delayed and failed items.
    #[track_caller]
    fn await_counts(&self, expected: [u64; 3]) {
        wait_until("the queue has the counts", HANG_LIMIT, || {
            let counts = self.runtime.block_on(self.images.counts());
            counts.is_ok_and(|counts| [counts.completed, counts.later, counts.failed] == expected)
        });
    }
}

#[test]
fn first_worker_prints_what_the_chapter_shows_and_outlasts_a_restart() {
    let Some(site) = Site::start(first::MAIN) else {
        return;
    };
    let page = super::chapter("recipes/queue-worker");
    let [(_, printed), ..] = commands::<12>(&page);
    let _worker = site.spawn();
    site.assert_begins_with(printed);

    site.server.restart();
    let producer = Producer::of_queue(&site, "lock:{previews}");
    producer.upload(&site, 17, None);
    producer.await_counts([2, 0, 0]);
}

#[test]
fn first_worker_leaves_no_item_claimed_after_ctrl_c() {
    let Some(site) = Site::start(first::MAIN) else {
        return;
    };
    let worker = site.spawn();
    site.await_text("resizing");

    worker.signal(Signal::INT);
    assert_eq!(worker.finish(), 0);
    assert_eq!(
        Producer::of_queue(&site, "lock:{previews}")
            .counts()
            .claimed,
        0
    );
}

#[test]
fn wrong_or_missing_password_ends_the_first_worker() {
    let Some(site) = Site::start(first::MAIN) else {
        return;
    };
    assert_eq!(site.spawn_with_password("wrong").finish(), 1);
    assert_eq!(site.count("connection rejected"), 1);

    assert_eq!(site.spawn_without_login().finish(), 1);
    assert_eq!(site.count("the queue cannot be used"), 2);
}

#[tokio::test(start_paused = true)]
async fn loss_of_a_claim_converts_to_the_error_of_the_queue() {
    async fn handle(claim: &Claim, work: impl Future<Output = ()>) -> Result<(), Error> {
        claim.run(work).await.map_err(redlock_tokio::Error::from)?;
        Ok(())
    }

    let server = MemoryServer::new(Tokio::default());
    let manager = Manager::single(&server, Config::default()).unwrap();
    let images = Claims::new(&manager, "images").unwrap();
    images.add("image-1", "").await.unwrap();
    let claim = images.try_claim().await.unwrap().unwrap();

    server.restart_empty();

    let error = handle(&claim, std::future::pending()).await.unwrap_err();
    assert_matches!(error, Error::Lease(_));
}

#[test]
fn second_run_of_the_producer_adds_nothing() {
    let Some(site) = Site::start(printed_producer::MAIN) else {
        return;
    };
    let page = super::chapter("recipes/queue-worker");
    let [_, (_, first), (_, second), ..] = commands::<12>(&page);
    assert_eq!([site.spawn().finish(), site.spawn().finish()], [0, 0]);
    site.assert_begins_with(&[first, second].concat());
}

#[test]
fn worker_prints_what_the_chapter_shows() {
    let Some(site) = Site::start(printed::MAIN) else {
        return;
    };
    let (producer, page) = (Producer::new(&site), super::chapter("recipes/queue-worker"));
    let [_, _, _, mkdir, valid, invalid, (_, printed), ..] = commands::<12>(&page);
    [mkdir, valid, invalid]
        .into_iter()
        .for_each(|command| site.prepare(command));
    (17..=19).for_each(|image| producer.upload(&site, image, None));
    let worker = site.spawn();
    site.assert_begins_with(printed);
    worker.stop();
}

#[test]
fn failures_are_told_apart_and_a_restart_and_a_stop_lose_nothing() {
    let Some(site) = Site::start(printed::MAIN) else {
        return;
    };
    let producer = Producer::new(&site);
    for (image, content) in [(1, Some(&b"text"[..])), (2, None), (3, Some(PNG))] {
        producer.upload(&site, image, content);
    }
    let worker = site.spawn();
    site.await_text("resizing");
    site.server.restart();
    producer.await_counts([1, 1, 1]);
    assert_eq!(site.count("\"image-2\" is tried again in 10s"), 1);
    let failed = producer
        .runtime
        .block_on(producer.images.failed(9))
        .unwrap();
    assert_eq!(
        (failed[0].attempt, failed[0].reason.as_deref()),
        (1, Some("not a PNG file"))
    );

    let before = site.count("resizing");
    producer.upload(&site, 4, Some(PNG));
    wait_until("it works", HANG_LIMIT, || site.count("resizing") > before);
    worker.signal(Signal::INT);
    assert_eq!(worker.finish(), 0);
    assert_eq!(
        producer
            .runtime
            .block_on(producer.images.counts())
            .unwrap()
            .completed,
        2
    );
}

#[test]
fn item_of_a_paused_worker_goes_to_another_one() {
    let Some(site) = Site::start(printed::MAIN) else {
        return;
    };
    let (producer, paused) = (Producer::new(&site), site.spawn());
    // On a busy machine, an item may be completed before the signal is sent.
    let image = (1..).find(|&image| {
        paused.signal(Signal::CONT);
        producer.upload(&site, image, Some(PNG));
        wait_until("it works", HANG_LIMIT, || {
            site.count("resizing") as u64 >= image
        });
        paused.signal(Signal::STOP);
        producer
            .runtime
            .block_on(producer.images.counts())
            .unwrap()
            .claimed
            == 1
    });
    let (image, other) = (image.unwrap(), site.spawn());
    producer.await_counts([image, 0, 0]);
    paused.signal(Signal::CONT);
    site.await_text(&format!("\"image-{image}\": "));
    paused.stop();
    other.stop();
    producer.await_counts([image, 0, 0]);
}

#[test]
fn work_that_hangs_in_a_thread_is_tried_again_and_does_not_prevent_a_stop() {
    let Some(site) = Site::start(printed::MAIN) else {
        return;
    };
    let producer = Producer::new(&site);
    producer.upload(&site, 1, None);
    let (worker, _writer) = start_hanging_work(&site);
    worker.stop();
    assert_eq!(
        site.count("\"image-1\" is tried again in 10s: timed out"),
        1
    );
    producer.await_counts([0, 1, 0]);
}

/// Starts a worker, and waits until it reads image 1. That lasts until the file is dropped.
fn start_hanging_work(site: &Site) -> (Process, File) {
    // No process writes to the pipe, so reading it never ends.
    let pipe = site.folder.join("uploads/1.png");
    assert!(
        Command::new("mkfifo")
            .arg(&pipe)
            .status()
            .unwrap()
            .success()
    );
    let worker = site.spawn();
    // The server counts a claim before the worker has its reply, and a stop in between gives the item back. Opening the pipe
    // ends only when the work has begun.
    let opening = thread::spawn(|| File::create(pipe).unwrap());
    wait_until("it works", HANG_LIMIT, || opening.is_finished());
    (worker, opening.join().unwrap())
}

#[test]
fn wrong_password_ends_the_worker() {
    let Some(site) = Site::start(printed::MAIN) else {
        return;
    };
    assert_eq!(site.spawn_with_password("wrong").finish(), 1);
    assert_eq!(site.count("connection rejected"), 1);
}

#[test]
fn worker_without_a_login_ends_with_noauth() {
    let Some(site) = Site::start(printed::MAIN) else {
        return;
    };
    assert_eq!(site.spawn_without_login().finish(), 1);
    assert_eq!(site.count("NOAUTH"), 1);
}

#[test]
fn worker_waits_for_a_redis_that_starts_later() {
    let Some(site) = Site::start(printed::MAIN) else {
        return;
    };
    site.server.shut_down();

    let worker = site.spawn();
    site.await_text("refused");
    site.server.restart();

    let producer = Producer::new(&site);
    producer.upload(&site, 1, Some(PNG));
    producer.await_counts([1, 0, 0]);
    worker.stop();
}

#[test]
fn three_workers_outlive_an_item_that_panics() {
    let Some(site) = Site::start(later::MAIN) else {
        return;
    };
    let producer = Producer::new(&site);
    let workers = start_three_workers(&site);

    producer.add_in_later_format(&site, 0, 0);
    wait_until("it is a dead letter", HANG_LIMIT, || {
        end_delays(&site);
        producer.counts().failed == 1
    });
    for delay in [10, 20, 40, 80] {
        assert_eq!(
            site.count(&format!("again in {delay}s: the work has panicked")),
            1
        );
    }

    producer.add_in_later_format(&site, 1, 200);
    producer.await_counts([1, 0, 1]);
    workers.into_iter().for_each(Process::stop);
}

#[test]
fn old_worker_makes_no_dead_letter_of_new_items() {
    let main = || {
        if fs::exists("deployed").unwrap() {
            later::MAIN();
        } else {
            printed::MAIN();
        }
    };
    let Some(site) = Site::start(main) else {
        return;
    };
    let (producer, old) = (Producer::new(&site), site.spawn());

    producer.add_in_later_format(&site, 0, 200);
    wait_until(
        "it was claimed more often than it has attempts",
        HANG_LIMIT,
        || {
            end_delays(&site);
            site.count("unknown format") > 5
        },
    );

    File::create(site.folder.join("deployed")).unwrap();
    let new = start_three_workers(&site);
    (1..200).for_each(|image| producer.add_in_later_format(&site, image, 200));
    for completed in [50, 100, 150, 200] {
        wait_until("the new workers complete items", HANG_LIMIT, || {
            end_delays(&site);
            let counts = producer.counts();
            assert_eq!(counts.failed, 0);
            counts.completed >= completed
        });
    }
    new.into_iter().chain([old]).for_each(Process::stop);
}

#[tokio::test(start_paused = true)]
async fn unreadable_items_leave_the_worker_its_rate() {
    let path = env::temp_dir().join(unique("redlock-image"));
    fs::write(&path, PNG).unwrap();
    let job = serde_json::json!({ "path": path, "width": 200 }).to_string();

    let completed_beside = async |unreadable| {
        let server = MemoryServer::new(Tokio::default());
        let manager = Manager::single(&server, Config::default()).unwrap();
        let images = Claims::new(&manager, "images").unwrap();
        for id in 0..600 {
            let payload = if id < unreadable { "{}" } else { &job };
            images.add(&format!("image-{id}"), payload).await.unwrap();
        }

        printed::work_for(&images, Duration::from_secs(60)).await;
        images.counts().await.unwrap().completed
    };
    let (usual, slowed) = (completed_beside(0).await, completed_beside(50).await);
    fs::remove_file(path).unwrap();

    assert!(
        usual > 400 && slowed >= usual * 9 / 10,
        "{slowed} of {usual}"
    );
}

#[test]
fn unreadable_items_stay_alive_on_a_full_server() {
    let Some(site) = Site::start(printed::MAIN) else {
        return;
    };
    let producer = Producer::new(&site);
    (0..3).for_each(|image| producer.add_in_later_format(&site, image, 200));
    producer.upload(&site, 3, Some(PNG));
    site.server.config_set("maxmemory", "1");

    let worker = site.spawn();
    wait_until("they had more claims than attempts", HANG_LIMIT, || {
        end_delays(&site);
        let counts = producer.counts();
        assert_eq!(counts.failed, 0);
        counts.completed == 1 && site.count("unknown format") > 3 * 5
    });
    worker.stop();
}

#[test]
fn worker_outlives_a_closed_connection_and_the_loss_of_its_keys() {
    let Some(site) = Site::start(printed::MAIN) else {
        return;
    };
    let producer = Producer::new(&site);
    producer.upload(&site, 1, None);
    let (worker, _writer) = start_hanging_work(&site);

    redis::pipe()
        .cmd("FLUSHALL")
        .cmd("CLIENT")
        .arg(&["KILL", "USER", "locker"])
        .exec(&mut site.server.connection())
        .unwrap();
    site.await_text("the claim was lost");

    producer.upload(&site, 2, Some(PNG));
    producer.await_counts([1, 0, 0]);
    worker.stop();
}

/// Returns when each worker has connected, and so handles signals.
fn start_three_workers(site: &Site) -> [Process; 3] {
    // A worker reads the counts once, and its claims on an empty queue do not use this command.
    let started = || site.server.command_calls("zcard");
    [(); 3].map(|()| {
        let before = started();
        let worker = site.spawn();
        wait_until("it has started", HANG_LIMIT, || started() > before);
        worker
    })
}

/// Makes the delayed items due, and wakes the workers.
fn end_delays(site: &Site) {
    let script = "
        local now = redis.call('TIME')[1] * 1000
        for _, id in ipairs(redis.call('ZRANGEBYSCORE', KEYS[1], now + 1, 'inf')) do
          redis.call('ZREM', KEYS[1], id) -- A full server allows the writes that follow this one.
          redis.call('ZADD', KEYS[1], now, id)
          redis.call('INCR', KEYS[2])
        end";
    redis::cmd("EVAL")
        .arg(&[
            script,
            "2",
            "lock:{thumbnails}:later",
            "lock:{thumbnails}:added",
        ])
        .exec(&mut site.server.connection())
        .unwrap();
}
