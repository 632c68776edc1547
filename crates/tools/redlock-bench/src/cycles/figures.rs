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
        let (mut acquires, mut releases): (Vec<_>, Vec<_>) = times
            .into_iter()
            .map(|[acquire, release]| (micros(acquire), micros(release)))
            .unzip();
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

/// Prints a line for each subject that was measured. `measured` has their rounds, in the order of [`Kind::ALL`].
pub(super) fn print(workload: &str, measured: &[Vec<Figures>]) {
    let columns: [Column; 5] = [
        |it| it.acquire,
        |it| it.acquire_p99,
        |it| it.release,
        |it| it.rate,
        |it| it.cpu,
    ];
    for kind in Kind::ALL {
        let cell = |column| {
            let figure = median(measured.get(kind as usize)?.iter().map(column))?;
            Some(format!(
                "{figure:>8.0} ({:>5.2})",
                ratio(measured, kind, column)?
            ))
        };
        if let Some(cells) = columns.into_iter().map(cell).collect::<Option<Vec<_>>>() {
            println!(
                "{workload:<24} | {:<7} | {}",
                kind.name(),
                cells.join(" | ")
            );
        }
    }
}

/// Returns the rate of each subject that was measured, as a ratio to the baseline.
pub(super) fn rate_ratios(measured: &[Vec<Figures>]) -> Vec<(Kind, f64)> {
    Kind::ALL
        .into_iter()
        .filter_map(|kind| Some((kind, ratio(measured, kind, |it| it.rate)?)))
        .collect()
}

type Column = fn(&Figures) -> f64;

/// Divides round by round, because what slows a subject down slows the baseline of the same round down too.
fn ratio(measured: &[Vec<Figures>], kind: Kind, column: Column) -> Option<f64> {
    let rounds = measured
        .get(kind as usize)?
        .iter()
        .zip(measured.get(Kind::Baseline as usize)?);
    median(rounds.map(|(figures, baseline)| column(figures) / column(baseline)))
}

fn median(values: impl Iterator<Item = f64>) -> Option<f64> {
    quantile(&mut values.collect::<Vec<_>>(), 50)
}
