//! The guesses of a layout that the parser itself would not refute, and their checks of each record.
//!
//! A check looks at one byte or offset of a record, and takes a slower way only if that is unusual.

use super::csv::{Dialect, Records};
use super::tabs;
use crate::builtin::warnings::{Kind, Warnings};

/// The choices that the start of a CSV file does not settle. Stated options are not checked.
#[derive(Default)]
pub(super) struct Guesses {
    /// Backslashes are taken for plain text, because the start of the file has no `\"`.
    pub(super) has_no_backslashes: bool,
    /// Quotes are taken to enclose fields, although the start of the file also fits plain quotes.
    pub(super) has_quotes: bool,
    /// The first record is taken for a header, because it has this text above numbers.
    pub(super) name: Option<Name>,
}

/// A field of the header. A record that has it too shows that it may be a value, such as `unknown`.
pub(super) struct Name {
    index: usize,
    content: Vec<u8>,
    /// The field's first byte after its quote and padding, and the offset of that byte in the field.
    first: u8,
    offset: usize,
}

impl Name {
    /// The field `index` of a header that ends with LF.
    pub(super) fn of(header: &[u8], dialect: Dialect, index: usize) -> Option<Self> {
        let mut records = Records::new(header, dialect);
        records.advance().ok()?;
        let written = &header[records.field_start(index)..];
        let offset = written.iter().position(|byte| !b"\" ".contains(byte))?;
        let content = records.field(index).0.to_vec();
        Some(Self { index, content, first: written[offset], offset })
    }
}

impl Guesses {
    /// Warns if the current record of `text` allows another reading of the file.
    #[inline(always)]
    pub(super) fn check(&self, text: &[u8], records: &Records<'_>, warnings: &mut Warnings) {
        let may_have_name = self.name.as_ref().is_some_and(|name| {
            name.index < records.width()
                && text.get(records.field_start(name.index) + name.offset) == Some(&name.first)
        });
        if may_have_name
            || self.has_no_backslashes && records.has_inner_quote()
            || self.has_quotes && records.has_quoted_field()
        {
            self.examine(text, records, warnings);
        }
    }

    #[cold]
    fn examine(&self, text: &[u8], records: &Records<'_>, warnings: &mut Warnings) {
        let record = &text[records.field_start(0)..records.position() - 1];
        if self.name.as_ref().is_some_and(|name| {
            name.index < records.width() && records.field(name.index).0 == name.content
        }) {
            warnings.note(Kind::NameAsValue, record);
        }

        // If `\"` is an escape, the plain reading either fails or leaves a quote inside a field.
        if self.has_no_backslashes
            && records.has_inner_quote()
            && memchr::memmem::find(record, b"\\\"").is_some()
        {
            warnings.note(Kind::LateBackslash, record);
        }
        if self.has_quotes && tabs::may_have_plain_quotes(record, records) {
            warnings.note(Kind::UnclearQuotes, record);
        }
    }
}
