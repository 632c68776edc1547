//! Chooses the faults, and the pause before each.

use std::env;
use std::time::Duration;

use redlock_tests::harness::{Random, Stopwatch};

use crate::fault::Fault;
use crate::waiting::random_millis;

/// Yields each fault with the pause before it.
pub(crate) struct Schedule {
    form: Form,
    /// The faults that are left of this round. The last one is next.
    round: Vec<Fault>,
    previous: Option<Fault>,
    random: Random,
}

enum Form {
    /// One round of fixed faults.
    Short,
    /// Rounds of all faults in a random order, until the time is over.
    Long { watch: Stopwatch, length: Duration },
}

impl Schedule {
    /// Makes the schedule of the form that the environment names.
    pub(crate) fn new(short_form: &[Fault], seed: u64) -> Self {
        let (form, round) = if env::var_os("REDLOCK_LONG").is_some() {
            let watch = Stopwatch::start();
            let length = long_length();
            (Form::Long { watch, length }, Vec::new())
        } else {
            (Form::Short, short_form.iter().rev().copied().collect())
        };

        Self {
            form,
            round,
            previous: None,
            random: Random::new(seed),
        }
    }

    fn next_fault(&mut self) -> Option<Fault> {
        match self.form {
            Form::Long { watch, length } if watch.elapsed() >= length => return None,
            Form::Long { .. } if self.round.is_empty() => self.begin_round(),
            Form::Long { .. } | Form::Short => {}
        }
        self.round.pop()
    }

    fn begin_round(&mut self) {
        for fault in Fault::ALL {
            let place = self.random.below(self.round.len() + 1);
            self.round.insert(place, fault);
        }
    }
}

impl Iterator for Schedule {
    type Item = (Duration, Fault);

    fn next(&mut self) -> Option<Self::Item> {
        let fault = self.next_fault()?;
        let previous = self.previous.replace(fault);

        let mut pause = random_millis(&mut self.random, 500..3_000);
        let replica_may_be_new = previous.is_some();
        if fault.is_failover() && replica_may_be_new {
            pause += BEFORE_FAILOVER;
        }
        Some((pause, fault))
    }
}

/// Reads how long the long form lasts.
fn long_length() -> Duration {
    let Ok(minutes) = env::var("REDLOCK_SOAK_MINUTES") else {
        return Duration::from_mins(10);
    };

    // The harness and nextest end each test after 40 minutes.
    match minutes.parse() {
        Ok(minutes @ 1..=35) => Duration::from_mins(minutes),
        _ => panic!("REDLOCK_SOAK_MINUTES must be a number from 1 to 35, not {minutes:?}"),
    }
}

/// The further pause between a recovery and a failover.
///
/// A replica that has just joined confirms leases only within 10 s, so an earlier failover would be
/// a second failure. The primaries of a Cluster vote on the same primary only once in 30 s, and two
/// such votes have two of these pauses between them.
const BEFORE_FAILOVER: Duration = Duration::from_secs(15);
