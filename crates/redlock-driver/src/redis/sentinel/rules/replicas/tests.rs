//! Each test judges the replica `r:1`. The sentinels also list `other:1`, which is in sync.

use std::time::Duration;

use self::Needed::{Always, ForGrants, Never};
use super::*;

/// For which writes `r:1` must confirm.
#[derive(Debug, PartialEq)]
enum Needed {
    Always,
    ForGrants,
    Never,
}

/// Three sentinels with the quorum 2, unless a test changes that.
struct Deployment {
    rule: ReplicaRule,
    sentinels: usize,
    heard_peers: usize,
    has_each_list: bool,
    is_reconfiguring: bool,
    other: Option<ListedReplica>,
    /// The last list of a sentinel that has failed.
    outdated: Vec<ListedReplica>,
}

impl Deployment {
    fn new() -> Self {
        Self {
            rule: ReplicaRule::default(),
            sentinels: 3,
            heard_peers: 0,
            has_each_list: true,
            is_reconfiguring: false,
            other: Some(in_sync("other:1")),
            outdated: vec![in_sync("r:1")],
        }
    }

    /// Lets one sentinel reply for each word. They were asked at 1 s, 2 s, and so on.
    fn update(&mut self, states: &str) -> Candidates {
        let list = |state| Vec::from_iter(entry(state).into_iter().chain(self.other.clone()));
        let lists: Vec<_> = states.split_whitespace().map(list).collect();
        let outdated = [&self.outdated[..], self.other.as_slice()].concat();

        let asked = |seconds: u64, replicas| SentinelList {
            asked_at: at(1_000 * seconds),
            replicas,
            heard_peers: self.heard_peers,
        };
        let current = Vec::from_iter((1..).zip(&lists).map(|(at, it)| asked(at, it)));
        let mut all = current.clone();
        all.push(asked(0, &outdated));

        self.rule.update(&Reports {
            primary: "primary:1".into(),
            is_reconfiguring: self.is_reconfiguring,
            current,
            all,
            has_each_list: self.has_each_list,
            electorate: Electorate {
                longest_list: self.sentinels,
                shortest_list: self.sentinels,
                present: self.sentinels,
                min_quorum: 2,
                max_quorum: 2,
            },
        })
    }

    fn judge(&mut self, states: &str) -> Needed {
        let candidates = self.update(states);
        let is_out = |kind| candidates.leaves_out(Write::covered_by_reports(kind), &"r:1".into());

        match (is_out(WriteKind::Grant), is_out(WriteKind::NonGrant)) {
            (false, false) => Always,
            (false, true) => ForGrants,
            (true, true) => Never,
            (true, false) => panic!("a renewal needs more than a grant"),
        }
    }
}

fn at(millis: u64) -> Instant {
    Instant::from_epoch(Duration::from_millis(millis))
}

fn in_sync(name: &str) -> ListedReplica {
    ListedReplica {
        name: name.into(),
        run_id: Some(format!("id of {name}").into()),
        priority: 100,
        contact: Contact::Replies,
        link: following("primary:1", false),
        is_heard_with_primary: true,
    }
}

fn following(upstream: &str, is_first_info: bool) -> Link {
    Link::Up {
        upstream: upstream.into(),
        is_first_info,
    }
}

fn down_to(upstream: &str) -> Link {
    Link::Down {
        upstream: Some(upstream.into()),
    }
}

/// Returns the entry of `r:1` in the list of one sentinel.
fn entry(state: &str) -> Option<ListedReplica> {
    let mut replica = in_sync("r:1");
    match state {
        "ok" => {}
        "unlisted" => return None,
        "no_id" => replica.run_id = None,
        "lost" => replica.contact = Contact::Lost,
        "silent" => replica.contact = Contact::Silent,
        "priority_0" => replica.priority = 0,
        "unannounced" => replica.link = Link::Unknown,
        "link_down" => replica.link = Link::Down { upstream: None },
        "lost_primary" => replica.link = down_to("primary:1"),
        "lost_other" => replica.link = down_to("other:1"),
        "unreached" => {
            replica.run_id = None;
            replica.contact = Contact::Silent;
        }
        "first_sync" => replica.link = Link::FirstSync,
        "unlinked" => replica.link = Link::DownTooLong,
        "follows_alias" => replica.link = following("alias:1", false),
        "follows_other" => replica.link = following("other:1", false),
        "follows_other_at_first" => replica.link = following("other:1", true),
        _ => panic!("unknown state {state}"),
    }
    Some(replica)
}

#[test]
fn sentinel_rules_out_a_replica_that_it_would_not_promote_or_that_is_not_in_sync() {
    for (state, needed) in [
        ("ok", Always),
        ("unannounced", Always),
        ("follows_alias", Always),
        ("link_down", ForGrants),
        ("lost_primary", ForGrants),
        ("lost_other", Never),
        ("follows_other_at_first", ForGrants),
        ("follows_other", Never),
        ("first_sync", Never),
        ("unlinked", Never),
        ("priority_0", Never),
        ("lost", Never),
        ("silent", Never),
        ("unlisted", Never),
    ] {
        let judged = Deployment::new().judge(&format!("{state} {state}"));
        assert_eq!(judged, needed, "{state}");
    }
}

#[test]
fn primary_has_no_alias_while_its_replicas_are_reconfigured() {
    let mut deployment = Deployment::new();
    deployment.is_reconfiguring = true;
    assert_eq!(deployment.judge("ok ok"), Always);
    assert_eq!(deployment.judge("follows_alias follows_alias"), Never);
}

#[test]
fn replica_is_left_out_if_the_other_sentinels_cannot_elect_a_leader() {
    for (situation, sentinels, heard_peers, states, needed) in [
        ("a majority against one", 3, 2, "silent ok silent", Never),
        ("a cut-off zone", 3, 0, "silent", Always),
        ("a cut-off zone of two", 5, 1, "silent silent", Always),
        ("one below its quorum", 1, 0, "silent", Never),
        ("one that has started in a zone", 1, 0, "unreached", Always),
        ("one that does not list it", 1, 0, "unlisted", Never),
        ("one of two, after a restart", 2, 0, "unreached", Never),
        ("one of two hosts", 2, 0, "silent", Never),
        ("half, with a stale entry", 4, 1, "silent silent", Never),
        ("half against one", 4, 2, "silent silent ok", Always),
        ("one that hears a peer", 3, 1, "silent", Never),
        ("the same in a resync", 3, 1, "link_down", ForGrants),
        ("a peer that disagrees", 3, 2, "silent ok", Always),
        ("a partition that has just begun", 3, 2, "lost", Always),
        ("no sentinel", 3, 2, "", Always),
    ] {
        let mut deployment = Deployment::new();
        deployment.sentinels = sentinels;
        deployment.heard_peers = heard_peers;
        assert_eq!(deployment.judge(states), needed, "{situation}");
    }
}

#[test]
fn only_a_majority_counts_while_a_list_is_awaited() {
    let mut deployment = Deployment::new();
    deployment.sentinels = 4;
    deployment.heard_peers = 3;
    deployment.has_each_list = false;
    assert_eq!(deployment.judge("silent silent"), Always);
    assert_eq!(deployment.judge("silent silent silent"), Never);
}

#[test]
fn result_is_as_old_as_the_oldest_report_that_it_needs() {
    for (sentinels, states, until) in [
        (3, "silent silent silent", 2_050),
        (3, "silent ok silent", 1_050),
        (5, "silent silent", 2_050),
        (1, "unreached silent", 2_050),
        (1, "unreached unreached", 1_050),
    ] {
        let mut deployment = Deployment::new();
        deployment.sentinels = sentinels;
        deployment.heard_peers = 2;
        let candidates = deployment.update(states);

        let needed = [until, until + 1].map(|read_at| {
            candidates.needed(Write {
                kind: WriteKind::Grant,
                reply_read_at: at(read_at),
            })
        });
        assert_eq!(needed, [1, 2], "{states}");
    }
}

#[test]
fn replica_stays_out_until_a_sentinel_sees_it_again() {
    for (history, needed) in [
        ("silent silent", Never),
        ("silent silent, lost", Never),
        ("silent silent, ok", Always),
        ("silent silent ok", Always),
        ("silent", Always),
        ("lost lost", Always),
        ("link_down link_down", Always),
    ] {
        let mut deployment = Deployment::new();
        for states in history.split(',') {
            deployment.update(states);
        }
        assert_eq!(deployment.judge(""), needed, "{history}");
    }
}

#[test]
fn replica_stays_out_until_the_primary_sees_it_again() {
    let mut deployment = Deployment::new();
    deployment.update("silent silent");

    deployment.rule.on_online("other:1");
    assert!(deployment.update("").is_unseen(&"r:1".into()));

    deployment.rule.on_online("r:1");
    assert_eq!(deployment.judge(""), Always);
}

#[test]
fn replica_with_two_names_is_seen_again_under_either() {
    for name in ["r:1", "alias:1"] {
        let mut deployment = Deployment::new();
        deployment.outdated.push(ListedReplica {
            name: "alias:1".into(),
            ..in_sync("r:1")
        });
        deployment.update("silent silent");
        assert_eq!(deployment.judge(""), Never);

        deployment.rule.on_online(name);
        assert_eq!(deployment.judge(""), Always, "{name}");
    }
}

#[test]
fn renewal_needs_no_further_report_of_an_unseen_replica() {
    let candidates = Deployment::new().update("silent silent");
    let needed = [WriteKind::NonGrant, WriteKind::Grant].map(|kind| {
        candidates.needed(Write {
            kind,
            reply_read_at: at(9_000),
        })
    });
    assert_eq!(needed, [1, 2]);
}

#[test]
fn only_replica_does_not_stay_out_without_enough_sentinels() {
    let mut deployment = Deployment::new();
    deployment.other = None;
    assert_eq!(deployment.judge("silent silent"), Never);
    assert_eq!(deployment.judge("silent"), Always);
}

#[test]
fn replica_that_no_sentinel_lists_is_forgotten() {
    let mut deployment = Deployment::new();
    deployment.outdated.clear();
    deployment.update("silent silent");
    deployment.update("unlisted unlisted");
    assert_eq!(deployment.judge("silent"), Always);
}

#[test]
fn names_with_one_run_id_are_one_replica() {
    let mut deployment = Deployment::new();
    deployment.outdated[0].run_id = Some("before a restart".into());
    deployment.other = Some(ListedReplica {
        name: "alias:1".into(),
        ..in_sync("r:1")
    });

    let grant = Write::covered_by_reports(WriteKind::Grant);
    for (states, needed) in [("", 2), ("no_id ok", 1), ("ok no_id", 1)] {
        assert_eq!(deployment.update(states).needed(grant), needed, "{states}");
    }
    assert_eq!(deployment.judge("silent silent"), Always);
}

#[test]
fn address_that_may_be_a_replica_with_priority_0_confirms_for_no_other() {
    let grant = Write::covered_by_reports(WriteKind::Grant);
    let aliases = ["127.0.0.2:1", "127.0.0.3:1"].map(Arc::<str>::from);
    let by_name = ["other:1".into(), Arc::clone(&aliases[0])];

    for (contact, link, is_one_enough) in [
        (Contact::Replies, following("primary:1", false), false),
        (Contact::Silent, following("primary:1", false), true),
        (Contact::Replies, down_to("primary:1"), true),
    ] {
        let mut deployment = Deployment::new();
        deployment.other = Some(ListedReplica {
            priority: 0,
            contact,
            link,
            ..in_sync("other:1")
        });
        let candidates = deployment.update("ok ok");

        assert_eq!(
            candidates.have_confirmed(grant, &aliases[..1]),
            is_one_enough
        );
        assert!(candidates.have_confirmed(grant, &aliases));
        assert!(candidates.have_confirmed(grant, &by_name));
        assert!(candidates.have_confirmed(grant, &["r:1".into()]));
    }
}
