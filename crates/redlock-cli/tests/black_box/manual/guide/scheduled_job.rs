//! The scheduled job, and the requests that it sends to its monitor.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use std::sync::mpsc::{Receiver, sync_channel};
use std::thread;

use redlock_tests::harness::{HANG_LIMIT, wait_until};
use redlock_tests::manual::commands;
use rustix::process::Signal;

use super::{KUBERNETES, SYSTEMD, Site, blocks, pod_commands};
use crate::support::{Running, ms, send};

const PAGE: &str = include_str!("../../../../../../docs/recipes/scheduled-job.md");

/// The numbers of the crontabs.
const AT_ONCE: usize = 0;
const THREE_SERVERS: usize = 1;
const CHECK: usize = 2;
const WAITING: usize = 3;

/// Returns a site with the job, and the requests that its monitor gets.
fn site() -> Option<(Site, Receiver<()>)> {
    let site = Site::start()?;
    let monitor = TcpListener::bind("127.0.0.1:0").unwrap();
    let [_backup, _line, script] = blocks(PAGE, "sh");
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
    let (variable, line) = blocks::<4>(PAGE, "crontab")[number]
        .split_once('\n')
        .unwrap();
    format!("export {variable}\n{}", line.splitn(6, ' ').last().unwrap())
}

/// Returns the command of the Kubernetes `CronJob`.
fn container() -> String {
    let [job, _deployment, _migration] = blocks(KUBERNETES, "yaml");
    let [command] = pod_commands(job);
    command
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
fn scheduled_check_prints_only_if_a_server_is_down() {
    let (Some(site), Some(b), Some(c)) = (Site::start(), Site::start(), Site::start()) else {
        return;
    };
    let script = crontab(CHECK)
        .replace("redis-b:6379", b.server.address())
        .replace("redis-c:6379", c.server.address());
    let mail = || {
        let finished = Running::start(&mut site.bare_shell(&script)).finish();
        finished.stdout + &finished.stderr
    };
    assert_eq!(mail(), "");

    c.server.kill();
    let warning = format!("warning: node {}: cannot be used", c.server.address());
    let mail = mail();
    assert!(mail.contains(&warning), "{mail}");
}

#[test]
#[ignore = "slow"]
fn unit_and_pod_succeed_without_the_lease_but_not_after_a_failed_job() {
    let [_leader, unit, _timer] = blocks(SYSTEMD, "ini");
    let container = container();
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
    // The pod without the lease would wait for the whole minute.
    let container = container.replace(" 1m ", " 3s ");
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
fn pod_runs_the_job_after_its_first_connections_were_refused() {
    let Some((site, _requests)) = site() else {
        return;
    };
    let container = container();

    site.server.kill();
    let mut pod = site.spawn(&container);
    thread::sleep(ms(1_000));
    site.server.restart();

    pod.finish().succeeded();
    assert_eq!(site.steps(), "report");
}

/// Returns a site that has last night's backup, and the line that replaces it. The dump stops
/// halfway at the step `pause`.
fn site_with_backup() -> Option<(Site, String)> {
    let site = Site::start()?;
    let [script, line, _report] = blocks(PAGE, "sh");
    site.install(
        "backup",
        &script.replace("/mnt/shared/", &site.files.text("")),
    );
    site.install_step("pause");
    // Like many programs, the dump exits with 0 when it is told to stop.
    site.install(
        "dump",
        "#!/bin/sh -e\ntrap 'exit 0' TERM; echo first; pause; echo last",
    );
    site.run("echo old | gzip >backup.gz").succeeded();

    Some((site, format!("unset REDLOCK_PASSWORD; {line}")))
}

#[test]
fn interrupted_report_is_not_reported_as_a_success() {
    let Some((site, requests)) = site() else {
        return;
    };
    site.install_step_that_hides_a_stop("report");
    let line = crontab(AT_ONCE).replacen('\n', "\nexec ", 1);
    let mut job = Running::start(&mut site.bare_shell(&line));
    site.files.await_line("steps");

    job.signal(Signal::INT);

    assert_eq!(job.finish().code, 130);
    assert!(requests.try_recv().is_err());
}

#[test]
fn interrupted_dump_leaves_the_last_backup() {
    let Some((site, _line)) = site_with_backup() else {
        return;
    };
    site.write("pause.waits", "");
    let mut job = site.spawn("exec backup");
    site.files.await_line("steps");

    // Only the shell gets the signal, so the dump and gzip exit with 0.
    job.signal(Signal::INT);
    site.remove("pause.waits");

    assert_eq!(job.finish().code, 130);
    assert_eq!(
        site.run("ls backup.*; gzip -dc backup.gz").succeeded(),
        "backup.gz\nold\n"
    );
}

#[test]
fn failed_dump_leaves_the_last_backup() {
    let Some((site, line)) = site_with_backup() else {
        return;
    };
    site.write("pause.fails", "");

    assert_eq!(site.run(&line).code, 3);
    assert_eq!(
        site.run("ls backup.*; gzip -dc backup.gz").succeeded(),
        "backup.gz\nold\n"
    );
}

#[test]
#[ignore = "slow"]
fn lost_lease_leaves_the_last_backup() {
    let Some((site, line)) = site_with_backup() else {
        return;
    };
    site.write("pause.waits", "");
    let mut job = site.spawn(&line);
    site.files.await_line("steps");

    site.server.del("lock:backup");

    assert_eq!(job.finish().code, 76);
    assert_eq!(site.run("gzip -dc backup.gz").succeeded(), "old\n");
}

#[test]
fn competing_lines_with_a_pipe_leave_a_whole_backup() {
    let Some((site, line)) = site_with_backup() else {
        return;
    };

    site.write("pause.waits", "");
    let mut machines = [site.spawn(&line), site.spawn(&line)];
    wait_until("one has ended", HANG_LIMIT, || {
        machines.iter_mut().any(|machine| !machine.is_running())
    });
    site.remove("pause.waits");
    let mut codes = machines.map(|mut machine| machine.finish().code);
    codes.sort_unstable();
    let late = site.run(&line);

    assert_eq!(site.run("gzip -dc backup.gz").succeeded(), "first\nlast\n");
    assert_eq!((codes, late.code), ([0, 75], 75));
}

#[test]
fn waiting_machine_takes_over_from_one_that_lacks_the_command() {
    let Some((site, _requests)) = site() else {
        return;
    };
    let broken = crontab(WAITING).replace("bin/nightly-report", "bin/missing");
    site.run("redlock acquire --resource lock:nightly-report --ttl 10m")
        .succeeded();

    let sound = crontab(WAITING).replacen('\n', "\nexec ", 1);
    let mut waiting = Running::start(&mut site.bare_shell(&sound));
    wait_until("the machine waits", HANG_LIMIT, || {
        !site.server.keys_matching("*:redlock-line:*").is_empty()
    });

    // The pause lets the broken machine get the lease first.
    waiting.signal(Signal::STOP);
    site.run("redlock release --force --resource lock:nightly-report")
        .succeeded();
    let winner = Running::start(&mut site.bare_shell(&broken)).finish();
    waiting.signal(Signal::CONT);

    assert_eq!([winner.code, waiting.finish().code], [127, 0]);
    assert_eq!(site.steps(), "report");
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
