//! Splits Rust source into words and signs, without comments and literals.

/// Returns the tokens of a file. `::` is one token, any other sign is a token of its own.
pub(super) fn tokens(source: &str) -> Vec<&str> {
    let mut tokens = Vec::new();
    let mut rest = source.trim_start();
    while let Some(first) = rest.chars().next() {
        let skipped = comment_or_literal(rest);
        let length = match skipped {
            Some(length) => length,
            None if rest.starts_with("::") => 2,
            None => word(rest).max(first.len_utf8()),
        };
        if skipped.is_none() {
            tokens.push(&rest[..length]);
        }
        rest = rest[length..].trim_start();
    }
    tokens
}

/// Returns the length of the word that the text begins with.
fn word(text: &str) -> usize {
    text.find(|letter: char| !letter.is_alphanumeric() && letter != '_').unwrap_or(text.len())
}

/// Returns the length of the comment, literal or lifetime that the text begins with.
fn comment_or_literal(text: &str) -> Option<usize> {
    let after = |begin: usize, end: &str| {
        text[begin..].find(end).map_or(text.len(), |length| begin + length + end.len())
    };
    let (prefix, quoted) = text.split_at(word(text));
    let hashes = quoted.len() - quoted.trim_start_matches('#').len();
    if ["r", "br", "cr"].contains(&prefix) && quoted[hashes..].starts_with('"') {
        return Some(after(prefix.len() + hashes + 1, &format!("\"{}", "#".repeat(hashes))));
    }
    let mut letters = text.char_indices().skip(1);
    match (text.chars().next()?, letters.next()?.1) {
        ('/', '/') => Some(after(2, "\n")),
        ('/', '*') => {
            let mut end = after(2, "*/");
            // Block comments can contain others.
            while text[..end].matches("/*").count() > text[..end].matches("*/").count() && end < text.len() {
                end = after(end, "*/");
            }
            Some(end)
        }
        ('"', _) => {
            let mut end = after(1, "\"");
            // A quote after an odd number of backslashes is part of the string.
            while (end - 1 - text[..end - 1].trim_end_matches('\\').len()) % 2 == 1 && end < text.len() {
                end = after(end, "\"");
            }
            Some(end)
        }
        ('\'', '\\') => Some(after(3, "'")),
        ('\'', _) => match letters.next() {
            Some((end, '\'')) => Some(end + 1),
            _ => Some(1 + word(&text[1..])),
        },
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn comments_and_literals_are_left_out() {
        let source = r###"
            // use a::b;
            /* use /* nested */ a::c; */
            let text: &'static str = "use a::d; \" } \\";
            let raw = r#"use a::"e"; }"#;
            f::g(['"', '\'', '\u{7d}', '}', 'é'])
        "###;
        let expected = "let text : & str = ; let raw = ; f :: g ( [ , , , , ] )";
        assert_eq!(tokens(source).join(" "), expected);
    }
}
