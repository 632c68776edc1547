//! The scheduled job, and the requests that it sends to its monitor.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use std::sync::mpsc::{Receiver, sync_channel};
use std::thread;

use redlock_tests::harness::{HANG_LIMIT, wait_until};
use redlock_tests::manual::commands;
use rustix::process::Signal;

use super::{Site, blocks, pod_commands};
use crate::support::{Running, ms, send};

const PAGE: &str = include_str!("../../../../../../docs/guide/scheduled-job.md");

/// The numbers of the crontabs.
const AT_ONCE: usize = 0;
const THREE_SERVERS: usize = 1;
const WAITING: usize = 2;

/// Returns a site with the job, and the requests that its monitor gets.
fn site() -> Option<(Site, Receiver<()>)> {
    let site = Site::start()?;
    let monitor = TcpListener::bind("127.0.0.1:0").unwrap();
    let [script] = blocks(PAGE, "sh");
    assert!(script.contains("https://monitor.example/"));
    let url = format!("http://{}/", monitor.local_addr().unwrap());
    site.install(
        "nightly-report",
        &script.replace("https://monitor.example/", &url),
    );
    site.install_step("report");
    let (sender, requests) = sync_channel(8);
    thread::spawn(move || {
        for mut stream in monitor.incoming().map(Result::unwrap) {
            BufReader::new(&stream)
                .lines()
                .find(|line| line.as_ref().unwrap().is_empty());
            sender.send(()).unwrap();
            stream
                .write_all(b"HTTP/1.1 204 No Content\r\n\r\n")
                .unwrap();
        }
    });
    Some((site, requests))
}

/// Returns a crontab as a script.
fn crontab(number: usize) -> String {
    let (variable, line) = blocks::<3>(PAGE, "crontab")[number]
        .split_once('\n')
        .unwrap();
    format!("export {variable}\n{}", line.splitn(6, ' ').last().unwrap())
}

fn cron(site: &Site, number: usize) -> Running {
    Running::start(&mut site.bare_shell(&crontab(number)))
}

#[test]
fn one_machine_runs_the_job_on_three_servers() {
    let (Some((site, _requests)), Some(b), Some(c)) = (site(), Site::start(), Site::start()) else {
        return;
    };
    let script = crontab(THREE_SERVERS)
        .replace("redis-b:6379", b.server.address())
        .replace("redis-c:6379", c.server.address());
    let mut machines = [(); 3].map(|()| Running::start(&mut site.bare_shell(&script)));
    wait_until("one has ended", HANG_LIMIT, || {
        machines.iter_mut().any(|machine| !machine.is_running())
    });
    assert_eq!(site.steps(), "report");
}

#[test]
fn unit_and_pod_succeed_without_the_lease_but_not_after_a_failed_job() {
    let ([unit, _timer], [container]) = (blocks(PAGE, "ini"), pod_commands(PAGE));
    let unit = unit.replace("\\\n", "");
    let setting = |name| {
        unit.lines()
            .find_map(|line| line.strip_prefix(name))
            .unwrap()
    };
    let service = format!(
        "unset REDLOCK_PASSWORD; {} {}",
        setting("Environment="),
        setting("ExecStart=")
    );
    for script in [service, container] {
        let Some((site, _requests)) = site() else {
            return;
        };
        site.write("report.fails", "");
        assert_eq!(
            [site.run(&script).code, site.run(&script).code],
            [3, 0],
            "{script}"
        );
        assert_eq!(site.steps(), "report");
    }
}

#[test]
fn second_start_by_hand_names_the_first() {
    let Some(site) = Site::start() else { return };
    site.assert_session(&commands::<3>(PAGE));
}

#[test]
fn one_machine_runs_the_job_across_a_restart_and_none_prints() {
    let Some((site, requests)) = site() else {
        return;
    };
    site.write("report.waits", "");
    let mut first = cron(&site, AT_ONCE);
    site.files.await_line("steps");
    site.server.restart();
    let second = cron(&site, AT_ONCE).finish();
    site.remove("report.waits");
    let (first, late) = (first.finish(), cron(&site, AT_ONCE).finish());
    for (finished, code) in [(first, 0), (second, 75), (late, 75)] {
        assert_eq!(
            (finished.code, finished.stdout + &finished.stderr),
            (code, String::new())
        );
    }
    assert_eq!(
        (site.steps().as_str(), requests.try_iter().count()),
        ("report", 1)
    );
}

#[test]
fn monitor_gets_no_request_after_a_failure() {
    let Some((site, requests)) = site() else {
        return;
    };
    site.write("report.fails", "");
    assert_eq!(cron(&site, AT_ONCE).finish().code, 3);
    site.write("password", "wrong");
    cron(&site, AT_ONCE).finish().assert(69, "password");
    site.server.kill();
    cron(&site, AT_ONCE).finish().assert(69, "refused");
    assert_eq!(
        (site.steps().as_str(), requests.try_iter().count()),
        ("report", 0)
    );
}

#[test]
fn waiting_machines_run_the_job_once_after_an_outage() {
    let Some((site, requests)) = site() else {
        return;
    };
    site.server.kill();
    let mut machines = [cron(&site, WAITING), cron(&site, WAITING)];
    thread::sleep(ms(300));
    site.server.restart();
    wait_until("one has ended", HANG_LIMIT, || {
        machines.iter_mut().any(|machine| !machine.is_running())
    });
    assert!(site.server.pttl("lock:nightly-report") > 30 * 60_000 - 2 * 60_000);
    assert_eq!(
        machines
            .iter_mut()
            .filter_map(|it| (!it.is_running()).then(|| it.finish().code))
            .sum::<i32>(),
        0
    );
    assert_eq!(
        (site.steps().as_str(), requests.try_iter().count()),
        ("report", 1)
    );
}

#[test]
fn paused_job_that_has_lost_its_lease_says_so() {
    let Some((site, _requests)) = site() else {
        return;
    };
    site.write("report.waits", "");
    let mut job = cron(&site, AT_ONCE);
    site.files.await_line("steps");
    let holder = site.holder("lock:nightly-report");
    send(holder, Signal::STOP);
    // Stands for the end of the ttl.
    site.server.del("lock:nightly-report");
    site.remove("report.waits");
    send(holder, Signal::CONT);
    job.finish().assert(76, "nightly-report");
}
