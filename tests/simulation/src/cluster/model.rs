//! A Redis Cluster of four shards with two servers each. Replication loses nothing.

use std::collections::{BTreeMap, BTreeSet};

use redis::{Value, parse_redis_value};
use tokio::time::Instant;

use crate::choices::{Choices, duration};
use crate::world::protocol::Script;

/// The tags that keys begin with, and their slots.
pub(super) const TAGS: [(&str, i64); 4] = [("{a}", 15_495), ("{b}", 3_300), ("{c}", 7_365), ("{d}", 11_298)];

/// The servers `2n` and `2n + 1` form shard `n`. The last shard begins without a slot.
pub(super) const SERVERS: usize = 8;

pub(super) struct Model {
    pub(super) choices: Choices,
    /// The host that its servers announce.
    pub(super) host: &'static str,
    /// A primary that has lost the other servers, and runs with `cluster-allow-reads-when-down yes`.
    pub(super) cut_off: Option<usize>,
    pub(super) servers: [Server; SERVERS],
    /// The primary of each tag.
    pub(super) owners: [usize; 4],
    pub(super) migration: Option<Migration>,
    /// The value and the end of each lock.
    pub(super) locks: BTreeMap<String, (String, Instant)>,
    counters: BTreeMap<String, i64>,
    acquires: BTreeSet<String>,
    /// How often each redirect and query has occurred.
    pub(super) counts: BTreeMap<&'static str, usize>,
    pub(super) tasks: usize,
}

#[derive(Clone, Copy)]
pub(super) struct Server {
    pub(super) health: Health,
    /// Its connections end when this changes.
    pub(super) run: u32,
    /// The primary of each tag, as far as it has heard.
    pub(super) view: [usize; 4],
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Health {
    Up,
    Killed,
    /// Accepts connections, and executes their commands when it goes on.
    Frozen,
    /// Drops all packets.
    Gone,
}

/// A slot on its way to another primary.
pub(super) struct Migration {
    pub(super) tag: usize,
    pub(super) to: usize,
    /// The keys that are still at the old primary.
    pub(super) left: BTreeSet<String>,
}

impl Model {
    pub(super) fn new(seed: u64, host: &'static str) -> Self {
        let owners = [0, 2, 4, 4];
        Self {
            choices: Choices::new(seed),
            host,
            cut_off: None,
            servers: [Server { health: Health::Up, run: 0, view: owners }; SERVERS],
            owners,
            migration: None,
            locks: BTreeMap::new(),
            counters: BTreeMap::new(),
            acquires: BTreeSet::new(),
            counts: BTreeMap::new(),
            tasks: 0,
        }
    }

    pub(super) fn keys(&self) -> BTreeSet<String> {
        self.locks.keys().chain(self.counters.keys()).cloned().collect()
    }

    /// Executes a command. `is_asking` says whether the one before it on its connection was `ASKING`.
    pub(super) fn execute(&mut self, server: usize, words: &[String], is_asking: bool) -> Value {
        let (script, keys, arguments) = match words[0].as_str() {
            "ASKING" => return Value::Okay,
            "CLUSTER" => return self.slots(server),
            "CLIENT" | "WAIT" => return Value::Int(1),
            "SET" => (Script::Set, &words[1..2], vec![words[2].clone(), words[5].clone()]),
            "EVAL" | "EVALSHA" => {
                let (keys, arguments) = words[3..].split_at(words[2].parse().unwrap());
                (Script::of(words).unwrap(), keys, arguments.to_vec())
            }
            _ => return error("ERR unknown command"),
        };
        if self.cut_off == Some(server) {
            return error(match script {
                Script::Set => "CLUSTERDOWN The cluster is down and only accepts read commands",
                _ => "ERR Script attempted to execute a write command while the cluster is down and readonly",
            });
        }
        self.locks.retain(|_, (_, end)| *end > Instant::now());
        if let Some((code, slot, to)) = self.redirect(server, keys, is_asking) {
            *self.counts.entry(code).or_default() += 1;
            return error(&format!("{code} {slot} {}:{}", self.host, to + 1));
        }
        let (key, token) = (&keys[0], &arguments[0]);
        let is_ours = self.locks.get(key).is_some_and(|(value, _)| value == token);
        let lock = || (token.clone(), Instant::now() + duration(arguments[1].parse().unwrap()));
        match script {
            Script::Set | Script::Fenced => {
                assert!(self.acquires.insert(token.clone()), "an acquire of {key} is executed twice");
                if self.locks.contains_key(key) {
                    return if script == Script::Set { Value::Nil } else { Value::Int(0) };
                }
                self.locks.insert(key.clone(), lock());
                let Some(counter) = keys.get(1) else { return Value::Okay };
                return Value::Int(
                    *self.counters.entry(counter.clone()).and_modify(|it| *it += 1).or_insert(1),
                );
            }
            Script::Extend | Script::Delete if !is_ours => {}
            Script::Extend => drop(self.locks.insert(key.clone(), lock())),
            Script::Delete => drop(self.locks.remove(key)),
            other => panic!("the simulated cluster does not know {other:?}"),
        }
        Value::Int(is_ours.into())
    }

    /// Returns the code, the slot and the other server if this one does not execute a command on these keys.
    fn redirect(
        &mut self,
        server: usize,
        keys: &[String],
        is_asking: bool,
    ) -> Option<(&'static str, i64, usize)> {
        let tag = TAGS.iter().position(|(tag, _)| keys[0].starts_with(tag)).unwrap();
        let (slot, is_owner) = (TAGS[tag].1, self.owners[tag] == server);
        let exists = |key: &String| self.locks.contains_key(key) || self.counters.contains_key(key);
        if let Some(Migration { to, left, .. }) = self.migration.as_mut().filter(|it| it.tag == tag) {
            left.retain(exists);
            let here = keys.iter().filter(|key| exists(key) && left.contains(*key) == is_owner).count();
            if is_owner && here == 0 {
                return Some(("ASK", slot, *to));
            }
            if is_owner || (server == *to && is_asking) {
                return (keys.len() > 1 && here < keys.len()).then_some(("TRYAGAIN", slot, server));
            }
        }
        (!is_owner).then_some(("MOVED", slot, self.servers[server].view[tag]))
    }

    fn slots(&mut self, server: usize) -> Value {
        *self.counts.entry("CLUSTER SLOTS").or_default() += 1;
        let member =
            |at: usize| Value::Array(vec![Value::BulkString(self.host.into()), Value::Int(at as i64 + 1)]);
        let range = |((_, slot), at)| {
            Value::Array(vec![Value::Int(slot), Value::Int(slot), member(at), member(at ^ 1)])
        };
        Value::Array(TAGS.into_iter().zip(self.servers[server].view).map(range).collect())
    }
}

fn error(text: &str) -> Value {
    parse_redis_value(format!("-{text}\r\n").as_bytes()).unwrap()
}
