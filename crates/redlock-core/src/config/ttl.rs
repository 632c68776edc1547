//! Represents the time to live of a key, in whole milliseconds.

use core::num::NonZeroU64;
use core::time::Duration;

use super::error::at_most;
use crate::config::ConfigError;

/// The time to live of a lease's keys: a non-zero whole number of milliseconds.
///
/// Parts below a millisecond are cut off here. So the value sent as `PX` is exactly the one that
/// validity is computed from.
///
/// ```
/// # use core::time::Duration;
/// # use redlock_core::Ttl;
/// let ttl = Ttl::new(Duration::from_micros(1_999))?;
/// assert_eq!(ttl.as_millis(), 1);
/// assert!(Ttl::new(Duration::ZERO).is_err());
/// assert!(Ttl::new(Duration::MAX).is_err());
/// # Ok::<(), redlock_core::ConfigError>(())
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ttl(NonZeroU64);

impl Ttl {
    /// The longest ttl. Redis stores expiry times as signed 64-bit milliseconds since 1970 and
    /// refuses a ttl that would overflow them. Every server accepts half of that range, at any
    /// date.
    pub const MAX: Duration = Duration::from_millis(i64::MAX as u64 / 2);

    /// The shortest ttl. A configuration needs a little more, because at least 1 ms must be left
    /// after the drift.
    pub const MIN: Duration = Duration::from_millis(1);

    /// Creates a ttl, rounded down to whole milliseconds.
    ///
    /// # Errors
    /// [`ConfigError::TooShort`] below one millisecond, [`ConfigError::TooLong`] above
    /// [`Ttl::MAX`].
    pub fn new(duration: Duration) -> Result<Self, ConfigError> {
        at_most(Self::MAX, "ttl", Some(duration))?;

        u64::try_from(duration.as_millis())
            .ok()
            .and_then(Self::from_millis)
            .ok_or(ConfigError::TooShort {
                field: "ttl",
                value: duration,
                min: Self::MIN,
            })
    }

    /// Creates a ttl from milliseconds. Returns `None` for zero and above [`Ttl::MAX`].
    #[must_use]
    pub const fn from_millis(millis: u64) -> Option<Self> {
        if millis > i64::MAX as u64 / 2 {
            return None;
        }
        match NonZeroU64::new(millis) {
            Some(millis) => Some(Self(millis)),
            None => None,
        }
    }

    /// Returns the ttl in milliseconds, as it is sent to Redis.
    #[must_use]
    pub const fn as_millis(self) -> u64 {
        self.0.get()
    }

    /// Returns the ttl as a duration.
    #[must_use]
    pub const fn as_duration(self) -> Duration {
        Duration::from_millis(self.0.get())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn from_millis_accepts_1_to_max() {
        let longest = i64::MAX as u64 / 2;
        assert_eq!(u128::from(longest), Ttl::MAX.as_millis());
        assert_eq!(Ttl::from_millis(longest).map(Ttl::as_millis), Some(longest));
        assert_eq!([0, longest + 1, u64::MAX].map(Ttl::from_millis), [None; 3]);
    }

    #[test]
    fn new_rounds_down_and_refuses_values_out_of_range() {
        assert_eq!(
            Ttl::new(Duration::from_nanos(1_500_000))
                .unwrap()
                .as_millis(),
            1
        );
        for (odd, bound) in [
            (Duration::ZERO, "at least 1ms"),
            (Duration::from_micros(500), "at least 1ms"),
            (Ttl::MAX + Duration::from_nanos(1), "at most"),
            (Duration::MAX, "at most"),
        ] {
            let message = alloc::string::ToString::to_string(&Ttl::new(odd).unwrap_err());
            assert!(
                message.starts_with("ttl ") && message.contains(bound),
                "{message}"
            );
        }
        assert_eq!(Ttl::new(Ttl::MAX).unwrap().as_duration(), Ttl::MAX);
        assert_eq!(Ttl::from_millis(0), None);
        assert_eq!(Ttl::from_millis(u64::MAX), None);
    }
}
