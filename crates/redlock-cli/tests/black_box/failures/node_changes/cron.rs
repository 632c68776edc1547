//! Two machines that start the same job again and again, as the recipe's crontab does.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use redlock_tests::harness::{HANG_LIMIT, wait_until};

use super::clients::ttl;
use crate::support::{Files, Running, run_script};

/// Returns the span of `--at-least`. It is well above `--wait`, as the recipe demands.
pub(super) fn at_least() -> Duration {
    ttl() + Duration::from_secs(2)
}

pub(super) struct Cron {
    schedule: Arc<Schedule>,
    thread: JoinHandle<()>,
}

struct Schedule {
    /// The list of each machine.
    lists: Mutex<[Vec<String>; 2]>,
    jobs_done: AtomicUsize,
    is_stopped: AtomicBool,
}

impl Cron {
    pub(super) fn start(urls: Vec<String>) -> Self {
        let schedule = Arc::new(Schedule {
            lists: Mutex::new([urls.clone(), urls]),
            jobs_done: AtomicUsize::new(0),
            is_stopped: AtomicBool::new(false),
        });

        let own = Arc::clone(&schedule);
        let thread = thread::spawn(move || {
            while !own.is_stopped.load(Ordering::Relaxed) {
                own.run_job();
            }
        });
        Self { schedule, thread }
    }

    /// Changes one crontab after the other, so that one job has machines with different lists.
    pub(super) fn roll_out(&self, urls: &[String]) {
        for machine in 0..2 {
            self.schedule.lists.lock().unwrap()[machine] = urls.to_vec();
            self.await_job();
        }
    }

    /// Waits until the running job has ended. The next one has the present lists.
    pub(super) fn await_job(&self) {
        let jobs_done = || self.schedule.jobs_done.load(Ordering::Relaxed);
        let before = jobs_done();

        wait_until("a job has ended", HANG_LIMIT, || {
            assert!(!self.thread.is_finished(), "a job has failed, see above");
            jobs_done() > before
        });
    }

    pub(super) fn finish(self) {
        self.schedule.is_stopped.store(true, Ordering::Relaxed);
        self.thread.join().unwrap();
    }
}

impl Schedule {
    /// Starts one job on both machines, and asserts that it runs once.
    fn run_job(&self) {
        // Each job has a resource of its own, so that the next need not wait for `--at-least`.
        let resource = format!("lock:report:{}", self.jobs_done.load(Ordering::Relaxed));
        let files = Files::new();
        let script = format!("echo ran >>{}", files.text("runs"));

        let (ttl, at_least) = (format!("{:?}", ttl()), format!("{:?}", at_least()));
        let options = ["--ttl", &ttl, "--at-least", &at_least, "--wait", "3s"];
        let lists = self.lists.lock().unwrap().clone();
        let machines =
            lists.map(|urls| Running::start(&mut run_script(&urls, &resource, &options, &script)));

        let mut ends = machines.map(|mut machine| machine.finish());
        ends.sort_by_key(|finished| finished.code);
        let codes = ends.each_ref().map(|finished| finished.code);
        assert_eq!(
            (codes, &*files.read("runs")),
            ([0, 75], "ran\n"),
            "{ends:?}"
        );

        self.jobs_done.fetch_add(1, Ordering::Relaxed);
    }
}
