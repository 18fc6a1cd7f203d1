//! Cuts a stream into records as Hadoop's readers do.

use std::io::{self, Read};
use std::ops::Range;

use memchr::memmem;
use serde::{Deserialize, Serialize};

const CHUNK_BYTES: usize = 256 << 10;
const MAX_RECORD_BYTES: usize = 64 << 20;

/// The borders of records.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum Framing {
    /// Records end with LF, CR, or CR LF.
    Lines,
    /// Records end with this text.
    Delimited(String),
    /// Records reach from the first text to the second, and include both. Other bytes are skipped.
    Between(String, String),
}

impl Framing {
    /// The first complete record of `text`, and the number of bytes that are used up.
    fn find(&self, text: &[u8], is_last: bool) -> (Option<Range<usize>>, usize) {
        let end = match self {
            Self::Lines => memchr::memchr2(b'\n', b'\r', text).and_then(|end| match text[end..] {
                // An LF may follow in the next chunk.
                [b'\r'] if !is_last => None,
                [b'\r', b'\n', ..] => Some((end, 2)),
                _ => Some((end, 1)),
            }),
            Self::Delimited(mark) => {
                memmem::find(text, mark.as_bytes()).map(|end| (end, mark.len()))
            }
            Self::Between(first, last) => {
                let Some(start) = memmem::find(text, first.as_bytes()) else {
                    return (None, text.len().saturating_sub(first.len()));
                };
                let inner = start + first.len();
                let end = memmem::find(&text[inner..], last.as_bytes());
                let end = end.map(|end| inner + end + last.len());
                return (end.map(|end| start..end), end.unwrap_or(start));
            }
        };
        match end {
            Some((end, mark_bytes)) => (Some(0..end), end + mark_bytes),
            None if is_last && !text.is_empty() => (Some(0..text.len()), text.len()),
            None => (None, 0),
        }
    }
}

pub(crate) struct Records<'a, R> {
    source: R,
    framing: &'a Framing,
    buffer: Vec<u8>,
    /// The position of the first unused byte in `buffer`.
    start: usize,
    /// The position of that byte in the source.
    offset: u64,
    has_ended: bool,
}

impl<'a, R: Read> Records<'a, R> {
    pub(crate) fn new(source: R, framing: &'a Framing) -> Self {
        Self { source, framing, buffer: Vec::new(), start: 0, offset: 0, has_ended: false }
    }

    /// The next record, after its offset in the source.
    pub(crate) fn next(&mut self) -> io::Result<Option<(u64, &[u8])>> {
        loop {
            let (start, offset) = (self.start, self.offset);
            let (record, used) = self.framing.find(&self.buffer[start..], self.has_ended);
            (self.start, self.offset) = (start + used, offset + used as u64);
            match record {
                Some(record) => return Ok(Some((offset, &self.buffer[start..][record]))),
                None if self.has_ended => return Ok(None),
                None => self.fill()?,
            }
        }
    }

    fn fill(&mut self) -> io::Result<()> {
        self.buffer.drain(..std::mem::take(&mut self.start));
        if self.buffer.len() >= MAX_RECORD_BYTES {
            let what = format!("a record of more than {} MiB", MAX_RECORD_BYTES >> 20);
            return Err(io::Error::new(io::ErrorKind::InvalidData, what));
        }
        // The buffer doubles for a long record, so that searching it again costs linear time.
        let wanted = self.buffer.len().max(CHUNK_BYTES);
        self.buffer.reserve(wanted);
        let read = self.source.by_ref().take(wanted as u64).read_to_end(&mut self.buffer)?;
        self.has_ended = read < wanted;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_border_of_chunks_may_fall_anywhere_in_a_record_or_its_marks() {
        let cases = [
            (Framing::Lines, "\r\n<a>b</a>\r", true),
            (Framing::Delimited("--".into()), "--<a>b</a>--", true),
            (Framing::Between("<a>".into(), "</a>".into()), "<a>b</a><a>", false),
        ];
        for (framing, tail, filler_is_record) in cases {
            for filler_bytes in CHUNK_BYTES - tail.len()..=CHUNK_BYTES {
                let text = "x".repeat(filler_bytes) + tail;
                let mut records = Records::new(text.as_bytes(), &framing);
                if filler_is_record {
                    assert_eq!(records.next().unwrap().unwrap().1.len(), filler_bytes);
                }
                assert_eq!(records.next().unwrap().unwrap().1, b"<a>b</a>", "{framing:?}");
                assert_eq!(records.next().unwrap(), None);
            }
        }
    }
}
