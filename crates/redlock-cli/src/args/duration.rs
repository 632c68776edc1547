//! Parses durations, such as `10s`.

use std::time::Duration;

use super::pasted;

/// Parses a duration such as `10s`, `1m 30s` or `200ms`. Zero needs no unit.
pub(crate) fn duration(text: &str) -> Result<Duration, String> {
    let text = text.trim();
    let is_bare_number = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    if is_bare_number {
        return match text.parse::<u64>() {
            Ok(0) => Ok(Duration::ZERO),
            _ => Err(format!(
                "the unit is missing: write {text}s for seconds, {text}ms, {text}m, {text}h"
            )),
        };
    }

    if pasted::is_quoted(text) {
        return Err("leave out the quotation marks: only a shell removes them".to_owned());
    }

    // Refuse two numbers in a row: `humantime` would read `1 30s` as 130 seconds.
    let is_digit = |letter: char| letter.is_ascii_digit();
    let mut neighbours = text.split_whitespace().zip(text.split_whitespace().skip(1));
    if neighbours.any(|(first, second)| first.ends_with(is_digit) && second.starts_with(is_digit)) {
        return Err("each number needs a unit, as in 1m 30s".to_owned());
    }

    let parsed = humantime::parse_duration(text).map_err(|_| {
        "not a duration: write a number and a unit in lower case, such as 500ms, 10s, 5m or 1h \
         30m"
        .to_owned()
    })?;

    // `M` is a month to `humantime`, and a minute to most people.
    if let Some((before, _)) = text.split_once('M') {
        let number = before
            .trim_end()
            .rsplit(|letter: char| !letter.is_ascii_digit() && letter != '.')
            .next();
        let number = number.unwrap_or_default();
        return Err(format!(
            "the unit M is ambiguous: write {number}m for minutes, or {number}months"
        ));
    }
    Ok(parsed)
}

/// Parses a [`duration`] that is not zero.
pub(crate) fn timeout(text: &str) -> Result<Duration, String> {
    match duration(text)? {
        Duration::ZERO => {
            Err("the timeout must be more than zero: write a duration such as 2s".to_owned())
        }
        timeout => Ok(timeout),
    }
}

/// Parses the value of `--wait`: a [`duration`], or `forever` for [`Duration::MAX`]. Zero means to
/// try once.
pub(crate) fn wait_limit(text: &str) -> Result<Duration, String> {
    if text.trim().eq_ignore_ascii_case("forever") {
        return Ok(Duration::MAX);
    }
    duration(text).map_err(|reason| format!("{reason}; 0 for one try, or forever"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_need_a_unit_unless_they_are_zero() {
        for (text, expected) in [
            ("0", Duration::ZERO),
            ("0s", Duration::ZERO),
            ("200ms", Duration::from_millis(200)),
            ("10s", Duration::from_secs(10)),
            (" 1m 30s ", Duration::from_secs(90)),
            ("1h", Duration::from_secs(3600)),
        ] {
            assert_eq!(duration(text), Ok(expected), "{text}");
        }
        assert!(duration("30").unwrap_err().contains("write 30s"));
        for text in [
            "",
            "s",
            "-1s",
            "10 parsecs",
            "1.5.s",
            "1 30s",
            "1,5s",
            "30S",
            "PT5M",
            "00:05:00",
            "'5m'",
            "999999999999999999999999s",
        ] {
            assert!(duration(text).is_err(), "{text}");
        }
    }

    #[test]
    fn months_must_be_spelled_out() {
        for text in ["5M", "5 M", "1h5M", "5M 30s"] {
            assert!(
                duration(text)
                    .unwrap_err()
                    .ends_with("write 5m for minutes, or 5months"),
                "{text}"
            );
        }
        assert_eq!(duration("5months").unwrap().as_secs() / 86_400, 152);
    }

    #[test]
    fn a_wait_limit_is_a_duration_zero_or_forever() {
        assert_eq!(wait_limit("0"), Ok(Duration::ZERO));
        assert_eq!(wait_limit("0ms"), Ok(Duration::ZERO));
        assert_eq!(wait_limit("Forever"), Ok(Duration::MAX));
        assert_eq!(wait_limit("5m"), Ok(Duration::from_secs(300)));
        assert!(
            wait_limit("ever")
                .unwrap_err()
                .ends_with("0 for one try, or forever")
        );
    }
}
