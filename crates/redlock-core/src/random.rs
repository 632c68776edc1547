//! Draws the random parts of pauses.

use core::time::Duration;

use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};

/// Returns a uniform random duration from zero to `span`. The same seed gives the same result.
pub(crate) fn random_up_to(span: Duration, seed: u64) -> Duration {
    let span = u64::try_from(span.as_nanos()).unwrap_or(u64::MAX);
    Duration::from_nanos(SmallRng::seed_from_u64(seed).random_range(0..=span))
}
