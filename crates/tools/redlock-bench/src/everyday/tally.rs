//! Counts what happens to one program with one library, over all histories.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use crate::measure::statistics::quantile;

/// The heads of the columns that a [`Tally`] prints.
pub(super) const HEAD: &str = " calls  failed       %   lost  overlaps  repeated   left  p99, ms  max, ms  failed, by the last fault";

#[derive(Clone, Copy)]
pub(super) enum Outcome {
    Done,
    /// The work has not begun.
    Failed,
    /// The lease was lost during the work.
    Lost,
}

/// A count is `None` if the program does not measure it.
#[derive(Default)]
pub(super) struct Tally {
    calls: usize,
    failed_by_fault: BTreeMap<&'static str, usize>,
    lost: usize,
    overlaps: Option<usize>,
    repeated: Option<usize>,
    left: Option<usize>,
    millis: Vec<f64>,
}

impl Tally {
    pub(super) fn add_call(&mut self, outcome: Outcome, last_fault: &'static str) {
        self.calls += 1;
        match outcome {
            Outcome::Done => {}
            Outcome::Failed => *self.failed_by_fault.entry(last_fault).or_default() += 1,
            Outcome::Lost => self.add_loss(),
        }
    }

    pub(super) fn add_loss(&mut self) {
        self.lost += 1;
    }

    pub(super) fn add_time(&mut self, time: Duration) {
        self.millis.push(time.as_secs_f64() * 1e3);
    }

    pub(super) fn add_overlaps(&mut self, count: usize) {
        *self.overlaps.get_or_insert(0) += count;
    }

    pub(super) fn add_repeated(&mut self, count: usize) {
        *self.repeated.get_or_insert(0) += count;
    }

    pub(super) fn add_left(&mut self, count: usize) {
        *self.left.get_or_insert(0) += count;
    }
}

impl fmt::Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { calls, lost, .. } = *self;
        let failed: usize = self.failed_by_fault.values().sum();
        let percent = 100.0 * failed as f64 / calls as f64;
        write!(f, "{calls:>6}{failed:>8}{percent:>8.2}{lost:>7}")?;
        write!(f, "{:>10}", cell(self.overlaps))?;
        write!(f, "{:>10}", cell(self.repeated))?;
        write!(f, "{:>7}", cell(self.left))?;

        let mut millis = self.millis.clone();
        for percent in [99, 100] {
            let time = quantile(&mut millis, percent).map(f64::round);
            write!(f, "{:>9}", cell(time))?;
        }

        for (fault, count) in &self.failed_by_fault {
            write!(f, "  {fault} {count}")?;
        }
        Ok(())
    }
}

fn cell(figure: Option<impl ToString>) -> String {
    match figure {
        Some(figure) => figure.to_string(),
        None => "-".to_owned(),
    }
}
