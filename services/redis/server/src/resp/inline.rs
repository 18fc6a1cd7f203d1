//! Splits an inline command into words, with the quoting rules of Redis.

use std::ops::Range;

use super::ProtocolError;

/// Appends the positions of the words of `line`. A word without its quotes and escapes is never
/// longer than before, so it is rewritten in place.
pub(super) fn split(line: &mut [u8], spans: &mut Vec<Range<u32>>) -> Result<(), ProtocolError> {
    let mut read = 0;
    loop {
        read += line[read..].iter().take_while(|byte| byte.is_ascii_whitespace()).count();
        if read == line.len() {
            return Ok(());
        }
        let (start, mut written, mut quote) = (read, read, None);
        loop {
            let (byte, used) = match (quote, &line[read..]) {
                (None, []) => break,
                (None, [byte, ..]) if byte.is_ascii_whitespace() => break,
                (None, [byte @ (b'"' | b'\''), ..]) => {
                    quote = Some(*byte);
                    read += 1;
                    continue;
                }
                (Some(_), []) => return Err(ProtocolError::UnbalancedQuotes),
                (Some(open), [byte, rest @ ..]) if *byte == open => {
                    if rest.first().is_some_and(|next| !next.is_ascii_whitespace()) {
                        return Err(ProtocolError::UnbalancedQuotes);
                    }
                    read += 1;
                    break;
                }
                (Some(b'"'), [b'\\', first, rest @ ..]) => unescape(*first, rest),
                (Some(b'\''), [b'\\', b'\'', ..]) => (b'\'', 2),
                (_, [byte, ..]) => (*byte, 1),
            };
            line[written] = byte;
            written += 1;
            read += used;
        }
        spans.push(start as u32..written as u32);
    }
}

/// The byte that a backslash followed by `first` and `rest` stands for, and the escape's length.
fn unescape(first: u8, rest: &[u8]) -> (u8, usize) {
    let digit = |index: usize| char::from(*rest.get(index)?).to_digit(16);
    match (first, digit(0), digit(1)) {
        (b'x', Some(high), Some(low)) => ((high * 16 + low) as u8, 4),
        (b'n', ..) => (b'\n', 2),
        (b'r', ..) => (b'\r', 2),
        (b't', ..) => (b'\t', 2),
        (b'b', ..) => (8, 2),
        (b'a', ..) => (7, 2),
        (other, ..) => (other, 2),
    }
}
