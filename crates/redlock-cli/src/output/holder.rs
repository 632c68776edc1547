//! Describes holders. All text from a server is escaped.

use std::time::Duration;

use redlock_tokio::{Holder, printable};

use super::time::{self, duration};
use crate::store::{Expiry, Key, Value};
use crate::ticket;

/// Describes who has a key and for how long:
/// `3f2a9c1b…, process 4711 on web-3 (acquired 5 min ago, for 28 s more)`.
pub(crate) fn describe(key: &Key) -> String {
    let full_token = false;
    format!("{} ({})", name(&key.value, full_token), times(key))
}

/// Names a holder by its [`id`], which is shortened unless `full`, and by process, host and label
/// if the value has them.
///
/// A lease of `redlock acquire` is called a ticket. Its process has exited, and is not named.
pub(crate) fn name(value: &Value, full: bool) -> String {
    let id = id(value, full);
    let holder = details(value);
    if !ticket::is_marked(value) {
        return match holder {
            Some(holder) => format!("{id}, {holder}"),
            None => id,
        };
    }

    let mut name = format!("{id}, a ticket");
    if let Some(host) = holder.as_ref().and_then(Holder::host) {
        name += &format!(" from {}", printable(host));
    }
    if let Some(label) = holder.as_ref().and_then(Holder::label)
        && !label.is_empty()
    {
        name += &format!(" ({})", printable(label));
    }
    name
}

/// Returns the holder if the lease has a label.
pub(crate) fn details(value: &Value) -> Option<Holder> {
    value.holder().filter(|holder| holder.pid().is_some())
}

/// Returns the token of a lease, or any other value as text. Unless `full`, it is
/// [shortened](shorten).
pub(crate) fn id(value: &Value, full: bool) -> String {
    let Some(bytes) = value.token().map(str::as_bytes).or_else(|| value.bytes()) else {
        return "something that is not a lock of redlock".to_owned();
    };
    let text = match str::from_utf8(bytes) {
        Ok(text) => printable(text),
        Err(_) => bytes.escape_ascii().to_string().into(),
    };

    if full {
        text.into_owned()
    } else {
        shorten(&text)
    }
}

/// Shortens a token to [`SHORT_TOKEN_LEN`] characters. That is enough to recognise a holder, and
/// too little to release its lease.
pub(crate) fn shorten(token: &str) -> String {
    match token.char_indices().nth(SHORT_TOKEN_LEN) {
        Some((end, _)) => format!("{}…", &token[..end]),
        None => token.to_owned(),
    }
}

/// Describes the age of a lease if it is known, and its expiry.
pub(crate) fn times(key: &Key) -> String {
    let holder = key.value.holder();
    let age = holder
        .as_ref()
        .and_then(age)
        .map(|age| format!("acquired {} ago, ", duration(age)));
    let ended = if holder.is_some_and(|holder| holder.is_released()) {
        "ended, kept by --at-least "
    } else {
        ""
    };
    format!("{}{ended}{}", age.unwrap_or_default(), expiry(key.expiry))
}

/// Returns the time since the lease was acquired: zero if the clock of the holder is ahead of ours.
pub(crate) fn age(holder: &Holder) -> Option<Duration> {
    holder.since().map(time::age)
}

pub(crate) fn expiry(expiry: Expiry) -> String {
    match expiry {
        Expiry::In(left) => format!("for {} more", duration(left)),
        Expiry::Never => "never expires".to_owned(),
        Expiry::Unknown => "expiry unknown without the permission for PTTL".to_owned(),
    }
}

/// Number of characters in a shortened token.
const SHORT_TOKEN_LEN: usize = 8;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_long_tokens_are_shortened() {
        for (token, short) in [
            ("", ""),
            ("abcdefgh", "abcdefgh"),
            ("äbcdefghi", "äbcdefgh…"),
        ] {
            assert_eq!(shorten(token), short);
        }
    }
}
