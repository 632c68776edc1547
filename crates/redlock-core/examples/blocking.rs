//! A lease without async: plain threads, channels, and the blocking client of the `redis` crate.
//!
//! ```text
//! cargo run -p redlock-core --example blocking -- redis://127.0.0.1:6379
//! ```
//!
//! The machine returns the commands to send and takes in the replies. This program does the rest. Each node has a
//! thread that owns its connection, so a silent node does not delay the others. The main thread owns the machine. It
//! passes the commands on, and sleeps until a reply comes or the machine's next timer is due.
//!
//! Its lease has one resource and no fencing token, so its commands need no `LeaseMachine::extras`. The example `socket`
//! reads them, and `docs/reference/driving-the-core.md` explains each step of a driver.

use std::error::Error;
use std::sync::LazyLock;
use std::sync::mpsc::{self, Receiver, SyncSender};
use std::thread;
use std::time::Duration;

use redis::{Client, Cmd, Connection, RedisError, Value};
use redlock_core::script::{COMPARE_AND_DELETE, COMPARE_AND_PEXPIRE, FENCED_ACQUIRE};
use redlock_core::{
    Cause, CauseKind, Command, CommandId, Config, Event, Fault, Instant, Intent, LeaseMachine,
    LeaseSpec, Output, Patience, Reply, ServerError, Token,
};

type Outcome = Result<Reply, Fault>;
type Answered = (CommandId, Outcome);

/// The length of each queue. One lease never has so many commands without a reply, unless a node is silent for long.
/// Then further commands to that node fail.
const QUEUE: usize = 64;
/// The shortest timeout of a command. A command that is sent after its deadline may still delete a key.
const MIN_TIMEOUT: Duration = Duration::from_millis(50);

fn main() -> Result<(), Box<dyn Error>> {
    let mut urls: Vec<String> = std::env::args().skip(1).collect();
    if urls.is_empty() {
        urls.extend((6381..=6383).map(|port| format!("redis://127.0.0.1:{port}")));
    }

    let (report, replies) = mpsc::sync_channel(QUEUE * urls.len());
    let mut names = Vec::new();
    let mut nodes = Vec::new();
    for url in urls {
        let client = Client::open(url)?;
        // The name is the address and not the URL, because reports must not contain passwords.
        names.push(client.get_connection_info().addr().to_string().into());

        let (commands, inbox) = mpsc::sync_channel(QUEUE);
        let report = report.clone();
        thread::spawn(move || serve(&client, &inbox, &report));
        nodes.push(commands);
    }

    let config = Config::builder().ttl(Duration::from_secs(5)).build()?;
    let patience = Patience::Attempts(config.attempts().get());
    let spec = LeaseSpec::new("lock:example", names, config)?;

    let mut random_bytes = [0; Token::LEN];
    getrandom::fill(&mut random_bytes)?;
    let jitter_seed = std::process::id().into();
    let mut machine = LeaseMachine::new(spec, Token::from_bytes(random_bytes), jitter_seed);

    machine.acquire(now(), patience)?;
    drive(machine, &nodes, &replies)
}

/// Takes the outputs of the machine and carries them out. This is all that a driver does.
fn drive(
    mut machine: LeaseMachine,
    nodes: &[SyncSender<Command>],
    replies: &Receiver<Answered>,
) -> Result<(), Box<dyn Error>> {
    let mut result = Ok(());

    // A request ends before the last node has replied. The machine is settled only after that reply.
    while !machine.is_settled() {
        match machine.poll_output() {
            Output::Send(command) => {
                let Command { id, node, .. } = command;
                print(&format!("{id} to {node}: {}", command.intent.name()));
                if nodes[node.index()].try_send(command).is_err() {
                    let full = Fault::NotExecuted(Cause::new(CauseKind::Overloaded));
                    machine.handle_reply(now(), id, Err(full));
                }
            }

            Output::Wait(timer) => {
                let limit = timer.map_or(Duration::MAX, |due| due.saturating_since(now()));
                if let Ok((id, outcome)) = replies.recv_timeout(limit) {
                    print(&format!("{id} answered {outcome:?}"));
                    machine.handle_reply(now(), id, outcome);
                } else {
                    machine.handle_timeout(now());
                }
            }

            Output::Event(event) => {
                print(&format!("{event:?}"));
                if let Err(error) = work(&mut machine, event) {
                    // Delete all keys, also after an error.
                    machine.abandon(now());
                    result = Err(error);
                }
            }
        }
    }
    result
}

/// Makes the next request when an event ends the last one: an extension after the acquire, and then the release.
fn work(machine: &mut LeaseMachine, event: Event) -> Result<(), Box<dyn Error>> {
    match event {
        Event::Acquired { .. } => machine.extend(now(), Duration::from_secs(10))?,
        Event::AcquireFailed(error) => return Err(error.into()),
        Event::Extended { .. } | Event::ExtendFailed(_) => machine.release(now())?,
        _ => {}
    }
    Ok(())
}

/// Returns the time since the machine's epoch, which is the first call of this function.
#[allow(
    clippy::disallowed_methods,
    reason = "this is the only place that reads the system clock"
)]
fn now() -> Instant {
    static EPOCH: LazyLock<std::time::Instant> = LazyLock::new(std::time::Instant::now);
    Instant::from_epoch(EPOCH.elapsed())
}

fn print(what: &str) {
    println!("{:>12.3?} {what}", now().since_epoch());
}

/// Runs the thread of one node, which sends one command after the other.
fn serve(client: &Client, inbox: &Receiver<Command>, report: &SyncSender<Answered>) {
    let mut connection = None;
    for command in inbox {
        let result = call(client, &mut connection, &command);
        // After a timeout the reply may still come, and must not be taken for that of the next command.
        connection = connection.filter(|_| result.is_ok());

        if report.send((command.id, result)).is_err() {
            return;
        }
    }
}

/// Sends a command on the `open` connection or on a new one, and waits for its reply.
fn call(client: &Client, open: &mut Option<Connection>, command: &Command) -> Outcome {
    let limit = command.deadline.saturating_since(now()).max(MIN_TIMEOUT);
    let cause = |kind, error: RedisError| Cause::with_detail(kind, error.to_string());

    // An error before the command is sent means that it was not executed.
    let unsent = |error| Fault::NotExecuted(cause(CauseKind::Unreachable, error));
    let connection = match open {
        Some(connection) => connection,
        None => open.insert(client.get_connection_with_timeout(limit).map_err(unsent)?),
    };
    connection.set_read_timeout(Some(limit)).map_err(unsent)?;
    connection.set_write_timeout(Some(limit)).map_err(unsent)?;

    match request(command).query(connection) {
        Ok(value) => Ok(reply(value)),
        Err(error) => match error.code() {
            Some(code) => {
                let message = error.detail().unwrap_or_default();
                Ok(Reply::Error(ServerError::new(code, message)))
            }
            None if error.is_timeout() => Err(Fault::Unknown(Cause::new(CauseKind::Timeout))),
            None => Err(Fault::Unknown(cause(CauseKind::Disconnected, error))),
        },
    }
}

/// Returns the Redis command for `command`.
fn request(command: &Command) -> Cmd {
    let key = &*command.key;
    let token = command.intent.token().to_hex();
    let token = token.as_str();

    let mut request = Cmd::new();
    match &command.intent {
        Intent::SetNxPx { ttl, .. } => {
            request.arg(("SET", key, token, "NX", "PX", ttl.as_millis()));
        }
        Intent::FencedAcquire { fence, ttl, .. } => {
            let keys = (key, &**fence);
            request.arg(("EVAL", FENCED_ACQUIRE, 2, keys, token, ttl.as_millis()));
        }
        Intent::CompareAndPexpire { ttl, .. } => {
            request.arg(("EVAL", COMPARE_AND_PEXPIRE, 1, key, token, ttl.as_millis()));
        }
        Intent::CompareAndDelete { .. } => {
            request.arg(("EVAL", COMPARE_AND_DELETE, 1, key, token));
        }
    }
    request
}

fn reply(value: Value) -> Reply {
    match value {
        Value::Nil => Reply::Nil,
        Value::Okay => Reply::Ok,
        Value::Int(number) => Reply::Int(number),
        Value::BulkString(bytes) => Reply::Text(bytes.into()),
        _ => Reply::Other,
    }
}
