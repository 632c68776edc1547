//! Describes a script of a queue. No I/O.

use std::sync::Arc;
use std::time::Duration;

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

    /// Lets replicas confirm the script. If its last argument is 1, it must write whatever it
    /// replies, because `WAIT` covers only the writes of its own connection.
    #[must_use]
    pub const fn replicated(mut self) -> Self {
        self.0.is_replicated = true;
        self
    }

    /// Says that the script puts an item into a queue, which a server that evicts must not get.
    #[must_use]
    pub const fn storing_item(mut self) -> Self {
        self.0.stores_item = true;
        self
    }

    /// Lets calls that are written together share one run. The script then gets their arguments one
    /// after the other, and must reply with an array of their replies.
    #[must_use]
    pub const fn joinable(mut self) -> Self {
        self.0.is_joinable = true;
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

    /// Runs the model of the script at once, for tests: the Rust code that a server in memory runs
    /// in place of the Lua. `key` is the first of `KEYS`.
    pub fn execute(
        &'static self,
        node: &mut MemoryNode,
        now: Instant,
        key: &str,
        arguments: &[&[u8]],
    ) -> Reply {
        let request = Request::script(&self.0, &[key], arguments, now, SendOptions::default());
        let (command, extras) = request.to_command();

        // Only a lease with a label stores its holder.
        let holder = None;
        node.execute_script(
            now,
            key,
            &command.intent,
            &extras,
            &request.to_memory_script(),
            holder,
        )
    }
}

/// A script with its keys, its arguments and its timeout. Cheap to clone.
#[derive(Clone, Debug, PartialEq)]
pub struct ScriptCall {
    pub(super) request: Arc<Request>,
    pub(super) kind: QueueScript,
    pub(super) timeout: Duration,
}

impl ScriptCall {
    /// Makes a call that has `timeout` from when it is sent.
    #[must_use]
    pub fn new(
        script: &'static LuaScript,
        keys: &[&str],
        arguments: &[&[u8]],
        timeout: Duration,
    ) -> Self {
        let options = SendOptions {
            reply_timeout: timeout,
            ..SendOptions::default()
        };
        // The epoch is a placeholder for the deadline, which is set when the call is sent.
        let request = Request::script(&script.0, keys, arguments, Instant::EPOCH, options).into();

        Self {
            request,
            kind: script.kind(),
            timeout,
        }
    }

    /// Whether the items of both calls can be sent in one request.
    pub(super) fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.request, &other.request) || self == other
    }

    /// Returns the request, with `first` before the arguments of the call.
    pub(super) fn to_request(&self, mut first: Vec<Vec<u8>>) -> Request {
        let mut request = Request::clone(&self.request);
        if !first.is_empty()
            && let Some(details) = &mut request.details
        {
            let details = Arc::make_mut(details);
            first.append(&mut details.arguments);
            details.arguments = first;
        }

        request
    }
}

/// Turns an error reply of the server into a fault.
pub(super) fn error_as_fault(reply: Result<Reply, Fault>) -> Result<Reply, Fault> {
    match reply? {
        Reply::Error(error) => Err(script_fault(error)),
        reply => Ok(reply),
    }
}
