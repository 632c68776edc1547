//! Writes to standard output.

use std::borrow::Cow;
use std::io::{self, Write as _};

use redlock_tokio::printable;
use serde_json::Value;

/// Writes to standard output. Returns false if that has failed.
pub(crate) fn print(text: &str) -> bool {
    write(text).is_ok()
}

pub(crate) fn write(text: &str) -> io::Result<()> {
    let mut stdout = io::stdout().lock();
    stdout
        .write_all(text.as_bytes())
        .and_then(|()| stdout.flush())
}

/// Formats JSON as one line.
pub(crate) fn json_line(value: &Value) -> String {
    let text = value.to_string();
    // `escape_json` is slow for a million lines, and few need it.
    let is_plain = matches!(printable(&text), Cow::Borrowed(_));
    (if is_plain { text } else { escape_json(&text) }) + "\n"
}

/// Formats JSON with one line for each field.
pub(crate) fn json_indented(value: &Value) -> String {
    escape_json(&format!("{value:#}\n"))
}

/// Replaces control characters in JSON by `\uXXXX`, so that they cannot change a terminal. They
/// occur in strings only, so the parsed value stays the same.
fn escape_json(text: &str) -> String {
    let escape = |letter: char| match printable(letter.encode_utf8(&mut [0; 4])) {
        Cow::Owned(_) if letter != '\n' => format!("\\u{:04x}", u32::from(letter)),
        _ => letter.to_string(),
    };
    text.chars().map(escape).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escaped_json_has_no_control_characters_and_the_same_value() {
        let value = serde_json::json!({ "resource": "a\u{9b}2J\u{7f}\u{202e}\n\u{1b}", "ü": 1 });
        for text in [format!("{value}"), format!("{value:#}")] {
            let escaped = escape_json(&text);
            assert!(
                !escaped.contains(['\u{9b}', '\u{7f}', '\u{202e}', '\u{1b}']),
                "{escaped}"
            );
            assert_eq!(serde_json::from_str::<Value>(&escaped).unwrap(), value);
        }
    }
}
