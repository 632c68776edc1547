//! A server that has just started grants nothing, and holders restore their keys meanwhile.

use redlock_core::Override;

use super::*;
use crate::redis::testing::{delete, extend, set};

const YOUNG: &str = "uptime_in_seconds:0";

fn restore() -> Request {
    let mut request = set(1, 0);
    request.is_repair = true;
    request.set_override(Override::Restore(None));
    Arc::make_mut(request.details.as_mut().unwrap()).first_expiry = at(START + 30_000);
    request
}

/// Returns a node with a held lease, and the number of its watch.
fn holder() -> (Node, usize) {
    let mut node = Node::new("");
    assert_eq!(node.call(set(1, 0)), Ok(Reply::Ok));
    let watch = node.send(node.watch(&["k"]));
    (node, watch)
}

#[test]
fn young_server_gets_acquires_after_two_seconds_and_other_requests_at_once() {
    let mut node = Node::new(YOUNG);
    assert_eq!(
        node.call(set(1, 0)).unwrap_err().cause().problem(),
        Problem::Starting
    );
    assert_eq!(node.call(extend(2, 0)), Ok(Reply::Int(1)));
    assert_eq!(node.call(delete(2, 0)), Ok(Reply::Int(1)));

    node.pass(1_990);
    node.call(set(1, 0)).unwrap_err();
    assert_eq!(node.server.take_count("SET"), 0);

    node.pass(10);
    assert_eq!(node.call(set(1, 0)), Ok(Reply::Ok));
}

#[test]
fn later_client_finds_the_mark_and_does_not_wait() {
    let mut first = Node::new(YOUNG);
    first.call(set(1, 0)).unwrap_err();
    first.pass(2_000);

    let mut second = Node::on(first.server, NodeSettings::default());
    assert_eq!(second.call(set(2, 0)), Ok(Reply::Ok));
}

#[test]
fn only_a_node_with_a_held_lease_sends_key_checks() {
    let mut idle = Node::new("");
    idle.call(set(1, 0)).unwrap();
    idle.server.commands.clear();
    idle.pass(60_000);
    assert_eq!(idle.server.commands, [""; 0]);

    let (mut holder, watch) = holder();
    holder.pass(2_000);
    assert_eq!(holder.server.take_count("GET"), 4);
    assert_eq!(holder.result(watch), None);
}

#[test]
fn restart_ends_the_watch_and_lets_the_lease_restore_its_key() {
    let (mut node, watch) = holder();
    node.server.restart();
    node.pass(500);

    assert_eq!(node.result(watch), Some(&Ok(Reply::Ok)));
    assert_eq!(node.call(restore()), Ok(Reply::Ok));
}

#[test]
fn watch_that_comes_after_the_restart_ends_at_once() {
    let (mut node, _) = holder();
    let late = node.watch(&["k"]);
    node.server.restart();
    node.pass(500);

    assert_eq!(node.call(late), Ok(Reply::Ok));
}

#[test]
fn restore_is_not_sent_without_a_restart() {
    let (mut node, _) = holder();
    assert_eq!(node.call(restore()), Ok(Reply::Nil));
    assert_eq!(node.server.take_count("restore"), 0);
}

#[test]
fn restore_does_not_count_once_another_client_has_left_the_mark() {
    let (mut node, _) = holder();
    let marks = node.server.marks.clone();
    node.server.restart();
    node.pass(500);

    node.server.marks = marks;
    assert_eq!(node.call(restore()), Ok(Reply::Nil));
    assert_eq!(node.server.take_count("restore"), 1);
}

#[test]
fn long_guard_needs_no_further_info() {
    let settings = NodeSettings {
        restart_guard: Some(Duration::from_secs(30)),
        ..NodeSettings::default()
    };
    let mut node = Node::on(Node::new("").server, settings);

    assert_eq!(node.call(set(1, 0)), Ok(Reply::Ok));
    assert_eq!(node.server.take_count("INFO"), 1);
}

#[test]
fn restore_replaces_only_a_key_that_expires_before_our_first_one_would() {
    for (millis_left, result, replacements) in [(29_000, Reply::Ok, 1), (29_600, Reply::Nil, 0)] {
        let (mut node, _) = holder();
        node.server.restart();
        node.pass(500);

        let other = Value::BulkString(token(2).to_hex().as_bytes().into());
        let found = Value::Array(vec![other, Value::Int(millis_left)]);
        node.server.replies.insert("restore", found);

        assert_eq!(node.call(restore()), Ok(result));
        assert_eq!(node.server.take_count("replace"), replacements);
    }
}
