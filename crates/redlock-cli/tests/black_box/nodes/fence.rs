//! Tests of `redlock fence`.

use redlock_tests::harness::{HANG_LIMIT, own_servers, unique, unused_address, wait_until};
use redlock_tokio::claims::Claims;
use redlock_tokio::{Config, Manager};

use crate::support::{
    Finished, Running, node_options, redlock, run_script, shared, subcommand, unhurried, urls,
};

fn fence(urls: &[String], key: &str, options: &[&str]) -> Finished {
    let mut command = redlock();
    command
        .arg("fence")
        .args(node_options(urls))
        .args(unhurried(options));
    Finished::of(command.args(["--key", key]).args(options))
}

/// The second column of the output.
fn counters(finished: &Finished) -> Vec<&str> {
    finished
        .stdout
        .lines()
        .map(|line| line.split_once("  ").unwrap().1.trim())
        .collect()
}

#[test]
fn tokens_by_the_clock_grow_after_the_counter_is_lost() {
    let (nodes, urls) = shared(1);
    for option in ["--fence", "--shared-fence"] {
        let (resource, key) = (unique("cli:flushed"), unique("cli:flushed:fence"));
        let token = |options: &[&str]| {
            let options = [&[option, &key], options].concat();
            let run = Finished::of(&mut run_script(
                &urls,
                &resource,
                &options,
                "echo $REDLOCK_FENCING_TOKEN",
            ));
            nodes[0].del(&key);
            run.succeeded().trim().parse::<u64>().unwrap()
        };
        let counted = [(); 2].map(|()| token(&["--fence-by-clock=false"]));
        assert_eq!(counted, [1, 1]);

        let tokens = [token(&[]), token(&["--fence-by-clock"])];
        assert!(1 < tokens[0] && tokens[0] < tokens[1], "{tokens:?}");
    }
}

#[test]
#[ignore = "slow"]
fn largest_counter_is_copied_from_a_node_that_replies_only_to_the_raise() {
    let Some(nodes) = own_servers(3) else { return };
    for (node, counter) in nodes.iter().zip(["9", "7", "5"]) {
        node.set("fence", counter);
    }

    nodes[0].freeze();
    let words = ["fence", "--key", "fence", "--raise", "--timeout", "5s"];
    let mut raise = Running::start(&mut subcommand(&urls(&nodes), &words));
    wait_until("the read has timed out", HANG_LIMIT, || {
        assert!(raise.is_running(), "{:?}", raise.finish());
        nodes[2].get("fence").as_deref() == Some("7")
    });
    nodes[0].thaw();

    let raised = raise.finish();
    assert_eq!((raised.code, counters(&raised)), (0, vec!["9"; 3]));
}

#[test]
fn a_new_node_gets_the_largest_counter() {
    let (nodes, urls) = shared(3);
    let (resource, key) = (unique("cli:replaced"), unique("cli:replaced:fence"));
    let run = || {
        let run = Finished::of(&mut run_script(
            &urls,
            &resource,
            &["--fence", &key],
            "echo $REDLOCK_FENCING_TOKEN",
        ));
        assert_eq!(run.code, 0, "{run:?}");
        run.stdout.trim().parse::<u64>().unwrap()
    };
    let token = run();
    // The last node is replaced by a new one, and another one has missed the last token.
    nodes[2].del(&key);
    nodes[1].set(&key, "5");
    let shown = fence(&urls, &key, &[]);
    assert_eq!(
        (shown.code, counters(&shown)),
        (0, vec![&*token.to_string(), "5", "none"])
    );
    let raised = fence(&urls, &key, &["--raise"]);
    assert_eq!(
        (raised.code, counters(&raised)),
        (0, vec![&*token.to_string(); 3])
    );
    assert!(run() > token);
    let json: serde_json::Value =
        serde_json::from_str(&fence(&urls, &key, &["--json"]).stdout).unwrap();
    assert_eq!(json["key"], key);
    assert!(json["nodes"][2]["counter"].as_u64().unwrap() > token);
    for node in nodes {
        node.del(&key);
    }
}

#[test]
fn counters_are_raised_only_if_a_majority_has_one() {
    let (nodes, mut urls) = shared(3);
    let key = unique("cli:lost:fence");
    nodes[0].set(&key, "7");
    let refused = fence(&urls, &key, &["--raise"]);
    assert_eq!(refused.code, 69);
    assert!(
        refused
            .stderr
            .contains("only 1 of 3 nodes have this counter"),
        "{}",
        refused.stderr
    );
    assert_eq!(nodes[1].get(&key), None);

    // A node that is down leaves a majority, but cannot be raised.
    nodes[1].set(&key, "9");
    urls[2] = format!("redis://{}", unused_address());
    let raised = fence(&urls, &key, &["--raise"]);
    assert_eq!(
        (raised.code, counters(&raised)),
        (69, vec!["9", "9", "connection refused"])
    );
    assert_eq!(fence(&urls, &key, &[]).code, 0);

    nodes[1].set(&key, "\u{1b}[2J");
    let shown = fence(&urls, &key, &[]);
    assert_eq!(shown.code, 69);
    assert!(
        counters(&shown)[1].ends_with("is not a fencing counter"),
        "{}",
        shown.stdout
    );
    assert!(!shown.stdout.contains('\u{1b}'));
    for node in nodes {
        node.del(&key);
    }
}

#[test]
fn wrong_use_is_explained() {
    let (_, urls) = shared(1);
    for (key, options, advice) in [
        ("", &[][..], "--key is empty"),
        ("k", &["--raise"], "needs other nodes"),
    ] {
        let refused = fence(&urls, key, options);
        assert!(
            refused.code == 64 && refused.stderr.contains(advice),
            "{refused:?}"
        );
    }
}

#[test]
fn a_counter_is_copied_to_new_nodes_unless_it_is_near_its_end() {
    let ((nodes, mut urls), key) = (shared(3), unique("cli:copied:fence"));
    nodes[0].set(&key, "9");
    assert_eq!(
        counters(&fence(&urls, &key, &["--raise", "--to", "7"])),
        ["9", "7", "7"]
    );
    let large = (1_u64 << 53).to_string();
    nodes[0].set(&key, &large);
    fence(&urls, &key, &["--raise"]).assert(1, nodes[0].address());
    fence(&urls, &key, &["--raise", "--to", &large]).assert(64, "--to");
    assert_eq!(counters(&fence(&urls, &key, &[])), [&large, "7", "7"]);
    urls[..2].fill_with(|| format!("redis://{}", unused_address()));
    fence(&urls, &key, &["--raise"]).assert(69, "connection refused");
    nodes.iter().for_each(|node| assert!(node.del(&key)));
}

#[tokio::test]
async fn raise_refuses_the_name_of_a_queue() {
    let (nodes, urls) = shared(1);
    let config = Config::builder()
        .ttl(10 * HANG_LIMIT)
        .operation_timeout(HANG_LIMIT);
    let manager = Manager::single(&*urls[0], config.build().unwrap()).unwrap();

    for name in [unique("cli:jobs"), unique("cli:{jobs}")] {
        let queue = Claims::new(&manager, &*name).unwrap();
        queue.add("a", "").await.unwrap();
        let raise = || fence(&urls, &name, &["--raise", "--to", "10"]);

        raise().assert(1, "is the name of a queue");
        assert_eq!(nodes[0].get(&name), None);

        // A lock may have a counter with the same name.
        nodes[0].set(&name, "3");
        raise().assert(0, "is the name of a queue");
        assert_eq!(nodes[0].get(&name).unwrap(), "10");
    }
}
