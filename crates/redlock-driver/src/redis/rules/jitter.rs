//! Draws the random pauses of a node.

use std::hash::BuildHasher as _;
use std::time::Duration;

use foldhash::quality::FixedState;

use crate::redis::connect::backoff;

/// A source of random durations. The same seed gives the same sequence.
pub(crate) struct Jitter {
    counter: u64,
}

impl Jitter {
    pub(crate) const fn new(seed: u64) -> Self {
        Self { counter: seed }
    }

    pub(crate) fn draw(&mut self) -> u64 {
        self.counter = self.counter.wrapping_add(1);
        FixedState::default().hash_one(self.counter)
    }

    /// Draws the pause after this many failures in a row. Without a failure there is none.
    pub(crate) fn draw_pause(&mut self, failures: u32, max: Duration) -> Duration {
        let random = self.draw();
        if failures == 0 {
            return Duration::ZERO;
        }

        backoff::pause(failures, max, random)
    }

    /// Draws a duration between zero and `max`.
    pub(crate) fn draw_up_to(&mut self, max: Duration) -> Duration {
        self.draw_pause(u32::MAX, max)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_depend_on_the_seed_and_begin_after_a_failure() {
        let pause = |seed, failures| Jitter::new(seed).draw_pause(failures, backoff::NEEDED);

        assert_eq!(pause(1, 0), Duration::ZERO);
        assert_eq!(pause(1, 1), pause(1, 1));
        assert_ne!(pause(1, 1), pause(2, 1));
    }
}
