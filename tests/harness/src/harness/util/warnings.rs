//! Records the warnings that the library logs about nodes.

use std::fmt;
use std::sync::{Mutex, Once};

use tracing::field::{Field, Visit};
use tracing::level_filters::LevelFilter;
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Level, Metadata, Subscriber, subscriber};

/// The warnings of this process since a point in time.
#[derive(Debug)]
pub struct Warnings {
    /// Earlier ones may be about another server on the same port.
    first: usize,
}

impl Warnings {
    /// Begins to record. The first call installs the subscriber of the process.
    pub fn record() -> Self {
        static INSTALL: Once = Once::new();
        INSTALL
            .call_once(|| subscriber::set_global_default(Recorder).expect("no other subscriber"));
        Self {
            first: ALL.lock().unwrap().len(),
        }
    }

    /// Returns the messages that say that this node is down, or that its outage is over.
    pub fn outages_of(&self, node: &str) -> Vec<String> {
        let all = ALL.lock().unwrap();
        let about_node = all[self.first..]
            .iter()
            .filter(|it| it.node == node && it.message.starts_with("node is"));
        about_node.map(|it| it.message.clone()).collect()
    }

    /// Counts the messages about this node that begin with these words.
    pub fn count(&self, node: &str, words: &str) -> usize {
        let all = ALL.lock().unwrap();
        let is_match = |it: &&Warning| it.node == node && it.message.starts_with(words);
        all[self.first..].iter().filter(is_match).count()
    }

    /// Returns the warnings that have this text in their message or in a field other than `node`.
    pub fn containing(&self, text: &str) -> Vec<String> {
        let all = ALL.lock().unwrap();
        let lines = all[self.first..]
            .iter()
            .map(|it| format!("{}{}", it.message, it.other_fields));
        lines.filter(|line| line.contains(text)).collect()
    }

    /// Returns for each logged restart of this node how many leases were restored.
    pub fn restarts_of(&self, node: &str) -> Vec<u64> {
        let all = ALL.lock().unwrap();
        let about_node = all[self.first..]
            .iter()
            .filter(|it| it.node == node && it.message == "server has restarted");
        about_node.map(|it| it.restored).collect()
    }
}

static ALL: Mutex<Vec<Warning>> = Mutex::new(Vec::new());

#[derive(Default)]
struct Warning {
    node: String,
    message: String,
    restored: u64,
    other_fields: String,
}

impl Visit for Warning {
    fn record_u64(&mut self, field: &Field, value: u64) {
        if field.name() == "restored" {
            self.restored = value;
        }
    }

    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        match field.name() {
            "node" => self.node = format!("{value:?}"),
            "message" => self.message = format!("{value:?}"),
            name => self.other_fields += &format!(" {name}={value:?}"),
        }
    }
}

struct Recorder;

impl Subscriber for Recorder {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.is_event() && *metadata.level() <= Level::WARN
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        Some(LevelFilter::WARN)
    }

    fn event(&self, event: &Event<'_>) {
        let mut warning = Warning::default();
        event.record(&mut warning);
        ALL.lock().unwrap().push(warning);
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn enter(&self, _: &Id) {}

    fn exit(&self, _: &Id) {}
}
