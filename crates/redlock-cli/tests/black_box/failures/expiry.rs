//! Tests that the work has ended when its lease expires, and is not stopped without need.

use std::time::Duration;
use std::{fs, thread};

use redlock_tests::harness::{
    Relay, Server, Stopwatch, may_own_servers, own_servers, servers, wait_until,
};
use rustix::process::Signal;

use crate::support::{Files, Running, SLACK, is_alive, ms, redlock, run_script, urls};

/// Notes each SIGTERM in the file `term`, and runs on until there is a file `end`.
const STUBBORN: &str =
    "exec 2>&-; trap 'echo >>term' TERM; echo $$ >pid; until [ -e end ]; do sleep 0.02; done";

/// A `redlock run` of [`STUBBORN`] on the resource `r`, which reaches its server through a relay.
struct Job {
    running: Running,
    pid: i32,
    files: Files,
    relay: Relay,
    server: Server,
}

impl Job {
    /// Starts the job with only these options, so also with the default timeout.
    fn start(options: &str) -> Self {
        let server = servers(1).remove(0);
        let relay = Relay::start(server.address());
        let files = Files::new();

        let mut command = redlock();
        command
            .args(["run", "--node", &relay.url()])
            .args(["--resource", "r", "--wait", "1m"])
            .args(options.split_whitespace())
            .args(["--", "sh", "-c", STUBBORN]);
        let running = Running::start(command.current_dir(&files));

        Self {
            running,
            pid: files.await_pid("pid"),
            files,
            relay,
            server,
        }
    }

    /// Returns for how long the server will keep the key.
    fn time_left(&self) -> Duration {
        ms(self.server.pttl("r").try_into().unwrap_or(0))
    }

    fn await_renewal(&self) {
        let mut before = self.time_left();
        wait_until("a renewal", SLACK, || {
            let left = self.time_left();
            std::mem::replace(&mut before, left) < left
        });
    }

    fn await_sigterm(&self) {
        wait_until("SIGTERM", SLACK, || self.files.exists("term"));
    }

    fn await_death(&self) {
        wait_until("the command is gone", SLACK, || !is_alive(self.pid));
    }

    fn cut_off(&self, is_cut_off: bool) {
        self.relay.hold_requests(is_cut_off);
    }

    /// Lets the command exit, and returns the exit code of `redlock`.
    fn end(&mut self) -> i32 {
        fs::write(self.files.path("end"), "").unwrap();
        self.running.finish().code
    }
}

/// Checks that the command gets SIGTERM about `lead` before its key expires, and is gone before
/// that expiry. A busy machine may delay a signal, so only one of three jobs must show it.
#[track_caller]
fn assert_stops_in_time(options: &str, lead: Option<Duration>, fault: fn(&Job)) {
    let is_in_time = || {
        let mut job = Job::start(options);
        fault(&job);

        let is_sigterm_in_time = lead.is_none_or(|lead| {
            job.await_sigterm();
            (lead * 3 / 4..lead + ms(500)).contains(&job.time_left())
        });
        job.await_death();
        let is_gone_in_time = (ms(1)..ms(600)).contains(&job.time_left());

        job.running.signal(Signal::CONT);
        job.cut_off(false);
        let finished = job.running.finish();
        finished.assert(76, "is lost: its validity ran out");
        assert_eq!(finished.stderr.lines().count(), 1, "{finished:?}");
        assert_eq!(job.files.read("term").len(), usize::from(lead.is_some()));

        is_sigterm_in_time && is_gone_in_time
    };

    assert!(
        !may_own_servers() || (0..3).any(|_| is_in_time()),
        "{options}"
    );
}

#[test]
#[ignore = "slow"]
fn work_that_is_cut_off_gets_a_sixth_of_the_ttl_and_is_gone_at_the_expiry() {
    assert_stops_in_time("--ttl 6s", Some(ms(1_000)), |job| job.cut_off(true));
}

#[test]
#[ignore = "slow"]
fn work_on_several_resources_gets_its_shorter_grace_time_before_the_expiry() {
    let options = "--resource s --ttl 9s --grace 600ms";
    assert_stops_in_time(options, Some(ms(800)), |job| job.cut_off(true));
}

#[test]
#[ignore = "slow"]
fn work_of_a_frozen_redlock_is_gone_at_the_expiry() {
    let freeze = |job: &Job| job.running.signal(Signal::STOP);
    assert_stops_in_time("--ttl 6s --grace 10m", Some(ms(1_000)), freeze);
}

#[test]
#[ignore = "slow"]
fn on_lost_kill_waits_until_just_before_the_expiry() {
    assert_stops_in_time("--ttl 6s --on-lost kill", None, |job| job.cut_off(true));
}

#[test]
#[ignore = "slow"]
fn grace_time_after_a_deleted_key_ends_at_the_expiry() {
    if !may_own_servers() {
        return;
    }
    let mut job = Job::start("--ttl 4s --grace 10m");
    job.server.del("r");

    job.await_sigterm();
    job.running.finish().assert(76, "its key is gone");
    assert!(!is_alive(job.pid));
}

/// Runs alone, because the renewals have the default timeout.
#[test]
#[ignore = "slow"]
fn serial_job_survives_an_outage_of_18_s_that_begins_just_before_a_renewal() {
    let outages: [fn(&Relay, bool); 3] = [
        Relay::hold_requests,
        Relay::drop_replies,
        |relay, is_down| {
            relay.refuse(is_down);
            relay.reset_all();
        },
    ];

    let survive = |outage: fn(&Relay, bool)| {
        let mut job = Job::start("");
        job.await_renewal();
        let interval = Stopwatch::start();
        job.await_renewal();
        thread::sleep(interval.elapsed() - ms(100));

        outage(&job.relay, true);
        thread::sleep(ms(18_000));
        outage(&job.relay, false);

        // By then, the lease from before the outage is over.
        thread::sleep(ms(10_000));
        assert!(!job.files.exists("term"));
        assert_eq!(job.end(), 0);
    };

    if may_own_servers() {
        thread::scope(|scope| {
            for outage in outages {
                scope.spawn(move || survive(outage));
            }
        });
    }
}

#[test]
#[ignore = "slow"]
fn renewal_after_sigterm_gives_the_work_its_whole_grace_time() {
    if !may_own_servers() {
        return;
    }
    let mut job = Job::start("--ttl 12s --grace 10m");
    job.cut_off(true);
    job.await_sigterm();
    job.cut_off(false);

    thread::sleep(ms(3_000));
    assert!(is_alive(job.pid) && !job.time_left().is_zero());
    assert_eq!(job.end(), 76);
    assert_eq!(job.server.get("r"), None);
}

#[test]
#[ignore = "slow"]
fn stop_on_request_outlasts_the_ttl_under_a_renewed_lease() {
    if !may_own_servers() {
        return;
    }
    let mut job = Job::start("--ttl 4s --grace 100ms");
    job.running.signal(Signal::TERM);
    job.await_sigterm();

    thread::sleep(ms(5_000));
    assert!(is_alive(job.pid) && !job.time_left().is_zero());
    assert_eq!(job.end(), 0);
}

#[test]
#[ignore = "slow"]
fn max_hold_is_followed_by_the_whole_grace_time_under_a_renewed_lease() {
    if !may_own_servers() {
        return;
    }
    let started = Stopwatch::start();
    let mut job = Job::start("--ttl 4s --max-hold 2s --grace 6s");
    job.await_sigterm();

    wait_until("the command is gone", SLACK, || {
        let is_locked = !job.time_left().is_zero();
        let is_running = is_alive(job.pid);
        assert!(is_locked || !is_running, "it runs without the lease");
        !is_running
    });
    assert!(started.elapsed() >= ms(8_000));
    job.running.finish().assert(76, "--max-hold is over");
}

#[test]
#[ignore = "slow"]
fn max_hold_stops_the_work_of_a_frozen_redlock() {
    if !may_own_servers() {
        return;
    }
    let mut job = Job::start("--ttl 10m --max-hold 2s --grace 100ms");
    job.running.signal(Signal::STOP);
    job.await_death();

    job.running.signal(Signal::CONT);
    job.running.finish().assert(76, "--max-hold is over");
}

#[test]
#[ignore = "slow"]
fn renewal_in_the_last_sixth_of_the_ttl_keeps_the_job() {
    if !may_own_servers() {
        return;
    }
    let mut job = Job::start("--ttl 12s --renew 10s");
    job.await_renewal();

    assert!(!job.files.exists("term"));
    assert_eq!(job.end(), 0);
}

#[test]
fn each_ttl_that_the_library_accepts_can_be_renewed() {
    let Some(nodes) = own_servers(1) else { return };

    for ttl in ["4ms", "9ms", "10ms"] {
        let mut command = run_script(&urls(&nodes), ttl, &["--ttl", ttl], "true");
        let finished = Running::start(&mut command).finish();
        assert_ne!(finished.code, 64, "{finished:?}");
    }
}
