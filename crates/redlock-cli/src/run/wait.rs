//! Waits for the lease and for its clean-up, unless a signal comes first.

use std::time::Duration;

use redlock_tokio::{Error, Lease};
use tokio::time::Instant;

use super::process::interrupt::Interrupt;
use super::process::signals::{REPEAT_WINDOW, Signal, Signals};
use super::wanted::Wanted;
use crate::args::WaitLimit;
use crate::exit::{Code, Failure};

/// How waiting for the lease ended.
pub(super) enum WaitResult {
    Acquired(Lease),
    Failed(Error),
    /// A signal arrived. The manager deletes keys that were set meanwhile.
    Interrupted(Signal),
}

/// Acquires the lease within `limit`. Runs `progress` at the same time.
///
/// With `WaitLimit::Once`, it does not wait for a resource that is taken, but tries again for
/// `retry_time` while the nodes are slow.
pub(super) async fn wait_for_lease(
    lock: &Wanted,
    limit: WaitLimit,
    retry_time: Duration,
    signals: &mut Signals,
    progress: impl Future<Output = ()>,
) -> WaitResult {
    let acquire = async {
        match limit {
            WaitLimit::Once => lock.acquire_once(retry_time).await,
            WaitLimit::For(duration) => lock.acquire_within(duration).await,
            WaitLimit::Forever => lock.acquire_within(Duration::MAX).await,
        }
    };

    tokio::select! {
        biased;
        signal = next_termination(signals) => WaitResult::Interrupted(signal),
        acquired = acquire => acquired.map_or_else(WaitResult::Failed, WaitResult::Acquired),
        // Not reached: `progress` only prints, and never ends.
        () = progress => WaitResult::Failed(Error::Closed),
    }
}

/// Waits for a signal that ends the program. Ignores the others: they are for the command, which
/// does not run yet.
pub(super) async fn next_termination(signals: &mut Signals) -> Signal {
    loop {
        let signal = signals.recv().await;
        if signal.terminates {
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
