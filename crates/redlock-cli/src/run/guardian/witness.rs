//! The witness: a second process in the group of `redlock run`, which reports the signals it gets.
//!
//! The system does not tell a process whether a signal was sent to it alone or to its whole group.
//!
//! The witness is a child of `redlock run`. With the guardian as its parent, the group would never
//! count as orphaned, and Ctrl-Z would stop it even if no shell can continue it.

use std::future::pending;
use std::io::{self, Read as _, Write as _};
use std::os::fd::{AsFd as _, OwnedFd};
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Stdio};
use std::time::Duration;

use nix::sys::signal::SigSet;
use rustix::event::{PollFd, PollFlags, poll};
use rustix::process::Signal;
use signal_hook::iterator::backend::SignalDelivery;
use signal_hook::iterator::exfiltrator::SignalOnly;
use tokio::time::{Instant, sleep_until, timeout_at};

use super::start::{set_process_name, this_program};
use crate::exit::Code;
use crate::nodes::remove_passwords;
use crate::run::process::signals::{spawn_with_mask, unblock, witnessed_numbers};

/// The first argument with which this program is the witness.
pub(crate) const SUBCOMMAND: &str = "__witness";

/// The witness as `redlock run` sees it. Its process ends when this is dropped.
pub(crate) struct Witness(State);

enum State {
    StartsAt(Instant),
    Running(Connection),
    /// It could not be started, or was killed. Each signal counts as one for `redlock run` alone.
    Gone,
}

struct Connection {
    child: Child,
    /// The witness writes the number of each signal, and replies to [`QUERY`] with the same byte.
    socket: tokio::net::UnixStream,
    open_queries: usize,
}

impl Witness {
    /// Plans the start, which [`recv`](Self::recv) carries out.
    pub(crate) fn new() -> Self {
        Self(State::StartsAt(Instant::now() + START_DELAY))
    }

    /// Waits for the next signal that the witness gets. Dropping the future loses none.
    pub(crate) async fn recv(&mut self) -> Signal {
        loop {
            match &mut self.0 {
                State::StartsAt(time) => {
                    sleep_until(*time).await;
                    self.0 = Connection::start().map_or(State::Gone, State::Running);
                }
                State::Running(connection) => match connection.read().await {
                    Ok(Some(signal)) => return signal,
                    // The late reply to a query that has timed out.
                    Ok(None) => {}
                    Err(_) => self.0 = State::Gone,
                },
                State::Gone => pending().await,
            }
        }
    }

    /// Returns the signals that the witness has got by now, and `recv` has not returned.
    pub(crate) async fn query(&mut self) -> Vec<Signal> {
        let State::Running(connection) = &mut self.0 else {
            return Vec::new();
        };
        if connection.socket.try_write(&[QUERY]).is_ok() {
            connection.open_queries += 1;
        }

        // The witness reports its signals before it replies to the query.
        let deadline = Instant::now() + REPLY_TIMEOUT;
        let mut signals = Vec::new();
        while connection.open_queries > 0 {
            match timeout_at(deadline, connection.read()).await {
                Ok(Ok(Some(signal))) => signals.push(signal),
                // This is the reply to a query, for which `read` has lowered `open_queries`.
                Ok(Ok(None)) => {}
                // The witness has ended or is late. `recv` handles both.
                Ok(Err(_)) | Err(_) => break,
            }
        }
        signals
    }
}

impl Connection {
    /// Starts the process of the witness, with one end of a socket as its standard input.
    fn start() -> io::Result<Self> {
        let (socket, other_end) = UnixStream::pair()?;
        socket.set_nonblocking(true)?;
        let socket = tokio::net::UnixStream::from_std(socket)?;

        let mut command = this_program();
        command.arg0(NAME).arg(SUBCOMMAND);
        command.stdin(OwnedFd::from(other_end));
        command.stdout(Stdio::null()).stderr(Stdio::null());
        remove_passwords(&mut command);

        // Signals that arrive before the witness has its handlers stay pending.
        let child = spawn_with_mask(&mut command, &SigSet::all())?;
        Ok(Self {
            child,
            socket,
            open_queries: 0,
        })
    }

    /// Reads one signal, or `None` for the reply to a query.
    async fn read(&mut self) -> io::Result<Option<Signal>> {
        let mut byte = [0];
        loop {
            self.socket.readable().await?;
            match self.socket.try_read(&mut byte) {
                Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
                Ok(_) => break,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                Err(error) => return Err(error),
            }
        }

        if byte == [QUERY] {
            self.open_queries = self.open_queries.saturating_sub(1);
            return Ok(None);
        }
        Ok(Signal::from_named_raw(byte[0].into()))
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        // If it has been waited for with the other children, its id may belong to another process.
        if matches!(self.child.try_wait(), Ok(None)) {
            let _ = self.child.kill();
            let _ = self.child.wait();
        }
    }
}

/// Runs the witness, until `redlock run` closes the socket that is its standard input.
pub(crate) fn run() -> Code {
    set_process_name(NAME);
    report_signals().map_or(Code::INTERNAL, |()| Code::OK)
}

/// Writes the number of each signal to the socket, and replies to each [`QUERY`].
fn report_signals() -> io::Result<()> {
    let mut socket = UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    let (read, write) = UnixStream::pair()?;
    let mut signals = SignalDelivery::with_pipe(read, write, SignalOnly, witnessed_numbers())?;
    unblock(witnessed_numbers());

    loop {
        let mut sources = [&socket, signals.get_read()].map(|it| PollFd::new(it, PollFlags::IN));
        let no_timeout = None;
        let result = poll(&mut sources, no_timeout);
        let is_queried = result.is_ok() && !sources[0].revents().is_empty();
        if is_queried && socket.read(&mut [0])? == 0 {
            return Ok(());
        }

        let mut bytes: Vec<u8> = signals.pending().flat_map(u8::try_from).collect();
        if is_queried {
            bytes.push(QUERY);
        }
        socket.write_all(&bytes)?;
    }
}

/// The name in the process list. With the word "redlock", `pkill redlock` would look like a signal
/// for the group.
const NAME: &str = "lease-witness";

/// Asks the witness to reply when it has written all signals so far. No signal has this number.
const QUERY: u8 = 0;

/// How long to wait for that reply. It does not come while SIGSTOP has stopped the witness.
const REPLY_TIMEOUT: Duration = Duration::from_millis(100);

/// How long after the command the witness starts, so that it does not slow that start down.
const START_DELAY: Duration = Duration::from_millis(20);
