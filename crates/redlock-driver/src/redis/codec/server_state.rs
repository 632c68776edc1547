//! Reads the replicas and the memory of a server from its replies to `INFO` and `ROLE`.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use redis::Value;
use redlock_core::{Cause, ErrorClass, Reply};

use super::info::{InfoFields, address_name};

/// What a server has said about itself. A part is missing if it was not asked for, or if the server
/// does not report it.
#[derive(Debug, Default)]
pub(crate) struct ServerState {
    pub(crate) replication: Option<Replication>,
    pub(crate) memory: Option<Memory>,
    /// Grows with each key that the server evicts.
    pub(crate) evicted_keys: Option<u64>,
    /// Set if the user may not send `INFO`, or the server lacks it.
    pub(crate) refusal: Option<Cause>,
    /// `INFO` has failed for a transient reason.
    pub(crate) is_busy: bool,
}

/// The role of a server, and its replicas.
#[derive(Debug, Default)]
pub(crate) struct Replication {
    /// Names the replication stream. It changes with a restart and a promotion. `ROLE` has none.
    pub(crate) id: Option<Arc<str>>,
    pub(crate) is_primary: bool,
    /// How far the server has written its replication stream.
    pub(crate) offset: u64,
    /// The replicas that get the stream, the one with the highest offset first.
    pub(crate) online: Vec<OnlineReplica>,
}

/// A replica that has finished its synchronization.
#[derive(Debug)]
pub(crate) struct OnlineReplica {
    pub(crate) address: Arc<str>,
    /// How much of the replication stream it has acknowledged.
    pub(crate) offset: u64,
    /// The time since its last acknowledgement, which it sends each second. `ROLE` has none.
    pub(crate) silence: Duration,
}

/// The memory of a server, in bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Memory {
    /// What counts towards the limit.
    pub(crate) used: u64,
    /// 0 if there is none.
    pub(crate) limit: u64,
    pub(crate) policy: Box<str>,
}

impl ServerState {
    /// Adds the reply to one `INFO`, with any sections.
    pub(crate) fn add_info(&mut self, reply: &Reply) {
        match reply {
            Reply::Text(text) => self.add_fields(&String::from_utf8_lossy(text)),
            Reply::Error(error) => {
                let class = ErrorClass::of(error.code());
                self.is_busy = matches!(class, ErrorClass::Unavailable | ErrorClass::NoLogin);
                if !self.is_busy {
                    self.refusal = Some(error.to_cause());
                }
            }
            _ => {}
        }
    }

    /// Adds the reply to `INFO stats`. A server that can evict sends one with each batch, so only
    /// one field is looked for.
    pub(crate) fn add_stats(&mut self, reply: &Reply) {
        let Reply::Text(text) = reply else {
            return self.add_info(reply);
        };

        let text = str::from_utf8(text).unwrap_or_default();
        if let Some((_, rest)) = text.split_once("\nevicted_keys:") {
            self.evicted_keys = rest.lines().next().and_then(|it| it.parse().ok());
        }
    }

    /// Returns whether the reply had anything that a later `INFO` could update.
    pub(crate) const fn has_facts(&self) -> bool {
        self.replication.is_some() || self.memory.is_some()
    }

    fn add_fields(&mut self, text: &str) {
        let mut used = None;
        let mut not_counted = 0;
        let mut limit = 0;
        let mut policy = None;
        let mut has_role = false;

        // Most lines begin with another letter than the fields below.
        let may_match = |line: &&str| line.starts_with(['u', 'm', 'e', 'r']);
        for line in text.lines().filter(may_match) {
            let Some((name, value)) = line.split_once(':') else {
                continue;
            };
            match name {
                "used_memory" => used = value.parse::<u64>().ok(),
                "mem_not_counted_for_evict" => not_counted = value.parse().unwrap_or(0),
                "maxmemory" => limit = value.parse().unwrap_or(0),
                "maxmemory_policy" => policy = Some(value),
                "evicted_keys" => self.evicted_keys = value.parse().ok(),
                "role" => has_role = true,
                _ => {}
            }
        }

        if let (Some(used), Some(policy)) = (used, policy) {
            self.memory = Some(Memory {
                used: used.saturating_sub(not_counted),
                limit,
                policy: policy.into(),
            });
        }
        if has_role {
            self.replication = Some(Replication::from_info(text));
        }
    }
}

impl Replication {
    /// Reads the reply to `ROLE`.
    pub(crate) fn from_role(role: Value) -> Option<Self> {
        let mut parts = role.into_sequence().ok()?.into_iter();
        let name: String = redis::from_redis_value(parts.next()?).ok()?;
        if name != "master" {
            return Some(Self::default());
        }

        let offset = redis::from_redis_value(parts.next()?).ok()?;
        let replicas = parts.next()?.into_sequence().ok()?;
        let online = replicas.into_iter().filter_map(OnlineReplica::from_role);
        Some(Self::of_primary(None, offset, online.collect()))
    }

    fn from_info(text: &str) -> Self {
        let fields = InfoFields(text);
        if !matches!(fields.get("role"), Some("master" | "primary")) {
            return Self::default();
        }

        let id = fields.get("master_replid").map(Arc::from);
        // Without an offset, no replica can show that it has reached it.
        let offset = fields.get("master_repl_offset");
        let offset = offset.and_then(|it| it.parse().ok()).unwrap_or(u64::MAX);
        let online = text.lines().filter_map(OnlineReplica::from_info);
        Self::of_primary(id, offset, online.collect())
    }

    fn of_primary(id: Option<Arc<str>>, offset: u64, mut online: Vec<OnlineReplica>) -> Self {
        online.sort_by_key(|replica| Reverse(replica.offset));
        Self {
            id,
            is_primary: true,
            offset,
            online,
        }
    }
}

impl OnlineReplica {
    /// Returns whether this is a program such as `redis-cli --rdb`, which connects as a replica and
    /// listens on no port.
    pub(crate) fn is_backup(&self) -> bool {
        self.address.ends_with(":0")
    }

    fn from_role(replica: Value) -> Option<Self> {
        let (host, port, offset): (String, u16, u64) = redis::from_redis_value(replica).ok()?;
        Some(Self {
            address: address_name(&host, port),
            offset,
            silence: Duration::ZERO,
        })
    }

    /// Reads a line such as `slave0:ip=10.0.0.2,port=6379,state=online,offset=42,lag=0`.
    fn from_info(line: &str) -> Option<Self> {
        let (_, values) = line.strip_prefix("slave")?.split_once(':')?;
        let value = |name: &str| {
            let mut pairs = values.split(',').filter_map(|pair| pair.split_once('='));
            pairs.find_map(|(key, value)| (key == name).then_some(value))
        };
        let number = |name| value(name).and_then(|it| it.parse().ok()).unwrap_or(0);

        if value("state")? != "online" {
            return None;
        }
        Some(Self {
            address: address_name(value("ip")?, value("port")?.parse().ok()?),
            offset: number("offset"),
            silence: Duration::from_secs(number("lag")),
        })
    }
}

impl Memory {
    /// Returns whether the server deletes keys when it reaches its limit.
    pub(crate) fn can_evict(&self) -> bool {
        self.limit > 0 && &*self.policy != "noeviction"
    }
}

#[cfg(test)]
mod tests {
    use redlock_core::ServerError;

    use super::*;

    fn read(text: &str) -> ServerState {
        let mut state = ServerState::default();
        state.add_info(&Reply::Text(text.replace('\n', "\r\n").as_bytes().into()));
        state
    }

    #[test]
    fn only_replicas_that_are_online_are_listed_by_their_offsets() {
        let state = read(
            "role:master\nconnected_slaves:3\n\
             slave0:ip=::1,port=1,state=online,offset=7,lag=9\n\
             slave1:ip=b,port=2,state=wait_bgsave,offset=0,lag=0\n\
             slave2:ip=c,port=3,state=online,offset=8,lag=0\n\
             slave_expires_tracked_keys:0\nmaster_replid:f00\nmaster_repl_offset:9\n",
        );
        let replication = state.replication.unwrap();
        assert_eq!(replication.id.as_deref(), Some("f00"));
        assert_eq!(replication.offset, 9);

        let online = replication.online.iter();
        let online: Vec<_> = online
            .map(|it| (&*it.address, it.offset, it.silence.as_secs()))
            .collect();
        assert_eq!(online, [("c:3", 8, 0), ("[::1]:1", 7, 9)]);
    }

    #[test]
    fn replica_has_no_replicas_of_its_own() {
        let state = read("role:slave\nslave0:ip=a,port=1,state=online,offset=7,lag=0\n");
        let replication = state.replication.unwrap();
        assert!(!replication.is_primary && replication.online.is_empty());
    }

    #[test]
    fn buffers_of_replicas_do_not_count_as_used_memory() {
        let state = read(
            "used_memory:900\nused_memory_rss:5\nmaxmemory:1000\nmaxmemory_policy:volatile-lru\n\
             mem_not_counted_for_evict:300\nevicted_keys:4\n",
        );
        let memory = state.memory.unwrap();
        assert_eq!((memory.used, memory.limit), (600, 1_000));
        assert!(memory.can_evict());
        assert_eq!(state.evicted_keys, Some(4));
    }

    #[test]
    fn transient_error_is_no_refusal() {
        for (code, is_refusal) in [("NOPERM", true), ("ERR", true), ("BUSY", false)] {
            let mut state = ServerState::default();
            state.add_info(&Reply::Error(ServerError::new(code, "")));
            assert_eq!(state.refusal.is_some(), is_refusal, "{code}");
            assert!(!state.has_facts());
        }
    }
}
