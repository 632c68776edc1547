//! Prints the log events of the library, such as renewals and failed attempts, to standard error.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};

use redlock_tokio::NotAcquiredReason;
use tokio::sync::Notify;
use tracing::field::{Field, Visit};
use tracing::metadata::LevelFilter;
use tracing::span::{Attributes, Id, Record};
use tracing::subscriber::Interest;
use tracing::{Event, Level, Metadata, Subscriber, subscriber};

use super::stderr::Reporter;

/// Receives the library's log events and prints them.
///
/// It also keeps the errors of the last attempt and the last renewal. The library reports the first only when the wait
/// ends. When a lease is lost, it reports the reason, but not what the nodes replied before.
#[derive(Clone)]
pub(crate) struct EventPrinter {
    reporter: Reporter,
    state: Arc<Mutex<State>>,
    renewed: Arc<Notify>,
}

#[derive(Default)]
struct State {
    /// The reason of the last failed attempt that was printed.
    printed_reason: String,
    /// Why the last attempt to acquire failed. `None` if the nodes are not the cause.
    attempt_error: Option<String>,
    /// Why the last renewal failed. `None` if it succeeded.
    renewal_error: Option<String>,
    /// Whether the lease is held. Before that, the code that waits for the lease reports unreachable nodes.
    is_held: bool,
    /// Nodes whose rejection was printed and that have not connected again.
    rejecting_nodes: BTreeSet<String>,
}

impl EventPrinter {
    /// Creates a printer and makes it the subscriber for all log events of this process.
    pub(crate) fn install(reporter: Reporter) -> Self {
        let printer = Self { reporter, state: Arc::default(), renewed: Arc::default() };
        // Fails only if there is a subscriber already. This is the only place that sets one.
        let _ = subscriber::set_global_default(printer.clone());
        printer
    }

    /// Returns why the last attempt to acquire failed, if too few nodes gave a usable reply.
    pub(crate) fn attempt_error(&self) -> Option<String> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner).attempt_error.clone()
    }

    /// Waits until a lease has been renewed since the last call. Dropping the future loses no renewal.
    ///
    /// The library has no other notice of that. Without it, the guardian would stop the command after one ttl.
    pub(crate) async fn renewed(&self) {
        self.renewed.notified().await;
    }

    /// Returns why the last renewal failed, if it did.
    pub(crate) fn renewal_error(&self) -> Option<String> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner).renewal_error.clone()
    }
}

impl Subscriber for EventPrinter {
    fn register_callsite(&self, metadata: &'static Metadata<'static>) -> Interest {
        if self.enabled(metadata) { Interest::always() } else { Interest::never() }
    }

    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.is_event() && *metadata.level() <= Level::DEBUG && metadata.target().starts_with(LIBRARY)
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        Some(LevelFilter::DEBUG)
    }

    fn event(&self, event: &Event<'_>) {
        let mut text = EventText::default();
        event.record(&mut text);
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        match text.message.as_str() {
            "attempt failed" => {
                let is_unreachable = text.reason == NotAcquiredReason::Unreachable.to_string();
                state.attempt_error = is_unreachable.then(|| text.cause.clone());
            }
            "renewal failed" => state.renewal_error = Some(text.cause.clone()),
            "renewed" => {
                state.renewal_error = None;
                self.renewed.notify_one();
            }
            "acquired" => (state.renewal_error, state.is_held) = (None, true),
            "connected" => drop(state.rejecting_nodes.remove(&text.node)),
            _ => {}
        }
        // A password can change while the command runs. This is printed without `--verbose` too, because there is still
        // time to correct it before the lease is lost.
        if state.is_held && text.is_rejection() && state.rejecting_nodes.insert(text.node.clone()) {
            self.reporter.print(text.rejection());
            return;
        }
        // For the same reason: the previous certificates will expire.
        // And a sentinel that cannot be asked must be back before the next planned failover.
        let urgent = ["using the previous certificates", "cannot ask all sentinels"];
        let is_urgent = urgent.iter().any(|start| text.message.starts_with(start));
        let subject = text.message.split(':').next().unwrap_or_default();
        if !(is_urgent || self.reporter.is_verbose()) || PRINTED_ELSEWHERE.contains(&subject) {
            return;
        }
        if text.message == "attempt failed" {
            // While another client holds the resource, every attempt fails for the same reason. Print it once.
            if state.printed_reason == text.reason {
                return;
            }
            state.printed_reason.clone_from(&text.reason);
        }
        self.reporter.print(text.line());
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn enter(&self, _: &Id) {}

    fn exit(&self, _: &Id) {}
}

/// The fields of one log event that are printed.
#[derive(Default)]
struct EventText {
    message: String,
    node: String,
    valid_for: String,
    reason: String,
    cause: String,
}

impl EventText {
    /// Returns whether a node rejects our credentials or our certificate. Retrying does not help until a password, a
    /// certificate or a file changes.
    fn is_rejection(&self) -> bool {
        let rejections = ["connection rejected", "unreachable: no credentials"];
        ["node is down", "node is still down"].contains(&self.message.as_str())
            && rejections.iter().any(|start| self.cause.starts_with(start))
    }

    fn rejection(&self) -> String {
        format!("Redis at {}: {}; redlock goes on trying", self.node, self.cause)
    }

    fn line(&self) -> String {
        let mut line = self.message.clone();
        if !self.node.is_empty() {
            line = format!("{}: {line}", self.node);
        }
        if !self.valid_for.is_empty() {
            line.push_str(&format!(", valid for {}", self.valid_for));
        }
        if !self.cause.is_empty() {
            line.push_str(&format!(": {}", self.cause));
        }
        line
    }
}

impl Visit for EventText {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        match field.name() {
            "message" => self.message = format!("{value:?}"),
            "valid_for" => self.valid_for = format!("{value:.1?}"),
            "reason" => self.reason = format!("{value:?}"),
            "cause" | "error" => self.cause = format!("{value:?}"),
            "node" => self.node = format!("{value:?}"),
            _ => {}
        }
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        if field.name() == "node" {
            value.clone_into(&mut self.node);
        }
    }
}

/// The crate that emits the events.
const LIBRARY: &str = "redlock_driver";

/// Events for which `run/` prints a message of its own.
const PRINTED_ELSEWHERE: [&str; 6] =
    ["acquired", "not acquired", "lost", "given up", "released", "not known to be released"];
