//! Records what the library logs on the thread of a test.

use std::cell::RefCell;
use std::fmt::{self, Write as _};
use std::sync::Once;

use tracing::field::Field;
use tracing::level_filters::LevelFilter;
use tracing::span::{Attributes, Id, Record};
use tracing::subscriber::{self, Interest};
use tracing::{Event, Level, Metadata, Subscriber};

/// The lines that this thread has logged, each as `LEVEL message field=value`.
pub(super) struct Log;

impl Log {
    /// Begins to record the lines at this level and above, which is DEBUG at most.
    pub(super) fn record(level: Level) -> Self {
        static INSTALL: Once = Once::new();
        INSTALL.call_once(|| subscriber::set_global_default(Recorder).unwrap());

        RECORDING.set(Some((level, Vec::new())));
        Self
    }

    /// Returns the lines since the last call.
    #[expect(
        clippy::unused_self,
        reason = "the value shows that the thread records"
    )]
    pub(super) fn take(&self) -> Vec<String> {
        RECORDING.with_borrow_mut(|recording| std::mem::take(&mut recording.as_mut().unwrap().1))
    }
}

impl Drop for Log {
    fn drop(&mut self) {
        RECORDING.set(None);
    }
}

thread_local! {
    static RECORDING: RefCell<Option<(Level, Vec<String>)>> = const { RefCell::new(None) };
}

struct Recorder;

impl Subscriber for Recorder {
    fn register_callsite(&self, _: &'static Metadata<'static>) -> Interest {
        Interest::sometimes()
    }

    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        let level = RECORDING.with_borrow(|recording| Some(recording.as_ref()?.0));
        metadata.is_event() && level.is_some_and(|level| *metadata.level() <= level)
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        Some(LevelFilter::DEBUG)
    }

    fn event(&self, event: &Event<'_>) {
        let mut line = event.metadata().level().to_string();
        event.record(
            &mut |field: &Field, value: &dyn fmt::Debug| match field.name() {
                "message" => write!(line, " {value:?}").unwrap(),
                name => write!(line, " {name}={value:?}").unwrap(),
            },
        );
        RECORDING.with_borrow_mut(|recording| recording.as_mut().unwrap().1.push(line));
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn enter(&self, _: &Id) {}

    fn exit(&self, _: &Id) {}
}
