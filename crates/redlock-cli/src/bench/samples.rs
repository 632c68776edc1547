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
    pub(super) acquire: Vec<Duration>,
    pub(super) release: Vec<Duration>,
}

impl Cycles {
    pub(super) fn add(&mut self, cycle: Cycle) {
        self.acquire.push(cycle.acquire);
        self.release.push(cycle.release);
    }

    pub(super) fn per_second(&self) -> f64 {
        let count = u32::try_from(self.acquire.len()).unwrap_or(u32::MAX);
        let time: Duration = self.acquire.iter().chain(&self.release).sum();
        f64::from(count) / time.as_secs_f64()
    }
}

/// Returns the 50th, 90th and 99th percentile.
pub(super) fn percentiles(samples: &[Duration]) -> [Duration; 3] {
    let mut sorted = samples.to_vec();
    sorted.sort_unstable();
    [50, 90, 99].map(|percent| {
        let rank = (sorted.len() * percent).div_ceil(100).max(1);
        sorted.get(rank - 1).copied().unwrap_or_default()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_are_nearest_ranks() {
        let mut cycles = Cycles::default();
        for millis in (1..=200).rev() {
            cycles.add(Cycle {
                acquire: Duration::from_millis(millis),
                release: Duration::from_millis(1),
            });
        }
        assert_eq!(
            percentiles(&cycles.acquire).map(|duration| duration.as_millis()),
            [100, 180, 198]
        );
        let sum = Duration::from_millis(20_100 + 200);
        assert_eq!(cycles.per_second(), 200.0 / sum.as_secs_f64());
    }

    #[test]
    fn percentiles_of_few_samples_or_none() {
        assert_eq!(percentiles(&[]), [Duration::ZERO; 3]);
        let only = Duration::from_millis(7);
        assert_eq!(percentiles(&[only]), [only; 3]);
    }
}
