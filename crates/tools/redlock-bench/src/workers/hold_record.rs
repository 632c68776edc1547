//! Records when each worker held the lease, and summarises the records of all workers.

use std::ops::Range;
use std::time::Duration;

use crate::failure::Failure;

/// When a worker requested, acquired and released the lease.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct HoldRecord {
    pub(crate) worker: usize,
    pub(crate) requested: Duration,
    /// Read after the lease was acquired. Equal to `released` if the worker still waited when the test ended.
    pub(crate) acquired: Duration,
    /// Read before the release.
    pub(crate) released: Duration,
}

impl HoldRecord {
    fn was_acquired(&self) -> bool {
        self.released > self.acquired
    }
}

/// The records of all workers, summarised.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Summary {
    pub(crate) acquisitions: usize,
    /// Acquisitions by another worker than the one before.
    pub(crate) changes: usize,
    /// Acquisitions at which no other worker had been waiting since before this worker's previous one.
    pub(crate) in_order: usize,
    /// The longest time without a holder.
    pub(crate) longest_idle: Duration,
    /// Includes waits that the end of the test cut short, so that a worker that starves is noticed.
    pub(crate) longest_wait: Duration,
    pub(crate) least_wins: usize,
    pub(crate) most_wins: usize,
}

impl Summary {
    /// Summarises the acquisitions within `span`. `workers` is the number of workers.
    ///
    /// # Errors
    /// If two workers held the lease at the same time.
    pub(crate) fn of(
        mut records: Vec<HoldRecord>,
        workers: usize,
        span: Range<Duration>,
    ) -> Result<Self, Failure> {
        let longest_wait = records
            .iter()
            .map(|record| record.acquired.saturating_sub(record.requested))
            .max();
        records.sort_unstable_by_key(|record| record.acquired);
        let counts = |record: &HoldRecord| record.was_acquired() && span.contains(&record.acquired);
        let (mut in_order, mut previous) = (0, vec![Duration::ZERO; workers]);
        for (at, record) in records.iter().enumerate() {
            let previous = std::mem::replace(&mut previous[record.worker], record.acquired);
            let overtook = records[at + 1..]
                .iter()
                .any(|later| later.requested < previous);
            in_order += usize::from(counts(record) && !overtook);
        }
        records.retain(counts);
        let freed = [span.start]
            .into_iter()
            .chain(records.iter().map(|record| record.released));
        let taken = records
            .iter()
            .map(|record| record.acquired)
            .chain([span.end]);
        let longest_idle = freed
            .zip(taken)
            .map(|(freed, taken)| taken.saturating_sub(freed))
            .max();
        let mut changes = 0;
        for (earlier, later) in records.iter().zip(records.iter().skip(1)) {
            changes += usize::from(earlier.worker != later.worker);
            if later.acquired < earlier.released {
                return Err(format!("two holders at once: {earlier:?} and {later:?}").into());
            }
        }
        let wins = |worker| {
            records
                .iter()
                .filter(|record| record.worker == worker)
                .count()
        };
        let wins: Vec<usize> = (0..workers).map(wins).collect();
        Ok(Self {
            acquisitions: records.len(),
            changes,
            in_order,
            longest_idle: longest_idle.unwrap_or_default(),
            longest_wait: longest_wait.unwrap_or_default(),
            least_wins: wins.iter().min().copied().unwrap_or_default(),
            most_wins: wins.iter().max().copied().unwrap_or_default(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(worker: usize, [requested, acquired, released]: [u64; 3]) -> HoldRecord {
        let [requested, acquired, released] =
            [requested, acquired, released].map(Duration::from_millis);
        HoldRecord {
            worker,
            requested,
            acquired,
            released,
        }
    }

    const SPAN: Range<Duration> = Duration::ZERO..Duration::from_millis(12);

    #[test]
    fn records_are_summarised_in_order_of_acquisition() {
        let records = vec![
            record(0, [0, 1, 2]),
            record(0, [2, 3, 4]),
            record(1, [0, 5, 6]),
            record(0, [4, 7, 8]),
            record(2, [0, 9, 9]),
        ];
        let summary = Summary::of(records, 3, SPAN).unwrap();
        assert_eq!(
            (summary.in_order, summary.longest_idle),
            (2, Duration::from_millis(4))
        );
        assert_eq!((summary.acquisitions, summary.changes), (4, 2));
        assert_eq!((summary.least_wins, summary.most_wins), (0, 3));
        assert_eq!(
            summary.longest_wait,
            Duration::from_millis(9),
            "the wait of the worker that never acquired"
        );
    }

    #[test]
    fn two_holders_at_once_are_an_error() {
        let error =
            Summary::of(vec![record(0, [0, 1, 5]), record(1, [0, 4, 6])], 2, SPAN).unwrap_err();
        assert!(
            error.to_string().starts_with("two holders at once"),
            "{error}"
        );
    }
}
