//! A server that is evicting keys grants nothing, and a healthy cache is not refused.

use std::assert_matches;

use redlock_core::CauseKind;

use super::*;
use crate::redis::testing::{delete, extend, set};

const CACHE: &str = "used_memory:100 maxmemory:1000 maxmemory_policy:volatile-lru";

#[test]
fn grant_is_judged_by_the_count_behind_it() {
    let mut node = Node::new(CACHE);
    assert_eq!(node.call(set(1, 0)), Ok(Reply::Ok));

    node.server.set("evicted_keys:1");
    let fault = node.call(set(2, 0)).unwrap_err();
    assert_matches!(&fault, Fault::Unknown(cause) if cause.kind() == CauseKind::Evicting);
}

#[test]
fn full_cache_gets_renewals_and_releases_but_no_acquire() {
    let mut node = Node::new(&format!("{CACHE} used_memory:950 evicted_keys:5"));
    assert_matches!(node.call(set(1, 0)), Err(Fault::NotExecuted(_)));
    assert_eq!(node.server.take_count("SET"), 0);

    assert_eq!(node.call(extend(2, 0)), Ok(Reply::Int(1)));
    assert_eq!(node.call(delete(2, 0)), Ok(Reply::Int(1)));
}

#[test]
fn full_cache_grants_with_allow_eviction() {
    let settings = NodeSettings {
        refuses_eviction: false,
        ..NodeSettings::default()
    };
    let server = Node::new(&format!("{CACHE} used_memory:950 evicted_keys:5")).server;
    assert_eq!(Node::on(server, settings).call(set(1, 0)), Ok(Reply::Ok));
}

/// Returns why an acquire fails, which has a ttl of 1 s.
fn refusal(node: &mut Node) -> Option<(CauseKind, Problem)> {
    let fault = node.call(set(1, 0)).err()?;
    Some((fault.cause().kind(), fault.cause().problem()))
}

const FAILS: Option<(CauseKind, Problem)> = Some((CauseKind::Evicting, Problem::Other));
const WAITS: Option<(CauseKind, Problem)> = Some((CauseKind::Quarantined, Problem::RecentEviction));

/// Lets a call wait as its caller would. Returns for how many milliseconds.
fn wait(node: &mut Node) -> u64 {
    let begun = node.millis;
    while refusal(node) == WAITS {
        assert!(node.millis < begun + 10_000, "the wait does not end");
        node.pass(10);
    }
    node.millis - begun
}

#[test]
fn only_the_first_client_waits_after_an_eviction_at_an_unknown_time() {
    let mut first = Node::new(&format!("{CACHE} evicted_keys:5"));
    assert_eq!(refusal(&mut first), WAITS);
    assert_eq!(wait(&mut first), 2_000);
    assert_eq!(refusal(&mut first), None);

    let mut second = Node::on(first.server, NodeSettings::default());
    assert_eq!(refusal(&mut second), None);

    second.server.set("evicted_keys:6");
    let mut third = Node::on(second.server, NodeSettings::default());
    assert_eq!(refusal(&mut third), WAITS);
}

#[test]
fn eviction_during_the_wait_fails_the_call_and_leaves_no_mark() {
    let mut node = Node::new(&format!("{CACHE} evicted_keys:5"));
    assert_eq!(refusal(&mut node), WAITS);
    node.server.commands.clear();

    node.server.set("evicted_keys:6");
    assert_eq!(wait(&mut node), 100);
    assert_eq!(refusal(&mut node), FAILS);
    assert_eq!(node.server.take_count("leave mark"), 0);
}

#[test]
fn node_without_a_waiting_call_sends_nothing() {
    let mut node = Node::new(&format!("{CACHE} evicted_keys:5"));
    node.call(delete(1, 0)).unwrap();
    node.server.commands.clear();

    node.pass(60_000);
    assert_eq!(node.server.commands, [""; 0]);
}

#[test]
fn eviction_between_two_distant_calls_costs_only_the_wait() {
    let mut node = Node::new(CACHE);
    assert_eq!(refusal(&mut node), None);
    node.server.set("evicted_keys:5");
    node.pass(12_000);

    assert_eq!(refusal(&mut node), WAITS);
    assert_eq!(wait(&mut node), 2_000);
    assert_eq!(refusal(&mut node), None);
}

#[test]
fn seen_eviction_is_refused_for_30_s_although_the_ttl_is_shorter() {
    let mut node = Node::new(CACHE);
    assert_eq!(refusal(&mut node), None);
    node.server.set("evicted_keys:5");
    assert_eq!(refusal(&mut node), FAILS);

    node.pass(29_990);
    assert_eq!(refusal(&mut node), FAILS);
    node.pass(10);
    assert_eq!(refusal(&mut node), None);
}

#[test]
fn eviction_by_the_first_connection_to_a_full_cache_is_refused_only_for_the_ttl() {
    for (counts, expected) in [(&[6][..], WAITS), (&[6, 7], FAILS), (&[5, 6], FAILS)] {
        let mut node = Node::new(&format!("{CACHE} used_memory:950 evicted_keys:5"));
        assert_eq!(refusal(&mut node), FAILS);
        for count in counts {
            node.pass(200);
            node.server.set(&format!("evicted_keys:{count}"));
            assert_eq!(refusal(&mut node), FAILS);
        }

        node.server.set("used_memory:100");
        node.pass(800);
        assert_eq!(refusal(&mut node), FAILS, "{counts:?}");
        node.pass(200);
        assert_eq!(refusal(&mut node), expected, "{counts:?}");
    }
}

#[test]
fn count_of_another_run_is_not_compared() {
    let mut node = Node::new(CACHE);
    assert_eq!(refusal(&mut node), None);

    node.server.set("run_id:other evicted_keys:500");
    node.server.hangs_up = true;
    node.call(extend(1, 0)).unwrap_err();
    assert_eq!(refusal(&mut node), WAITS);
}

#[test]
fn full_cache_that_has_never_evicted_grants_unless_it_was_just_promoted() {
    let full = format!("{CACHE} used_memory:950 master_repl_offset:5000");
    let mut node = Node::new(&format!("{full} second_repl_offset:-1"));
    assert_eq!(refusal(&mut node), None);

    let mut promoted = Node::new(&format!("{full} second_repl_offset:4000"));
    assert_eq!(refusal(&mut promoted), FAILS);

    promoted.server.set("master_repl_offset:2000000");
    promoted.pass(100);
    assert_eq!(refusal(&mut promoted), None);
}

#[test]
fn nothing_waits_with_allow_eviction_or_without_the_guard() {
    let defaults = NodeSettings::default();
    for settings in [
        NodeSettings {
            refuses_eviction: false,
            ..defaults
        },
        NodeSettings {
            restores_leases: false,
            ..defaults
        },
    ] {
        let server = Node::new(&format!("{CACHE} evicted_keys:5")).server;
        assert_eq!(refusal(&mut Node::on(server, settings)), None);
    }
}
