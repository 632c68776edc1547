//! The queue worker.

use std::fs::{self, File};
use std::process::Command;
use std::thread;

use redlock_tests::harness::{HANG_LIMIT, wait_until};
use redlock_tests::manual::commands;
use redlock_tokio::claims::Claims;
use redlock_tokio::{Config, Manager};
use rustix::process::Signal;
use tokio::runtime::Runtime;

use super::process::Site;

#[allow(unreachable_pub, reason = "it is a library in the guide")]
mod thumbnails {
    include_examples!("queue-worker": 0);
}

mod printed_producer {
    use super::thumbnails;
    include_examples!("queue-worker": 1);
    pub(super) const MAIN: fn() -> anyhow::Result<()> = main;
}

mod printed {
    use super::thumbnails;
    include_examples!("queue-worker": 2 3 4 5 6);
    include_examples!("testing": 3);
    pub(super) const MAIN: fn() = main;
}

#[allow(clippy::all, deprecated, reason = "released files are not edited")]
mod released {
    include!(concat!(
        std::env!("OUT_DIR"),
        "/released-guide/queue-worker/1.rs"
    ));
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
fn second_run_of_the_producer_adds_nothing() {
    let Some(site) = Site::start(printed_producer::MAIN) else {
        return;
    };
    let page = super::chapter("queue-worker");
    let [(_, first), (_, second), ..] = commands::<11>(&page);
    assert_eq!([site.spawn().finish(), site.spawn().finish()], [0, 0]);
    site.assert_begins_with(&[first, second].concat());
}

#[test]
fn worker_prints_what_the_chapter_shows() {
    let Some(site) = Site::start(printed::MAIN) else {
        return;
    };
    let (producer, page) = (Producer::new(&site), super::chapter("queue-worker"));
    let [_, _, mkdir, valid, invalid, (_, printed), ..] = commands::<11>(&page);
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
    stop_while_the_work_hangs(&site, &producer);
}

/// Takes the place of the released test of this case: see `tests/released/README.md`.
#[test]
fn released_worker_stops_although_its_work_hangs() {
    let Some(site) = Site::start(released::MAIN) else {
        return;
    };
    let producer = Producer::of_queue(&site, "thumbnails");
    producer
        .runtime
        .block_on(producer.images.add("image-1", "uploads/1.png"))
        .unwrap();
    stop_while_the_work_hangs(&site, &producer);
}

fn stop_while_the_work_hangs(site: &Site, producer: &Producer) {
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
    let _writer = opening.join().unwrap();
    worker.stop();
    assert_eq!(
        site.count("\"image-1\" is tried again in 10s: timed out"),
        1
    );
    producer.await_counts([0, 1, 0]);
}

#[test]
fn wrong_password_ends_the_worker() {
    let Some(site) = Site::start(printed::MAIN) else {
        return;
    };
    assert_eq!(site.spawn_with_password("wrong").finish(), 1);
    assert_eq!(site.count("connection rejected"), 1);
}
