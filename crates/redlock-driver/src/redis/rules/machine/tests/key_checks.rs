//! A held lease is told when its key is gone.

use super::*;
use crate::redis::testing::{delete, set};

const CACHE: &str = "used_memory:100 maxmemory:1000 maxmemory_policy:volatile-lru";

/// Returns a node with so many held leases, whose keys are their numbers, and their watches.
fn holder(fields: &str, leases: usize) -> (Node, Vec<usize>) {
    let mut node = Node::new(fields);
    node.call(set(1, 0)).unwrap();

    let watches = (0..leases).map(|key| node.send(node.watch(&[&key.to_string()])));
    let watches = watches.collect();
    node.pass(10);
    (node, watches)
}

/// Returns the keys of the leases that have been told.
fn told(node: &Node, watches: &[usize]) -> Vec<usize> {
    let is_told = |key: &usize| node.result(watches[*key]) == Some(&Ok(Reply::Nil));
    (0..watches.len()).filter(is_told).collect()
}

#[test]
fn all_leases_are_told_of_a_flush_at_the_next_key_check() {
    let (mut node, watches) = holder("", 2_000);
    node.server.missing = (0..2_000).map(|key| key.to_string()).collect();

    node.pass(510);
    assert_eq!(told(&node, &watches).len(), 2_000);
}

#[test]
fn missing_key_causes_one_sweep_that_ends_no_other_watch() {
    let (mut node, watches) = holder("", 100);
    node.server.missing = ["1", "70"].map(str::to_owned).into();
    node.server.commands.clear();

    node.pass(2_000);
    assert_eq!(told(&node, &watches), [1, 70]);
    assert_eq!(node.server.take_count("GET"), 4 + 99);
}

#[test]
fn lease_that_makes_its_watch_after_the_sweep_is_told_at_the_next_check() {
    let (mut node, watches) = holder("", 10);
    let late_watch = node.watch(&["young"]);
    node.server.missing = ["1", "young"].map(str::to_owned).into();
    node.pass(510);
    assert_eq!(told(&node, &watches), [1]);

    let young = node.send(late_watch);
    node.pass(510);
    assert_eq!(node.result(young), Some(&Ok(Reply::Nil)));
}

#[test]
fn key_of_another_holder_counts_as_missing() {
    let (mut node, watches) = holder("", 1);
    let other = Value::BulkString(token(2).to_hex().as_bytes().into());
    node.server.replies.insert("GET", other);

    node.pass(500);
    assert_eq!(told(&node, &watches), [0]);
}

#[test]
fn error_is_no_missing_key() {
    let (mut node, watches) = holder("", 1);
    node.server.replies.insert("GET", error("BUSY"));

    node.pass(2_000);
    assert_eq!(node.result(watches[0]), None);
}

#[test]
fn key_that_is_missing_after_a_long_load_shows_a_restart() {
    for load_time in (1_000..2_000).step_by(50) {
        let (mut node, watches) = holder("", 1);
        node.server.restart();
        node.server.missing.insert("0".to_owned());
        for command in ["GET", "read mark"] {
            node.server.replies.insert(command, error("LOADING"));
        }
        node.pass(load_time);

        node.server.replies.clear();
        node.pass(500);
        assert_eq!(node.result(watches[0]), Some(&Ok(Reply::Ok)), "{load_time}");
    }
}

#[test]
fn busy_connection_gets_key_checks_too() {
    let (mut node, watches) = holder("", 1);
    node.server.missing.insert("0".to_owned());

    for _ in 0..5 {
        node.call(delete(2, 0)).unwrap();
        node.pass(100);
    }
    assert_eq!(told(&node, &watches), [0]);
}

#[test]
fn keys_of_one_lease_take_turns() {
    let (mut node, _) = holder("", 0);
    let watch = node.send(node.watch(&["a", "b", "c"]));
    node.server.missing.insert("c".to_owned());

    node.pass(1_010);
    assert_eq!(node.result(watch), Some(&Ok(Reply::Nil)));
}

#[test]
fn new_leases_do_not_keep_an_old_one_from_its_turn() {
    let (mut node, watches) = holder("", 1);
    node.server.missing.insert("0".to_owned());

    for _ in 0..4 {
        node.send(node.watch(&["new"]));
        node.pass(250);
    }
    assert_eq!(told(&node, &watches), [0]);
}

#[test]
fn one_of_a_few_leases_is_told_of_its_eviction_at_the_next_key_check() {
    let (mut node, watches) = holder(CACHE, 30);
    node.server.missing.insert("20".to_owned());
    node.server.set("evicted_keys:1");

    node.pass(500);
    assert_eq!(told(&node, &watches), [20]);
}

#[test]
fn one_of_many_leases_is_told_of_its_eviction_before_another_client_gets_a_grant() {
    let (mut node, watches) = holder(CACHE, 1_000);
    node.server.missing.insert("900".to_owned());
    node.server.set("evicted_keys:1");

    node.pass(1_510);
    assert_eq!(told(&node, &watches), [900]);
}

#[test]
fn key_checks_on_a_cache_that_keeps_evicting_are_fewer_than_the_renewals_of_1000_leases() {
    for pause in [100, 1_000] {
        let (mut node, watches) = holder(CACHE, 1_000);
        node.server.commands.clear();

        for count in 1..=10_000 / pause {
            node.server.set(&format!("evicted_keys:{count}"));
            node.pass(pause);
        }
        assert!(
            node.server.commands.len() < 1_000,
            "{}",
            node.server.commands.len()
        );
        assert_eq!(told(&node, &watches), [0; 0]);
    }
}
