//! Receives the signals that `redlock` forwards to the command.

use std::fs;
use std::future::poll_fn;
use std::io;
use std::task::Poll;
use std::time::Duration;

use signal_hook::iterator::SignalsInfo;
use signal_hook::iterator::exfiltrator::WithRawSiginfo;
use tokio::signal::unix::{self, SignalKind};
use tokio::time::Instant;

use super::interrupt::{Interrupt, TYPED, is_typed};

/// Streams of the forwarded signals. Signals that the program was started to ignore are left out.
pub(crate) struct Signals {
    streams: Vec<(Signal, unix::Signal)>,
    /// The last terminating signal, and when it arrived.
    last: Option<(Signal, Instant)>,
    /// Receives the signals of Ctrl-C and Ctrl-\ once more, with their sender. tokio does not report that.
    senders: SignalsInfo<WithRawSiginfo>,
    interrupt: Option<Interrupt>,
}

/// The signals that this program was started to ignore, as a bit mask.
#[derive(Clone, Copy)]
pub(crate) struct IgnoredSignals(u64);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Signal {
    pub(crate) number: i32,
    pub(crate) name: &'static str,
    /// Whether its usual purpose is to end a program.
    pub(crate) terminates: bool,
}

impl Signals {
    /// Starts to receive the signals. From here on they do not end the program.
    pub(crate) fn listen() -> io::Result<Self> {
        let ignored = IgnoredSignals::read();
        let mut streams = Vec::new();
        for signal in FORWARDED {
            // `nohup` ignores SIGHUP, and scripts ignore SIGINT for background jobs. That must hold for the command
            // too.
            if !ignored.contains(signal.number) {
                streams.push((signal, unix::signal(SignalKind::from_raw(signal.number))?));
            }
        }
        let typed =
            TYPED.into_iter().map(|signal| signal.as_raw()).filter(|&number| !ignored.contains(number));
        Ok(Self { streams, last: None, senders: SignalsInfo::new(typed)?, interrupt: None })
    }

    /// Starts to receive SIGTSTP (Ctrl-Z), to forward it too. Called when the command starts; until then the signal
    /// stops this program.
    pub(crate) fn listen_for_suspend(&mut self) -> io::Result<()> {
        if !IgnoredSignals::read().contains(SUSPEND.number) {
            self.streams.push((SUSPEND, unix::signal(SignalKind::from_raw(SUSPEND.number))?));
        }
        Ok(())
    }

    /// Waits for the next signal. Skips repetitions within [`REPEAT_WINDOW`]. Dropping the future loses no signal.
    pub(crate) async fn recv(&mut self) -> Signal {
        loop {
            let signal = self.recv_any().await;
            if !signal.terminates {
                return signal;
            }
            let now = Instant::now();
            if !self.last.is_some_and(|(last, at)| now < at + REPEAT_WINDOW && signal.is_repetition_of(last))
            {
                self.last = Some((signal, now));
                return signal;
            }
        }
    }

    /// Notes a Ctrl-C or Ctrl-\ that has reached the command, and not this program.
    pub(crate) fn note_interrupt(&mut self, interrupt: Interrupt) {
        if interrupt.has_missed_caller || self.interrupt.is_none() {
            self.interrupt = Some(interrupt);
        }
    }

    /// Returns the Ctrl-C or Ctrl-\ that was typed, if any.
    pub(crate) fn interrupt(&mut self) -> Option<Interrupt> {
        let typed = self.senders.pending().find(is_typed);
        let signal = typed.and_then(|info| rustix::process::Signal::from_named_raw(info.si_signo));
        self.interrupt.or_else(|| signal.map(|signal| Interrupt { signal, has_missed_caller: false }))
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

impl Signal {
    /// Returns whether this signal, shortly after `last`, is the same request again. GNU `timeout` signals its child
    /// and then the whole group. `npm` forwards signals that the terminal has sent to every process already. A second
    /// signal would interrupt the clean-up of the command.
    ///
    /// After SIGHUP, which makes many services read their settings again, SIGINT is a request of its own.
    fn is_repetition_of(self, last: Self) -> bool {
        self == last || (self == INTERRUPT && last == TERMINATE)
    }
}

impl IgnoredSignals {
    /// Reads them. There are none on systems other than Linux, which do not report them.
    pub(crate) fn read() -> Self {
        let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
        let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
        Self(mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok()).unwrap_or(0))
    }

    pub(crate) const fn contains(self, number: i32) -> bool {
        self.0 & (1 << (number - 1)) != 0
    }
}

/// Returns the numbers of the forwarded signals.
pub(crate) fn forwarded_numbers() -> impl Iterator<Item = i32> {
    FORWARDED.into_iter().map(|signal| signal.number)
}

/// Returns the name of any signal, as it stands in messages.
pub(crate) fn name(number: i32) -> String {
    nix::sys::signal::Signal::try_from(number)
        .map_or_else(|_| format!("signal {number}"), |signal| signal.to_string())
}

/// Returns whether this is a forwarded signal whose usual purpose is to end a program.
pub(crate) fn terminates(number: i32) -> bool {
    FORWARDED.iter().any(|signal| signal.number == number && signal.terminates)
}

/// Returns whether this is a forwarded signal that ends a process without a handler for it, such as a shell.
pub(crate) fn ends_by_default(number: i32) -> bool {
    number != WINDOW_CHANGE.number && FORWARDED.iter().any(|signal| signal.number == number)
}

/// A signal that follows another within this time is taken for a repetition. A person who presses Ctrl-C twice takes
/// longer.
pub(crate) const REPEAT_WINDOW: Duration = Duration::from_millis(500);

const fn signal(kind: SignalKind, name: &'static str, terminates: bool) -> Signal {
    Signal { number: kind.as_raw_value(), name, terminates }
}

/// The forwarded signals. If several are pending, the first in this list is handled first: SIGINT, because a person
/// waits for its effect.
const FORWARDED: [Signal; 7] = [
    INTERRUPT,
    TERMINATE,
    signal(SignalKind::hangup(), "SIGHUP", true),
    signal(SignalKind::quit(), "SIGQUIT", true),
    signal(SignalKind::user_defined1(), "SIGUSR1", false),
    signal(SignalKind::user_defined2(), "SIGUSR2", false),
    WINDOW_CHANGE,
];

pub(crate) const INTERRUPT: Signal = signal(SignalKind::interrupt(), "SIGINT", true);

const TERMINATE: Signal = signal(SignalKind::terminate(), "SIGTERM", true);

/// `docker stop` sends it to images of Apache, which end their requests then.
const WINDOW_CHANGE: Signal = signal(SignalKind::window_change(), "SIGWINCH", false);

/// The signal that Ctrl-Z sends.
const SUSPEND: Signal =
    signal(SignalKind::from_raw(rustix::process::Signal::TSTP.as_raw()), "SIGTSTP", false);
