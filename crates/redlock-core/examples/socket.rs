//! Holds a fenced, renewed lease on one Redis, with one thread and a plain TCP socket.
//!
//! ```text
//! cargo run -p redlock-core --example socket -- 127.0.0.1:6379
//! ```
//!
//! `docs/reference/driving-the-core.md` prints this program, and explains it.

#![allow(
    clippy::disallowed_methods,
    reason = "this program is a driver, so it reads the system clock"
)]

use std::collections::VecDeque;
use std::error::Error;
use std::io::{self, ErrorKind, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::process::ExitCode;
use std::time::Duration;

use redlock_core::{
    Cause, CauseKind, Command, CommandExtras, CommandId, Config, Event, Fault, Instant, Intent,
    LeaseMachine, LeaseSpec, Output, Patience, ReleaseOutcome, Reply, ServerError, Token, script,
};

const TIMEOUT: Duration = Duration::from_secs(1);

fn main() -> Result<ExitCode, Box<dyn Error>> {
    let address = std::env::args().nth(1).ok_or("usage: socket IP:PORT")?;
    let config = Config::builder()
        .ttl(Duration::from_secs(10))
        .auto_renew(Duration::from_secs(1)) // the interval; by default a third of the ttl
        .operation_timeout(TIMEOUT)
        .build()?;
    let node_names = [address.as_str().into()];
    let spec = LeaseSpec::new("lock:report", node_names, config)?;
    let spec = spec.with_fencing("lock:report:fence")?;

    let mut random_bytes = [0; Token::LEN];
    getrandom::fill(&mut random_bytes)?;
    let jitter_seed = getrandom::u64()?;
    let machine = LeaseMachine::new(spec, Token::from_bytes(random_bytes), jitter_seed);

    drive(machine, Server::new(address.parse()?))
}

const WORK_TIME: Duration = Duration::from_millis(3_500);
const NEVER: Instant = Instant::from_epoch(Duration::MAX);

fn drive(mut machine: LeaseMachine, mut server: Server) -> Result<ExitCode, Box<dyn Error>> {
    let epoch = std::time::Instant::now();
    let now = || Instant::from_epoch(epoch.elapsed());
    let mut work_ends = NEVER;
    let mut exit_code = ExitCode::FAILURE;

    machine.acquire(now(), Patience::Attempts(3))?;

    while !machine.is_settled() {
        match machine.poll_output() {
            Output::Send(command) => {
                let request = encode(&command, &machine.extras(&command));
                if let Err(fault) = server.send(command.id, &request) {
                    machine.handle_reply(now(), command.id, Err(fault));
                }
            }

            Output::Wait(timer) => {
                let wake_at = timer.unwrap_or(NEVER).min(work_ends);
                for (id, reply) in server.receive(wake_at.saturating_since(now())) {
                    machine.handle_reply(now(), id, reply);
                }
                machine.handle_timeout(now());

                if work_ends <= now() {
                    work_ends = NEVER;
                    machine.release(now())?;
                }
            }

            Output::Event(event) => match event {
                Event::Acquired { fencing, .. } => {
                    let fencing: u64 = fencing.ok_or("the spec has no fencing key")?.get();
                    println!("acquired, with fencing token {fencing}");
                    work_ends = now().saturating_add(WORK_TIME); // Start your work here.

                    // Extending is optional. It sets a new ttl.
                    if let Err(error) = machine.extend(now(), Duration::from_secs(20)) {
                        println!("cannot extend: {error}");
                    }
                }
                Event::AcquireFailed(error) => println!("{error}"),
                Event::Extended { valid_until } => {
                    let left = valid_until.saturating_since(now());
                    println!("extended, valid for {:.1} s", left.as_secs_f64());
                }
                Event::ExtendFailed(error) => println!("{}", redlock_core::Error::from(error)),
                Event::Renewed { .. } => println!("renewed"),
                Event::Lost { reason } => {
                    println!("lost: {reason}");
                    work_ends = NEVER; // Stop your work here.
                    machine.abandon(now());
                }
                Event::Released(ReleaseOutcome::Released) => {
                    println!("released");
                    exit_code = ExitCode::SUCCESS;
                }
                Event::Released(ReleaseOutcome::AlreadyExpired) => println!("lost before release"),
                Event::ReleaseFailed(error) => println!("not known to be released: {error}"),
                _ => {}
            },
        }
    }
    Ok(exit_code)
}

/// Returns the Redis command for `command`, in the protocol RESP.
fn encode(command: &Command, extras: &CommandExtras) -> String {
    let key = &*command.key;
    let token = command.intent.token().to_hex();
    let token = token.as_str();

    match &command.intent {
        Intent::SetNxPx { ttl, .. } => {
            let ttl = ttl.as_millis().to_string();
            resp(&["SET", key, token, "NX", "PX", &ttl])
        }
        Intent::FencedAcquire { fence, ttl, .. } => {
            let ttl = ttl.as_millis().to_string();
            if let Some(proposal) = extras.proposal {
                let script = script::FENCED_ACQUIRE_WITH_PROPOSAL;
                let proposal = proposal.to_string();
                resp(&["EVAL", script, "2", key, fence, token, &ttl, &proposal])
            } else {
                resp(&["EVAL", script::FENCED_ACQUIRE, "2", key, fence, token, &ttl])
            }
        }
        Intent::CompareAndPexpire { ttl, .. } => {
            let ttl = ttl.as_millis().to_string();
            resp(&["EVAL", script::COMPARE_AND_PEXPIRE, "1", key, token, &ttl])
        }
        Intent::CompareAndDelete { .. } => {
            resp(&["EVAL", script::COMPARE_AND_DELETE, "1", key, token])
        }
    }
}

fn resp(words: &[&str]) -> String {
    let mut request = format!("*{}\r\n", words.len());
    for word in words {
        request += &format!("${}\r\n{word}\r\n", word.len());
    }
    request
}

/// Removes the first reply from `buffer`. Returns `None` if it has not arrived whole.
fn decode(buffer: &mut Vec<u8>) -> Option<Reply> {
    let line_end = buffer.windows(2).position(|pair| pair == b"\r\n")?;
    let line = String::from_utf8_lossy(&buffer[..line_end]);
    let mut length = line_end + 2;

    let reply = match line.split_at_checked(1) {
        Some(("+", "OK")) => Reply::Ok,
        Some((":", number)) => number.parse().map_or(Reply::Other, Reply::Int),
        Some(("$", "-1")) => Reply::Nil,
        Some(("$", size)) => {
            let size: usize = size.parse().ok()?;
            let text_and_line_end = buffer.get(length..length + size + 2)?;
            length += size + 2;
            Reply::Text(text_and_line_end[..size].into())
        }
        Some(("-", error)) => {
            let (code, message) = error.split_once(' ').unwrap_or((error, ""));
            Reply::Error(ServerError::new(code, message))
        }
        _ => Reply::Other,
    };

    buffer.drain(..length);
    Some(reply)
}

/// A Redis server. The connection is opened when a command needs it.
struct Server {
    address: SocketAddr,
    stream: Option<TcpStream>,
    /// The commands without a reply, oldest first. Redis replies in this order.
    unanswered: VecDeque<CommandId>,
    buffer: Vec<u8>,
}

impl Server {
    fn new(address: SocketAddr) -> Self {
        Self {
            address,
            stream: None,
            unanswered: VecDeque::new(),
            buffer: Vec::new(),
        }
    }

    /// Sends a request, and does not wait for its reply.
    fn send(&mut self, id: CommandId, request: &str) -> Result<(), Fault> {
        let stream = match &mut self.stream {
            Some(stream) => stream,
            None => self.stream.insert(connect(self.address).map_err(|error| {
                let cause = Cause::with_detail(CauseKind::Unreachable, error.to_string());
                Fault::NotExecuted(cause)
            })?),
        };

        self.unanswered.push_back(id);
        if stream.write_all(request.as_bytes()).is_err() {
            // A part may have been sent. After the shutdown, `receive` reports the fault.
            let _ = stream.shutdown(Shutdown::Both);
        }
        Ok(())
    }

    /// Waits for replies, for `timeout` at most. The result may be empty.
    fn receive(&mut self, timeout: Duration) -> Vec<(CommandId, Result<Reply, Fault>)> {
        let Some(stream) = &mut self.stream else {
            std::thread::sleep(timeout);
            return Vec::new();
        };

        if let Err(error) = read(stream, &mut self.buffer, timeout) {
            self.stream = None;
            self.buffer.clear();
            let cause = Cause::with_detail(CauseKind::Disconnected, error.to_string());
            let fail = |id| (id, Err(Fault::Unknown(cause.clone())));
            return self.unanswered.drain(..).map(fail).collect();
        }

        let mut replies = Vec::new();
        while let Some(reply) = decode(&mut self.buffer) {
            if let Some(id) = self.unanswered.pop_front() {
                replies.push((id, Ok(reply)));
            }
        }
        replies
    }
}

fn connect(address: SocketAddr) -> io::Result<TcpStream> {
    let stream = TcpStream::connect_timeout(&address, TIMEOUT)?;
    stream.set_write_timeout(Some(TIMEOUT))?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

/// Appends what arrives within `timeout` to `buffer`. Fails only if the connection is broken.
fn read(stream: &mut TcpStream, buffer: &mut Vec<u8>, timeout: Duration) -> io::Result<()> {
    // A socket refuses a timeout of zero.
    stream.set_read_timeout(Some(timeout.max(Duration::from_millis(1))))?;

    let mut bytes = [0; 1024];
    match stream.read(&mut bytes) {
        Ok(0) => Err(ErrorKind::UnexpectedEof.into()),
        Ok(count) => {
            buffer.extend_from_slice(&bytes[..count]);
            Ok(())
        }
        Err(error) => match error.kind() {
            ErrorKind::WouldBlock | ErrorKind::TimedOut | ErrorKind::Interrupted => Ok(()),
            _ => Err(error),
        },
    }
}
