//! Two replicas must confirm each write, unless a test says otherwise.

use std::collections::VecDeque;
use std::time::Duration;

use redis::Value;
use redlock_core::ServerError;

use super::*;
use crate::redis::codec::{self, Capabilities};
use crate::redis::rules::pipeline::{
    CallResult, Mode, Pipeline, PipelineOptions, Wait, wait_timeout,
};
use crate::redis::rules::testing::{at, entry};
use crate::redis::testing::{delayed_release, delete, extend, fenced, packed_words, set};
use crate::request::{Description, Request, SendOptions};

const REPLICAS: u32 = 2;

static SCRIPT: Description = Description::new("");

static REPLICATED_SCRIPT: Description = {
    let mut description = Description::new("");
    description.is_replicated = true;
    description
};

fn script(description: &'static Description) -> Request {
    Request::script(description, &["k"], &[], at(900), SendOptions::default())
}

fn claim() -> Request {
    script(&SCRIPT).in_place_of(&set(1, 900))
}

fn completion() -> Request {
    script(&SCRIPT).in_place_of(&delete(1, 900))
}

fn delayed() -> Request {
    delayed_release(1, 900, 5_000)
}

fn timing_out_at(millis: u64, request: Request) -> Entry<()> {
    let mut entry = entry(1, request);
    entry.timeout = Some(at(millis));
    entry
}

fn connection(generation: u64) -> Pipeline<()> {
    let options = PipelineOptions {
        replicas: REPLICAS,
        ..PipelineOptions::default()
    };
    Pipeline::new(generation, Capabilities::default(), Mode::Batches, options)
}

/// Writes one request, and returns the number of its batch.
fn write(connection: &mut Pipeline<()>, entry: Entry<()>) -> u64 {
    let batch = connection.write(at(0), &mut [entry].into()).unwrap();
    connection.on_written();
    batch.id.number
}

/// Writes one request, and returns its result. The server replies 1 to it, and `confirming` to the
/// `WAIT` behind it.
fn execute(
    mut connection: Pipeline<()>,
    entry: Entry<()>,
    confirming: i64,
) -> Result<Reply, Fault> {
    let number = write(&mut connection, entry);
    let result = CallResult {
        values: Ok(vec![Value::Int(1), Value::Int(confirming)]),
        at_once: false,
    };
    let mut replies = connection.take_batch(at(1), number, result).unwrap();

    let ended = connection.next_ended_try(&mut replies, &VecDeque::new());
    ended.unwrap().reply().clone()
}

/// Returns whether a result says that the write is executed, and may be lost in a failover.
fn is_unacknowledged(result: &Result<Reply, Fault>) -> bool {
    matches!(result, Err(Fault::Unknown(cause)) if cause.kind() == CauseKind::NotReplicated)
}

#[test]
fn write_counts_only_if_enough_replicas_confirm_it() {
    for (confirming, counts) in [(0, false), (1, false), (2, true), (3, true)] {
        let result = execute(connection(1), entry(1, extend(1, 900)), confirming);

        assert_eq!(result == Ok(Reply::Int(1)), counts, "{confirming}");
        assert_eq!(is_unacknowledged(&result), !counts, "{confirming}");
    }
}

#[test]
fn wait_on_the_next_connection_does_not_confirm_a_delayed_release_of_the_last() {
    // An extension writes again on the next connection. A delayed release may find its work done.
    for (request, was_written, counts) in [
        (delayed(), true, false),
        (delayed(), false, true),
        (extend(1, 900), true, true),
    ] {
        let mut first = connection(1);
        if was_written {
            write(&mut first, entry(1, request.clone()));
        } else {
            first.push(entry(1, request.clone()));
        }
        let cause = Cause::new(CauseKind::Disconnected);
        let failed = first.close(&cause).next().unwrap();

        let result = execute(connection(2), failed.retry_elsewhere(), 2);
        assert_eq!(result.is_ok(), counts, "{was_written}, {request:?}");
        assert_eq!(is_unacknowledged(&result), !counts, "{result:?}");
    }
}

#[test]
fn replicas_must_confirm_each_write_but_the_delete_of_a_lease() {
    let too_few = Cause::new(CauseKind::NotReplicated);
    for (name, request, must_confirm) in [
        ("acquire", fenced(1, 900), true),
        ("extension", extend(1, 900), true),
        ("delayed release", delayed(), true),
        ("completion of an item", completion(), true),
        ("replicated script", script(&REPLICATED_SCRIPT), true),
        ("delete", delete(1, 900), false),
        ("other script", script(&SCRIPT), false),
        ("read", Request::read("k".into(), at(900)), false),
    ] {
        let batch = [entry(1, request)];
        let has_wait = wait_timeout::for_required(at(0), &batch, REPLICAS).is_some();
        assert_eq!(has_wait, must_confirm, "{name}");

        let result = confirm(&batch[0], Reply::Int(1), Some(&too_few));
        assert_eq!(is_unacknowledged(&result), must_confirm, "{name}");
    }
}

#[test]
fn refusals_and_errors_need_no_confirmation() {
    let too_few = Cause::new(CauseKind::NotReplicated);
    let error = Reply::Error(ServerError::new("OOM", ""));
    let item = Reply::Array(vec![Reply::Int(1)]);
    let no_item = Reply::Int(250);

    for (request, reply, is_refused) in [
        (set(1, 900), Reply::Ok, false),
        (set(1, 900), Reply::Nil, true),
        (set(1, 900), error, true),
        (fenced(1, 900), Reply::Int(7), false),
        (fenced(1, 900), Reply::Int(0), true),
        (extend(1, 900), Reply::Int(0), true),
        (extend(1, 900), Reply::Nil, true),
        (delayed(), Reply::Int(0), true),
        (claim(), item, false),
        (claim(), no_item, true),
        (script(&REPLICATED_SCRIPT), Reply::Int(0), false),
    ] {
        let entry = entry(1, request);
        let result = confirm(&entry, reply.clone(), Some(&too_few));

        let expected = if is_refused {
            Ok(reply)
        } else {
            Err(Fault::Unknown(too_few.clone()))
        };
        assert_eq!(result, expected, "{:?}", entry.request);
    }
}

#[test]
fn batch_has_no_wait_without_replicas_or_without_a_caller() {
    let mut batch = [entry(1, set(1, 900))];
    assert_eq!(wait_timeout::for_required(at(0), &batch, 0), None);

    batch[0].sink = None;
    assert_eq!(wait_timeout::for_required(at(0), &batch, REPLICAS), None);
}

#[test]
fn wait_gets_a_third_of_the_most_time_that_a_write_has_left() {
    let batch = [
        timing_out_at(130, set(1, 900)),
        timing_out_at(700, extend(2, 900)),
        timing_out_at(900, delete(3, 900)),
    ];
    let timeout = wait_timeout::for_required(at(100), &batch, REPLICAS);
    assert_eq!(timeout, Some(Duration::from_millis(200)));
}

#[test]
fn wait_always_has_a_timeout_that_the_server_accepts() {
    for (timeout, millis) in [
        (Duration::ZERO, "1"),
        (Duration::from_millis(200), "200"),
        (Duration::MAX, "2147483647"),
    ] {
        let wait = Wait {
            replicas: 2,
            timeout,
        };
        let words = packed_words(|out| wait.pack(out));
        assert_eq!(words, ["WAIT", "2", millis]);
    }
}

#[test]
fn wait_that_fails_confirms_nothing_and_says_why() {
    let error = redis::parse_redis_value(b"-NOPERM not for this user\r\n").unwrap();
    for (value, reason) in [
        (Value::Int(1), "1 of 2"),
        (error, "NOPERM not for this user"),
        (Value::Okay, "not a number"),
    ] {
        let cause = read_wait(&codec::reply(value), REPLICAS).unwrap();
        assert_eq!(cause.kind(), CauseKind::NotReplicated);
        assert!(cause.to_string().contains(reason), "{cause}");
    }
}
