//! Writes and reads the value of a lease's key: `TOKEN`, or with a label
//! `TOKEN v1 SINCE PID HOST LABEL`.

use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;
use core::fmt;

use crate::config::ConfigError;
use crate::text::printable;
use crate::token::{Token, TokenHex};

/// What a lease with a label stores behind its token.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[expect(
    clippy::exhaustive_structs,
    reason = "hidden, and only for our own crates"
)]
pub struct HolderInfo {
    /// The holder's wall clock at the start of the attempt, in milliseconds since 1970.
    pub since_millis: u64,
    /// The id of the process.
    pub pid: u32,
    /// The name of the machine. Empty if it is unknown.
    pub host: Arc<str>,
    /// The text that the user chose.
    pub label: Arc<str>,
}

impl HolderInfo {
    /// Reads the value of a key, and also returns whether the lease is released. `None` if the
    /// value has no label.
    #[must_use]
    pub fn parse(value: &[u8]) -> Option<(Self, bool)> {
        // The value is `TOKEN STATE SINCE PID HOST LABEL`. Only the label may contain spaces.
        let text = String::from_utf8_lossy(StoredValue::behind_token(value)?);
        let mut fields = text.strip_prefix(' ')?.splitn(5, ' ');
        let is_released = match fields.next()? {
            HELD => false,
            RELEASED => true,
            _ => return None,
        };
        let since_millis = fields.next()?.parse().ok()?;
        let pid = fields.next()?.parse().ok()?;
        let host = fields.next()?;
        let label = fields.next()?;

        // Any client can write the key, so the fields may be out of bounds.
        let is_too_long = host.len() > MAX_LABEL || label.len() > MAX_LABEL;
        if is_too_long || since_millis >= YEAR_10_000 {
            return None;
        }

        let holder = Self {
            since_millis,
            pid,
            host: host.into(),
            label: label.into(),
        };
        Some((holder, is_released))
    }
}

/// The value that a command stores, or compares a key with.
pub struct StoredValue(Text);

enum Text {
    Bare(TokenHex),
    Labelled(String),
}

impl StoredValue {
    /// Returns the value of a lease that is held.
    #[inline]
    #[must_use]
    pub fn held(token: Token, holder: Option<&HolderInfo>) -> Self {
        holder.map_or_else(
            || Self(Text::Bare(token.to_hex())),
            |holder| Self::labelled(token, HELD, holder),
        )
    }

    /// Returns the value that a delayed release leaves.
    #[must_use]
    pub fn released(replacement: Token, holder: Option<&HolderInfo>) -> Self {
        holder.map_or_else(
            || Self::held(replacement, None),
            |holder| Self::labelled(replacement, RELEASED, holder),
        )
    }

    fn labelled(token: Token, state: &str, holder: &HolderInfo) -> Self {
        let HolderInfo {
            since_millis,
            pid,
            host,
            label,
        } = holder;
        let token = token.to_hex();
        let host = host.replace(' ', "_");
        Self(Text::Labelled(format!(
            "{} {state} {since_millis} {pid} {host} {label}",
            token.as_str()
        )))
    }

    /// Returns the value as bytes.
    #[inline]
    #[must_use]
    pub const fn as_bytes(&self) -> &[u8] {
        match &self.0 {
            Text::Bare(token) => token.as_bytes(),
            Text::Labelled(text) => text.as_bytes(),
        }
    }

    /// Returns the value as text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        match &self.0 {
            Text::Bare(token) => token.as_str(),
            Text::Labelled(text) => text,
        }
    }

    /// Returns the rest of a value that begins with a token.
    #[must_use]
    pub fn behind_token(value: &[u8]) -> Option<&[u8]> {
        let (token, rest) = value.split_at_checked(2 * Token::LEN)?;
        token
            .iter()
            .all(|digit| matches!(digit, b'0'..=b'9' | b'a'..=b'f'))
            .then_some(rest)
    }
}

/// Hides the token.
impl fmt::Debug for StoredValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StoredValue").finish_non_exhaustive()
    }
}

pub(crate) fn check_label(label: &str) -> Result<(), ConfigError> {
    if label.len() > MAX_LABEL {
        Err(ConfigError::InvalidLabel {
            reason: "it is longer than 256 bytes",
        })
    } else if printable(label) != label {
        Err(ConfigError::InvalidLabel {
            reason: "it has a line break or another control character",
        })
    } else {
        Ok(())
    }
}

const HELD: &str = "v1";
const RELEASED: &str = "v1-released";
const MAX_LABEL: usize = 256;

/// Libraries that format dates fail from here on.
const YEAR_10_000: u64 = 253_402_300_800_000;

#[cfg(test)]
mod tests {
    use super::*;

    const TOKEN: Token = Token::from_bytes([0xab; Token::LEN]);

    fn holder(host: &str, label: &str) -> HolderInfo {
        HolderInfo {
            since_millis: 17,
            pid: 4711,
            host: host.into(),
            label: label.into(),
        }
    }

    #[test]
    fn the_stored_format_does_not_change() {
        let token = "ab".repeat(20);
        let holder = holder("web 3", "a b");
        assert_eq!(StoredValue::held(TOKEN, None).as_str(), token);
        assert_eq!(StoredValue::released(TOKEN, None).as_str(), token);
        assert_eq!(
            StoredValue::held(TOKEN, Some(&holder)).as_str(),
            format!("{token} v1 17 4711 web_3 a b")
        );
        let released = StoredValue::released(TOKEN, Some(&holder));
        assert_eq!(
            released.as_str(),
            format!("{token} v1-released 17 4711 web_3 a b")
        );
    }

    #[test]
    fn a_value_is_read_as_it_was_written() {
        for holder in [
            holder("", ""),
            holder("web-3", " a  b "),
            holder("h", &"ü".repeat(128)),
        ] {
            let read = |value: StoredValue| HolderInfo::parse(value.as_bytes());
            assert_eq!(
                read(StoredValue::held(TOKEN, Some(&holder))),
                Some((holder.clone(), false))
            );
            assert_eq!(
                read(StoredValue::released(TOKEN, Some(&holder))),
                Some((holder, true))
            );
        }
    }

    #[test]
    fn other_values_have_no_details() {
        let long = format!(" v1 1 2 h {}", "x".repeat(257));
        for rest in [
            "",
            "v1 1 2 h l",
            " v2 1 2 h l",
            " v1 1 2 h",
            " v1 1 -2 h l",
            " v1 253402300800000 2 h l",
            &long,
        ] {
            assert_eq!(
                HolderInfo::parse(("ab".repeat(20) + rest).as_bytes()),
                None,
                "{rest}"
            );
        }
        assert_eq!(
            HolderInfo::parse(("ü".repeat(20) + " v1 1 2 h l").as_bytes()),
            None
        );
    }
}
