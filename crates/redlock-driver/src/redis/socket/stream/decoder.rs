//! Decodes the bytes that a server sends into values.

use std::io::{self, Read};

use redis::{Parser, RedisResult, Value};

use super::fast_path;

/// Buffers received bytes and decodes them reply by reply.
///
/// The `redis` crate's parser gets the replies that [`fast_path`] does not decode.
pub(super) struct ReplyDecoder {
    bytes: Box<[u8]>,
    begin: usize,
    end: usize,
    /// The parser's state, if a reply has arrived only in part.
    partial: Option<Partial>,
}

/// A reply that has arrived only in part.
#[derive(Default)]
struct Partial {
    parser: Parser,
    progress: ParserProgress,
}

/// How far the parser has read a reply.
#[derive(Default)]
struct ParserProgress {
    /// How much of [`MAX_WORK`] the reply has used up.
    work: usize,
    /// How many bytes of the current piece are left.
    left: usize,
    /// The current piece does not end a line.
    mid_line: bool,
}

impl ReplyDecoder {
    pub(super) fn new() -> Self {
        Self {
            bytes: vec![0; ROOM].into_boxed_slice(),
            begin: 0,
            end: 0,
            partial: None,
        }
    }

    /// The free part of the buffer. It is never empty after [`next`](Self::next) has returned
    /// `None`.
    pub(super) fn room(&mut self) -> &mut [u8] {
        self.bytes.copy_within(self.begin..self.end, 0);
        self.end -= self.begin;
        self.begin = 0;
        &mut self.bytes[self.end..]
    }

    /// Notes that `count` bytes were written to [`room`](Self::room).
    pub(super) fn add(&mut self, count: usize) {
        self.end = self.bytes.len().min(self.end + count);
    }

    /// Returns the next reply, if all of it has arrived.
    pub(super) fn next(&mut self) -> RedisResult<Option<Value>> {
        let rest = self.bytes.get(self.begin..self.end).unwrap_or_default();
        if self.partial.is_none() {
            if let Some((value, behind)) = fast_path::decode(rest) {
                self.begin = self.end - behind.len();
                return Ok(Some(value));
            }

            // After the last reply the buffer is empty. A parser would then get the next reply,
            // which the fast path may be able to decode.
            if rest.is_empty() {
                return Ok(None);
            }
        }

        // The parser continues a reply that it has begun, or begins the next one.
        let Partial {
            mut parser,
            progress,
        } = self.partial.take().unwrap_or_default();
        let mut pieces = Pieces {
            rest,
            room: self.bytes.len(),
            progress,
            needs_more: false,
        };
        let reply = parser.parse_value(&mut pieces);
        self.begin = self.end - pieces.rest.len();

        // The parser's error then means only that the rest of the reply has not arrived.
        if pieces.needs_more {
            let progress = pieces.progress;
            self.partial = Some(Partial { parser, progress });
            return Ok(None);
        }
        reply.map(Some)
    }
}

/// Passes the parser one piece at a time: a line, and the bulk string that it announces. Every
/// reply ends with a piece, so the parser never reads bytes of the next reply, which it would keep.
///
/// Avoids beginning with a single byte: if no reply begins with that byte, the parser skips it and
/// takes the following bytes for the reply.
struct Pieces<'a> {
    rest: &'a [u8],
    /// The size of the buffer that `rest` is a part of.
    room: usize,
    progress: ParserProgress,
    needs_more: bool,
}

impl Pieces<'_> {
    /// Begins the next piece, if its line has arrived.
    fn begin_piece(&mut self) {
        let Some(line) = self.next_line() else {
            return;
        };

        // Only the beginning of a line can announce a string.
        let string_length = if self.progress.mid_line {
            0
        } else {
            announced_length(line).unwrap_or(0)
        };

        self.progress = ParserProgress {
            work: self.progress.work + WORK_FOR_A_PIECE,
            left: line.len().saturating_add(string_length),
            mid_line: !line.ends_with(b"\r\n"),
        };
    }

    /// Returns the bytes up to the next line feed, or most of the buffer if that is full without
    /// one.
    fn next_line(&self) -> Option<&[u8]> {
        // A line must not begin with a piece of a single byte: see `Pieces`.
        let skipped = usize::from(!self.progress.mid_line);
        let line_feed = self
            .rest
            .iter()
            .skip(skipped)
            .position(|&byte| byte == b'\n');

        match line_feed {
            Some(index) => Some(&self.rest[..=skipped + index]),
            // Two bytes stay, so that the end of the line is seen as a whole.
            None if self.rest.len() == self.room => Some(&self.rest[..self.room - 2]),
            None => None,
        }
    }
}

/// Returns the length of the string that follows this line, with its line end. Such a string may
/// have any bytes.
fn announced_length(line: &[u8]) -> Option<usize> {
    let [b'$' | b'=' | b'!', digits @ .., b'\r', b'\n'] = line else {
        return None;
    };
    str::from_utf8(digits)
        .ok()?
        .trim()
        .parse::<usize>()
        .ok()?
        .checked_add(2)
}

impl Read for Pieces<'_> {
    /// Copies what has arrived of the current piece. Fails with `WouldBlock` if that is nothing.
    fn read(&mut self, room: &mut [u8]) -> io::Result<usize> {
        if self.progress.work > MAX_WORK {
            return Err(io::Error::new(
                io::ErrorKind::InvalidData,
                "the reply is too long",
            ));
        }

        if self.progress.left == 0 {
            self.begin_piece();
        }
        let arrived = self.progress.left.min(self.rest.len());
        if arrived == 0 {
            // The parser continues here when more bytes have arrived.
            self.needs_more = true;
            return Err(io::ErrorKind::WouldBlock.into());
        }

        let (bytes, rest) = self.rest.split_at(arrived.min(room.len()));
        room[..bytes.len()].copy_from_slice(bytes);
        self.rest = rest;
        self.progress.left -= bytes.len();
        self.progress.work += bytes.len();
        Ok(bytes.len())
    }
}

/// The most work that one reply may take, in bytes. Replies to leases and queues are far shorter. A
/// longer reply would fill the memory, and hold up all replies behind it.
const MAX_WORK: usize = 4 * 1024 * 1024;

/// What a piece counts besides its bytes: the parser has some work with each.
const WORK_FOR_A_PIECE: usize = 256;

/// The size of the buffer in bytes.
const ROOM: usize = 16 * 1024;

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;
    use proptest::sample::select;

    use super::*;

    /// Decodes `bytes`, which arrive in pieces of this length.
    fn read(bytes: &[u8], piece: usize) -> RedisResult<Vec<Value>> {
        let (mut decoder, mut values) = (ReplyDecoder::new(), Vec::new());
        for mut piece in bytes.chunks(piece) {
            while !piece.is_empty() {
                let room = decoder.room();
                let (now, later) = piece.split_at(piece.len().min(room.len()));
                room[..now.len()].copy_from_slice(now);
                decoder.add(now.len());
                piece = later;
                while let Some(value) = decoder.next()? {
                    values.push(value);
                }
            }
        }
        Ok(values)
    }

    const REPLIES: [&[u8]; 25] = [
        b"+OK\r\n",
        b"$-1\r\n",
        b":1\r\n",
        b":0\r\n",
        b"_\r\n",
        b":17\r\n",
        b":-1\r\n",
        b":9223372036854775807\r\n",
        b"+OKAY\r\n",
        b"+\r\n",
        b"$2\r\n42\r\n",
        b"$9\r\n123456789\r\n",
        b"$10\r\n1234567890\r\n",
        b"$0\r\n\r\n",
        b"$6\r\n:1\r\n\r\n\r\n",
        b"*2\r\n:1\r\n$-1\r\n",
        b"*0\r\n",
        b"*3\r\n:1\r\n:0\r\n:1\r\n",
        b"*12\r\n:1\r\n:0\r\n:1\r\n:1\r\n:0\r\n:1\r\n:1\r\n:0\r\n:1\r\n:1\r\n:0\r\n:1\r\n",
        b"*2\r\n:1\r\n:10\r\n",
        b"*-1\r\n",
        b"-ERR no\r\n",
        b"-NOSCRIPT No matching script\r\n",
        b"#t\r\n",
        b"%1\r\n+a\r\n=6\r\ntxt:42\r\n",
    ];

    #[test]
    fn replies_in_pieces_decode_as_with_the_redis_crate() {
        let expected: Vec<_> = REPLIES
            .iter()
            .map(|reply| redis::parse_redis_value(reply).unwrap())
            .collect();
        for piece in 1..=REPLIES.concat().len() {
            assert_eq!(
                read(&REPLIES.concat(), piece).unwrap(),
                expected,
                "in pieces of {piece}"
            );
        }
    }

    #[test]
    fn reply_may_be_longer_than_the_buffer() {
        let text = vec![b'x'; 5 * ROOM];
        let bytes = [
            format!("${}\r\n", text.len()).as_bytes(),
            &text,
            b"\r\n:1\r\n",
        ]
        .concat();
        for piece in [1_000, ROOM] {
            assert_eq!(
                read(&bytes, piece).unwrap(),
                [Value::BulkString(text.clone()), Value::Int(1)]
            );
        }
    }

    #[test]
    fn no_reply_is_lost_at_the_end_of_the_parsers_buffer() {
        let list = [&b"*5000\r\n"[..], &b":1\r\n".repeat(5_000)].concat();
        assert_eq!(
            read(&list, ROOM).unwrap(),
            [Value::Array(vec![Value::Int(1); 5_000])]
        );
        // For one of these lengths the parser's buffer ends between the last two bytes.
        for length in 8_100..8_300 {
            let text = vec![b'x'; length];
            let bytes = [
                format!("${length}\r\n").as_bytes(),
                &text,
                b"\r\n:1\r\n:2\r\n",
            ]
            .concat();
            let expected = [Value::BulkString(text), Value::Int(1), Value::Int(2)];
            assert_eq!(read(&bytes, ROOM).unwrap(), expected, "{length}");
        }
    }

    /// Up to 64 KiB of any bytes, most of which look like the protocol.
    fn string() -> impl Strategy<Value = Vec<u8>> {
        let protocol = select(&["\n", "\r", "\r\n", "$7\r\n", "*2\r\n", ":1\r\n", "-ERR\r\n"][..]);
        let part = prop_oneof![3 => protocol.prop_map(Vec::from), 1 => vec(any::<u8>(), 1..40)];
        let length = prop_oneof![
            0..12_usize,
            0..1_usize << 16,
            ROOM - 20..ROOM + 20,
            Just(1 << 16)
        ];
        (vec(part, 1..5), length)
            .prop_map(|(parts, length)| parts.concat().into_iter().cycle().take(length).collect())
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 64, failure_persistence: None, ..ProptestConfig::default() })]

        #[test]
        fn any_bytes_in_strings_arrive(strings in vec(string(), 1..4), pieces in 1..300_usize) {
            let encode = |string: &Vec<u8>| [format!("${}\r\n", string.len()).as_bytes(), string, b"\r\n"].concat();
            let encoded = strings.iter().map(encode).collect::<Vec<_>>().concat();
            // In a list, and then each as a reply of its own.
            let bytes = [format!("*{}\r\n", strings.len()).as_bytes(), &encoded, &encoded, b":1\r\n"].concat();
            let values: Vec<_> = strings.into_iter().map(Value::BulkString).collect();
            let expected = [vec![Value::Array(values.clone())], values, vec![Value::Int(1)]].concat();
            prop_assert!(read(&bytes, bytes.len().div_ceil(pieces))? == expected);
        }
    }

    #[test]
    fn newline_within_a_line_announces_no_string() {
        let expected = [Value::SimpleString("a\n$2".into()), Value::Int(1)];
        assert_eq!(read(b"+a\n$2\r\n:1\r\n", ROOM).unwrap(), expected);
    }

    #[test]
    fn endless_reply_is_an_error() {
        // One endless line, one endless string, and an endless number of short lines.
        for (begin, more, most) in [
            ("+", "x", 2 * MAX_WORK),
            ("$999999999\r\n", "\n", 2 * MAX_WORK),
            ("*999999999\r\n", ":1\r\n", MAX_WORK / 32),
        ] {
            let bytes = [begin, &more.repeat(most / more.len())].concat();
            let end = read(bytes.as_bytes(), ROOM).unwrap_err();
            assert!(end.is_io_error(), "{begin}: {end}");
        }
    }

    #[test]
    fn invalid_reply_is_an_error() {
        for invalid in [
            &b"HTTP/1.1 400 Bad Request\r\n\r\n"[..],
            b"\n+OK\r\n",
            b":x\r\n",
            b"$x\r\n",
            b"\r\n\r\n\r\n",
        ] {
            for piece in [1, 3, 100] {
                assert!(
                    read(invalid, piece).is_err(),
                    "{}",
                    String::from_utf8_lossy(invalid)
                );
            }
        }
    }
}
