//! Commands in RESP, the protocol of Redis.
//!
//! The `redis` crate's `Cmd` encodes them too. With it, 64 callers get 16 % fewer leases on one
//! node and 5 % fewer on five. To measure that, use it in [`PackedPipeline::push`].

use std::fmt::{self, NumBuffer};

use redis::RedisWrite as _;

/// Writes the line before an array or a string: its type and its length.
#[inline]
fn head(bytes: &mut Vec<u8>, what: u8, number: usize) {
    // Nearly all lengths have one or two digits, and this runs for each word of each command.
    match (number / 10, (number % 10) as u8) {
        (0, ones) => bytes.extend_from_slice(&[what, b'0' + ones, b'\r', b'\n']),
        (tens @ 1..=9, ones) => {
            bytes.extend_from_slice(&[what, b'0' + tens as u8, b'0' + ones, b'\r', b'\n']);
        }
        _ => {
            bytes.push(what);
            bytes.extend_from_slice(number.format_into(&mut NumBuffer::new()).as_bytes());
            bytes.extend_from_slice(END);
        }
    }
}

/// Encoded commands to be written together, in this order.
#[derive(Default)]
pub struct PackedPipeline {
    bytes: Vec<u8>,
    count: usize,
}

impl PackedPipeline {
    /// Makes an empty pipeline with room for this many usual commands.
    pub(crate) fn with_capacity(commands: usize) -> Self {
        Self {
            bytes: Vec::with_capacity(commands * 192),
            count: 0,
        }
    }

    /// Encodes a command of the `redis` crate.
    #[cfg(feature = "aio")]
    pub(crate) fn of(command: &redis::Cmd) -> Self {
        Self {
            bytes: command.get_packed_command(),
            count: 1,
        }
    }

    /// Appends a command that begins with these words. The caller adds `more` of them with
    /// [`word`](Self::word).
    #[inline]
    pub(crate) fn push<const N: usize>(&mut self, words: [&[u8]; N], more: usize) {
        self.count += 1;
        head(&mut self.bytes, b'*', N + more);
        for word in words {
            self.word(word);
        }
    }

    #[inline]
    pub(crate) fn word(&mut self, word: &[u8]) {
        head(&mut self.bytes, b'$', word.len());
        self.bytes.extend_from_slice(word);
        self.bytes.extend_from_slice(END);
    }

    /// The number of commands. Each has one reply.
    #[must_use]
    pub const fn len(&self) -> usize {
        self.count
    }

    /// Whether there are no commands.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// The bytes to write, for a connection that writes them itself.
    #[must_use]
    pub fn as_bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// The same commands for a connection of the `redis` crate.
    #[must_use]
    pub fn to_pipeline(&self) -> redis::Pipeline {
        let mut pipeline = redis::Pipeline::with_capacity(self.count);
        let mut rest = &self.bytes[..];
        while let Some(command) = take_command(&mut rest) {
            pipeline.add_command(command);
        }
        pipeline
    }

    /// Returns the only command, for a connection of the `redis` crate. `None` unless there is
    /// exactly one.
    #[cfg(feature = "aio")]
    pub(crate) fn to_single_command(&self) -> Option<redis::Cmd> {
        match self.count {
            1 => take_command(&mut self.as_bytes()),
            _ => None,
        }
    }
}

impl fmt::Debug for PackedPipeline {
    /// Leaves out the bytes, because they contain tokens.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PackedPipeline")
            .field("len", &self.count)
            .finish_non_exhaustive()
    }
}

/// Decodes the first command of `rest`, and removes its bytes.
fn take_command(rest: &mut &[u8]) -> Option<redis::Cmd> {
    let words = take_head(rest)?;

    // Growing word by word would allocate several times for each command.
    let mut command = redis::Cmd::with_capacity(words, 48 * words);
    for _ in 0..words {
        let length = take_head(rest)?;
        command.write_arg(rest.get(..length)?);
        *rest = rest.get(length + END.len()..)?;
    }

    Some(command)
}

/// Removes a line that [`head`] has written, and returns its number.
fn take_head(rest: &mut &[u8]) -> Option<usize> {
    let (_type, mut line) = rest.split_first()?;

    let mut number = 0;
    while let [digit @ b'0'..=b'9', behind @ ..] = line {
        number = 10 * number + usize::from(digit - b'0');
        line = behind;
    }

    *rest = line.strip_prefix(END)?;
    Some(number)
}

const END: &[u8] = b"\r\n";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_are_encoded_as_by_the_crate() {
        let commands: [&[&[u8]]; 5] = [
            &[b"PING"],
            &[b"SET", b"", b"\r\n$1\r\n", b"PX", b"30000"],
            &[b"GET", &[0xff; 1_000]],
            &[
                b"A", b"2", b"3", b"4", b"5", b"6", b"7", b"8", b"9", b"10", b"11",
            ],
            &[b"ECHO", &[b'*'; 10]],
        ];
        let mut batch = PackedPipeline::default();
        let mut pipeline = redis::Pipeline::new();
        for words in commands {
            batch.push([words[0]], words.len() - 1);
            words[1..].iter().for_each(|word| batch.word(word));
            pipeline.add_command(redis::Cmd::new().arg(words).to_owned());
        }
        assert_eq!(
            (batch.len(), batch.to_pipeline().len()),
            (commands.len(), commands.len())
        );
        assert_eq!(
            batch.to_pipeline().get_packed_pipeline(),
            pipeline.get_packed_pipeline()
        );
        assert_eq!(batch.as_bytes(), pipeline.get_packed_pipeline());
        assert!(PackedPipeline::default().is_empty());
        assert!(PackedPipeline::default().to_pipeline().is_empty());
    }
}
