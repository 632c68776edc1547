//! Records when each worker held the lease, and summarises the records of all workers.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use crate::failure::Failure;
use crate::measure::monotonic;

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

impl fmt::Display for HoldRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [requested, acquired, released] =
            [self.requested, self.acquired, self.released].map(|time| time.as_nanos());
        write!(f, "{} {requested} {acquired} {released}", self.worker)
    }
}

impl FromStr for HoldRecord {
    type Err = Failure;

    fn from_str(line: &str) -> Result<Self, Failure> {
        let words: Vec<&str> = line.split_whitespace().collect();
        let [worker, requested, acquired, released] = words.as_slice() else {
            return Err(format!("not a record: {line:?}").into());
        };
        Ok(Self {
            worker: worker.parse()?,
            requested: monotonic::parse(requested)?,
            acquired: monotonic::parse(acquired)?,
            released: monotonic::parse(released)?,
        })
    }
}

/// The records of all workers, summarised.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Summary {
    pub(crate) acquisitions: usize,
    /// Acquisitions by another worker than the one before.
    pub(crate) changes: usize,
    /// Includes waits that the end of the test cut short, so that a worker that starves is noticed.
    pub(crate) longest_wait: Duration,
    pub(crate) least_wins: usize,
    pub(crate) most_wins: usize,
}

impl Summary {
    /// Summarises the records of all workers. `workers` is their number.
    ///
    /// # Errors
    /// If two workers held the lease at the same time.
    pub(crate) fn of(mut records: Vec<HoldRecord>, workers: usize) -> Result<Self, Failure> {
        let longest_wait =
            records.iter().map(|record| record.acquired.saturating_sub(record.requested)).max();
        records.retain(HoldRecord::was_acquired);
        records.sort_unstable_by_key(|record| record.acquired);
        let mut changes = 0;
        for (earlier, later) in records.iter().zip(records.iter().skip(1)) {
            changes += usize::from(earlier.worker != later.worker);
            if later.acquired < earlier.released {
                return Err(format!("two holders at once: {earlier} and {later}").into());
            }
        }
        let wins = |worker| records.iter().filter(|record| record.worker == worker).count();
        let wins: Vec<usize> = (0..workers).map(wins).collect();
        Ok(Self {
            acquisitions: records.len(),
            changes,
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
        let [requested, acquired, released] = [requested, acquired, released].map(Duration::from_millis);
        HoldRecord { worker, requested, acquired, released }
    }

    #[test]
    fn record_is_parsed_from_its_text() {
        let record = record(3, [1, 20, 300]);
        assert_eq!(record.to_string().parse::<HoldRecord>().unwrap(), record);
        assert!("3 1 20".parse::<HoldRecord>().is_err());
    }

    #[test]
    fn records_are_summarised_in_order_of_acquisition() {
        let records = vec![
            record(0, [0, 1, 2]),
            record(0, [2, 3, 4]),
            record(1, [0, 5, 6]),
            record(0, [4, 7, 8]),
            record(2, [0, 9, 9]),
        ];
        let summary = Summary::of(records, 3).unwrap();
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
        let error = Summary::of(vec![record(0, [0, 1, 5]), record(1, [0, 4, 6])], 2).unwrap_err();
        assert!(error.to_string().starts_with("two holders at once"), "{error}");
    }
}
