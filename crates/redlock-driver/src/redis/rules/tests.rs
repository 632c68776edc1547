//! Runs the machine with random requests, replies, faults and times, and judges it by the bytes
//! that it writes.

use std::assert_matches;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::hash::BuildHasher as _;
use std::io;
use std::iter;
use std::sync::Arc;
use std::time::Duration;

use foldhash::quality::FixedState;
use redis::Value;
use redlock_core::{Cause, CauseKind, Fault, Instant, Reply, Token, script};

use super::pipeline::{BatchId, CallResult, Delivery, Entry, Repeat};
use super::requests::repeated_releases::MAX_PENDING;
use super::testing::at;
use super::{
    MAX_RETIRED, NodeKind, NodeMachine, Output, PrimaryStatus, RerouteScope, TICK_INTERVAL,
};
use crate::redis::codec;
use crate::redis::connect::Resolved;
use crate::redis::rules::NextQuery;
use crate::redis::sentinel::{Primary, SentinelVerdict, View};
use crate::redis::testing::{STOCK_INFO, stock_reply};
use crate::redis::testing::{delayed_release, delete, extend, fenced, on_two_keys, set, words};
use crate::request::{NodeSettings, Request, RequestId, Role, SendOptions};

/// Names a request: its role as a number, and its token. Each token has one request of each role at
/// most.
type Name = (u8, u8);

const ACQUIRE: u8 = Role::Acquire as u8;
const EXTEND: u8 = Role::Extend as u8;
const RELEASE: u8 = Role::Release as u8;

/// A batch on its way: the requests of each command, and its name.
type Written = (BatchId, Vec<Vec<Name>>, Vec<String>);

struct World {
    machine: NodeMachine<Name>,
    is_unmanaged: bool,
    seed: u64,
    draws: u64,
    now: u64,
    is_dialling: bool,
    /// The unanswered batches on each open connection.
    connections: BTreeMap<u64, VecDeque<Written>>,
    sent: BTreeSet<Name>,
    awaited: BTreeMap<Name, RequestId>,
    /// How many tries of each request were executed, or may be.
    executions: BTreeMap<Name, u32>,
    /// Tokens whose release was executed or cancelled.
    released: BTreeSet<u8>,
    seen: BTreeSet<&'static str>,
    /// How many failovers there were.
    term: u64,
}

impl World {
    fn new(seed: u64) -> Self {
        let is_unmanaged = seed.is_multiple_of(4);
        let machine = match seed % 4 {
            0 => NodeMachine::unmanaged(seed),
            1 => started(NodeKind::sentinel(), seed),
            _ => started(NodeKind::Standalone, seed),
        };
        let connections = is_unmanaged
            .then_some((0, VecDeque::new()))
            .into_iter()
            .collect();
        let (sent, awaited, executions, released, seen) = Default::default();
        let mut world = Self {
            machine,
            is_unmanaged,
            seed,
            draws: 0,
            now: 0,
            is_dialling: false,
            connections,
            sent,
            awaited,
            executions,
            released,
            seen,
            term: 0,
        };
        world.name_primary();
        world
    }

    /// Passes a view that covers all replies so far.
    fn name_primary(&mut self) {
        let verdict = SentinelVerdict::Primary(Primary {
            host: "server".into(),
            port: 1,
        });
        let view = View {
            verdict,
            term: self.term,
            covered_until: Some(self.now()),
            is_complete: true,
            ..View::default()
        };
        self.machine.on_view(self.now(), &view);
    }

    fn below(&mut self, limit: usize) -> usize {
        self.draws += 1;
        FixedState::default().hash_one((self.seed, self.draws)) as usize % limit.max(1)
    }

    fn now(&self) -> Instant {
        Instant::from_epoch(Duration::from_millis(self.now))
    }

    fn step(&mut self) {
        match self.below(20) {
            0..6 => self.send(),
            6..9 => self.write(),
            9..13 => self.reply(true),
            13..16 => self.end_dial(true),
            16..18 => {
                let millis = [1, 30, 100, 1_100][self.below(4)];
                self.pass(millis);
            }
            18 => self.cancel(),
            _ if !self.is_unmanaged && self.below(4) == 0 => {
                // A failover of 100 ms.
                self.term += 1;
                self.machine.on_view(
                    self.now(),
                    &View {
                        verdict: SentinelVerdict::Failover,
                        term: self.term,
                        ..View::default()
                    },
                );
                self.take_outputs();
                self.pass(100);
                self.name_primary();
            }
            _ if self.below(2) == 0 => self.name_primary(),
            _ => (0..8).for_each(|_| self.send()),
        }
        self.take_outputs();
    }

    /// Sends the next request of one of the latest tokens.
    fn send(&mut self) {
        let next = self.sent.range(..(EXTEND, 0)).count() + 1;
        let token = next
            .saturating_sub(self.below(3) * self.below(4))
            .clamp(1, 250) as u8;
        let deadline = self.now + [0, 50, 500, 500][self.below(4)];
        let request = match (self.sent.contains(&(ACQUIRE, token)), self.below(5)) {
            (false, 0..3) => set(token, deadline),
            (false, _) => fenced(token, deadline),
            (true, 0) => extend(token, deadline),
            (true, 1) => delayed_release(token, deadline, self.now + 700),
            (true, _) => delete(token, deadline),
        };
        let mut request = if token.is_multiple_of(7) {
            on_two_keys(&request)
        } else {
            request
        };
        if request.role == Role::Acquire && token.is_multiple_of(2) {
            request.further_timeouts = 3;
        }

        let name = (request.role as u8, token);
        if self.sent.insert(name) {
            let options = SendOptions {
                urgent: self.below(8) == 0,
                ..SendOptions::default()
            };
            let id = self.machine.send(self.now(), request, name, options);
            self.awaited.insert(name, id);
        }
    }

    fn cancel(&mut self) {
        let at = self.below(self.awaited.len());
        let Some((&name, &id)) = self.awaited.iter().nth(at) else {
            return;
        };
        assert_eq!(self.machine.cancel(id), Some(name));
        self.awaited.remove(&name);
        self.released.extend((name.0 == RELEASE).then_some(name.1));
    }

    fn write(&mut self) {
        let can_write = self.machine.can_write();
        let Some(batch) = self.machine.poll_write(self.now()) else {
            // A fallback may have refused all that waited.
            return assert!(
                !can_write || (self.machine.host().is_fallback() && !self.machine.can_write())
            );
        };
        let is_fallback = self.machine.host().is_fallback()
            && self.machine.connections().is_current(batch.id.generation);
        let commands: Vec<_> = batch
            .commands
            .to_pipeline()
            .cmd_iter()
            .map(|it| names(&words(it)))
            .collect();
        assert!(commands.len() == 1 || !self.is_unmanaged);
        let before = self
            .connections
            .get_mut(&batch.id.generation)
            .expect("an open connection");
        for name in commands.iter().flatten() {
            let tries = self.executions.entry(*name).or_default();
            *tries += 1;
            assert!(
                *tries == 1 || name.0 == RELEASE,
                "{name:?} may be executed twice"
            );
            assert!(
                name.0 != ACQUIRE || !is_fallback,
                "{name:?} is written to a fallback"
            );
            let release = &(RELEASE, name.1);
            let is_behind = before
                .iter()
                .flat_map(|it| it.1.iter().flatten())
                .any(|it| it == release);
            assert!(
                name.0 != ACQUIRE || !is_behind,
                "{name:?} is written behind its release"
            );
            self.seen.extend((*tries > 1).then_some("repeated release"));
        }
        self.seen.extend(
            commands
                .iter()
                .any(|names| names.len() > 1)
                .then_some("joined deletes"),
        );
        let verbs = batch
            .commands
            .to_pipeline()
            .cmd_iter()
            .map(|it| words(it).remove(0))
            .collect();
        before.push_back((batch.id, commands, verbs));
        assert!(self.machine.on_written(batch.id));
    }

    /// Ends the oldest call on one of the connections; on a user's connection, any call.
    fn reply(&mut self, may_fail: bool) {
        let connection = self.below(self.connections.len());
        let call = self.below(3);
        let Some(calls) = self.connections.values_mut().nth(connection) else {
            return;
        };
        let call = if self.is_unmanaged {
            call.min(calls.len().saturating_sub(1))
        } else {
            0
        };
        let Some((batch, commands, verbs)) = calls.remove(call) else {
            return;
        };
        let values = match may_fail && self.below(10) == 0 {
            true => Err(io::Error::from(io::ErrorKind::BrokenPipe).into()),
            false => Ok(commands
                .iter()
                .zip(verbs)
                .map(|(names, verb)| self.execute(names, &verb, may_fail))
                .collect()),
        };
        self.machine.on_replies(
            self.now(),
            batch,
            CallResult {
                values,
                at_once: false,
            },
        );
    }

    fn execute(&mut self, names: &[Name], verb: &str, may_fail: bool) -> Value {
        match verb {
            "INFO" => return Value::BulkString(STOCK_INFO.into()),
            "ROLE" => return redis::parse_redis_value(b"*3\r\n+master\r\n:0\r\n*0\r\n").unwrap(),
            _ => {}
        }
        if verb == "DELIFEQ" || (may_fail && self.below(8) == 0) {
            let errors = [
                "LOADING",
                "READONLY",
                if verb == "EVALSHA" {
                    "NOSCRIPT"
                } else {
                    "BUSY"
                },
            ];
            names
                .iter()
                .for_each(|name| *self.executions.get_mut(name).unwrap() -= 1);
            let error = if verb == "DELIFEQ" {
                "ERR unknown command"
            } else {
                errors[self.below(3)]
            };
            return redis::parse_redis_value(format!("-{error}\r\n").as_bytes()).unwrap();
        }
        let first = names
            .iter()
            .filter(|name| name.0 != RELEASE || self.released.insert(name.1));
        Value::Int(first.count() as i64)
    }

    fn end_dial(&mut self, may_fail: bool) {
        if !std::mem::take(&mut self.is_dialling) {
            return;
        }
        if may_fail && self.below(4) == 0 {
            return self
                .machine
                .on_dial_failed(self.now(), Cause::new(CauseKind::Unreachable));
        }
        let is_fallback = may_fail && self.below(8) == 0;
        let now = self.now();
        let mut resolved = Resolved::default();
        resolved.failure = is_fallback.then(|| Cause::new(CauseKind::Unreachable));
        let Some(generation) = self.machine.on_dialled(self.now(), resolved) else {
            return assert!(is_fallback, "the dial was not cancelled");
        };
        greet(&mut self.machine, now, generation);
        self.connections.insert(generation, VecDeque::new());
    }

    /// Lets time pass, and calls the machine only if it has asked for that.
    fn pass(&mut self, millis: u64) {
        self.now += millis;
        if self
            .machine
            .next_timeout()
            .is_some_and(|at| at <= self.now())
        {
            self.machine.handle_timeout(self.now());
        }
        assert!(self.machine.next_timeout().is_none_or(|at| at > self.now()));
        let is_up = self.machine.phase().is_up();
        let waiting = self.machine.waiting().entries();
        // A renewal waits on only for a connection that has stalled or is being tested.
        let keeps_renewals = !is_up && self.machine.connections().late().is_some();
        let waiting = waiting
            .iter()
            .filter(|it| !(keeps_renewals && it.request.role == Role::Extend));
        let ends = waiting.map(|entry| match entry.timeout {
            Some(timeout) if is_up => timeout,
            _ => entry.request.deadline,
        });
        let is_late = ends.min().is_some_and(|end| end <= self.now());
        assert!(
            !is_late || self.is_unmanaged,
            "a request waits beyond its deadline in {:?}",
            self.machine.phase()
        );
    }

    fn take_outputs(&mut self) {
        while let Some(output) = self.machine.poll_output() {
            assert!(!self.is_unmanaged, "{output:?}");
            match output {
                Output::Dial | Output::CancelDial => self.is_dialling = output == Output::Dial,
                Output::Close(generation) => {
                    assert!(self.connections.remove(&generation).is_some());
                }
                Output::Health(_) => self
                    .seen
                    .extend(self.machine.phase().is_down().then_some("down")),
                Output::Failover { .. } => self.seen.extend(["failover"]),
                Output::AskSentinels(_) => {
                    self.seen
                        .extend((self.machine.kind().held().count() > 0).then_some("held reply"));
                }
                Output::Left(..)
                | Output::Stalled { .. }
                | Output::Redial { .. }
                | Output::Reroute
                | Output::ReportRead
                | Output::Moved
                | Output::QueryGuard(..)
                | Output::Restarted(_)
                | Output::NoAge { .. }
                | Output::WaitRefusal(_)
                | Output::ListReplicas
                | Output::Notice(_)
                | Output::ReplicaOnline(_)
                | Output::AskCluster(_)
                | Output::CountReplicas(_)
                | Output::Unacknowledged
                | Output::NotReplaced(_) => {}
            }
        }
        assert!(self.connections.len() <= MAX_RETIRED + 1);
        self.seen
            .extend((self.connections.len() > 2).then_some("several retired connections"));
        let mut replies = VecDeque::new();
        self.machine.take_replies(&mut replies);
        for (name, reply) in replies.into_iter().map(|it| (it.sink, it.reply)) {
            assert!(
                self.awaited.remove(&name).is_some(),
                "{name:?} has a second reply"
            );
            if matches!(reply, Err(Fault::NotExecuted(_)) | Ok(Reply::Error(_))) {
                assert_eq!(
                    self.executions.get(&name).unwrap_or(&0),
                    &0,
                    "{name:?}: {reply:?}"
                );
            }
        }
        while self.is_unmanaged && self.machine.can_write() {
            self.write();
        }
    }

    /// Ends the faults. Then each request has its reply, each release is executed, and one
    /// connection is left unless the node has not been used since it went down.
    fn heal(&mut self) {
        for _ in 0..60 {
            self.pass(100);
            self.name_primary();
            self.take_outputs();
            self.end_dial(false);
            self.take_outputs();
            while self.machine.can_write()
                || self.connections.values().any(|calls| !calls.is_empty())
            {
                self.write();
                self.reply(false);
                self.take_outputs();
            }
        }
        assert!(self.awaited.is_empty(), "{:?}", self.awaited);
        assert!(!self.machine.has_pending_releases());
        assert_eq!(
            (self.connections.len(), self.machine.unanswered()),
            (usize::from(!self.machine.phase().is_down()), 0)
        );
        for (_, token) in self.sent.range((RELEASE, 0)..) {
            let is_stored = self
                .executions
                .get(&(ACQUIRE, *token))
                .is_some_and(|tries| *tries > 0);
            assert!(
                !is_stored || self.released.contains(token),
                "token {token} is left"
            );
        }
    }
}

fn started<S>(kind: NodeKind<S>, seed: u64) -> NodeMachine<S> {
    let mut machine = NodeMachine::new(kind, NodeSettings::default(), Arc::default());
    machine.on_task_started(seed);
    machine
}

/// Lets a stock server reply to the queries of a dial.
fn greet<S>(machine: &mut NodeMachine<S>, now: Instant, generation: u64) {
    let mut query = machine.dial_query(now).unwrap();
    let commands = query.commands(now).to_pipeline();
    let replies = commands
        .cmd_iter()
        .map(|it| codec::reply(stock_reply(&words(it)).unwrap()));

    let Ok(NextQuery::Done(greeting)) = query.on_result(now, Ok(replies.collect())) else {
        panic!("one round trip is enough");
    };
    machine.on_greeting(now, generation, greeting);
}

fn shard<S>() -> NodeMachine<S> {
    let last_id = Arc::default();
    started(NodeKind::shard(last_id), 0)
}

fn replies_of<S>(machine: &mut NodeMachine<S>) -> VecDeque<Delivery<S>> {
    let mut replies = VecDeque::new();
    machine.take_replies(&mut replies);
    replies
}

/// Reads which requests a command carries.
fn names(words: &[String]) -> Vec<Name> {
    let is = |scripts: &[&str]| {
        let word = words.get(1).map_or("", String::as_str);
        scripts.iter().any(|text| {
            word == *text || (word.len() == 40 && word == redis::Script::new(text).get_hash())
        })
    };
    let acquires = [
        script::SET_NX_PX,
        script::SET_ALL_NX_PX,
        script::FENCED_ACQUIRE,
        script::FENCED_ACQUIRE_ALL,
    ];
    let extensions = [script::COMPARE_AND_PEXPIRE, script::COMPARE_AND_PEXPIRE_ALL];
    let role = if words[0] == "SET" || is(&acquires) {
        ACQUIRE
    } else if is(&extensions) {
        EXTEND
    } else {
        RELEASE
    };
    let tokens = words
        .iter()
        .skip(2)
        .filter(|word| word.len() == 2 * Token::LEN);
    let tokens = tokens.map(|word| u8::from_str_radix(&word[..2], 16).unwrap());
    // Without the ping and the replacement.
    tokens
        .filter(|token| (1..0xff).contains(token))
        .map(|token| (role, token))
        .collect()
}

#[test]
#[ignore = "slow"]
fn random_inputs_keep_the_rules() {
    let mut seen = BTreeSet::new();
    for seed in 0..if std::env::var_os("REDLOCK_LONG").is_some() {
        20_000
    } else {
        400
    } {
        let run = std::panic::catch_unwind(|| {
            let mut world = World::new(seed);
            (0..300).for_each(|_| world.step());
            if seed % 5 > 0 {
                world.heal();
            }
            world.machine.close(world.now());
            world.take_outputs();
            assert!(world.awaited.is_empty());
            assert!(world.machine.next_timeout().is_none());
            world.seen
        });
        seen.extend(run.unwrap_or_else(|_| panic!("seed {seed}")));
    }
    assert_eq!(
        seen,
        [
            "down",
            "failover",
            "held reply",
            "joined deletes",
            "repeated release",
            "several retired connections"
        ]
        .into()
    );
}

#[test]
fn pending_releases_are_bounded_and_end_when_their_keys_must_have_expired() {
    let mut machine = started(NodeKind::Standalone, 0);
    let send = |machine: &mut NodeMachine<()>, request: Request| {
        machine.send(at(0), request, (), SendOptions::default())
    };
    send(&mut machine, extend(1, 1));
    machine.on_dial_failed(at(0), Cause::new(CauseKind::Unreachable));
    for deadline in 999..1_000 + MAX_PENDING as u64 {
        send(&mut machine, delete(1, deadline));
    }
    // The oldest was dropped. The next has its deadline, a ttl of a second, 1/32 of it for the
    // clocks, and the margin.
    for (now, left) in [(62_031, MAX_PENDING), (62_531, MAX_PENDING - 500)] {
        machine.handle_timeout(at(now));
        assert_eq!(machine.releases().entries().count(), left);
    }
}

/// The task may get no processor between the end of the dial and its first write.
#[test]
fn request_that_has_its_connection_is_written_also_after_its_deadline() {
    let mut machine = started(NodeKind::Standalone, 0);
    machine.send(at(0), set(1, 100), (), SendOptions::default());
    machine.on_dialled(at(99), Resolved::default());
    machine.handle_timeout(at(101));
    assert!(replies_of(&mut machine).is_empty());
    assert!(machine.poll_write(at(101)).is_some());
}

#[test]
fn node_that_has_stopped_dialling_dials_for_a_release_that_times_out() {
    let mut machine = started(NodeKind::Standalone, 0);
    machine.send(at(0), extend(1, 100), (), SendOptions::default());
    machine.send(at(0), delete(2, 20_000), (), SendOptions::default());
    machine.on_dialled(at(0), Resolved::default());
    while let Some(batch) = machine.poll_write(at(0)) {
        machine.on_written(batch.id);
    }
    // The extension has no reply, so the connection is retired with the release on it. All dials
    // fail.
    let mut dials = Vec::new();
    while let Some(now) = machine.next_timeout().filter(|now| *now <= at(21_000)) {
        while machine.poll_output().is_some() {}
        machine.handle_timeout(now);
        if iter::from_fn(|| machine.poll_output()).any(|output| output == Output::Dial) {
            dials.push(now);
            machine.on_dial_failed(now, Cause::new(CauseKind::Unreachable));
        }
    }
    assert!(dials[..2] == [at(100), at(20_000)], "{dials:?}");
}

#[test]
fn connections_that_were_opened_together_are_replaced_at_different_times() {
    let seconds = (0..64).map(|seed| {
        let mut machine = started(NodeKind::Standalone, seed);
        machine.send(Instant::EPOCH, extend(1, 100), (), SendOptions::default());
        machine.on_dialled(Instant::EPOCH, Resolved::default());

        let end_of = |second: u64| at(1_000 * (second + 1)).saturating_sub(Duration::from_nanos(1));
        (0..60)
            .find(|second| machine.age().is_old(end_of(*second)))
            .unwrap()
    });
    assert_eq!(seconds.collect::<BTreeSet<_>>(), (25..30).collect());
}

#[test]
fn acquire_does_not_move_to_another_primary_behind_its_release() {
    let mut old = shard();
    for token in [1, 2] {
        old.send(at(0), set(token, 10), token, SendOptions::default());
    }
    old.on_release_sent(delete(1, 10).token.unwrap());

    let mut new = shard();
    for rerouted in old.take_rerouted(RerouteScope::All, |_| true) {
        new.adopt(at(0), rerouted.entry);
    }

    let waiting = new.waiting().entries().iter().map(|entry| entry.sink);
    assert_eq!(Vec::from_iter(waiting), [Some(2)]);
    let delivery = replies_of(&mut new).pop_front().unwrap();
    assert_eq!(delivery.sink, 1);
    assert_matches!(delivery.reply, Err(Fault::NotExecuted(_)));
}

#[test]
fn acquire_that_waits_at_another_primary_is_not_written_behind_its_repeated_release() {
    let mut machine = shard();
    for token in [1, 2] {
        machine.send(at(0), set(token, 10), token, SendOptions::default());
    }

    let mut release = Entry::new(RequestId(3), delete(1, 10), None);
    release.repeat = Some(Repeat::until(at(10_000)));
    machine.on_release_sent(release.request.token.unwrap());
    machine.adopt(at(0), release);

    let waiting = machine.waiting().entries().iter().map(|entry| entry.sink);
    assert_eq!(Vec::from_iter(waiting), [Some(2)]);
    let delivery = replies_of(&mut machine).pop_front().unwrap();
    assert_eq!(delivery.sink, 1);
    assert_matches!(delivery.reply, Err(Fault::NotExecuted(_)));
}

#[test]
fn repeated_release_stays_at_the_target_of_an_ask_until_that_is_replaced() {
    let mut machine = shard::<()>();
    let mut entry = Entry::new(RequestId(1), delete(1, 10), None);
    entry.repeat = Some(Repeat::until(machine.releases().key_expiry(&entry.request)));
    entry.asking = true;
    machine.adopt(at(0), entry);

    let mut leaves = |tick: u32, status, task_runs| {
        machine.on_tick(Instant::from_epoch(tick * TICK_INTERVAL), status, false);
        while task_runs && let Some(output) = machine.poll_output() {
            if output == Output::ReportRead {
                machine.on_read();
            }
        }
        !machine
            .take_rerouted(RerouteScope::All, |_| true)
            .is_empty()
    };
    assert!(!(0..8).any(|tick| leaves(tick, PrimaryStatus::Current, true)));
    // Ticks do not count while the task of the node does not run.
    assert!(!(8..20).any(|tick| leaves(tick, PrimaryStatus::Replaced, false)));
    assert_eq!(
        (20..30).find(|tick| leaves(*tick, PrimaryStatus::Replaced, true)),
        Some(24)
    );
}
