//! Prints the events of the lease and the trouble of its nodes to standard error.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use redlock_core::Problem;
use redlock_tokio::events::Event;
use redlock_tokio::{Cause, CauseKind, Instant, Manager, NodeState, NotAcquiredReason};
use tokio::sync::Notify;

use super::library_log;
use super::stderr::Reporter;

/// Listens to a manager and prints its events.
///
/// It also keeps the errors of the last attempt and the last renewal. The library reports the first
/// only when the wait ends. When a lease is lost, it reports the reason, but not what the nodes
/// replied before.
#[derive(Default)]
pub(crate) struct EventPrinter {
    state: Mutex<State>,
    renewed: Notify,
}

#[derive(Default)]
struct State {
    /// The reason of the last failed attempt.
    reason: Option<NotAcquiredReason>,
    /// Why the last attempt to acquire failed. `None` if the nodes are not the cause.
    attempt_error: Option<String>,
    /// Why the last renewal failed. `None` if it succeeded.
    renewal_error: Option<String>,
    /// Whether the lease is held. Before that, the code that waits for the lease reports
    /// unreachable nodes.
    is_held: bool,
    /// The warnings that were printed and still apply, each with the index of its node.
    warned: BTreeSet<(usize, Warning)>,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Warning {
    Down,
    Password,
    Sentinels,
    #[cfg(feature = "tls")]
    Certificates,
}

impl EventPrinter {
    /// Creates a printer and makes it the listener of the manager. A part of the library's log is
    /// printed too.
    pub(crate) fn install(manager: &Manager, reporter: &Reporter) -> Arc<Self> {
        library_log::print(reporter);
        let printer = Arc::new(Self::default());

        let this = Arc::clone(&printer);
        let watched = manager.clone();
        let reporter = reporter.clone();
        manager.set_listener(move |_, event| {
            this.on_event(watched.now(), event, &reporter);
            this.warn(&watched, &reporter);
        });
        printer
    }

    /// Returns why the last attempt to acquire failed, if too few nodes gave a usable reply.
    pub(crate) fn attempt_error(&self) -> Option<String> {
        self.state().attempt_error.clone()
    }

    /// Waits until a lease has been renewed since the last call. Dropping the future loses no
    /// renewal.
    pub(crate) async fn renewed(&self) {
        self.renewed.notified().await;
    }

    /// Returns why the last renewal failed, if it did.
    pub(crate) fn renewal_error(&self) -> Option<String> {
        self.state().renewal_error.clone()
    }

    /// Remembers the result of an attempt or a renewal, and prints it with `--verbose`.
    fn on_event(&self, now: Instant, event: &Event, reporter: &Reporter) {
        let mut state = self.state();
        match event {
            Event::Acquired { .. } => state.is_held = true,
            Event::AttemptFailed { cause, .. } => {
                state.attempt_error = cause.is_unreachable().then(|| cause.to_string());

                // While another client holds the resource, every attempt fails for the same reason.
                // Print it once.
                let previous = state.reason.replace(cause.reason);
                if previous != Some(cause.reason) {
                    reporter.print_verbose(|| format!("attempt failed: {cause}"));
                }
            }
            Event::Renewed { valid_until } => {
                state.renewal_error = None;
                self.renewed.notify_one();
                let valid_for = valid_until.saturating_since(now);
                reporter.print_verbose(|| format!("renewed, valid for {valid_for:.1?}"));
            }
            Event::RenewFailed { cause, .. } => {
                state.renewal_error = Some(cause.to_string());
                reporter.print_verbose(|| format!("renewal failed: {cause}"));
            }
            // The code that holds the lease reports its loss and its release.
            _ => {}
        }
    }

    /// Prints new trouble of the nodes in every mode, if an operator can still correct it before it
    /// costs the lease.
    fn warn(&self, manager: &Manager, reporter: &Reporter) {
        let health = manager.health();
        let mut state = self.state();
        let is_held = state.is_held;

        for (index, node) in health.nodes().iter().enumerate() {
            let name = node.name();
            // `Some(text)` prints a warning once. `None` ends it, so that it can be printed again.
            let mut update = |warning, text| state.update_warning(index, warning, text, reporter);

            match node.state() {
                NodeState::Down { cause, .. } if is_held && needs_operator(cause) => {
                    let text = format!("Redis at {name}: {cause}; redlock goes on trying");
                    update(Warning::Down, Some(text));
                }
                // Nothing new to print, but an earlier warning has not ended either.
                NodeState::Down { .. } => {}
                _ => update(Warning::Down, None),
            }

            let text = node
                .missing_sentinels()
                .and_then(|cause| sentinel_warning(name, cause, reporter));
            update(Warning::Sentinels, text);

            let text = manager.credentials_failure(index).map(|why| {
                format!(
                    "{name}: using the previous password until its file can be read: {}",
                    why.brief()
                )
            });
            update(Warning::Password, text);

            #[cfg(feature = "tls")]
            update(
                Warning::Certificates,
                manager.certificates_failure(index).map(|why| {
                    format!(
                        "{name}: using the previous certificates until the new ones are usable: \
                         {why}"
                    )
                }),
            );
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    /// Prints a warning about a node when it begins to apply. Without a text, it has ended.
    fn update_warning(
        &mut self,
        node: usize,
        warning: Warning,
        text: Option<String>,
        reporter: &Reporter,
    ) {
        let Some(text) = text else {
            self.warned.remove(&(node, warning));
            return;
        };

        let is_new = self.warned.insert((node, warning));
        if is_new {
            reporter.print(text);
        }
    }
}

/// Returns the warning for a sentinel that cannot be asked, if one is to be printed.
fn sentinel_warning(name: &str, cause: &Cause, reporter: &Reporter) -> Option<String> {
    // While a sentinel is missing, the library asks the replicas whether there was a failover.
    // Leases stay safe then, and the problem is `Other`. Any other problem says why the replicas
    // cannot be asked either.
    match cause.problem() {
        Problem::Other if reporter.is_verbose() => Some(format!("{name}: {MISSING}: {cause}")),
        Problem::Other => None,
        _ => Some(format!(
            "{name}: {MISSING}, so a planned failover can give two holders: {cause}"
        )),
    }
}

/// Whether retrying does not help until a password, a certificate, a file or a DNS record changes.
fn needs_operator(cause: &Cause) -> bool {
    cause.kind() == CauseKind::Rejected
        || matches!(
            cause.problem(),
            Problem::NoCredentials | Problem::NoPassword | Problem::Moved
        )
}

// The manual tells operators to look for `cannot ask all sentinels`.
const MISSING: &str = "cannot ask all sentinels";
