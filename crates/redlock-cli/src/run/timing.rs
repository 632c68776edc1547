//! Divides the validity of the lease between its renewal and the stop of the work.
//!
//! The *work* is the command with its descendants, except detached daemons.

use std::time::Duration;

use redlock_tokio::{Config, Renewal};

use crate::args::{OnLost, RunArgs};

/// How long before the expiry of the lease the work is stopped, unless a renewal comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Margins {
    /// For the first signal of `--on-lost`.
    pub(crate) stop: Duration,
    /// For SIGKILL.
    pub(crate) kill: Duration,
}

impl Margins {
    pub(super) fn new(config: &Config, on_lost: OnLost, grace: Duration) -> Self {
        let ttl = config.ttl();
        let mut longest = ttl.as_duration() / 6;

        // With a long `--renew`, a renewal is due shortly before the expiry. It keeps half of that
        // time, or the work would be stopped although nothing has failed.
        if let Renewal::Every(interval) = config.renewal() {
            let validity = config.drift().validity(ttl).unwrap_or_default();
            longest = longest.min(validity.saturating_sub(interval) / 2);
        }

        let kill = KILL_MARGIN.min(longest / 4);
        let stop = match on_lost {
            OnLost::Term => grace.saturating_add(kill).min(longest),
            OnLost::Kill | OnLost::Warn => kill,
        };
        Self { stop, kill }
    }
}

/// Returns how often the lease is renewed.
///
/// The stop takes up to a sixth of the TTL. After a renewal at a tenth, the rest still covers an
/// outage of 18 s with the default TTL, and the longest pause before the next try.
pub(super) fn renewal(args: &RunArgs) -> Renewal {
    let tenth = args.ttl / 10;

    match args.renew {
        Some(interval) => Renewal::Every(interval),
        None if tenth >= SHORTEST_INTERVAL => Renewal::Every(tenth),
        None => Renewal::ThirdOfTtl,
    }
}

/// How long before the expiry the work gets SIGKILL, if the TTL is long enough for that.
pub(super) const KILL_MARGIN: Duration = Duration::from_millis(200);

/// The shortest interval that the library accepts.
const SHORTEST_INTERVAL: Duration = Duration::from_millis(1);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stop_begins_the_grace_time_before_sigkill_within_its_limits() {
        let ms = Duration::from_millis;

        for (ttl, renew, on_lost, grace, stop, kill) in [
            (30_000, 3_000, OnLost::Term, 5_000, 5_000, 200),
            (30_000, 3_000, OnLost::Term, 2_000, 2_200, 200),
            (30_000, 3_000, OnLost::Term, u64::MAX, 5_000, 200),
            (30_000, 3_000, OnLost::Kill, 5_000, 200, 200),
            (600, 60, OnLost::Term, 5_000, 100, 25),
            // The validity is 29,698 ms.
            (30_000, 29_298, OnLost::Term, 5_000, 200, 50),
        ] {
            let config = Config::builder().ttl(ms(ttl)).auto_renew(ms(renew));
            let margins = Margins::new(&config.build().unwrap(), on_lost, ms(grace));

            assert_eq!((margins.stop, margins.kill), (ms(stop), ms(kill)));
        }
    }
}
