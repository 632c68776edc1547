//! Prints the library's warnings about replicas and eviction, and with `--verbose` what it logs about
//! its connections. Nothing else depends on the log.

use std::fmt;

use redlock_driver::{PROTECTION_LOG_TARGET, TYPED_LOG_TARGETS};
use tracing::field::Field;
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Level, Metadata, Subscriber, subscriber};

use super::stderr::Reporter;

pub(super) fn print(reporter: &Reporter) {
    // Fails only if there is a subscriber already. This is the only place that sets one.
    let _ = subscriber::set_global_default(LogPrinter(reporter.clone()));
}

struct LogPrinter(Reporter);

impl Subscriber for LogPrinter {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        let target = metadata.target();
        if !self.0.is_verbose() {
            return target == PROTECTION_LOG_TARGET && *metadata.level() <= Level::WARN;
        }

        let is_wanted = metadata.is_event() && *metadata.level() <= Level::DEBUG;
        is_wanted && target.starts_with("redlock_driver") && !TYPED_LOG_TARGETS.contains(&target)
    }

    /// Prints an event as `node: message: cause`, in whichever order its fields come.
    fn event(&self, event: &Event<'_>) {
        let mut node = String::new();
        let mut message = String::new();
        let mut cause = String::new();
        event.record(
            &mut |field: &Field, value: &dyn fmt::Debug| match field.name() {
                "node" => node = format!("{value:?}: "),
                "message" => message = format!("{value:?}"),
                "cause" | "error" => cause = format!(": {value:?}"),
                _ => {}
            },
        );

        self.0.print(format!("{node}{message}{cause}"));
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn enter(&self, _: &Id) {}

    fn exit(&self, _: &Id) {}
}
