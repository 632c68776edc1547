//! Each reply is read at 100 ms, in batch 5 of connection 2, unless a test says otherwise.

use std::iter;

use redlock_core::{Cause, CauseKind, Fault, Problem, ServerError};

use super::*;
use crate::redis::codec::{Capabilities, NOT_EXECUTED};
use crate::redis::rules::pipeline::{Mode, PipelineOptions};
use crate::redis::sentinel::rules::Fallback;
use crate::redis::sentinel::rules::replicas::{
    Contact, Electorate, Link, ListedReplica, ReplicaRule, Reports, SentinelList,
};
use crate::redis::testing::{delete, extend, set};
use crate::request::{Description, Request};

const NOW: Instant = at(100);
const BATCH: BatchId = batch(2, 5);
const BOTH: &str = "a:1 b:1";

const fn at(millis: u64) -> Instant {
    Instant::from_epoch(Duration::from_millis(millis))
}

const fn batch(generation: u64, number: u64) -> BatchId {
    BatchId { generation, number }
}

/// Makes the view of two of three sentinels, which were asked at this time. They list the replica
/// `a:1`, which is in sync, and `b:1` with this link. Their reports cover the next 50 ms.
fn view_with(asked_at: u64, link: Link) -> View {
    let replica = |name: &str, link| ListedReplica {
        name: name.into(),
        run_id: Some(name.into()),
        has_priority_0: false,
        contact: Contact::Replies,
        link,
    };
    let list = SentinelList {
        asked_at: at(asked_at),
        replicas: &[replica("a:1", Link::Unknown), replica("b:1", link)],
        heard_peers: 1,
    };
    let candidates = ReplicaRule::default().update(&Reports {
        primary: "primary:1".into(),
        is_reconfiguring: false,
        current: vec![list; 2],
        all: vec![list; 2],
        has_each_list: true,
        electorate: Electorate {
            longest_list: 3,
            shortest_list: 3,
            present: 3,
            min_quorum: 2,
            max_quorum: 2,
        },
    });

    let until = Some(at(asked_at + 50));
    View {
        covered_until: until,
        fallback: Fallback::Replicas(candidates),
        sentinels: vec![
            ("s:1".into(), until),
            ("s:2".into(), until),
            ("s:3".into(), None),
        ],
        reply_time: Duration::from_millis(30),
        ..View::default()
    }
}

/// Makes a view that lacks one sentinel. The reports of the others cover replies until this time.
fn partial(until: u64) -> View {
    view_with(until - 50, Link::Unknown)
}

fn complete(until: u64) -> View {
    View {
        is_complete: true,
        ..partial(until)
    }
}

fn yes(request: Request) -> Answer<()> {
    Entry::new(RequestId(1), request, Some(())).answer(Ok(Reply::Int(1)))
}

fn grant() -> Request {
    set(1, 1_000)
}

fn holding(request: Request) -> Evidence<()> {
    let mut evidence = Evidence::new();
    evidence.hold(NOW, BATCH, yes(request));
    evidence
}

fn confirmed_by(names: &str) -> Checked {
    Checked {
        confirming: names.split_whitespace().map(Arc::from).collect(),
        ..Checked::default()
    }
}

fn refused() -> Checked {
    Checked {
        refusal: Some(Cause::new(CauseKind::Rejected)),
        ..Checked::default()
    }
}

fn counts(evidence: &mut Evidence<()>, view: &View) -> bool {
    !evidence.take_counted(NOW, view).is_empty()
}

/// Returns whether a grant counts after the check at the end of this batch.
fn counts_after(view: &View, batch: BatchId, checked: Checked) -> bool {
    let mut evidence = holding(grant());
    evidence.on_checked(NOW, view, batch, checked);
    counts(&mut evidence, view)
}

fn connection(generation: u64) -> Pipeline<()> {
    let options = PipelineOptions::default();
    Pipeline::new(generation, Capabilities::default(), Mode::Batches, options)
}

/// Returns for how many replicas the next check waits, if there is one.
fn awaited(evidence: &Evidence<()>, now: u64, view: &View, scope: CheckScope) -> Option<usize> {
    let check = evidence.next_check(at(now), view, scope, &connection(2), iter::empty())?;
    Some(check.replicas)
}

#[test]
fn reply_counts_if_all_reports_cover_the_time_at_which_it_was_read() {
    let no_reports = View {
        covered_until: None,
        ..complete(100)
    };
    for (view, expected) in [
        (complete(100), true),
        (complete(99), false),
        (partial(100), false),
        (no_reports, false),
    ] {
        let is_held = Evidence::new().must_hold(NOW, &view, BATCH, &yes(grant()));
        assert_eq!(is_held, !expected, "{view:?}");

        let counted = holding(grant()).take_counted(at(500), &view);
        assert_eq!(counted.len(), usize::from(expected), "{view:?}");
    }
}

#[test]
fn covered_reply_does_not_overtake_a_held_one() {
    assert!(holding(grant()).must_hold(NOW, &complete(100), BATCH, &yes(grant())));
}

#[test]
fn only_failures_and_unwanted_replies_need_no_evidence() {
    let error = Reply::Error(ServerError::new("LOADING", ""));
    for (sink, result, expected) in [
        (Some(()), Ok(Reply::Nil), true),
        (Some(()), Ok(error), false),
        (Some(()), Err(NOT_EXECUTED), false),
        (None, Ok(Reply::Ok), false),
    ] {
        let answer = Entry::new(RequestId(1), grant(), sink).answer(result);
        let is_held = Evidence::new().must_hold(NOW, &partial(100), BATCH, &answer);
        assert_eq!(is_held, expected, "{:?}", answer.reply());
    }
}

#[test]
fn each_candidate_must_confirm_by_its_name() {
    assert!(counts_after(&partial(50), BATCH, confirmed_by(BOTH)));
    assert!(!counts_after(&partial(100), BATCH, confirmed_by("a:1")));
    assert!(!counts_after(&partial(100), BATCH, confirmed_by("a:1 c:1")));
}

#[test]
fn wait_on_one_connection_confirms_no_write_of_another() {
    for generation in 1..=3 {
        let counts = counts_after(&partial(100), batch(generation, 5), confirmed_by(BOTH));
        assert_eq!(counts, generation == 2);
    }
}

#[test]
fn wait_confirms_no_write_of_a_later_batch() {
    for number in 4..=6 {
        let counts = counts_after(&partial(100), batch(2, number), confirmed_by(BOTH));
        assert_eq!(counts, number >= 5);
    }
}

#[test]
fn confirmations_count_only_once_the_replicas_are_listed() {
    let unlisted = View {
        fallback: Fallback::Unknown,
        ..partial(100)
    };
    let evidence = &mut holding(grant());
    evidence.on_checked(NOW, &unlisted, BATCH, confirmed_by(BOTH));

    assert!(!counts(evidence, &unlisted));
    assert!(counts(evidence, &partial(100)));
}

#[test]
fn reply_needs_a_check_also_without_candidates() {
    let view = View {
        fallback: Fallback::Replicas(Candidates::default()),
        ..partial(100)
    };
    assert!(!counts(&mut holding(grant()), &view));
    assert!(counts_after(&view, BATCH, confirmed_by("")));
}

#[test]
fn replica_that_is_not_in_sync_must_confirm_only_grants() {
    let view = view_with(100, Link::Down { upstream: None });
    let read = Request::read("k".into(), at(1_000));

    let mut script = Description::new("");
    script.is_replicated = true;
    let add = Request {
        description: Box::leak(Box::new(script)),
        ..read.clone()
    };

    for (request, expected) in [
        (add, false),
        (grant(), false),
        (extend(1, 1_000), true),
        (delete(1, 1_000), true),
        (read, true),
    ] {
        let evidence = &mut holding(request.clone());
        evidence.on_checked(NOW, &view, BATCH, confirmed_by("a:1"));
        assert_eq!(counts(evidence, &view), expected, "{request:?}");
    }
}

#[test]
fn replica_is_left_out_only_by_reports_that_cover_the_reply() {
    for (asked_at, expected) in [(49, false), (50, true)] {
        let view = view_with(asked_at, Link::DownTooLong);
        assert_eq!(counts_after(&view, BATCH, confirmed_by("a:1")), expected);
    }
}

#[test]
fn other_reports_are_enough_if_the_user_may_not_list_replicas() {
    for (until, expected) in [(99, false), (100, true)] {
        let view = View {
            fallback: Fallback::Forbidden,
            ..partial(until)
        };
        assert_eq!(counts(&mut holding(grant()), &view), expected);
    }
}

#[test]
fn other_reports_are_enough_up_to_the_connection_that_has_refused_wait() {
    assert!(!counts_after(&partial(99), BATCH, refused()));
    for generation in 1..=3 {
        let counts = counts_after(&partial(100), batch(generation, 5), refused());
        assert_eq!(counts, generation >= 2);
    }
}

#[test]
fn refusal_ends_when_a_later_connection_accepts_wait() {
    let view = partial(100);
    for (generation, expected) in [
        (2, WaitPermission::Unchanged),
        (3, WaitPermission::Restored),
    ] {
        let evidence = &mut holding(grant());
        evidence.on_checked(NOW, &view, BATCH, refused());
        let findings = evidence.on_checked(NOW, &view, batch(generation, 6), confirmed_by(""));

        assert_eq!(findings.wait, expected);
        assert_eq!(counts(evidence, &view), generation == 2);
    }
}

#[test]
fn reply_that_counts_passes_others_which_keep_their_order() {
    let mut evidence = Evidence::new();
    for generation in 1..=4 {
        evidence.hold(NOW, batch(generation, 1), yes(grant()));
    }
    evidence.on_checked(NOW, &partial(100), batch(3, 1), confirmed_by(BOTH));

    for (view, expected) in [(partial(100), vec![3]), (complete(100), vec![1, 2, 4])] {
        let counted = evidence.take_counted(NOW, &view);
        assert_eq!(
            Vec::from_iter(counted.iter().map(HeldReply::generation)),
            expected
        );
    }
    assert_eq!(evidence.next_review(), None);
}

#[test]
fn replicas_are_asked_only_while_a_sentinel_is_missing_or_late() {
    let evidence = &holding(grant());
    let scope = CheckScope::All;

    assert_eq!(awaited(evidence, 100, &partial(99), scope), Some(2));
    assert_eq!(awaited(evidence, 129, &complete(99), scope), None);
    assert_eq!(awaited(evidence, 130, &complete(99), scope), Some(2));
}

#[test]
fn connection_has_one_check_at_a_time() {
    let evidence = holding(grant());
    let view = partial(100);
    let next =
        |it: &Pipeline<()>| evidence.next_check(NOW, &view, CheckScope::All, it, iter::empty());
    assert!(next(&connection(3)).is_none());

    let mut connection = connection(2);
    connection.plan_check(next(&connection).unwrap());
    connection.write(NOW, &mut VecDeque::new()).unwrap();
    assert!(next(&connection).is_none());
}

#[test]
fn idle_connection_gets_no_check_before_its_first_reply() {
    let mut idle = connection(2);
    idle.mark_untested();

    let evidence = holding(grant());
    let check = evidence.next_check(NOW, &partial(100), CheckScope::All, &idle, iter::empty());
    assert!(check.is_none());
}

#[test]
fn failed_check_is_repeated_at_the_review_for_the_replicas_that_are_online() {
    let view = partial(100);
    let evidence = &mut holding(grant());
    evidence.on_checked(NOW, &view, BATCH, confirmed_by("a:1"));
    evidence.take_counted(NOW, &view);

    assert_eq!(awaited(evidence, 100, &view, CheckScope::Unchecked), None);
    assert_eq!(evidence.next_review(), Some(at(300)));
    assert_eq!(awaited(evidence, 300, &view, CheckScope::All), Some(1));
}

#[test]
fn review_after_a_failed_check_comes_before_the_deadline() {
    let mut evidence = holding(set(1, 200));
    evidence.on_checked(NOW, &partial(100), BATCH, confirmed_by("a:1"));
    evidence.take_counted(NOW, &partial(100));

    assert_eq!(evidence.next_review(), Some(at(160)));
}

#[test]
fn check_that_a_left_out_replica_has_ended_is_repeated_at_once_for_both() {
    let view = view_with(100, Link::DownTooLong);
    let checked = Checked {
        behind: vec!["a:1".into()],
        ..confirmed_by("b:1")
    };
    let evidence = &mut holding(grant());
    evidence.on_checked(NOW, &view, BATCH, checked);

    assert_eq!(evidence.next_review(), Some(NOW));
    assert_eq!(awaited(evidence, 100, &view, CheckScope::All), Some(2));
}

#[test]
fn sentinels_are_asked_for_uncovered_replies_and_less_often_while_one_is_missing() {
    let mut evidence = Evidence::<()>::new();
    let mut query = |now, view| evidence.plan_query(at(now), &view, 2, at(now));

    assert_eq!(query(100, complete(100)), None);
    assert_eq!(query(101, complete(100)), Some(at(101)));
    assert_eq!(query(101, partial(100)), Some(at(106)));
    assert_eq!(query(105, partial(100)), None);
    assert_eq!(query(106, partial(100)), Some(at(111)));
}

#[test]
fn reply_expires_near_its_deadline_unless_its_first_check_may_still_come() {
    let view = partial(100);
    for (now, current, expected) in [(959, 3, 0), (960, 3, 1), (960, 2, 0)] {
        let mut evidence = holding(grant());
        evidence.take_counted(NOW, &view);

        let review = evidence.review(at(now), &view, Some(current)).unwrap();
        assert_eq!(review.expired.len(), expected);
    }
}

#[test]
fn expired_reply_names_the_missing_evidence_and_a_release_is_repeated() {
    let view = partial(100);
    for (request, is_repeated) in [(grant(), false), (delete(1, 1_000), true)] {
        let mut evidence = holding(request);
        evidence.on_checked(NOW, &view, BATCH, confirmed_by("a:1"));
        evidence.take_counted(NOW, &view);

        let review = evidence.review(at(960), &view, Some(2)).unwrap();
        let expired = &review.expired[0];
        assert_eq!(expired.repetition.is_some(), is_repeated);

        let Err(Fault::Unknown(cause)) = expired.answer.reply() else {
            panic!("{:?}", expired.answer.reply());
        };
        let names = "no report from sentinel s:3, and no confirmation from replica b:1;";
        assert_eq!(cause.problem(), Problem::Unconfirmed);
        assert!(cause.to_string().contains(names), "{cause}");
    }
}
