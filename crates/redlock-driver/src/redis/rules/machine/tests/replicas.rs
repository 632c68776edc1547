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
fn write_is_sent_once_and_waits_until_its_replica_is_ruled_out() {
    let mut node = with_late_replica();
    let write = node.send(set(1, 0));

    let ack_waits = node.machine.take_ack_waits();
    assert_eq!(Vec::from_iter(ack_waits.iter().map(|it| it.sink)), [write]);
    let cause = &ack_waits[0].cause;
    assert_eq!(cause.problem(), Problem::LateReplica);
    assert!(cause.to_string().contains("replica a:1"), "{cause}");

    node.pass(6_990);
    assert_eq!(node.result(write), None);
    assert!(node.machine.take_ack_waits().is_empty());

    node.pass(10);
    assert_eq!(node.result(write), Some(&Ok(Reply::Ok)));
    assert_eq!(node.server.take_count("SET"), 1);
    assert_eq!(node.notices, [Notice::RuledOut(vec!["a:1".into()])]);
}

#[test]
fn trial_of_a_health_check_waits_for_no_replica() {
    let mut node = with_late_replica();
    let mut trial = set(1, 0);
    trial.is_trial = true;

    assert_eq!(node.call(trial), Ok(Reply::Ok));
    assert_eq!(node.server.take_count("WAIT"), 0);
}

#[test]
fn waiting_write_fails_when_its_primary_is_silent() {
    let mut node = with_late_replica();
    let write = node.send(set(1, 0));

    let unanswered = node.machine.poll_write(node.now()).unwrap();
    node.machine.on_written(unanswered.id);
    node.pass(1_990);
    assert_eq!(node.result(write), None);

    node.pass(10);
    assert_matches!(node.result(write), Some(Err(Fault::Unknown(cause))) if cause.is_timeout());
}

#[test]
fn cancelled_write_is_not_kept() {
    let mut node = with_late_replica();
    let mut write = set(1, 0);
    write.deadline = at(node.millis + 500);
    let id = node
        .machine
        .send(node.now(), write, 0, SendOptions::default());
    node.run();
    assert_eq!(node.machine.unanswered(), 1);

    assert_eq!(node.machine.cancel(id), Some(0));
    assert_eq!(node.machine.unanswered(), 0);
}

#[test]
fn replica_confirms_if_info_is_forbidden_hides_it_or_has_no_offsets() {
    let dialects: [fn(&mut Server); 4] = [
        |it| it.refuse("INFO"),
        |it| {
            it.fields
                .retain(|name, _| name != "connected_slaves" && name != "master_repl_offset");
        },
        |it| it.set("slave0:ip=0.0.0.0,port=0,state=online,offset=0,lag=0"),
        |it| it.set("slave0:ip=a,port=1,state=online,lag=99"),
    ];

    for (index, dialect) in dialects.into_iter().enumerate() {
        let mut node = Node::new("");
        dialect(&mut node.server);
        assert_eq!(node.call(set(1, 0)), Ok(Reply::Ok), "{index}");

        node.server.replies.insert("WAIT", Value::Int(0));
        let write = node.send(set(2, 0));
        node.pass(3_000);
        assert_eq!(node.result(write), None, "{index}");

        node.server.replies.remove("WAIT");
        node.pass(10);
        assert_eq!(node.result(write), Some(&Ok(Reply::Ok)), "{index}");
    }
}

#[test]
fn server_without_info_and_without_a_replica_gets_no_wait_behind_writes() {
    let mut node = Node::new("");
    node.server.refuse("INFO");
    node.server.replies.insert("WAIT", Value::Int(0));
    assert_eq!(node.call(set(1, 0)), Ok(Reply::Ok));

    node.server.commands.clear();
    renew_without_dials(&mut node, 20);
    assert_eq!(node.server.take_count("WAIT"), 0);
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
    node.call(delete(1, 0)).unwrap_err();

    node.server.set(&format!("role:master {REPLICA}"));
    assert_eq!(node.call(set(1, 0)), Ok(Reply::Ok));
    assert_eq!(node.server.take_count("WAIT"), 1);
}

#[test]
fn writable_replica_gets_reads_and_no_write() {
    for has_info in [true, false] {
        let mut node = Node::new("role:slave");
        let refusal = error("ERR WAIT cannot be used with replica instances.");
        node.server.replies.insert("WAIT", refusal);
        if !has_info {
            node.server.refuse("INFO");
        }

        for number in 1..=2 {
            let fault = node.call(set(number, 0)).unwrap_err();
            assert_eq!(fault.cause().code(), Some("READONLY"));
        }
        node.call(Request::read("lock".into(), node.now())).unwrap();

        assert_eq!(node.server.take_count("SET"), 0);
        assert!(node.dials > 1);
    }
}

#[test]
fn write_does_not_count_if_the_query_behind_it_shows_a_replica() {
    let mut node = Node::new("");
    node.call(set(1, 0)).unwrap();

    node.server.set("role:slave");
    node.pass(10_000);
    let fault = node.call(set(2, 10_000)).unwrap_err();
    assert!(matches!(fault, Fault::Unknown(cause) if cause.code() == Some("READONLY")));
}
