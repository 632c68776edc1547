//! Detects renewals from outside, by the time for which a lease is valid and the time for which its key will stay.

use std::time::Duration;

/// The state of one lease at one moment. Both times count from the same origin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Sample {
    /// When the client began the request that the lease's validity comes from.
    pub(super) requested: Duration,
    /// When the server set the ttl that the key has.
    pub(super) arrived: Duration,
}

/// The renewals of many leases. Samples must be taken more often than leases are renewed.
#[derive(Debug)]
pub(super) struct Renewals {
    interval: Duration,
    /// The first sample of each lease after its last renewal.
    last: Vec<Option<Sample>>,
    lateness: Vec<Duration>,
}

impl Renewals {
    pub(super) fn new(leases: usize, interval: Duration) -> Self {
        Self {
            interval,
            last: vec![None; leases],
            lateness: Vec::new(),
        }
    }

    pub(super) fn add(&mut self, lease: usize, sample: Sample) {
        let Some(last) = self.last.get_mut(lease) else {
            return;
        };
        let Some(before) = *last else {
            *last = Some(sample);
            return;
        };
        // If a sample falls between the command's arrival at the server and the reply, the next one shows the renewal.
        let is_new = |time: Duration, before: Duration| time > before + self.interval / 2;
        if is_new(sample.requested, before.requested) && is_new(sample.arrived, before.arrived) {
            // A renewal is due one interval after the client began to request the one before.
            self.lateness.push(
                sample
                    .arrived
                    .saturating_sub(before.requested + self.interval),
            );
            *last = Some(sample);
        }
    }

    pub(super) const fn interval(&self) -> Duration {
        self.interval
    }

    /// Returns how much later than due each renewal arrived at the server.
    pub(super) fn lateness(&self) -> &[Duration] {
        &self.lateness
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample(requested: u64, arrived: u64) -> Sample {
        Sample {
            requested: Duration::from_millis(requested),
            arrived: Duration::from_millis(arrived),
        }
    }

    #[test]
    fn lateness_counts_until_a_renewal_arrives() {
        let mut renewals = Renewals::new(1, Duration::from_secs(10));
        renewals.add(0, sample(1_000, 1_001));
        renewals.add(0, sample(1_000, 1_002));
        renewals.add(0, sample(1_000, 11_700));
        renewals.add(0, sample(11_600, 11_700));
        renewals.add(0, sample(11_600, 11_701));
        renewals.add(0, sample(21_600, 21_601));
        assert_eq!(
            renewals.lateness(),
            [Duration::from_millis(700), Duration::from_millis(1)]
        );
    }
}
