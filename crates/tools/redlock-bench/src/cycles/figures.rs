//! The figures of a round, and the table of their medians.

use std::time::Duration;

use crate::measure::statistics::{micros, quantile};
use crate::subject::Kind;

/// The result of one round, in microseconds and cycles per second.
#[derive(Clone, Copy, Debug)]
pub(super) struct Figures {
    acquire: f64,
    acquire_p99: f64,
    release: f64,
    rate: f64,
    cpu: f64,
}

impl Figures {
    /// Returns `None` if there was no cycle.
    pub(super) fn new(times: Vec<[Duration; 2]>, elapsed: Duration, cpu: Duration) -> Option<Self> {
        let cycles = times.len() as f64;
        let (mut acquires, mut releases): (Vec<_>, Vec<_>) =
            times.into_iter().map(|[acquire, release]| (micros(acquire), micros(release))).unzip();
        Some(Self {
            acquire: quantile(&mut acquires, 50)?,
            acquire_p99: quantile(&mut acquires, 99)?,
            release: quantile(&mut releases, 50)?,
            rate: cycles / elapsed.as_secs_f64(),
            cpu: micros(cpu) / cycles,
        })
    }
}

pub(crate) const HEAD: &str = "\
workload                 | subject | acquire p50, us | acquire p99, us | release p50, us |     cycles/s     |  cpu/cycle, us";

/// Prints a line for each subject.
pub(super) fn print(workload: &str, measured: &[Vec<Figures>]) {
    let columns: [fn(&Figures) -> f64; 5] =
        [|it| it.acquire, |it| it.acquire_p99, |it| it.release, |it| it.rate, |it| it.cpu];
    let baseline = Kind::ALL.iter().zip(measured).find(|(kind, _)| **kind == Kind::Baseline);
    let baseline = baseline.map_or(&[][..], |(_, rounds)| rounds);
    for (kind, rounds) in Kind::ALL.into_iter().zip(measured) {
        let medians = columns.map(|column| median(rounds.iter().map(column)));
        // Divided round by round, because what slows a subject down slows the baseline of the same round down too.
        let ratios = columns.map(|column| {
            median(rounds.iter().zip(baseline).map(|(figures, baseline)| column(figures) / column(baseline)))
        });
        let cells = medians.iter().zip(ratios).map(|(figure, ratio)| format!("{figure:>8.0} ({ratio:>5.2})"));
        let cells: Vec<String> = cells.collect();
        println!("{workload:<24} | {:<7} | {}", kind.name(), cells.join(" | "));
    }
}

/// Returns the median, or NaN if there is no value.
fn median(values: impl Iterator<Item = f64>) -> f64 {
    quantile(&mut values.collect::<Vec<_>>(), 50).unwrap_or(f64::NAN)
}
