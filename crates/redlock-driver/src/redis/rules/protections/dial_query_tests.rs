//! Each round trip takes 10 ms.

use std::assert_matches;

use redlock_core::{CauseKind, ServerError};

use super::*;
use crate::redis::rules::testing::{at, info};
use crate::redis::testing::words;

const YOUNG: &str = "redis_version:7.0.15 run_id:a uptime_in_seconds:1";

fn error(code: &str, message: &str) -> Reply {
    Reply::Error(ServerError::new(code, message))
}

fn no_mark() -> Reply {
    error("NOSCRIPT", "No matching script")
}

fn closed() -> Cause {
    Cause::new(CauseKind::Unreachable).with_step(Some(ConnectStep::Reply))
}

/// Gives a query these results. Returns the names of its commands in each round trip, and its end.
fn play(
    mut query: DialQuery,
    results: impl IntoIterator<Item = Result<Vec<Reply>, Cause>>,
) -> (Vec<String>, Result<Greeting, Cause>) {
    let mut sent = Vec::new();
    for (trip, result) in (0..).zip(results) {
        let commands = query.commands(at(10 * trip)).to_pipeline();
        let names: Vec<_> = commands.cmd_iter().map(|it| words(it).remove(0)).collect();
        sent.push(names.join(" "));

        match query.on_result(at(10 * trip + 10), result) {
            Ok(NextQuery::Send(_)) => {}
            Ok(NextQuery::Reconnect(_)) => sent.push("reconnect".to_owned()),
            Ok(NextQuery::Done(greeting)) => return (sent, Ok(greeting)),
            Err(cause) => return (sent, Err(cause)),
        }
    }
    panic!("the query goes on after {sent:?}");
}

fn guarded() -> DialQuery {
    DialQuery::new(true, Some("k".into()), Topology::Standalone, true)
}

fn report(greeting: Result<Greeting, Cause>) -> RunReport {
    match greeting.unwrap().run {
        RunReply::Known(report, _) => report,
        other => panic!("{other:?}"),
    }
}

#[test]
fn proxy_that_closes_the_connection_at_the_count_of_replicas_can_be_used() {
    let query = guarded().with_count(CountScope::Whole);
    let greeting = || Ok(vec![info(YOUNG), Reply::Ok]);
    let close = || Err(closed());

    let results = [greeting(), close(), greeting(), close(), greeting()];
    let (sent, greeting) = play(query, results);
    let closed_count = "INFO EVALSHA, HELLO WAIT, reconnect, ";
    assert_eq!(sent.join(", "), closed_count.repeat(2) + "INFO EVALSHA");
    assert!(report(greeting).is_marked);
}

#[test]
fn one_round_trip_shows_the_run_and_its_mark() {
    for (reply, is_marked) in [(Reply::Ok, true), (no_mark(), false)] {
        let (sent, greeting) = play(guarded(), [Ok(vec![info(YOUNG), reply])]);
        assert_eq!(sent, ["INFO EVALSHA"]);

        let report = report(greeting);
        assert_eq!(report.is_marked, is_marked);
        assert_eq!(&*report.info.unwrap().id, "a");
    }
}

#[test]
fn node_without_a_guard_asks_only_for_info() {
    let query = DialQuery::new(false, None, Topology::Standalone, true);
    let (sent, greeting) = play(query, [Ok(vec![info("role:master")])]);

    assert_eq!(sent, ["INFO"]);
    assert!(greeting.unwrap().server.replication.is_some());
}

#[test]
fn refused_info_leaves_the_mark_in_use() {
    let (_, greeting) = play(guarded(), [Ok(vec![error("NOPERM", "no"), Reply::Ok])]);

    assert!(greeting.as_ref().unwrap().server.info.refusal().is_some());
    assert!(report(greeting).is_marked);
}

#[test]
fn old_server_gets_the_mark_at_once() {
    let old = info("run_id:a uptime_in_seconds:301");
    let (sent, greeting) = play(guarded(), [Ok(vec![old, no_mark()]), Ok(vec![Reply::Ok])]);

    assert_eq!(sent, ["INFO EVALSHA", "EVAL"]);
    assert!(report(greeting).is_marked);
}

#[test]
fn mark_from_a_snapshot_does_not_count() {
    let server = info("redis_version:6.2.6 run_id:a uptime_in_seconds:1");
    let (sent, greeting) = play(
        guarded(),
        [Ok(vec![server, Reply::Ok]), Ok(vec![no_mark()])],
    );

    assert_eq!(sent, ["INFO EVALSHA", "EVALSHA"]);
    assert!(!report(greeting).is_marked);
}

#[test]
fn shard_is_unavailable_only_while_its_whole_cluster_is_down() {
    for (message, is_down) in [
        ("The cluster is down", true),
        ("Hash slot not served", false),
    ] {
        let query = DialQuery::new(true, Some("k".into()), Topology::Cluster, true);
        let results = [
            vec![info(YOUNG), no_mark()],
            vec![error("CLUSTERDOWN", message)],
        ];
        let (_, greeting) = play(query, results.map(Ok));

        let is_unavailable = matches!(greeting.unwrap().run, RunReply::Unavailable(_));
        assert_eq!(is_unavailable, is_down, "{message}");
    }
}

#[test]
fn error_for_the_mark_says_what_the_server_can_do() {
    let end = |code| play(guarded(), [Ok(vec![info(YOUNG), error(code, "")])]).1;

    assert_matches!(end("LOADING").unwrap().run, RunReply::Unavailable(_));
    assert_matches!(end("NOPERM").unwrap().run, RunReply::Known(_, None));
    end("NOAUTH").unwrap_err();
}

#[test]
fn uptime_takes_the_place_of_a_refused_mark() {
    let end = |info| play(guarded(), [Ok(vec![info, error("NOPERM", "")])]).1;

    // The server's number may be almost one second too high.
    assert!(!report(end(info("run_id:a uptime_in_seconds:2"))).is_marked);
    assert!(report(end(info("run_id:a uptime_in_seconds:3"))).is_marked);

    let without_info = end(error("NOPERM", ""));
    assert_matches!(without_info.unwrap().run, RunReply::Unsupported);
}

#[test]
fn peer_is_a_proxy_if_it_closes_at_the_query_and_replies_to_a_script() {
    let (sent, greeting) = play(
        guarded(),
        [Err(closed()), Ok(vec![Reply::Int(0)]), Err(closed())],
    );
    assert_eq!(sent, ["INFO EVALSHA", "reconnect", "EVAL", "INFO EVALSHA"]);
    assert_eq!(greeting.unwrap().server.info, Support::Closes);

    let (_, greeting) = play(guarded(), [Err(closed()), Err(closed())]);
    greeting.unwrap_err();
}

#[test]
fn peer_that_has_replied_before_is_not_tested() {
    let query = DialQuery::new(true, None, Topology::Standalone, false);
    let (sent, greeting) = play(query, [Err(closed())]);

    assert_eq!(sent, ["INFO EVALSHA"]);
    greeting.unwrap_err();
}
