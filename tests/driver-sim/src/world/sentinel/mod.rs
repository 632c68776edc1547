//! Lets some servers reply as sentinels, and replaces the primary as a failover does.
//!
//! Server 0 is always the primary, so all faults and checks of a single node apply to it. A failover gives it a new
//! address, and leaves its connections and its old address to server 1, with a copy of its keys.

mod replicas;

use std::ops::Range;

use redlock_core::MemoryNode;
use redlock_tests::harness::bulk;

pub(crate) use self::replicas::Replicas;
use super::state::{RECOVERY, State};
use crate::choices::Millis;
use crate::coverage::listed;
use crate::exemptions::Exemption;

/// The name of the primary at the sentinels.
pub(crate) const SERVICE: &str = "main";

/// The server that was the primary before the last failover.
pub(crate) const FORMER: usize = 1;

/// The servers that are sentinels.
pub(crate) const SENTINELS: Range<usize> = 2..5;

listed! {
    /// How the clients are set up.
    SentinelAccess {
        AllSentinels,
        OneSentinel,
        /// The URL has one address, which leads to any sentinel.
        LoadBalancer,
        /// The URL has all sentinels, under other names than they announce.
        OtherNames,
        /// The user may only ask for the primary and its replicas.
        FewPermissions,
        /// The sentinels want the password of the primary, which takes a second connection.
        Login,
    }
}

/// What a sentinel believes.
#[derive(Clone, Default)]
pub(crate) struct Sentinel {
    pub(crate) epoch: u64,
    /// The address of the primary, as the number of failovers before it.
    pub(crate) primary: usize,
    /// The `failover-state` of the failover that it leads.
    pub(crate) failover: Option<&'static str>,
    pub(crate) is_forced: bool,
    /// How many sentinels it lists that are gone.
    pub(crate) stale: usize,
    /// How many commands it has executed.
    pub(crate) commands: u64,
    /// Links, and the channels to which they have subscribed.
    subscribers: Vec<(usize, String)>,
}

impl SentinelAccess {
    pub(crate) fn url(self) -> String {
        let hosts = match self {
            Self::AllSentinels | Self::FewPermissions => "node2,node3,node4",
            Self::Login => ":secret@node2,node3,node4",
            Self::OneSentinel => "node2",
            Self::LoadBalancer => "balancer",
            Self::OtherNames => "node02,node03,node04",
        };
        format!("redis+sentinel://{hosts}/{SERVICE}")
    }
}

impl State {
    /// Returns the server of a host, if that is a primary's or the load balancer.
    pub(super) fn resolve_behind_sentinels(&self, host: &str) -> Option<usize> {
        assert!(!host.starts_with("stale"), "a short process dials {host}");
        if host == "balancer" {
            return Some(SENTINELS.start + self.links.len() % SENTINELS.len());
        }
        Some(
            if host.strip_prefix("primary")?.parse() == Ok(self.failovers) {
                0
            } else {
                FORMER
            },
        )
    }

    /// Executes a command at a sentinel. Returns `None` if the server is none.
    pub(super) fn execute_at_sentinel(&mut self, link: usize, words: &[&str]) -> Option<String> {
        if words
            .iter()
            .take(2)
            .any(|word| self.replicas.forbidden.contains(word))
        {
            return Some(NO_PERMISSION.to_owned());
        }
        let server = self.links[link].server;
        let sentinel = self.servers[server].sentinel.as_mut()?;
        sentinel.commands += 1;
        let primary = format!("primary{}", sentinel.primary);
        Some(match words {
            ["HELLO", "3"] if self.scenario.sentinels == Some(SentinelAccess::Login) => {
                "-NOAUTH HELLO must be called with the client already authenticated\r\n".to_owned()
            }
            ["AUTH", ..] => "+OK\r\n".to_owned(),
            ["HELLO", "3", ..] => "%1\r\n+proto\r\n:3\r\n".to_owned(),
            ["SUBSCRIBE", _] | ["SENTINEL", "SENTINELS" | "MYID", ..]
                if self.scenario.sentinels == Some(SentinelAccess::FewPermissions) =>
            {
                NO_PERMISSION.to_owned()
            }
            ["SUBSCRIBE", channel] => {
                sentinel.subscribers.push((link, (*channel).to_owned()));
                format!(">3\r\n{}{}:1\r\n", bulk("subscribe"), bulk(channel))
            }
            ["SENTINEL", "MASTER", SERVICE] => {
                let flags = match (sentinel.failover, sentinel.is_forced) {
                    (None, _) => "master",
                    (Some(_), false) => "master,failover_in_progress",
                    (Some(_), true) => "master,failover_in_progress,force_failover",
                };
                // Until the end of its failover, the leader has the old primary here.
                let is_promoted = sentinel.failover == Some("reconf_slaves");
                let ip = format!("primary{}", sentinel.primary - usize::from(is_promoted));
                let epoch = sentinel.epoch.to_string();
                let mut fields = vec![
                    "ip",
                    &ip,
                    "port",
                    "6379",
                    "flags",
                    flags,
                    "config-epoch",
                    &epoch,
                ];
                let others = (2 + sentinel.stale).to_string();
                fields.extend([
                    "num-other-sentinels",
                    &others,
                    "num-slaves",
                    "2",
                    "quorum",
                    "2",
                ]);
                fields.extend(
                    sentinel
                        .failover
                        .into_iter()
                        .flat_map(|state| ["failover-state", state]),
                );
                array(&fields)
            }
            ["SENTINEL", "GET-MASTER-ADDR-BY-NAME", SERVICE] => array(&[&primary, "6379"]),
            ["SENTINEL", "REPLICAS", SERVICE] => self.list_replicas(server),
            ["SENTINEL", "MYID"] => bulk(&format!("id{server}")),
            ["SENTINEL", "SENTINELS", SERVICE] => {
                let other = |it| {
                    let (host, flags) = if it < SENTINELS.end {
                        ("node", "sentinel")
                    } else {
                        ("stale", "s_down,sentinel")
                    };
                    let (ip, id) = (format!("{host}{it}"), format!("id{it}"));
                    array(&["ip", &ip, "port", "26379", "runid", &id, "flags", flags])
                };
                let others =
                    (SENTINELS.start..SENTINELS.end + sentinel.stale).filter(|it| *it != server);
                format!(
                    "*{}\r\n{}",
                    2 + sentinel.stale,
                    others.map(other).collect::<String>()
                )
            }
            _ => panic!("the simulated sentinel does not know this command: {words:?}"),
        })
    }

    pub(crate) fn sentinel(&mut self, node: usize) -> &mut Sentinel {
        self.servers[node].sentinel.get_or_insert_default()
    }

    /// Sends an event of a sentinel to its subscribers.
    pub(crate) fn publish(&mut self, node: usize, channel: &str) {
        self.note(format_args!("sentinel {node}: {channel}"));
        let text = format!(
            "{}{SERVICE} host 6379",
            if channel == "+switch-master" {
                ""
            } else {
                "master "
            }
        );
        let message = format!(">3\r\n{}{}{}", bulk("message"), bulk(channel), bulk(&text));
        for (link, _) in self
            .sentinel(node)
            .subscribers
            .clone()
            .into_iter()
            .filter(|it| it.1 == channel)
        {
            if !self.links[link].is_silent {
                self.reply(link, message.clone().into_bytes());
            }
        }
    }

    /// Promotes a replica, which has these keys, or else all. The old primary goes on taking writes.
    pub(crate) fn replace_primary(&mut self, keys: Option<MemoryNode>) {
        self.failovers += 1;
        self.servers[0].queue.on_failover(self.now);
        self.note(format_args!(
            "later writes at the old address do not reach the primary"
        ));
        let [new, old] = self.servers.get_disjoint_mut([0, FORMER]).unwrap();
        (old.memory, old.lines, old.read_only_until) = (new.memory.clone(), new.lines.clone(), 0);
        (old.scripts, old.frozen_until) = (
            std::mem::take(&mut new.scripts),
            std::mem::take(&mut new.frozen_until),
        );
        old.replica.continue_stream_of(&new.replica);
        old.ids = new.ids.clone();
        old.started_at = new.started_at;

        self.inherit_by_promotion(0);
        if let Some(keys) = keys {
            self.replace_keys(0, keys);
        }
        for link in self.links.iter_mut().filter(|link| link.server == 0) {
            (link.node, link.server) = (FORMER, FORMER);
        }
        self.synchronize(0);
        self.review_waits();
    }

    /// Makes the old primary a replica. A sentinel closes its connections then.
    pub(crate) fn demote_former_primary(&mut self) {
        self.note(format_args!("node {FORMER} is a replica"));
        let server = &mut self.servers[FORMER];
        (server.read_only_until, server.lines) = (Millis::MAX, MemoryNode::default());
        self.cut_all(FORMER);
    }

    /// Drops all that is sent on the open connections to a sentinel. New connections work.
    pub(crate) fn silence_connections(&mut self, sentinel: usize) {
        self.links
            .iter_mut()
            .filter(|link| link.server == sentinel)
            .for_each(|link| link.is_silent = true);
    }

    /// Notes that calls may wait or fail until this time.
    pub(crate) fn expect_failover(&mut self, until: Millis) {
        self.faults_end_at = self.faults_end_at.max(until);
        self.disturb_node(0, until);
        self.servers[0].queue.on_failover(until);
        // `acquire` waits for this long until replicas have copied the new primary.
        let copy = if self.scenario.has_replicas {
            30_000
        } else {
            0
        };
        let recovered_at = until + RECOVERY + self.scenario.timeout + copy;
        self.delay_all_clients(Exemption::SentinelFailover, recovered_at);
    }

    /// Whether the commands of this connection may have faults.
    pub(super) fn may_have_faults(&self, link: usize) -> bool {
        let link = &self.links[link];
        match self.servers[link.server].sentinel {
            Some(_) => !self.scenario.faulty_nodes.is_empty(),
            None => self.scenario.faulty_nodes.contains(&link.node),
        }
    }

    pub(crate) fn freeze(&mut self, node: usize, span: Millis) {
        self.servers[node].frozen_until = self.now + span;
    }
}

const NO_PERMISSION: &str = "-NOPERM this user has no permissions to run this command\r\n";

fn array(words: &[&str]) -> String {
    format!(
        "*{}\r\n{}",
        words.len(),
        words.iter().copied().map(bulk).collect::<String>()
    )
}
