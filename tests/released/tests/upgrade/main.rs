//! A program with the released crates and one with the current ones use the same servers, as during an upgrade.
//!
//! `cargo xtask upgrade` builds the released program and runs these tests.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    reason = "a test fails by panicking"
)]

mod format_5;
mod shared_queue;
#[allow(dead_code, reason = "other tests share this helper")]
#[path = "../support/mod.rs"]
mod support;
mod witness;

use std::assert_matches;
use std::time::Duration;
use std::{env, mem, thread};

use redlock_tests::harness::{
    HANG_LIMIT, Primary, Relay, own_servers, shared_primaries, unique, wait_until,
};
use redlock_tokio::{Config, Error, Manager};
use support::Program;
use witness::Witness;

/// How often each program must have acquired each resource right after the other program.
const TURNS: usize = 10;

#[test]
#[ignore = "needs the released program: cargo xtask upgrade"]
fn old_and_new_take_turns_on_one_node() {
    take_turns(&shared_primaries(1), 1, 4);
}

#[test]
#[ignore = "needs the released program: cargo xtask upgrade"]
fn old_and_new_take_turns_on_three_nodes() {
    take_turns(&shared_primaries(3), 1, 4);
}

#[test]
#[ignore = "needs the released program: cargo xtask upgrade"]
fn eight_old_and_eight_new_take_turns() {
    for count in [1, 3] {
        take_turns(&shared_primaries(count), 8, 1);
    }
}

/// The old programs keep their line at the slow node, and the new ones form theirs at the next.
#[test]
#[ignore = "needs the released program: cargo xtask upgrade"]
fn old_and_new_take_turns_beside_a_slow_node() {
    let nodes = shared_primaries(3);
    let relays = Vec::from_iter(nodes.iter().map(|node| Relay::start(node.address())));
    let urls = Vec::from_iter(relays.iter().map(Relay::url));

    // The slot of this tag is 3300, so the line is at the node whose name sorts first.
    let resource = unique("{b}turns");
    let line_node = relays.iter().min_by_key(|relay| relay.address()).unwrap();
    line_node.delay_replies(Duration::from_millis(80));

    contend(&nodes, &urls, 2, &[resource]);
}

/// Lets pairs of an old and a new program contend. With several resources, their commands can share a request.
fn take_turns(nodes: &[Primary], pairs: usize, resources: usize) {
    let urls = Vec::from_iter(nodes.iter().map(Primary::url));
    let resources: Vec<_> = (0..resources).map(|_| unique("turns")).collect();
    contend(nodes, &urls, pairs, &resources);
}

/// Does that for programs that reach the nodes at these URLs.
fn contend(nodes: &[Primary], urls: &[String], pairs: usize, resources: &[String]) {
    await_uptime(nodes);
    let witness = Witness::new();
    let mut all: Vec<Program> = (0..pairs)
        .flat_map(|_| <[_; 2]>::from(programs_at(urls)))
        .collect();
    for (program, name) in all.iter_mut().zip(["old", "new"].iter().cycle()) {
        program.tell(&format!(
            "contend {name} {} {}",
            witness.path.display(),
            resources.join(" ")
        ));
    }
    wait_until(
        "both programs have acquired each resource often",
        Duration::from_secs(300),
        || {
            assert!(
                all.iter_mut().all(Program::is_running),
                "a program has ended, see above"
            );
            let report = witness.report();
            resources.iter().all(|resource| {
                let turns = |name| {
                    report
                        .turns
                        .get(&(resource.clone(), name))
                        .copied()
                        .unwrap_or_default()
                };
                turns("old") >= TURNS * pairs && turns("new") >= TURNS * pairs
            })
        },
    );
    println!(
        "{pairs} of each on {} nodes, leases: {:?}",
        nodes.len(),
        witness.report().leases
    );
    for mut program in all {
        assert_eq!(program.ask("stop"), "done");
        program.finish();
    }
    let report = witness.report();
    assert_eq!(report.fenced, nodes.len() == 1);
    clean(nodes, resources);
}

#[test]
#[ignore = "needs the released program: cargo xtask upgrade"]
fn old_and_new_see_each_others_leases() {
    for count in [1, 3] {
        let nodes = shared_primaries(count);
        let resource = unique("seen");
        let attempt = format!("try {resource}");
        let (mut holder, mut other) = programs(&nodes);
        let mut tokens = Vec::new();
        // The released program holds the lease first, then the current one, and then both once more.
        for _ in 0..4 {
            tokens.push(holder.ask(&attempt));
            assert_eq!(other.ask(&attempt), "taken");
            assert_eq!(holder.ask("extend 600000"), "extended");
            let extended = nodes
                .iter()
                .filter(|node| node.pttl(&resource) > 500_000)
                .count();
            assert!(
                extended > count / 2,
                "extended on {extended} of {count} nodes"
            );
            assert_eq!(other.ask(&attempt), "taken");
            assert_eq!(holder.ask("release"), "released");
            wait_until("the key is deleted", Duration::from_secs(60), || {
                nodes.iter().all(|node| node.get(&resource).is_none())
            });
            (holder, other) = (other, holder);
        }
        let expected = if count == 1 {
            ["held 1", "held 2", "held 3", "held 4"]
        } else {
            ["held"; 4]
        };
        assert_eq!(tokens, expected);
        holder.finish();
        other.finish();
        clean(&nodes, &[resource]);
    }
}

#[tokio::test]
#[ignore = "needs the released program: cargo xtask upgrade"]
async fn old_lease_excludes_a_lock_on_several_resources_and_the_other_way_round() {
    for count in [1, 3] {
        let nodes = shared_primaries(count);
        let (resource, other) = (unique("one"), unique("other"));
        let urls: Vec<String> = nodes.iter().map(Primary::url).collect();
        let manager = match &urls[..] {
            [url] => Manager::single(url.as_str(), Config::default()),
            urls => Manager::redlock(urls.iter().map(String::as_str), Config::default()),
        };
        let both = manager.unwrap().lock_all([&*other, &*resource]);
        let (mut old, new) = programs(&nodes);
        new.finish();
        let attempt = format!("try {resource}");

        assert!(old.ask(&attempt).starts_with("held"));
        assert_matches!(
            both.try_acquire().await,
            Err(Error::NotAcquired(failure)) if failure.is_taken()
        );
        assert_eq!(old.ask("release"), "released");

        let lease = both.acquire_within(Duration::from_secs(60)).await.unwrap();
        assert_eq!(old.ask(&attempt), "taken");
        lease.release().await.unwrap();
        wait_until("the keys are deleted", Duration::from_secs(60), || {
            nodes.iter().all(|node| node.get(&resource).is_none())
        });
        assert!(old.ask(&attempt).starts_with("held"));
        assert_eq!(old.ask("release"), "released");
        old.finish();
        nodes
            .iter()
            .for_each(|node| _ = node.del(&format!("{resource}-fence")));
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the released program: cargo xtask upgrade"]
async fn lease_with_a_label_excludes_and_wakes_the_old_program_and_is_excluded_by_it() {
    let limit = Duration::from_secs(60);
    for count in [1, 3] {
        let Some(servers) = own_servers(count) else {
            return;
        };
        let nodes: Vec<Primary> = servers
            .iter()
            .map(|server| Primary::clone(server))
            .collect();
        let config = Config::builder()
            .ttl(10 * limit)
            .operation_timeout(limit)
            .build()
            .unwrap();
        let manager = match &nodes[..] {
            [node] => Manager::single(node.url(), config).unwrap(),
            nodes => Manager::redlock(nodes.iter().map(Primary::url), config).unwrap(),
        };
        let (lock, (mut old, _)) = (manager.lock("r").label("a new program"), programs(&nodes));

        let lease = lock.acquire().await.unwrap();
        wait_until("all nodes have the key", limit, || {
            nodes.iter().all(|node| node.get("r").is_some())
        });
        assert_eq!(old.ask("try r"), "taken");
        old.tell("wait r");
        wait_until("the old program watches the key", limit, || {
            nodes
                .iter()
                .any(|node| node.info("tracking_total_keys").as_deref() == Some("1"))
        });
        lease.release().await.unwrap();
        assert_eq!(old.line(), "held");

        assert_matches!(
            lock.try_acquire().await,
            Err(Error::NotAcquired(failure)) if failure.is_taken()
        );
        assert_eq!(manager.holder("r").await.unwrap().unwrap().label(), None);
        assert_eq!(old.ask("release"), "released");
        old.finish();
    }
}

#[test]
#[ignore = "needs the released program: cargo xtask upgrade"]
fn old_and_new_are_served_in_order_from_one_waiting_line() {
    let limit = Duration::from_secs(60);
    for count in [1, 3] {
        let Some(servers) = own_servers(count) else {
            return;
        };
        let nodes: Vec<Primary> = servers
            .iter()
            .map(|server| Primary::clone(server))
            .collect();
        let await_places = |expected: usize| {
            wait_until(
                &format!("one node has a line with {expected} places"),
                limit,
                || {
                    let places = nodes
                        .iter()
                        .map(|node| node.keys_matching("*:redlock-line:*[0-9]").len());
                    let places: Vec<_> = places.collect();
                    places.contains(&expected) && places.iter().sum::<usize>() == expected
                },
            );
        };
        // Each kind follows each kind.
        let ((old_1, new_1), (old_2, new_2), (old_3, mut other)) =
            (programs(&nodes), programs(&nodes), programs(&nodes));
        let (mut holder, mut waiters) = (old_1, [old_2, new_1, new_2, old_3]);
        assert!(holder.ask("try r").starts_with("held"));
        for (ahead, waiter) in waiters.iter_mut().enumerate() {
            waiter.tell("wait r");
            await_places(ahead + 1);
        }
        for (behind, waiter) in (0..waiters.len()).rev().zip(waiters) {
            // It fails unless the program has held the lease until now.
            assert_eq!(holder.ask("release"), "released");
            assert_eq!(waiter.line(), "held");
            await_places(behind);
            assert_eq!(other.ask("try r"), "taken");
            mem::replace(&mut holder, waiter).finish();
        }
        assert_eq!(holder.ask("release"), "released");
        holder.finish();
        other.finish();
        nodes[0].del("r-fence");
        assert_eq!(
            servers
                .iter()
                .flat_map(|server| server.keys())
                .collect::<Vec<_>>(),
            [""; 0]
        );
    }
}

#[test]
#[ignore = "needs the released program: cargo xtask upgrade"]
fn old_and_new_take_over_each_others_tickets() {
    let released = env::var_os("REDLOCK_RELEASED_TICKETS").expect("set by cargo xtask upgrade");
    for count in [1, 3] {
        let (nodes, resource) = (shared_primaries(count), unique("ticket"));
        await_uptime(&nodes);
        let arguments = |label: &str| -> Vec<String> {
            [label.to_owned(), resource.clone()]
                .into_iter()
                .chain(nodes.iter().map(Primary::url))
                .collect()
        };
        let mut giver = Program::start(&released, &arguments("old"));
        let mut receiver = Program::start(env!("CARGO_BIN_EXE_tickets"), &arguments("new"));
        let mut token: u64 = giver.ask("acquire").parse().unwrap();
        for label in ["new", "old"] {
            let take_over = format!("take_over {}", giver.ask("hand_over"));
            let before = mem::replace(&mut token, receiver.ask(&take_over).parse().unwrap());
            assert!(token > before, "{token} after {before}");
            assert_eq!(giver.ask("holder"), label);
            assert_eq!(giver.ask(&take_over), "lost");
            (giver, receiver) = (receiver, giver);
        }
        assert_eq!(giver.ask("release"), "released");
        giver.finish();
        receiver.finish();
        clean(&nodes, &[resource]);
    }
}

#[test]
#[ignore = "needs the released program: cargo xtask upgrade"]
fn new_program_works_off_a_queue_that_the_old_one_has_filled() {
    let (old, new) = workers();
    hand_over_queue(old, new);
}

#[test]
#[ignore = "needs the released program: cargo xtask upgrade"]
fn old_program_works_off_a_queue_that_the_new_one_has_filled() {
    let (old, new) = workers();
    hand_over_queue(new, old);
}

/// The first program leaves an item in each state, and the second one goes on with all of them.
fn hand_over_queue(mut first: Program, mut second: Program) {
    let mut last_token = 0_u64;
    let mut claim = |program: &mut Program, expected: &str| {
        let line = program.ask("claim");
        let (item, token) = line.rsplit_once(' ').unwrap();
        let before = mem::replace(&mut last_token, token.parse().unwrap());
        assert_eq!(item, expected);
        assert!(last_token > before, "{line} after {before}");
    };
    let new = first.ask("add completed a 0");
    claim(&mut first, "completed a 1");
    first.ask("complete");
    first.ask("add failed b 0");
    for attempt in ["failed b 1", "failed b 2"] {
        claim(&mut first, attempt);
        first.ask("retry");
    }
    // A claim sets the item aside when it is due.
    thread::sleep(Duration::from_millis(10));
    first.ask("add claimed c 0");
    claim(&mut first, "claimed c 1");
    for item in ["ready d 0", "next e 0", "later f 3600000"] {
        assert_eq!(first.ask(&format!("add {item}")), new);
    }

    assert_eq!(second.ask("counts"), "2 1 1 1 1");
    assert_ne!(second.ask("add ready other 0"), new);
    let mut complete = |program: &mut Program, item| {
        claim(program, item);
        program.ask("complete");
    };
    complete(&mut second, "ready d 1");
    complete(&mut second, "next e 1");
    first.ask("add soon g 50");
    complete(&mut second, "soon g 1");
    first.ask("expire");
    complete(&mut second, "claimed c 2");
    assert_eq!(second.ask("revive failed"), "true");
    complete(&mut second, "failed b 1");
    assert_eq!(first.ask("counts"), "0 1 0 0 6");
    second.finish();
}

/// The released client of a new queue, and the current one.
fn workers() -> (Program, Program) {
    let released = env::var_os("REDLOCK_RELEASED_WORKER").expect("set by cargo xtask upgrade");
    let arguments = [shared_primaries(1)[0].url(), unique("upgrade")];
    (
        Program::start(released, &arguments),
        Program::start(env!("CARGO_BIN_EXE_worker"), &arguments),
    )
}

/// The released program and the current one.
fn programs(nodes: &[Primary]) -> (Program, Program) {
    await_uptime(nodes);
    programs_at(&Vec::from_iter(nodes.iter().map(Primary::url)))
}

fn programs_at(urls: &[String]) -> (Program, Program) {
    let released = env::var_os("REDLOCK_RELEASED_CONTENDER").expect("set by cargo xtask upgrade");
    (
        Program::start(released, urls),
        Program::start(env!("CARGO_BIN_EXE_contender"), urls),
    )
}

/// Waits until the nodes have run for 4 s, because a restart guard refuses leases on a new server.
fn await_uptime(nodes: &[Primary]) {
    let uptime = |node: &Primary| node.info("uptime_in_seconds")?.parse::<u64>().ok();
    wait_until("the nodes have run for 4 s", HANG_LIMIT, || {
        nodes.iter().all(|node| uptime(node) >= Some(4))
    });
}

/// Deletes the counters for fencing tokens, which stay after a release.
fn clean(nodes: &[Primary], resources: &[String]) {
    for (node, resource) in nodes
        .iter()
        .flat_map(|node| resources.iter().map(move |name| (node, name)))
    {
        assert_eq!(node.get(resource), None);
        node.del(&format!("{resource}-fence"));
    }
}
