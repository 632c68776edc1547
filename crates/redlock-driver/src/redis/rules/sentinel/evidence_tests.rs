//! Each reply is read at 100 ms, in batch 5 of connection 2, unless a test says otherwise.

use std::iter;

use redlock_core::{Cause, CauseKind, Fault, Problem, ServerError};

use super::*;
use crate::redis::codec::{Capabilities, NOT_EXECUTED};
use crate::redis::rules::pipeline::{Mode, PipelineOptions, Repeat};
use crate::redis::sentinel::rules::KnownReplicas;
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
    let candidates = update(&mut ReplicaRule::default(), 2, asked_at, link);

    let until = Some(at(asked_at + 50));
    View {
        covered_until: until,
        replicas: KnownReplicas::Listed(candidates),
        sentinels: vec![
            ("s:1".into(), until),
            ("s:2".into(), until),
            ("s:3".into(), None),
        ],
        reply_time: Duration::from_millis(30),
        ..View::default()
    }
}

/// Passes the lists of [`view_with`] to the rule. Only `replying` of the two sentinels reply.
fn update(rule: &mut ReplicaRule, replying: usize, asked_at: u64, link: Link) -> Candidates {
    let replica = |name: &str, link| ListedReplica {
        name: name.into(),
        run_id: Some(name.into()),
        priority: 100,
        contact: Contact::Replies,
        link,
        is_heard_with_primary: true,
    };
    let list = SentinelList {
        asked_at: at(asked_at),
        replicas: &[replica("a:1", Link::Unknown), replica("b:1", link)],
        heard_peers: 1,
    };
    rule.update(&Reports {
        primary: "primary:1".into(),
        is_reconfiguring: false,
        current: vec![list; replying],
        all: vec![list; 2],
        has_each_list: true,
        electorate: Electorate {
            longest_list: 3,
            shortest_list: 3,
            present: 3,
            min_quorum: 2,
            max_quorum: 2,
        },
    })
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

fn yes(request: Request) -> EndedTry<()> {
    Entry::new(RequestId(1), request, Some(())).end_try(Ok(Reply::Int(1)))
}

fn grant() -> Request {
    set(1, 1_000)
}

fn holding(request: Request) -> Evidence<()> {
    let mut evidence = Evidence::new();
    evidence.hold(NOW, BATCH, yes(request));
    evidence
}

fn confirmed_by(names: &str) -> ReplicaConfirmation {
    ReplicaConfirmation {
        confirming: names.split_whitespace().map(Arc::from).collect(),
        ..ReplicaConfirmation::default()
    }
}

fn refused() -> ReplicaConfirmation {
    ReplicaConfirmation {
        refusal: Some(Cause::new(CauseKind::Rejected)),
        ..ReplicaConfirmation::default()
    }
}

fn counts(evidence: &mut Evidence<()>, view: &View) -> bool {
    !evidence.take_counted(NOW, view).is_empty()
}

/// Returns whether a grant counts after the confirmation query at the end of this batch.
fn counts_after(view: &View, batch: BatchId, confirmation: ReplicaConfirmation) -> bool {
    let mut evidence = holding(grant());
    evidence.on_confirmation(NOW, view, batch, confirmation);
    counts(&mut evidence, view)
}

fn connection(generation: u64) -> Pipeline<()> {
    let options = PipelineOptions::default();
    Pipeline::new(generation, Capabilities::default(), Mode::Batches, options)
}

/// Returns for how many replicas the next confirmation query waits, if there is one.
fn awaited(
    evidence: &Evidence<()>,
    now: u64,
    view: &View,
    scope: ConfirmationScope,
) -> Option<usize> {
    let query = evidence.next_confirmation(at(now), view, scope, &connection(2), iter::empty())?;
    Some(query.replicas)
}

/// Returns whether evidence was missing in the second before this time.
fn was_missing(evidence: &Evidence<()>, now: u64) -> bool {
    evidence.was_missing(at(now), Duration::from_secs(1), None)
}

/// Returns the reply to a release that the node repeats without a caller.
fn repeated_release() -> EndedTry<()> {
    let mut entry = Entry::new(RequestId(1), delete(1, 50), None);
    entry.repeat = Some(Repeat::until(at(9_000)));
    entry.end_try(Ok(Reply::Int(1)))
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
        let ended = Entry::new(RequestId(1), grant(), sink).end_try(result);
        let is_held = Evidence::new().must_hold(NOW, &partial(100), BATCH, &ended);
        assert_eq!(is_held, expected, "{:?}", ended.reply());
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
        replicas: KnownReplicas::Unknown,
        ..partial(100)
    };
    let evidence = &mut holding(grant());
    evidence.on_confirmation(NOW, &unlisted, BATCH, confirmed_by(BOTH));

    assert!(!counts(evidence, &unlisted));
    assert!(counts(evidence, &partial(100)));
}

#[test]
fn reply_needs_a_confirmation_also_without_candidates() {
    let view = View {
        replicas: KnownReplicas::Listed(Candidates::default()),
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
        evidence.on_confirmation(NOW, &view, BATCH, confirmed_by("a:1"));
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
            replicas: KnownReplicas::Forbidden,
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
        evidence.on_confirmation(NOW, &view, BATCH, refused());
        let findings = evidence.on_confirmation(NOW, &view, batch(generation, 6), confirmed_by(""));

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
    evidence.on_confirmation(NOW, &partial(100), batch(3, 1), confirmed_by(BOTH));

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
    let scope = ConfirmationScope::All;

    assert_eq!(awaited(evidence, 100, &partial(99), scope), Some(2));
    assert_eq!(awaited(evidence, 129, &complete(99), scope), None);
    assert_eq!(awaited(evidence, 130, &complete(99), scope), Some(2));
}

#[test]
fn connection_has_one_confirmation_at_a_time() {
    let evidence = holding(grant());
    let view = partial(100);
    let next = |it: &Pipeline<()>| {
        evidence.next_confirmation(NOW, &view, ConfirmationScope::All, it, iter::empty())
    };
    assert!(next(&connection(3)).is_none());

    let mut connection = connection(2);
    connection.plan_confirmation(next(&connection).unwrap());
    connection.write(NOW, &mut VecDeque::new()).unwrap();
    assert!(next(&connection).is_none());
}

#[test]
fn idle_connection_gets_no_confirmation_before_its_first_reply() {
    let mut idle = connection(2);
    idle.mark_untested();

    let evidence = holding(grant());
    let query = evidence.next_confirmation(
        NOW,
        &partial(100),
        ConfirmationScope::All,
        &idle,
        iter::empty(),
    );
    assert!(query.is_none());
}

#[test]
fn failed_confirmation_is_repeated_at_the_review_for_the_replicas_that_are_online() {
    let view = partial(100);
    let evidence = &mut holding(grant());
    evidence.on_confirmation(NOW, &view, BATCH, confirmed_by("a:1"));
    evidence.take_counted(NOW, &view);

    assert_eq!(
        awaited(evidence, 100, &view, ConfirmationScope::NotAsked),
        None
    );
    assert_eq!(evidence.next_review(), Some(at(300)));
    assert_eq!(
        awaited(evidence, 300, &view, ConfirmationScope::All),
        Some(1)
    );
}

#[test]
fn review_after_a_failed_confirmation_comes_before_the_deadline() {
    let mut evidence = holding(grant());
    evidence.hold(NOW, BATCH, yes(set(2, 200)));
    evidence.on_confirmation(NOW, &partial(100), BATCH, confirmed_by("a:1"));
    evidence.take_counted(NOW, &partial(100));

    assert_eq!(evidence.next_review(), Some(at(160)));
}

#[test]
fn confirmation_that_a_left_out_replica_has_ended_is_repeated_at_once_for_both() {
    let view = view_with(100, Link::DownTooLong);
    let confirmation = ReplicaConfirmation {
        behind: vec!["a:1".into()],
        ..confirmed_by("b:1")
    };
    let evidence = &mut holding(grant());
    evidence.on_confirmation(NOW, &view, BATCH, confirmation);

    assert_eq!(evidence.next_review(), Some(NOW));
    assert_eq!(
        awaited(evidence, 100, &view, ConfirmationScope::All),
        Some(2)
    );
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
fn reply_expires_near_its_deadline_unless_its_first_confirmation_may_still_come() {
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
        evidence.on_confirmation(NOW, &view, BATCH, confirmed_by("a:1"));
        evidence.take_counted(NOW, &view);

        let review = evidence.review(at(960), &view, Some(2)).unwrap();
        let expired = &review.expired[0];
        assert_eq!(expired.repetition.is_some(), is_repeated);

        let Err(Fault::Unknown(cause)) = expired.ended.reply() else {
            panic!("{:?}", expired.ended.reply());
        };
        let names = "no report from sentinel s:3, and no confirmation from replica b:1;";
        assert_eq!(cause.problem(), Problem::Unconfirmed);
        assert!(cause.to_string().contains(names), "{cause}");
    }
}

#[test]
fn expired_reply_names_only_sentinels_whose_reports_do_not_cover_it() {
    let unnamed = View {
        sentinels: Vec::new(),
        ..partial(100)
    };
    for (view, names) in [
        (partial(101), "from sentinel s:3,"),
        (partial(99), "from sentinels s:1, s:2, s:3,"),
        (unnamed, "from a sentinel,"),
    ] {
        let held = HeldReply::new(NOW, BATCH, yes(grant()));
        let fault = held.expire(&view).ended.reply().clone().unwrap_err();
        assert!(fault.cause().to_string().contains(names), "{fault:?}");
    }
}

#[test]
fn release_that_has_removed_no_key_is_not_repeated() {
    let ended = Entry::new(RequestId(1), delete(1, 1_000), Some(())).end_try(Ok(Reply::Int(0)));
    let expired = HeldReply::new(NOW, BATCH, ended).expire(&partial(100));
    assert!(expired.repetition.is_none());
}

#[test]
fn repeated_release_is_held_for_a_second_even_after_its_deadline() {
    let view = partial(100);
    for (now, expected) in [(1_059, 0), (1_060, 1)] {
        let mut evidence = Evidence::new();
        evidence.hold(NOW, BATCH, repeated_release());
        evidence.take_counted(NOW, &view);

        let review = evidence.review(at(now), &view, None).unwrap();
        assert_eq!(review.expired.len(), expected, "{now}");
    }
}

#[test]
fn reply_does_not_expire_while_it_waits_for_reports_alone() {
    let forbidden = View {
        replicas: KnownReplicas::Forbidden,
        ..partial(99)
    };
    let distant = View {
        reply_time: Duration::from_secs(2),
        ..complete(99)
    };
    for (view, is_sentinel_late) in [(forbidden, true), (distant, false)] {
        let mut evidence = holding(grant());
        evidence.take_counted(NOW, &partial(99));

        let review = evidence.review(at(990), &view, None).unwrap();
        assert_eq!(review.is_sentinel_late, is_sentinel_late);
        assert!(review.expired.is_empty());
    }
}

#[test]
fn review_is_due_when_a_sentinel_becomes_late_and_every_20_ms_from_then_on() {
    let view = complete(99);
    let mut evidence = holding(grant());
    evidence.take_counted(NOW, &view);

    for due in [130, 150, 170] {
        assert_eq!(evidence.next_review(), Some(at(due)));
        assert!(evidence.review(at(due - 1), &view, Some(2)).is_none());
        assert!(evidence.review(at(due), &view, Some(2)).is_some());
        evidence.take_counted(at(due), &view);
    }
}

#[test]
fn planned_review_is_brought_forward_but_never_postponed() {
    let mut evidence = holding(grant());
    for (now, view, due) in [
        (100, complete(99), 130),
        (105, partial(99), 125),
        (110, partial(99), 125),
    ] {
        evidence.take_counted(at(now), &view);
        assert_eq!(evidence.next_review(), Some(at(due)), "{now}");
    }
}

#[test]
fn confirmation_is_repeated_at_once_only_after_a_first_failure_with_a_left_out_replica() {
    let view = view_with(100, Link::DownTooLong);
    for (queries, is_at_once) in [
        (&["b:1"][..], true),
        (&[BOTH], false),
        (&[""], false),
        (&["", "b:1"], false),
    ] {
        let mut evidence = holding(grant());
        for names in queries {
            evidence.on_confirmation(NOW, &view, BATCH, confirmed_by(names));
        }
        assert_eq!(evidence.next_review().is_some(), is_at_once, "{queries:?}");
    }
}

#[test]
fn confirmation_reports_an_unseen_replica_that_is_online() {
    let rule = &mut ReplicaRule::default();
    update(rule, 2, 50, Link::DownTooLong);
    let view = View {
        replicas: KnownReplicas::Listed(update(rule, 0, 50, Link::DownTooLong)),
        ..partial(100)
    };
    let behind = ReplicaConfirmation {
        behind: vec!["b:1".into()],
        ..confirmed_by("a:1")
    };

    for (confirmation, seen_again) in [
        (confirmed_by(BOTH), "b:1"),
        (behind, "b:1"),
        (confirmed_by("a:1"), ""),
    ] {
        let findings = holding(grant()).on_confirmation(NOW, &view, BATCH, confirmation);
        assert_eq!(findings.seen_again.join(" "), seen_again);
    }
}

#[test]
fn evidence_counts_as_missing_for_a_span_after_the_last_failed_confirmation() {
    let view = partial(100);
    let evidence = &mut holding(grant());
    evidence.on_confirmation(NOW, &view, BATCH, confirmed_by(BOTH));
    assert!(!was_missing(evidence, 100));

    for now in [200, 400, 300] {
        evidence.on_confirmation(at(now), &view, BATCH, confirmed_by("a:1"));
    }
    assert!(was_missing(evidence, 1_400));
    assert!(!was_missing(evidence, 1_401));
}

#[test]
fn evidence_counts_as_missing_once_a_reply_has_expired() {
    let view = partial(100);
    let evidence = &mut holding(grant());

    for (now, expected) in [(500, false), (960, true)] {
        evidence.take_counted(NOW, &view);
        evidence.review(at(now), &view, None).unwrap();
        assert_eq!(was_missing(evidence, now), expected, "{now}");
    }
}

#[test]
fn evidence_counts_as_missing_while_a_confirmation_takes_over_half_of_the_span() {
    let evidence = holding(grant());
    for (now, expected) in [(599, false), (600, false), (601, true)] {
        let was_missing = evidence.was_missing(at(now), Duration::from_secs(1), Some(NOW));
        assert_eq!(was_missing, expected, "{now}");
    }
}

#[test]
fn cancelled_call_takes_out_only_its_own_reply() {
    let mut evidence = Evidence::new();
    evidence.hold(NOW, batch(1, 1), repeated_release());
    evidence.hold(NOW, batch(2, 1), yes(grant()));

    assert!(evidence.remove(RequestId(2)).is_none());
    assert_eq!(evidence.remove(RequestId(1)).unwrap().generation(), 2);
    assert!(evidence.remove(RequestId(1)).is_none());
    assert!(!evidence.is_empty());
}

#[test]
fn connection_is_needed_while_one_of_its_replies_is_held() {
    let mut evidence = holding(grant());
    evidence.hold(NOW, batch(3, 1), yes(grant()));

    for generation in 1..=3 {
        assert_eq!(evidence.has_reply_from(generation), generation >= 2);
    }
}

#[test]
fn replies_and_confirmations_of_a_former_primary_do_not_affect_the_next() {
    let evidence = &mut holding(grant());
    evidence.on_confirmation(NOW, &partial(99), BATCH, confirmed_by("a:1"));
    evidence.take_counted(NOW, &partial(99));

    assert_eq!(evidence.take_all().len(), 1);
    assert!(evidence.is_empty());
    assert_eq!(evidence.next_review(), None);
    assert!(!was_missing(evidence, 100));

    evidence.hold(at(500), BATCH, yes(grant()));
    assert_eq!(
        awaited(evidence, 529, &complete(99), ConfirmationScope::All),
        None
    );
    assert_eq!(
        awaited(evidence, 530, &complete(99), ConfirmationScope::All),
        Some(2)
    );
}

#[test]
fn sentinel_is_late_only_for_replies_that_its_report_does_not_cover() {
    for (covered_until, due) in [(50, Some(130)), (150, Some(180)), (200, None), (250, None)] {
        let view = complete(covered_until);
        let mut coverage = ReportCoverage::default();
        coverage.on_reply(at(100));
        coverage.on_reply(at(200));

        coverage.on_view(&view);
        assert_eq!(coverage.reports_due(&view), due.map(at), "{covered_until}");
    }
}

#[test]
fn latest_connection_that_has_refused_wait_counts_in_any_order() {
    let view = partial(100);
    for generations in [[1, 2], [2, 1]] {
        let mut coverage = ReportCoverage::default();
        for generation in generations {
            coverage.on_wait(generation, refused().refusal);
        }

        assert!(!coverage.may_ask_replicas(&view, 2), "{generations:?}");
        assert!(coverage.may_ask_replicas(&view, 3), "{generations:?}");
    }
}

#[test]
fn wait_is_long_enough_for_a_distant_replica_and_ends_before_its_call() {
    for (situation, reply_timeout, deadline, expected) in [
        ("a short call", 50, 150, 20),
        ("the reply needs 130 ms of the timeout", 400, 9_000, 270),
        ("the reply needs 130 ms before the deadline", 600, 500, 270),
        ("a distant replica needs no more", 600, 9_000, 350),
        ("a third of a long timeout", 1_500, 9_000, 500),
        ("a second at most", 6_000, 9_000, 1_000),
    ] {
        let mut entry = Entry::new(RequestId(1), set(1, deadline), Some(()));
        entry.reply_timeout = Duration::from_millis(reply_timeout);

        let timeout =
            wait_timeout::for_sentinel(NOW, Duration::from_millis(30), iter::once(&entry));
        assert_eq!(
            timeout,
            Some(Duration::from_millis(expected)),
            "{situation}"
        );
    }
}

#[test]
fn late_renewal_waits_for_evidence_for_its_ttl() {
    let renewal = Request {
        ttl: redlock_core::Ttl::from_millis(30_000),
        ..extend(1, 500)
    };
    for (request, now, is_kept) in [
        (renewal.clone(), 480, false),
        (renewal.clone(), 2_000, true),
        (renewal, 30_500, false),
        (grant(), 2_000, false),
    ] {
        let mut evidence = holding(request);
        evidence.on_confirmation(NOW, &partial(50), BATCH, confirmed_by("a:1"));
        assert!(!counts(&mut evidence, &partial(50)));

        evidence.review(at(now), &partial(50), Some(2)).unwrap();
        assert!(!counts(&mut evidence, &partial(50)));
        assert_eq!(counts(&mut evidence, &complete(100)), is_kept, "{now}");
    }
}
