//! The figures of one subject in one round.

use std::time::Duration;

use super::statistics::{micros, quantile};

/// The result of one round, in microseconds and cycles per second.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Figures {
    acquire: f64,
    acquire_p99: f64,
    release: f64,
    rate: f64,
    cpu: f64,
}

/// Selects one of the figures.
pub(super) type Column = fn(&Figures) -> f64;

impl Figures {
    /// The columns of the table, with their titles.
    pub(super) const COLUMNS: [(&'static str, Column); 5] = [
        ("cycles/s", Self::rate),
        ("acquire p50, us", |it| it.acquire),
        ("acquire p99, us", |it| it.acquire_p99),
        ("release p50, us", |it| it.release),
        ("cpu/cycle, us", |it| it.cpu),
    ];

    /// Summarizes the times of each acquire and release. Returns `None` if there was no cycle.
    pub(crate) fn new(times: Vec<[Duration; 2]>, elapsed: Duration, cpu: Duration) -> Option<Self> {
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

    pub(super) const fn rate(&self) -> f64 {
        self.rate
    }
}
