//! Computes how much of a ttl is left when clocks run at different speeds.

use alloc::format;
use core::time::Duration;

use crate::config::{ConfigError, Ttl};
use crate::time::Instant;

/// Added to every drift, as in the Redlock description. Expiry in Redis is precise to 1 ms, and
/// short ttls would have no margin otherwise.
const MIN_DRIFT_MS: u64 = 2;

/// How many decimal places of a factor are kept. The rest is rounded up.
const DECIMAL_PLACES: usize = 18;

/// How much faster or slower a node's clock may run than ours, as an exact ratio below one.
///
/// The configured decimal fraction is converted to whole numbers once, so no result depends on
/// floating point: 0.01 means exactly one hundredth, although no binary fraction equals it.
///
/// ```
/// # use core::time::Duration;
/// # use redlock_core::{DriftFactor, Ttl};
/// let factor = DriftFactor::new(0.01)?;
/// let ttl = Ttl::new(Duration::from_secs(10))?;
/// assert_eq!(factor.drift(ttl), Duration::from_millis(102)); // ceil(10 000 * 0.01) + 2
/// assert!(DriftFactor::new(f64::NAN).is_err());
/// # Ok::<(), redlock_core::ConfigError>(())
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct DriftFactor {
    numerator: u64,
    denominator: u64,
}

impl DriftFactor {
    /// One hundredth, the usual value. Quartz clocks differ by far less, and a lease loses only 1 %
    /// of its ttl.
    pub const DEFAULT: Self = Self {
        numerator: 1,
        denominator: 100,
    };

    /// Creates the factor with this value, from 0 (included) to 1 (excluded).
    ///
    /// # Errors
    /// [`ConfigError::DriftFactor`] for NaN, infinities, negative values, and 1 or more.
    pub fn new(factor: f64) -> Result<Self, ConfigError> {
        // `-0.0` counts as negative, but the range contains it, because it equals `0.0`.
        let is_negative_zero = factor == 0.0 && factor.is_sign_negative();
        if !(0.0..1.0).contains(&factor) || is_negative_zero {
            return Err(ConfigError::DriftFactor { value: factor });
        }

        // `Display` gives the shortest text that parses to this value: what the user wrote.
        let text = format!("{factor}");
        let decimals = text.split_once('.').map_or("", |(_, decimals)| decimals);
        let mut numerator = 0_u64;
        let mut denominator = 1_u64;
        for digit in decimals.bytes().take(DECIMAL_PLACES) {
            numerator = numerator * 10 + u64::from(digit - b'0');
            denominator *= 10;
        }

        // Further digits round up, because too much drift is safe and too little is not.
        let mut further_digits = decimals.bytes().skip(DECIMAL_PLACES);
        if further_digits.any(|digit| digit != b'0') {
            numerator += 1;
        }

        Ok(Self {
            numerator,
            denominator,
        })
    }

    /// Returns `ceil(ttl * factor) + 2 ms`, the part of a ttl that must not be relied on.
    #[must_use]
    pub fn drift(self, ttl: Ttl) -> Duration {
        Duration::from_millis(self.drift_ms(ttl))
    }

    /// Returns the longest ttl for which `ttl + drift` is at most `span`.
    #[must_use]
    pub(crate) fn longest_ttl_within(self, span: Duration) -> Duration {
        // ttl + ceil(ttl * n / d) + MIN_DRIFT_MS <= span, solved for whole numbers.
        let room = span
            .as_millis()
            .saturating_sub(u128::from(MIN_DRIFT_MS))
            .min(u128::from(u64::MAX));
        let sum = u128::from(self.numerator) + u128::from(self.denominator);
        let longest = room * u128::from(self.denominator) / sum;
        u64::try_from(longest).map_or(Duration::MAX, Duration::from_millis)
    }

    /// Returns `ttl - drift`, or `None` if nothing is left.
    #[must_use]
    pub fn validity(self, ttl: Ttl) -> Option<Duration> {
        match ttl.as_millis().checked_sub(self.drift_ms(ttl)) {
            None | Some(0) => None,
            Some(left) => Some(Duration::from_millis(left)),
        }
    }

    /// Returns `started + ttl - drift`: the end of a lease whose commands were sent from `started`
    /// on. If the drift is as long as the ttl, this is `started` itself, and the lease never counts
    /// as held.
    #[must_use]
    pub fn valid_until(self, started: Instant, ttl: Ttl) -> Instant {
        started.saturating_add(self.validity(ttl).unwrap_or_default())
    }

    /// Returns the shortest ttl that leaves at least 1 ms after the drift.
    #[must_use]
    pub fn smallest_ttl(self) -> Duration {
        self.shortest_ttl_for(Duration::from_millis(1))
    }

    /// Returns the shortest ttl that leaves at least `validity` after the drift.
    pub(crate) fn shortest_ttl_for(self, validity: Duration) -> Duration {
        // ttl - ceil(ttl * n / d) = floor(ttl * (d - n) / d) must reach MIN_DRIFT_MS + validity.
        let kept = u128::from(self.denominator - self.numerator);
        let needed = u128::from(MIN_DRIFT_MS) + validity.as_nanos().div_ceil(1_000_000);
        let wanted = needed.saturating_mul(u128::from(self.denominator));
        let millis = wanted.div_ceil(kept);
        u64::try_from(millis).map_or(Duration::MAX, Duration::from_millis)
    }

    /// Returns the ttl times the factor, rounded up, plus the minimum drift.
    fn drift_ms(self, ttl: Ttl) -> u64 {
        // The usual case needs no 128-bit division.
        if let Some(product) = ttl.as_millis().checked_mul(self.numerator) {
            return product
                .div_ceil(self.denominator)
                .saturating_add(MIN_DRIFT_MS);
        }

        let product = u128::from(ttl.as_millis()) * u128::from(self.numerator);
        let ceiling = product.div_ceil(u128::from(self.denominator));
        // The factor is below one, so the ceiling is at most the ttl, and the sum cannot overflow.
        u64::try_from(ceiling)
            .unwrap_or(u64::MAX)
            .saturating_add(MIN_DRIFT_MS)
    }
}

impl Default for DriftFactor {
    fn default() -> Self {
        Self::DEFAULT
    }
}

#[cfg(test)]
mod tests {
    use core::assert_matches;

    use super::*;
    use proptest::prelude::*;

    fn ttl(millis: u64) -> Ttl {
        Ttl::from_millis(millis).unwrap()
    }

    #[test]
    fn decimal_fractions_are_exact() {
        assert_eq!(DriftFactor::new(0.01).unwrap(), DriftFactor::DEFAULT);
        assert_eq!(
            DriftFactor::DEFAULT.drift(ttl(10_000)),
            Duration::from_millis(102)
        );
        assert_eq!(
            DriftFactor::DEFAULT.drift(ttl(10_001)),
            Duration::from_millis(103)
        );
        assert_eq!(
            DriftFactor::new(0.0).unwrap().drift(ttl(10_000)),
            Duration::from_millis(2)
        );
        assert_eq!(
            DriftFactor::new(0.5).unwrap().drift(ttl(7)),
            Duration::from_millis(6)
        );
    }

    #[test]
    fn factor_outside_of_0_to_1_is_refused() {
        for odd in [
            f64::NAN,
            f64::INFINITY,
            f64::NEG_INFINITY,
            -0.1,
            -0.0,
            1.0,
            2.0,
            f64::MAX,
        ] {
            let refused = DriftFactor::new(odd).unwrap_err();
            assert_matches!(refused, ConfigError::DriftFactor { .. });
        }
    }

    #[test]
    fn factor_with_many_decimal_places_is_rounded_up() {
        let tiny = DriftFactor::new(f64::MIN_POSITIVE).unwrap();
        assert_eq!(tiny.drift(ttl(1)), Duration::from_millis(3));
        let almost_one = DriftFactor::new(1.0 - f64::EPSILON).unwrap();
        assert!(almost_one.validity(ttl(1_000)).is_none());
    }

    #[test]
    fn short_ttl_has_no_validity() {
        assert_eq!(DriftFactor::DEFAULT.validity(ttl(3)), None);
        assert_eq!(
            DriftFactor::DEFAULT.validity(ttl(4)),
            Some(Duration::from_millis(1))
        );
        assert_eq!(
            DriftFactor::DEFAULT.valid_until(Instant::EPOCH, ttl(3)),
            Instant::EPOCH
        );
    }

    proptest! {
        #[test]
        fn validity_is_shorter_than_the_ttl_and_grows_with_it(
            factor in 0.0..1.0_f64,
            millis in 1..=i64::MAX as u64 / 2 - 1,
        ) {
            let factor = DriftFactor::new(factor).unwrap();
            let validity = factor.validity(ttl(millis)).unwrap_or_default();
            prop_assert!(validity < Duration::from_millis(millis));
            prop_assert!(factor.validity(ttl(millis + 1)).unwrap_or_default() >= validity);
            // The definition as one exact inequality: validity * d <= ttl * (d - n) - 2 * d.
            let n = i128::from(factor.numerator);
            let d = i128::from(factor.denominator);
            let exact = i128::from(millis) * (d - n) - 2 * d;
            prop_assert!(validity.as_millis() as i128 * d <= exact.max(0));
        }

        #[test]
        fn no_longer_ttl_fits_into_the_span(
            factor in 0.0..0.999_999_f64,
            millis in 4..1_000_000_000_u64,
        ) {
            let factor = DriftFactor::new(factor).unwrap();
            let span = Duration::from_millis(millis);
            let longest = factor.longest_ttl_within(span).as_millis() as u64;
            prop_assert!(longest >= 1);
            let needs = |millis| Duration::from_millis(millis) + factor.drift(ttl(millis));
            prop_assert!(needs(longest) <= span);
            prop_assert!(needs(longest + 1) > span);
        }

        #[test]
        fn no_shorter_ttl_has_validity(factor in 0.0..0.999_999_f64) {
            let factor = DriftFactor::new(factor).unwrap();
            let smallest = Ttl::new(factor.smallest_ttl()).unwrap();
            prop_assert!(factor.validity(smallest).is_some());
            if let Some(shorter) = Ttl::from_millis(smallest.as_millis() - 1) {
                prop_assert!(factor.validity(shorter).is_none());
            }
        }
    }
}
