//! The primary has written up to the offset 100, unless a test says otherwise.

use std::assert_matches;

use redlock_core::ServerError;

use super::*;
use crate::redis::codec::ServerState;
use crate::redis::rules::pipeline::{ClusterContact, PromotionOrder};
use crate::redis::rules::testing::at;

const TIME_LEFT: Duration = Duration::from_millis(500);

/// A watch with the number of its last batch.
struct Connection {
    watch: ReplicaWatch,
    batch: u64,
}

/// Sentinels that would promote `first:1`, then `second:1`, and no other replica.
struct Priorities;

impl PromotionOrder for Priorities {
    fn rank(&self, address: &Arc<str>) -> Option<u32> {
        let mut order = ["first:1", "second:1"].into_iter().zip(1..);
        order.find_map(|(name, rank)| (name == &**address).then_some(rank))
    }

    fn are_all_first(&self) -> bool {
        false
    }

    fn hears_with_primary(&self, address: &Arc<str>) -> bool {
        &**address == "first:1"
    }
}

/// Makes a list from the address, the offset and the seconds of silence of each replica.
fn list(replicas: &[(&str, u64, u64)]) -> Replication {
    let replica = |&(address, offset, silence): &(&str, u64, u64)| OnlineReplica {
        is_outsider: address.ends_with(":0"),
        address: address.into(),
        offset,
        silence: Some(Duration::from_secs(silence)),
    };
    Replication {
        id: Some("stream".into()),
        is_primary: true,
        offset: Some(100),
        online: replicas.iter().map(replica).collect(),
        ..Replication::default()
    }
}

impl Connection {
    /// Makes a connection whose dial has got this list.
    fn new(list: Replication, supervisor: Supervisor<'_>) -> Self {
        let mut watch = ReplicaWatch::new(Topics::REPLICATION);
        let reply = QueryReply::of_dial(ServerState {
            replication: Some(list),
            ..ServerState::default()
        });
        watch.on_reply(at(0), (0, Duration::ZERO), &reply, supervisor);
        Self { watch, batch: 0 }
    }

    fn query(&self) -> Query {
        let mut query = Query::default();
        self.watch.ask_behind_writes(TIME_LEFT, true, &mut query);
        query
    }

    /// Writes a batch, whose query gets those of these replies that it asks for.
    fn write(
        &mut self,
        millis: u64,
        wait: Reply,
        list: Replication,
        supervisor: Supervisor<'_>,
    ) -> Findings {
        let mut reply = QueryReply::missing(self.query());
        if reply.asked.wait().is_some() {
            reply.set_wait(Some(wait));
        }
        // Without a question of its own, the list is that of a periodic query.
        if reply.asked.asks(Topics::REPLICAS) || reply.asked.is_empty() {
            reply.server.replication = Some(list);
        }

        self.batch += 1;
        let findings =
            self.watch
                .on_reply(at(millis), (self.batch, Duration::ZERO), &reply, supervisor);
        if !self.counts() {
            self.watch.on_unacknowledged(at(millis), None);
        }
        findings
    }

    /// Returns whether the last batch counts.
    fn counts(&self) -> bool {
        !self.watch.is_unacknowledged(self.batch)
    }
}

const PLAIN: Supervisor<'static> = Supervisor::Unknown;
const SENTINELS: Supervisor<'static> = Supervisor::Sentinels(&Priorities);

#[test]
fn server_without_a_replica_is_asked_nothing() {
    for replicas in [&[][..], &[("backup:0", 0, 0)]] {
        let connection = Connection::new(list(replicas), PLAIN);
        assert_eq!(connection.query(), Query::default());
    }
}

#[test]
fn one_wait_confirms_a_batch_while_a_replica_is_prompt() {
    let replicas = || list(&[("a:1", 90, 0), ("b:1", 0, 30)]);
    let mut connection = Connection::new(replicas(), PLAIN);

    let query = connection.query();
    assert_eq!(query.wait().map(|wait| wait.replicas), Some(1));
    assert!(!query.asks(Topics::REPLICAS));

    connection.write(0, Reply::Int(1), replicas(), PLAIN);
    assert!(connection.counts());
    connection.write(0, Reply::Int(0), replicas(), PLAIN);
    assert!(!connection.counts());
}

#[test]
fn late_replica_blocks_no_batch_with_requests() {
    let replicas = || list(&[("a:1", 90, 0)]);
    let mut connection = Connection::new(replicas(), PLAIN);
    connection.write(0, Reply::Int(0), replicas(), PLAIN);

    assert_eq!(connection.query().wait(), None);
    let findings = connection.write(0, Reply::Int(0), replicas(), PLAIN);
    assert_eq!(findings.offsets, Some((100, 90)));
}

#[test]
fn silent_replica_is_ruled_out_after_seven_seconds_until_it_has_caught_up() {
    let mut connection = Connection::new(list(&[("a:1", 90, 0)]), PLAIN);
    let mut write = |millis, offset| {
        let findings = connection.write(millis, Reply::Int(0), list(&[("a:1", offset, 0)]), PLAIN);
        (connection.counts(), findings.event)
    };

    assert_eq!(write(0, 90), (false, None));
    assert_eq!(write(6_999, 90), (false, None));
    let ruled_out = ReplicaEvent::RuledOut(vec!["a:1".into()]);
    assert_eq!(write(7_000, 90), (true, Some(ruled_out)));
    assert_eq!(write(20_000, 99), (true, None));

    assert_eq!(write(21_000, 100).1, Some(ReplicaEvent::Back));
    assert!(connection.watch.is_confirming());
}

#[test]
fn new_client_does_not_wait_for_a_replica_that_the_primary_has_long_missed() {
    for (silence, is_confirming) in [(7, true), (8, false)] {
        let connection = Connection::new(list(&[("a:1", 90, silence)]), PLAIN);
        assert_eq!(connection.watch.is_confirming(), is_confirming, "{silence}");
    }
}

/// Returns a cluster whose majority, and so many replicas, the client has reached at this time.
fn cluster(millis: u64, replicas: Option<usize>) -> Supervisor<'static> {
    Supervisor::Cluster(Some(ClusterContact {
        asked_at: at(millis),
        replicas,
    }))
}

const CUT_OFF: Supervisor<'static> = Supervisor::Cluster(None);

#[test]
fn replica_that_loads_is_ruled_out_once_it_could_have_joined_in_each_deployment() {
    for supervisor in [PLAIN, SENTINELS, CUT_OFF] {
        let loading = || list(&[("first:1", 0, 0)]);
        let mut connection = Connection::new(loading(), supervisor);

        connection.write(10_000, Reply::Int(0), loading(), supervisor);
        assert!(!connection.counts());
        connection.write(11_100, Reply::Int(0), loading(), supervisor);
        assert!(!connection.counts());
        connection.write(11_200, Reply::Int(0), loading(), supervisor);
        assert!(connection.counts());
    }
}

#[test]
fn replica_that_loads_comes_behind_one_that_is_in_sync() {
    let replicas = || list(&[("second:1", 90, 0), ("first:1", 0, 0)]);
    let mut connection = Connection::new(replicas(), SENTINELS);

    connection.write(0, Reply::Int(1), replicas(), SENTINELS);
    assert!(connection.counts());
}

#[test]
fn silent_replica_of_a_new_primary_is_not_taken_to_load() {
    let empty = Replication {
        offset: Some(0),
        ..list(&[("a:1", 0, 0)])
    };
    let mut connection = Connection::new(empty, PLAIN);

    for seconds in 0..=8 {
        let silent = list(&[("a:1", 0, seconds)]);
        connection.write(10_000 + seconds * 1_000, Reply::Int(0), silent, PLAIN);
        assert_eq!(connection.counts(), seconds == 8, "{seconds}");
    }
}

#[test]
fn replica_that_answers_is_ruled_out_after_seven_seconds_in_each_deployment() {
    for supervisor in [PLAIN, SENTINELS, CUT_OFF] {
        let lagging = || list(&[("first:1", 90, 0)]);
        let mut connection = Connection::new(lagging(), supervisor);

        for (millis, counts) in [(10_000, false), (16_999, false), (17_000, true)] {
            connection.write(millis, Reply::Int(0), lagging(), supervisor);
            assert_eq!(connection.counts(), counts, "{millis}");
        }
    }
}

#[test]
fn write_whose_caller_has_gone_does_not_shorten_the_wait_of_a_later_one() {
    // The primary writes 100 bytes a second, and the replica stays 3 s behind.
    let lagging = |second: u64| Replication {
        offset: Some(100 * second),
        ..list(&[("a:1", 100 * (second - 3), 0)])
    };
    let mut connection = Connection::new(lagging(9), PLAIN);
    connection.write(10_000, Reply::Int(0), lagging(10), PLAIN);

    for second in 11..=18 {
        let mut reply = QueryReply::missing(Query::default());
        reply.server.replication = Some(lagging(second));
        let batch = (connection.batch, Duration::ZERO);
        connection
            .watch
            .on_reply(at(second * 1_000), batch, &reply, PLAIN);
    }
    assert!(connection.watch.is_confirming());
}

#[test]
fn primary_that_may_be_cut_off_releases_no_write() {
    for supervisor in [SENTINELS, CUT_OFF] {
        let mut connection = Connection::new(list(&[("first:1", 90, 0)]), supervisor);

        for seconds in 0..50 {
            let silent = list(&[("first:1", 90, seconds)]);
            connection.write(10_000 + seconds * 1_000, Reply::Int(0), silent, supervisor);
            assert!(!connection.counts(), "{seconds}");
        }
    }
}

#[test]
fn all_replicas_of_a_shard_confirm_unless_the_client_finds_one_down() {
    let mut connection = Connection::new(list(&[("a:1", 90, 0), ("b:1", 90, 0)]), CUT_OFF);
    assert_eq!(connection.query().wait().map(|wait| wait.replicas), Some(2));

    let mut write = |millis, supervisor| {
        let replicas = list(&[("a:1", 100, 0), ("b:1", 90, 2)]);
        let findings = connection.write(millis, Reply::Int(1), replicas, supervisor);
        (connection.counts(), findings.contact_query)
    };
    let query = Some(ContactQuery::PrimariesAndReplicas);

    assert_eq!(write(10_000, CUT_OFF), (false, None));
    assert_eq!(write(11_000, CUT_OFF), (false, query));
    // The result is from before the write, or the silent replica has replied to the client.
    assert_eq!(write(11_100, cluster(9_000, Some(1))), (false, query));
    assert_eq!(write(11_200, cluster(11_000, Some(2))), (false, query));

    assert_eq!(write(12_000, cluster(11_000, Some(1))), (true, None));
}

#[test]
fn acknowledgement_that_was_under_way_at_a_partition_rules_out_no_replica() {
    let mut connection = Connection::new(list(&[("a:1", 80, 0), ("b:1", 80, 0)]), CUT_OFF);

    // The far replica is last heard 0.6 s after the first write.
    for (millis, offset, silence) in [(0, 80, 0), (500, 85, 0), (600, 90, 0), (1_100, 90, 1)] {
        let replicas = list(&[("a:1", 100, 0), ("b:1", offset, silence)]);
        connection.write(10_000 + millis, Reply::Int(1), replicas, CUT_OFF);
        assert!(!connection.counts(), "{millis}");
    }
}

#[test]
fn new_client_of_a_shard_awaits_the_replicas_that_only_the_cluster_lists() {
    let counted = Replication::counted(1, ListSource::PartlyCounted);
    for mut shown in [counted, list(&[("a:1", 90, 0)])] {
        shown.in_cluster = 2;
        let connection = Connection::new(shown, CUT_OFF);

        let query = connection.watch.query_for_unacknowledged(true).unwrap();
        assert_eq!(query.wait().map(|wait| wait.replicas), Some(2));
    }
}

#[test]
fn replica_without_an_offset_is_ruled_out_only_if_sentinels_hear_it_and_the_primary() {
    for (address, is_ruled_out) in [("first:1", true), ("second:1", false)] {
        let no_offsets = || Replication {
            offset: None,
            online: vec![OnlineReplica {
                is_outsider: false,
                address: address.into(),
                offset: 0,
                silence: None,
            }],
            ..list(&[])
        };
        let mut connection = Connection::new(no_offsets(), SENTINELS);

        for millis in [10_000, 16_999] {
            connection.write(millis, Reply::Int(0), no_offsets(), SENTINELS);
            assert!(!connection.counts(), "{address}, {millis}");
        }
        connection.write(17_000, Reply::Int(0), no_offsets(), SENTINELS);
        assert_eq!(connection.counts(), is_ruled_out, "{address}");
    }
}

#[test]
fn replica_that_a_shard_has_dropped_is_awaited_until_the_client_finds_it_down() {
    for (silence, replicas_reached) in [(0, None), (5, Some(0))] {
        let mut connection = Connection::new(list(&[("a:1", 90, silence)]), CUT_OFF);

        for millis in [10_000, 11_000, 30_000] {
            connection.write(millis, Reply::Int(0), list(&[]), CUT_OFF);
            assert!(!connection.counts(), "{silence}, {millis}");
        }

        let majority = cluster(30_000, replicas_reached);
        connection.write(31_000, Reply::Int(0), list(&[]), majority);
        assert!(connection.counts(), "{silence}");
    }
}

#[test]
fn shard_that_executes_writes_for_a_minute_is_not_cut_off() {
    let mut connection = Connection::new(list(&[("a:1", 90, 5)]), CUT_OFF);
    let mut write = |millis| {
        connection.write(millis, Reply::Int(0), list(&[]), CUT_OFF);
        connection.counts()
    };

    assert_eq!(
        [10_000, 69_000, 70_000, 70_100].map(&mut write),
        [false, false, false, true]
    );
}

#[test]
fn replica_without_an_offset_confirms_by_the_count_of_wait() {
    let counted = || Replication::counted(1, ListSource::Counted);
    let mut connection = Connection::new(counted(), PLAIN);
    let mut wait = |millis, count| {
        connection.batch += 1;
        let mut reply = QueryReply::missing(Query::default());
        reply.set_wait(Some(Reply::Int(count)));

        let batch = (connection.batch, Duration::ZERO);
        let findings = connection.watch.on_reply(at(millis), batch, &reply, PLAIN);
        connection.watch.on_unacknowledged(at(millis), None);
        (connection.counts(), findings.event)
    };

    assert!(wait(0, 1).0);
    assert!(!wait(6_999, 0).0);
    assert_matches!(wait(7_000, 0), (true, Some(ReplicaEvent::RuledOut(_))));
    assert_eq!(wait(15_000, 1), (true, Some(ReplicaEvent::Back)));
    assert!(connection.watch.is_confirming());
}

#[test]
fn only_the_replica_that_sentinels_promote_first_confirms() {
    let first_is_last = || list(&[("never:1", 99, 0), ("second:1", 99, 0), ("first:1", 90, 0)]);
    let mut connection = Connection::new(first_is_last(), SENTINELS);

    connection.write(0, Reply::Int(2), first_is_last(), SENTINELS);
    assert!(!connection.counts());
    assert_eq!(connection.query().wait().map(|wait| wait.replicas), Some(3));

    connection.write(0, Reply::Int(3), first_is_last(), SENTINELS);
    assert!(connection.counts());

    // The first is gone, so the second takes its place.
    let without_first = list(&[("second:1", 99, 0), ("never:1", 90, 0)]);
    connection.write(0, Reply::Int(1), without_first, SENTINELS);
    assert!(connection.counts());
    assert_eq!(connection.query().wait().map(|wait| wait.replicas), Some(1));
}

#[test]
fn replica_that_sentinels_leave_out_is_reported_only_if_it_does_not_work() {
    for (silence, is_reported) in [(1, false), (6, true)] {
        let mut reply = QueryReply::missing(Query::default());
        reply.server.replication = Some(list(&[("other:1", 90, silence)]));

        let mut watch = ReplicaWatch::new(Topics::REPLICATION);
        let findings = watch.on_reply(at(10_000), (0, Duration::ZERO), &reply, SENTINELS);
        assert_eq!(findings.event.is_some(), is_reported, "{silence}");
    }
}

#[test]
fn refused_wait_lets_writes_count_and_a_demotion_fails_them() {
    let replicas = || list(&[("a:1", 90, 0)]);
    for (code, message, counts) in [
        (
            "NOPERM",
            "this user has no permissions to run the 'wait' command",
            true,
        ),
        ("ERR", "unknown command 'wait'", true),
        ("ERR", "WAIT cannot be used with replica instances", false),
        ("UNBLOCKED", "force unblock from blocking operation", false),
    ] {
        let mut connection = Connection::new(replicas(), PLAIN);
        let error = Reply::Error(ServerError::new(code, message));
        let findings = connection.write(0, error, replicas(), PLAIN);

        assert_eq!(connection.counts(), counts, "{message}");
        assert_eq!(findings.event.is_some(), counts, "{message}");
        assert_eq!(findings.failure.is_none(), counts, "{message}");
    }
}
