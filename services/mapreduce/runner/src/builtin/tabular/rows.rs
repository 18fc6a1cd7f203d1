//! A cursor over the rows of a table in any format. It extracts the wanted columns of each row.

use super::csv::{QuoteError, Records};
use super::json;
use super::layout::{CsvLayout, Layout, Syntax, TextLayout};
use crate::builtin::doubts::{Doubt, Doubts};
use crate::builtin::items::field;
use crate::functions::without_cr;
use crate::input::BYTE_ORDER_MARK;

pub(super) enum BadRow {
    /// The next row can still be read.
    Content(String),
    /// The end of the row is unknown.
    Quotes(QuoteError),
}

pub(super) struct Rows<'a> {
    text: &'a [u8],
    layout: &'a Layout,
    records: Records<'a>,
    /// The offsets of the current row and of the next.
    start: usize,
    end: usize,
    /// The wanted columns of the current row, as they are in the text.
    cells: Vec<&'a [u8]>,
    /// The content of each cell that has escapes. Empty for other cells.
    decoded: Vec<Vec<u8>>,
}

impl<'a> Rows<'a> {
    /// The rows of a text that ends with LF.
    pub(super) fn new(text: &'a [u8], layout: &'a Layout) -> Self {
        let (columns, dialect) = match &layout.syntax {
            Syntax::Csv(csv) => (csv.indexes.len(), csv.dialect),
            Syntax::Json { paths } => (paths.len(), b','.into()),
            Syntax::Text(text) => (text.indexes.len(), b','.into()),
        };
        let (cells, decoded) = (vec![&text[..0]; columns], vec![Vec::new(); columns]);
        Self {
            text,
            layout,
            records: Records::new(text, dialect),
            start: 0,
            end: 0,
            cells,
            decoded,
        }
    }

    pub(super) fn start(&self) -> usize {
        self.start
    }

    /// The current row without its LF.
    pub(super) fn text(&self) -> &'a [u8] {
        &self.text[self.start..self.end - 1]
    }

    /// The content of a wanted column. Null and absent values are empty.
    #[inline]
    pub(super) fn cell(&self, column: usize) -> &[u8] {
        if self.decoded[column].is_empty() { self.cells[column] } else { &self.decoded[column] }
    }

    /// Notes a value of CSV among the first `columns` that has a space at either end. Between
    /// tabs, as in the output of a job, spaces are data.
    #[inline]
    pub(super) fn check_padding(&self, columns: usize, doubts: &mut Doubts) {
        let is_padded = |cell: &&[u8]| matches!(cell, [b' ', ..] | [.., b' ']);
        if self.cells[..columns].iter().any(is_padded)
            && matches!(self.layout.syntax, Syntax::Csv(ref csv) if csv.dialect.separator != b'\t')
        {
            doubts.note(Doubt::Padding, self.text());
        }
    }

    /// Whether fields are separated by semicolons, as in countries that write a decimal comma.
    pub(super) fn has_semicolons(&self) -> bool {
        matches!(&self.layout.syntax, Syntax::Csv(csv) if csv.dialect.separator == b';')
    }

    /// Moves to the next row that is not blank. Returns false at the end.
    #[inline(always)]
    pub(super) fn advance(&mut self, doubts: &mut Doubts) -> Result<bool, BadRow> {
        while self.end < self.text.len() {
            self.start = self.end;
            let is_row = match &self.layout.syntax {
                Syntax::Csv(layout) => self.read_csv(layout, doubts)?,
                Syntax::Json { paths } => self.read_json(paths)?,
                Syntax::Text(layout) => self.read_text(layout, doubts)?,
            };
            if is_row {
                return Ok(true);
            }
        }
        Ok(false)
    }

    #[inline(always)]
    fn read_csv(&mut self, layout: &CsvLayout, doubts: &mut Doubts) -> Result<bool, BadRow> {
        self.records.advance().map_err(BadRow::Quotes)?;
        self.end = self.records.position();
        // The first byte rules out nearly all blank rows and repeated headers.
        let first = self.text[self.start];
        let may_be_blank = first <= b'"' || first == layout.dialect.separator;
        if may_be_blank
            && self.records.field(0).0.trim_ascii().is_empty()
            && self.records.filled_from(1) == 0
        {
            return Ok(false);
        }
        if (self.layout.header.first() == Some(&first) || first == BYTE_ORDER_MARK[0])
            && layout.width > 1
            && self.is_header()
        {
            return Ok(false);
        }
        // Only a job's output has no quotes. In a count of words, `Total` is one of them.
        if matches!(first, b'T' | b'"')
            && matches!(self.records.field(0).0, b"Total" | b"TOTAL")
            && layout.dialect.has_quotes
            && !doubts.accepts(Doubt::TotalRow)
        {
            return Err(BadRow::Content(Doubt::TotalRow.to_string()));
        }
        // A job that reads no column needs only the ends of the records.
        if self.records.width() != layout.width && !layout.indexes.is_empty() {
            self.check_width(layout, doubts)?;
        }
        if layout.checks_quotes && self.records.has_inner_quote() {
            self.check_quotes(layout, doubts);
        }
        for ((index, cell), decoded) in
            layout.indexes.iter().zip(&mut self.cells).zip(&mut self.decoded)
        {
            let (content, has_escapes) = self.records.field(*index);
            *cell = if layout.dialect.is_padded { content.trim_ascii() } else { content };
            decoded.clear();
            if has_escapes {
                layout.dialect.push_unescaped(cell, decoded);
            }
        }
        Ok(true)
    }

    /// Whether the row repeats the header, as in files that were concatenated.
    fn is_header(&self) -> bool {
        let text = without_cr(self.text());
        text.strip_prefix(BYTE_ORDER_MARK).unwrap_or(text) == without_cr(&self.layout.header)
    }

    /// Notes a quote that was read as a plain character, and may have another meaning.
    #[cold]
    fn check_quotes(&self, layout: &CsvLayout, doubts: &mut Doubts) {
        // Quotes that close within an unwanted field give the same result in both readings.
        let is_in_doubt = |index: usize| {
            let field = self.records.field(index).0;
            field.starts_with(b"\"")
                && (layout.indexes.contains(&index)
                    || memchr::memchr_iter(b'"', field).count() % 2 == 1)
        };
        if layout.dialect.has_quotes {
            if memchr::memmem::find(self.text(), b"\\\"").is_some() {
                doubts.note(Doubt::Backslash, self.text());
            }
        } else if (0..self.records.width()).any(is_in_doubt) {
            doubts.note(Doubt::PlainQuotes, self.text());
        }
    }

    /// Accepts extra fields that are empty, and on request missing fields that are not wanted.
    #[cold]
    fn check_width(&self, layout: &CsvLayout, doubts: &Doubts) -> Result<(), BadRow> {
        let width = self.records.width();
        if self.records.filled_from(layout.width) > 0
            || layout.indexes.iter().any(|index| *index >= width)
        {
            return Err(BadRow::Content(format!(
                "expected {} fields separated by {:?}, found {width} (check --format, --separator \
                 and --skip-lines)",
                layout.width,
                char::from(layout.dialect.separator)
            )));
        }
        if width < layout.width && !doubts.accepts(Doubt::ShortRecord) {
            return Err(BadRow::Content(Doubt::ShortRecord.to_string()));
        }
        Ok(())
    }

    #[inline(never)]
    fn read_json(&mut self, paths: &[Vec<u8>]) -> Result<bool, BadRow> {
        match json::parse_line(&self.text[self.start..], paths, &mut self.cells) {
            Ok(end) => self.end = self.start + end + 1,
            Err(_) if !self.read_line() => return Ok(false),
            Err(at) => {
                return Err(BadRow::Content(format!(
                    "invalid JSON at byte {} of the line (each line must hold one whole object)",
                    at + 1
                )));
            }
        }
        for (cell, decoded) in self.cells.iter_mut().zip(&mut self.decoded) {
            decoded.clear();
            match *cell {
                b"null" => *cell = &[],
                [b'"', content @ .., b'"'] if content.contains(&b'\\') => {
                    json::push_unescaped(content, decoded);
                }
                [b'"', content @ .., b'"'] => *cell = content,
                _ => {}
            }
        }
        Ok(true)
    }

    fn read_text(&mut self, layout: &TextLayout, doubts: &mut Doubts) -> Result<bool, BadRow> {
        if !self.read_line() {
            return Ok(false);
        }
        let line = without_cr(self.text());
        for (index, cell) in layout.indexes.iter().zip(&mut self.cells) {
            *cell = field(line, *index, layout.separator).ok_or_else(|| {
                BadRow::Content(format!(
                    "there is no field {} (for CSV, pass --csv and --column)",
                    index + 1
                ))
            })?;
            match layout.separator {
                None => doubts.check_tabs(line, *index, cell),
                // Many files with tabs use quotes as plain characters, and the user has said so.
                Some(b'\t') => {}
                Some(separator) => doubts.check_quotes(line, *index, separator),
            }
        }
        Ok(true)
    }

    /// Ends the current row at the next LF. Returns false if the row is blank.
    fn read_line(&mut self) -> bool {
        let rest = &self.text[self.start..];
        self.end = self.start + memchr::memchr(b'\n', rest).map_or(rest.len(), |end| end + 1);
        !self.text().trim_ascii().is_empty()
    }
}
