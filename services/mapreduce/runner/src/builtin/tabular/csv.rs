//! Splits CSV into records and fields.
//!
//! The grammar is that of RFC 4180, with any separator and with LF or CR LF. As in spreadsheets, a
//! quote in the middle of an unquoted field is an ordinary character. A [`Dialect`] may add
//! backslash escapes and spaces before quotes, or make all quotes ordinary.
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
        f.write_str(
            " (write a quote inside quotes as \"\", or pass --escape '\\' if it is written as \\\"; if \
             quotes are plain characters, pass --format text --header)",
        )
    }
}

/// The way in which a file writes its fields.
#[derive(Clone, Copy)]
pub(super) struct Dialect {
    pub(super) separator: u8,
    /// A backslash escapes a quote, a separator, a line break or a backslash, also outside quotes.
    pub(super) has_backslashes: bool,
    /// Spaces may precede an opening quote.
    pub(super) is_padded: bool,
    /// Quotes may enclose a field. Only a dialect without escapes and padding may turn this off.
    pub(super) has_quotes: bool,
}

impl From<u8> for Dialect {
    fn from(separator: u8) -> Self {
        Self { separator, has_backslashes: false, is_padded: false, has_quotes: true }
    }
}

impl Dialect {
    /// Appends the content of a field that has escapes.
    pub(super) fn push_unescaped(self, mut content: &[u8], out: &mut Vec<u8>) {
        if !self.has_backslashes {
            return push_unquoted(content, out);
        }
        let is_special = |byte: &u8| b"\"\\\r\n".contains(byte) || *byte == self.separator;
        loop {
            // Any other backslash stays, so that a Windows path loses nothing.
            let (byte, rest) = match content {
                [b'\\', byte, rest @ ..] if is_special(byte) => (byte, rest),
                [b'"', byte @ b'"', rest @ ..] | [byte, rest @ ..] => (byte, rest),
                [] => return,
            };
            out.push(*byte);
            content = rest;
        }
    }
}

/// A cursor over the records of a text that ends with LF.
pub(super) struct Records<'a> {
    text: &'a [u8],
    separator: u8,
    has_backslashes: bool,
    is_padded: bool,
    has_quotes: bool,
    /// The offset of the next record.
    position: usize,
    /// The offset of the current block, and a bit for each of its marks that was not yet visited.
    block: usize,
    marks: u64,
    /// The offset of the separator or LF after each field of the current record.
    ends: Vec<usize>,
    start: usize,
    has_escapes: bool,
    /// The offset of the last quote inside an unquoted field.
    inner_quote: Option<usize>,
}

impl<'a> Records<'a> {
    pub(super) fn new(text: &'a [u8], dialect: impl Into<Dialect>) -> Self {
        let Dialect { separator, has_backslashes, is_padded, has_quotes } = dialect.into();
        assert!(text.is_empty() || text.ends_with(b"\n"), "the text consists of whole lines");
        let (marks, ends) = (marks(text, separator), Vec::new());
        Self {
            text,
            separator,
            has_backslashes,
            is_padded,
            has_quotes,
            position: 0,
            block: 0,
            marks,
            ends,
            start: 0,
            has_escapes: false,
            inner_quote: None,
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
        (self.start, self.has_escapes) = (self.position, false);
        if self.has_backslashes || self.is_padded {
            return self.finish_by_byte(Some(self.start));
        }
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
                if at == field && self.has_quotes {
                    self.close_quote()?;
                } else {
                    self.inner_quote = Some(at);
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

    /// Reads a record that does not follow RFC 4180. `field` is the offset of its first
    /// field, or `None` if the text starts inside quotes.
    #[inline(never)]
    fn finish_by_byte(&mut self, mut field: Option<usize>) -> Result<(), QuoteError> {
        let (mut at, mut is_quoted) = (self.start, field.is_none());
        loop {
            let is_escape = self.has_backslashes && self.text.get(at) == Some(&b'\\');
            match (&self.text[at..], is_quoted) {
                ([], _) => return Err(QuoteError::Unclosed),
                ([b'\n', ..], true) if at - self.start > MAX_MULTILINE_BYTES => {
                    return Err(QuoteError::TooLong);
                }
                ([_, b'\n', ..], _) if is_escape && at - self.start > MAX_MULTILINE_BYTES => {
                    return Err(QuoteError::TooLong);
                }
                ([first, next, ..], _) if is_escape || is_quoted && [*first, *next] == *b"\"\"" => {
                    self.has_escapes = true;
                    at += 1;
                }
                ([b'"', next, ..], true) if *next == self.separator => is_quoted = false,
                ([b'"', b'\n', ..] | [b'"', b'\r', b'\n', ..], true) => is_quoted = false,
                ([b'"', ..], true) => return Err(QuoteError::TextAfterQuote),
                ([b'"', ..], false) if field == Some(at) => is_quoted = true,
                ([b'"', ..], false) => self.inner_quote = Some(at),
                ([b'\n', ..], false) => {
                    self.ends.push(at);
                    self.position = at + 1;
                    return Ok(());
                }
                ([byte, ..], false) if *byte == self.separator => {
                    self.ends.push(at);
                    field = Some(at + 1);
                }
                ([b' ', ..], false) if self.is_padded && field == Some(at) => field = Some(at + 1),
                _ => {}
            }
            at += 1;
        }
    }

    /// Moves past the first record, on the assumption that the text starts inside quotes.
    pub(super) fn advance_from_quotes(&mut self) -> Result<(), QuoteError> {
        if self.has_backslashes || self.is_padded {
            return self.finish_by_byte(None);
        }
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
                    self.has_escapes = true;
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

    /// Whether the current record has a quote inside an unquoted field.
    #[inline(always)]
    pub(super) fn has_inner_quote(&self) -> bool {
        self.inner_quote.is_some_and(|at| at >= self.start)
    }

    /// The offset of a field, before its quote or padding.
    #[inline(always)]
    fn field_start(&self, index: usize) -> usize {
        if index == 0 { self.start } else { self.ends[index - 1] + 1 }
    }

    /// The content of a field, and whether it may have escapes.
    #[inline(always)]
    pub(super) fn field(&self, index: usize) -> (&'a [u8], bool) {
        let mut field = &self.text[self.field_start(index)..self.ends[index]];
        if index + 1 == self.ends.len() {
            field = field.strip_suffix(b"\r").unwrap_or(field);
        }
        if self.is_padded {
            field = &field[field.iter().take_while(|byte| **byte == b' ').count()..];
        }
        match field {
            [b'"', inner @ .., b'"'] if self.has_quotes => (inner, self.has_escapes),
            _ => (field, self.has_backslashes && self.has_escapes),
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
