//! Makes text from data and servers safe to print.

use alloc::borrow::Cow;
use alloc::string::String;

/// Escapes control characters, such as line breaks, and characters that change the direction of
/// writing.
///
/// Names come from data and error texts from servers. Unescaped, they could clear a terminal or add
/// a line to a log. So every `Display` text and every log event of this library is escaped here.
/// All other characters stay as they are: escaping twice changes nothing.
///
/// ```
/// # use redlock_core::printable;
/// assert_eq!(printable("orders:42"), "orders:42");
/// assert_eq!(printable("a\u{1b}[2J\nb"), r"a\x1b[2J\nb");
/// ```
#[must_use]
pub fn printable(text: &str) -> Cow<'_, str> {
    if !text.contains(needs_escape) {
        return Cow::Borrowed(text);
    }

    let mut escaped = String::with_capacity(text.len() + 16);
    for character in text.chars() {
        match u8::try_from(character) {
            _ if !needs_escape(character) => escaped.push(character),
            Ok(byte) if byte.is_ascii() => escaped.extend(byte.escape_ascii().map(char::from)),
            _ => escaped.extend(character.escape_unicode()),
        }
    }
    Cow::Owned(escaped)
}

/// Names a node in a message: `Redis at a:6379`, or `etcd at a:2379` for the name `etcd://a:2379`.
#[must_use]
pub fn server_at(node: &str) -> String {
    // The manual tells operators to look for `Redis at`.
    let (system, address) = node
        .strip_prefix("etcd://")
        .map_or(("Redis", node), |members| ("etcd", members));
    [system, " at ", &printable(address)].concat()
}

fn needs_escape(character: char) -> bool {
    character.is_control()
        || matches!(character, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Completes the URL in a message about a node, if the name of the node is a host and a port. Not
/// part of the API.
#[must_use]
pub fn with_address(text: &str, node: &str) -> String {
    let is_address = node.contains(':') && !node.contains(['@', '/', ' ']);
    if is_address {
        text.replace("HOST:PORT", &printable(node))
    } else {
        text.into()
    }
}

#[cfg(test)]
mod tests {
    use core::assert_matches;

    use super::*;

    #[test]
    fn text_is_unchanged() {
        for text in [
            "",
            "orders:{42}:lock",
            r#"C:\new "x" 'y'"#,
            "Grüße, 世界 👩‍🚀",
        ] {
            assert_matches!(printable(text), Cow::Borrowed(same) if same == text, "{text}");
        }
    }

    #[test]
    fn control_characters_are_escaped_once() {
        for (text, escaped) in [
            ("a\nb\tc\r", r"a\nb\tc\r"),
            ("\u{1b}]0;title\u{7}", r"\x1b]0;title\x07"),
            ("\u{7f}\u{9b}2J", r"\x7f\u{9b}2J"),
            ("txt.\u{202e}exe", r"txt.\u{202e}exe"),
            ("a\u{2028}b", r"a\u{2028}b"),
        ] {
            assert_eq!(printable(text), escaped);
            assert_eq!(printable(escaped), escaped);
        }
    }
}
