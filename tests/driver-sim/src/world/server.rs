//! Executes the commands of the Redis protocol on a `MemoryNode`.

use std::collections::BTreeSet;
use std::sync::Arc;

use redlock_core::{
    CommandExtras, FencingToken, HolderInfo, Intent, MemoryScript, Override, Reply, Ttl,
};
use redlock_driver::Holder;
use redlock_tests::harness::bulk;

use super::history::{Executed, Read, Role};
use super::line::is_line_key;
use super::link::{Event, Link, SentCommand};
use super::protocol::{Script, array_of, encode, parse_token};
use super::software::Software;
use super::state::State;
use crate::choices::Millis;
use crate::coverage::Situation;
use crate::exemptions::Exemption;

/// Where a command comes from.
#[derive(Clone, Copy)]
struct Source {
    link: usize,
    written_at: Millis,
}

/// The uptime, which counts whole seconds, ends a short guard after at most this time.
const LONGEST_GUARD: Millis = 3_000;

impl State {
    /// Executes a command and returns the bytes of its reply.
    pub(super) fn execute(&mut self, link: usize, command: &SentCommand) -> String {
        let (node, source) = (
            self.links[link].node,
            Source {
                link,
                written_at: command.written_at,
            },
        );
        let words: Vec<_> = command.words.iter().map(String::as_str).collect();
        self.links[link].executed += 1;
        self.links[link].has_served |= match words[..] {
            ["EVAL" | "EVALSHA", _, keys, ..] => keys != "0",
            [name, ..] => matches!(name, "SET" | "GET" | "PTTL" | "DELEX" | "DELIFEQ"),
            [] => false,
        };
        if let Some(reply) = self
            .execute_at_pod(link, &words)
            .or_else(|| self.execute_at_sentinel(link, &words))
            .or_else(|| self.execute_at_member(link, &words))
        {
            return reply;
        }
        if let ["GET" | "PTTL", key] = words[..]
            && self.has_unreported_expiry(node, key)
        {
            self.invalidate(node, key);
        }
        let number = self.links[link].server;
        let is_wait_refused = self.refuses_wait(link);
        let is_read_only = self.leads_to_replica(link) && !self.scenario.has_writable_replicas;
        let server = &mut self.servers[number];
        server.memory.set_read_only(is_read_only);
        let (has_scripts, software) = (self.scenario.has_scripts, self.scenario.software());
        match words[..] {
            [name, ..] if server.forbidden.contains(&name) => no_permission(name),
            ["AUTH", ..] => encode(&Reply::Ok),
            ["HELLO"] => {
                self.on_dial_step(link, self.now);
                array_of(["server", "redis", "version", software.redis_version()].map(bulk))
            }
            ["HELLO", "3", ..] => "%1\r\n+proto\r\n:3\r\n".to_owned(),
            ["INFO", ref sections @ ..] => {
                if self.asks_for_run(link, &words) {
                    self.on_dial_step(link, self.now);
                } else {
                    self.links[link].periodic_infos += 1;
                }
                self.info(link, sections)
            }
            ["CLIENT", "TRACKING", "ON"] => {
                let tracking = &mut self.servers[node].tracking;
                tracking.retain(|link| !self.links[*link].closed_by_client);
                tracking.push(link);
                self.links[link].tracked = Some(BTreeSet::new());
                encode(&Reply::Ok)
            }
            ["ROLE"] => self.role(link),
            ["CLUSTER", "NODES"] => {
                self.on_dial_step(link, self.now);
                bulk(&self.cluster_nodes(number))
            }
            ["CLIENT", "ID"] => {
                self.on_dial_step(link, self.now);
                format!(":{link}\r\n")
            }
            ["WAIT", ..] if is_wait_refused => self.refuse_wait(link),
            ["WAIT", wanted, _] => self.end_wait_for_replicas(link, wanted.parse().unwrap()),
            ["DELEX", ..] if software != Software::Redis8 => {
                "-ERR unknown command 'DELEX'\r\n".to_owned()
            }
            ["DELIFEQ", ..] if software != Software::Valkey9 => {
                "-ERR unknown command 'DELIFEQ'\r\n".to_owned()
            }
            ["DELIFEQ"] => "-ERR wrong number of arguments for 'delifeq' command\r\n".to_owned(),
            [name @ ("EVAL" | "EVALSHA"), ..] if !has_scripts => {
                // Without scripts there is no mark, so the guard ends by the uptime.
                let is_young = server
                    .started_at
                    .is_some_and(|at| self.now < at + LONGEST_GUARD);
                if is_young && Script::of(&command.words) == Some(Script::Mark) {
                    self.on_guard(link);
                }
                no_permission(name)
            }
            _ if self.now < server.loading_until => {
                "-LOADING Redis is loading the dataset in memory\r\n".to_owned()
            }
            ["PING"] => "+PONG\r\n".to_owned(),
            ["GET", key] => self.get(link, key),
            ["PTTL", key] => {
                let server = &self.servers[node];
                let keys = if is_line_key(key) {
                    &server.lines
                } else {
                    &server.memory
                };
                encode(&Reply::Int(keys.pttl(self.instant(), key).as_redis()))
            }
            ["SET", key, token, "NX", "PX", ttl] => {
                encode(&self.apply(source, Script::Set, &[key], &[token, ttl]))
            }
            ["SET", key, value, "IFEQ", token, "PX", ttl] if software == Software::Valkey9 => {
                let script = if value == token {
                    Script::Extend
                } else {
                    Script::DelayedRelease
                };
                // Unlike the script, this command says no to a key that has the new value already.
                let is_equal = self.lock_at(node, key).map(|(held, _)| held) == parse_token(token);
                encode(
                    &match self.apply(source, script, &[key], &[token, ttl, value]) {
                        Reply::Int(_) if is_equal => Reply::Ok,
                        Reply::Int(_) => Reply::Nil,
                        error => error,
                    },
                )
            }
            ["DELIFEQ", key, token] | ["DELEX", key, "IFEQ", token] => {
                self.count(if has_scripts {
                    software.name()
                } else {
                    Situation::DeleteWithoutScript.name()
                });
                encode(&self.apply(source, Script::Delete, &[key], &[token]))
            }
            [name @ ("EVAL" | "EVALSHA"), _, keys, ref rest @ ..] => {
                let script = Script::of(&command.words).unwrap();
                if script == Script::Queue {
                    return self.run_queue_script(link, &words);
                }
                if script == Script::NamedMark {
                    return self.run_named_mark(link, name, words[1]);
                }
                if !server.scripts.contains(&script) {
                    if name == "EVALSHA" {
                        // Without `INFO`, a client takes each server that lacks the mark for a new one.
                        let may_be_new = server.started_at.is_some() || !self.scenario.has_info;
                        if script == Script::Mark && may_be_new {
                            self.on_guard(link);
                        }
                        self.count(Situation::NoScript.name());
                        return "-NOSCRIPT No matching script. Please use EVAL.\r\n".to_owned();
                    }
                    server.scripts.push(script);
                }
                self.count(script.name());
                let (keys, arguments) = rest.split_at(keys.parse().unwrap());
                if script == Script::Mark {
                    return bulk("redlock: open");
                }
                if script == Script::Nothing {
                    return encode(&Reply::Int(0));
                }
                if script == Script::Line {
                    return self.run_line_script(node, keys[0], arguments);
                }
                // It adds 2 if the user may run the command that compares and deletes.
                encode(&match self.apply(source, script, keys, arguments) {
                    Reply::Int(deleted) if script == Script::DeleteAndCheck => {
                        Reply::Int(deleted + 2)
                    }
                    reply => reply,
                })
            }
            _ => panic!("the simulated server does not know this command: {words:?}"),
        }
    }

    /// Returns whether a command is a query for which calls wait: the `INFO` of a dial or of a long
    /// guard, or a dial's `CLIENT ID` or count of the replicas. Each other `INFO` follows a batch.
    pub(super) fn asks_for_run(&self, link: usize, words: &[impl AsRef<str>]) -> bool {
        match words {
            [name] => name.as_ref() == "INFO" && !self.links[link].has_served,
            [name, wanted, _] => name.as_ref() == "WAIT" && wanted.as_ref() == "0",
            [name, argument] => matches!(
                (name.as_ref(), argument.as_ref()),
                ("INFO", "server") | ("CLIENT", "ID")
            ),
            _ => false,
        }
    }

    /// Notes that a query of a dial is executed, is answered or breaks at this time. An attempt that
    /// has waited for it runs until its timeout, and its call then begins again.
    pub(super) fn on_dial_step(&mut self, link: usize, at: Millis) {
        self.delay_client_of(link, Exemption::Dial, at + self.scenario.timeout);
    }

    /// Notes that a client has found no mark on a restarted or promoted server. Its calls wait until it asks again.
    pub(super) fn on_guard(&mut self, link: usize) {
        let Link { client, server, .. } = self.links[link];
        let asks_again_at = self.now + 200 + self.scenario.timeout;

        self.disturb(client, self.node_of(server), asks_again_at);
        self.delays[client].expect(Exemption::Guard, asks_again_at);
        self.links[link].guarded_at = Some(self.now);
    }

    /// Notes a command that may ask for the mark. If a client gets no useful reply to that during a
    /// guard, its calls wait until the guard has run out.
    pub(super) fn on_guard_query(&mut self, link: usize, words: &[String], has_fault: bool) {
        let Some(guarded_at) = self.links[link].guarded_at else {
            return;
        };

        let is_loading = self.now < self.servers[self.links[link].server].loading_until;
        let reads_mark = || matches!(Script::of(words), Some(Script::Mark | Script::NamedMark));
        if (has_fault || is_loading) && reads_mark() {
            self.delay_client_of(link, Exemption::Guard, guarded_at + LONGEST_GUARD);
        }
    }

    /// Notes that a server freezes. The clients that wait for its guard get no reply to their next
    /// query, so their calls wait until the guard has run out.
    pub(super) fn on_freeze_in_guard(&mut self, server: usize) {
        for link in 0..self.links.len() {
            let Link { guarded_at, .. } = self.links[link];
            let is_waiting = |at: &Millis| self.now <= at + 200 + self.scenario.timeout;

            if self.links[link].server == server
                && let Some(guarded_at) = guarded_at.filter(is_waiting)
            {
                self.delay_client_of(link, Exemption::Guard, guarded_at + LONGEST_GUARD);
            }
        }
    }

    /// Returns whether a connection of a client has failed in a guard that may have lasted until `since`.
    pub(crate) fn has_failed_in_guard(&self, client: usize, since: Millis) -> bool {
        let mut failed = self
            .links
            .iter()
            .filter(|it| it.client == client && it.is_silent);
        failed.any(|it| it.guarded_at.is_some_and(|at| since < at + LONGEST_GUARD))
    }

    /// Notes a new link. If the server has fallen silent during its guard, the calls that have
    /// waited for that guard begin again.
    pub(super) fn end_wait_for_guard(&mut self, link: usize) {
        let Link { client, server, .. } = self.links[link];
        let is_in_guard = |it: &Link| {
            let is_recent = |at| self.now < at + LONGEST_GUARD;
            it.client == client && it.server == server && it.guarded_at.is_some_and(is_recent)
        };

        if self.links.iter().any(is_in_guard) {
            self.delays[client].expect(Exemption::Guard, self.now);
        }
    }

    /// Reports the change of a key to the clients that have read it since its last change. In a cluster only the
    /// shard of the key does so, and not one that had its slot before.
    pub(super) fn invalidate(&mut self, node: usize, key: &str) {
        self.servers[node].expiring.remove(key);
        for place in 0..self.servers[node].tracking.len() {
            let link = self.servers[node].tracking[place];
            if self.shard_of(self.links[link].server) == self.shard_with(node, key)
                && self.links[link]
                    .tracked
                    .as_mut()
                    .is_some_and(|keys| keys.remove(key))
            {
                self.note_link(link, format_args!("invalidate {key}"));
                self.reply(
                    link,
                    format!(">2\r\n{}*1\r\n{}", bulk("invalidate"), bulk(key)).into_bytes(),
                );
            }
        }
    }

    /// Reports that a key has expired, unless the server waits for a command that touches it.
    pub(super) fn expire(&mut self, node: usize, key: &str) {
        if !self.scenario.expires_lazily {
            self.invalidate(node, key);
        } else if self.has_unreported_expiry(node, key) {
            self.waits.expired_at = Some(self.now);
        }
    }

    fn has_unreported_expiry(&self, node: usize, key: &str) -> bool {
        self.servers[node]
            .expiring
            .get(key)
            .is_some_and(|at| *at <= self.now)
    }

    fn get(&mut self, link: usize, key: &str) -> String {
        let node = self.links[link].node;
        if let Some(keys) = &mut self.links[link].tracked {
            keys.insert(key.to_owned());
        }
        if is_line_key(key) {
            return self.servers[node]
                .lines
                .get(self.instant(), key)
                .map_or_else(|| encode(&Reply::Nil), bulk);
        }
        let value = self.servers[node]
            .memory
            .get(self.instant(), key)
            .map(str::to_owned);
        if key == super::queue::ADDED {
            return value.as_deref().map_or_else(|| encode(&Reply::Nil), bulk);
        }
        let holder = value
            .as_ref()
            .map(|value| Holder::from_value(value.as_bytes()));
        self.history.reads.push(Read {
            at: self.now,
            node,
            key: key.to_owned(),
            holder,
        });
        let Some((value, (_, expires_at))) = value.zip(self.lock_at(node, key)) else {
            return encode(&Reply::Nil);
        };
        self.servers[node]
            .expiring
            .insert(key.to_owned(), expires_at);
        self.schedule(expires_at, Event::Expire(node, key.to_owned()));
        bulk(&value)
    }

    /// Does what the script does, and records that.
    fn apply(
        &mut self,
        source: Source,
        script: Script,
        mut keys: &[&str],
        arguments: &[&str],
    ) -> Reply {
        let token = parse_token(arguments[0]).unwrap();
        let ttl = || Ttl::from_millis(arguments[1].parse().unwrap()).expect("a ttl is not zero");
        let mut extras = CommandExtras::default();
        let (role, intent) = match script {
            Script::Nothing | Script::Mark | Script::NamedMark => return Reply::Int(0),
            // Its last argument has the tokens that it replaces.
            Script::Restore => match arguments.get(3) {
                Some(_) => {
                    let fence = (*keys.split_off_last().unwrap()).into();
                    let ttl = ttl();
                    (Role::Acquire, Intent::FencedAcquire { fence, token, ttl })
                }
                None => (Role::Acquire, Intent::SetNxPx { token, ttl: ttl() }),
            },
            Script::Line | Script::Queue => unreachable!("it changes no lock"),
            Script::JoinedDeletes => return self.delete_each(source, keys, arguments),
            Script::Set | Script::SetAll | Script::TakeOver => {
                (Role::Acquire, Intent::SetNxPx { token, ttl: ttl() })
            }
            Script::Fenced
            | Script::FencedWithProposal
            | Script::FencedAll
            | Script::FencedTakeOver
            | Script::RaiseCounter => {
                let fence: Arc<str> = (*keys.split_off_last().unwrap()).into();
                self.history.counters.insert(token, Arc::clone(&fence));
                extras.proposal = (script != Script::Fenced).then(|| arguments[2].parse().unwrap());
                let role = if script == Script::RaiseCounter {
                    Role::RaiseCounter
                } else {
                    Role::Acquire
                };
                (
                    role,
                    Intent::FencedAcquire {
                        fence,
                        token,
                        ttl: ttl(),
                    },
                )
            }
            Script::Extend | Script::ExtendAll => (
                Role::Extend,
                Intent::CompareAndPexpire { token, ttl: ttl() },
            ),
            Script::Delete | Script::DeleteAll | Script::DeleteAndCheck => {
                (Role::Delete, Intent::CompareAndDelete { token })
            }
            Script::DelayedRelease => {
                let ticket = self.history.take_overs.get(&token).copied();
                let role = if ticket == parse_token(arguments[2]) {
                    Role::ReturnTicket(ttl().as_millis())
                } else {
                    Role::DelayedRelease(ttl().as_millis())
                };
                (role, Intent::CompareAndPexpire { token, ttl: ttl() })
            }
        };
        let keys: Arc<[Arc<str>]> = keys.iter().copied().map(Arc::from).collect();
        extras.resources = (keys.len() > 1).then(|| Arc::clone(&keys));
        let (Link { client, node, .. }, now) = (&self.links[source.link], self.instant());
        let (client, node) = (*client, *node);
        let before: Vec<_> = keys.iter().map(|key| self.lock_at(node, key)).collect();
        self.check_value(token, arguments[0]);
        let holder = HolderInfo::parse(arguments[0].as_bytes()).map(|(holder, _)| holder);
        let in_memory = if script == Script::DelayedRelease {
            let replacement = parse_token(arguments[2]).unwrap();
            if matches!(role, Role::DelayedRelease(_)) {
                self.history.replaced.insert(replacement, token);
            }
            MemoryScript::DelayedRelease(replacement)
        } else if script == Script::Restore {
            let (replaced, others) = arguments.split_last().unwrap();
            let number = others.get(2).map(|number| number.parse().unwrap());
            MemoryScript::Replace(number.and_then(FencingToken::new), (*replaced).to_owned())
        } else {
            MemoryScript::of(script.overridden(arguments), None)
        };
        if let MemoryScript::Override(Override::TakeOver(ticket)) = in_memory {
            self.history.take_overs.insert(token, ticket);

            // A take-over that fails may free the resource.
            if let Some(lease) = self.history.leases.get_mut(&ticket) {
                lease.kept_until = 0;
            }
        }
        let memory = &mut self.servers[node].memory;
        let reply =
            memory.execute_script(now, &keys[0], &intent, &extras, &in_memory, holder.as_ref());
        if matches!(reply, Reply::Error(_)) {
            return reply;
        }
        let is_done = matches!(reply, Reply::Ok | Reply::Int(1) | Reply::Text(_));
        self.links[source.link].has_written |=
            is_done && matches!(role, Role::Extend | Role::RaiseCounter);
        for (key, before) in keys.iter().zip(&before) {
            if self.lock_at(node, key) != *before {
                self.links[source.link].has_written = true;
                self.leave_old_key(node, key);
                self.invalidate(node, key);
            }
        }
        self.on_locks_changed(&keys);
        if role == Role::Acquire
            && is_done
            && self.history.grants(token).count() + 1 == self.scenario.quorum()
        {
            self.on_granted(&keys);
        }
        let executed = Executed {
            at: self.now,
            written_at: source.written_at,
            client,
            node,
            keys,
            role,
            is_done,
            found: before
                .into_iter()
                .flatten()
                .map(|(token, _)| token)
                .collect(),
            is_restore: script == Script::Restore,
            link: source.link,
        };
        self.check_command(token, &executed);
        self.history
            .commands
            .entry(token)
            .or_default()
            .push(executed);
        reply
    }

    fn delete_each(&mut self, source: Source, keys: &[&str], tokens: &[&str]) -> Reply {
        let delete =
            |(key, token): (&&str, &&str)| self.apply(source, Script::Delete, &[key], &[token]);
        let replies: Vec<_> = keys.iter().zip(tokens).map(delete).collect();
        match replies
            .iter()
            .find(|reply| matches!(reply, Reply::Error(_)))
        {
            Some(error) => error.clone(),
            None if replies.contains(&Reply::Int(0)) => Reply::Array(replies),
            None => Reply::Int(replies.len() as i64),
        }
    }
}

fn no_permission(command: &str) -> String {
    let name = command.to_lowercase();
    format!("-NOPERM User locker has no permissions to run the '{name}' command\r\n")
}
