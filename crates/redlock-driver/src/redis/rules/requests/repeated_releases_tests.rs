use redlock_core::ServerError;

use super::*;
use crate::redis::codec::NOT_EXECUTED;
use crate::redis::rules::testing::{at, connection, entry, results};
use crate::redis::testing::{delete, extend, set};

const LOST: Fault = Fault::Unknown(Cause::new(CauseKind::Disconnected));
const NOT_REPLICATED: Fault = Fault::Unknown(Cause::new(CauseKind::NotReplicated));
const REPEAT: AfterTry = AfterTry::Repeat(LastTry::NoReply);

fn fail(releases: &mut PendingReleases<()>, request: Request, fault: Fault) -> AfterTry {
    releases.on_request(&request);
    releases.on_answer(at(0), &entry(1, request).answer(Err(fault)))
}

fn repair() -> Request {
    Request {
        is_repair: true,
        ..set(1, 10)
    }
}

/// Makes one release pending for each of these numbers of failures. They are given up at 9 s.
fn pending(failures: &[u32], out: &mut Outbox<()>) -> PendingReleases<()> {
    let mut releases = PendingReleases::new(false);
    let jitter = &mut Jitter::new(0);
    for (id, &failures) in (1..).zip(failures) {
        let mut release = entry(id, delete(1, 10));
        release.repeat.insert(Repeat::until(at(9_000))).failures = failures;
        releases.repeat(at(0), release, LastTry::Replied, &Phase::Up, jitter, out);
    }
    releases
}

/// Returns how many releases are put on a connection that has this much room.
fn sent(releases: &mut PendingReleases<()>, now: u64, room: usize) -> usize {
    let mut connection = connection();
    releases.send_due(at(now), Some(&mut connection), room, &mut Outbox::new());
    connection.len()
}

#[test]
fn release_is_repeated_unless_its_result_is_final() {
    let error = |code| Ok(Reply::Error(ServerError::new(code, "")));
    for (result, expected) in [
        (Ok(Reply::Int(1)), AfterTry::Done),
        (Ok(Reply::Int(0)), AfterTry::Done),
        (error("WRONGTYPE"), AfterTry::Done),
        (Err(NOT_REPLICATED), AfterTry::Done),
        (error("LOADING"), AfterTry::Repeat(LastTry::Replied)),
        (Err(LOST), REPEAT),
        (Err(NOT_EXECUTED), REPEAT),
    ] {
        let mut releases = PendingReleases::new(false);
        let answer = entry(1, delete(1, 10)).answer(result.clone());

        assert_eq!(releases.on_answer(at(0), &answer), expected, "{result:?}");
        assert_eq!(releases.confirmed(), u64::from(result.is_ok()));
    }
}

#[test]
fn acquire_and_extension_are_not_repeated() {
    let releases = &mut PendingReleases::new(false);
    assert_eq!(fail(releases, set(1, 10), LOST), AfterTry::Done);
    assert_eq!(fail(releases, extend(1, 10), LOST), AfterTry::Done);
}

#[test]
fn release_that_is_cancelled_or_has_a_copy_is_not_repeated() {
    let cancelled = Entry::new(RequestId(1), delete(1, 10), None);
    let mut copied = entry(2, delete(1, 10));
    copied.copy_after_timeout();

    for release in [cancelled, copied] {
        let next = PendingReleases::new(false).on_answer(at(0), &release.answer(Err(LOST)));
        assert_eq!(next, AfterTry::Done);
    }
}

#[test]
fn release_is_repeated_after_a_refused_repair_but_not_after_a_refused_acquire() {
    for (acquire, expected) in [(repair(), REPEAT), (set(1, 10), AfterTry::Done)] {
        let releases = &mut PendingReleases::new(false);
        assert_eq!(fail(releases, acquire, NOT_EXECUTED), AfterTry::Done);
        assert_eq!(fail(releases, delete(1, 10), NOT_EXECUTED), expected);
    }
}

#[test]
fn release_is_repeated_after_an_acquire_that_may_have_been_executed() {
    let releases = &mut PendingReleases::new(false);
    fail(releases, set(1, 10), LOST);
    assert_eq!(fail(releases, delete(1, 10), LOST), REPEAT);
}

#[test]
fn repair_makes_the_release_of_a_refused_token_needed_again() {
    let releases = &mut PendingReleases::new(false);
    fail(releases, set(1, 10), NOT_EXECUTED);
    assert!(releases.is_needless(&delete(1, 10)));
    assert!(!releases.is_needless(&delete(2, 10)));

    releases.on_request(&repair());
    assert_eq!(fail(releases, delete(1, 10), LOST), REPEAT);
}

#[test]
fn first_two_repetitions_have_no_pause() {
    let releases = &mut pending(&[0, 1, 2], &mut Outbox::new());
    assert_eq!(sent(releases, 0, 9), 2);
    assert_eq!(sent(releases, 50, 9), 1);
}

#[test]
fn release_waits_for_a_connection_and_for_room() {
    let out = &mut Outbox::new();
    let releases = &mut pending(&[0; 3], out);
    releases.send_due(at(0), None, 9, out);

    assert_eq!(sent(releases, 0, 2), 2);
    assert!(releases.lacks_room());
    assert_eq!(sent(releases, 0, 2), 1);
    assert!(!releases.lacks_room());
}

#[test]
fn release_is_given_up_when_its_key_must_have_expired() {
    for (now, expected) in [(8_999, 1), (9_000, 0)] {
        let releases = &mut pending(&[0], &mut Outbox::new());
        assert_eq!(sent(releases, now, 9), expected);
        assert!(!releases.has_pending());
    }
}

#[test]
fn key_may_exist_for_the_longest_ttl_with_drift_and_delay() {
    let mut releases = PendingReleases::<()>::new(false);
    releases.on_request(&set(1, 10));

    let expiry = releases.key_expiry(&delete(2, 10)).since_epoch();
    assert_eq!(expiry.as_millis(), 10 + 1_000 + 31 + 60_000);
}

#[test]
fn oldest_release_is_given_up_if_too_many_are_pending() {
    let out = &mut Outbox::new();
    let releases = pending(&vec![0; MAX_PENDING + 1], out);

    let overloaded = Fault::NotExecuted(Cause::new(CauseKind::Overloaded));
    assert_eq!(results(out), [Err(overloaded)]);
    assert_eq!(releases.entries().next().unwrap().id, RequestId(2));
}

#[test]
fn pending_release_is_sent_also_after_its_caller_has_gone() {
    let releases = &mut pending(&[0], &mut Outbox::new());
    assert_eq!(releases.cancel(RequestId(1)), Some(()));
    assert_eq!(sent(releases, 0, 9), 1);
}

#[test]
fn release_follows_only_its_own_acquire_to_a_retired_connection() {
    for (token, copies) in [(1, 1), (2, 0)] {
        let mut retired = connection();
        retired.push(entry(1, set(token, 10)));
        retired.retire();

        let mut releases = pending(&[0], &mut Outbox::new());
        releases.copy_pending_to(&mut retired);
        assert_eq!(retired.len(), 1 + copies);
        assert!(releases.has_pending());
    }
}

#[test]
fn release_that_leaves_a_primary_without_a_connection_forgets_its_failures() {
    for (phase, expected) in [(Phase::Up, 4), (Phase::Connecting, 0)] {
        let moved = pending(&[3], &mut Outbox::new()).take_moved(&phase, |_| true);
        assert_eq!(moved[0].repeat.as_ref().unwrap().failures, expected);
    }
}

#[test]
fn executed_release_is_repeated_once_after_a_failover_while_its_key_can_exist() {
    for result in [Ok(Reply::Int(1)), Err(NOT_REPLICATED)] {
        let answer = entry(1, delete(1, 10)).answer(result);
        for (may_fail_over, now, expected) in [(true, 60_009, 1), (true, 60_010, 0), (false, 0, 0)]
        {
            let mut releases = PendingReleases::new(may_fail_over);
            releases.on_answer(at(0), &answer);
            releases.repeat_recent(at(now));

            assert_eq!(releases.entries().count(), expected);
            assert!(!releases.has_recent());
        }
    }
}

/// The first try has removed the key on the old primary, and its reply is lost. The promoted
/// replica may still have it.
#[test]
fn release_is_repeated_after_a_failover_if_only_its_copy_has_found_no_key() {
    let first = entry(1, delete(1, 10));
    let copy = entry(1, delete(1, 10)).copy_after_timeout();

    for (release, expected) in [(first, 0), (copy, 1)] {
        let mut releases = PendingReleases::new(true);
        releases.remember(at(0), &release.answer(Ok(Reply::Int(0))));
        releases.repeat_recent(at(0));
        assert_eq!(releases.entries().count(), expected);
    }
}
