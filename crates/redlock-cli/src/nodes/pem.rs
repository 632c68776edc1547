//! Reads the blocks of a PEM file: all of them, or none.

use std::path::Path;

use pem::{Pem, PemError};

use super::file::{self, SizeLimit};

/// Returns the blocks of a file in their order, or describes why the file cannot be used.
pub(super) fn read(path: &Path) -> Result<Vec<Pem>, String> {
    let bytes = file::read(path, MAX_SIZE).map_err(|error| file::explain(&error))?;
    parse(&bytes).map_err(str::to_owned)
}

fn parse(bytes: &[u8]) -> Result<Vec<Pem>, &'static str> {
    // If a block is in UTF-16 or lacks a marker, `parse_many` takes it for text between the blocks.
    // TLS would then get only a part of the file.
    if bytes.contains(&0) {
        return Err("it has zero bytes, as UTF-16 and DER do: save it in PEM format, as UTF-8");
    }

    let count = |marker: &[u8]| {
        bytes
            .windows(marker.len())
            .filter(|it| *it == marker)
            .count()
    };
    let begun = count(b"-----BEGIN ");
    let ended = count(b"-----END ");
    if begun > ended {
        return Err("a block in it has no end: add the rest, or remove its -----BEGIN line");
    }
    if ended > begun {
        return Err("a block in it has no -----BEGIN line: add that, or remove the block");
    }

    // The text of an error can quote a line of a private key, so it is not shown.
    match pem::parse_many(bytes) {
        Ok(blocks) if blocks.len() == begun => Ok(blocks),
        Err(PemError::InvalidHeader(_)) => Err("a block in it has an empty line: remove that"),
        Err(PemError::InvalidData(_)) => Err(
            "a block in it is damaged: it must have only base64 between -----BEGIN and -----END, \
             and no # or other text",
        ),
        Ok(_) | Err(_) => {
            Err("a block in it is damaged: its -----BEGIN and -----END lines do not match")
        }
    }
}

const MAX_SIZE: SizeLimit = SizeLimit {
    bytes: 16 * 1_024 * 1_024,
    text: "16 MiB",
};

#[cfg(test)]
mod tests {
    use super::*;

    const ONE: &str = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----";
    const TWO: &str = "-----BEGIN PRIVATE KEY-----\nBBBB\nCCCC\n-----END PRIVATE KEY-----";

    #[test]
    fn both_blocks_are_found_however_they_are_saved() {
        let clean = format!("{ONE}\n{TWO}\n");
        let blocks = parse(clean.as_bytes()).unwrap();
        assert_eq!(blocks.len(), 2);

        for text in [
            format!("{ONE}{TWO}"),
            format!("{ONE} {TWO}"),
            format!("\u{feff}{ONE}\u{feff}{TWO}"),
            format!("subject=CN = a\n{ONE}Bag Attributes\n{TWO}"),
            format!("# the certificate\n{ONE}\n\n# the key\n{TWO}\n# the end"),
            clean.replace('\n', "\r\n    "),
            clean.replace('\n', "\r"),
            clean.replace('\n', " "),
        ] {
            assert_eq!(parse(text.as_bytes()).as_ref(), Ok(&blocks), "{text:?}");
        }
    }

    #[test]
    fn file_with_a_block_that_cannot_be_read_is_refused() {
        let (without_end, _) = TWO.rsplit_once('\n').unwrap();
        let (_, without_begin) = TWO.split_once('\n').unwrap();

        for (block, words) in [
            (without_end.to_owned(), "has no end"),
            (without_begin.to_owned(), "has no -----BEGIN"),
            (TWO.trim_end_matches('-').to_owned(), "damaged"),
            (TWO.replace("END PRIVATE", "END PUBLIC"), "do not match"),
            (TWO.replace("BBBB\n", "BBBB\n\n"), "empty line"),
            (format!("# {}", TWO.replace('\n', "\n# ")), "no #"),
            (TWO.replace("", "\0"), "UTF-16"),
        ] {
            for text in [format!("{ONE}\n{block}"), format!("{block}\n{ONE}")] {
                let problem = parse(text.as_bytes()).unwrap_err();
                assert!(problem.contains(words), "{text:?}: {problem}");
            }
        }
    }
}
