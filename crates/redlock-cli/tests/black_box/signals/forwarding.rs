//! Tests of signals that `redlock` forwards to its command.

use redlock_tests::harness::{own_servers, unique, wait_until};
use rustix::process::Signal;

use crate::support::{
    Files, Running, SLACK, is_alive, is_anywhere, ms, run, run_script, shared, urls,
};

#[test]
fn signals_go_to_the_whole_group_of_the_command() {
    let (nodes, urls) = shared(1);
    // SIGINT and SIGQUIT are left out: shells start background processes with these two ignored.
    for (name, signal) in [
        ("TERM", Signal::TERM),
        ("HUP", Signal::HUP),
        ("USR1", Signal::USR1),
    ] {
        let resource = unique("cli:signals");
        let files = Files::new();
        // The first process waits for the second one, so it ends only if both get the signal.
        let script = format!(
            "trap 'wait; exit 9' {name}; \
             sh -c 'trap \"exit\" {name}; echo $$ >{inner}; while :; do sleep 0.05; done' & \
             echo $! >{outer}; while :; do wait; done",
            inner = files.text("inner"),
            outer = files.text("outer"),
        );
        let mut running = Running::start(&mut run_script(&urls, &resource, &[], &script));
        let inner = files.await_pid("inner");
        files.await_pid("outer");
        running.signal(signal);
        let finished = running.finish();
        assert_eq!(finished.code, 9, "{name}: {finished:?}");
        assert!(!finished.stderr.contains("redlock"), "{name}: {finished:?}");
        assert!(!is_alive(inner), "{name}");
        assert!(!is_anywhere(&resource, &nodes), "{name}");
    }
}

#[test]
fn the_command_may_handle_a_signal() {
    let (nodes, urls) = shared(1);
    let signals = [
        ("INT", Signal::INT),
        ("QUIT", Signal::QUIT),
        ("TERM", Signal::TERM),
        ("WINCH", Signal::WINCH),
    ];
    for (name, signal) in signals {
        let resource = unique("cli:handled");
        let files = Files::new();
        let pid = files.text("pid");
        let script = format!("trap 'exit 11' {name}; echo $$ >{pid}; while :; do sleep 0.02; done");
        let mut running = Running::start(&mut run_script(&urls, &resource, &[], &script));
        files.await_pid("pid");
        running.signal(signal);
        let finished = running.finish();
        assert_eq!(
            (finished.code, finished.stderr.contains("redlock")),
            (11, false),
            "{name}: {finished:?}"
        );
        assert!(!is_anywhere(&resource, &nodes), "{name}");
    }
}

#[test]
fn a_command_killed_by_a_signal_exits_with_128_plus_n_and_leaves_no_key() {
    let (nodes, urls) = shared(3);
    for (signal, code) in [
        (Signal::TERM, 143),
        (Signal::INT, 130),
        (Signal::HUP, 129),
        (Signal::USR1, 138),
    ] {
        let resource = unique("cli:dies");
        let files = Files::new();
        let script = format!("echo $$ >{}; exec sleep 60", files.text("pid"));
        let mut running = Running::start(&mut run_script(
            &urls,
            &resource,
            &["--ttl", "60s"],
            &script,
        ));
        files.await_pid("pid");
        running.signal(signal);
        assert_eq!(running.finish().code, code);
        assert!(!is_anywhere(&resource, &nodes));
    }
}

#[test]
fn a_signal_ends_the_wait_for_the_lease() {
    let (nodes, urls) = shared(3);
    for (signal, code) in [(Signal::TERM, 143), (Signal::INT, 130), (Signal::HUP, 129)] {
        let resource = unique("cli:interrupted");
        for node in &nodes {
            node.set_px(&resource, "other client", ms(60_000));
        }
        let mut running = Running::start(run(&urls, &resource, &["--wait", "forever"]).arg("true"));
        running.await_handler(signal);
        // Time for the first attempt, so that the program is waiting.
        std::thread::sleep(ms(200));
        assert!(running.is_running());
        running.signal(signal);
        let finished = running.finish_within(SLACK);
        assert_eq!((finished.code, finished.stderr.as_str()), (code, ""));
    }
}

#[test]
fn a_signal_while_nodes_are_frozen_leaves_no_key() {
    let Some(nodes) = own_servers(3) else { return };
    let resource = unique("cli:frozen-nodes");
    // One node grants the lease, which is no quorum.
    nodes[1].freeze();
    nodes[2].freeze();
    let options = ["--wait", "forever", "--timeout", "500ms"];
    let mut running = Running::start(run(&urls(&nodes), &resource, &options).arg("true"));
    wait_until("one grants", SLACK, || nodes[0].command_calls("set") > 0);
    running.signal(Signal::TERM);
    assert_eq!(running.finish_within(SLACK).code, 143);
    assert_eq!(nodes[0].get(&resource), None);
}

#[test]
#[cfg(target_os = "linux")]
fn a_signal_that_redlock_inherits_as_ignored_is_ignored_by_the_command() {
    let (_, urls) = shared(1);
    let files = Files::new();
    let script = format!(
        "echo $$ >{}; until [ -e {} ]; do sleep 0.02; done; exit 3",
        files.text("pid"),
        files.text("go")
    );
    // `nohup` starts a program in this way.
    let inner = run_script(&urls, &unique("cli:nohup"), &[], &script);
    let mut command = std::process::Command::new("sh");
    // Skips the `env` of `redlock()`, which would restore the default action.
    command
        .args(["-c", "trap '' HUP; exec \"$@\"", "sh"])
        .args(inner.get_args().skip(1));
    let mut running = Running::start(&mut command);
    let child = files.await_pid("pid");
    running.signal(Signal::HUP);
    crate::support::send(child, Signal::HUP);
    std::fs::write(files.path("go"), "").unwrap();
    assert_eq!(running.finish().code, 3);
}
