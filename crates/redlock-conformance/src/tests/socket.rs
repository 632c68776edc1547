//! Connections to Redis that can have one fault at a time. Each has a thread.

use std::collections::VecDeque;
use std::future::Future;
use std::io::{self, Write as _};
use std::mem;
use std::net::{Shutdown, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use futures_channel::oneshot::{Receiver, Sender, channel};
use redis::{Client, Cmd, Parser, RedisError, RedisResult, Value};
use redlock_core::Instant;
use redlock_driver::{Connect, Connection, NotRunning, PushSender, Runtime};

use super::wrong::{Kind, Wrong};
use crate::time::yield_now;

/// The fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SocketFlaw {
    None,
    /// Not a fault either: server errors are returned as `Err`.
    FlatErrors,
    HidesRefusal,
    DialsToTheEnd,
    DialsOnce,
    NeverCloses,
    SendsLate,
    HasASmallBuffer,
    MixesUpMany,
    HidesErrors,
    ForgetsWithTheCall,
    TimesOut,
    HangsWhenCut,
    RepeatsWhenCut,
    BreaksOffLongCommands,
    ListensInVain,
}

#[derive(Clone)]
pub(super) struct Dialler {
    runtime: Wrong,
    flaw: SocketFlaw,
    only: Arc<Mutex<Option<Socket>>>,
}

#[derive(Clone)]
pub(super) struct Socket(Arc<Inner>);

struct Inner {
    flaw: SocketFlaw,
    address: String,
    /// `None` if there is no connection.
    stream: Option<TcpStream>,
    lane: Arc<Mutex<Lane>>,
}

#[derive(Default)]
struct Lane {
    broken: bool,
    waiting: VecDeque<(u64, Sender<RedisResult<Value>>)>,
    last: u64,
}

impl Dialler {
    pub(super) fn new(flaw: SocketFlaw) -> Self {
        Self {
            runtime: Wrong::new(Kind::Right),
            flaw,
            only: Arc::default(),
        }
    }
}

impl Runtime for Dialler {
    fn now(&self) -> Instant {
        self.runtime.now()
    }

    fn sleep_until(&self, deadline: Instant) -> impl Future<Output = ()> + Send + 'static {
        self.runtime.sleep_until(deadline)
    }

    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) -> Result<(), NotRunning> {
        self.runtime.spawn(task)
    }
}

impl Connect for Dialler {
    type Connection = Socket;

    fn connect(
        &self,
        client: &Client,
    ) -> impl Future<Output = RedisResult<Socket>> + Send + 'static {
        let address = client.get_connection_info().addr().to_string();
        let flaw = self.flaw;
        let only = Arc::clone(&self.only);
        async move {
            if let Some(socket) = only
                .lock()
                .unwrap()
                .clone()
                .filter(|only| only.0.address == address)
            {
                return Ok(socket);
            }
            let attempt = SocketAttempt {
                flaw,
                stream: Arc::default(),
            };
            let (sender, dialled) = channel();
            let stream = Arc::clone(&attempt.stream);
            let there = address.clone();
            thread::spawn(move || sender.send(Socket::dial(flaw, there, &stream)));
            let socket = match dialled.await.unwrap() {
                Err(_) if flaw == SocketFlaw::HidesRefusal => Socket::new(flaw, address, None),
                dialled => dialled?,
            };
            // The connection is in use, so it must not be shut down.
            attempt.stream.lock().unwrap().take();
            *only.lock().unwrap() = (flaw == SocketFlaw::DialsOnce).then(|| socket.clone());
            if flaw == SocketFlaw::NeverCloses {
                mem::forget(socket.clone());
            }
            Ok(socket)
        }
    }

    fn connect_listening(
        &self,
        client: &Client,
        _: PushSender,
    ) -> impl Future<Output = RedisResult<Option<Socket>>> + Send + 'static {
        let dialled = (self.flaw == SocketFlaw::ListensInVain).then(|| self.connect(client));
        async move {
            match dialled {
                Some(dialled) => dialled.await.map(Some),
                None => Ok(None),
            }
        }
    }
}

/// An attempt to connect. Dropping it cancels the attempt.
struct SocketAttempt {
    flaw: SocketFlaw,
    stream: Arc<Mutex<Option<TcpStream>>>,
}

impl Drop for SocketAttempt {
    fn drop(&mut self) {
        if let (Some(stream), true) = (
            self.stream.lock().unwrap().take(),
            self.flaw != SocketFlaw::DialsToTheEnd,
        ) {
            let _ = stream.shutdown(Shutdown::Both);
        }
    }
}

impl Socket {
    fn new(flaw: SocketFlaw, address: String, stream: Option<TcpStream>) -> Self {
        Self(Arc::new(Inner {
            flaw,
            address,
            stream,
            lane: Arc::default(),
        }))
    }

    fn dial(
        flaw: SocketFlaw,
        address: String,
        attempt: &Mutex<Option<TcpStream>>,
    ) -> RedisResult<Self> {
        let mut stream = TcpStream::connect(&address)?;
        *attempt.lock().unwrap() = Some(stream.try_clone()?);
        stream.write_all(b"*1\r\n$4\r\nPING\r\n")?;
        let mut parser = Parser::new();
        parser.parse_value(&stream)?;
        let socket = Self::new(flaw, address, Some(stream.try_clone()?));
        let lane = Arc::clone(&socket.0.lane);
        thread::spawn(move || read(flaw, parser, &stream, &lane));
        Ok(socket)
    }

    /// Sends the command. Returns its number and the receiver of its reply.
    fn send(&self, command: &Cmd) -> io::Result<(u64, Receiver<RedisResult<Value>>)> {
        let (sender, reply) = channel();
        let mut lane = self.0.lane.lock().unwrap();
        let stream = self.0.stream.as_ref().filter(|_| !lane.broken);
        let mut stream = stream.ok_or(io::ErrorKind::NotConnected)?;
        stream.write_all(&command.get_packed_command())?;
        lane.last += 1;
        let number = lane.last;
        lane.waiting.push_back((number, sender));
        Ok((number, reply))
    }

    /// Lets the commands after the first 50 wait. If replies made room, a fast server would hide
    /// the flaw.
    async fn has_room(&self) {
        let is_full = self.0.lane.lock().unwrap().last >= 50;
        if is_full {
            yield_now().await;
        }
    }
}

/// Passes the replies to the callers.
fn read(flaw: SocketFlaw, mut parser: Parser, stream: &TcpStream, lane: &Mutex<Lane>) {
    while let Ok(value) = parser.parse_value(stream) {
        let mut lane = lane.lock().unwrap();
        let mixed_up = flaw == SocketFlaw::MixesUpMany && lane.waiting.len() > 80;
        let next = if mixed_up {
            lane.waiting.pop_back()
        } else {
            lane.waiting.pop_front()
        };
        if let Some((_, sender)) = next {
            let _ = sender.send(Ok(value));
        }
    }
    let mut lane = lane.lock().unwrap();
    lane.broken = true;
    let waiting = mem::take(&mut lane.waiting);
    if flaw == SocketFlaw::HangsWhenCut {
        mem::forget(waiting);
    }
}

impl Connection for Socket {
    fn call(&self, command: Cmd) -> impl Future<Output = RedisResult<Value>> + Send + 'static {
        let this = self.clone();
        async move {
            let flaw = this.0.flaw;
            match flaw {
                SocketFlaw::SendsLate => yield_now().await,
                SocketFlaw::HasASmallBuffer => this.has_room().await,
                SocketFlaw::BreaksOffLongCommands if command.get_packed_command().len() > 300 => {
                    return Err(io::Error::from(io::ErrorKind::InvalidInput).into());
                }
                _ => {}
            }
            let (number, reply) = this.send(&command)?;
            let called = Called {
                number,
                socket: &this,
            };
            let reply = match flaw {
                SocketFlaw::TimesOut => {
                    tokio::time::timeout(Duration::from_millis(500), reply).await
                }
                _ => Ok(reply.await),
            };
            drop(called);
            let Ok(reply) = reply else {
                return Err(io::Error::from(io::ErrorKind::TimedOut).into());
            };
            match (flaw, reply) {
                (SocketFlaw::HidesErrors, Ok(Ok(Value::ServerError(_)))) => Ok(Value::Nil),
                (SocketFlaw::FlatErrors, Ok(Ok(Value::ServerError(error)))) => {
                    Err(RedisError::from(error))
                }
                (SocketFlaw::RepeatsWhenCut, Err(_)) => {
                    let again = Self::dial(flaw, this.0.address.clone(), &Mutex::default())?;
                    again.send(&command)?.1.await.unwrap()
                }
                (_, reply) => {
                    reply.unwrap_or_else(|_| Err(io::Error::from(io::ErrorKind::BrokenPipe).into()))
                }
            }
        }
    }
}

/// A call that waits for its reply.
struct Called<'a> {
    number: u64,
    socket: &'a Socket,
}

impl Drop for Called<'_> {
    fn drop(&mut self) {
        if self.socket.0.flaw == SocketFlaw::ForgetsWithTheCall {
            self.socket
                .0
                .lane
                .lock()
                .unwrap()
                .waiting
                .retain(|(number, _)| *number != self.number);
        }
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        if let Some(stream) = &self.stream {
            let _ = stream.shutdown(Shutdown::Both);
        }
    }
}
