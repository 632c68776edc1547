//! Makes the inputs, and reads the outputs, in the unit tests of the machine's parts.

use std::collections::VecDeque;
use std::iter;
use std::time::Duration;

use redlock_core::{Fault, Instant, Reply};

use super::outbox::{Outbox, Output};
use super::pipeline::{Entry, Mode, Pipeline, PipelineOptions};
use crate::redis::codec::Capabilities;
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
    replies.into_iter().map(|it| it.into_parts().2).collect()
}
