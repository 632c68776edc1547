use super::super::{FailoverStage, Listing};
use super::*;

const NOW: Instant = Instant::EPOCH;

fn at(millis: u64) -> Instant {
    Instant::from_epoch(Duration::from_millis(millis))
}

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
fn reply(id: Option<&str>, peers: &[&str]) -> SentinelReply {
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
    SentinelReply {
        report,
        listing: Some(listing),
    }
}

fn peers_of(reply: &mut SentinelReply) -> &mut [Peer] {
    reply.listing.as_mut().unwrap().peers.as_mut().unwrap()
}

fn tell(roster: &mut Roster, key: usize, reply: SentinelReply) {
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

fn followed(roster: &Roster) -> Vec<&str> {
    roster.iter().map(|it| &**it.name()).collect()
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
    peers_of(&mut with_b_down)[0].is_down = true;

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

#[test]
fn list_of_a_failed_sentinel_is_forgotten_only_if_its_removal_is_certain() {
    for (situation, listed_before, listed, quorum, is_forgotten) in [
        ("it is still a peer", 3, 2, 1, false),
        ("a new sentinel has met no peer", 1, 1, 2, false),
        ("after a reset", 3, 1, 2, true),
        ("a quorum replies", 1, 1, 1, true),
    ] {
        for has_own_list in [false, true] {
            let mut roster = with_url(&["a:1", "b:1"]);
            tell_with(&mut roster, 1, |_| ());
            fail(&mut roster, 1);
            for sentinels in [listed_before, listed] {
                tell_with(&mut roster, 0, |it| {
                    it.sentinels = sentinels;
                    it.quorum = quorum;
                    it.replicas = has_own_list.then(|| Ok(Vec::new()));
                });
            }

            roster.forget_removed();
            let has_list = [0, 1].map(|key| roster.get(key).unwrap().replicas().is_some());
            assert_eq!(has_list, [has_own_list, !is_forgotten], "{situation}");
        }
    }
}

#[test]
fn sentinel_keeps_its_report_and_its_failure_at_another_address() {
    let mut roster = with_url(&["a:1", "alias:1"]);
    tell(&mut roster, 0, reply(Some("a"), &["b"]));
    tell(&mut roster, 1, reply(Some("b"), &["a"]));
    assert_eq!(followed(&roster), ["a:1", "alias:1"]);

    fail(&mut roster, 1);
    let moved = roster.get(3).unwrap();
    assert_eq!(&*moved.discovered_as().unwrap().host, "b");
    assert!(moved.has_failed());
    assert!(moved.names(&primary(1)));

    tell(&mut roster, 3, reply(Some("b"), &["a"]));
    assert_eq!(roster.replying(), 2);
}

#[test]
fn address_of_the_url_gets_its_id_from_the_list_of_another_sentinel() {
    let mut roster = with_url(&["a:1", "b:1"]);
    tell(&mut roster, 0, reply(None, &["b", "c"]));
    tell(&mut roster, 1, reply(None, &["a", "c"]));
    tell(&mut roster, 2, reply(None, &["a", "b"]));
    assert_eq!(roster.replying(), 3);
}

#[test]
fn at_most_64_sentinels_are_followed() {
    let ids = Vec::from_iter((0..70).map(|number| format!("s{number}")));
    let peers = Vec::from_iter(ids.iter().map(String::as_str));

    let mut roster = with_url(&["a:1"]);
    tell(&mut roster, 0, reply(Some("a"), &peers));
    assert_eq!(roster.iter().count(), 64);
}

#[test]
fn primary_is_unusable_from_its_first_failed_dial_until_one_succeeds() {
    let mut roster = with_url(&["a:1"]);
    tell_with(&mut roster, 0, |_| ());

    for (now, port, is_open, since) in [
        (1, 2, false, None),
        (2, 1, false, Some(2)),
        (3, 1, false, Some(2)),
        (4, 2, true, Some(2)),
        (5, 1, true, None),
    ] {
        roster.on_dialled(at(now), &primary(port), is_open);
        assert_eq!(
            roster.get(0).unwrap().unusable_since(),
            since.map(at),
            "{now}"
        );
    }
}

#[test]
fn failed_dial_carries_over_only_to_the_same_sentinel_with_the_same_primary() {
    for (id, port, since) in [("a", 1, Some(NOW)), ("a", 2, None), ("b", 1, None)] {
        let mut roster = with_url(&["a:1", "balancer:1"]);
        tell(&mut roster, 0, reply(Some("a"), &[]));
        roster.on_dialled(NOW, &primary(1), false);

        let mut reply = reply(Some(id), &[]);
        reply.report.primary = primary(port);
        tell(&mut roster, 1, reply);
        assert_eq!(
            roster.get(1).unwrap().unusable_since(),
            since,
            "{id}, {port}"
        );
    }
}

#[test]
fn only_sentinels_that_have_not_failed_are_asked_for_a_reply() {
    let mut roster = with_url(&["a:1", "b:1"]);
    for key in 0..2 {
        roster.get_mut(key).unwrap().schedule_mut().on_asked(NOW);
    }
    fail(&mut roster, 1);

    roster.cover(at(200), at(200));
    let next = |it: &Sentinel| it.schedule().next(Duration::from_secs(1));
    assert_eq!(
        Vec::from_iter(roster.iter().map(next)),
        [at(200), at(1_000)]
    );
}

#[test]
fn url_is_being_asked_until_each_of_its_addresses_has_replied_or_failed() {
    let mut roster = with_url(&["a:1", "b:1"]);
    tell(&mut roster, 0, reply(Some("a"), &["b", "c"]));
    assert!(roster.is_asking_url());

    fail(&mut roster, 1);
    assert!(roster.has_pending());
    assert!(!roster.is_asking_url());
}

#[test]
fn reachability_is_unknown_without_a_report_and_while_a_sentinel_is_pending() {
    let mut roster = with_url(&["a:1", "b:1"]);
    tell_with(&mut roster, 0, |_| ());
    assert_eq!(roster.reachability(), Reachability::Unknown);

    fail(&mut roster, 1);
    assert_eq!(roster.reachability(), Reachability::Partial);

    let mut roster = with_url(&["a:1"]);
    fail(&mut roster, 0);
    assert_eq!(roster.reachability(), Reachability::Unknown);
}

#[test]
fn down_after_is_the_median_of_the_reports() {
    for (reported, median) in [
        (&[][..], None),
        (&[9, 1, 5], Some(5)),
        (&[9, 1, 5, 7, 2], Some(5)),
    ] {
        let mut roster = with_url(&["a:1", "b:1", "c:1", "d:1", "e:1"]);
        for (key, seconds) in reported.iter().enumerate() {
            tell_with(&mut roster, key, |it| {
                it.down_after = Duration::from_secs(*seconds);
            });
        }
        assert_eq!(roster.down_after(), median.map(Duration::from_secs));
    }
}

#[test]
fn missing_sentinels_are_explained_by_the_addresses_of_the_url() {
    for (url, reason) in [
        (&["a:1"][..], "the address names 1 of 3 sentinels"),
        (
            &["a:1", "x:1", "y:1"],
            "the addresses lead to 1 of 3 sentinels",
        ),
        (
            &["a:1", "x:1", "y:1", "z:1"],
            "the addresses lead to 1 of 3 sentinels",
        ),
    ] {
        let mut roster = with_url(url);
        for key in 0..url.len() {
            tell(&mut roster, key, reply(Some("a"), &[]));
        }
        assert_eq!(roster.missing().unwrap().detail(), Some(reason));
    }
}

#[test]
fn missing_sentinels_are_explained_by_a_list_that_has_failed() {
    let mut reply = reply(Some("a"), &[]);
    reply.listing.as_mut().unwrap().peers = Err(Cause::described(CauseKind::Rejected, "NOPERM"));

    let mut roster = with_url(&["a:1"]);
    tell(&mut roster, 0, reply);

    let cause = roster.missing().unwrap().to_string();
    assert!(cause.contains("SENTINEL SENTINELS fails"), "{cause}");
    assert!(cause.contains("NOPERM"), "{cause}");
}

#[test]
fn lists_of_replicas_come_with_the_address_of_their_primary() {
    let mut roster = with_url(&["a:1"]);
    tell_with(&mut roster, 0, |_| ());

    let reports = roster.replica_reports(&primary(1)).unwrap();
    assert_eq!(&*reports.primary, "server:1");
}

#[test]
fn failed_sentinel_keeps_its_report_while_another_one_lists_it() {
    let mut roster = with_url(&["a:1"]);
    tell(&mut roster, 0, reply(Some("a"), &["b"]));
    tell(&mut roster, 1, reply(Some("b"), &["a"]));

    fail(&mut roster, 1);
    assert!(roster.get(1).unwrap().names(&primary(1)));
}

#[test]
fn sentinel_that_is_listed_at_two_addresses_is_followed_at_one() {
    let mut roster = with_url(&["a:1", "balancer:1"]);
    tell(&mut roster, 1, reply(Some("b"), &[]));
    tell(&mut roster, 0, reply(Some("a"), &["b"]));

    let mut of_c = reply(Some("c"), &["b"]);
    peers_of(&mut of_c)[0].host = "alias".into();
    tell(&mut roster, 1, of_c);
    assert_eq!(followed(&roster), ["a:1", "balancer:1", "b:1"]);
}

#[test]
fn sentinel_behind_a_load_balancer_does_not_vote_with_the_list_of_another() {
    let mut roster = with_url(&["balancer:1"]);
    tell(&mut roster, 0, reply(Some("a"), &[]));

    let mut of_b = reply(Some("b"), &[]);
    of_b.report.replicas = None;
    tell(&mut roster, 0, of_b);
    assert!(roster.replica_reports(&primary(1)).is_none());
}

#[test]
fn peer_is_not_present_if_any_sentinel_reports_it_as_down() {
    let mut of_a = reply(Some("a"), &["b", "c"]);
    peers_of(&mut of_a)[1].is_down = true;

    let mut roster = with_url(&["a:1"]);
    tell(&mut roster, 0, of_a);
    tell(&mut roster, 1, reply(Some("b"), &["a", "c"]));
    assert_eq!(roster.electorate().present, 2);
}

#[test]
fn stale_entries_of_a_failed_sentinel_count_until_another_one_is_reset() {
    for (is_down, is_reset, longest_list) in [(true, true, 3), (true, false, 4), (false, true, 4)] {
        let mut roster = with_url(&["a:1", "b:1"]);
        let mut last = reply(Some("b"), &["a", "c", "replaced"]);
        last.report.sentinels = 4;
        peers_of(&mut last)[2].is_down = is_down;
        tell(&mut roster, 1, last);
        fail(&mut roster, 1);

        if is_reset {
            tell_with(&mut roster, 0, |it| it.sentinels = 4);
        }
        tell_with(&mut roster, 0, |it| it.sentinels = 2);

        let found = roster.electorate().longest_list;
        assert_eq!(found, longest_list, "down: {is_down}, reset: {is_reset}");
    }
}
