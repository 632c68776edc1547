//! Runs the scripts of a queue on a `MemoryNode`.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use redlock_core::Reply;
use redlock_driver::{LuaScript, QueueScript};

use super::protocol::{Script, digest, encode};
use super::state::State;
use crate::choices::{Millis, duration};

/// On a cluster, its keys have the first tag.
pub(crate) const NAME: &str = "a";
const ITEMS: &str = "{a}:items";
pub(super) const ADDED: &str = "{a}:added";

/// The situations in which calls share a script.
pub(crate) const JOINED: [&str; 2] = ["JoinedClaims", "JoinedCompletions"];

/// What a server knows of the queue, besides its keys.
#[derive(Default)]
pub(crate) struct QueueState {
    /// The fencing token of the last claim of each id.
    pub(crate) granted: BTreeMap<String, u64>,
    /// The ids that were dead letters when `clear_failed` ran.
    pub(crate) deletable: BTreeSet<String>,
    /// Until when the sentinels have replaced the primary, or said that they do.
    failover_until: Option<Millis>,
    /// For each id and payload, when it was first added or updated.
    first_sent: BTreeMap<(String, Vec<u8>), Millis>,
    /// The ids whose add or update was executed before the end of such a failover, and then again.
    pub(crate) sent_twice: BTreeSet<String>,
    loaded: BTreeSet<&'static str>,
}

impl QueueState {
    /// Notes that sentinels replace the primary until this time, or say that they do.
    pub(super) fn on_failover(&mut self, until: Millis) {
        self.failover_until = self.failover_until.max(Some(until));
    }

    /// Takes the arguments of an add or an update. Only its pairs of an id and a payload come
    /// before the last two or three.
    fn on_items(&mut self, arguments: &[&[u8]], now: Millis) {
        for [id, payload] in arguments[..arguments.len() - 2].as_chunks().0 {
            let id = str::from_utf8(id).unwrap().to_owned();
            match self.first_sent.entry((id.clone(), payload.to_vec())) {
                Entry::Vacant(first) => _ = first.insert(now),
                Entry::Occupied(first) if Some(*first.get()) <= self.failover_until => {
                    self.sent_twice.insert(id);
                }
                Entry::Occupied(_) => {}
            }
        }
    }
}

pub(crate) struct KnownScript {
    pub(crate) name: String,
    text: &'static str,
    digest: String,
    /// `None` for the script that wakes a line.
    model: Option<&'static LuaScript>,
}

pub(crate) static SCRIPTS: LazyLock<Vec<KnownScript>> = LazyLock::new(|| {
    let wake =
        include_str!("../../../../crates/redlock-driver/src/wait/between_processes/line/wake.lua");
    let all = redlock_claims::SCRIPTS
        .iter()
        .map(|script| (script.text(), Some(*script)))
        .chain([(wake, None)]);
    let name = |model: Option<&LuaScript>| {
        model.map_or_else(
            || "WakeLine".to_owned(),
            |model| format!("{:?}", model.kind()),
        )
    };
    all.map(|(text, model)| KnownScript {
        name: name(model),
        text,
        digest: digest(text),
        model,
    })
    .collect()
});

/// Finds a script by its text or its digest.
pub(super) fn find_script(word: &str) -> Option<&'static KnownScript> {
    SCRIPTS
        .iter()
        .find(|script| script.digest == word || script.text == word)
}

impl State {
    /// Executes an `EVAL` or `EVALSHA`, and returns the bytes of its reply.
    pub(super) fn run_queue_script(&mut self, link: usize, words: &[&str]) -> String {
        let (script, node, now) = (
            find_script(words[1]).unwrap(),
            self.links[link].node,
            self.instant(),
        );
        let server = &mut self.servers[node];
        // Faults clear the list of all scripts.
        if !server.scripts.contains(&Script::Queue) {
            server.scripts.push(Script::Queue);
            server.queue.loaded.clear();
        }
        if words[0] == "EVALSHA" && !server.queue.loaded.contains(&*script.name) {
            return "-NOSCRIPT No matching script. Please use EVAL.\r\n".to_owned();
        }
        server.queue.loaded.insert(&script.name);
        self.report.coverage.count(&script.name);
        let (keys, arguments) = words[3..].split_at(words[2].parse().unwrap());
        let Some(script) = script.model else {
            return self.wake_line(node, keys[0], arguments);
        };

        let before = server.memory.get(now, ADDED).map(str::to_owned);
        let arguments: Vec<_> = arguments
            .iter()
            .map(|argument| argument.as_bytes())
            .collect();
        if script.kind() == QueueScript::Clear && arguments[0] == b"dead" {
            let list = redlock_claims::SCRIPTS
                .iter()
                .find(|it| it.kind() == QueueScript::List)
                .unwrap();
            if let Reply::Array(dead) =
                list.execute(&mut server.memory, now, keys[0], &[b"failed", b"256"])
            {
                server
                    .queue
                    .deletable
                    .extend(dead.iter().filter_map(number_and_id).map(|(_, id)| id));
            }
        }
        if matches!(script.kind(), QueueScript::Add | QueueScript::Update) {
            server.queue.on_items(&arguments, self.now);
        }
        let reply = script.execute(&mut server.memory, now, keys[0], &arguments);
        let replies = match (script.kind(), arguments.len(), &reply) {
            (QueueScript::Claim, 5.., Reply::Array(replies))
            | (QueueScript::Complete, 2.., Reply::Array(replies)) => {
                self.report
                    .coverage
                    .count(JOINED[usize::from(script.kind() == QueueScript::Complete)]);
                replies
            }
            _ => std::slice::from_ref(&reply),
        };
        let has_written = match (script.kind(), &reply) {
            (_, Reply::Error(_))
            | (
                QueueScript::KeyCheck
                | QueueScript::Backlog
                | QueueScript::Counts
                | QueueScript::List,
                _,
            ) => false,
            (QueueScript::Claim, _) => {
                let granted = Vec::from_iter(replies.iter().filter_map(number_and_id));
                server
                    .queue
                    .granted
                    .extend(granted.iter().cloned().map(|(fence, id)| (id, fence)));

                let client = self.links[link].client;
                let claimers = granted.iter().map(|(_, id)| (id.clone(), client));
                self.history.claimers.extend(claimers);
                !granted.is_empty()
            }
            (QueueScript::Prolong | QueueScript::Complete | QueueScript::GiveBack, _) => {
                replies.contains(&Reply::Int(1))
            }
            (
                QueueScript::Add | QueueScript::Update | QueueScript::Revive | QueueScript::Remove,
                _,
            ) => true,
            (QueueScript::ReviveOldest, reply) => *reply != Reply::Int(0),
            (QueueScript::Clear, reply) => {
                !matches!(reply, Reply::Array(fields) if fields[0] == Reply::Int(0))
            }
        };
        if has_written {
            self.links[link].has_written = true;
        }
        if server.memory.get(now, ADDED) != before.as_deref() {
            self.invalidate(node, ADDED);
        }
        encode(&reply)
    }

    /// Returns whether the queue at a node has an item with this id.
    pub(crate) fn has_item(&self, node: usize, id: &str) -> bool {
        let mut keys = self.servers[node].memory.clone();
        let remove = redlock_claims::SCRIPTS
            .iter()
            .find(|it| it.kind() == QueueScript::Remove);

        let reply = remove
            .unwrap()
            .execute(&mut keys, self.instant(), ITEMS, &[id.as_bytes()]);
        reply == Reply::Int(1)
    }

    fn wake_line(&mut self, node: usize, line: &str, arguments: &[&str]) -> String {
        let (now, number) = (self.instant(), |text: &str| text.parse::<u64>().unwrap());
        let (first, last) = self.servers[node]
            .lines
            .get(now, line)
            .unwrap_or("1 0")
            .split_once(' ')
            .unwrap();
        let (first, last) = (number(first), number(last));
        for ticket in (first + 1..=last.min(first + number(arguments[1]))).rev() {
            let (keys, woken) = (
                &mut self.servers[node].lines,
                format!("{line}:{ticket}:first"),
            );
            if keys.get(now, &format!("{line}:{ticket}")).is_none() {
                continue;
            }
            if keys.get(now, &woken).is_some() {
                break;
            }
            keys.set(now, &woken, "1", Some(duration(number(arguments[0]))));
            self.invalidate(node, &woken);
        }
        encode(&Reply::Int(0))
    }
}

/// Reads the fencing token and the id of a claim, or the time and the id of a dead letter.
fn number_and_id(reply: &Reply) -> Option<(u64, String)> {
    let Reply::Array(fields) = reply else {
        return None;
    };
    let [Reply::Text(number), Reply::Text(id), ..] = &fields[..] else {
        panic!("{fields:?}")
    };
    let [number, id] = [number, id].map(|text| str::from_utf8(text).unwrap());
    Some((number.parse().unwrap(), id.to_owned()))
}
