//! How many items a queue has, and how long they wait.

use std::time::Duration;

use redlock_driver::{Reply, Runtime};

use crate::claims::Claims;
use crate::error::Error;
use crate::queue::unexpected;
use crate::scripts;

/// How many items a queue has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Counts {
    /// Items that wait for a worker.
    pub ready: u64,
    /// Items whose delay is not over, or is over and they wait for a worker. Also the suspects of a
    /// crash that wait for their turn.
    pub later: u64,
    /// Items that a worker has, or had until its claim ran out.
    pub claimed: u64,
    /// Items that were set aside: by a worker, or because they have used up their attempts.
    pub failed: u64,
    /// Items that were completed since the queue was created.
    pub completed: u64,
    /// Items that workers could claim at this moment, which is the number for an autoscaler: all
    /// that are ready, those whose delay is over, and those whose claim has run out. Each also
    /// counts in its state above. The suspects in `later` go one at a time, so they count as one at
    /// most.
    pub due: u64,
    /// The part of [`later`](Self::later) that waits for its turn after a crash or a lost claim.
    /// These items go one at a time, so more workers do not help. An item counts from when a worker
    /// has passed it over, and is due until then.
    pub suspects: u64,
}

/// The result of [`Claims::status`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Status {
    /// How many items the queue has.
    pub counts: Counts,
    /// The age of the oldest item that waits for a worker, by the server's clock. It counts from
    /// when the item was added, revived or given back, from the end of its delay, or from when its
    /// claim ran out.
    ///
    /// `None` if no item waits. A ready item is left out if an older version of this crate has put
    /// it there, or if 256 others come before it.
    pub oldest_age: Option<Duration>,
}

impl<R: Runtime> Claims<R> {
    /// Counts the items.
    ///
    /// # Errors
    /// - [`Error::Server`] if the server has not replied as expected, or if the manager is closed.
    /// - [`Error::Lease`] with `NoRuntime` if no async runtime runs here.
    pub async fn counts(&self) -> Result<Counts, Error> {
        let Reply::Array(numbers) = self.count(&[]).await? else {
            return Err(self.server_error(unexpected()));
        };
        read_counts(&numbers).ok_or_else(|| self.server_error(unexpected()))
    }

    /// Counts the items, and finds the age of the oldest. Returns `None` if the queue has never had
    /// an item, for example because its name is misspelled. Changes nothing.
    ///
    /// # Errors
    /// As for [`counts`](Self::counts).
    pub async fn status(&self) -> Result<Option<Status>, Error> {
        let status = match self.count(&[b"age"]).await? {
            Reply::Int(0) => return Ok(None),
            Reply::Array(numbers) => read_status(&numbers),
            _ => None,
        };
        status
            .map(Some)
            .ok_or_else(|| self.server_error(unexpected()))
    }

    async fn count(&self, arguments: &[&[u8]]) -> Result<Reply, Error> {
        self.call(&scripts::COUNTS, &self.queue.keys.all(), arguments)
            .await
    }
}

fn read_status(numbers: &[Reply]) -> Option<Status> {
    let (age, counts) = numbers.split_last()?;
    Some(Status {
        counts: read_counts(counts)?,
        oldest_age: number(age).map(Duration::from_millis),
    })
}

fn read_counts(numbers: &[Reply]) -> Option<Counts> {
    let [ready, later, claimed, failed, completed, due, suspects] =
        <&[Reply; 7]>::try_from(numbers)
            .ok()?
            .each_ref()
            .map(number);
    Some(Counts {
        ready: ready?,
        later: later?,
        claimed: claimed?,
        failed: failed?,
        completed: completed?,
        due: due?,
        suspects: suspects?,
    })
}

fn number(reply: &Reply) -> Option<u64> {
    match reply {
        Reply::Int(number) => u64::try_from(*number).ok(),
        _ => None,
    }
}
