//! Tells the guardian of Ctrl-C and Ctrl-\.
//!
//! A terminal sends their signals only to its foreground group, which is that of the command. The
//! end of the command does not show them: it may handle the signal, and a process may send the same
//! one to the command alone. So a small process stays in that group and listens. The guardian
//! cannot do that itself, because it would share each SIGKILL for the group.

use std::io::{self, Read as _, Write as _};
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::net::UnixStream;
use std::process;
use std::time::Duration;

use fork::Fork;
use nix::sys::signal::{SigSet, SigmaskHow};
use rustix::event::{PollFd, PollFlags, poll};
use rustix::io::Errno;
use rustix::process::{Pid, Signal, WaitOptions, kill_process, setpgid, waitpid};
use signal_hook::iterator::backend::SignalDelivery;
use signal_hook::iterator::exfiltrator::WithRawSiginfo;

use crate::run::process::interrupt::{TYPED, is_typed};
use crate::run::process::signals::{IgnoredSignals, unblock};
use crate::run::process::terminal::Terminal;

/// The listening process, a child of the guardian. It exits when this is dropped.
pub(super) struct KeyListener {
    pid: Pid,
    /// The listener writes the number of each signal, and replies to [`QUERY`] with the same byte.
    socket: UnixStream,
    open_queries: usize,
}

impl KeyListener {
    /// Starts the listener in `group`. This process must have only one thread.
    pub(super) fn start(group: Pid, terminal: &Terminal) -> io::Result<Self> {
        let (socket, other_end) = UnixStream::pair()?;
        socket.set_read_timeout(Some(REPLY_TIMEOUT))?;

        // Signals that arrive before the listener has its handlers stay pending.
        let mask = SigSet::all().thread_swap_mask(SigmaskHow::SIG_SETMASK)?;
        let forked = fork::fork().map(|fork| match fork {
            Fork::Parent(pid) => (pid, socket),
            Fork::Child => {
                drop(socket);
                let has_failed = listen(other_end, group, terminal).is_err();
                process::exit(has_failed.into())
            }
        });
        mask.thread_set_mask()?;

        let (pid, socket) = forked?;
        let pid = Pid::from_raw(pid).ok_or(Errno::SRCH)?;
        setpgid(Some(pid), Some(group))?;
        Ok(Self {
            pid,
            socket,
            open_queries: 0,
        })
    }

    pub(super) const fn pid(&self) -> Pid {
        self.pid
    }

    /// Returns all signals that the terminal has sent since the last call, or `None` if the
    /// listener has ended.
    pub(super) fn query(&mut self) -> Option<Vec<Signal>> {
        self.socket.write_all(&[QUERY]).ok()?;
        self.open_queries += 1;

        // Replies to earlier queries that have timed out come first.
        let mut signals = Vec::new();
        let mut byte = [0];
        while self.open_queries > 0 {
            match self.socket.read_exact(&mut byte) {
                Ok(()) if byte == [QUERY] => self.open_queries -= 1,
                Ok(()) => signals.extend(Signal::from_named_raw(byte[0].into())),
                // `REPLY_TIMEOUT` is over. The next call reads the reply.
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                Err(_) => return None,
            }
        }
        Some(signals)
    }

    /// Ends the listener and waits for it. The caller must not have waited for it.
    pub(super) fn end(self) {
        let _ = kill_process(self.pid, Signal::KILL);
        while matches!(
            waitpid(Some(self.pid), WaitOptions::empty()),
            Err(Errno::INTR)
        ) {}
    }
}

impl AsFd for KeyListener {
    /// Returns a descriptor that becomes readable when there is a signal.
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }
}

/// Runs in the listener, until the guardian closes the socket.
///
/// Writes the number of each typed signal to the socket, and replies to each [`QUERY`].
fn listen(mut socket: UnixStream, group: Pid, terminal: &Terminal) -> io::Result<()> {
    // Listen for SIGINT and SIGQUIT, except one that the job was started to ignore.
    let ignored = IgnoredSignals::read();
    let numbers: Vec<_> = TYPED
        .map(Signal::as_raw)
        .into_iter()
        .filter(|&number| !ignored.contains(number))
        .collect();

    let (read, write) = UnixStream::pair()?;
    let mut signals = SignalDelivery::with_pipe(read, write, WithRawSiginfo, &numbers)?;
    unblock(numbers.into_iter());

    loop {
        let mut ready =
            [&socket, signals.get_read()].map(|socket| PollFd::new(socket, PollFlags::IN));
        let no_timeout = None;
        let result = poll(&mut ready, no_timeout);
        let is_queried = result.is_ok() && !ready[0].revents().is_empty();
        if is_queried && socket.read(&mut [0])? == 0 {
            return Ok(());
        }

        // A signal counts as typed if the terminal has sent it. While the group is in the
        // foreground, one from a process counts too: that is how a `redlock run` within the command
        // passes Ctrl-C on.
        let typed = signals
            .pending()
            .filter(|info| is_typed(info) || terminal.belongs_to(group));
        let mut bytes: Vec<u8> = typed.flat_map(|info| u8::try_from(info.si_signo)).collect();
        if is_queried {
            bytes.push(QUERY);
        }
        socket.write_all(&bytes)?;
    }
}

/// Asks the listener to reply when it has written all signals so far. No signal has this number.
const QUERY: u8 = 0;

/// How long to wait for that reply. It does not come while SIGSTOP has stopped the listener.
const REPLY_TIMEOUT: Duration = Duration::from_secs(1);
