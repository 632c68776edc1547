//! Reads what a server says about itself: the replies to `INFO` and `ROLE`.

use std::sync::Arc;
use std::time::Duration;

use redlock_core::{Cause, CauseKind, Problem, Reply, printable};

/// Returns `host:port`.
pub(crate) fn address_name(host: &str, port: u16) -> Arc<str> {
    let name = if host.contains(':') {
        format!("[{host}]:{port}")
    } else {
        format!("{host}:{port}")
    };
    printable(&name).into()
}

/// The fields of a reply to `INFO`.
#[derive(Clone, Copy)]
pub(crate) struct InfoFields<'a>(pub(crate) &'a str);

impl<'a> InfoFields<'a> {
    /// The value of a field, if the server sends it.
    pub(crate) fn get(self, name: &str) -> Option<&'a str> {
        self.0
            .lines()
            .filter_map(|line| line.trim_end().split_once(':'))
            .find_map(|(key, value)| (key == name).then_some(value))
    }

    /// Returns the value of a field as a number, or 0.
    pub(crate) fn number(self, name: &str) -> u64 {
        self.get(name)
            .and_then(|value| value.parse().ok())
            .unwrap_or(0)
    }
}

/// The id of the server's run and the least time for which it has been running; or the field that
/// the server does not send.
///
/// Redis takes the difference between two readings of a clock of whole seconds. So a server that
/// was started 0.1 s ago may say 1, and one second is subtracted.
pub(crate) fn uptime(info: &str) -> Result<(&str, Duration), &'static str> {
    let info = InfoFields(info);
    let run_id = info.get(RUN_ID).filter(|id| !id.is_empty()).ok_or(RUN_ID)?;
    if info.get(UPTIME).is_none_or(str::is_empty) {
        return Err(UPTIME);
    }

    let seconds = info.number(UPTIME).saturating_sub(1);
    Ok((run_id, Duration::from_secs(seconds)))
}

pub(crate) const RUN_ID: &str = "run_id";
pub(crate) const UPTIME: &str = "uptime_in_seconds";

/// Returns the names of the primaries of a sentinel, or `None` if this is not the reply of a
/// sentinel.
pub(super) fn monitored(role: &Reply) -> Option<&[Reply]> {
    match role {
        Reply::Array(role) => match &role[..] {
            [Reply::Text(role), Reply::Array(names)] if **role == *b"sentinel" => Some(names),
            _ => None,
        },
        _ => None,
    }
}

/// Returns the cause for a node that is a sentinel, with the URL to use.
pub(crate) fn sentinel_cause(role: &Reply) -> Cause {
    let name = match monitored(role) {
        Some([Reply::Text(only)]) => String::from_utf8_lossy(only),
        _ => "NAME".into(),
    };
    let text = format!("this is a sentinel: write redis+sentinel://HOST:PORT/{name}");
    Cause::described(CauseKind::Rejected, text).with_problem(Problem::WrongUrl)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_second_is_subtracted_from_the_uptime() {
        for (said, least) in [("0", 0), ("1", 0), ("61", 60), ("-3", 0), ("soon", 0)] {
            let info = format!("run_id:abc\r\nuptime_in_seconds:{said}\r\n");
            assert_eq!(
                uptime(&info),
                Ok(("abc", Duration::from_secs(least))),
                "{said}"
            );
        }
    }

    #[test]
    fn missing_field_is_named() {
        assert_eq!(uptime("uptime_in_seconds:61\r\n"), Err("run_id"));
        assert_eq!(uptime("run_id:\r\nuptime_in_seconds:61\r\n"), Err("run_id"));
        assert_eq!(uptime("run_id:abc\r\n"), Err("uptime_in_seconds"));
    }
}
