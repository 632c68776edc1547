//! Lets subjects take turns in many rounds, and prints their ratios with 95 % intervals.
//!
//! The speed of a host drifts, but hardly within a short round. So ratios are taken round by round,
//! and many short rounds give a narrower interval than a few long ones.

use super::figures::{Column, Figures};
use super::statistics::{Median, quantile};
use crate::failure::Failure;
use crate::subject::Kind;

/// The name of the bare commands when they run a second time. Their true ratio is 1, so this line
/// shows the noise.
pub(crate) const CONTROL: &str = "control";

/// A subject that is many times slower than the others runs only in this many rounds.
pub(crate) const ROUNDS_OF_SLOW_SUBJECT: usize = 7;

/// The figures of all subjects of one workload. The names of [`Kind`] mark the subjects that the
/// others are compared with.
pub(crate) struct Comparison {
    subjects: Vec<Series>,
}

struct Series {
    name: &'static str,
    /// `None` for a round in which the subject did not run, or did not end.
    rounds: Vec<Option<Figures>>,
}

/// Returns the kinds with their names, and the control.
pub(crate) fn with_control(kinds: &[Kind]) -> Vec<(&'static str, Kind)> {
    let named = kinds.iter().map(|kind| (kind.name(), *kind));
    named.chain([(CONTROL, Kind::Baseline)]).collect()
}

/// Returns the head of the table.
pub(crate) fn head() -> String {
    let legend = "medians of the rounds; after each figure its ratio to the floor, with the 95 % \
                  interval; the control is the floor again";
    let titles = Figures::COLUMNS.map(|(title, _)| title.to_owned());
    let titles = line("workload", "subject", "rounds", &titles);
    format!("{legend}\n{titles}")
}

impl Comparison {
    /// Makes a comparison without rounds.
    pub(crate) fn new<S>(subjects: &[(&'static str, S)]) -> Self {
        let subjects = subjects.iter().map(|(name, _)| Series {
            name,
            rounds: Vec::new(),
        });
        Self {
            subjects: subjects.collect(),
        }
    }

    /// Calls `run` for each subject in each round, with the number of the round.
    pub(crate) fn measure<S>(
        subjects: &[(&'static str, S)],
        rounds: usize,
        mut run: impl FnMut(&S, usize) -> Result<Option<Figures>, Failure>,
    ) -> Result<Self, Failure> {
        let mut comparison = Self::new(subjects);

        for round in 0..rounds {
            for index in order(subjects.len(), round) {
                let (_, subject) = &subjects[index];
                comparison.record(index, run(subject, round)?);
            }
        }
        Ok(comparison)
    }

    /// Adds the next round of the subject with this index.
    pub(crate) fn record(&mut self, index: usize, figures: Option<Figures>) {
        self.subjects[index].rounds.push(figures);
    }

    /// Prints a line for each subject, and one with the ratios of redlock to `rslock`.
    pub(crate) fn print(&self, workload: &str) {
        for line in self.lines(workload) {
            println!("{line}");
        }
    }

    /// Returns the rate of each kind that was measured, as a ratio to the baseline.
    pub(crate) fn rate_ratios(&self) -> Vec<(Kind, f64)> {
        let ratio = |kind| {
            let baseline = self.find(Kind::Baseline)?;
            let ratio = self.find(kind)?.ratio(baseline, Figures::rate)?;
            Some((kind, ratio.value()))
        };
        Kind::ALL.into_iter().filter_map(ratio).collect()
    }

    fn lines(&self, workload: &str) -> Vec<String> {
        let mut lines = Vec::new();

        for subject in &self.subjects {
            let baseline = self.find(Kind::Baseline);
            let baseline = baseline.filter(|baseline| baseline.name != subject.name);
            let cells = Figures::COLUMNS.map(|(_, column)| {
                let ratio = baseline.and_then(|baseline| subject.ratio(baseline, column));
                cell(subject.median(column), ratio)
            });

            let rounds = subject.rounds.iter().flatten().count();
            lines.push(line(workload, subject.name, &rounds.to_string(), &cells));
        }

        if let (Some(redlock), Some(rslock)) = (self.find(Kind::Redlock), self.find(Kind::Rslock)) {
            let cells =
                Figures::COLUMNS.map(|(_, column)| cell(None, redlock.ratio(rslock, column)));

            let rounds = redlock.pairs(rslock).count();
            lines.push(line(
                workload,
                "redlock / rslock",
                &rounds.to_string(),
                &cells,
            ));
        }

        lines
    }

    fn find(&self, kind: Kind) -> Option<&Series> {
        let mut subjects = self.subjects.iter();
        subjects.find(|subject| subject.name == kind.name())
    }
}

impl Series {
    fn median(&self, column: Column) -> Option<f64> {
        let mut values: Vec<_> = self.rounds.iter().flatten().map(column).collect();
        quantile(&mut values, 50)
    }

    /// Divides round by round, because what slows one subject down slows the other down too.
    fn ratio(&self, other: &Self, column: Column) -> Option<Median> {
        let pairs = self.pairs(other);
        let ratios = pairs.map(|(own, other)| column(&own) / column(&other));
        Median::of(ratios.collect())
    }

    /// Returns the figures of the rounds that both have.
    fn pairs(&self, other: &Self) -> impl Iterator<Item = (Figures, Figures)> {
        let rounds = self.rounds.iter().zip(&other.rounds);
        rounds.filter_map(|(own, other)| own.zip(*other))
    }
}

/// Returns the indices of the subjects in the order of this round.
fn order(subjects: usize, round: usize) -> Vec<usize> {
    let mut order: Vec<_> = (0..subjects).collect();
    order.rotate_left(round % subjects);

    // With rotation alone, each subject would always follow the same one.
    let is_backwards = (round / subjects) % 2 == 1;
    if is_backwards {
        order.reverse();
    }
    order
}

fn cell(figure: Option<f64>, ratio: Option<Median>) -> String {
    let figure = figure.map_or_else(String::new, |figure| format!("{figure:.0}"));
    let ratio = ratio.map_or_else(String::new, |ratio| ratio.to_string());
    format!("{figure:>7} {ratio}")
}

fn line(workload: &str, subject: &str, rounds: &str, cells: &[String]) -> String {
    let cells: Vec<_> = cells.iter().map(|cell| format!("{cell:<27}")).collect();
    let cells = cells.join(" | ");
    let line = format!("{workload:<28} | {subject:<16} | {rounds:>6} | {cells}");
    line.trim_end().to_owned()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// Returns the figures of one cycle that takes this long.
    fn figures(micros: usize) -> Option<Figures> {
        let time = Duration::from_micros(micros as u64);
        Figures::new(vec![[time / 2; 2]], time, time)
    }

    /// Returns the subject, the number of rounds and the cell of the rate, for each line.
    fn rates(comparison: &Comparison) -> Vec<String> {
        let select = |line: &String| {
            let cells: Vec<_> = line.split('|').skip(1).take(3).map(str::trim).collect();
            cells.join(" | ")
        };
        comparison.lines("workload").iter().map(select).collect()
    }

    #[test]
    fn each_subject_has_each_place_and_precedes_each_other_one_equally_often() {
        for subjects in 2..=6 {
            let orders: Vec<_> = (0..2 * subjects).map(|it| order(subjects, it)).collect();
            let place = |order: &[usize], subject| order.iter().position(|it| *it == subject);

            for subject in 0..subjects {
                for at in 0..subjects {
                    let count = orders.iter().filter(|it| it[at] == subject).count();
                    assert_eq!(count, 2, "{subject} at {at} of {subjects}");
                }

                for other in 0..subject {
                    let precedes = |order: &&Vec<_>| place(order, subject) < place(order, other);
                    assert_eq!(orders.iter().filter(precedes).count(), subjects);
                }
            }
        }
    }

    #[test]
    fn drift_of_the_host_moves_no_ratio() {
        let comparison = Comparison::measure(&with_control(&Kind::ALL), 9, |kind, round| {
            let micros = match kind {
                Kind::Baseline => 100,
                Kind::Redlock => 80,
                Kind::Rslock => 200,
            };
            Ok(figures(micros * (round + 1)))
        })
        .unwrap();

        let expected = [
            "floor | 9 | 2000",
            "redlock | 9 | 2500 1.250 (1.250-1.250)",
            "rslock | 9 | 1000 0.500 (0.500-0.500)",
            "control | 9 | 2000 1.000 (1.000-1.000)",
            "redlock / rslock | 9 | 2.500 (2.500-2.500)",
        ];
        assert_eq!(rates(&comparison), expected);

        let ratios = comparison.rate_ratios().into_iter();
        let percent: Vec<_> = ratios.map(|(_, ratio)| (100.0 * ratio).round()).collect();
        assert_eq!(percent, [100.0, 125.0, 50.0]);
    }

    #[test]
    fn round_that_one_subject_lacks_is_left_out_of_its_ratio() {
        let subjects = with_control(&[Kind::Baseline, Kind::Redlock]);
        let comparison = Comparison::measure(&subjects, 3, |kind, round| {
            let is_missing = *kind == Kind::Redlock && round < 2;
            Ok(figures(100 << round).filter(|_| !is_missing))
        });

        assert_eq!(rates(&comparison.unwrap())[1], "redlock | 1 | 2500 1.000");
    }

    #[test]
    fn subject_has_no_ratio_if_the_baseline_has_no_round() {
        let comparison = Comparison::measure(&with_control(&Kind::ALL), 1, |kind, _| {
            Ok(figures(100).filter(|_| *kind != Kind::Baseline))
        });

        let rates = rates(&comparison.unwrap());
        assert_eq!(rates[..2], ["floor | 0 | ", "redlock | 1 | 10000"]);
    }
}
