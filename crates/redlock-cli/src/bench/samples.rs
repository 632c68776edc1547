//! Collects measured durations and computes percentiles.

use std::time::Duration;

/// The measured durations of one operation.
#[derive(Default)]
pub(super) struct Samples(Vec<Duration>);

impl Samples {
    pub(super) fn add(&mut self, duration: Duration) {
        self.0.push(duration);
    }

    /// Returns the 50th, 90th and 99th percentile.
    pub(super) fn percentiles(&self) -> [Duration; 3] {
        let mut sorted = self.0.clone();
        sorted.sort_unstable();
        [50, 90, 99].map(|percent| {
            let rank = (sorted.len() * percent).div_ceil(100).max(1);
            sorted.get(rank - 1).copied().unwrap_or_default()
        })
    }

    pub(super) const fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn sum(&self) -> Duration {
        self.0.iter().sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_are_nearest_ranks() {
        let mut samples = Samples::default();
        for millis in (1..=200).rev() {
            samples.add(Duration::from_millis(millis));
        }
        assert_eq!(
            samples.percentiles().map(|duration| duration.as_millis()),
            [100, 180, 198]
        );
        assert_eq!(samples.sum(), Duration::from_millis(20_100));
    }

    #[test]
    fn percentiles_of_few_samples_or_none() {
        let mut samples = Samples::default();
        assert_eq!(samples.percentiles(), [Duration::ZERO; 3]);
        samples.add(Duration::from_millis(7));
        assert_eq!(samples.percentiles(), [Duration::from_millis(7); 3]);
    }
}
