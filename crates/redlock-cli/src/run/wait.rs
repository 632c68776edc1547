//! Waits for a signal that ends the program, and for the clean-up of the lease unless one comes
//! first.

use rustix::process::Signal;
use tokio::time::Instant;

use super::process::interrupt::Interrupt;
use super::process::signals::{REPEAT_WINDOW, Signals, terminates};
use crate::exit::{Code, Failure};

/// Waits for a signal that ends the program. Ignores the others: they are for the command, which
/// does not run yet.
pub(super) async fn next_termination(signals: &mut Signals) -> Signal {
    loop {
        let signal = signals.recv().await;
        if terminates(signal) {
            return signal;
        }
    }
}

/// Waits for a signal that ends the program and arrives at least [`REPEAT_WINDOW`] from now. An
/// earlier one belongs to a signal that was handled before, or to the end of the command.
async fn next_late_termination(signals: &mut Signals) {
    let started = Instant::now();
    loop {
        next_termination(signals).await;
        if started.elapsed() >= REPEAT_WINDOW {
            return;
        }
    }
}

/// Listens for signals, does the work, and then awaits `close`, which closes the manager.
/// Sets `interrupt` if Ctrl-C or Ctrl-\ was typed meanwhile.
pub(super) async fn close_after(
    work: impl AsyncFnOnce(&mut Signals) -> Result<Code, Failure>,
    close: impl Future<Output = ()>,
    interrupt: &mut Option<Interrupt>,
) -> Result<Code, Failure> {
    let mut signals =
        Signals::listen().map_err(|error| Failure::internal("cannot listen for signals", error))?;
    let result = work(&mut signals).await;

    // `close` waits for replies to deletes. A further signal ends that wait, and the remaining keys
    // expire.
    tokio::select! {
        () = close => {}
        () = next_late_termination(&mut signals) => {}
    }

    *interrupt = signals.interrupt();
    result
}
