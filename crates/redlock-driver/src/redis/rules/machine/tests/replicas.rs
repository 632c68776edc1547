//! One replica confirms each write, as far as the server lets the node see it and wait for it.

use std::assert_matches;

use super::*;
use crate::redis::testing::{delete, extend, set};

const REPLICA: &str = "master_repl_offset:100 slave0:ip=a,port=1,state=online,offset=90,lag=0";

fn with_late_replica() -> Node {
    let mut node = Node::new(REPLICA);
    node.server.replies.insert("WAIT", Value::Int(0));
    node
}

/// Renews a lease once a second, on a connection that cannot be replaced.
fn renew_without_dials(node: &mut Node, seconds: u64) {
    node.server.refuses_dials = true;
    for _ in 0..seconds {
        node.pass(1_000);
        assert_eq!(node.call(extend(1, 0)), Ok(Reply::Int(1)));
    }
}

#[test]
fn wait_follows_a_write_and_no_delete() {
    let mut node = Node::new(REPLICA);
    assert_eq!(node.call(set(1, 0)), Ok(Reply::Ok));
    assert_eq!(node.server.take_count("WAIT"), 1);

    assert_eq!(node.call(delete(1, 0)), Ok(Reply::Int(1)));
    assert_eq!(node.server.take_count("WAIT"), 0);
}

#[test]
fn write_counts_once_a_late_replica_has_reached_its_offset() {
    let mut node = with_late_replica();
    let write = node.send(set(1, 0));
    node.pass(200);
    assert_eq!(node.result(write), None);

    node.server
        .set("master_repl_offset:200 slave0:ip=a,port=1,state=online,offset=100,lag=0");
    node.pass(10);
    assert_eq!(node.result(write), Some(&Ok(Reply::Ok)));
}

#[test]
fn write_without_a_confirmation_fails_before_its_timeout_and_names_the_replica() {
    let mut node = with_late_replica();
    let write = node.send(set(1, 0));
    node.pass(490);

    let Some(Err(Fault::Unknown(cause))) = node.result(write) else {
        panic!("{:?}", node.result(write));
    };
    assert_eq!(cause.problem(), Problem::LateReplica);
    assert!(cause.to_string().contains("replica a:1"), "{cause}");
}

#[test]
fn waiting_write_counts_when_its_replica_is_gone() {
    let mut node = with_late_replica();
    let write = node.send(set(1, 0));

    node.server.fields.remove("slave0");
    node.pass(10);
    assert_eq!(node.result(write), Some(&Ok(Reply::Ok)));
}

#[test]
fn waiting_write_fails_when_its_server_is_demoted_or_its_connection_breaks() {
    let faults: [fn(&mut Server); 2] = [|it| it.set("role:slave"), |it| it.hangs_up = true];
    for fault in faults {
        let mut node = with_late_replica();
        let write = node.send(set(1, 0));

        fault(&mut node.server);
        node.pass(10);
        assert_matches!(node.result(write), Some(Err(Fault::Unknown(_))));
    }
}

#[test]
fn refused_command_is_sent_again_once_a_minute_and_logged_once() {
    for command in ["INFO", "WAIT"] {
        let mut node = Node::new(REPLICA);
        node.server.refuse(command);
        node.call(set(1, 0)).unwrap();
        assert_eq!(node.server.take_count(command), 1, "{command}");

        renew_without_dials(&mut node, 59);
        assert_eq!(node.server.take_count(command), 0, "{command}");
        renew_without_dials(&mut node, 11);
        assert_eq!(node.server.take_count(command), 1, "{command}");
        assert_eq!(node.notices.len(), 1, "{command}");
    }
}

#[test]
fn permission_that_is_granted_later_counts_from_the_next_dial() {
    for command in ["INFO", "WAIT"] {
        let mut node = Node::new(REPLICA);
        node.server.refuse(command);
        node.call(set(1, 0)).unwrap();

        node.server.replies.clear();
        node.server.hangs_up = true;
        node.call(extend(1, 0)).unwrap_err();
        node.server.commands.clear();

        assert_eq!(node.call(set(2, 0)), Ok(Reply::Ok));
        assert_eq!(node.server.take_count("WAIT"), 1, "{command}");
    }
}

#[test]
fn first_write_after_a_promotion_on_the_same_connection_is_confirmed() {
    let mut node = Node::new("role:slave");
    node.call(delete(1, 0)).unwrap();

    node.server.set(&format!("role:master {REPLICA}"));
    assert_eq!(node.call(set(1, 0)), Ok(Reply::Ok));
    assert_eq!(node.server.take_count("WAIT"), 1);
}
