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
    releases.on_try_ended(at(0), &entry(1, request).end_try(Err(fault)))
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
    releases.send_due(
        at(now),
        Some(&mut connection),
        room,
        false,
        &mut Outbox::new(),
    );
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
        let ended = entry(1, delete(1, 10)).end_try(result.clone());

        assert_eq!(releases.on_try_ended(at(0), &ended), expected, "{result:?}");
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
        let next = PendingReleases::new(false).on_try_ended(at(0), &release.end_try(Err(LOST)));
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
fn release_without_a_token_is_never_needless() {
    let release = Request {
        token: None,
        ..delete(1, 10)
    };
    assert!(!PendingReleases::<()>::new(false).is_needless(&release));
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
    releases.send_due(at(0), None, 9, false, out);

    assert_eq!(sent(releases, 0, 2), 2);
    assert!(releases.lacks_room());
    assert_eq!(sent(releases, 0, 2), 1);
    assert!(!releases.lacks_room());
}

#[test]
fn repeated_release_has_at_least_a_second_for_its_reply() {
    for (reply_timeout, expected) in [(50, 1_000), (3_000, 3_000)] {
        let mut release = entry(1, delete(1, 10));
        release.reply_timeout = Duration::from_millis(reply_timeout);

        let mut connection = connection();
        let out = &mut Outbox::new();
        send(at(0), release, &mut connection, out);

        let timeout = connection.entries().next().unwrap().timeout;
        assert_eq!(timeout, Some(at(expected)));
        assert_eq!(out.timeout(), Some(at(expected)));
    }
}

#[test]
fn release_without_a_connection_asks_for_a_timeout_at_its_expiry_but_not_at_once() {
    for (now, expected) in [(0, 9_000), (8_999, 9_499)] {
        let mut releases = pending(&[0], &mut Outbox::new());
        let out = &mut Outbox::new();
        releases.send_due(at(now), None, 9, false, out);

        assert_eq!(out.timeout(), Some(at(expected)));
    }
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
    let documented_limit = 131_072;
    let out = &mut Outbox::new();
    let releases = pending(&vec![0; documented_limit + 1], out);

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
        let ended = entry(1, delete(1, 10)).end_try(result);
        for (may_fail_over, now, expected) in [(true, 60_009, 1), (true, 60_010, 0), (false, 0, 0)]
        {
            let mut releases = PendingReleases::new(may_fail_over);
            releases.on_try_ended(at(0), &ended);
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
        releases.remember(at(0), &release.end_try(Ok(Reply::Int(0))));
        releases.repeat_recent(at(0));
        assert_eq!(releases.entries().count(), expected);
    }
}

#[test]
fn last_release_is_remembered_until_its_key_would_have_expired() {
    let mut releases = PendingReleases::new(true);
    releases.on_request(&set(1, 10));
    assert!(!releases.has_recent());

    let ended = entry(1, delete(1, 10)).end_try(Ok(Reply::Int(1)));
    releases.on_try_ended(at(5), &ended);

    assert!(releases.has_recent());
    assert_eq!(releases.last_recent(at(1_004)).unwrap().replied_at, at(5));
    assert!(releases.last_recent(at(1_005)).is_none());
}

#[test]
fn recent_releases_are_repeated_only_while_few_are_pending() {
    let mut releases = pending(&vec![0; ROOM_FOR_ACQUIRES - 1], &mut Outbox::new());
    releases.recent = Some(RecentReleases::default());
    for token in [2, 3] {
        let ended = entry(1, delete(token, 10)).end_try(Ok(Reply::Int(1)));
        releases.remember(at(0), &ended);
    }

    releases.repeat_recent(at(0));
    assert_eq!(releases.entries().count(), ROOM_FOR_ACQUIRES);
}

#[test]
fn refused_tokens_are_remembered_up_to_a_limit() {
    let with_token = |number: usize, request| {
        let mut bytes = [0; Token::LEN];
        bytes[..size_of::<usize>()].copy_from_slice(&number.to_le_bytes());
        Request {
            token: Some(Token::from_bytes(bytes)),
            ..request
        }
    };
    let first_release = with_token(0, delete(1, 10));

    let releases = &mut PendingReleases::new(false);
    for number in 0..MAX_REFUSED {
        fail(releases, with_token(number, set(1, 10)), NOT_EXECUTED);
    }
    assert!(releases.is_needless(&first_release));

    fail(releases, with_token(MAX_REFUSED, set(1, 10)), NOT_EXECUTED);
    assert!(!releases.is_needless(&first_release));
}

#[test]
fn caller_of_each_release_that_is_given_up_gets_the_cause() {
    let out = &mut Outbox::new();
    let mut releases = pending(&[0, 0], out);
    let cause = Cause::new(CauseKind::Unreachable);
    releases.give_up_all(&cause, out);

    assert_eq!(results(out), vec![Err(Fault::NotExecuted(cause)); 2]);
    assert!(!releases.has_pending());
}
