//! Reads what a sentinel says about its primary, replicas and peers. Does no I/O.

use std::collections::BTreeMap;
use std::num::NonZeroU16;
use std::sync::Arc;
use std::time::Duration;

use redis::{FromRedisValue, ParsingError, Value};

use super::rules::replicas::{Contact, Link, ListedReplica};
use super::rules::{FailoverStage, Monitoring, Peer};
use crate::redis::codec::{InfoFields, address_name};

/// The reply to `SENTINEL MASTER`, or one entry of `SENTINEL REPLICAS` or `SENTINEL SENTINELS`.
pub(super) struct InstanceFields(BTreeMap<String, String>);

/// A server's last reply to `INFO`, from `SENTINEL INFO-CACHE`.
pub(super) struct CachedInfo {
    age: Duration,
    text: String,
}

impl InstanceFields {
    pub(super) fn address(&self) -> Option<(String, u16)> {
        let host = self.0.get("ip")?.clone();
        let port = self.text("port").parse().ok()?;
        Some((host, port))
    }

    /// Returns a field that is a number, and not negative.
    pub(super) fn number(&self, field: &str) -> Option<u64> {
        self.text(field).parse().ok()
    }

    /// Returns a field that counts servers, or zero.
    pub(super) fn count(&self, field: &str) -> usize {
        self.text(field).parse().unwrap_or(0)
    }

    /// Returns a field that is in milliseconds, or zero.
    pub(super) fn duration(&self, field: &str) -> Duration {
        Duration::from_millis(self.number(field).unwrap_or(0))
    }

    /// Returns how far the failover of this primary is, if the sentinel leads one.
    pub(super) fn failover_stage(&self) -> FailoverStage {
        if !self.has_flag("failover_in_progress") {
            return FailoverStage::None;
        }
        match self.text("failover-state") {
            "wait_start" => FailoverStage::None,
            "reconf_slaves" | "update_config" => FailoverStage::Promoted,
            _ => FailoverStage::Started,
        }
    }

    /// Reads the reply to `SENTINEL MASTER` for a survey.
    pub(super) fn to_monitoring(&self) -> Option<Monitoring> {
        let (host, port) = self.address()?;
        Some(Monitoring {
            primary: address_name(&host, port),
            run_id: self.run_id().map(Arc::from),
            epoch: self.number("config-epoch").unwrap_or(0),
            stage: self.failover_stage(),
            peers: self.count("num-other-sentinels"),
            quorum: self.count("quorum"),
            age: self.duration("role-reported-time"),
        })
    }

    /// Reads an entry of `SENTINEL SENTINELS`.
    pub(super) fn to_peer(&self) -> Option<Peer> {
        let (host, port) = self.address()?;
        Some(Peer {
            id: self.0.get("runid")?.as_str().into(),
            host: host.into(),
            port,
            is_down: self.has_flag("s_down"),
            silence: self.time_since_pong(),
        })
    }

    /// Returns how long ago it has replied to a `PING`, if ever.
    fn time_since_pong(&self) -> Option<Duration> {
        let since_pong = Duration::from_millis(self.number("last-ok-ping-reply")?);
        let since_ping = self.duration("last-ping-sent");

        // A new entry begins with both times set to its creation (`createInstanceLink`). A reply
        // clears the time of the `PING`, and the next one follows in a later run of the timer.
        let has_replied = since_ping.is_zero() || since_pong >= since_ping + TIMER_INTERVAL;
        has_replied.then_some(since_pong)
    }

    /// Returns whether it has replied to one of the last `PING`s, which come each second.
    fn is_just_heard(&self) -> bool {
        let silence = self.time_since_pong();
        silence.is_some_and(|it| it <= Duration::from_secs(3))
    }

    /// Ignores the flag `disconnected`, because a replica has that right after its promotion.
    fn contact(&self) -> Contact {
        if self.duration("last-ok-ping-reply") > MAX_SILENCE {
            Contact::Silent
        } else if self.has_flag("s_down") || self.run_id().is_none() {
            Contact::Lost
        } else {
            Contact::Replies
        }
    }

    /// Returns the state of this replica's link to the server that it follows.
    fn link(&self, primary: &Self) -> Link {
        // If the sentinel had known the replica in this role for less than one interval when it got
        // the last `INFO`, that was the first. After a failover, it may still name the old primary.
        let info_age = self.duration("info-refresh");
        let known_at_info = self.duration("role-reported-time").saturating_sub(info_age);
        let is_first_info = known_at_info < INFO_INTERVAL;

        if self.text("master-link-status") == "ok" {
            return match self.upstream() {
                Some(upstream) => Link::Up {
                    upstream,
                    is_first_info,
                },
                None => Link::Unknown,
            };
        }

        // A sentinel promotes no replica whose link has been down for longer than this.
        let max_down_time =
            primary.duration("s-down-time") + 10 * primary.duration("down-after-milliseconds");
        // A replica reports a negative time until its first sync.
        let has_never_had_link = self.text("master-link-down-time").starts_with('-');

        if self.duration("master-link-down-time") > max_down_time {
            Link::DownTooLong
        } else if has_never_had_link && info_age <= MAX_FIRST_SYNC_INFO_AGE {
            Link::FirstSync
        } else {
            let upstream = self.upstream().filter(|_| !is_first_info);
            Link::Down { upstream }
        }
    }

    /// Returns the address of the server that it follows. The port is 0 until it reports one.
    fn upstream(&self) -> Option<Arc<str>> {
        let port: NonZeroU16 = self.text("master-port").parse().ok()?;
        Some(address_name(self.text("master-host"), port.get()))
    }

    fn run_id(&self) -> Option<&str> {
        Some(self.text("runid")).filter(|run_id| !run_id.is_empty())
    }

    fn has_flag(&self, flag: &str) -> bool {
        self.text("flags").split(',').any(|it| it == flag)
    }

    fn text(&self, field: &str) -> &str {
        self.0.get(field).map_or("", String::as_str)
    }
}

/// Reads the reply to `SENTINEL REPLICAS`, given that to `SENTINEL MASTER`.
pub(super) fn announced_replicas(
    primary: &InstanceFields,
    list: &[InstanceFields],
) -> Vec<ListedReplica> {
    // Until the end of its failover, the leading sentinel still reports the old primary as the
    // primary, and lists the new one as a replica. The two are swapped here.
    let is_promoted = primary.failover_stage() == FailoverStage::Promoted;
    let mut actual_primary = primary;
    let mut instances = Vec::new();
    for instance in list {
        if is_promoted && instance.has_flag("promoted") {
            actual_primary = instance;
            instances.push(primary);
        } else {
            instances.push(instance);
        }
    }

    let mut replicas = Vec::new();
    for instance in instances {
        let (host, port) = instance.address().unwrap_or_default();
        let run_id = instance.run_id();

        // Two kinds of entries are no replicas. `redis-cli --rdb` leaves one with the port 0. And a
        // server that was listed by two names stays listed by one when it has become the primary.
        let is_primary = run_id.is_some() && run_id == actual_primary.run_id();
        if port == 0 || is_primary {
            continue;
        }

        replicas.push(ListedReplica {
            name: address_name(&host, port),
            run_id: run_id.map(Arc::from),
            priority: instance
                .text("slave-priority")
                .parse()
                .unwrap_or(DEFAULT_PRIORITY),
            contact: instance.contact(),
            link: instance.link(primary),
            is_heard_with_primary: instance.is_just_heard() && actual_primary.is_just_heard(),
        });
    }
    replicas
}

/// Returns entries for `count` replicas with `replica-announced no`. A sentinel counts these and
/// can promote them, but does not list them. So each entry is named by a number. Those that it
/// would promote come first, so that sentinels that agree rule out the same names.
pub(super) fn unannounced_replicas(count: usize, cache: &[CachedInfo]) -> Vec<ListedReplica> {
    let count = count.min(MAX_UNANNOUNCED);
    let ruled_out = cache.iter().filter(|it| it.rules_out_unannounced()).count();
    let promotable = count.saturating_sub(ruled_out);

    let entry = |number| ListedReplica {
        name: format!("{number} with replica-announced no").into(),
        run_id: None,
        priority: DEFAULT_PRIORITY,
        is_heard_with_primary: false,
        // `Silent` also stands for the priority 0: both rule out a replica in the same way.
        contact: if number <= promotable {
            Contact::Replies
        } else {
            Contact::Silent
        },
        link: Link::Unknown,
    };
    (1..=count).map(entry).collect()
}

impl CachedInfo {
    /// Returns whether this is an unannounced replica that the sentinel would not promote.
    fn rules_out_unannounced(&self) -> bool {
        let fields = InfoFields(&self.text);
        let is_unannounced = fields.get("replica_announced") == Some("0");
        let has_priority_0 = fields.get("slave_priority") == Some("0");
        let is_silent = self.age > INFO_INTERVAL + MAX_SILENCE;

        is_unannounced && (is_silent || has_priority_0)
    }
}

impl FromRedisValue for InstanceFields {
    fn from_redis_value(value: Value) -> Result<Self, ParsingError> {
        redis::from_redis_value(value).map(Self)
    }
}

impl FromRedisValue for CachedInfo {
    fn from_redis_value(value: Value) -> Result<Self, ParsingError> {
        let (millis, text): (u64, Option<String>) = redis::from_redis_value(value)?;
        Ok(Self {
            age: Duration::from_millis(millis),
            text: text.unwrap_or_default(),
        })
    }
}

/// A sentinel promotes no replica that has not replied to it for 5 s. Another sentinel may have had
/// a reply 1 s later.
const MAX_SILENCE: Duration = Duration::from_secs(6);

/// How often a sentinel sends `INFO` to a replica whose link is up.
const INFO_INTERVAL: Duration = Duration::from_secs(10);

/// How long an `INFO` shows that a replica is in its first sync, so that writes do not wait for it.
/// The sync may have ended since, and the manual allows a failover 2 s after its end.
const MAX_FIRST_SYNC_INFO_AGE: Duration = Duration::from_millis(1_500);

/// The shortest time between two runs of a sentinel's timer.
const TIMER_INTERVAL: Duration = Duration::from_millis(50);

/// Bounds the memory for a number that a server has sent.
const MAX_UNANNOUNCED: usize = 64;

/// The default of `replica-priority`.
const DEFAULT_PRIORITY: u32 = 100;

#[cfg(test)]
mod tests {
    use super::*;

    /// Makes an instance from words such as `port=1`. These replace the fields of a healthy one.
    fn instance(fields: &str) -> InstanceFields {
        let words = format!("ip=r port=1 runid=r master-host=p master-port=1 {fields}");
        let pairs = words
            .split_whitespace()
            .map(|it| it.split_once('=').unwrap());
        InstanceFields(pairs.map(|(name, it)| (name.into(), it.into())).collect())
    }

    fn replica(fields: &str) -> ListedReplica {
        let primary = instance("runid=p down-after-milliseconds=1000 s-down-time=500");
        announced_replicas(&primary, &[instance(fields)]).remove(0)
    }

    #[test]
    fn contact_and_priority_follow_the_selection_of_sentinel() {
        for (fields, contact) in [
            ("last-ok-ping-reply=6000", Contact::Replies),
            ("last-ok-ping-reply=6001", Contact::Silent),
            ("flags=slave,disconnected", Contact::Replies),
            ("flags=s_down,slave", Contact::Lost),
            ("runid=", Contact::Lost),
        ] {
            assert_eq!(replica(fields).contact, contact, "{fields}");
        }
        assert_eq!(replica("slave-priority=0").priority, 0);
        assert_eq!(replica("slave-priority=10").priority, 10);
    }

    #[test]
    fn link_that_is_down_is_judged_by_its_time() {
        for (down_time, info_age, link) in [
            (0, 0, Link::Down { upstream: None }),
            (10_500, 0, Link::Down { upstream: None }),
            (10_501, 0, Link::DownTooLong),
            (-1_000, 1_500, Link::FirstSync),
            (-1_000, 1_501, Link::Down { upstream: None }),
        ] {
            let fields = format!("master-link-down-time={down_time} info-refresh={info_age}");
            assert_eq!(replica(&fields).link, link, "{fields}");
        }
    }

    #[test]
    fn link_that_is_down_names_its_server_after_the_first_info() {
        for (fields, upstream) in [
            ("role-reported-time=9999", None),
            ("role-reported-time=10000", Some("p:1".into())),
            ("role-reported-time=10000 master-port=0", None),
        ] {
            assert_eq!(replica(fields).link, Link::Down { upstream }, "{fields}");
        }
    }

    #[test]
    fn link_that_is_up_names_its_server() {
        for (known_for, is_first_info) in [(10_499, true), (10_500, false)] {
            let fields =
                format!("master-link-status=ok info-refresh=500 role-reported-time={known_for}");
            let link = Link::Up {
                upstream: "p:1".into(),
                is_first_info,
            };
            assert_eq!(replica(&fields).link, link);
        }
    }

    #[test]
    fn backups_and_the_primary_itself_are_no_replicas() {
        let list = [
            "port=0",
            "ip=new runid=new flags=slave,promoted",
            "ip=new-alias runid=new",
            "ip=unreached runid=",
        ]
        .map(instance);

        for (state, names) in [
            ("wait_promotion", "new:1 new-alias:1 unreached:1"),
            ("reconf_slaves", "old:1 unreached:1"),
        ] {
            let primary =
                format!("ip=old runid= flags=failover_in_progress failover-state={state}");
            let replicas = announced_replicas(&instance(&primary), &list);
            let found: Vec<_> = replicas.into_iter().map(|it| it.name).collect();
            assert_eq!(found.join(" "), names);
        }
    }

    #[test]
    fn failover_begins_with_the_election_of_its_leader() {
        for (flags, state, stage) in [
            ("master", "", FailoverStage::None),
            ("failover_in_progress", "wait_start", FailoverStage::None),
            (
                "failover_in_progress",
                "select_slave",
                FailoverStage::Started,
            ),
            (
                "failover_in_progress",
                "update_config",
                FailoverStage::Promoted,
            ),
        ] {
            let primary = instance(&format!("flags={flags} failover-state={state}"));
            assert_eq!(primary.failover_stage(), stage);
        }
    }

    #[test]
    fn counts_are_read() {
        assert_eq!(instance("quorum=2").count("quorum"), 2);
    }

    #[test]
    fn peer_of_a_restarted_sentinel_is_not_heard_until_it_replies() {
        for (ping, pong, silence) in [(0, 10, Some(10)), (700, 750, Some(750)), (700, 701, None)] {
            let peer = instance(&format!("last-ping-sent={ping} last-ok-ping-reply={pong}"));
            let silence = silence.map(Duration::from_millis);
            assert_eq!(peer.to_peer().unwrap().silence, silence);
        }
    }

    #[test]
    fn unannounced_replica_is_ruled_out_by_its_cached_info() {
        for (age, announced, priority, contact) in [
            (16_000, 0, 100, Contact::Replies),
            (16_001, 0, 100, Contact::Silent),
            (16_001, 1, 100, Contact::Replies),
            (0, 0, 0, Contact::Silent),
        ] {
            let text = format!("slave_priority:{priority}\r\nreplica_announced:{announced}\r\n");
            let reply = Value::Array(vec![Value::Int(age), Value::BulkString(text.into())]);
            let replicas = unannounced_replicas(2, &[redis::from_redis_value(reply).unwrap()]);

            let found: Vec<_> = replicas.iter().map(|it| it.contact).collect();
            assert_eq!(found, [Contact::Replies, contact]);
        }
    }
}
