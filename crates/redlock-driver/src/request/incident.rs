//! Joins outages that follow each other closely, so that the log reports them once. No I/O.

use std::time::Duration;

use redlock_core::Instant;

/// One or more outages, between which the node has not stayed back for [`STEADY_TIME`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct Incident {
    began_at: Instant,
    outages: u32,
    /// When the last outage ended. `None` while it lasts.
    recovered_at: Option<Instant>,
}

impl Incident {
    /// Begins an incident with its first outage.
    pub(crate) const fn new(now: Instant) -> Self {
        Self {
            began_at: now,
            outages: 1,
            recovered_at: None,
        }
    }

    /// Takes a failure, which begins another outage if the last one has ended.
    pub(crate) const fn on_failure(&mut self) {
        if self.recovered_at.take().is_some() {
            self.outages = self.outages.saturating_add(1);
        }
    }

    /// Ends the outage, unless it has ended already.
    pub(crate) fn on_recovery(&mut self, now: Instant) {
        self.recovered_at.get_or_insert(now);
    }

    /// Returns when the incident is over unless the node fails again. `None` during an outage.
    pub(crate) fn ends_at(&self) -> Option<Instant> {
        Some(self.recovered_at?.saturating_add(STEADY_TIME))
    }

    pub(crate) fn is_over(&self, now: Instant) -> bool {
        self.ends_at().is_some_and(|end| now >= end)
    }

    pub(crate) const fn outages(&self) -> u32 {
        self.outages
    }

    /// Returns the time from the beginning of the first outage to the end of the last.
    pub(crate) fn duration(&self, now: Instant) -> Duration {
        let end = self.recovered_at.unwrap_or(now);
        end.saturating_since(self.began_at)
    }
}

/// How long a node must stay back to end an incident.
const STEADY_TIME: Duration = Duration::from_secs(10);

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Instant {
        Instant::from_epoch(Duration::from_secs(seconds))
    }

    #[test]
    fn incident_ends_when_the_node_has_stayed_back() {
        let mut incident = Incident::new(at(1));
        incident.on_failure();
        incident.on_recovery(at(2));
        assert!(!incident.is_over(at(11)));

        incident.on_failure();
        assert!(!incident.is_over(at(100)));

        incident.on_recovery(at(100));
        incident.on_recovery(at(105));
        assert!(!incident.is_over(at(109)));
        assert!(incident.is_over(at(110)));
        assert_eq!(incident.outages(), 2);
        assert_eq!(incident.duration(at(110)), Duration::from_secs(99));
    }
}
