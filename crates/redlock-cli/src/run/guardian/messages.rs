//! The messages between `redlock run` and the guardian.

use std::time::Duration;

use rustix::process::{Pid, Signal};

use crate::exit::Code;

/// A message on a pipe: its kind, and a number. A pipe passes so few bytes on in one piece.
pub(super) type Frame = [u8; 9];

/// A message to the guardian.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Order {
    /// The lease is valid until this time of [the shared clock](super::clock).
    ValidUntil(Duration),
    /// `--max-hold` ends at this time of the same clock.
    HoldUntil(Duration),
    /// Forward this signal.
    Forward(Signal),
    /// The signal that was just forwarded was for the whole group of `redlock run`: send it to the
    /// rest of the command's group.
    Widen(Signal),
    /// Send this signal to the whole job, as a terminal does.
    Broadcast(Signal),
    /// The lease is lost: do what `--on-lost` says.
    Lost,
    /// Kill the work.
    Kill,
    /// The reply to [`Report::Ended`]: exit, but if the work was told to stop, only when it has
    /// ended.
    Finish,
}

/// A message from the guardian.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Report {
    /// The command has this id, and so has its process group.
    Started(Pid),
    /// The command could not be executed. Its exit code does not show that: a script can exit with
    /// 127 too.
    NotExecuted,
    /// A signal has stopped the command, as Ctrl-Z does. After the end of the command: another
    /// process of its group.
    Stopped(Signal),
    Ended(Status),
    /// The terminal has sent this signal to the group of the command.
    Typed(Signal),
    /// The guardian has got this signal, which is meant for `redlock run`: the command takes its
    /// parent for that.
    Received(Signal),
    /// The time of the last [`Order::ValidUntil`] is near or has passed, and the guardian is
    /// stopping the work.
    Expiring,
    /// The time of [`Order::HoldUntil`] has passed, and the guardian is stopping the work.
    MaxHoldOver,
    /// The guardian has sent this signal, and the system has accepted it.
    Sent(Signal),
}

/// How a process has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Status {
    Exited(i32),
    /// The number of the signal. A real-time signal has no name.
    Killed(i32),
}

impl Order {
    pub(super) fn encode(self) -> Frame {
        match self {
            Self::ValidUntil(time) => frame(0, time.as_nanos().try_into().unwrap_or(i64::MAX)),
            Self::Forward(signal) => frame(1, signal.as_raw().into()),
            Self::Lost => frame(2, 0),
            Self::Kill => frame(3, 0),
            Self::Finish => frame(4, 0),
            Self::Broadcast(signal) => frame(5, signal.as_raw().into()),
            Self::Widen(signal) => frame(6, signal.as_raw().into()),
            Self::HoldUntil(time) => frame(7, time.as_nanos().try_into().unwrap_or(i64::MAX)),
        }
    }

    pub(super) fn decode([kind, number @ ..]: Frame) -> Option<Self> {
        let number = i64::from_le_bytes(number);
        Some(match kind {
            0 => Self::ValidUntil(Duration::from_nanos(number.try_into().ok()?)),
            1 => Self::Forward(Signal::from_named_raw(number.try_into().ok()?)?),
            2 => Self::Lost,
            3 => Self::Kill,
            4 => Self::Finish,
            5 => Self::Broadcast(Signal::from_named_raw(number.try_into().ok()?)?),
            6 => Self::Widen(Signal::from_named_raw(number.try_into().ok()?)?),
            7 => Self::HoldUntil(Duration::from_nanos(number.try_into().ok()?)),
            _ => return None,
        })
    }
}

impl Report {
    /// Returns the frame for this report.
    pub(super) fn encode(self) -> Frame {
        let (kind, number) = match self {
            Self::Started(pid) => (0, pid.as_raw_pid()),
            Self::NotExecuted => (1, 0),
            Self::Stopped(signal) => (2, signal.as_raw()),
            Self::Ended(Status::Exited(status)) => (3, status),
            Self::Ended(Status::Killed(signal)) => (4, signal),
            Self::Typed(signal) => (5, signal.as_raw()),
            Self::Received(signal) => (6, signal.as_raw()),
            Self::Expiring => (7, 0),
            Self::Sent(signal) => (8, signal.as_raw()),
            Self::MaxHoldOver => (9, 0),
        };
        frame(kind, number.into())
    }

    /// Reverses [`encode`](Self::encode). Returns `None` for an invalid frame.
    pub(super) fn decode([kind, number @ ..]: Frame) -> Option<Self> {
        let number = i32::try_from(i64::from_le_bytes(number)).ok()?;
        Some(match kind {
            0 => Self::Started(Pid::from_raw(number)?),
            1 => Self::NotExecuted,
            2 => Self::Stopped(Signal::from_named_raw(number)?),
            3 => Self::Ended(Status::Exited(number)),
            4 => Self::Ended(Status::Killed(number)),
            5 => Self::Typed(Signal::from_named_raw(number)?),
            6 => Self::Received(Signal::from_named_raw(number)?),
            7 => Self::Expiring,
            8 => Self::Sent(Signal::from_named_raw(number)?),
            9 => Self::MaxHoldOver,
            _ => return None,
        })
    }
}

impl Status {
    /// Returns `None` for a process that has only been stopped.
    pub(super) fn of(status: rustix::process::WaitStatus) -> Option<Self> {
        status
            .terminating_signal()
            .map(Self::Killed)
            .or_else(|| status.exit_status().map(Self::Exited))
    }

    pub(crate) fn code(self) -> Code {
        match self {
            Self::Exited(status) => Code::from_status(status),
            Self::Killed(signal) => Code::from_signal(signal),
        }
    }
}

fn frame(kind: u8, number: i64) -> Frame {
    let mut frame = [kind; 9];
    frame[1..].copy_from_slice(&number.to_le_bytes());
    frame
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decode_reads_what_encode_writes() {
        let time = Duration::new(400_000_000, 7);
        let signal = Signal::TERM;
        for order in [
            Order::ValidUntil(time),
            Order::HoldUntil(time),
            Order::Forward(signal),
            Order::Widen(signal),
            Order::Broadcast(signal),
            Order::Lost,
            Order::Kill,
            Order::Finish,
        ] {
            assert_eq!(Order::decode(order.encode()), Some(order));
        }
        for report in [
            Report::Started(Pid::from_raw(42).unwrap()),
            Report::NotExecuted,
            Report::Stopped(signal),
            Report::Ended(Status::Exited(255)),
            Report::Ended(Status::Killed(40)),
            Report::Typed(signal),
            Report::Received(signal),
            Report::Expiring,
            Report::MaxHoldOver,
            Report::Sent(signal),
        ] {
            assert_eq!(Report::decode(report.encode()), Some(report));
        }
    }
}
