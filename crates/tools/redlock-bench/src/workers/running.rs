//! Workers that run as tasks.

use std::ops::Range;
use std::time::Duration;

use tokio::task::JoinSet;

use super::contention_worker::Worker;
use super::hold_record::HoldRecord;
use crate::failure::Failure;

/// Workers that contend for one lease.
#[derive(Default)]
pub(crate) struct Running(JoinSet<Result<Vec<HoldRecord>, Failure>>);

impl Running {
    /// Starts a clone of the worker, so that the connections stay open after its end.
    pub(crate) fn start(&mut self, worker: &Worker, hold: Duration, span: Range<Duration>) {
        let (mut worker, id) = (worker.clone(), self.0.len());
        self.0
            .spawn(async move { worker.contend(id, hold, span).await });
    }

    /// Waits for the end of all workers, and returns their records.
    pub(crate) async fn finish(mut self) -> Result<Vec<HoldRecord>, Failure> {
        let mut records = Vec::new();
        while let Some(done) = self.0.join_next().await {
            records.extend(done??);
        }
        Ok(records)
    }
}
