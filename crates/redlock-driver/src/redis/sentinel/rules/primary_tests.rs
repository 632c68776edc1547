use redlock_core::{CauseKind, Problem};

use super::super::replicas::{Contact, Link, ListedReplica, Write, WriteKind};
use super::super::{Listing, Peer, PeerQuery};
use super::*;

const OLD: u16 = 1;
const NEW: u16 = 2;

fn at(millis: u64) -> Instant {
    Instant::from_epoch(Duration::from_millis(millis))
}

fn primary(port: u16) -> Primary {
    Primary {
        host: "server".into(),
        port,
    }
}

fn uses(port: u16) -> SentinelVerdict {
    SentinelVerdict::Primary(primary(port))
}

fn report((epoch, port, stage): (u64, u16, FailoverStage)) -> SentinelReport {
    SentinelReport {
        epoch,
        primary: primary(port),
        stage,
        sentinels: 3,
        quorum: 2,
        replica_count: 0,
        replicas: None,
        promoted_for: None,
        down_after: Duration::ZERO,
    }
}

fn without_listing(report: SentinelReport) -> SentinelReply {
    SentinelReply {
        report,
        listing: None,
    }
}

fn with_listing(report: SentinelReport, listing: Listing) -> SentinelReply {
    SentinelReply {
        report,
        listing: Some(listing),
    }
}

/// Passes a report, and returns the verdict.
fn tell(
    machine: &mut SentinelMachine,
    now: u64,
    key: usize,
    said: (u64, u16, FailoverStage),
) -> SentinelVerdict {
    machine.on_report(at(now), key, at(now), without_listing(report(said)));
    decide(machine, now)
}

/// Passes the report of the sentinel `id`, which knows these others. Each has its id as its host.
fn list(machine: &mut SentinelMachine, key: usize, id: &str, others: &[&str]) {
    let peers = others.iter().map(|it| Peer {
        id: (*it).into(),
        host: (*it).into(),
        port: 1,
        is_down: false,
        silence: None,
    });
    let listing = Listing {
        id: Some(id.into()),
        peers: Ok(peers.collect()),
    };
    let report = SentinelReport {
        sentinels: others.len() + 1,
        ..report((5, OLD, FailoverStage::None))
    };
    machine.on_report(at(0), key, at(0), with_listing(report, listing));
}

fn followed(machine: &SentinelMachine) -> Vec<&str> {
    machine.roster.iter().map(|it| &**it.name()).collect()
}

fn decide(machine: &mut SentinelMachine, now: u64) -> SentinelVerdict {
    machine.update_view(at(now)).verdict
}

fn with_url(names: &[&str]) -> SentinelMachine {
    SentinelMachine::new("main", names.iter().map(|name| (*name).into()))
}

/// Three sentinels that name the old primary in epoch 5.
fn agreed() -> SentinelMachine {
    let mut machine = with_url(&["a:1", "b:1", "c:1"]);
    let verdicts = [0, 1, 2].map(|key| tell(&mut machine, 0, key, (5, OLD, FailoverStage::None)));
    assert_eq!(verdicts, [SentinelVerdict::Undecided, uses(OLD), uses(OLD)]);
    machine
}

fn fail(machine: &mut SentinelMachine, key: usize) {
    machine.on_failure(key, Cause::new(CauseKind::Unreachable));
}

#[test]
fn reports_cover_50_ms_from_the_earliest_query_and_are_incomplete_after_a_failure() {
    let mut machine = agreed();
    for (key, asked_at) in [(0, 900), (1, 700), (2, 800), (0, 100)] {
        machine.on_report(
            at(1_000),
            key,
            at(asked_at),
            without_listing(report((5, OLD, FailoverStage::None))),
        );
    }
    for (key, until) in [(1, 750), (2, 850), (0, 950)] {
        assert_eq!(
            machine.update_view(at(1_000)).covered_until,
            Some(at(until))
        );
        assert_eq!(machine.update_view(at(1_000)).is_complete, key == 1);
        fail(&mut machine, key);
    }
    assert_eq!(
        machine.update_view(at(1_000)).covered_until,
        Some(at(1_000))
    );
}

#[test]
fn first_verdict_does_not_wait_long_for_a_silent_sentinel_but_replies_do() {
    let mut machine = with_url(&["a:1", "b:1"]);
    assert_eq!(
        tell(&mut machine, 10, 1, (0, OLD, FailoverStage::None)),
        SentinelVerdict::Undecided
    );
    assert_eq!(machine.next_timeout(at(10)), Some(at(110)));
    let view = machine.update_view(at(110));
    assert_eq!((view.verdict, view.covered_until), (uses(OLD), None));
}

#[test]
fn requests_wait_for_distant_sentinels_if_the_first_one_or_its_primary_fails() {
    for sentinel_fails in [false, true] {
        let mut machine = with_url(&["a:1", "b:1"]);
        tell(&mut machine, 0, 0, (5, OLD, FailoverStage::None));
        assert_eq!(decide(&mut machine, 100), uses(OLD));
        if sentinel_fails {
            fail(&mut machine, 0);
        } else {
            machine.on_dialled(at(110), &primary(OLD), false);
        }
        assert_eq!(decide(&mut machine, 110), SentinelVerdict::Undecided);
        assert_eq!(
            tell(&mut machine, 150, 1, (6, NEW, FailoverStage::None)),
            uses(NEW)
        );
    }
}

#[test]
fn failover_lasts_until_the_promotion() {
    let mut machine = agreed();
    assert_eq!(
        tell(&mut machine, 103, 2, (5, OLD, FailoverStage::Started)),
        SentinelVerdict::Failover
    );
    assert_eq!(
        tell(&mut machine, 104, 0, (5, OLD, FailoverStage::None)),
        SentinelVerdict::Failover
    );
    assert_eq!(
        tell(&mut machine, 60_000, 2, (5, OLD, FailoverStage::Started)),
        SentinelVerdict::Failover
    );
    assert_eq!(
        tell(&mut machine, 61_000, 2, (6, NEW, FailoverStage::Promoted)),
        uses(NEW)
    );
    assert!(machine.update_view(at(61_000)).is_reconfiguring);
    assert_eq!(
        tell(&mut machine, 62_000, 2, (6, NEW, FailoverStage::None)),
        uses(NEW)
    );
    assert!(!machine.update_view(at(62_000)).is_reconfiguring);
}

#[test]
fn failover_ends_if_it_is_aborted_or_its_leader_fails() {
    let mut machine = agreed();
    assert_eq!(
        tell(&mut machine, 100, 0, (5, OLD, FailoverStage::Started)),
        SentinelVerdict::Failover
    );
    assert_eq!(
        tell(&mut machine, 200, 0, (5, OLD, FailoverStage::None)),
        uses(OLD)
    );

    assert_eq!(
        tell(&mut machine, 1_000, 0, (5, OLD, FailoverStage::Started)),
        SentinelVerdict::Failover
    );
    fail(&mut machine, 0);
    assert_eq!(decide(&mut machine, 5_999), SentinelVerdict::Failover);
    assert_eq!(machine.next_timeout(at(5_999)), Some(at(6_000)));
    assert_eq!(decide(&mut machine, 6_000), uses(OLD));
}

#[test]
fn sentinels_are_added_and_removed_but_not_dropped_by_a_reset() {
    let mut machine = with_url(&["name:1"]);
    list(&mut machine, 0, "a", &["b"]);
    list(&mut machine, 1, "b", &["a", "c"]);
    assert_eq!(followed(&machine), ["name:1", "b:1", "c:1"]);
    list(&mut machine, 2, "c", &["a", "b"]);
    fail(&mut machine, 2);
    assert_eq!(
        machine.roster.missing().unwrap().detail(),
        Some("sentinel c:1: unreachable")
    );
    list(&mut machine, 0, "a", &[]);
    list(&mut machine, 1, "b", &[]);
    assert_eq!(
        (followed(&machine), machine.roster.missing()),
        (vec!["name:1", "b:1"], None)
    );
}

#[test]
fn sentinel_that_a_load_balancer_has_left_is_followed_at_its_own_address() {
    let mut machine = with_url(&["balancer:1"]);
    list(&mut machine, 0, "a", &["b"]);
    list(&mut machine, 1, "b", &["a"]);
    assert_eq!(
        tell(&mut machine, 0, 0, (6, NEW, FailoverStage::None)),
        uses(NEW)
    );
    list(&mut machine, 0, "b", &["a"]);
    assert_eq!(decide(&mut machine, 0), uses(NEW));
    assert_eq!(followed(&machine), ["balancer:1", "a:1"]);
}

#[test]
fn load_balancer_does_not_prolong_the_wait_for_a_primary_that_cannot_be_used() {
    let mut machine = with_url(&["balancer:1"]);
    list(&mut machine, 0, "a", &["b"]);
    machine.on_dialled(at(0), &primary(OLD), false);
    for (reached, other) in [("b", "a"), ("a", "b")] {
        list(&mut machine, 0, reached, &[other]);
        assert_eq!(machine.next_timeout(at(1_000)), Some(at(5_000)));
    }
}

/// What a sentinel knows. Each sentinel and replica has one letter as its id and its host.
#[derive(Clone, Copy)]
struct Knows {
    id: char,
    /// The peers that have replied to it a second ago.
    heard: &'static str,
    /// The peers with the flag `s_down`.
    down: &'static str,
    silent_replicas: &'static str,
    quorum: usize,
}

const ALONE: Knows = Knows {
    id: 'a',
    heard: "",
    down: "",
    silent_replicas: "r",
    quorum: 2,
};

impl Knows {
    fn reply(self) -> SentinelReply {
        let peer = |id: char| Peer {
            id: id.to_string().into(),
            host: id.to_string().into(),
            port: 1,
            is_down: self.down.contains(id),
            silence: Some(Duration::from_secs(1)),
        };
        let peers: Vec<_> = self
            .heard
            .chars()
            .chain(self.down.chars())
            .map(peer)
            .collect();

        let replica = |host| ListedReplica {
            name: format!("{host}:1").into(),
            run_id: Some(format!("id of {host}").into()),
            priority: 100,
            contact: Contact::Silent,
            link: Link::Unknown,
            is_heard_with_primary: true,
        };
        let report = SentinelReport {
            sentinels: peers.len() + 1,
            quorum: self.quorum,
            replicas: Some(Ok(self.silent_replicas.chars().map(replica).collect())),
            ..report((5, OLD, FailoverStage::None))
        };

        let listing = Listing {
            id: Some(self.id.to_string().into()),
            peers: Ok(peers),
        };
        with_listing(report, listing)
    }

    fn tell(self, machine: &mut SentinelMachine, key: usize) {
        machine.on_report(at(0), key, at(0), self.reply());
    }
}

/// Returns a machine that reaches only this sentinel.
fn reaching_only(sentinel: Knows) -> SentinelMachine {
    let mut machine = with_url(&["a:1"]);
    sentinel.tell(&mut machine, 0);
    for key in 1..followed(&machine).len() {
        fail(&mut machine, key);
    }
    machine
}

fn needed_replicas(machine: &mut SentinelMachine) -> usize {
    let grant = Write::covered_by_reports(WriteKind::Grant);
    machine
        .update_view(at(9_000))
        .candidates()
        .unwrap()
        .needed(grant)
}

#[test]
fn stale_entries_raise_the_majority_only_to_three_or_to_the_quorum() {
    for (heard, down, quorum, needed) in [
        ("", "", 2, 0),
        ("", "bc", 1, 1),
        ("b", "cde", 2, 1),
        ("bc", "defghijklmno", 2, 0),
        ("bc", "defg", 4, 1),
    ] {
        let mut machine = reaching_only(Knows {
            heard,
            down,
            quorum,
            ..ALONE
        });
        assert_eq!(needed_replicas(&mut machine), needed, "{heard}, {down}");
    }
}

#[test]
fn peers_count_for_three_seconds_after_their_last_reply() {
    let sentinel = Knows {
        heard: "bc",
        ..ALONE
    };
    let mut machine = reaching_only(sentinel);

    for (now, needed) in [(2_000, 0), (2_001, 1)] {
        let report = sentinel.reply().report;
        machine.on_report(at(now), 0, at(now), without_listing(report));
        assert_eq!(needed_replicas(&mut machine), needed);
    }
}

#[test]
fn peer_does_not_count_while_its_own_report_is_awaited() {
    let mut machine = with_url(&["a:1"]);
    Knows {
        heard: "bc",
        ..ALONE
    }
    .tell(&mut machine, 0);
    assert_eq!(needed_replicas(&mut machine), 1);
}

#[test]
fn lists_of_removed_sentinels_are_forgotten_but_not_on_the_word_of_a_lone_new_one() {
    for (id, quorum, needed) in [('a', 2, 0), ('a', 1, 0), ('n', 1, 0), ('n', 2, 1)] {
        let mut machine = with_url(&["a:1", "b:1", "c:1"]);
        Knows {
            id: 'b',
            heard: "ac",
            ..ALONE
        }
        .tell(&mut machine, 1);
        fail(&mut machine, 1);
        Knows {
            down: "bc",
            ..ALONE
        }
        .tell(&mut machine, 0);
        assert_eq!(needed_replicas(&mut machine), 1);

        let emptied = Knows {
            id,
            quorum,
            silent_replicas: "",
            ..ALONE
        };
        emptied.tell(&mut machine, 0);
        emptied.tell(&mut machine, 0);
        assert_eq!(
            needed_replicas(&mut machine),
            needed,
            "{id}, quorum {quorum}"
        );
        assert_eq!(machine.update_view(at(9_000)).is_complete, quorum == 1);
    }
}

#[test]
fn check_warns_if_stale_entries_leave_no_sentinel_to_spare() {
    for (heard, down, warns) in [
        ("", "", false),
        ("bc", "d", false),
        ("bc", "de", true),
        ("b", "c", true),
    ] {
        let warning = reaching_only(Knows {
            heard,
            down,
            ..ALONE
        })
        .stale_entries_warning();
        let has_cure = warning.is_some_and(|it| it.contains("SENTINEL RESET main"));
        assert_eq!(has_cure, warns, "{heard}, {down}");
    }
}

#[test]
fn outdated_sentinel_does_not_lead_back() {
    let mut machine = agreed();
    assert_eq!(
        tell(&mut machine, 1, 1, (6, NEW, FailoverStage::None)),
        uses(NEW)
    );
    fail(&mut machine, 1);
    fail(&mut machine, 2);
    machine.on_dialled(at(2), &primary(NEW), false);
    assert_eq!(
        tell(&mut machine, 60_000, 0, (5, OLD, FailoverStage::Started)),
        uses(NEW)
    );
    fail(&mut machine, 0);
    assert_eq!(decide(&mut machine, 60_000), SentinelVerdict::NoSentinel);
}

#[test]
fn sentinels_that_are_set_up_again_are_believed() {
    for sees_the_removal in [false, true] {
        let mut machine = agreed();
        fail(&mut machine, 2);
        if sees_the_removal {
            machine.on_failure(0, Problem::UnknownService.cause());
        }
        assert_eq!(
            tell(&mut machine, 1, 0, (0, NEW, FailoverStage::None)),
            uses(OLD)
        );
        assert_eq!(
            tell(&mut machine, 2, 1, (0, NEW, FailoverStage::None)),
            uses(NEW)
        );
    }
}

#[test]
fn majority_wins_against_a_later_primary_that_cannot_be_used() {
    let mut machine = agreed();
    assert_eq!(
        tell(&mut machine, 1, 0, (9, NEW, FailoverStage::None)),
        uses(NEW)
    );
    machine.on_dialled(at(10), &primary(NEW), false);
    assert_eq!(decide(&mut machine, 5_009), SentinelVerdict::Failover);
    assert_eq!(decide(&mut machine, 5_010), uses(OLD));
    assert!(
        !machine.update_view(at(5_010)).is_complete,
        "the first sentinel may be right"
    );
    machine.on_dialled(at(5_011), &primary(OLD), true);
    assert_eq!(
        tell(&mut machine, 6_000, 0, (9, NEW, FailoverStage::None)),
        uses(OLD)
    );
    assert_eq!(
        tell(&mut machine, 7_000, 1, (9, NEW, FailoverStage::None)),
        uses(NEW)
    );
}

/// Returns until when the report of each sentinel covers replies.
fn each_cover(view: &View) -> Vec<Option<Instant>> {
    view.sentinels.iter().map(|(_, until)| *until).collect()
}

#[test]
fn no_reply_is_covered_during_a_failover() {
    let mut machine = agreed();
    tell(&mut machine, 10, 0, (5, OLD, FailoverStage::Started));

    let view = machine.update_view(at(10));
    assert_eq!(view.covered_until, None);
    assert_eq!(each_cover(&view), [None, Some(at(50)), Some(at(50))]);
    assert!(!view.is_complete);
}

#[test]
fn report_of_a_failed_sentinel_covers_nothing() {
    let mut machine = agreed();
    fail(&mut machine, 0);

    let view = machine.update_view(at(10));
    assert_eq!(each_cover(&view), [None, Some(at(50)), Some(at(50))]);
}

#[test]
fn report_with_another_primary_covers_replies_only_if_its_epoch_is_lower() {
    for (epoch, until) in [(4, Some(at(60))), (5, None)] {
        let mut machine = agreed();
        let verdict = tell(&mut machine, 10, 0, (epoch, NEW, FailoverStage::None));
        assert_eq!(verdict, uses(OLD));

        let view = machine.update_view(at(10));
        assert_eq!(each_cover(&view)[0], until);
        assert_eq!(view.is_complete, until.is_some());
    }
}

#[test]
fn pending_sentinel_is_awaited_and_an_unknown_one_is_missing() {
    for (url, is_pending) in [(&["a:1", "b:1", "c:1"][..], true), (&["a:1", "b:1"], false)] {
        let mut machine = with_url(url);
        tell(&mut machine, 0, 0, (5, OLD, FailoverStage::None));
        tell(&mut machine, 0, 1, (5, OLD, FailoverStage::None));

        let view = machine.update_view(at(0));
        assert_eq!(view.is_complete, is_pending);
        assert_eq!(view.covered_until.is_none(), is_pending);
    }
}

#[test]
fn term_grows_once_with_each_failover_and_each_new_primary() {
    let mut machine = agreed();
    for (said, term) in [
        ((5, OLD, FailoverStage::None), 0),
        ((5, OLD, FailoverStage::Started), 1),
        ((5, OLD, FailoverStage::Started), 1),
        ((5, OLD, FailoverStage::None), 1),
        ((6, NEW, FailoverStage::None), 2),
    ] {
        tell(&mut machine, 10, 0, said);
        assert_eq!(machine.update_view(at(10)).term, term, "{said:?}");
    }
}

#[test]
fn failover_and_back_between_two_reports_begins_one_term() {
    let mut machine = agreed();
    for key in 0..3 {
        let verdict = tell(&mut machine, 10, key, (7, OLD, FailoverStage::None));
        assert_eq!(verdict, uses(OLD));
        assert_eq!(machine.update_view(at(10)).term, 1);
    }
}

#[test]
fn failover_counts_unless_it_replaces_a_former_primary() {
    for (epoch, port, expected) in [
        (4, OLD, SentinelVerdict::Failover),
        (5, NEW, SentinelVerdict::Failover),
        (4, NEW, uses(OLD)),
    ] {
        let mut machine = agreed();
        let verdict = tell(&mut machine, 10, 0, (epoch, port, FailoverStage::Started));
        assert_eq!(verdict, expected, "{epoch}, {port}");
    }
}

#[test]
fn unreachable_primary_counts_as_a_failover_if_half_name_another() {
    let mut machine = agreed();
    machine.on_dialled(at(10), &primary(OLD), false);
    let verdict = tell(&mut machine, 10, 0, (4, NEW, FailoverStage::None));
    assert_eq!(verdict, uses(OLD));

    fail(&mut machine, 1);
    assert_eq!(decide(&mut machine, 10), SentinelVerdict::Failover);
}

#[test]
fn primary_in_use_stays_in_a_tie() {
    let mut machine = agreed();
    fail(&mut machine, 2);
    let verdict = tell(&mut machine, 10, 0, (5, NEW, FailoverStage::None));
    assert_eq!(verdict, uses(OLD));
}

#[test]
fn replicas_are_not_asked_only_if_their_list_is_refused() {
    let mut machine = agreed();
    assert_eq!(machine.update_view(at(0)).replicas, KnownReplicas::Unknown);

    let refused = SentinelReport {
        replicas: Some(Err(Problem::ForbiddenCommand.cause())),
        ..report((5, OLD, FailoverStage::None))
    };
    machine.on_report(at(0), 0, at(0), without_listing(refused));
    assert_eq!(
        machine.update_view(at(0)).replicas,
        KnownReplicas::Forbidden
    );
}

#[test]
fn sentinel_that_is_back_is_asked_for_the_replies_that_wait() {
    let mut machine = reaching_only(ALONE);
    fail(&mut machine, 0);
    machine.cover(at(200), at(200));

    machine.on_opened(0, at(100), Duration::ZERO);
    machine.on_report(at(210), 0, at(100), ALONE.reply());
    assert_eq!(machine.next_query(0, true), Some(at(210)));
}

#[test]
fn sentinel_that_is_back_is_asked_at_once_while_a_later_reply_is_expected() {
    let mut machine = reaching_only(ALONE);
    fail(&mut machine, 0);
    machine.cover(at(110), at(400));
    machine.cover(at(120), at(120));

    // The replies that were read since its query must not wait for the one that is expected last.
    machine.on_opened(0, at(100), Duration::ZERO);
    machine.on_report(at(210), 0, at(100), ALONE.reply());
    assert_eq!(machine.next_query(0, true), Some(at(210)));
}

#[test]
fn first_verdict_waits_for_a_quorum_of_at_least_two_while_a_sentinel_is_pending() {
    for (addresses, quorum, needed) in [(4, 1, 2), (4, 2, 2), (4, 3, 3), (1, 2, 1)] {
        let mut machine = with_url(&["a:1", "b:1", "c:1", "d:1"][..addresses]);
        for key in 0..needed {
            assert_eq!(
                decide(&mut machine, 0),
                SentinelVerdict::Undecided,
                "{quorum}, {key}"
            );

            let report = SentinelReport {
                quorum,
                ..report((5, OLD, FailoverStage::None))
            };
            machine.on_report(at(0), key, at(0), without_listing(report));
        }
        assert_eq!(decide(&mut machine, 0), uses(OLD), "{addresses}, {quorum}");
    }
}

#[test]
fn failover_and_back_is_noticed_after_the_sentinels_were_set_up_again() {
    let mut machine = agreed();
    for key in 0..3 {
        tell(&mut machine, 10, key, (0, OLD, FailoverStage::None));
    }
    assert_eq!(machine.update_view(at(10)).term, 0);

    tell(&mut machine, 20, 0, (2, OLD, FailoverStage::None));
    assert_eq!(machine.update_view(at(20)).term, 1);
}

#[test]
fn replicas_are_being_reconfigured_if_one_sentinel_says_so_of_the_primary_in_use() {
    let mut machine = with_url(&["a:1", "b:1", "c:1"]);
    tell(&mut machine, 0, 0, (6, NEW, FailoverStage::Promoted));
    assert!(!machine.update_view(at(0)).is_reconfiguring);

    tell(&mut machine, 0, 1, (6, NEW, FailoverStage::None));
    assert!(machine.update_view(at(0)).is_reconfiguring);
}

#[test]
fn stale_entry_in_one_list_is_warned_of_unless_another_sentinel_hears_enough_peers() {
    for (heard, warns) in [("a", true), ("ac", false)] {
        let first = Knows {
            heard: "b",
            down: "c",
            ..ALONE
        };
        let second = Knows {
            id: 'b',
            heard,
            ..ALONE
        };

        let mut machine = with_url(&["a:1", "b:1"]);
        first.tell(&mut machine, 0);
        second.tell(&mut machine, 1);
        assert_eq!(machine.stale_entries_warning().is_some(), warns, "{heard}");
    }
}

#[test]
fn only_more_than_half_of_all_sentinels_are_a_majority_against_a_primary() {
    for (sentinels, against, is_majority) in
        [(3, 1, false), (3, 2, true), (4, 2, false), (5, 3, true)]
    {
        let mut machine = with_url(&["a:1", "b:1", "c:1"]);
        for key in 0..against {
            let report = SentinelReport {
                sentinels,
                ..report((5, NEW, FailoverStage::None))
            };
            machine.on_report(at(0), key, at(0), without_listing(report));
        }

        let other = machine.majority_against(&primary(OLD));
        assert_eq!(other.is_some(), is_majority, "{against} of {sentinels}");
    }
}

#[test]
fn outage_of_the_primary_and_all_sentinels_is_no_failover() {
    let mut machine = agreed();
    machine.on_dialled(at(10), &primary(OLD), false);
    for key in 0..3 {
        fail(&mut machine, key);
    }
    assert_eq!(decide(&mut machine, 10), SentinelVerdict::NoSentinel);
}

#[test]
fn sentinel_that_has_never_known_the_primary_does_not_lead_back() {
    let mut machine = with_url(&["a:1", "b:1", "c:1"]);
    tell(&mut machine, 0, 0, (5, OLD, FailoverStage::None));
    tell(&mut machine, 0, 1, (6, NEW, FailoverStage::None));
    fail(&mut machine, 1);

    machine.on_failure(2, Problem::UnknownService.cause());
    assert_eq!(decide(&mut machine, 0), uses(NEW));
}

#[test]
fn next_timeout_is_the_earliest_that_has_yet_to_come() {
    let mut machine = agreed();
    machine.on_dialled(at(10), &primary(OLD), false);

    for (now, next) in [(10, Some(100)), (100, Some(5_010)), (5_010, None)] {
        assert_eq!(machine.next_timeout(at(now)), next.map(at), "{now}");
    }
}

#[test]
fn unseen_replica_must_confirm_again_once_the_primary_has_it_online() {
    let mut reply = Knows {
        heard: "bc",
        silent_replicas: "rs",
        ..ALONE
    }
    .reply();
    if let Some(Ok(replicas)) = &mut reply.report.replicas {
        replicas[1].contact = Contact::Replies;
    }

    let mut machine = with_url(&["a:1"]);
    machine.on_report(at(0), 0, at(0), reply);
    fail(&mut machine, 1);
    fail(&mut machine, 2);
    assert_eq!(needed_replicas(&mut machine), 1);

    fail(&mut machine, 0);
    assert_eq!(needed_replicas(&mut machine), 1);

    machine.on_replica_online("r:1");
    assert_eq!(needed_replicas(&mut machine), 2);
}

#[test]
fn view_has_the_longest_time_since_the_promotion_of_the_primary_in_use() {
    let mut machine = agreed();
    for (key, epoch, port, seconds) in [(0, 5, OLD, 1), (1, 5, OLD, 3), (2, 4, NEW, 9)] {
        let report = SentinelReport {
            promoted_for: Some(Duration::from_secs(seconds)),
            ..report((epoch, port, FailoverStage::None))
        };
        machine.on_report(at(100), key, at(100), without_listing(report));
    }

    let view = machine.update_view(at(600));
    assert_eq!(view.promoted_for, Some(Duration::from_millis(3_500)));
}

#[test]
fn primary_is_expected_to_reply_20_ms_after_the_nearest_sentinel() {
    let mut machine = agreed();
    for (key, round_trip) in [(0, 70), (1, 40), (2, 5_000)] {
        let reply = without_listing(report((5, OLD, FailoverStage::None)));
        machine.on_report(at(round_trip), key, at(0), reply);
    }

    // A round trip counts as a second at most.
    for (nearest, expected) in [(1, 60), (0, 90), (2, 1_020)] {
        let view = machine.update_view(at(5_000));
        assert_eq!(view.reply_time, Duration::from_millis(expected));
        fail(&mut machine, nearest);
    }
}

#[test]
fn time_to_open_a_connection_is_that_of_the_last_one() {
    let mut machine = agreed();
    assert_eq!(machine.open_time(), None);

    for open_time in [30, 10].map(Duration::from_millis) {
        machine.on_opened(0, at(0), open_time);
        assert_eq!(machine.open_time(), Some(open_time));
        assert_eq!(machine.update_view(at(0)).open_time, open_time);
    }
}

#[test]
fn event_makes_a_query_due_at_once() {
    let mut machine = agreed();
    machine.begin_query(at(0), 0);
    assert_eq!(machine.next_query(0, true), Some(at(1_000)));

    machine.on_event(0);
    assert_eq!(machine.next_query(0, true), Some(AT_ONCE));
}

#[test]
fn sentinel_is_asked_more_often_while_it_may_name_another_primary_without_an_event() {
    for (stage, is_usable, is_subscribed, next) in [
        (FailoverStage::None, true, false, 1_000),
        (FailoverStage::None, false, true, 1_000),
        (FailoverStage::None, false, false, 100),
        (FailoverStage::Started, true, true, 100),
    ] {
        let mut machine = agreed();
        tell(&mut machine, 0, 0, (5, OLD, stage));
        machine.on_dialled(at(0), &primary(OLD), is_usable);
        machine.begin_query(at(0), 0);

        let situation = format!("{stage:?}, {is_usable}, {is_subscribed}");
        assert_eq!(
            machine.next_query(0, is_subscribed),
            Some(at(next)),
            "{situation}"
        );

        fail(&mut machine, 0);
        assert_eq!(
            machine.next_query(0, is_subscribed),
            Some(at(1_000)),
            "{situation}"
        );
    }
}

/// Returns the number of sentinels with which the first sentinel need not list its peers.
fn expected_count(machine: &mut SentinelMachine, now: u64) -> Option<usize> {
    match machine.begin_query(at(now), 0).peers {
        PeerQuery::Always => None,
        PeerQuery::UnlessCountIs(count) => Some(count),
    }
}

#[test]
fn peers_are_listed_when_their_number_changes_and_each_second_while_one_has_failed() {
    let mut machine = with_url(&["a:1"]);
    assert_eq!(expected_count(&mut machine, 0), None);

    list(&mut machine, 0, "a", &["b", "c"]);
    assert_eq!(expected_count(&mut machine, 9_000), Some(3));

    fail(&mut machine, 1);
    assert_eq!(expected_count(&mut machine, 999), Some(3));
    assert_eq!(expected_count(&mut machine, 1_000), None);
}

#[test]
fn replicas_are_listed_at_first_and_not_again_after_a_refusal() {
    let mut machine = agreed();
    assert!(machine.begin_query(at(0), 0).has_replicas);

    let refused = SentinelReport {
        replicas: Some(Err(Problem::ForbiddenCommand.cause())),
        ..report((5, OLD, FailoverStage::None))
    };
    machine.on_report(at(0), 0, at(0), without_listing(refused));
    assert!(!machine.begin_query(at(60_000), 0).has_replicas);
}

/// The state of the last of three sentinels. The other two reply at once.
#[derive(Clone, Copy, Debug)]
enum Third {
    RepliesAfter(u64),
    Pending,
    Failed,
}

fn healthy_replica() -> ListedReplica {
    ListedReplica {
        name: "r:1".into(),
        run_id: Some("r".into()),
        priority: 100,
        contact: Contact::Replies,
        link: Link::Unknown,
        is_heard_with_primary: true,
    }
}

/// Returns a reply that lists this replica, and a healthy one.
fn reply_with(replica: ListedReplica) -> SentinelReply {
    let other = ListedReplica {
        name: "other:1".into(),
        run_id: Some("other".into()),
        ..healthy_replica()
    };
    without_listing(SentinelReport {
        replicas: Some(Ok(vec![replica, other])),
        ..report((5, OLD, FailoverStage::None))
    })
}

/// Returns a machine whose sentinels were asked at 0 ms, and list this replica.
fn listing_replica(replica: &ListedReplica, third: Third) -> SentinelMachine {
    let reply = reply_with(replica.clone());

    let mut machine = with_url(&["a:1", "b:1", "c:1"]);
    machine.on_report(at(0), 0, at(0), reply.clone());
    machine.on_report(at(0), 1, at(0), reply.clone());
    match third {
        Third::RepliesAfter(millis) => machine.on_report(at(millis), 2, at(0), reply),
        Third::Pending => {}
        Third::Failed => fail(&mut machine, 2),
    }

    machine.update_view(at(100));
    machine
}

#[test]
fn replicas_are_listed_more_often_while_a_sentinel_is_late_or_a_replica_is_unfit() {
    let healthy = healthy_replica();
    let lost = ListedReplica {
        contact: Contact::Lost,
        ..healthy_replica()
    };
    let never_promoted = ListedReplica {
        priority: 0,
        ..healthy_replica()
    };

    for (replica, third, max_age) in [
        (&healthy, Third::RepliesAfter(20), 10_000),
        (&healthy, Third::RepliesAfter(21), 1_000),
        (&healthy, Third::Pending, 1_000),
        (&healthy, Third::Failed, 1_000),
        (&lost, Third::RepliesAfter(0), 1_000),
        (&never_promoted, Third::RepliesAfter(0), 1_000),
        (&lost, Third::Failed, 0),
    ] {
        let mut machine = listing_replica(replica, third);
        for age in [0, 999, 1_000, 9_999, 10_000] {
            let is_listed = machine.begin_query(at(age), 0).has_replicas;
            assert_eq!(is_listed, age >= max_age, "{age}, {third:?}, {replica:?}");
        }
    }
}

#[test]
fn sentinel_that_alone_sees_a_replica_fail_lists_it_each_second() {
    for (contact, link) in [
        (Contact::Lost, Link::Unknown),
        (Contact::Replies, Link::FirstSync),
    ] {
        let mut machine = listing_replica(&healthy_replica(), Third::RepliesAfter(0));
        let replica = ListedReplica {
            contact,
            link,
            ..healthy_replica()
        };
        machine.on_report(at(0), 0, at(0), reply_with(replica));

        let view = machine.update_view(at(100));
        assert!(!view.candidates().unwrap().leaves_out_any());

        let is_listed = [0, 1].map(|key| machine.begin_query(at(1_000), key).has_replicas);
        assert_eq!(is_listed, [true, false], "{contact:?}");
    }
}
