//! Reads the start of a CSV file with one separator: its escapes, comments, titles and first record.

use super::TableOptions;
use super::csv::{Dialect, QuoteError, Records};
use super::header::{Role, Row};
use crate::builtin::pattern::to_utf8;

/// Number of records that are searched for the header, and that are compared with it.
pub(super) const SAMPLE_RECORDS: usize = 30;

/// The whole lines at the start of a file.
#[derive(Clone, Copy)]
pub(super) struct Head<'a> {
    pub(super) lines: &'a [u8],
    pub(super) is_whole_file: bool,
}

/// The first records of a file, as one separator splits them.
pub(super) struct Reading {
    pub(super) dialect: Dialect,
    /// The header or the first record, and the records after it. Blank records are left out.
    pub(super) rows: Vec<Row>,
    pub(super) error: Option<QuoteError>,
    /// No column is given by name, so no name shows which record is the header.
    pub(super) is_positional: bool,
    /// The text has `\"`, and is valid both with and without backslash escapes.
    pub(super) has_unclear_escapes: bool,
    /// A line that was left out as a comment may be the header instead.
    pub(super) has_rival_header: bool,
    has_columns: bool,
}

impl Reading {
    /// `may_have_header` allows title rows above the first record.
    pub(super) fn new(
        head: Head<'_>,
        separator: u8,
        may_have_header: bool,
        options: &TableOptions,
    ) -> Self {
        // Comments are cut off as lines, because their quotes need not be balanced.
        let (comments, body) = comments(head.lines);
        let (dialect, has_unclear_escapes) =
            dialect(Head { lines: &head.lines[body..], ..head }, separator, options);
        let (rows, error) = sample(head.lines, body, dialect);
        let width = rows.iter().map(|row| row.names.len()).max().unwrap_or(0);
        let is_position = |column| options.position(column).is_some_and(|index| index < width);
        let is_positional = options.wanted().all(is_position);
        let mut reading = Self {
            dialect,
            rows,
            error,
            is_positional,
            has_unclear_escapes,
            has_rival_header: false,
            has_columns: false,
        };

        if is_positional {
            reading.restore_records(head.lines, &comments, may_have_header, options);
        }
        reading.skip_titles(may_have_header, options);
        if let Some(last) = comments.last().filter(|_| reading.has_columns && !is_positional) {
            reading.compare_with_comment(head.lines, *last, options);
        }
        // The header itself may start with `#`, and further comments may follow it.
        for start in comments.last().into_iter().chain(comments.first()) {
            if !reading.has_columns && !is_positional {
                (reading.rows, reading.error) = sample(head.lines, *start, dialect);
                reading.skip_titles(may_have_header, options);
            }
        }
        if !reading.has_columns {
            // The error then shows the record that most likely is the header.
            (reading.rows, reading.error) = sample(head.lines, body, dialect);
        }
        reading
    }

    /// Chooses the header if the comment at `start` has the wanted names too. A record may have a
    /// value that equals the name of its column.
    fn compare_with_comment(&mut self, lines: &[u8], start: usize, options: &TableOptions) {
        let (rows, error) = sample(lines, start, self.dialect);
        let fits = |row: &Row| row.names.len() == self.width() && row.has_columns(options);
        let text = |row: &Row| row.names.concat().replace(['#', ' '], "");
        // A comment that repeats the header is no rival.
        if !rows.first().is_some_and(|row| fits(row) && text(row) != text(&self.rows[0])) {
            return;
        }
        match Role::of_first(&self.rows, options) {
            Role::Header => {}
            Role::Unclear if options.stated_header().is_none() => self.has_rival_header = true,
            Role::Unclear | Role::Record => (self.rows, self.error) = (rows, error),
        }
    }

    /// Takes back the last comments if they fit the table, as `#,name` and `#ff0000,red` do.
    fn restore_records(
        &mut self,
        lines: &[u8],
        comments: &[usize],
        may_have_header: bool,
        options: &TableOptions,
    ) {
        for start in comments.iter().rev() {
            let (rows, error) = sample(lines, *start, self.dialect);
            let width = |rows: &[Row]| rows.first().map(|row| row.names.len());
            let is_prose = lines[*start..].starts_with(b"# ");
            // NumPy writes its header as `# x,y`.
            let is_header = may_have_header && Role::of_first(&rows, options) == Role::Header;
            let fits = match Role::of_first(&self.rows, options) {
                Role::Header => false,
                Role::Record => !is_prose || is_header || options.stated_header() == Some(true),
                Role::Unclear => !is_prose,
            };
            if !fits || width(&rows) != width(&self.rows) {
                return;
            }
            (self.rows, self.error) = (rows, error);
        }
    }

    /// Drops the rows above the first one that has the wanted columns.
    fn skip_titles(&mut self, may_have_header: bool, options: &TableOptions) {
        let rows = &self.rows;
        // Rows above the header are titles only if they have fewer cells than the header.
        let may_be_first = |number: &usize| {
            *number == 0
                || may_have_header
                    && rows[..*number].iter().all(|row| row.filled() < rows[*number].filled())
        };
        let titles = if self.is_positional && may_have_header { titles(rows, options) } else { 0 };
        let first = (titles..rows.len())
            .filter(may_be_first)
            .find(|number| rows[*number].has_columns(options));
        self.has_columns = first.is_some();
        self.rows.drain(..first.unwrap_or(0));
    }

    /// Number of fields in the first record.
    pub(super) fn width(&self) -> usize {
        self.rows.first().map_or(0, |row| row.names.len())
    }

    /// Whether every value after a separator starts with a space: in the header, or else in all rows.
    pub(super) fn is_padded(&self, has_header: bool) -> bool {
        let is_padded = |row: &Row| {
            row.names.len() > 1 && row.names[1..].iter().all(|name| name.starts_with(' '))
        };
        let rows = if has_header { &self.rows[..1] } else { &self.rows[..] };
        self.dialect.is_padded || rows.iter().all(is_padded)
    }

    /// Whether the first row has at most half the values of most rows, as a title has.
    pub(super) fn starts_sparse(&self) -> bool {
        let fuller = self.rows.iter().filter(|row| row.filled() >= 2 * self.rows[0].filled());
        fuller.count() * 2 > self.rows.len()
    }

    /// The row below the header, if it looks like a header too, as a row of units does.
    pub(super) fn second_header(&self, options: &TableOptions) -> Option<&Row> {
        let second = self.rows.get(1).filter(|row| row.names != self.rows[0].names)?;
        (Role::of_first(&self.rows[1..], options) == Role::Header).then_some(second)
    }

    /// Ranks the separators of a file. Greater is better.
    pub(super) fn fit(&self) -> (bool, bool, usize) {
        (self.has_columns, self.width() > 1, alike(&self.rows))
    }
}

/// Number of rows that have as many fields as the first.
fn alike(rows: &[Row]) -> usize {
    rows.iter().filter(|row| row.names.len() == rows[0].names.len()).count()
}

/// Number of title rows above a table whose columns are not given by name.
fn titles(rows: &[Row], options: &TableOptions) -> usize {
    let is_first = |count: &usize| {
        let (above, table) = rows.split_at(*count);
        above.iter().all(|row| row.filled() < table[0].filled())
            && match Role::of_first(table, options) {
                Role::Header => true,
                // A single column of numbers with decimal commas looks like this.
                Role::Record => false,
                Role::Unclear => {
                    above.iter().all(|row| row.names.len() == 1) && alike(table) * 2 > rows.len()
                }
            }
    };
    (1..rows.len()).find(is_first).unwrap_or(0)
}

/// The offsets of the first lines that start with `#`, and of the text after them. A text without
/// other lines has no comments.
fn comments(lines: &[u8]) -> (Vec<usize>, usize) {
    let (mut starts, mut at) = (Vec::new(), 0);
    for line in lines.split_inclusive(|byte| *byte == b'\n') {
        if line.starts_with(b"#") {
            starts.push(at);
        } else if !line.trim_ascii().is_empty() {
            return (starts, at);
        }
        at += line.len();
    }
    (Vec::new(), 0)
}

/// Chooses backslash escapes if only they make the text valid. Also returns whether both ways do.
fn dialect(head: Head<'_>, separator: u8, options: &TableOptions) -> (Dialect, bool) {
    let is_valid = |dialect: Dialect| {
        let mut records = Records::new(head.lines, dialect);
        while records.position() < head.lines.len() {
            if let Err(error) = records.advance() {
                return error == QuoteError::Unclosed && !head.is_whole_file;
            }
        }
        true
    };
    let has = |bytes: &[u8]| memchr::memmem::find(head.lines, bytes).is_some();

    let first = head.lines.split(|byte| *byte == b'\n').next().unwrap_or_default();
    let padded = Dialect { is_padded: true, ..separator.into() };
    let is_padded = first.windows(2).any(|pair| pair == [separator, b' '])
        && first.windows(2).all(|pair| pair[0] != separator || pair[1] == b' ')
        && has(&[separator, b' ', b'"'])
        && is_valid(padded);
    let [plain, escaped] = [false, true].map(|has_backslashes| Dialect {
        has_backslashes,
        is_padded,
        ..separator.into()
    });
    if let Some(escape) = options.escape {
        return (if escape == b'\\' { escaped } else { plain }, false);
    }
    if !has(b"\\\"") || !is_valid(escaped) {
        return (plain, false);
    }
    if is_valid(plain) { (plain, true) } else { (escaped, false) }
}

/// The first records from the offset `from` on, and the error that ended them early.
pub(super) fn sample(
    lines: &[u8],
    from: usize,
    dialect: Dialect,
) -> (Vec<Row>, Option<QuoteError>) {
    let (mut records, mut rows) = (Records::new(&lines[from..], dialect), Vec::new());
    while from + records.position() < lines.len() && rows.len() < SAMPLE_RECORDS {
        let start = from + records.position();
        if let Err(error) = records.advance() {
            return (rows, Some(error));
        }
        let name = |index| match records.field(index) {
            (content, false) => to_utf8(content),
            (content, true) => {
                let mut plain = Vec::new();
                dialect.push_unescaped(content, &mut plain);
                to_utf8(&plain)
            }
        };
        let names = (0..records.width()).map(name).collect();
        let row = Row { start, end: from + records.position(), names };
        rows.extend((row.filled() > 0).then_some(row));
    }
    (rows, None)
}
