//! Finds the boundaries and the contents of RESP2 and RESP3 replies. Replies stay encoded, so that
//! the plain port can pass them on unchanged.

use std::io;

/// Maximum length of a line: an error message, or the header of a value.
const MAX_LINE_BYTES: usize = 1 << 20;

/// Finds the end of a reply that arrives in pieces. Each value is examined once.
#[derive(Debug)]
pub(crate) struct Scanner {
    /// Offset of the next value. May lie beyond the bytes received so far.
    position: usize,
    /// Number of values that the reply still lacks, nested ones included.
    missing: usize,
}

impl Default for Scanner {
    fn default() -> Self {
        Self { position: 0, missing: 1 }
    }
}

impl Scanner {
    /// Returns the length of the reply at the start of `bytes`, once it is complete.
    pub(crate) fn scan(&mut self, bytes: &[u8]) -> io::Result<Option<usize>> {
        let malformed = || io::Error::new(io::ErrorKind::InvalidData, "the reply is not RESP");
        while self.missing > 0 {
            let rest = bytes.get(self.position..).unwrap_or_default();
            let Some((line, _)) = split_line(rest) else {
                return if rest.len() > MAX_LINE_BYTES { Err(malformed()) } else { Ok(None) };
            };
            let (kind, text) = line.split_first().ok_or_else(malformed)?;
            let count = || parse::<u32>(text).map(|count| count as usize).ok_or_else(malformed);
            let (body_bytes, values) = match kind {
                b'+' | b'-' | b':' | b'_' | b',' | b'#' | b'(' => (0, 0),
                b'$' | b'*' if text == b"-1" => (0, 0),
                b'$' | b'=' | b'!' => (count()? + 2, 0),
                b'*' | b'~' => (0, count()?),
                b'%' => (0, 2 * count()?),
                _ => return Err(malformed()),
            };
            self.position += line.len() + 2 + body_bytes;
            self.missing = (self.missing - 1).saturating_add(values);
        }
        Ok((self.position <= bytes.len()).then(|| std::mem::take(self).position))
    }
}

/// Splits off the first line, without its terminator.
fn split_line(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let end = bytes.iter().position(|byte| *byte == b'\n')?;
    Some((&bytes[..end.saturating_sub(1)], &bytes[end + 1..]))
}

fn parse<T: std::str::FromStr>(text: &[u8]) -> Option<T> {
    str::from_utf8(text).ok()?.parse().ok()
}

pub fn error(reply: &[u8]) -> Option<&[u8]> {
    split_line(reply)?.0.strip_prefix(b"-")
}

pub fn integer(reply: &[u8]) -> Option<i64> {
    parse(split_line(reply)?.0.strip_prefix(b":")?)
}

/// The contents of a bulk string. `None` for a null and for other types.
pub fn bulk(reply: &[u8]) -> Option<&[u8]> {
    let (line, rest) = split_line(reply)?;
    rest.get(..parse(line.strip_prefix(b"$")?)?)
}

/// The number of elements of an array or set, and their concatenated encodings.
pub fn array(reply: &[u8]) -> Option<(usize, &[u8])> {
    let ([b'*' | b'~', count @ ..], rest) = split_line(reply)? else { return None };
    Some((parse(count)?, rest))
}

/// The encoded elements of an array or set. Other types have none.
pub fn elements(reply: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut rest = array(reply).map_or(&[][..], |(_, rest)| rest);
    std::iter::from_fn(move || take(&mut rest))
}

/// Removes the first of several replies, if it is complete.
pub fn take<'a>(replies: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = Scanner::default().scan(replies).ok()??;
    replies.split_off(..length)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NESTED: &[u8] = b"*4\r\n$4\r\na\r\nb\r\n$-1\r\n%1\r\n+k\r\n*2\r\n:-7\r\n_\r\n-ERR no\r\n";

    #[test]
    fn a_reply_ends_at_its_last_byte_however_it_arrives() {
        let mut scanner = Scanner::default();
        for length in 0..NESTED.len() {
            assert_eq!(scanner.scan(&NESTED[..length]).unwrap(), None, "{length}");
        }
        assert_eq!(scanner.scan(&[NESTED, b"+OK\r\n"].concat()).unwrap(), Some(NESTED.len()));
        assert_eq!(scanner.scan(b"+OK\r\n").unwrap(), Some(5));
    }

    #[test]
    fn elements_are_decoded_by_type() {
        let [text, null, map, failure] = Vec::from_iter(elements(NESTED))[..] else { panic!() };
        assert_eq!((bulk(text), bulk(null)), (Some(&b"a\r\nb"[..]), None));
        assert_eq!((array(map), error(failure)), (None, Some(&b"ERR no"[..])));
        assert_eq!(integer(b":-7\r\n"), Some(-7));
    }

    #[test]
    fn other_protocols_and_endless_lines_are_errors() {
        for bytes in [&b"HTTP/1.1 400\r\n"[..], b"$-2\r\n", b"\n", &vec![b'+'; 2 << 20]] {
            assert!(Scanner::default().scan(bytes).is_err());
        }
    }
}
