//! Tests of connections that break while the program runs.

use std::fs;

use redlock_tests::harness::{Cut, Relay, own_servers, unique};

use crate::support::{Files, Running, ms, run_script};

/// The connections break when the command ends. The key must be deleted when the program ends.
#[test]
#[ignore = "slow"]
fn connections_broken_at_the_end_leave_no_key() {
    let Some(nodes) = own_servers(3) else { return };
    for count in [1, 3] {
        let urls: Vec<_> = nodes[..count].iter().map(|node| node.url()).collect();
        for round in 0..5 {
            let (files, resource) = (Files::new(), unique("cli:broken"));
            let script = format!(
                "echo >{}; while [ ! -e {} ]; do sleep 0.01; done",
                files.text("runs"),
                files.text("go")
            );
            let mut running = Running::start(&mut run_script(
                &urls,
                &resource,
                &["--ttl", "10m"],
                &script,
            ));
            files.await_line("runs");
            fs::write(files.path("go"), "").unwrap();
            std::thread::sleep(ms(5 * round));
            for node in &nodes[..count] {
                redis::cmd("CLIENT")
                    .arg(&["KILL", "TYPE", "normal"])
                    .exec(&mut node.connection())
                    .unwrap();
            }
            assert_eq!(running.finish().code, 0);
            assert!(
                nodes.iter().all(|node| node.get(&resource).is_none()),
                "{count} nodes, round {round}"
            );
        }
    }
}

/// When the command ends, a firewall has dropped the connection from its table, and discards all packets.
#[test]
fn release_replaces_a_connection_that_a_firewall_dropped() {
    let Some(nodes) = own_servers(1) else { return };
    let (firewall, resource) = (Relay::start(nodes[0].address()), unique("cli:forgotten"));
    let files = Files::new();
    let script = format!(
        "echo >{}; while [ ! -e {} ]; do sleep 0.05; done",
        files.text("runs"),
        files.text("go")
    );
    let mut running = Running::start(&mut run_script(
        &[firewall.url()],
        &resource,
        // With the probes of the guard, the connection would not be idle.
        &["--ttl", "10m", "--restart-guard", "0"],
        &script,
    ));
    files.await_line("runs");
    std::thread::sleep(ms(1_100));
    firewall.cut_requests_after(0, Cut::Silence);
    fs::write(files.path("go"), "").unwrap();
    let finished = running.finish();
    assert_eq!((finished.code, finished.stderr.as_str()), (0, ""));
    assert_eq!(nodes[0].get(&resource), None);
}
