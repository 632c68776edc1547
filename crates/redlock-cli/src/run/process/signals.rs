//! Receives the signals that `redlock` forwards to the command.

use std::fs;
use std::future::poll_fn;
use std::io;
use std::task::Poll;
use std::time::Duration;

use tokio::signal::unix::{self, SignalKind};
use tokio::time::Instant;

/// Streams of the forwarded signals. Signals that the program was started to ignore are left out.
pub(crate) struct Signals {
    streams: Vec<(Signal, unix::Signal)>,
    /// The last terminating signal, and when it arrived.
    last: Option<(Signal, Instant)>,
}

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
        let ignored = ignored_signals();
        let mut streams = Vec::new();
        for signal in FORWARDED {
            // `nohup` ignores SIGHUP, and scripts ignore SIGINT for background jobs. That must hold for the command
            // too.
            if ignored & (1 << (signal.number - 1)) == 0 {
                streams.push((signal, unix::signal(SignalKind::from_raw(signal.number))?));
            }
        }
        Ok(Self { streams, last: None })
    }

    /// Starts to receive SIGTSTP (Ctrl-Z), to forward it too. Called when the command starts; until then the signal
    /// stops this program.
    pub(crate) fn listen_for_suspend(&mut self) -> io::Result<()> {
        if ignored_signals() & (1 << (SUSPEND.number - 1)) == 0 {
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

/// Returns whether this is a forwarded signal that ends a process without a handler for it, such as a shell.
pub(crate) fn ends_by_default(number: i32) -> bool {
    number != WINDOW_CHANGE.number && FORWARDED.iter().any(|signal| signal.number == number)
}

/// A signal that follows another within this time is taken for a repetition. A person who presses Ctrl-C twice takes
/// longer.
pub(crate) const REPEAT_WINDOW: Duration = Duration::from_millis(500);

/// Returns the signals that this program was started to ignore, as a bit mask. Always 0 on systems other than Linux,
/// which do not report them.
fn ignored_signals() -> u64 {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok()).unwrap_or(0)
}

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
