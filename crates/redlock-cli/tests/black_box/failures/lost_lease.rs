//! Tests of a lease that is lost while the command runs.

use std::time::Duration;
use std::{fs, io, thread};

use redlock_tests::harness::{
    Server, Stopwatch, may_own_servers, own_servers, servers, unique, wait_until,
};
use rustix::process::Signal;

use crate::support::{Files, Running, SLACK, is_alive, is_anywhere, ms, run_script, shared, urls};

/// Returns a script that creates the file `pid`. On SIGTERM it creates `term` and ends.
fn ends_on_sigterm(files: &Files) -> String {
    format!(
        "trap 'echo >{term}; exit 9' TERM; echo $$ >{pid}; while :; do sleep 0.02; done",
        term = files.text("term"),
        pid = files.text("pid"),
    )
}

/// Returns a script that creates the file `pid`, writes a line to `term` on each SIGTERM, and runs on. It starts a
/// second process that ignores SIGTERM.
fn ignores_sigterm(files: &Files) -> String {
    format!(
        "trap 'echo >>{term}' TERM; \
         sh -c 'trap \"\" TERM INT; echo $$ >{second}; while :; do sleep 0.05; done' >/dev/null 2>&1 & \
         echo $$ >{pid}; while :; do sleep 0.05; done",
        term = files.text("term"),
        second = files.text("second"),
        pid = files.text("pid"),
    )
}

fn await_sigterm(files: &Files, limit: Duration) -> Duration {
    wait_until("the command got SIGTERM", limit, || files.exists("term"))
}

fn kill_quorum(nodes: &[Server]) -> Stopwatch {
    nodes[0].kill();
    nodes[1].kill();
    Stopwatch::start()
}

/// Runs alone, because it measures how soon the program acts.
#[test]
#[ignore = "needs a quiet machine"]
fn serial_a_lost_quorum_stops_the_command_before_the_lease_expires() {
    if !may_own_servers() {
        return;
    }
    // On a busy machine the program may be late, so only one of five attempts must be fast.
    let late = (0..5).map(|_| lose_quorum()).find(|late| *late < ms(200));
    assert!(
        late.is_some(),
        "not at the deadline, or the machine had no quiet moment in five tries"
    );
}

/// Returns how late the command was stopped: the time from the loss of the quorum to SIGTERM,
/// minus five sixths of the ttl.
fn lose_quorum() -> Duration {
    let nodes = servers(3);
    let (resource, files) = (unique("cli:quorum"), Files::new());
    let ttl = ms(2_500);
    let options = ["--ttl", "2500ms", "--renew", "300ms"];
    let mut running = Running::start(&mut run_script(
        &urls(&nodes),
        &resource,
        &options,
        &ends_on_sigterm(&files),
    ));
    files.await_pid("pid");
    // Long enough for renewals, so the lease is at most one renewal interval old.
    thread::sleep(ms(700));
    let killed = kill_quorum(&nodes);
    await_sigterm(&files, ttl + SLACK);
    let taken = killed.elapsed();
    println!("SIGTERM {taken:?} after the quorum was killed, with a ttl of {ttl:?}");
    // The lease must last until near its expiry, because the servers could come back.
    assert!(taken > ttl / 2, "{taken:?}");
    let finished = running.finish_within(SLACK);
    assert_eq!(finished.code, 76, "{finished:?}");
    assert!(
        finished.stderr.contains("is lost: its validity ran out"),
        "{finished:?}"
    );
    assert!(
        finished.stderr.contains("connection refused"),
        "why: {finished:?}"
    );
    assert_eq!(
        finished.stderr.matches("redlock:").count(),
        1,
        "{finished:?}"
    );
    taken.saturating_sub(ttl * 5 / 6)
}

#[test]
fn a_key_that_has_become_a_hash_is_a_lost_lease() {
    let (nodes, urls) = shared(1);

    // A renewal finds the hash, or else the release.
    for (renew, ends_by_itself) in [("100ms", false), ("5m", true)] {
        let (resource, files) = (unique("cli:hash"), Files::new());
        let options = ["--ttl", "10m", "--renew", renew];
        let script = "echo >runs; until [ -e end ]; do sleep 0.02; done";
        let mut command = run_script(&urls, &resource, &options, script);
        let mut running = Running::start(command.current_dir(&files));
        files.await_line("runs");

        let mut replace = redis::pipe();
        replace.atomic().del(&resource).hset(&resource, "owner", 1);
        replace.exec(&mut nodes[0].connection()).unwrap();
        if ends_by_itself {
            fs::write(files.path("end"), "").unwrap();
        }

        running.finish().assert(76, "lost");
        assert!(nodes[0].del(&resource));
    }
}

#[test]
fn a_key_taken_by_another_client_stops_the_command_at_the_next_renewal() {
    let (nodes, urls) = shared(3);
    let (resource, files) = (unique("cli:refused"), Files::new());
    let options = ["--ttl", "10m", "--renew", "100ms"];
    let mut running = Running::start(&mut run_script(
        &urls,
        &resource,
        &options,
        &ends_on_sigterm(&files),
    ));
    files.await_pid("pid");
    for node in &nodes[..2] {
        node.set_px(&resource, "other client", ms(60_000));
    }
    await_sigterm(&files, SLACK);
    let finished = running.finish();
    assert_eq!(finished.code, 76, "{finished:?}");
    assert!(
        finished
            .stderr
            .contains("its key is gone, or another client's"),
        "{finished:?}"
    );
    assert!(
        finished.stderr.contains("eviction") && finished.stderr.contains("redlock check"),
        "{finished:?}"
    );
    assert!(
        nodes[..2]
            .iter()
            .all(|node| node.get(&resource).as_deref() == Some("other client"))
    );
    assert_eq!(nodes[2].get(&resource), None);
}

#[test]
fn a_loss_found_by_the_release_is_reported() {
    let (nodes, urls) = shared(1);
    let (resource, files) = (unique("cli:late-loss"), Files::new());
    let script = format!(
        "echo $$ >{}; while [ ! -e {} ]; do sleep 0.02; done",
        files.text("pid"),
        files.text("go")
    );
    let options = ["--ttl", "10m", "--renew", "5m"];
    for (on_lost, code) in [("term", 76), ("warn", 0)] {
        let options = [&options[..], &["--on-lost", on_lost]].concat();
        let mut running = Running::start(&mut run_script(&urls, &resource, &options, &script));
        files.await_pid("pid");
        nodes[0].set_px(&resource, "other client", ms(60_000));
        fs::write(files.path("go"), "").unwrap();
        let finished = running.finish();
        assert_eq!(finished.code, code, "{finished:?}");
        assert!(
            finished
                .stderr
                .contains("was lost before the command had ended"),
            "{finished:?}"
        );
        assert!(finished.stderr.contains("redlock check"), "{finished:?}");
        nodes[0].del(&resource);
        fs::remove_file(files.path("go")).unwrap();
        fs::remove_file(files.path("pid")).unwrap();
    }
}

#[test]
#[ignore = "slow"]
fn a_command_that_ignores_sigterm_is_killed_with_its_group_after_the_grace_time() {
    let Some(nodes) = own_servers(1) else { return };
    let files = Files::new();
    let options = ["--ttl", "15s", "--grace", "2s"];
    let mut running = Running::start(&mut run_script(
        &urls(&nodes),
        "r",
        &options,
        &ignores_sigterm(&files),
    ));
    let (first, second) = (files.await_pid("pid"), files.await_pid("second"));
    nodes[0].kill();
    await_sigterm(&files, SLACK);
    let asked = Stopwatch::start();
    assert!(is_alive(first) && is_alive(second));
    let finished = running.finish_within(SLACK);
    assert!(asked.elapsed() > ms(1_000), "{:?}", asked.elapsed());
    assert_eq!(finished.code, 76, "{finished:?}");
    wait_until("both are gone", SLACK, || {
        !is_alive(first) && !is_alive(second)
    });
}

#[test]
fn processes_left_by_the_command_are_killed() {
    let Some(nodes) = own_servers(1) else { return };
    let files = Files::new();
    let script = ignores_sigterm(&files).replace("echo >>", "exit 0; echo >>");
    let options = ["--ttl", "2s", "--grace", "300ms"];
    let mut running = Running::start(&mut run_script(&urls(&nodes), "r", &options, &script));
    let second = files.await_pid("second");
    files.await_pid("pid");
    nodes[0].kill();
    assert_eq!(running.finish_within(SLACK).code, 76);
    wait_until("it is gone", SLACK, || !is_alive(second));
}

#[test]
fn sigint_during_the_grace_time_kills() {
    let Some(nodes) = own_servers(1) else { return };
    let files = Files::new();
    let options = ["--ttl", "10m", "--renew", "100ms", "--grace", "10m"];
    let mut running = Running::start(&mut run_script(
        &urls(&nodes),
        "r",
        &options,
        &ignores_sigterm(&files),
    ));
    let (first, second) = (files.await_pid("pid"), files.await_pid("second"));
    nodes[0].del("r");
    await_sigterm(&files, SLACK);
    running.signal(Signal::INT);
    assert_eq!(running.finish_within(SLACK).code, 76);
    wait_until("both are gone", SLACK, || {
        !is_alive(first) && !is_alive(second)
    });
}

#[test]
fn on_lost_kill_sends_no_sigterm() {
    let Some(nodes) = own_servers(1) else { return };
    let files = Files::new();
    let options = ["--ttl", "2s", "--on-lost", "kill"];
    let mut running = Running::start(&mut run_script(
        &urls(&nodes),
        "r",
        &options,
        &ends_on_sigterm(&files),
    ));
    let pid = files.await_pid("pid");
    nodes[0].kill();
    assert_eq!(running.finish_within(SLACK).code, 76);
    assert!(!files.exists("term") && !is_alive(pid));
}

#[test]
#[ignore = "slow"]
fn on_lost_warn_lets_the_command_run_on() {
    let Some(nodes) = own_servers(1) else { return };
    let files = Files::new();
    let script = format!(
        "trap 'echo >{}' TERM; echo $$ >{}; sleep 4; exit 5",
        files.text("term"),
        files.text("pid")
    );
    let options = ["--ttl", "2s", "--on-lost", "warn"];
    let mut running = Running::start(&mut run_script(&urls(&nodes), "r", &options, &script));
    files.await_pid("pid");
    nodes[0].kill();
    let finished = running.finish();
    assert_eq!(finished.code, 5, "{finished:?}");
    assert!(
        finished.stderr.contains("is lost: its validity ran out"),
        "{finished:?}"
    );
    assert!(
        finished.stderr.contains("goes on without it"),
        "{finished:?}"
    );
    assert!(!files.exists("term"));
}

#[test]
#[ignore = "slow"]
fn the_lease_survives_the_loss_of_one_node_in_three() {
    let Some(nodes) = own_servers(3) else { return };
    let resource = unique("cli:minority");
    let options = ["--ttl", "2s", "--renew", "200ms"];
    let mut running = Running::start(&mut run_script(
        &urls(&nodes),
        &resource,
        &options,
        "sleep 3; exit 3",
    ));
    wait_until("it is held", SLACK, || nodes[1].get(&resource).is_some());
    nodes[0].kill();
    let finished = running.finish();
    assert_eq!((finished.code, finished.stderr.as_str()), (3, ""));
    let rest: Vec<_> = nodes[1..].iter().map(|node| (**node).clone()).collect();
    assert!(!is_anywhere(&resource, &rest));
}

#[test]
#[ignore = "slow"]
fn a_stalled_reader_of_stderr_does_not_delay_sigterm() {
    let Some(nodes) = own_servers(1) else { return };
    let files = Files::new();
    let options = ["--ttl", "2s", "--renew", "1ms", "--verbose"];
    // When SIGTERM ends a child of the shell, the shell prints "Terminated" before it runs the trap. That must not block.
    let script = format!("exec 2>/dev/null; {}", ends_on_sigterm(&files));
    let mut command = run_script(&urls(&nodes), "r", &options, &script);
    // The pipe is never read, and a thread keeps it full to the last byte. So each write of the program blocks.
    let (reader, writer) = io::pipe().unwrap();
    let mut filler = writer.try_clone().unwrap();
    thread::spawn(move || io::copy(&mut io::repeat(b'x'), &mut filler));
    let mut running = Running::start(command.stderr(writer));
    files.await_pid("pid");
    thread::sleep(ms(3_000));
    assert!(running.is_running());
    nodes[0].kill();
    await_sigterm(&files, SLACK);
    assert_eq!(running.finish_within(SLACK).code, 76);
    drop(reader);
}
