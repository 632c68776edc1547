//! Splits a PEM file into its blocks. rustls skips a block whose first line it does not recognize,
//! without an error, so it would miss the second of two files that are joined without a newline.

use std::io;
use std::path::Path;

use super::file::{self, SizeLimit};

/// The whole blocks of a file in their order, and the places that belong to none.
#[derive(Debug, Default)]
pub(super) struct PemFile {
    text: String,
    blocks: Vec<Block>,
    first_unfinished_block: Option<usize>,
    first_stray_marker: Option<usize>,
}

/// The lines from a `BEGIN` line to its `END` line.
#[derive(Debug)]
pub(super) struct Block {
    label: String,
    body: String,
    line: usize,
}

impl PemFile {
    pub(super) fn read(path: &Path) -> io::Result<Self> {
        let bytes = file::read(path, MAX_SIZE)?;
        Ok(Self::parse(&String::from_utf8_lossy(&bytes)))
    }

    /// Returns all lines, without the byte order mark of an editor and the indentation of YAML.
    pub(super) fn text(&self) -> &[u8] {
        self.text.as_bytes()
    }

    pub(super) fn blocks(&self) -> &[Block] {
        &self.blocks
    }

    /// Returns the first `BEGIN` line whose block has no end.
    pub(super) const fn first_unfinished_block(&self) -> Option<usize> {
        self.first_unfinished_block
    }

    /// Returns the first line that has a `BEGIN` or an `END` outside of all blocks. It may be an
    /// explanation, which RFC 7468 allows, or a part of a block that cannot be read.
    pub(super) const fn first_stray_marker(&self) -> Option<usize> {
        self.first_stray_marker
    }

    fn parse(text: &str) -> Self {
        let mut file = Self::default();
        // The block that has not ended yet.
        let mut open = None;

        for (number, line) in (1..).zip(text.trim_start_matches(BYTE_ORDER_MARK).lines()) {
            file.text.extend([line.trim(), "\n"]);

            for piece in line.split('\r').flat_map(pieces) {
                open = match open {
                    None => file.add_outside_block(piece, number),
                    Some(block) => file.add_to_block(block, piece, number),
                };
            }
        }

        if let Some(block) = open {
            file.first_unfinished_block.get_or_insert(block.line);
        }
        file
    }

    /// Handles a piece between blocks. Returns the block that it begins, if any.
    fn add_outside_block(&mut self, piece: Piece<'_>, line: usize) -> Option<Block> {
        match piece {
            Piece::Begin(label) => Some(Block::new(label, line)),
            Piece::Text(_) => None,
            Piece::End(_) | Piece::BeginBehindText(_) | Piece::Damaged => {
                self.first_stray_marker.get_or_insert(line);
                None
            }
        }
    }

    /// Handles a piece within `block`. Returns the block that is open afterwards, if any.
    fn add_to_block(&mut self, mut block: Block, piece: Piece<'_>, line: usize) -> Option<Block> {
        match piece {
            Piece::Text(text) => {
                block.body.extend([text, "\n"]);
                Some(block)
            }
            Piece::End(label) if label == block.label => {
                self.blocks.push(block);
                None
            }
            // The next file was appended to one that is cut off. Its blocks are whole.
            Piece::Begin(label) | Piece::BeginBehindText(label) => {
                self.first_unfinished_block.get_or_insert(block.line);
                Some(Block::new(label, line))
            }
            Piece::End(_) | Piece::Damaged => {
                self.first_unfinished_block.get_or_insert(block.line);
                None
            }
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

    /// Returns the number of its `BEGIN` line.
    pub(super) const fn line(&self) -> usize {
        self.line
    }

    /// Returns the block in the form that rustls reads.
    pub(super) fn to_bytes(&self) -> Vec<u8> {
        let Self { label, body, .. } = self;
        format!("{BEGIN}{label}{DASHES}\n{body}{END}{label}{DASHES}\n").into_bytes()
    }

    fn new(label: &str, line: usize) -> Self {
        Self {
            label: label.to_owned(),
            body: String::new(),
            line,
        }
    }
}

/// A line, or a part of one.
#[derive(Clone, Copy)]
enum Piece<'a> {
    Begin(&'a str),
    /// A `BEGIN` marker at the end of a line that has other text.
    BeginBehindText(&'a str),
    End(&'a str),
    Text(&'a str),
    /// Any other `BEGIN` or `END` with text around it, or one in UTF-16.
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

    let (before, from_begin) = rest.split_at(rest.find(BEGIN).unwrap_or_default());
    pieces.push(match marker(from_begin, BEGIN) {
        Some((label, "")) if before.is_empty() => Piece::Begin(label),
        Some((label, "")) => Piece::BeginBehindText(label),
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
    text.trim_matches(|letter: char| letter.is_whitespace() || letter == BYTE_ORDER_MARK)
}

const BEGIN: &str = "-----BEGIN ";
const END: &str = "-----END ";
const DASHES: &str = "-----";
const BYTE_ORDER_MARK: char = '\u{feff}';

const MAX_SIZE: SizeLimit = SizeLimit {
    bytes: 16 * 1_024 * 1_024,
    text: "16 MiB",
};

#[cfg(test)]
mod tests {
    use super::*;

    const ONE: &str = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----";
    const TWO: &str = "-----BEGIN PRIVATE KEY-----\nBBBB\nCCCC\n-----END PRIVATE KEY-----";

    fn blocks(file: &PemFile) -> String {
        String::from_utf8(file.blocks().iter().flat_map(Block::to_bytes).collect()).unwrap()
    }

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
            let file = PemFile::parse(&text);
            assert_eq!(blocks(&file), clean, "{text:?}");
            assert_eq!(file.first_unfinished_block(), None, "{text:?}");
            assert_eq!(file.first_stray_marker(), None, "{text:?}");
        }
    }

    #[test]
    fn block_without_an_end_is_noted_and_the_other_blocks_are_found() {
        let (without_end, _) = TWO.rsplit_once('\n').unwrap();
        let other_end = TWO.replace("END PRIVATE", "END PUBLIC");

        for (text, line) in [
            (format!("{ONE}\n{without_end}"), 4),
            (format!("{without_end}\n{ONE}"), 1),
            (format!("{without_end}{ONE}"), 1),
            (format!("{without_end}\n-----END PRI\n{ONE}"), 1),
            (format!("{other_end}\n{ONE}"), 1),
        ] {
            let file = PemFile::parse(&text);
            assert_eq!(blocks(&file), format!("{ONE}\n"), "{text:?}");
            assert_eq!(file.first_unfinished_block(), Some(line), "{text:?}");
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
            let file = PemFile::parse(&text);
            assert_eq!(blocks(&file), format!("{ONE}\n"), "{text:?}");
            assert_eq!(file.first_stray_marker(), Some(line), "{text:?}");
        }
    }
}
