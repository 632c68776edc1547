//! Lets some servers reply as sentinels, and changes the roles of the others as a failover does.

use redlock_core::MemoryNode;
use redlock_tests::harness::bulk;

use super::state::State;
use crate::choices::Millis;

/// The name of the primary at the sentinels.
pub(crate) const SERVICE: &str = "main";

/// What a sentinel believes.
#[derive(Clone, Default)]
pub(crate) struct Sentinel {
    pub(crate) epoch: u64,
    pub(crate) primary: usize,
    /// The `failover-state` of the failover that it leads.
    pub(crate) failover: Option<&'static str>,
    pub(crate) is_forced: bool,
    /// Links, and the channels to which they have subscribed.
    subscribers: Vec<(usize, String)>,
}

impl State {
    /// Executes a command at a sentinel. Returns `None` if the server is none.
    pub(super) fn execute_at_sentinel(&mut self, link: usize, words: &[&str]) -> Option<String> {
        let sentinel = self.servers[self.links[link].node].sentinel.as_mut()?;
        Some(match words {
            ["HELLO", "3"] => "%1\r\n+proto\r\n:3\r\n".to_owned(),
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
                let epoch = sentinel.epoch.to_string();
                let mut fields = vec!["flags", flags, "config-epoch", &epoch, "num-other-sentinels", "2"];
                fields.extend(sentinel.failover.into_iter().flat_map(|state| ["failover-state", state]));
                format!("*{}\r\n{}", fields.len(), fields.into_iter().map(bulk).collect::<String>())
            }
            ["SENTINEL", "GET-MASTER-ADDR-BY-NAME", SERVICE] => {
                format!("*2\r\n{}{}", bulk(&format!("node{}", sentinel.primary)), bulk("6379"))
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
        let text = format!("{}{SERVICE} host 6379", if channel == "+switch-master" { "" } else { "master " });
        let message = format!(">3\r\n{}{}{}", bulk("message"), bulk(channel), bulk(&text));
        for (link, _) in self.sentinel(node).subscribers.clone().into_iter().filter(|it| it.1 == channel) {
            self.reply(link, message.clone().into_bytes());
        }
    }

    /// Makes a server a primary with these keys, or without keys a replica. A sentinel closes its connections then.
    pub(crate) fn set_role(&mut self, node: usize, keys: Option<MemoryNode>) {
        self.note(format_args!("node {node} is a {}", if keys.is_some() { "primary" } else { "replica" }));
        let server = &mut self.servers[node];
        server.read_only_until = if keys.is_some() { 0 } else { Millis::MAX };
        (server.memory, server.lines) = (keys.unwrap_or_default(), MemoryNode::default());
        self.synchronize(node);
        self.cut_all(node);
    }

    pub(crate) fn freeze(&mut self, node: usize, span: Millis) {
        self.servers[node].frozen_until = self.now + span;
    }
}
