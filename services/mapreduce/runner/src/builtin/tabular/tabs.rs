//! Decides what quotes mean in a file that seems to be separated by tabs.
//!
//! Jobs over tables quote a key that has a tab or a line break, or starts with a quote. Jobs over
//! words and lines print their keys unchanged, so the word `"Hello` opens no field.

use super::csv::{Dialect, QuoteError, Records};
use super::reading::Head;
use crate::functions::lines;

/// The meaning of quotes, as far as the start of a file shows it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Quotes {
    /// Quotes enclose fields. Otherwise the lines would have different numbers of fields.
    Enclosing,
    /// Quotes are plain characters. Otherwise the text would be invalid.
    Plain,
    /// Both readings are valid, and only the plain one has a record on each line.
    ProbablyPlain,
    /// Both readings are valid, and a field is quoted without need.
    ProbablyEnclosing,
    /// No record speaks for plain quotes yet.
    Open,
}

impl Quotes {
    pub(super) fn of(head: Head<'_>) -> Self {
        if memchr::memchr(b'"', head.lines).is_none() {
            return Self::Open;
        }
        let mut widths = widths(head.lines);
        let first = widths.next();
        if !widths.all(|width| Some(width) == first) {
            return Self::Enclosing;
        }

        let (mut records, mut quotes) = (Records::new(head.lines, b'\t'), Self::Open);
        while records.position() < head.lines.len() {
            let start = records.position();
            match records.advance() {
                Ok(()) => {}
                Err(QuoteError::Unclosed) if !head.is_whole_file => return Self::ProbablyPlain,
                Err(_) => return Self::Plain,
            }
            let record = &head.lines[start..records.position() - 1];
            if records.has_quoted_field() && record.contains(&b'\n') {
                quotes = Self::ProbablyPlain;
            } else if quotes == Self::Open && may_have_plain_quotes(record, &records) {
                quotes = Self::ProbablyEnclosing;
            }
        }
        quotes
    }

    pub(super) fn dialect(self) -> Dialect {
        Dialect { has_quotes: !matches!(self, Self::Plain | Self::ProbablyPlain), ..b'\t'.into() }
    }
}

/// Whether the current record has quoted fields, and its text also fits plain quotes.
pub(super) fn may_have_plain_quotes(record: &[u8], records: &Records<'_>) -> bool {
    // Jobs over tables write `"""a"` and quote a CR. A word of that form is unlikely.
    let needs_quotes = |index| {
        let content = records.field(index).0;
        content.starts_with(b"\"") || content.contains(&b'\r')
    };
    records.has_quoted_field()
        && widths(record).all(|width| width == records.width())
        && (record.contains(&b'\n') || !(0..records.width()).any(needs_quotes))
}

/// The number of fields in each line that is not blank, if quotes are plain characters.
fn widths(text: &[u8]) -> impl Iterator<Item = usize> {
    let filled = lines(text).filter(|line| !line.trim_ascii().is_empty());
    filled.map(|line| memchr::memchr_iter(b'\t', line).count() + 1)
}
