//! Draws a round trip and a sequence of faults from a seed.

use std::ops::Range;
use std::time::Duration;

use redlock_tests::harness::Random;
use tokio::time::Instant;

/// What happens between a client and its nodes.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct History {
    round_trip: Duration,
    /// In the order of time. They do not overlap.
    faults: Vec<(Fault, Range<Instant>)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    /// All bytes wait until the fault ends.
    Stall,
    /// The bytes of open connections wait, as for a retransmission. New connections work.
    PacketLoss,
    /// A round trip takes this much longer.
    Slow(Duration),
    /// Open connections are closed.
    Reset,
    /// Open connections stay silent for good. New connections work.
    Drop,
    /// Open connections are closed, and new ones are refused. The server keeps its data.
    Restart,
}

impl History {
    /// Draws faults that lie within `span`, 1 to 20 s apart.
    pub(super) fn draw(seed: u64, span: Range<Instant>) -> Self {
        let mut random = Random::new(seed);
        let round_trip = Duration::from_millis(*random.one_of(&[1, 1, 1, 2, 10, 40, 80]));

        let mut faults = Vec::new();
        let mut calm_since = span.start;
        loop {
            let start = calm_since + millis_between(&mut random, 1_000, 20_000);
            let (fault, length) = Fault::draw(&mut random);
            let end = start + length;
            if end > span.end {
                return Self { round_trip, faults };
            }

            faults.push((fault, start..end));
            calm_since = end;
        }
    }

    /// Removes the drops, and leaves all other faults where they are.
    pub(super) fn remove_drops(&mut self) {
        self.faults.retain(|(fault, _)| *fault != Fault::Drop);
    }

    /// Returns when bytes arrive, or `None` if their connection was dropped.
    pub(super) fn arrival(&self, opened: Instant, sent: Instant) -> Option<Instant> {
        // A relay accepts at once, whereas TCP's handshake takes a round trip.
        let mut departure = sent.max(opened + self.round_trip);

        for (fault, span) in self.faults.iter().filter(|(_, span)| span.start <= sent) {
            let was_open = opened < span.start;
            match *fault {
                Fault::Drop if was_open => return None,
                Fault::PacketLoss if was_open => departure = departure.max(span.end),
                Fault::Stall => departure = departure.max(span.end),
                Fault::Slow(delay) if span.contains(&sent) => departure += delay / 2,
                _ => {}
            }
        }
        Some(departure + self.round_trip / 2)
    }

    /// Returns the span of the first of the `wanted` faults that begins after `now`.
    pub(super) fn next(&self, wanted: &[Fault], now: Instant) -> Option<Range<Instant>> {
        let mut later = self.faults.iter().filter(|(_, span)| span.start > now);
        let (_, span) = later.find(|(fault, _)| wanted.contains(fault))?;
        Some(span.clone())
    }

    /// Names the last fault that has begun by `now`.
    pub(super) fn last_fault(&self, now: Instant) -> &'static str {
        match self.faults.iter().rfind(|(_, span)| span.start <= now) {
            Some((fault, _)) => fault.name(),
            None => "none",
        }
    }
}

impl Fault {
    /// Draws a fault and its length. All kinds are equally likely.
    fn draw(random: &mut Random) -> (Self, Duration) {
        let delay = millis_between(random, 50, 1_000);
        let choices = [
            (Self::Stall, millis_between(random, 100, 3_000)),
            (Self::PacketLoss, millis_between(random, 200, 1_500)),
            (Self::Slow(delay), millis_between(random, 2_000, 8_000)),
            (Self::Reset, Duration::ZERO),
            (Self::Drop, Duration::ZERO),
            (Self::Restart, millis_between(random, 100, 3_000)),
        ];
        *random.one_of(&choices)
    }

    const fn name(self) -> &'static str {
        match self {
            Self::Stall => "stall",
            Self::PacketLoss => "packet loss",
            Self::Slow(_) => "slow",
            Self::Reset => "reset",
            Self::Drop => "drop",
            Self::Restart => "restart",
        }
    }
}

/// Draws a time whose logarithm is uniform, so that short times are more frequent than long ones.
fn millis_between(random: &mut Random, least: u32, most: u32) -> Duration {
    let exponent = random.below(1_000) as f64 / 1_000.0;
    let ratio = f64::from(most) / f64::from(least);
    Duration::from_millis(least.into()).mul_f64(ratio.powf(exponent))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seed_decides_the_history() {
        let start = Instant::now();
        let draw = |seed| History::draw(seed, start..start + Duration::from_secs(60));

        assert_eq!(draw(1), draw(1));
        assert_ne!(draw(1), draw(2));
    }

    #[test]
    fn faults_delay_only_the_bytes_that_they_meet() {
        let start = Instant::now();
        let at = |millis| start + Duration::from_millis(millis);
        let slow = Fault::Slow(Duration::from_millis(600));

        for (fault, opened, sent, arrival) in [
            (Fault::Stall, 0, 0, Some(15)),
            (Fault::Stall, 0, 50, Some(55)),
            (Fault::Stall, 120, 150, Some(205)),
            (Fault::Stall, 0, 250, Some(255)),
            (Fault::PacketLoss, 0, 150, Some(205)),
            (Fault::PacketLoss, 120, 150, Some(155)),
            (slow, 0, 150, Some(455)),
            (slow, 0, 250, Some(255)),
            (Fault::Drop, 0, 250, None),
            (Fault::Drop, 120, 150, Some(155)),
        ] {
            let history = History {
                round_trip: Duration::from_millis(10),
                faults: vec![(fault, at(100)..at(200))],
            };
            let found = history.arrival(at(opened), at(sent));
            assert_eq!(found, arrival.map(at), "{fault:?}, {opened}, {sent}");
        }
    }
}
