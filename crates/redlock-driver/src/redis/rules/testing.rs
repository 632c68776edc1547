//! Makes the inputs, and reads the outputs, in the unit tests of the machine's parts.

use std::collections::VecDeque;
use std::iter;
use std::time::Duration;

use redlock_core::{Fault, Instant, Reply};

use super::outbox::{Outbox, Output};
use super::pipeline::{Entry, Mode, Pipeline, PipelineOptions};
use crate::redis::codec::{Capabilities, ServerState};
use crate::request::{Request, RequestId};

pub(super) const fn at(millis: u64) -> Instant {
    Instant::from_epoch(Duration::from_millis(millis))
}

/// Makes the entry of a request whose caller waits.
pub(super) const fn entry(id: u64, request: Request) -> Entry<()> {
    Entry::new(RequestId(id), request, Some(()))
}

pub(super) fn connection() -> Pipeline<()> {
    Pipeline::new(
        1,
        Capabilities::default(),
        Mode::Batches,
        PipelineOptions::default(),
    )
}

pub(super) fn outputs(out: &mut Outbox<()>) -> Vec<Output> {
    iter::from_fn(|| out.pop()).collect()
}

/// Takes the results for callers.
pub(super) fn results(out: &mut Outbox<()>) -> Vec<Result<Reply, Fault>> {
    let mut replies = VecDeque::new();
    out.take_replies(&mut replies);
    replies.into_iter().map(|it| it.reply).collect()
}

/// Makes the reply to `INFO` from its fields, which spaces separate.
pub(super) fn info(fields: &str) -> Reply {
    Reply::Text(fields.replace(' ', "\r\n").as_bytes().into())
}

/// Makes what a server tells by these fields of `INFO`.
pub(super) fn server_state(fields: &str) -> ServerState {
    let mut state = ServerState::default();
    state.add_info(&info(fields));
    state
}
