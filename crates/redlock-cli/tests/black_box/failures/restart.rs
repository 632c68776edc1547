//! Tests of a server that restarts without its keys, or has just started.

use std::fs;

use redlock_tests::harness::{Server, may_own_servers, own_servers};

use crate::support::{Files, Finished, Running, call, ms, run, run_script, urls};

#[test]
#[ignore = "slow"]
fn a_job_outlasts_a_restart_and_keeps_others_out() {
    redlock_tests::needs!(VisibleRestarts);
    let Some(nodes) = own_servers(1) else { return };
    let (urls, files) = (urls(&nodes), Files::new());
    let script = format!(
        "echo >{}; while [ ! -e {} ]; do sleep 0.05; done",
        files.text("runs"),
        files.text("go")
    );
    let mut job = Running::start(&mut run_script(&urls, "job", &["--ttl", "10m"], &script));
    files.await_line("runs");

    nodes[0].restart();
    let rival = Finished::of(run(&urls, "job", &[]).arg("true"));
    assert_eq!(rival.code, 75, "{rival:?}");

    fs::write(files.path("go"), "").unwrap();
    job.finish().succeeded();
    assert_eq!(nodes[0].keys(), [""; 0]);
}

#[test]
#[ignore = "slow"]
fn the_first_call_on_a_new_server_waits_unless_the_guard_is_0() {
    redlock_tests::needs!(VisibleRestarts);
    if !may_own_servers() {
        return;
    }
    let time_on_new_server = |line: &str| {
        let nodes = [Server::builder().new_to_clients().start()];
        let finished = call(&urls(&nodes), &line.split(' ').collect::<Vec<_>>());
        assert_eq!((finished.code, finished.stderr.as_str()), (0, ""));
        finished.taken
    };

    for (subcommand, rest) in [("run", "-- true"), ("acquire", "--ttl 30s")] {
        let line = format!("{subcommand} --resource job {rest}");
        assert!(time_on_new_server(&line) >= ms(2_000));

        let line = format!("{subcommand} --restart-guard 2s --resource job {rest}");
        assert!(time_on_new_server(&line) >= ms(2_000));

        // A busy machine delays any call, so there are several tries.
        let line = format!("{subcommand} --restart-guard 0 --resource job {rest}");
        assert!((0..10).any(|_| time_on_new_server(&line) < ms(2_000)));
    }
}
