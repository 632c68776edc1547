//! Converts times for messages and JSON.

use std::time::{Duration, SystemTime};

/// Formats a duration in one unit, with a fraction below 10 s.
pub(crate) fn duration(duration: Duration) -> String {
    match duration.as_secs() {
        0..10 => format!("{:.1} s", duration.as_secs_f64()),
        seconds @ 10..120 => format!("{seconds} s"),
        seconds @ 120..7200 => format!("{} min", seconds / 60),
        seconds @ 7200..259_200 => format!("{} h", seconds / 3600),
        seconds => format!("{} days", seconds / 86_400),
    }
}

/// Returns the time since `time`: zero if the clock that it comes from is ahead of ours.
pub(crate) fn age(time: SystemTime) -> Duration {
    now().duration_since(time).unwrap_or_default()
}

#[allow(
    clippy::disallowed_methods,
    reason = "holders and servers have stored their wall clock, and the result is only used for messages"
)]
pub(crate) fn now() -> SystemTime {
    SystemTime::now()
}

pub(crate) fn since_1970(time: SystemTime) -> u64 {
    let since = time.duration_since(SystemTime::UNIX_EPOCH);
    millis(since.unwrap_or_default())
}

pub(crate) fn millis(duration: Duration) -> u64 {
    duration.as_millis().try_into().unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_have_one_unit() {
        for (millis, text) in [
            (0, "0.0 s"),
            (9_949, "9.9 s"),
            (12_600, "12 s"),
            (119_999, "119 s"),
            (1_800_000, "30 min"),
            (86_400_000, "24 h"),
            (864_000_000, "10 days"),
        ] {
            assert_eq!(duration(Duration::from_millis(millis)), text);
        }
    }
}
