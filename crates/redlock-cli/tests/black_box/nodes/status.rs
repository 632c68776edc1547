//! Tests of `redlock status` and `redlock bench`.

use redlock_tests::harness::{Server, own_servers, unique, unused_address, wait_until};

use crate::support::{
    Files, Finished, Running, SLACK, call, ms, node_options, redlock, shared, unhurried, urls,
};

const OURS: &str = "0123456789abcdef0123456789abcdef01234567";

fn status(urls: &[String], resource: &str, options: &[&str]) -> Finished {
    let mut command = redlock();
    command
        .arg("status")
        .args(node_options(urls))
        .args(unhurried(options));
    command.args(["--resource", resource]).args(options);
    Finished::of(&mut command)
}

fn verdict(urls: &[String], resource: &str) -> (i32, String) {
    let finished = status(urls, resource, &[]);
    (
        finished.code,
        finished
            .stdout
            .lines()
            .last()
            .unwrap_or_default()
            .to_owned(),
    )
}

#[test]
fn status_shows_held_free_split_and_unknown() {
    let (nodes, mut urls) = shared(3);
    let resource = unique("cli:status");
    assert_eq!(
        verdict(&urls, &resource),
        (0, format!("{resource} is free"))
    );

    nodes[0].set_px(&resource, OURS, ms(60_000));
    assert_eq!(
        verdict(&urls, &resource),
        (0, format!("{resource} is free"))
    );
    nodes[2].set_px(&resource, OURS, ms(50_000));
    let (code, held) = verdict(&urls, &resource);
    assert_eq!(code, 0);
    let (who, left) = held.split_once(" (for ").unwrap();
    assert_eq!(
        who,
        format!("{resource} is locked by 01234567… at 2 of 3 nodes")
    );
    let left: f64 = left.strip_suffix(" s more)").unwrap().parse().unwrap();
    assert!(left <= 50.0, "{left}");
    let alone = verdict(&urls[..1], &resource).1;
    assert!(
        alone.starts_with(&format!("{resource} is locked by 01234567… (for ")),
        "{alone}"
    );

    nodes[1].set_px(&resource, "another", ms(60_000));
    nodes[2].set_px(&resource, "a third", ms(60_000));
    let (code, split) = verdict(&urls, &resource);
    assert_eq!(
        (code, split),
        (
            0,
            format!("{resource} is split: no client holds a majority of the 3 nodes")
        )
    );

    urls[1] = format!("redis://{}", unused_address());
    let (code, unknown) = verdict(&urls, &resource);
    assert_eq!(
        (code, unknown),
        (
            69,
            format!("{resource}: too few of the 3 nodes answer to tell")
        )
    );
    for node in nodes {
        node.del(&resource);
    }
}

/// Makes a cache of the server, and writes twice as much as it has room for.
fn overfill(server: &Server) {
    server.config_set("maxmemory-policy", "allkeys-lru");
    server.config_set("maxmemory", "16mb");

    let page = "x".repeat(10_000);
    let mut pages = redis::pipe();
    for number in 0..3_200 {
        pages.cmd("SET").arg(format!("page:{number}")).arg(&page);
    }
    pages.exec(&mut server.connection()).unwrap();
}

#[test]
fn status_says_that_an_evicting_cache_grants_no_lease() {
    let Some(nodes) = own_servers(1) else { return };
    let urls = urls(&nodes);
    let acquire = || call(&urls, &["acquire", "--resource", "job", "--ttl", "1h"]);
    overfill(&nodes[0]);

    acquire().assert(69, "evicting");
    let address = nodes[0].public_address();
    let refused =
        format!("job is free, but Redis at {address} grants no lease: it is evicting keys");
    assert_eq!(verdict(&urls, "job"), (0, refused));

    let json = status(&urls, "job", &["--json"]).succeeded();
    let json: serde_json::Value = serde_json::from_str(&json).unwrap();
    assert_eq!(json["verdict"], "free");
    assert_eq!(
        [&json["evicting"], &json["nodes"][0]["evicting"]],
        [true; 2]
    );

    nodes[0].config_set("maxmemory", "1gb");
    assert_eq!(verdict(&urls, "job"), (0, "job is free".to_owned()));
    acquire().succeeded();
}

#[test]
fn status_says_that_no_lease_is_granted_only_if_too_few_nodes_are_left() {
    let Some(nodes) = own_servers(3) else { return };
    let urls = urls(&nodes);

    overfill(&nodes[0]);
    let table = status(&urls, "job", &[]).succeeded();
    assert_eq!(
        table.matches("free, but evicting keys").count(),
        1,
        "{table}"
    );
    assert!(table.ends_with("job is free\n"), "{table}");

    overfill(&nodes[1]);
    let refused = "job is free, but no lease is granted: keys are being evicted at 2 of 3 nodes";
    assert_eq!(verdict(&urls, "job"), (0, refused.to_owned()));
}

#[test]
fn tokens_are_shortened_and_control_characters_escaped() {
    let (nodes, urls) = shared(1);
    let resource = unique("cli:values");
    nodes[0].set_px(&resource, OURS, ms(60_000));
    assert!(!status(&urls, &resource, &[]).stdout.contains(OURS));
    assert!(!status(&urls, &resource, &["--json"]).stdout.contains(OURS));
    assert!(status(&urls, &resource, &["--full"]).stdout.contains(OURS));
    nodes[0].set(&resource, "\u{1b}[2J\n\u{7f}");
    let shown = status(&urls, &resource, &["--full"]).stdout;
    assert!(
        shown.contains(r"\x1b[2J\n\x7f") && shown.contains("never expires"),
        "{shown}"
    );
    nodes[0].del(&resource);
}

#[test]
fn json_has_the_verdict_and_every_node() {
    let (nodes, mut urls) = shared(2);
    let resource = unique("cli:json");
    urls.push(format!("redis://{}", unused_address()));
    for node in &nodes {
        node.set_px(&resource, OURS, ms(60_000));
    }
    let text = status(&urls, &resource, &["--json", "--full"]).stdout;
    let view: serde_json::Value = serde_json::from_str(&text).unwrap();
    assert_eq!(
        (view["verdict"].as_str(), view["holder"].as_str()),
        (Some("held"), Some(OURS))
    );
    assert_eq!(
        (view["resource"].as_str(), view["held_at"].as_u64()),
        (Some(resource.as_str()), Some(2))
    );
    assert!(
        (1..=60_000).contains(&view["left_ms"].as_u64().unwrap()),
        "{text}"
    );
    assert_eq!(view["nodes"][0]["node"].as_str(), Some(nodes[0].address()));
    assert_eq!(
        view["nodes"][2]["error"].as_str(),
        Some("connection refused")
    );
    for node in nodes {
        node.del(&resource);
    }
}

#[test]
#[ignore = "slow"]
fn a_frozen_node_and_a_key_of_another_type_are_reported() {
    let Some(nodes) = own_servers(3) else { return };
    nodes[0].freeze();
    redis_list(&nodes[1], "r");
    let finished = status(&urls(&nodes), "r", &["--timeout", "2s"]);
    assert_eq!(finished.code, 69, "{finished:?}");
    assert!(finished.stdout.contains("no answer in 2s"), "{finished:?}");
    assert!(
        finished.stdout.contains("not a lock of redlock"),
        "{finished:?}"
    );
}

fn redis_list(node: &redlock_tests::harness::Primary, key: &str) {
    redis::cmd("LPUSH")
        .arg(key)
        .arg("value")
        .query::<i64>(&mut node.connection())
        .unwrap();
}

#[test]
fn watch_repeats_until_interrupted_or_until_the_reader_has_gone() {
    let (nodes, urls) = shared(1);
    let resource = unique("cli:watch");
    let mut command = redlock();
    command.arg("status").args(node_options(&urls)).args([
        "--resource",
        &resource,
        "--json",
        "--watch",
    ]);
    let files = Files::new();
    let output = std::fs::File::create(files.path("output")).unwrap();
    let mut running = Running::start(command.args(["--interval", "100ms"]).stdout(output));
    let verdicts = || -> Vec<String> {
        let output = files.read("output");
        // The last line may be incomplete.
        let lines = output
            .split_inclusive('\n')
            .filter(|line| line.ends_with('\n'));
        let views = lines.map(|line| serde_json::from_str::<serde_json::Value>(line).unwrap());
        views
            .map(|view| view["verdict"].as_str().unwrap().to_owned())
            .collect()
    };
    wait_until("it is free twice", SLACK, || verdicts().len() >= 2);
    nodes[0].set_px(&resource, OURS, 2 * SLACK);
    wait_until("it is held", SLACK, || {
        verdicts().last().is_some_and(|verdict| verdict == "held")
    });
    assert!(running.is_running());
    running.signal(rustix::process::Signal::INT);
    running.finish();
    assert_eq!(verdicts()[..2], ["free", "free"]);
    nodes[0].del(&resource);

    // The reader closes the pipe.
    let mut command = redlock();
    command
        .arg("status")
        .args(node_options(&urls))
        .args(["--resource", &resource, "--watch"]);
    let (reader, writer) = std::io::pipe().unwrap();
    let mut running = Running::start(command.args(["--interval", "50ms"]).stdout(writer));
    drop(command);
    drop(reader);
    let finished = running.finish_within(SLACK);
    assert_eq!((finished.code, finished.stderr.as_str()), (0, ""));
}

#[test]
fn bench_prints_both_measurements_and_leaves_no_key() {
    for count in [1, 3] {
        let (nodes, urls) = shared(count);
        let mut command = redlock();
        command
            .arg("bench")
            .args(node_options(&urls))
            .args(["--cycles", "50"])
            .args(unhurried(&[]));
        let finished = Finished::of(&mut command);
        assert_eq!((finished.code, finished.stderr.as_str()), (0, ""));
        for word in [
            "50 cycles",
            "acquire",
            "release",
            "bare commands",
            "ratio",
            "p50",
            "p99",
            "per second",
        ] {
            assert!(
                finished.stdout.contains(word),
                "{word}: {}",
                finished.stdout
            );
        }
        assert!(
            nodes
                .iter()
                .all(|node| node.keys_matching("redlock-bench:*").is_empty())
        );
    }
}

#[test]
fn bench_without_a_quorum_exits_with_69() {
    let (_, mut urls) = shared(1);
    urls.extend((0..2).map(|_| format!("redis://{}", unused_address())));
    let mut command = redlock();
    let finished = Finished::of(
        command
            .arg("bench")
            .args(node_options(&urls))
            .args(unhurried(&[])),
    );
    assert_eq!(finished.code, 69, "{finished:?}");
    assert!(
        finished
            .stderr
            .contains("1 of 3 nodes can be reached; 2 are needed: Redis at "),
        "{finished:?}"
    );
    assert!(
        finished.stderr.contains("connection refused; check"),
        "{finished:?}"
    );
}

#[test]
fn several_resources_are_shown_one_after_the_other() {
    let ((nodes, urls), held, free) = (shared(1), unique("cli:one"), unique("cli:two"));
    nodes[0].set_px(&held, "another client", ms(600_000));
    let words = ["status", "--resource", &held, "--resource", &free];
    let text = call(&urls, &words).succeeded();
    assert!(
        text.starts_with(&format!("{held} is locked"))
            && text.ends_with(&format!("\n{free} is free\n")),
        "{text}"
    );
    let json = call(&urls, &[&words[..], &["--json"]].concat()).succeeded();
    let verdict =
        |line| serde_json::from_str::<serde_json::Value>(line).unwrap()["verdict"].clone();
    assert_eq!(
        json.lines().map(verdict).collect::<Vec<_>>(),
        ["held", "free"]
    );
    call(&[format!("redis://{}", unused_address())], &words).assert(69, &free);
    nodes[0].del(&held);
}
