//! Tests of nodes that are restarted one at a time while a command runs.

use std::fs;

use redlock_tests::harness::{HANG_LIMIT, own_servers, wait_until};

use crate::support::{Files, Running, run_script, urls};

#[test]
#[ignore = "slow"]
fn commands_go_on_while_three_nodes_restart_without_data_one_at_a_time() {
    let jobs = [
        ("plain", ""),
        ("fenced", "--fence counter"),
        (
            "first",
            "--resource second --label both --fence counter-of-both",
        ),
        ("any", "--any --resource unused --shared-fence shared"),
        ("daily", "--at-least 1h"),
    ];
    restart_each_node(&jobs, "--ttl 10m");
}

/// A node takes no key until the guard is over.
#[test]
#[ignore = "slow"]
fn a_command_with_a_restart_guard_goes_on_while_three_nodes_restart_one_at_a_time() {
    restart_each_node(
        &[("guarded", "")],
        "--ttl 3s --restart-guard 3200ms --wait 1m",
    );
}

/// A Redis that saves its snapshot at a shutdown leaves commands unanswered in this way.
#[test]
fn a_node_that_restarts_before_it_replies_to_the_acquire_gets_the_key() {
    let Some(nodes) = own_servers(3) else { return };
    let files = Files::new();
    fs::write(files.path("go on"), "").unwrap();
    let script = format!(
        "echo >{}; while [ -e '{}' ]; do sleep 0.1; done; exit 3",
        files.text("started"),
        files.text("go on")
    );

    redis::cmd("CLIENT")
        .arg(&["PAUSE", "600000", "WRITE"])
        .exec(&mut nodes[0].connection())
        .unwrap();
    let options = ["--ttl", "10m", "--renew", "100ms"];
    let mut job = Running::start(&mut run_script(&urls(&nodes), "job", &options, &script));
    wait_until("the acquire has arrived", HANG_LIMIT, || {
        nodes[0].info("blocked_clients").as_deref() == Some("1")
    });
    files.await_line("started");

    nodes[0].restart();
    wait_until("the node has the key", HANG_LIMIT, || {
        nodes[0].get("job") == nodes[1].get("job")
    });

    fs::remove_file(files.path("go on")).unwrap();
    let finished = job.finish();
    assert_eq!((finished.code, finished.stderr.as_str()), (3, ""));
    assert!(nodes.iter().all(|node| node.get("job").is_none()));
}

/// Runs a job for each resource with its own and the common options.
fn restart_each_node(jobs: &[(&str, &str)], common: &str) {
    let Some(nodes) = own_servers(3) else { return };
    let files = Files::new();
    fs::write(files.path("go on"), "").unwrap();
    let start = |&(resource, options): &(&str, &str)| {
        let options = format!("--renew 100ms {common} {options}");
        let options: Vec<_> = options.split_whitespace().collect();
        let script = format!(
            "echo $REDLOCK_RESOURCE >{}; while [ -e '{}' ]; do sleep 0.1; done; exit 3",
            files.text(resource),
            files.text("go on")
        );
        Running::start(&mut run_script(&urls(&nodes), resource, &options, &script))
    };
    let running: Vec<_> = jobs.iter().map(start).collect();
    let held: Vec<_> = jobs
        .iter()
        .map(|(resource, _)| files.await_line(resource))
        .collect();
    let keys = || held.iter().flat_map(|resources| resources.split(' '));
    let values = |node: usize| {
        keys()
            .map(|key| nodes[node].get(key))
            .collect::<Option<Vec<_>>>()
    };
    wait_until("all nodes have the keys", HANG_LIMIT, || {
        (0..3).all(|node| values(node).is_some())
    });
    let before = values(0);

    for (index, node) in nodes.iter().enumerate() {
        node.kill();
        let other = &nodes[(index + 1) % 3];
        let scripts = || other.command_calls("evalsha") + other.command_calls("eval");
        let renewals = scripts() + 3 * jobs.len() as u64;
        wait_until(
            "the leases are renewed without the node",
            HANG_LIMIT,
            || scripts() >= renewals,
        );
        node.restart();
        wait_until("the node has the keys again", HANG_LIMIT, || {
            values(index) == before
        });
    }

    fs::remove_file(files.path("go on")).unwrap();
    for mut job in running {
        let finished = job.finish();
        assert_eq!((finished.code, finished.stderr.as_str()), (3, ""));
    }
    for key in keys() {
        let left = nodes.iter().filter(|node| node.get(key).is_some()).count();
        assert_eq!(left, if key == "daily" { 3 } else { 0 }, "{key}");
    }
}
