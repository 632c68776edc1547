//! Reads single fields of `INFO`, and the `ROLE` of a sentinel.

use std::sync::Arc;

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
