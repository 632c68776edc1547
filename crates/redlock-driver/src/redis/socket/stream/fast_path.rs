//! Decodes the replies that leases and queues usually get, without the `redis` crate's parser.
//!
//! With that parser for all replies, 64 callers on one node get 12 % fewer leases, and a completed
//! item takes the client a third more processor time. To measure it, let [`decode`] return `None`.

use redis::Value;

/// Decodes the reply at the beginning of `bytes`, and returns it with the bytes behind it.
///
/// Returns `None` if the reply is incomplete, invalid, or of another type. The `redis` crate's
/// parser tells these apart.
#[inline]
pub(super) fn decode(bytes: &[u8]) -> Option<(Value, &[u8])> {
    value(bytes, 0)
}

/// Decodes a value that lies within `depth` arrays.
#[inline]
fn value(bytes: &[u8], depth: usize) -> Option<(Value, &[u8])> {
    match bytes {
        [b'+', b'O', b'K', b'\r', b'\n', rest @ ..] => Some((Value::Okay, rest)),
        [b'$', b'-', b'1', b'\r', b'\n', rest @ ..] => Some((Value::Nil, rest)),
        [b'_', b'\r', b'\n', rest @ ..] => Some((Value::Nil, rest)),
        [b':', b'-', rest @ ..] => digits(rest).map(|(number, rest)| (Value::Int(-number), rest)),
        [b':', rest @ ..] => digits(rest).map(|(number, rest)| (Value::Int(number), rest)),
        [b'$', rest @ ..] => bulk_string(rest),
        [b'*', rest @ ..] if depth < MAX_DEPTH => array(rest, depth),
        _ => None,
    }
}

fn bulk_string(bytes: &[u8]) -> Option<(Value, &[u8])> {
    let (length, rest) = length(bytes)?;
    let (string, rest) = rest.split_at_checked(length)?;
    let rest = rest.strip_prefix(b"\r\n")?;

    Some((Value::BulkString(string.to_vec()), rest))
}

fn array(bytes: &[u8], depth: usize) -> Option<(Value, &[u8])> {
    let (length, mut rest) = length(bytes)?;

    let mut elements = Vec::with_capacity(length);
    for _ in 0..length {
        let (element, behind) = value(rest, depth + 1)?;
        elements.push(element);
        rest = behind;
    }

    Some((Value::Array(elements), rest))
}

/// Reads the length of a string or an array. Returns `None` if fewer bytes than that have arrived,
/// so that a wrong length allocates no memory.
fn length(bytes: &[u8]) -> Option<(usize, &[u8])> {
    let (length, rest) = digits(bytes)?;
    let length = usize::try_from(length).ok()?;

    (length <= rest.len()).then_some((length, rest))
}

/// Reads a number without a sign, and the end of its line.
#[inline]
fn digits(bytes: &[u8]) -> Option<(i64, &[u8])> {
    let mut number: i64 = 0;
    let mut rest = bytes;

    while let [digit @ b'0'..=b'9', behind @ ..] = rest {
        number = number.checked_mul(10)?;
        number = number.checked_add(i64::from(digit - b'0'))?;

        if let Some(next_line) = behind.strip_prefix(b"\r\n") {
            return Some((number, next_line));
        }
        rest = behind;
    }

    None
}

/// How deep arrays are nested at most. The reply to joined claims is an array of arrays.
const MAX_DEPTH: usize = 2;

#[cfg(test)]
mod tests {
    use super::*;

    const JOINED_CLAIMS: &[u8] =
        b"*3\r\n*4\r\n$16\r\n1700000000000000\r\n$2\r\n\r\n\r\n$0\r\n\r\n:1\r\n:29999\r\n:-1\r\n";

    #[test]
    fn reply_is_decoded_only_when_it_is_complete() {
        let expected = redis::parse_redis_value(JOINED_CLAIMS).unwrap();
        let bytes = [JOINED_CLAIMS, b":1"].concat();
        assert_eq!(decode(&bytes), Some((expected, &b":1"[..])));

        for end in 0..JOINED_CLAIMS.len() {
            assert_eq!(decode(&JOINED_CLAIMS[..end]), None, "{end} bytes");
        }
    }

    #[test]
    fn reply_with_any_byte_changed_decodes_as_with_the_redis_crate() {
        for at in 0..JOINED_CLAIMS.len() {
            for byte in 0..=u8::MAX {
                let mut bytes = JOINED_CLAIMS.to_vec();
                bytes[at] = byte;

                if let Some((value, _)) = decode(&bytes) {
                    assert_eq!(Ok(value), redis::parse_redis_value(&bytes));
                }
            }
        }
    }

    #[test]
    fn huge_numbers_and_deep_arrays_are_left_to_the_parser() {
        for reply in [
            ":9223372036854775808\r\n",
            "*9223372036854775807\r\n:1\r\n",
            "$9223372036854775807\r\nx\r\n",
            "*1\r\n*1\r\n*1\r\n:1\r\n",
        ] {
            assert_eq!(decode(reply.as_bytes()), None, "{reply}");
        }
    }
}
