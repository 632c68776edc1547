//! What a dial learns about its server, before the first request is written.

use std::time::Duration;

use redlock_core::{Cause, Instant, RunReport};

use super::mark::Mark;
use super::server_state::ServerState;

/// The result of the queries of a dial.
#[derive(Debug)]
pub(crate) struct Greeting {
    pub(crate) run: RunReply,
    pub(crate) server: ServerState,
    /// Whether the server has the mark of its count of evictions.
    pub(crate) has_eviction_mark: bool,
    /// When the first query was sent, and how long its reply took.
    pub(crate) asked_at: Instant,
    pub(crate) took: Duration,
}

/// What a server replies when it is asked about its run.
#[derive(Debug)]
pub(crate) enum RunReply {
    /// There is no mark if the client may not run scripts. The uptime then takes its place.
    Known(RunReport, Option<Mark>),
    /// It serves no commands yet, for example because it is loading its data.
    Unavailable(Cause),
    /// It has no script cache for this client, and tells no uptime. It may be a proxy that needs a key in each script.
    Unsupported,
}
