//! Tests of the protections, with the default settings. This file has the server that they share.
//!
//! Replies take no time.

mod eviction;
mod failover;
mod key_checks;
mod replicas;
mod restart;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use redis::Value;
use redlock_core::{Fault, Instant, Problem, Reply, script};

use super::NodeMachine;
use crate::redis::codec::{self, Greeting, PackedPipeline};
use crate::redis::connect::Resolved;
use crate::redis::rules::kind::NodeKind;
use crate::redis::rules::outbox::{GuardQuery, Notice, Output};
use crate::redis::rules::pipeline::CallResult;
use crate::redis::rules::protections::dial_query::{DialQuery, NextQuery};
use crate::redis::rules::testing::at;
use crate::redis::testing::{STOCK_INFO, token, words};
use crate::request::{NodeSettings, Request, SendOptions};

/// A machine, its server, and the task between them.
struct Node {
    machine: NodeMachine<usize>,
    millis: u64,
    server: Server,
    /// The server to which the address leads, if that is not the one of the current connection.
    other: Option<Server>,
    dials: usize,
    guard_query: Option<(u64, GuardQuery)>,
    results: Vec<Option<Result<Reply, Fault>>>,
    notices: Vec<Notice>,
}

struct Server {
    fields: BTreeMap<String, String>,
    /// The digests in its script cache, as far as they are those of marks.
    marks: BTreeSet<String>,
    /// The replies to commands, by their names, that differ from a stock server's yes.
    replies: BTreeMap<&'static str, Value>,
    /// The keys that `GET` does not find. All others have the token 1.
    missing: BTreeSet<String>,
    /// It closes the connection at the next command.
    hangs_up: bool,
    refuses_dials: bool,
    /// The names of the commands that it has got.
    commands: Vec<String>,
}

impl Node {
    /// Makes a node whose server has these fields in its `INFO`, in place of those of a stock server.
    fn new(fields: &str) -> Self {
        let mut server = Server {
            fields: BTreeMap::new(),
            marks: BTreeSet::new(),
            replies: BTreeMap::new(),
            missing: BTreeSet::new(),
            hangs_up: false,
            refuses_dials: false,
            commands: Vec::new(),
        };
        server.set(STOCK_INFO);
        server.set(fields);
        Self::on(server, NodeSettings::default())
    }

    fn on(server: Server, settings: NodeSettings) -> Self {
        Self {
            machine: NodeMachine::new(NodeKind::Standalone, settings, Arc::default()),
            millis: START,
            server,
            other: None,
            dials: 0,
            guard_query: None,
            results: Vec::new(),
            notices: Vec::new(),
        }
    }

    const fn now(&self) -> Instant {
        at(self.millis)
    }

    /// Sends a request with a timeout of 500 ms. Returns its number for [`result`](Self::result).
    fn send(&mut self, mut request: Request) -> usize {
        request.deadline = at(self.millis + 500);
        let number = self.results.len();
        self.results.push(None);

        self.machine
            .send(self.now(), request, number, SendOptions::default());
        self.run();
        number
    }

    /// Returns the watch of a lease with the token 1, which has just acquired these keys.
    fn watch(&self, keys: &[&str]) -> Request {
        let keys: Vec<Arc<str>> = keys.iter().copied().map(Arc::from).collect();
        Request::restart_watch(
            &keys,
            Some(token(1)),
            self.now(),
            Duration::from_millis(500),
        )
    }

    fn result(&self, number: usize) -> Option<&Result<Reply, Fault>> {
        self.results[number].as_ref()
    }

    /// Sends a request that must end without delay.
    fn call(&mut self, request: Request) -> Result<Reply, Fault> {
        let number = self.send(request);
        self.results[number].take().expect("a result")
    }

    /// Lets time pass, in steps of 10 ms.
    fn pass(&mut self, millis: u64) {
        for _ in 0..millis / 10 {
            self.millis += 10;
            self.machine.handle_timeout(self.now());
            self.run();
        }
    }

    /// Does what the task of the node would do at this time.
    fn run(&mut self) {
        // A `WAIT` takes no time here, so the machine would repeat it without end.
        for _ in 0..8 {
            self.carry_out();
            self.query_guard();
            self.write();
        }

        let mut replies = VecDeque::new();
        self.machine.take_replies(&mut replies);
        for (number, result) in replies.into_iter().map(|it| (it.sink, it.reply)) {
            self.results[number] = Some(result);
        }
    }

    fn carry_out(&mut self) {
        while let Some(output) = self.machine.poll_output() {
            match output {
                Output::Dial => self.dial(),
                Output::QueryGuard(generation, query) => {
                    self.guard_query = Some((generation, query));
                }
                Output::Notice(notice) => self.notices.push(notice),
                _ => {}
            }
        }
    }

    fn dial(&mut self) {
        let now = self.now();
        if self.server.refuses_dials {
            return self.machine.on_dial_failed(now, Problem::Refused.cause());
        }

        self.dials += 1;
        self.swap_servers();

        let greeting = self.machine.dial_query(now).map(|query| self.greet(query));
        if self.machine.decline_connection(now, greeting.as_ref()) {
            return self.swap_servers();
        }
        self.other = None;

        let Some(generation) = self.machine.on_dialled(now, Resolved::default()) else {
            return;
        };
        if let Some(greeting) = greeting {
            self.machine.on_greeting(now, generation, greeting);
        }
    }

    fn swap_servers(&mut self) {
        if let Some(other) = &mut self.other {
            std::mem::swap(&mut self.server, other);
        }
    }

    fn greet(&mut self, mut query: DialQuery) -> Greeting {
        let now = self.now();
        loop {
            let replies = self.server.call(&query.commands(now));
            if let NextQuery::Done(greeting) = query.on_result(now, Ok(replies)).unwrap() {
                return greeting;
            }
        }
    }

    fn query_guard(&mut self) {
        let now = self.now();
        let is_due = |(_, query): &mut (u64, GuardQuery)| query.at() <= now;
        let Some((generation, query)) = self.guard_query.take_if(is_due) else {
            return;
        };

        let mut commands = PackedPipeline::default();
        match query {
            GuardQuery::Run(_) => {
                let query = self.machine.repeated_dial_query(now).unwrap();
                let greeting = self.greet(query);
                return self.machine.on_greeting(now, generation, greeting);
            }
            GuardQuery::ReadMark(_, mark) => mark.pack_read(&mut commands),
            GuardQuery::LeaveMark(_, mark) => mark.pack_leave(&mut commands),
        }
        let is_marked = self.server.call(&commands)[0] == Reply::Ok;
        self.machine.on_mark(now, generation, is_marked);
    }

    fn write(&mut self) {
        let Some(batch) = self.machine.poll_write(self.now()) else {
            return;
        };
        self.machine.on_written(batch.id);

        let values = if std::mem::take(&mut self.server.hangs_up) {
            Err(io::Error::from(io::ErrorKind::BrokenPipe).into())
        } else {
            Ok(self.server.execute_all(&batch.commands))
        };
        let result = CallResult {
            values,
            at_once: false,
        };
        self.machine.on_replies(self.now(), batch.id, result);
    }
}

impl Server {
    /// Sets fields of `INFO`, which white space separates.
    fn set(&mut self, fields: &str) {
        for field in fields.split_whitespace() {
            let (name, value) = field.split_once(':').unwrap();
            self.fields.insert(name.to_owned(), value.to_owned());
        }
    }

    fn restart(&mut self) {
        self.set("run_id:restarted uptime_in_seconds:0");
        self.marks.clear();
        self.hangs_up = true;
    }

    /// Refuses a command to a client that is not the first of this run.
    fn refuse(&mut self, command: &'static str) {
        self.marks
            .insert(redis::Script::new(script::MARK).get_hash().to_owned());
        self.replies.insert(command, error("NOPERM no permissions"));
    }

    /// Counts the commands of this name since the last call.
    fn take_count(&mut self, name: &str) -> usize {
        self.commands.drain(..).filter(|it| it == name).count()
    }

    fn call(&mut self, commands: &PackedPipeline) -> Vec<Reply> {
        self.execute_all(commands)
            .into_iter()
            .map(codec::reply)
            .collect()
    }

    fn execute_all(&mut self, commands: &PackedPipeline) -> Vec<Value> {
        let commands = commands.to_pipeline();
        commands
            .cmd_iter()
            .map(|it| self.execute(&words(it)))
            .collect()
    }

    fn execute(&mut self, words: &[String]) -> Value {
        let is = |text: &str| words[1] == text || words[1] == redis::Script::new(text).get_hash();
        let name = match &words[0][..] {
            "EVAL" if words[2] == "0" => "leave mark",
            "EVALSHA" if words[2] == "0" => "read mark",
            "EVAL" | "EVALSHA" if is(script::SET_NX_PX) => "SET",
            "EVAL" | "EVALSHA" if is(script::RESTORE) && words[words.len() - 1].is_empty() => {
                "restore"
            }
            "EVAL" | "EVALSHA" if is(script::RESTORE) => "replace",
            name => name,
        };
        self.commands.push(name.to_owned());

        if let Some(reply) = self.replies.get(name) {
            return reply.clone();
        }
        match name {
            "INFO" => self.info(words.get(1).map(String::as_str)),
            "leave mark" => {
                self.marks
                    .insert(redis::Script::new(&words[1]).get_hash().to_owned());
                Value::Okay
            }
            "read mark" if self.marks.contains(&words[1]) => Value::Okay,
            "read mark" => error("NOSCRIPT No matching script"),
            "GET" if self.missing.contains(&words[1]) => Value::Nil,
            "GET" => Value::BulkString(token(1).to_hex().as_bytes().into()),
            "SET" | "restore" | "replace" => Value::Okay,
            _ => Value::Int(1),
        }
    }

    fn info(&self, section: Option<&str>) -> Value {
        let mut text = "# Section\r\n".to_owned();
        for (name, value) in &self.fields {
            let is_asked = match section {
                Some("stats") => name == "evicted_keys",
                Some("memory") => name.contains("memory"),
                Some("replication") => ["role", "slave", "master", "repl"]
                    .iter()
                    .any(|it| name.contains(it)),
                _ => true,
            };
            if is_asked {
                text += &format!("{name}:{value}\r\n");
            }
        }
        Value::BulkString(text.into())
    }
}

fn error(line: &str) -> Value {
    redis::parse_redis_value(format!("-{line}\r\n").as_bytes()).unwrap()
}

/// When each test begins, in milliseconds.
const START: u64 = 1_000_000;
