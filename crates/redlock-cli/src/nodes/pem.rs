//! Splits a PEM file into its blocks. rustls skips a block whose first line it does not recognize,
//! without an error, so it gets only blocks that were found here.

use std::io;
use std::path::Path;

use super::file::{self, SizeLimit};

/// The blocks of a file, in their order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct PemFile {
    blocks: Vec<Block>,
    first_stray_marker: Option<usize>,
}

/// The lines from a `BEGIN` line to its `END` line.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Block {
    label: String,
    body: String,
}

impl PemFile {
    /// Reads a file. Fails with [`io::ErrorKind::InvalidData`] if a block has no end.
    pub(super) fn read(path: &Path) -> io::Result<Self> {
        let bytes = file::read(path, MAX_SIZE)?;

        Self::parse(&String::from_utf8_lossy(&bytes)).map_err(|line| {
            let message = format!(
                "it is not in PEM format at line {line}: each -----BEGIN line needs its \
                 -----END line"
            );
            io::Error::new(io::ErrorKind::InvalidData, message)
        })
    }

    pub(super) fn blocks(&self) -> &[Block] {
        &self.blocks
    }

    /// Returns the first line that has a `BEGIN` or an `END` outside of all blocks. It may be an
    /// explanation, which RFC 7468 allows, or a part of a block that cannot be read.
    pub(super) fn first_stray_marker(&self) -> Option<usize> {
        self.first_stray_marker
    }

    /// Returns the blocks, without the text between them.
    pub(super) fn to_bytes(&self) -> Vec<u8> {
        let mut text = String::new();
        for Block { label, body } in &self.blocks {
            text += &format!("{BEGIN}{label}{DASHES}\n{body}{END}{label}{DASHES}\n");
        }
        text.into_bytes()
    }

    /// Finds the blocks. Fails with the number of the line at which one lacks its end.
    fn parse(text: &str) -> Result<Self, usize> {
        let mut file = Self::default();
        // The block that has not ended yet, and the number of its first line.
        let mut open: Option<(Block, usize)> = None;

        for (number, line) in (1..).zip(text.lines()) {
            for piece in line.split('\r').flat_map(pieces) {
                open = match (open, piece) {
                    (None, Piece::Begin(label)) => Some((Block::new(label), number)),
                    (None, Piece::Text(_)) => None,
                    (None, Piece::End(_) | Piece::Damaged) => {
                        file.first_stray_marker.get_or_insert(number);
                        None
                    }
                    (Some((mut block, begun_at)), Piece::Text(text)) => {
                        block.push_line(text);
                        Some((block, begun_at))
                    }
                    (Some((block, _)), Piece::End(label)) if label == block.label => {
                        file.blocks.push(block);
                        None
                    }
                    (Some(_), Piece::Begin(_) | Piece::End(_) | Piece::Damaged) => {
                        return Err(number);
                    }
                };
            }
        }

        match open {
            Some((_, begun_at)) => Err(begun_at),
            None => Ok(file),
        }
    }
}

impl Block {
    pub(super) fn label(&self) -> &str {
        &self.label
    }

    pub(super) fn is_certificate(&self) -> bool {
        self.label == "CERTIFICATE"
    }

    /// Returns whether this is a private key in a format that rustls reads.
    pub(super) fn is_private_key(&self) -> bool {
        ["PRIVATE KEY", "RSA PRIVATE KEY", "EC PRIVATE KEY"].contains(&self.label())
    }

    /// Returns whether this only names a curve or a group, as `openssl ecparam` does before a key.
    pub(super) fn is_parameters(&self) -> bool {
        self.label.ends_with(" PARAMETERS")
    }

    fn new(label: &str) -> Self {
        Self {
            label: label.to_owned(),
            body: String::new(),
        }
    }

    fn push_line(&mut self, line: &str) {
        self.body.push_str(line);
        self.body.push('\n');
    }
}

/// A line, or a part of one.
enum Piece<'a> {
    Begin(&'a str),
    End(&'a str),
    Text(&'a str),
    /// A `BEGIN` or an `END` with other text around it, or in UTF-16.
    Damaged,
}

/// Splits a line behind each `END` marker, because `cat` appends the next file there if the first
/// lacks its last newline. Leaves out comments, byte order marks and the indentation of YAML.
fn pieces(line: &str) -> Vec<Piece<'_>> {
    let mut pieces = Vec::new();
    let mut rest = trim(line);

    while let Some((label, behind)) = marker(rest, END) {
        pieces.push(Piece::End(label));
        rest = trim(behind);
    }

    let is_comment = rest.starts_with('#');
    if rest.is_empty() || is_comment {
        return pieces;
    }

    // `>>` of Windows PowerShell appends UTF-16, which has a zero byte after each letter.
    let letters = rest.replace('\0', "");
    let has_marker = letters.contains(BEGIN) || letters.contains(END);

    pieces.push(match marker(rest, BEGIN) {
        Some((label, "")) => Piece::Begin(label),
        _ if has_marker => Piece::Damaged,
        _ => Piece::Text(rest),
    });
    pieces
}

/// Returns the label of the marker with which `text` begins, and the text behind that marker.
fn marker<'a>(text: &'a str, start: &str) -> Option<(&'a str, &'a str)> {
    text.strip_prefix(start)?.split_once(DASHES)
}

fn trim(text: &str) -> &str {
    text.trim_matches(|letter: char| letter.is_whitespace() || letter == '\u{feff}')
}

const BEGIN: &str = "-----BEGIN ";
const END: &str = "-----END ";
const DASHES: &str = "-----";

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
    fn both_blocks_are_found_however_they_are_joined() {
        let clean = format!("{ONE}\n{TWO}\n");

        for text in [
            format!("{ONE}{TWO}"),
            format!("{ONE} {TWO}"),
            format!("\u{feff}{ONE}\u{feff}{TWO}"),
            format!("\u{feff}{ONE}\n\u{feff}{TWO}"),
            format!("subject=CN = a\n{ONE}Bag Attributes\n{TWO}"),
            format!("{ONE}# the key\n{TWO}"),
            format!("{clean}# {}", ONE.replace('\n', "\n# ")),
            clean.replace('\n', "\r\n    "),
            clean.replace('\n', "\r"),
        ] {
            let file = PemFile::parse(&text).unwrap();
            let found = String::from_utf8(file.to_bytes()).unwrap();
            assert_eq!(found, clean, "{text:?}");
            assert_eq!(file.first_stray_marker(), None, "{text:?}");
        }
    }

    #[test]
    fn block_without_an_end_is_refused_with_its_line() {
        let (without_end, _) = TWO.rsplit_once('\n').unwrap();

        for (text, line) in [
            (format!("{ONE}\n{without_end}"), 4),
            (format!("{without_end}\n{ONE}"), 4),
            (format!("{without_end}{ONE}"), 3),
            (TWO.replace("END PRIVATE", "END PUBLIC"), 4),
        ] {
            assert_eq!(PemFile::parse(&text), Err(line), "{text:?}");
        }
    }

    #[test]
    fn stray_marker_is_noted_and_the_other_blocks_are_found() {
        let (_, without_begin) = TWO.split_once('\n').unwrap();

        for (text, line) in [
            (format!("Copy from -----BEGIN CERTIFICATE-----\n{ONE}"), 1),
            (format!("{ONE}\n{without_begin}"), 6),
            (format!("{ONE}\nkey: {TWO}"), 4),
            (format!("{ONE}\n{}", TWO.replace('\n', " ")), 4),
            (format!("{ONE}\n{}", TWO.replace("", "\0")), 4),
        ] {
            let file = PemFile::parse(&text).unwrap();
            assert_eq!(file.to_bytes(), format!("{ONE}\n").as_bytes(), "{text:?}");
            assert_eq!(file.first_stray_marker(), Some(line), "{text:?}");
        }
    }
}
