//! Receives the signals that `redlock` forwards to the command.

use std::fs;
use std::future::poll_fn;
use std::io;
use std::process::{Child, Command};
use std::task::Poll;
use std::time::Duration;

use nix::sys::signal::{SigSet, SigmaskHow};
use rustix::process::Signal;
use signal_hook::iterator::SignalsInfo;
use signal_hook::iterator::exfiltrator::WithRawSiginfo;
use tokio::signal::unix::{self, SignalKind};
use tokio::time::Instant;

use super::interrupt::{Interrupt, TYPED, is_typed};

/// Streams of the forwarded signals. Signals that the program was started to ignore are left out.
pub(crate) struct Signals {
    streams: Vec<(Signal, unix::Signal)>,
    /// The last terminating signal.
    last: Option<Arrival>,
    /// Whether one of [`STOPS`] has been received.
    has_stop: bool,
    /// Receives the signals once more, with their sender. tokio does not report that.
    senders: SignalsInfo<WithRawSiginfo>,
    /// The signals that have last come from the terminal, as a bit mask.
    from_terminal: u64,
    interrupt: Option<Interrupt>,
}

#[derive(Clone, Copy)]
struct Arrival {
    signal: Signal,
    at: Instant,
}

/// The signals that were blocked when this program was started.
pub(crate) struct InheritedMask(SigSet);

/// The signals that this program was started to ignore, as a bit mask.
#[derive(Clone, Copy)]
pub(crate) struct IgnoredSignals(u64);

impl Signals {
    /// Starts to receive the signals. From here on they do not end the program.
    pub(crate) fn listen() -> io::Result<Self> {
        let ignored = IgnoredSignals::read();
        let senders = SignalsInfo::new(Vec::<i32>::new())?;
        let mut signals = Self {
            streams: Vec::new(),
            last: None,
            has_stop: false,
            senders,
            from_terminal: 0,
            interrupt: None,
        };

        // `nohup` ignores SIGHUP, and scripts ignore SIGINT for background jobs. That must hold for
        // the command too.
        signals.add(&FORWARDED, ignored)?;
        unblock_received();
        Ok(signals)
    }

    /// Starts to receive SIGTSTP (Ctrl-Z) and SIGCONT, to forward them too. Called when the command
    /// starts; until then SIGTSTP stops this program.
    pub(crate) fn listen_for_suspend(&mut self) -> io::Result<()> {
        self.add(&[Signal::TSTP, Signal::CONT], IgnoredSignals::read())
    }

    /// Waits for the next signal. Skips a stop that is repeated within [`REPEAT_WINDOW`]. Dropping
    /// the future loses no signal.
    pub(crate) async fn recv(&mut self) -> Signal {
        loop {
            let signal = self.recv_any().await;
            if !terminates(signal) {
                return signal;
            }
            self.has_stop |= STOPS.contains(&signal);

            // Each SIGHUP from a process may ask the command to reload new settings, so none is
            // skipped. When a terminal hangs up, both it and the shell send one, which is one
            // request.
            let is_reload = signal == Signal::HUP && !self.is_from_terminal(signal);
            let now = Instant::now();
            let is_repeated = self.last.is_some_and(|last| {
                now < last.at + REPEAT_WINDOW && is_repetition(signal, last.signal)
            });

            if is_reload || !is_repeated {
                self.last = Some(Arrival { signal, at: now });
                return signal;
            }
        }
    }

    /// Returns whether a signal or a key has told this program or its command to stop.
    pub(crate) const fn is_told_to_stop(&self) -> bool {
        self.has_stop || self.interrupt.is_some()
    }

    /// Notes a Ctrl-C or Ctrl-\ that has reached the command, and not this program.
    pub(crate) fn note_interrupt(&mut self, interrupt: Interrupt) {
        if interrupt.has_missed_caller || self.interrupt.is_none() {
            self.interrupt = Some(interrupt);
        }
    }

    /// Returns the Ctrl-C or Ctrl-\ that was typed, if any.
    pub(crate) fn interrupt(&mut self) -> Option<Interrupt> {
        self.read_senders();
        self.interrupt
    }

    /// Returns whether the terminal has sent the signal that was just received, and so has meant it
    /// for the whole job.
    pub(crate) fn is_from_terminal(&mut self, signal: Signal) -> bool {
        self.read_senders();
        self.from_terminal & (1 << signal.as_raw()) != 0
    }

    /// Notes for each new signal whether the terminal or a process has sent it, and remembers the
    /// first Ctrl-C or Ctrl-\.
    fn read_senders(&mut self) {
        for info in self.senders.pending() {
            let bit = 1 << info.si_signo;
            if !is_typed(&info) {
                self.from_terminal &= !bit;
                continue;
            }
            self.from_terminal |= bit;

            if let Some(signal) = TYPED.into_iter().find(|key| key.as_raw() == info.si_signo) {
                self.interrupt.get_or_insert(Interrupt {
                    signal,
                    has_missed_caller: false,
                });
            }
        }
    }

    /// Starts to receive those of `signals` that are not `ignored`.
    fn add(&mut self, signals: &[Signal], ignored: IgnoredSignals) -> io::Result<()> {
        for &signal in signals {
            let number = signal.as_raw();
            if !ignored.contains(number) {
                let stream = unix::signal(SignalKind::from_raw(number))?;
                self.streams.push((signal, stream));
                self.senders.add_signal(number)?;
            }
        }
        Ok(())
    }

    async fn recv_any(&mut self) -> Signal {
        poll_fn(|context| {
            for (signal, stream) in &mut self.streams {
                if let Poll::Ready(Some(())) = stream.poll_recv(context) {
                    return Poll::Ready(*signal);
                }
            }
            Poll::Pending
        })
        .await
    }
}

/// Returns whether `signal`, shortly after `last`, is the same request again. GNU `timeout` signals
/// its child and then the whole group. `npm` forwards signals that the terminal has sent to every
/// process already. A second signal would interrupt the clean-up of the command.
///
/// After SIGHUP, which makes many services read their settings again, SIGINT is a request of its
/// own.
fn is_repetition(signal: Signal, last: Signal) -> bool {
    signal == last || (signal == Signal::INT && last == Signal::TERM)
}

impl InheritedMask {
    /// Reads it. Call this before anything changes the mask.
    pub(crate) fn read() -> Self {
        Self(SigSet::thread_get_mask().unwrap_or_else(|_| SigSet::empty()))
    }

    /// Starts a process that has this mask.
    pub(crate) fn spawn(&self, command: &mut Command) -> io::Result<Child> {
        spawn_with_mask(command, &self.0)
    }
}

impl IgnoredSignals {
    /// Reads them. There are none on systems other than Linux, which do not report them.
    pub(crate) fn read() -> Self {
        let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
        let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
        Self(
            mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok())
                .unwrap_or(0),
        )
    }

    pub(crate) const fn contains(self, number: i32) -> bool {
        self.0 & (1 << (number - 1)) != 0
    }
}

/// Starts a process in which the signals of `mask` are blocked.
pub(crate) fn spawn_with_mask(command: &mut Command, mask: &SigSet) -> io::Result<Child> {
    let own = mask.thread_swap_mask(SigmaskHow::SIG_SETMASK)?;
    let child = command.spawn();
    let _ = own.thread_set_mask();
    child
}

/// Returns the numbers of the signals that the witness reports.
pub(crate) fn witnessed_numbers() -> impl Iterator<Item = i32> {
    numbers_with(Signal::TSTP)
}

/// Returns the numbers of the forwarded signals, and that of SIGCHLD.
pub(crate) fn received_numbers() -> impl Iterator<Item = i32> {
    numbers_with(Signal::CHILD)
}

/// Returns the numbers of the forwarded signals, and that of one further signal.
fn numbers_with(further: Signal) -> impl Iterator<Item = i32> {
    FORWARDED.into_iter().chain([further]).map(Signal::as_raw)
}

/// Unblocks these signals in the calling thread. The program that has started this one may have
/// left them blocked.
pub(crate) fn unblock_received() {
    unblock(received_numbers());
}

/// Unblocks the signals with these numbers in the calling thread.
pub(crate) fn unblock(numbers: impl Iterator<Item = i32>) {
    let signals = numbers.filter_map(|number| nix::sys::signal::Signal::try_from(number).ok());
    let _ = signals.collect::<SigSet>().thread_unblock();
}

/// Returns the name of any signal, as it stands in messages.
pub(crate) fn name(number: i32) -> String {
    nix::sys::signal::Signal::try_from(number)
        .map_or_else(|_| format!("signal {number}"), |signal| signal.to_string())
}

/// Returns whether this is a forwarded signal whose usual purpose is to end a program.
pub(crate) fn terminates(signal: Signal) -> bool {
    signal == Signal::HUP || STOPS.contains(&signal)
}

/// Returns whether this is a forwarded signal that ends a process without a handler for it, such as
/// a shell.
pub(crate) fn ends_by_default(signal: Signal) -> bool {
    signal != Signal::WINCH && FORWARDED.contains(&signal)
}

/// The signals that tell the work to stop. After any other one, a service may work on.
pub(crate) const STOPS: [Signal; 3] = [Signal::TERM, Signal::INT, Signal::QUIT];

/// A signal that follows another within this time is taken for a repetition. A person who presses
/// Ctrl-C twice takes longer.
pub(crate) const REPEAT_WINDOW: Duration = Duration::from_millis(500);

/// The forwarded signals. If several are pending, the first in this list is handled first: SIGINT,
/// because a person waits for its effect.
const FORWARDED: [Signal; 7] = [
    Signal::INT,
    Signal::TERM,
    Signal::HUP,
    Signal::QUIT,
    Signal::USR1,
    Signal::USR2,
    // `docker stop` sends it to images of Apache, which end their requests then.
    Signal::WINCH,
];
