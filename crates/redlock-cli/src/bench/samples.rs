//! Collects measured durations and computes percentiles.

use std::time::Duration;

/// How long one acquire and its release took.
#[derive(Clone, Copy)]
pub(super) struct Cycle {
    pub(super) acquire: Duration,
    pub(super) release: Duration,
}

/// The measured durations of many cycles.
#[derive(Default)]
pub(super) struct Cycles {
    pub(super) acquire: Samples,
    pub(super) release: Samples,
}

impl Cycles {
    pub(super) fn add(&mut self, cycle: Cycle) {
        self.acquire.add(cycle.acquire);
        self.release.add(cycle.release);
    }

    pub(super) fn per_second(&self) -> f64 {
        let count = u32::try_from(self.acquire.len()).unwrap_or(u32::MAX);
        let time = self.acquire.sum() + self.release.sum();
        f64::from(count) / time.as_secs_f64()
    }
}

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
