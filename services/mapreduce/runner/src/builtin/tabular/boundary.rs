//! Finds the start of a CSV record in the middle of a file.
//!
//! A line starts either a record or inside quotes. The text after it is parsed under both
//! assumptions, until one leads to an error or both reach the same record. The answer is exact for
//! every valid file, so two neighbouring tasks agree on their border without reading what lies
//! before it.

use std::cmp::Ordering;
use std::io::{self, Read, Seek, SeekFrom};

use super::csv::{Dialect, MAX_MULTILINE_BYTES, QuoteError, Records};

const FIRST_READ_BYTES: usize = 64 << 10;
const MAX_READ_BYTES: usize = 128 << 20;

/// The start of a record at `at` or later, or the end of the file. A later `at` never gives an
/// earlier record.
pub(super) fn record_start(
    file: &mut (impl Read + Seek),
    at: u64,
    dialect: impl Into<Dialect>,
) -> io::Result<u64> {
    let dialect = dialect.into();
    let from = file.seek(SeekFrom::Start(at - 1))?;
    let mut text = Vec::new();
    while text.len() < MAX_READ_BYTES {
        let wanted = text.len().max(FIRST_READ_BYTES);
        text.reserve(wanted + 1);
        let is_last = file.by_ref().take(wanted as u64).read_to_end(&mut text)? < wanted;
        let length = text.len();
        if is_last {
            text.push(b'\n');
        }
        // A line break may be escaped unless the byte before it is known not to be a backslash.
        let is_plain = |end: &usize| {
            !dialect.has_backslashes || *end == length || *end > 0 && text[end - 1] != b'\\'
        };
        let first = memchr::memchr_iter(b'\n', &text).find(is_plain);
        if let Some((first, last)) = first.zip(memchr::memrchr(b'\n', &text))
            && let Some(offset) = decide(&text[first + 1..=last], dialect, is_last)
        {
            return Ok(from + (first + 1 + offset).min(length) as u64);
        }
    }
    let what = format!(
        "the quotes after byte {at} do not show where a record starts; pass a --split that is \
         larger than the file"
    );
    Err(io::Error::new(io::ErrorKind::InvalidData, what))
}

/// The offset of a record in these whole lines. `None` if more text is needed.
fn decide(text: &[u8], dialect: Dialect, is_last: bool) -> Option<usize> {
    if memchr::memchr(b'"', text).is_none() {
        return (is_last || text.len() > MAX_MULTILINE_BYTES + 1).then_some(0);
    }
    let refutes = |error| is_last || error != QuoteError::Unclosed;
    let (mut outside, mut inside) = (Records::new(text, dialect), Records::new(text, dialect));
    if let Err(error) = inside.advance_from_quotes() {
        return refutes(error).then_some(0);
    }
    let after_quotes = inside.position();
    loop {
        let (behind, other_answer) = match outside.position().cmp(&inside.position()) {
            Ordering::Equal => return Some(outside.position()),
            Ordering::Less => (&mut outside, after_quotes),
            Ordering::Greater => (&mut inside, 0),
        };
        if let Err(error) = behind.advance() {
            return refutes(error).then_some(other_answer);
        }
    }
}
