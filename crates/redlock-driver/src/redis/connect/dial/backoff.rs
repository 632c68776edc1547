//! How long to wait before the next attempt to connect.

use std::time::Duration;

/// Returns a random pause after this many failures in a row, from zero up to [`ceiling`] or
/// `longest`. It is random so that processes that lost a server at the same time do not reconnect
/// at the same time.
pub(crate) fn pause(failures: u32, longest: Duration, random: u64) -> Duration {
    part_of(ceiling(failures).min(longest), random)
}

/// Returns how long a connection may be silent after this many others have been: a random time of
/// 0.4 to 0.9 s after the first, and then of 1.5 to 2 s. A longer one would delay calls after the end
/// of a partition.
pub(crate) fn after_silence(silent_connections: u32, random: u64) -> Duration {
    let shortest = match silent_connections {
        // The last attempt of a default `acquire` still gets a third connection.
        0 | 1 => Duration::from_millis(400),
        _ => Duration::from_millis(1_500),
    };
    shortest + part_of(NEEDED, random)
}

/// The longest pause after this many failures. It doubles with each failure.
fn ceiling(failures: u32) -> Duration {
    let doubled = 2_u32.saturating_pow(failures.saturating_sub(1));
    FIRST_CEILING.saturating_mul(doubled)
}

/// Scales `random` from the range of `u64` to the range from zero to `ceiling`.
pub(crate) fn part_of(ceiling: Duration, random: u64) -> Duration {
    let nanos = u64::try_from(ceiling.as_nanos()).unwrap_or(u64::MAX);
    let part = (u128::from(nanos) * u128::from(random)) >> 64;
    Duration::from_nanos(u64::try_from(part).unwrap_or(nanos))
}

const FIRST_CEILING: Duration = Duration::from_millis(50);

/// The longest pause before a connection that leases need. With the default `retry_delay`, a lease
/// asks again within 300 ms, so it finds a server that is back within a second.
pub(crate) const NEEDED: Duration = Duration::from_millis(500);

/// The longest pause before something that no caller waits for.
pub(crate) const BACKGROUND: Duration = Duration::from_secs(5);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn doubles_up_to_the_cap() {
        let ceilings =
            [1, 2, 3, 7, 8, 32, 33, u32::MAX].map(|it| ceiling(it).min(BACKGROUND).as_millis());
        assert_eq!(ceilings, [50, 100, 200, 3_200, 5_000, 5_000, 5_000, 5_000]);
        assert_eq!(ceiling(0), FIRST_CEILING);
    }

    #[test]
    fn jitter_covers_the_whole_range() {
        let ceiling = Duration::from_millis(200);
        assert_eq!(part_of(ceiling, 0), Duration::ZERO);
        assert_eq!(part_of(ceiling, 1 << 63), Duration::from_millis(100));
        let longest = part_of(ceiling, u64::MAX);
        assert!(longest <= ceiling);
        assert!(longest > Duration::from_millis(199));
    }
}
