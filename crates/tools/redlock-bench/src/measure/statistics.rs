//! Statistics of many measurements.

use std::f64::consts::LN_2;
use std::fmt;
use std::time::Duration;

/// The median of some values, with its 95 % confidence interval.
///
/// The ends of the interval are two of the values. That assumes independent values, but no
/// distribution, so a round in which the host stalls counts no more than any other slow round.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Median {
    value: f64,
    /// `None` for fewer than six values. Even their whole range misses the median too often.
    interval: Option<(f64, f64)>,
}

impl Median {
    /// Returns `None` if there is no value.
    pub(crate) fn of(mut values: Vec<f64>) -> Option<Self> {
        values.sort_unstable_by(f64::total_cmp);
        let last = values.len().checked_sub(1)?;

        let value = f64::midpoint(values[last / 2], values[last.div_ceil(2)]);
        let outside = values_below_interval(values.len());
        let interval = outside.map(|outside| (values[outside], values[last - outside]));
        Some(Self { value, interval })
    }

    pub(crate) const fn value(self) -> f64 {
        self.value
    }
}

impl fmt::Display for Median {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:.3}", self.value)?;
        match self.interval {
            Some((low, high)) => write!(f, " ({low:.3}-{high:.3})"),
            None => Ok(()),
        }
    }
}

/// Returns the value that `percent` of the values do not exceed.
pub(crate) fn quantile(values: &mut [f64], percent: usize) -> Option<f64> {
    values.sort_unstable_by(f64::total_cmp);
    values
        .get((values.len() * percent / 100).min(values.len().saturating_sub(1)))
        .copied()
}

/// Returns the average, or NaN if there is no value.
pub(crate) fn mean(values: &[f64]) -> f64 {
    values.iter().sum::<f64>() / values.len() as f64
}

pub(crate) fn micros(duration: Duration) -> f64 {
    duration.as_secs_f64() * 1e6
}

/// Returns how many of `count` values lie below the 95 % interval of their median. As many lie
/// above it.
///
/// Each value is below the true median with a probability of 1/2, so their number has a binomial
/// distribution. The result is the largest number that it stays at or below in at most 2.5 %.
fn values_below_interval(count: usize) -> Option<usize> {
    // As a logarithm, because 2 to the power of -1,075 is 0 in an `f64`.
    let mut ln_exactly = -(count as f64) * LN_2;
    let mut at_most = 0.0;

    for below in 0..count {
        at_most += ln_exactly.exp();
        if at_most > 0.025 {
            return below.checked_sub(1);
        }
        ln_exactly += ((count - below) as f64 / (below + 1) as f64).ln();
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    fn median_of_ranks(count: u32) -> Median {
        Median::of((1..=count).rev().map(f64::from).collect()).unwrap()
    }

    #[test]
    fn median_of_an_even_number_lies_between_the_middle_values() {
        assert_eq!(Median::of(Vec::new()), None);
        assert_eq!(median_of_ranks(1).value(), 1.0);
        assert_eq!(median_of_ranks(4).value(), 2.5);
        assert_eq!(median_of_ranks(5).value(), 3.0);
    }

    #[test]
    fn interval_has_the_ranks_of_the_sign_test() {
        for (count, ranks) in [
            (1, None),
            (5, None),
            (6, Some((1.0, 6.0))),
            (8, Some((1.0, 8.0))),
            (9, Some((2.0, 8.0))),
            (20, Some((6.0, 15.0))),
            (100, Some((40.0, 61.0))),
            (2_000, Some((956.0, 1_045.0))),
        ] {
            assert_eq!(median_of_ranks(count).interval, ranks, "{count} values");
        }
    }

    /// Tries each way in which the values can lie below or above a true median of 0.
    #[test]
    fn interval_contains_the_true_median_in_at_least_95_percent() {
        for count in 6..=12 {
            let contains_zero = |signs: &u32| {
                let value = |bit: u32| if (signs >> bit) & 1 == 0 { -1.0 } else { 1.0 };
                let median = Median::of((0..count).map(value).collect()).unwrap();
                let (low, high) = median.interval.unwrap();
                low < 0.0 && 0.0 < high
            };

            let hits = (0..1 << count).filter(contains_zero).count();
            assert!(100 * hits >= 95 << count, "{hits} hits with {count} values");
        }
    }

    #[test]
    fn outliers_do_not_widen_the_interval() {
        let values = vec![0.01, 0.97, 0.98, 0.99, 1.0, 1.01, 1.02, 1.03, 100.0];

        let median = Median::of(values).unwrap();

        assert_eq!(median.to_string(), "1.000 (0.970-1.030)");
    }

    #[test]
    fn quantiles_are_values_that_occur() {
        let mut values: Vec<f64> = (1..=100).rev().map(f64::from).collect();
        assert_eq!(quantile(&mut values, 50), Some(51.0));
        assert_eq!(quantile(&mut values, 99), Some(100.0));
        assert_eq!(quantile(&mut [7.0], 99), Some(7.0));
        assert_eq!(quantile(&mut [], 50), None);
    }

    #[test]
    fn mean_weighs_all_values_equally() {
        assert_eq!(mean(&[1.0, 2.0, 6.0]), 3.0);
        assert!(mean(&[]).is_nan());
    }
}
