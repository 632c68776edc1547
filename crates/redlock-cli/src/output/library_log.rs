//! Prints what the library logs about replicas and eviction, and with `--verbose` what it logs about
//! its connections. Nothing else depends on the log.

use std::fmt;

use redlock_driver::{BY_CONFIGURATION_LOG_FIELD, PROTECTION_LOG_TARGET, TYPED_LOG_TARGETS};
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
        if self.0.is_verbose() {
            let is_wanted = metadata.is_event() && *metadata.level() <= Level::DEBUG;
            let is_of_driver = target.starts_with("redlock_driver");
            return is_wanted && is_of_driver && !TYPED_LOG_TARGETS.contains(&target);
        }
        if target != PROTECTION_LOG_TARGET {
            return false;
        }

        // Each run logs the configuration of a server again, and cron would mail it each time.
        let fields = metadata.fields();
        let is_by_configuration = fields.field(BY_CONFIGURATION_LOG_FIELD).is_some();
        if is_by_configuration {
            return self.0.is_terminal();
        }

        *metadata.level() <= Level::WARN
    }

    /// Prints an event as `node: message: cause`, in whichever order its fields come. The replicas
    /// that it names take the place of a cause.
    fn event(&self, event: &Event<'_>) {
        let mut node = String::new();
        let mut message = String::new();
        let mut cause = String::new();
        event.record(
            &mut |field: &Field, value: &dyn fmt::Debug| match field.name() {
                "node" => node = format!("{value:?}: "),
                "message" => message = format!("{value:?}"),
                "cause" | "error" | "replicas" => cause = format!(": {value:?}"),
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
