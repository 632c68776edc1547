use super::super::{FailoverStage, Listing};
use super::*;

const NOW: Instant = Instant::EPOCH;

fn primary(port: u16) -> Primary {
    Primary {
        host: "server".into(),
        port,
    }
}

fn with_url(names: &[&str]) -> Roster {
    Roster::new(names.iter().map(|name| (*name).into()))
}

/// Returns the reply of one of three sentinels that name primary 1. Each peer has its id as its
/// host.
fn reply(id: Option<&str>, peers: &[&str]) -> QueryReply {
    let peer = |id: &&str| Peer {
        id: (*id).into(),
        host: (*id).into(),
        port: 1,
        is_down: false,
        silence: None,
    };
    let listing = Listing {
        id: id.map(Into::into),
        peers: Ok(peers.iter().map(peer).collect()),
    };
    let report = SentinelReport {
        epoch: 5,
        primary: primary(1),
        stage: FailoverStage::None,
        sentinels: 3,
        quorum: 2,
        replica_count: 0,
        replicas: Some(Ok(Vec::new())),
        promoted_for: None,
        down_after: Duration::ZERO,
    };
    QueryReply {
        report,
        listing: Some(listing),
    }
}

fn tell(roster: &mut Roster, key: usize, reply: QueryReply) {
    let effect = roster.on_reply(NOW, key, NOW, reply).unwrap();
    roster.update(effect.former.as_ref());
}

/// Passes a reply without an id or peers, whose report is changed first.
fn tell_with(roster: &mut Roster, key: usize, change: impl FnOnce(&mut SentinelReport)) {
    let mut reply = reply(None, &[]);
    change(&mut reply.report);
    tell(roster, key, reply);
}

fn fail(roster: &mut Roster, key: usize) {
    roster.get_mut(key).unwrap().on_failure(no_report());
    roster.update(None);
}

#[test]
fn sentinel_with_two_addresses_counts_once() {
    let mut roster = with_url(&["a:1", "alias:1", "b:1"]);
    for (key, id) in ["a", "a", "b"].into_iter().enumerate() {
        tell(&mut roster, key, reply(Some(id), &[]));
    }

    assert_eq!(roster.replying(), 2);
    assert_eq!(roster.reachability(), Reachability::Partial);
    assert_eq!(
        roster.replica_reports(&primary(1)).unwrap().current.len(),
        2
    );
}

#[test]
fn address_without_an_id_is_not_added_to_the_discovered_sentinels() {
    let mut roster = with_url(&["balancer:1"]);
    tell(&mut roster, 0, reply(None, &["b", "c"]));
    assert_eq!(roster.replying(), 1);

    tell(&mut roster, 1, reply(None, &["a", "c"]));
    tell(&mut roster, 2, reply(None, &["a", "b"]));
    assert_eq!(roster.replying(), 2);

    tell(&mut roster, 3, reply(None, &["b", "c"]));
    assert_eq!(roster.replying(), 3);
    assert_eq!(roster.reachability(), Reachability::All);
}

#[test]
fn highest_count_and_quorum_hold_also_when_all_sentinels_have_failed() {
    let mut roster = with_url(&["a:1", "b:1"]);
    tell_with(&mut roster, 0, |it| {
        it.sentinels = 5;
        it.quorum = 4;
    });
    tell_with(&mut roster, 1, |_| ());
    assert_eq!((roster.known(), roster.quorum()), (5, 4));

    fail(&mut roster, 0);
    assert_eq!((roster.known(), roster.quorum()), (3, 2));
    assert_eq!(roster.electorate().longest_list, 5);

    fail(&mut roster, 1);
    assert_eq!((roster.known(), roster.quorum()), (5, 4));
}

#[test]
fn electorate_has_the_lowest_numbers_too_and_each_address_of_the_url() {
    let mut roster = with_url(&["a:1", "b:1", "c:1", "d:1"]);
    tell_with(&mut roster, 0, |it| it.sentinels = 2);
    tell_with(&mut roster, 1, |it| it.quorum = 3);

    let electorate = roster.electorate();
    assert_eq!((electorate.shortest_list, electorate.longest_list), (2, 3));
    assert_eq!((electorate.min_quorum, electorate.max_quorum), (2, 3));
    assert_eq!(electorate.present, 4);
}

#[test]
fn list_of_a_failed_sentinel_names_replicas_but_does_not_vote() {
    let mut roster = with_url(&["a:1", "b:1"]);
    tell_with(&mut roster, 0, |_| ());
    tell_with(&mut roster, 1, |it| it.stage = FailoverStage::Promoted);
    assert!(
        roster
            .replica_reports(&primary(1))
            .unwrap()
            .is_reconfiguring
    );

    fail(&mut roster, 1);
    roster.forget_removed();
    let reports = roster.replica_reports(&primary(1)).unwrap();
    assert_eq!(reports.all.len(), 2);
    assert_eq!(reports.current.len(), 1);
    assert!(reports.has_each_list);
    assert!(!reports.is_reconfiguring);
}

#[test]
fn list_for_another_primary_is_not_used() {
    let mut roster = with_url(&["a:1", "b:1"]);
    tell_with(&mut roster, 0, |_| ());
    tell_with(&mut roster, 1, |it| it.primary = primary(2));

    let reports = roster.replica_reports(&primary(1)).unwrap();
    assert_eq!(reports.all.len(), 1);
    assert!(!reports.has_each_list);
}

#[test]
fn list_is_dropped_when_the_primary_or_the_number_of_replicas_changes() {
    for (port, replica_count, is_kept) in [(1, 0, true), (2, 0, false), (1, 1, false)] {
        let mut roster = with_url(&["a:1"]);
        tell_with(&mut roster, 0, |_| ());
        tell_with(&mut roster, 0, |it| {
            it.primary = primary(port);
            it.replica_count = replica_count;
            it.replicas = None;
        });

        let has_list = roster.replica_reports(&primary(port)).is_some();
        assert_eq!(has_list, is_kept, "{port}, {replica_count}");
    }
}

#[test]
fn refusal_of_the_list_holds_until_any_sentinel_gives_one() {
    let mut roster = with_url(&["a:1", "b:1"]);
    assert_eq!(roster.refusal(), None);

    let refusal = Cause::new(CauseKind::Rejected);
    tell_with(&mut roster, 1, |it| {
        it.replicas = Some(Err(refusal.clone()));
    });
    tell_with(&mut roster, 1, |it| {
        it.replica_count = 1;
        it.replicas = None;
    });
    assert_eq!(roster.refusal(), Some(&refusal));

    tell_with(&mut roster, 0, |_| ());
    assert_eq!(roster.refusal(), None);
}

#[test]
fn peer_that_is_reported_as_down_has_failed_only_until_its_own_report() {
    let mut roster = with_url(&["a:1"]);
    let mut with_b_down = reply(Some("a"), &["b"]);
    let listing = with_b_down.listing.as_mut().unwrap();
    listing.peers.as_mut().unwrap()[0].is_down = true;

    tell(&mut roster, 0, with_b_down);
    assert!(roster.get(1).unwrap().has_failed());

    tell(&mut roster, 1, reply(Some("b"), &["a"]));
    assert!(roster.get(1).unwrap().replies());
}

#[test]
fn no_sentinel_is_dropped_while_none_replies() {
    let mut roster = with_url(&["a:1"]);
    tell(&mut roster, 0, reply(Some("a"), &["b"]));
    fail(&mut roster, 1);
    fail(&mut roster, 0);
    assert_eq!(roster.iter().count(), 2);
}

#[test]
fn reply_is_recognised_by_a_known_id_or_primary() {
    let mut roster = with_url(&["a:1", "b:1"]);
    tell(&mut roster, 0, reply(Some("a"), &[]));

    for (id, port, is_known) in [
        (Some("a"), 2, true),
        (Some("x"), 1, true),
        (Some("x"), 2, false),
        (None, 2, false),
    ] {
        let mut reply = reply(id, &[]);
        reply.report.primary = primary(port);
        assert_eq!(roster.recognises(&reply), is_known, "{id:?}, {port}");
    }
}
