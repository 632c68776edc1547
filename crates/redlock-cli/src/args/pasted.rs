//! Handles what files and environment variables do to a value: line ends, quotation marks, names of
//! variables.

/// Removes the byte order mark and the trailing newlines of a stored value. `echo`, editors and
/// secret stores add them.
///
/// Quotation marks stay, because they may belong to a password: see [`is_quoted`].
pub(crate) fn trim_stored(stored: &str) -> &str {
    stored
        .strip_prefix('\u{feff}')
        .unwrap_or(stored)
        .trim_end_matches(['\r', '\n'])
}

/// Returns whether a text begins or ends with a quotation mark. A shell removes these marks.
/// `docker run --env-file`, `kubectl create --from-env-file` and web forms keep them.
pub(crate) fn is_quoted(text: &str) -> bool {
    text.trim().starts_with(QUOTES) || text.trim().ends_with(QUOTES)
}

/// Returns whether a text has a variable that was not replaced, such as `$NAME`, `${NAME}`,
/// `$(NAME)` or `{{ name }}`. systemd's `Environment=` and files for `docker run --env-file`
/// replace none of them.
pub(crate) fn is_placeholder(text: &str) -> bool {
    text.trim().starts_with('$') || ["${", "$(", "{{"].iter().any(|start| text.contains(start))
}

/// Plain quotation marks, and the typographic ones that word processors put in their place.
pub(super) const QUOTES: [char; 7] = ['"', '\'', '`', '“', '”', '‘', '’'];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn line_ends_and_byte_order_marks_are_removed_from_secrets() {
        for stored in [
            "sesame",
            "sesame\n",
            "sesame\r\n",
            "sesame\n\n",
            "\u{feff}sesame\n",
        ] {
            assert_eq!(trim_stored(stored), "sesame", "{stored:?}");
        }
        assert_eq!(trim_stored(" \"se same\" \n"), " \"se same\" ");
        assert_eq!(trim_stored("\n"), "");
    }

    #[test]
    fn quotes_at_either_end_are_found() {
        for text in [
            "\"redis://a\"",
            "'redis://a'",
            "\"redis://a",
            "redis://a\" ",
            "“redis://a”",
        ] {
            assert!(is_quoted(text), "{text}");
        }
        for text in ["redis://a", "", "redis://user:pass\"word@a"] {
            assert!(!is_quoted(text), "{text}");
        }
    }
}
