//! Describes a script of a queue. No I/O.

use redlock_core::{Fault, Instant, MemoryNode, Reply};

use crate::lease::QueueScript;
use crate::request::description::{Description, Model};
use crate::request::{Request, SendOptions, script_fault};

/// A script. Create it once.
#[derive(Debug)]
pub struct LuaScript(pub(super) Description, QueueScript);

impl LuaScript {
    /// Makes a script with this text. A server in memory runs `model` in its place.
    #[must_use]
    pub const fn new(kind: QueueScript, text: &'static str, model: Model) -> Self {
        let mut description = Description::new(text);
        description.model = Some(model);
        Self(description, kind)
    }

    /// Lets the manager's `replicas` confirm the script. With replicas, it must write whatever it replies, because
    /// `WAIT` covers only the writes of its own connection.
    #[must_use]
    pub const fn replicated(mut self) -> Self {
        self.0.is_replicated = true;
        self
    }

    /// Returns the text, for tests.
    #[must_use]
    pub const fn text(&self) -> &'static str {
        self.0.script
    }

    /// Returns which script this is.
    #[must_use]
    pub const fn kind(&self) -> QueueScript {
        self.1
    }

    /// Runs the model at once, for tests. `key` is the first of `KEYS`.
    pub fn execute(
        &'static self,
        node: &mut MemoryNode,
        now: Instant,
        key: &str,
        arguments: &[&[u8]],
    ) -> Reply {
        let request = Request::script(&self.0, &[key], arguments, now, SendOptions::default());
        let (command, extras) = request.to_command();
        node.execute_script(now, key, &command.intent, &extras, &request.to_memory_script(), None)
    }
}

pub(super) fn error_as_fault(reply: Result<Reply, Fault>) -> Result<Reply, Fault> {
    match reply? {
        Reply::Error(error) => Err(script_fault(error)),
        reply => Ok(reply),
    }
}
