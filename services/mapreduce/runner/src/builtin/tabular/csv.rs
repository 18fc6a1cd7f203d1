//! Splits CSV into records and fields.
//!
//! The grammar is that of RFC 4180, with any separator and with LF or CR LF. As in spreadsheets, a
//! quote in the middle of an unquoted field is an ordinary character.
//!
//! The text is compared 64 bytes at a time, and only separators, quotes and line ends are visited.

use std::fmt;

use wide::u8x16;

/// A quoted line break must be within this many bytes of its record's start. The limit lets a task
/// find its first record without reading the file from the start.
pub(super) const MAX_MULTILINE_BYTES: usize = 2_000_000;
const BLOCK_BYTES: usize = 64;

/// A record whose end cannot be found.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum QuoteError {
    /// The text ends inside quotes. More text may complete the record.
    Unclosed,
    TextAfterQuote,
    TooLong,
}

impl fmt::Display for QuoteError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Unclosed => "a quote is not closed",
            Self::TextAfterQuote => "text follows a closing quote, or a quote is not closed",
            Self::TooLong => "a quote is not closed within 2 MB",
        })?;
        f.write_str(" (write a quote inside quotes as \"\"; if quotes are plain characters, pass --format text --header)")
    }
}

/// A cursor over the records of a text that ends with LF.
pub(super) struct Records<'a> {
    text: &'a [u8],
    separator: u8,
    /// The offset of the next record.
    position: usize,
    /// The offset of the current block, and a bit for each of its marks that was not yet visited.
    block: usize,
    marks: u64,
    /// The offset of the separator or LF after each field of the current record.
    ends: Vec<usize>,
    start: usize,
    has_doubled_quotes: bool,
}

impl<'a> Records<'a> {
    pub(super) fn new(text: &'a [u8], separator: u8) -> Self {
        assert!(text.is_empty() || text.ends_with(b"\n"), "the text consists of whole lines");
        let (marks, ends) = (marks(text, separator), Vec::new());
        Self {
            text,
            separator,
            position: 0,
            block: 0,
            marks,
            ends,
            start: 0,
            has_doubled_quotes: false,
        }
    }

    /// The offset of the next record.
    pub(super) fn position(&self) -> usize {
        self.position
    }

    /// Moves to the next record. The caller checks that text is left.
    #[inline(always)]
    pub(super) fn advance(&mut self) -> Result<(), QuoteError> {
        self.ends.clear();
        (self.start, self.has_doubled_quotes) = (self.position, false);
        let mut at = self.position;
        while let Some(block) = self.text[at..].first_chunk() {
            let stops = positions(block, [b'"', b'\n']);
            let mut separators =
                positions(block, [self.separator]) & stops.wrapping_sub(1) & !stops;
            self.ends.extend((0..separators.count_ones()).map(|_| {
                let end = at + separators.trailing_zeros() as usize;
                separators &= separators - 1;
                end
            }));
            at += stops.trailing_zeros() as usize;
            match block.get(stops.trailing_zeros() as usize) {
                None => {}
                Some(b'"') => break,
                Some(_) => {
                    self.ends.push(at);
                    self.position = at + 1;
                    return Ok(());
                }
            }
        }
        (self.block, self.marks) = (at, marks(&self.text[at..], self.separator));
        self.finish_record()
    }

    /// Visits the marks up to the end of the record. Only records with quotes need this slower way.
    #[inline(never)]
    fn finish_record(&mut self) -> Result<(), QuoteError> {
        let mut field = self.ends.last().map_or(self.start, |end| end + 1);
        loop {
            let at = self.next_mark()?;
            let byte = self.text[at];
            if byte == b'"' {
                if at == field {
                    self.close_quote()?;
                }
                continue;
            }
            self.ends.push(at);
            field = at + 1;
            if byte == b'\n' {
                self.position = field;
                return Ok(());
            }
        }
    }

    /// Moves past the first record, on the assumption that the text starts inside quotes.
    pub(super) fn advance_from_quotes(&mut self) -> Result<(), QuoteError> {
        self.close_quote()?;
        self.finish_record()
    }

    /// Moves past the quote that closes the current field.
    #[inline]
    fn close_quote(&mut self) -> Result<(), QuoteError> {
        loop {
            let at = self.next_mark()?;
            match self.text[at..] {
                [b'"', b'"', ..] => {
                    self.has_doubled_quotes = true;
                    self.next_mark()?;
                }
                [b'"', next, ..] if next == self.separator => return Ok(()),
                [b'"', b'\n', ..] | [b'"', b'\r', b'\n', ..] => return Ok(()),
                [b'"', ..] => return Err(QuoteError::TextAfterQuote),
                [b'\n', ..] if at - self.start > MAX_MULTILINE_BYTES => {
                    return Err(QuoteError::TooLong);
                }
                _ => {}
            }
        }
    }

    /// The offset of the next separator, quote or LF.
    #[inline]
    fn next_mark(&mut self) -> Result<usize, QuoteError> {
        while self.marks == 0 {
            self.block += BLOCK_BYTES;
            let rest = self.text.get(self.block..).ok_or(QuoteError::Unclosed)?;
            self.marks = marks(rest, self.separator);
        }
        let at = self.block + self.marks.trailing_zeros() as usize;
        self.marks &= self.marks - 1;
        Ok(at)
    }

    /// Number of fields in the current record.
    pub(super) fn width(&self) -> usize {
        self.ends.len()
    }

    /// The content of a field, and whether it may have doubled quotes.
    #[inline(always)]
    pub(super) fn field(&self, index: usize) -> (&'a [u8], bool) {
        let start = if index == 0 { self.start } else { self.ends[index - 1] + 1 };
        let mut field = &self.text[start..self.ends[index]];
        if index + 1 == self.ends.len() {
            field = field.strip_suffix(b"\r").unwrap_or(field);
        }
        match field {
            [b'"', inner @ .., b'"'] => (inner, self.has_doubled_quotes),
            _ => (field, false),
        }
    }

    /// Number of fields that have more than white space, from `first` on.
    pub(super) fn filled_from(&self, first: usize) -> usize {
        (first..self.width()).filter(|index| !self.field(*index).0.trim_ascii().is_empty()).count()
    }
}

/// Appends the content of a quoted field, with one quote for each pair.
pub(super) fn push_unquoted(mut content: &[u8], out: &mut Vec<u8>) {
    while let Some(quote) = memchr::memchr(b'"', content) {
        out.extend_from_slice(&content[..=quote]);
        content = &content[quote + 2..];
    }
    out.extend_from_slice(content);
}

/// A bit for each separator, quote and LF in the first block of `text`.
#[inline]
fn marks(text: &[u8], separator: u8) -> u64 {
    let Some(block) = text.first_chunk() else {
        let is_mark = |byte: u8| byte == separator || byte == b'"' || byte == b'\n';
        return text.iter().rev().fold(0, |bits, byte| bits << 1 | u64::from(is_mark(*byte)));
    };
    positions(block, [separator, b'"', b'\n'])
}

/// A bit for each byte of the block that is one of `bytes`.
#[inline(always)]
fn positions<const N: usize>(block: &[u8; BLOCK_BYTES], bytes: [u8; N]) -> u64 {
    let mut bits = 0;
    for (number, lane) in block.as_chunks::<16>().0.iter().enumerate() {
        let mut found = u8x16::splat(0);
        for byte in bytes {
            found |= u8x16::new(*lane).cmp_eq(u8x16::splat(byte));
        }
        bits |= u64::from(found.move_mask() as u16) << (16 * number);
    }
    bits
}
