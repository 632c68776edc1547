//! A primary that has lost its last replica grants nothing until the node has dialed again.

use std::assert_matches;

use super::*;
use crate::redis::testing::{delete, extend, set};
use crate::request::{Hazard, OffReason, ProtectionEvent};

const PRIMARY: &str =
    "master_replid:old master_replid2:000 repl_backlog_active:1 master_repl_offset:100";
const REPLICA: &str = "slave0:ip=a,port=1,state=online,offset=90,lag=0";
const PROMOTED: &str = "run_id:new master_replid:new master_replid2:old repl_backlog_active:1";

/// Returns a node that has released a lease, and whose primary has then lost its replica.
fn without_replica() -> Node {
    let mut node = Node::new(&format!("{PRIMARY} {REPLICA}"));
    node.call(set(1, 0)).unwrap();
    node.call(delete(1, 0)).unwrap();

    node.server.fields.remove("slave0");
    node.server.replies.insert("WAIT", Value::Int(0));
    node
}

/// Returns a node whose server has been a primary for long enough to grant leases.
fn after_guard(fields: &str) -> Node {
    let mut node = Node::new(fields);
    node.call(delete(1, 0)).unwrap();
    node.pass(2_000);
    node
}

fn requested_extension() -> Request {
    Request {
        exceeds_renewal: true,
        ..extend(2, 0)
    }
}

#[track_caller]
fn assert_is_paused(result: Result<Reply, Fault>) {
    assert_matches!(result, Err(fault) if fault.cause().problem() == Problem::LostReplica);
}

#[test]
fn acquires_wait_for_seven_seconds_while_renewals_and_releases_go_on() {
    let mut node = without_replica();
    assert_is_paused(node.call(set(2, 0)));
    let extension = node.send(requested_extension());

    node.pass(6_990);
    assert_is_paused(node.call(set(3, 0)));
    assert_eq!(node.call(extend(4, 0)), Ok(Reply::Int(1)));
    assert_eq!(node.call(delete(2, 0)), Ok(Reply::Int(1)));
    assert_eq!(node.result(extension), None);

    node.pass(10);
    assert_eq!(node.result(extension), Some(&Ok(Reply::Int(1))));
    assert_eq!(node.call(set(5, 0)), Ok(Reply::Ok));
    assert_eq!(node.machine.connections().last_generation(), 1);
}

#[test]
fn pause_ends_although_no_dial_succeeds() {
    let mut node = without_replica();
    node.server.refuses_dials = true;
    assert_is_paused(node.call(set(2, 0)));

    node.pass(7_000);
    assert_eq!(node.call(set(3, 0)), Ok(Reply::Ok));
}

#[test]
fn pause_ends_when_the_replica_is_back() {
    let mut node = without_replica();
    assert_is_paused(node.call(set(2, 0)));

    node.server
        .set("slave0:ip=a,port=1,state=wait_bgsave,offset=0,lag=0");
    node.pass(1_000);
    assert_eq!(node.call(set(3, 0)), Ok(Reply::Ok));
}

#[test]
fn grant_that_has_waited_for_a_silent_replica_counts_unless_there_is_a_new_primary() {
    for has_new_primary in [false, true] {
        let mut node = Node::new(&format!("{PRIMARY} {REPLICA}"));
        node.call(set(1, 0)).unwrap();

        node.server
            .set("slave0:ip=a,port=1,state=online,offset=90,lag=5");
        node.server.replies.insert("WAIT", Value::Int(0));
        node.other = has_new_primary.then(|| Node::new(PROMOTED).server);
        let grant = node.send(set(2, 0));
        node.pass(7_500);

        let result = node.result(grant).cloned().unwrap();
        match has_new_primary {
            true => assert_is_paused(result),
            false => assert_eq!(result, Ok(Reply::Ok)),
        }
    }
}

#[test]
fn replica_that_has_come_and_gone_while_the_node_was_idle_counts_as_lost() {
    for (primary, is_lost) in [(PROMOTED, true), (PRIMARY, false)] {
        let mut node = after_guard(primary);
        node.call(set(1, 0)).unwrap();

        node.server.set("sync_full:1");
        node.pass(10_000);
        let result = node.call(set(2, 10_000));
        match is_lost {
            true => assert_is_paused(result),
            false => assert_eq!(result, Ok(Reply::Ok)),
        }
    }
}

#[test]
fn backup_that_ends_is_no_lost_replica() {
    let backup = "slave0:ip=a,port=0,state=send_bulk,offset=0,lag=0";
    let mut node = Node::new(&format!("{PRIMARY} {backup}"));
    node.call(set(1, 0)).unwrap();

    node.server.fields.remove("slave0");
    node.pass(10_000);
    assert_eq!(node.call(set(2, 10_000)), Ok(Reply::Ok));
}

#[test]
fn idle_node_looks_only_during_the_pause() {
    let mut node = without_replica();
    node.dials = 0;

    node.pass(60_000);
    assert_eq!(node.dials, 8);
}

#[test]
fn new_primary_gets_the_last_release_and_not_the_extension_that_has_waited() {
    let mut node = without_replica();
    let extension = node.send(requested_extension());

    node.other = Some(Node::new(PROMOTED).server);
    node.pass(1_000);
    assert_is_paused(node.result(extension).cloned().unwrap());
    let missing = OffReason::ReplicasMissing(vec!["a:1".into()]);
    let ended = ProtectionEvent::Ended(Hazard::Failover, missing);
    assert_eq!(
        node.notices,
        [Notice::Protection(ended), Notice::NewPrimary]
    );
    assert_eq!(node.server.take_count("EVAL"), 1);

    node.pass(2_000);
    assert_eq!(node.call(set(3, 0)), Ok(Reply::Ok));
}

#[test]
fn new_primary_gets_a_release_that_no_call_has_followed() {
    let mut node = without_replica();
    node.other = Some(Node::new(PROMOTED).server);

    node.pass(1_000);
    assert_eq!(node.server.fields["run_id"], "new");
    assert_eq!(node.server.take_count("EVAL"), 1);
}

#[test]
fn promoted_primary_is_not_left_for_the_old_one() {
    let returned = "run_id:third master_replid:third master_replid2:000 uptime_in_seconds:3";
    for old in [PRIMARY, returned] {
        let mut node = after_guard(PROMOTED);
        node.call(set(1, 0)).unwrap();

        node.other = Some(Node::new(old).server);
        node.pass(30_000);
        node.call(extend(1, 0)).unwrap();
        node.call(extend(1, 0)).unwrap();

        assert_eq!(node.dials, 2, "{old}");
        assert_eq!(node.server.fields["run_id"], "new", "{old}");
    }
}

#[test]
fn old_primary_is_refused_for_25_s_also_without_another_connection() {
    let mut node = Node::new(PROMOTED);
    node.call(extend(1, 0)).unwrap();

    node.server = Node::new(PRIMARY).server;
    node.server.hangs_up = true;
    for _ in 0..25 {
        node.call(set(2, 0)).unwrap_err();
        node.pass(1_000);
    }
    assert_eq!(node.server.take_count("SET"), 0);

    // A node that is down pauses between its dials.
    let is_used_again = (0..5).any(|_| {
        node.pass(1_000);
        node.call(set(3, 0)) == Ok(Reply::Ok)
    });
    assert!(is_used_again);
}

#[test]
fn old_primary_is_used_at_once_if_the_promoted_one_is_a_replica_again() {
    let mut node = Node::new(PROMOTED);
    node.call(extend(1, 0)).unwrap();

    node.other = Some(Node::new(PRIMARY).server);
    node.server.replies.insert("EVALSHA", error("READONLY no"));
    assert_matches!(node.call(extend(1, 0)), Ok(Reply::Error(_)));
    assert_eq!(node.call(set(2, 0)), Ok(Reply::Ok));
}

#[test]
fn promoted_primary_that_restarts_is_not_taken_for_the_old_one() {
    let mut node = Node::new(PROMOTED);
    node.call(extend(1, 0)).unwrap();

    node.server.restart();
    node.server.set("master_replid:third master_replid2:000");
    node.call(extend(1, 0)).unwrap_err();
    assert_eq!(node.call(extend(1, 0)), Ok(Reply::Int(1)));
}

#[test]
fn promoted_server_has_a_guard_also_if_it_was_known_as_a_replica() {
    let mut node = Node::new("run_id:new role:slave");
    node.call(set(1, 0)).unwrap_err();

    node.server.set(&format!("role:master {PROMOTED}"));
    let refused = node.call(set(2, 0)).unwrap_err();
    assert_eq!(refused.cause().problem(), Problem::Starting);

    node.pass(2_000);
    assert_eq!(node.call(set(3, 0)), Ok(Reply::Ok));

    let mut later = Node::on(node.server, NodeSettings::default());
    assert_eq!(later.call(set(4, 0)), Ok(Reply::Ok));
}

#[test]
fn server_that_does_not_tell_its_predecessor_has_no_pause() {
    let mut node = Node::new(&format!("master_repl_offset:100 {REPLICA}"));
    node.call(set(1, 0)).unwrap();

    node.server.fields.remove("slave0");
    node.server.replies.insert("WAIT", Value::Int(0));
    assert_eq!(node.call(set(2, 0)), Ok(Reply::Ok));
}
