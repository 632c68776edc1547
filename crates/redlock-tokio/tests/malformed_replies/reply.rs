//! Reads the meaning of a reply, independently of the client under test.

/// The bytes of one reply.
#[derive(Clone, Debug)]
pub(crate) struct SentReply {
    pub(crate) bytes: Vec<u8>,
}

impl SentReply {
    /// Whether it is `OK`.
    pub(crate) fn is_ok(&self) -> bool {
        self.starts_with(b"+OK\r\n")
    }

    /// Whether it is `OK` as a status or as a text.
    pub(crate) fn is_grant(&self) -> bool {
        self.is_ok() || self.text() == Some(b"OK")
    }

    /// Whether it is the number 1.
    pub(crate) fn is_one(&self) -> bool {
        self.number() == Some(1)
    }

    /// The fencing token, from an integer or a text.
    pub(crate) fn fenced(&self) -> Option<u64> {
        let number = self
            .number()
            .or_else(|| self.digits())
            .filter(|&number| number > 0)?;
        u64::try_from(number).ok()
    }

    fn starts_with(&self, line: &[u8]) -> bool {
        self.without_attribute().starts_with(line)
    }

    /// The reply without the attribute in front.
    fn without_attribute(&self) -> &[u8] {
        self.bytes.strip_prefix(ATTRIBUTE).unwrap_or(&self.bytes)
    }

    /// The number in `:number`.
    fn number(&self) -> Option<i128> {
        let digits = line(self.without_attribute().strip_prefix(b":")?)?.0;
        digits.parse().ok()
    }

    /// The text behind `$length`, or behind `=length` and a format such as `txt:`.
    fn text(&self) -> Option<&[u8]> {
        let (plain, rest) = match self.without_attribute().split_first()? {
            (b'$', rest) => (true, rest),
            (b'=', rest) => (false, rest),
            _ => return None,
        };
        let (length, rest) = line(rest)?;
        let text = rest.get(..length.parse().ok()?)?;
        if plain {
            Some(text)
        } else {
            text.splitn(2, |byte| *byte == b':').nth(1)
        }
    }

    /// The number in a text.
    fn digits(&self) -> Option<i128> {
        let digits = self.text()?;
        let canonical = digits.iter().all(u8::is_ascii_digit) && !digits.starts_with(b"0");
        std::str::from_utf8(digits)
            .ok()
            .filter(|_| canonical)?
            .parse()
            .ok()
    }
}

/// Splits off the first line. Like the `redis` crate, it ignores blanks around a number.
fn line(bytes: &[u8]) -> Option<(&str, &[u8])> {
    let end = bytes.windows(2).position(|pair| pair == b"\r\n")?;
    Some((
        std::str::from_utf8(&bytes[..end]).ok()?.trim(),
        &bytes[end + 2..],
    ))
}

/// An attribute, which may precede any reply.
pub(crate) const ATTRIBUTE: &[u8] = b"|1\r\n+ttl\r\n:3600\r\n";
