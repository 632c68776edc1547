//! The lease settings and small types that all parts of the demo use.

use std::error::Error;
use std::time::Duration;

use redlock_tokio::Config;

/// Any error that ends the demo.
pub(crate) type Failure = Box<dyn Error + Send + Sync>;

/// Returns the settings that every step starts from.
pub(crate) fn config() -> Result<Config, Failure> {
    // A drift factor of 5 % instead of 1 %, so that the safety margin is visible in the output.
    Ok(Config::builder()
        .ttl(ms(2_000))
        .drift_factor(0.05)
        .retry_delay(ms(5))
        .build()?)
}

pub(crate) const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}
