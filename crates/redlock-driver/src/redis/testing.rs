//! A runtime on tokio's paused clock, with a fake server. Tests set each reply.

use std::collections::{BTreeMap, VecDeque};
use std::future::Future;
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_channel::oneshot;
use redis::{PushInfo, PushKind, RedisResult, Value};
use redlock_core::{
    Command, CommandId, DelayedRelease, Instant, Intent, NodeId, Token, Ttl, script,
};

use super::codec::PackedPipeline;
use super::socket::{Connect, Connection, PushSender};
use crate::redis::{Endpoint, Server};
use crate::request::Request;
use crate::runtime::{NotRunning, Runtime, lock};

/// A command on key `k`, with a deadline in milliseconds after the fake's epoch.
pub(super) fn command(intent: Intent, deadline: u64) -> Request {
    let deadline = Instant::from_epoch(Duration::from_millis(deadline));
    Command {
        id: CommandId::new(1),
        node: NodeId::new(0),
        deadline,
        key: Arc::from("k"),
        intent,
    }
    .into()
}

pub(super) fn token(number: u8) -> Token {
    Token::from_bytes([number; Token::LEN])
}

pub(super) fn set(number: u8, deadline: u64) -> Request {
    command(
        Intent::SetNxPx {
            token: token(number),
            ttl: Ttl::from_millis(1_000).unwrap(),
        },
        deadline,
    )
}

pub(super) fn fenced(number: u8, deadline: u64) -> Request {
    let ttl = Ttl::from_millis(1_000).unwrap();
    command(
        Intent::FencedAcquire {
            fence: Arc::from("f"),
            token: token(number),
            ttl,
        },
        deadline,
    )
}

pub(super) fn delete(number: u8, deadline: u64) -> Request {
    command(
        Intent::CompareAndDelete {
            token: token(number),
        },
        deadline,
    )
}

pub(super) fn extend(number: u8, deadline: u64) -> Request {
    let ttl = Ttl::from_millis(1_000).unwrap();
    command(
        Intent::CompareAndPexpire {
            token: token(number),
            ttl,
        },
        deadline,
    )
}

/// A release that leaves the key until `until` milliseconds after the fake's epoch.
pub(super) fn delayed_release(number: u8, deadline: u64, until: u64) -> Request {
    let (command, extras) = Request {
        ttl: Ttl::from_millis(until),
        ..extend(number, deadline)
    }
    .to_command();
    let until = Instant::from_epoch(Duration::from_millis(until));
    Request::new(
        command,
        extras,
        Some(DelayedRelease::new(token(0xff), until)),
    )
}

/// The same request for the keys `a` and `k`.
pub(super) fn on_two_keys(request: &Request) -> Request {
    let (command, mut extras) = request.to_command();
    extras.resources = Some(["a".into(), "k".into()].into());
    Request::new(
        Command {
            key: "a".into(),
            ..command
        },
        extras,
        request.delayed(),
    )
}

/// The arguments of a command, its name included.
pub(super) fn words(cmd: &redis::Cmd) -> Vec<String> {
    cmd.args_iter()
        .map(|arg| match arg {
            redis::Arg::Simple(bytes) => String::from_utf8(bytes.to_vec()).unwrap(),
            other => panic!("{other:?}"),
        })
        .collect()
}

/// The arguments of an encoded command.
pub(super) fn packed_words(pack: impl FnOnce(&mut PackedPipeline)) -> Vec<String> {
    let mut packed = PackedPipeline::default();
    pack(&mut packed);
    packed.to_pipeline().cmd_iter().flat_map(words).collect()
}

/// What the server does when a client connects.
#[derive(Clone, Debug)]
pub(crate) enum FakeDial {
    Accept,
    AcceptAfter(Duration),
    /// Accept after this time, and then fail each command at once.
    BreakAfter(Duration),
    Refuse,
    RefuseAfter(Duration),
    Hang,
    Panic,
    /// Fail with this error.
    Say(redis::RedisError),
}

/// A runtime, its connector and a server. Clones share their state.
#[derive(Clone, Debug)]
pub(crate) struct FakeServer {
    epoch: tokio::time::Instant,
    server: Arc<Mutex<FakeState>>,
}

#[derive(Debug, Default)]
struct FakeState {
    /// What the server does at the next dials. After the last entry, it accepts them all.
    dials: VecDeque<FakeDial>,
    dialled: usize,
    /// The password of each dial.
    passwords: Vec<String>,
    connections: Vec<Vec<FakeCall>>,
    /// The number of commands in each batch, on all connections.
    batches: Vec<usize>,
    /// Receivers of push messages, by the numbers of their connections.
    pushes: BTreeMap<usize, PushSender>,
    closed: usize,
    /// Whether the test replies to the commands that test an idle connection.
    tests_idle: bool,
    /// The test replies to each `INFO` with at least this many words.
    tests_info_from: Option<usize>,
}

#[derive(Debug)]
struct FakeCall {
    words: Vec<String>,
    reply: Option<oneshot::Sender<RedisResult<Value>>>,
}

impl FakeServer {
    pub(crate) fn new(dials: impl IntoIterator<Item = FakeDial>) -> Self {
        let server = FakeState {
            dials: dials.into_iter().collect(),
            ..FakeState::default()
        };
        Self {
            epoch: tokio::time::Instant::now(),
            server: Arc::new(Mutex::new(server)),
        }
    }

    pub(crate) fn endpoint() -> Endpoint {
        Server::from(Self::client()).into()
    }

    pub(crate) fn client() -> redis::Client {
        redis::Client::open("redis://user:hunter2@127.0.0.1:1").unwrap()
    }

    /// Lets the test reply to the commands that test an idle connection. By default they succeed
    /// at once.
    pub(super) fn test_idle(&self) {
        lock(&self.server).tests_idle = true;
    }

    /// Lets the test reply to `INFO`. By default it gets [`STOCK_INFO`] at once.
    pub(super) fn test_info(&self) {
        lock(&self.server).tests_info_from = Some(1);
    }

    /// Lets the test reply only to an `INFO` that names a section.
    pub(super) fn test_info_sections(&self) {
        lock(&self.server).tests_info_from = Some(2);
    }

    /// Accepts the next dials, whatever was planned for them.
    pub(super) fn accept_all(&self) {
        lock(&self.server).dials.clear();
    }

    /// The number of dials.
    pub(super) fn dialled(&self) -> usize {
        lock(&self.server).dialled
    }

    /// The password of each dial.
    pub(super) fn passwords(&self) -> Vec<String> {
        lock(&self.server).passwords.clone()
    }

    /// The number of accepted connections that the client has dropped.
    pub(super) fn dropped(&self) -> usize {
        lock(&self.server).closed
    }

    /// The commands that arrived on a connection. Each is its name and the first two digits of its
    /// token. A `SET` with `IFEQ` is shown as `SETIFEQ`, and the script of a first acquire as
    /// `SET`.
    pub(super) fn calls(&self, connection: usize) -> Vec<String> {
        let server = lock(&self.server);
        let Some(calls) = server.connections.get(connection) else {
            return Vec::new();
        };
        calls.iter().map(|call| summary(&call.words)).collect()
    }

    /// The number of commands in each batch, without the queries about the server.
    pub(super) fn batches(&self) -> Vec<usize> {
        lock(&self.server).batches.clone()
    }

    pub(super) fn words(&self, connection: usize, call: usize) -> Vec<String> {
        lock(&self.server).connections[connection][call]
            .words
            .clone()
    }

    /// Replies to a command. Returns false if the client does not wait for the reply.
    pub(super) fn reply(&self, connection: usize, call: usize, reply: RedisResult<Value>) -> bool {
        let sender = lock(&self.server).connections[connection][call]
            .reply
            .take();
        sender
            .expect("the command has no reply yet")
            .send(reply)
            .is_ok()
    }

    /// Pushes an invalidation of this key, or with `None` of all keys.
    pub(super) fn invalidate(&self, connection: usize, key: Option<&str>) {
        let changed = key.map_or(Value::Nil, |key| {
            Value::Array(vec![Value::BulkString(key.as_bytes().to_vec())])
        });
        self.push(
            connection,
            PushInfo {
                kind: PushKind::Invalidate,
                data: vec![changed],
            },
        );
    }

    fn push(&self, connection: usize, message: PushInfo) {
        let pushes = lock(&self.server).pushes.get(&connection).cloned();
        pushes
            .expect("a connection that receives push messages")
            .push(message);
    }

    /// Breaks a connection that receives push messages.
    pub(super) fn disconnect(&self, connection: usize) {
        self.hang_up(connection);
        self.push(
            connection,
            PushInfo {
                kind: PushKind::Disconnection,
                data: vec![],
            },
        );
    }

    /// Breaks a connection. Its commands in flight fail.
    pub(super) fn hang_up(&self, connection: usize) {
        for call in &mut lock(&self.server).connections[connection] {
            call.reply = None;
        }
    }
}

fn summary(words: &[String]) -> String {
    let token = words
        .iter()
        .find(|word| word.len() == 40 && word[..2].repeat(20) == **word);
    let verb = match &words[0][..] {
        "SET" if words.iter().any(|word| word == "IFEQ") => "SETIFEQ",
        "EVAL" if words[1] == script::SET_NX_PX => "SET",
        verb => verb,
    };
    format!("{verb} {}", token.map_or("-", |token| &token[..2]))
}

impl Runtime for FakeServer {
    fn now(&self) -> Instant {
        Instant::from_epoch(tokio::time::Instant::now().saturating_duration_since(self.epoch))
    }

    fn sleep_until(&self, deadline: Instant) -> impl Future<Output = ()> + Send + 'static {
        tokio::time::sleep_until(self.epoch + deadline.since_epoch())
    }

    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) -> Result<(), NotRunning> {
        let runtime = tokio::runtime::Handle::try_current().map_err(|_| NotRunning)?;
        drop(runtime.spawn(task));
        Ok(())
    }

    fn here(&self) -> Option<impl Eq + Send + Sync + 'static> {
        tokio::runtime::Handle::try_current()
            .map(|runtime| runtime.id())
            .ok()
    }
}

impl Connect for FakeServer {
    type Connection = FakeConnection;

    fn connect(
        &self,
        client: &redis::Client,
    ) -> impl Future<Output = RedisResult<FakeConnection>> + Send + 'static {
        let fake = self.clone();
        let dial = {
            let mut server = lock(&self.server);
            server.dialled += 1;
            let password = client.get_connection_info().redis_settings().password();
            server
                .passwords
                .push(password.unwrap_or_default().to_owned());
            server.dials.pop_front().unwrap_or(FakeDial::Accept)
        };
        async move {
            let refused = || io::Error::from(io::ErrorKind::ConnectionRefused).into();
            match &dial {
                FakeDial::Accept => {}
                FakeDial::AcceptAfter(span) | FakeDial::BreakAfter(span) => {
                    tokio::time::sleep(*span).await;
                }
                FakeDial::Refuse => return Err(refused()),
                FakeDial::RefuseAfter(span) => {
                    tokio::time::sleep(*span).await;
                    return Err(refused());
                }
                FakeDial::Hang => std::future::pending().await,
                FakeDial::Panic => panic!("connecting panics"),
                FakeDial::Say(error) => return Err(error.clone()),
            }
            let mut server = lock(&fake.server);
            server.connections.push(Vec::new());
            let number = server.connections.len() - 1;
            drop(server);
            let broken = matches!(dial, FakeDial::BreakAfter(_));
            Ok(FakeConnection {
                number,
                broken,
                socket: Arc::new(FakeSocket(fake)),
            })
        }
    }

    fn connect_listening(
        &self,
        client: &redis::Client,
        pushes: PushSender,
    ) -> impl Future<Output = RedisResult<Option<FakeConnection>>> + Send + 'static {
        assert_eq!(
            client.get_connection_info().redis_settings().protocol(),
            redis::ProtocolVersion::RESP3
        );
        let (fake, dialled) = (self.clone(), self.connect(client));
        async move {
            let connection = dialled.await?;
            lock(&fake.server).pushes.insert(connection.number, pushes);
            Ok(Some(connection))
        }
    }
}

/// A connection to the fake server.
#[derive(Clone, Debug)]
pub(crate) struct FakeConnection {
    number: usize,
    broken: bool,
    socket: Arc<FakeSocket>,
}

/// Counts a connection as dropped when its last clone is dropped.
#[derive(Debug)]
struct FakeSocket(FakeServer);

impl Drop for FakeSocket {
    fn drop(&mut self) {
        lock(&self.0.server).closed += 1;
    }
}

impl FakeConnection {
    fn send(&self, command: &redis::Cmd) -> oneshot::Receiver<RedisResult<Value>> {
        let (sender, receiver) = oneshot::channel();
        let (words, mut server) = (words(command), lock(&self.socket.0.server));
        let is_set = summary(&words).starts_with("SET");
        if !server.tests_idle && !is_set && words.contains(&"00".repeat(Token::LEN)) {
            // This cannot fail: the receiver still exists.
            let _ = sender.send(Ok(Value::Int(0)));
            return receiver;
        }
        let is_for_test =
            words[0] == "INFO" && server.tests_info_from.is_some_and(|it| words.len() >= it);
        if !is_for_test && let Some(reply) = stock_reply(&words) {
            let _ = sender.send(Ok(reply));
            return receiver;
        }
        let sender = (!self.broken).then_some(sender);
        server.connections[self.number].push(FakeCall {
            words,
            reply: sender,
        });
        receiver
    }
}

impl Connection for FakeConnection {
    fn call(
        &self,
        command: redis::Cmd,
    ) -> impl Future<Output = RedisResult<Value>> + Send + 'static {
        let this = self.clone();
        async move {
            lock(&this.socket.0.server).batches.push(1);
            this.send(&command)
                .await
                .unwrap_or_else(|_| Err(io::Error::from(io::ErrorKind::BrokenPipe).into()))
        }
    }

    fn call_all(
        &self,
        commands: PackedPipeline,
    ) -> impl Future<Output = RedisResult<Vec<Value>>> + Send + 'static {
        let this = self.clone();
        async move {
            let pipeline = commands.to_pipeline();
            let is_request = |command: &&redis::Cmd| stock_reply(&words(command)).is_none();
            let requests = pipeline.cmd_iter().filter(is_request).count();
            if requests > 0 {
                lock(&this.socket.0.server).batches.push(requests);
            }

            let receivers: Vec<_> = pipeline
                .cmd_iter()
                .map(|command| this.send(command))
                .collect();
            let mut replies = Vec::new();
            for receiver in receivers {
                let reply = receiver.await;
                replies.push(
                    reply.unwrap_or_else(|_| {
                        Err(io::Error::from(io::ErrorKind::BrokenPipe).into())
                    })?,
                );
            }
            Ok(replies)
        }
    }
}

/// What a primary without replicas or a memory limit tells, an hour after its start.
pub(super) const STOCK_INFO: &str = "redis_version:7.0.15\r\nrun_id:stock\r\nuptime_in_seconds:3600\r\n\
    used_memory:900000\r\nmaxmemory:0\r\nmaxmemory_policy:noeviction\r\nevicted_keys:0\r\n\
    role:master\r\nconnected_slaves:0\r\nmaster_replid:stock\r\nmaster_repl_offset:0\r\n";

/// Returns the reply of such a server, if this command is a query about it.
pub(super) fn stock_reply(words: &[String]) -> Option<Value> {
    let is_mark = || words[1] == redis::Script::new(script::MARK).get_hash();
    match &words[0][..] {
        "INFO" => Some(Value::BulkString(STOCK_INFO.into())),
        "EVALSHA" if is_mark() => Some(Value::Okay),
        _ => None,
    }
}
