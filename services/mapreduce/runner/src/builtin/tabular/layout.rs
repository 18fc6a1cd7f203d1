//! Finds a table's format, separator, header and columns from the first lines of its file.
//!
//! Where the text allows a second reading, the layout has a doubt, which becomes a warning.
//! [`Rows`](super::rows::Rows) checks the other guesses on every record.

use std::io::{self, Read};
use std::sync::atomic::AtomicU64;

use synod_error::{ErrorMessage, bail, message};

use super::csv::Dialect;
use super::guess::{Guesses, Name};
use super::header::{Role, Row};
use super::reading::{Head, Reading, SAMPLE_RECORDS, sample};
use super::tabs::Quotes;
use super::{TableFormat, TableOptions};
use crate::builtin::items::field;
use crate::builtin::pattern::to_utf8;
use crate::builtin::warnings::Kind;
use crate::functions::{lines, without_cr};
use crate::input::{InputFile, Mode, Piece, Reader};

/// The header must end within this many bytes.
const HEAD_BYTES: u64 = 256 << 10;
/// The separators that are recognized. The last of those that fit equally well is taken, because
/// commas also occur in numbers.
const SEPARATORS: [u8; 4] = [b',', b'|', b';', b'\t'];

/// The structure of one file.
pub(super) struct Layout {
    pub(super) syntax: Syntax,
    /// Length of the text before the first record, without the byte order mark.
    pub(super) body_start: usize,
    /// The header without its LF. Empty if there is none.
    pub(super) header: Vec<u8>,
    /// The choices that the file does not settle, each with the text that shows it.
    pub(super) doubts: Vec<(Kind, Vec<u8>)>,
}

pub(super) enum Syntax {
    Csv(CsvLayout),
    Json { paths: Vec<Vec<u8>> },
    Text(TextLayout),
}

pub(super) struct TextLayout {
    pub(super) separator: Option<u8>,
    /// The position of each wanted column.
    pub(super) indexes: Vec<usize>,
    /// If the separator is a guess: the number of the wanted column that ends each of the first lines.
    pub(super) last: Option<usize>,
    /// White space is a guess, and the first lines do not suggest tabs.
    pub(super) checks_tabs: bool,
}

pub(super) struct CsvLayout {
    pub(super) dialect: Dialect,
    /// Number of fields in the first record.
    pub(super) width: usize,
    /// The position of each wanted column.
    pub(super) indexes: Vec<usize>,
    /// The spaces around values are padding.
    pub(super) is_padded: bool,
    pub(super) guesses: Guesses,
}

impl Layout {
    /// Examines a file. `None` if it is blank. Errors start with the name of the file.
    pub(super) fn read(file: &InputFile, options: &TableOptions) -> io::Result<Option<Self>> {
        let head = read_head(file)?;
        Self::of(&head, options).map_err(|what| {
            io::Error::new(io::ErrorKind::InvalidData, format!("{}: {what}", file.path.display()))
        })
    }

    fn of(head: &[u8], options: &TableOptions) -> Result<Option<Self>, ErrorMessage> {
        let is_whole_file = (head.len() as u64) < HEAD_BYTES;
        let line_starts =
            std::iter::once(0).chain(memchr::memchr_iter(b'\n', head).map(|end| end + 1));
        let skipped = { line_starts }.nth(options.skip_lines as usize).unwrap_or(head.len());
        let text = &head[skipped..];
        if text.trim_ascii().is_empty() {
            let what = "the first 256 KiB hold no record";
            return if is_whole_file { Ok(None) } else { Err(what.into()) };
        }
        let has_names = options.wanted().any(|column| options.position(column).is_none());
        let is_csv = options.format == Some(TableFormat::Csv)
            || options.has_header.is_some()
            || options.escape.is_some()
            || options.trims
            || has_names
            || options.wanted().next().is_none();
        let head = Head { lines: whole_lines(text), is_whole_file };
        let format = match options.format {
            Some(format) => format,
            None if is_json(text) && !has_json_key(head.lines) => TableFormat::JsonLines,
            None if is_csv || options.separator.is_some() => TableFormat::Csv,
            None => TableFormat::Text,
        };
        let layout = match format {
            TableFormat::Csv => Self::of_csv(head, options.has_header.unwrap_or(is_csv), options)?,
            TableFormat::JsonLines => Self::new(Syntax::Json { paths: json_paths(text, options)? }),
            TableFormat::Text if options.has_header.unwrap_or(has_names) => {
                Self::of_text_with_header(text, options)?
            }
            TableFormat::Text => match Self::of_tabs(head, options) {
                Some(layout) => layout,
                None => Self::of_text(head.lines, options)?,
            },
        };
        Ok(Some(Self { body_start: skipped + layout.body_start, ..layout }))
    }

    fn new(syntax: Syntax) -> Self {
        Self { syntax, body_start: 0, header: Vec::new(), doubts: Vec::new() }
    }

    /// Keeps the doubts that apply.
    fn doubt<const N: usize>(&mut self, doubts: [(bool, Kind, &[u8]); N]) {
        let doubts = doubts.into_iter().filter(|(applies, ..)| *applies);
        self.doubts.extend(doubts.map(|(_, kind, text)| (kind, text.to_vec())));
    }

    /// The layout of a file in no stated format, if it is separated by tabs as the output of a job is. White
    /// space would cut a key that has a space. Unlike text, this layout checks the fields of every record.
    fn of_tabs(head: Head<'_>, options: &TableOptions) -> Option<Self> {
        let quotes = options.format.is_none().then(|| Quotes::of(head))?;
        let dialect = quotes.dialect();
        let (rows, error) = sample(head.lines, 0, dialect);
        let first = rows.first()?;
        let width = first.names.len();
        let position = |name| options.position(name).filter(|index| *index < width);
        let indexes: Vec<_> = options.wanted().map(position).collect::<Option<_>>()?;

        // Tabs that indent or align text leave a column empty. So does an empty key, and white
        // space then finds too few fields.
        let line = &head.lines[first.start..first.end - 1];
        let lacks_words = indexes.iter().any(|index| field(line, *index, None).is_none());
        let is_even = width > 1 && rows.iter().all(|row| row.names.len() == width);
        let is_filled = |column: usize| rows.iter().any(|row| !row.names[column].is_empty());
        if !(error.is_none() && is_even && (lacks_words || (0..width).all(is_filled))) {
            return None;
        }

        let guesses = Guesses { has_quotes: quotes == Quotes::Open, ..Guesses::default() };
        let csv = CsvLayout { dialect, width, indexes, is_padded: false, guesses };
        let mut layout = Self::new(Syntax::Csv(csv));
        let may_be_header = Role::of_first(&rows, options) == Role::Header;
        let is_unclear = matches!(quotes, Quotes::ProbablyPlain | Quotes::ProbablyEnclosing);
        let quoted = if is_unclear { line_with(head.lines, b"\"") } else { line };
        layout.doubt([
            (may_be_header, Kind::HeaderAsRecord, line),
            (is_unclear, Kind::UnclearQuotes, quoted),
        ]);
        Some(layout)
    }

    /// The layout of lines with numbered fields, and without quotes or a header.
    fn of_text(text: &[u8], options: &TableOptions) -> Result<Self, ErrorMessage> {
        let indexes: Option<Vec<_>> = options.wanted().map(|name| options.position(name)).collect();
        let indexes =
            indexes.ok_or("without a header there are no column names; use numbers from 1")?;
        let rows: Vec<_> =
            first_lines(text).map(|line| text_row(line, options.separator)).collect();
        let may_be_header =
            options.has_header.is_none() && Role::of_first(&rows, options) == Role::Header;
        let may_be_csv = options.format.is_none() && has_separator(text);

        let first = first_lines(text).next().unwrap_or_default();
        // A file that has a warning already needs no check of its records.
        let is_guessed = options.format.is_none() && !may_be_csv;
        let last = last_column(&rows, &indexes).filter(|_| is_guessed);
        let separator = options.separator;
        let text = TextLayout { separator, indexes, last, checks_tabs: is_guessed };
        let mut layout = Self::new(Syntax::Text(text));
        layout.doubt([
            (may_be_header, Kind::HeaderAsRecord, first),
            (may_be_csv, Kind::CutAtSpaces, first),
        ]);
        Ok(layout)
    }

    /// The layout of a table in which quotes are ordinary characters, as in many TSV files.
    fn of_text_with_header(text: &[u8], options: &TableOptions) -> Result<Self, ErrorMessage> {
        let end = memchr::memchr(b'\n', text).ok_or("the first 256 KiB hold no complete record")?;
        let line = without_cr(&text[..end]);
        let count = |separator: &u8| memchr::memchr_iter(*separator, line).count();
        // A name may contain a comma, but hardly a tab.
        let recognized = SEPARATORS.into_iter().filter(|separator| count(separator) > 0);
        let recognized = recognized.max_by_key(|separator| (*separator == b'\t', count(separator)));
        let separator = options.separator.or(recognized);

        let indexes = text_row(line, separator).indexes(true, options)?;
        let rows: Vec<_> =
            first_lines(whole_lines(text)).map(|line| text_row(line, separator)).collect();
        let last = last_column(&rows, &indexes).filter(|_| separator != options.separator);
        let syntax = Syntax::Text(TextLayout { separator, indexes, last, checks_tabs: false });
        Ok(Self { body_start: end + 1, header: text[..end].to_vec(), ..Self::new(syntax) })
    }

    fn of_csv(
        head: Head<'_>,
        expects_header: bool,
        options: &TableOptions,
    ) -> Result<Self, ErrorMessage> {
        // Excel names the separator in a line of its own.
        let (named, skipped) = match head.lines {
            [b's', b'e', b'p', b'=', separator, b'\n', ..] => (Some(*separator), 6),
            [b's', b'e', b'p', b'=', separator, b'\r', b'\n', ..] => (Some(*separator), 7),
            _ => (None, 0),
        };
        let head = Head { lines: &head.lines[skipped..], ..head };
        let stated = options.separator.or(named);
        let separators = stated.map_or(SEPARATORS.to_vec(), |one| vec![one]);
        let (best, is_tied) = best_reading(head, &separators, expects_header, options);
        let Some(first) = best.rows.first() else {
            return Err(best.error.map_or_else(
                || "the first 256 KiB hold no complete record".into(),
                |error| message!("in the first record, {error}"),
            ));
        };

        // A column's name proves that there is a header. Without one, the content must decide.
        let is_guessed = best.is_positional && options.stated_header().is_none();
        let (role, named) = Role::with_evidence(&best.rows, options);
        let (has_header, doubt) = match (expects_header, role) {
            _ if !is_guessed => (expects_header, None),
            (true, Role::Header) | (false, Role::Record) => (expects_header, None),
            (true, Role::Unclear) => (true, Some(Kind::RecordAsHeader)),
            (true, Role::Record) | (false, Role::Header | Role::Unclear) => {
                (false, Some(Kind::HeaderAsRecord))
            }
        };
        let reads_columns = options.wanted().next().is_some();
        let escaped = line_with(head.lines, b"\\\"");
        let named = named.filter(|_| is_guessed && has_header && doubt.is_none());
        let header = &head.lines[first.start..first.end];
        let guesses = Guesses {
            has_no_backslashes: reads_columns && options.escape.is_none() && escaped.is_empty(),
            has_quotes: false,
            name: named.and_then(|index| Name::of(header, best.dialect, index)),
        };
        let mut layout = Self::new(Syntax::Csv(CsvLayout {
            guesses,
            dialect: best.dialect,
            width: best.width(),
            indexes: first.indexes(has_header, options)?,
            is_padded: options.trims || best.is_padded(has_header),
        }));
        let line = &head.lines[first.start..first.end - 1];
        layout.header = if has_header { line.to_vec() } else { Vec::new() };
        layout.body_start = skipped + if has_header { first.end } else { first.start };

        let may_have_more = || has_separator(head.lines) || has_columns_of_words(head.lines);
        let is_uncut = stated.is_none() && best.is_positional && best.width() == 1;
        layout.doubts.extend(doubt.map(|kind| (kind, line.to_vec())));
        let second = best.second_header(options).filter(|_| has_header && reads_columns);
        let second = second.map(|row| head.lines[row.start..row.end - 1].to_vec());
        layout.doubts.extend(second.map(|text| (Kind::SecondHeader, text)));
        layout.doubt([
            (best.is_positional && best.starts_sparse(), Kind::SparseStart, line),
            (best.is_positional, Kind::SkippedLines, &head.lines[..first.start]),
            (best.has_rival_header, Kind::CommentAsHeader, &head.lines[..first.start]),
            (reads_columns && (is_tied || is_uncut && may_have_more()), Kind::Separator, line),
            (reads_columns && best.has_unclear_escapes, Kind::Backslash, escaped),
        ]);
        Ok(layout)
    }

    /// Whether records of this file can be printed below `header`.
    pub(super) fn has_header(&self, header: &[u8]) -> bool {
        without_cr(&self.header) == without_cr(header)
    }
}

/// The first line of a file, if it looks like CSV that loses its meaning when read line by line: a
/// record has several lines, or, if `minds_header`, there is a header.
pub(super) fn start_of_csv(file: &InputFile, minds_header: bool) -> Option<Vec<u8>> {
    // The task's own read reports any error.
    let text = read_head(file).ok()?;
    let head = Head { lines: whole_lines(&text), is_whole_file: (text.len() as u64) < HEAD_BYTES };
    let options = TableOptions::default();
    let (best, _) = best_reading(head, &SEPARATORS, true, &options);
    let text_of = |row: &Row| &head.lines[row.start..row.end - 1];
    let is_table = best.width() > 1 && best.rows.iter().all(|row| row.names.len() == best.width());
    let has_header = match Role::of_first(&best.rows, &options) {
        Role::Header => true,
        Role::Unclear => super::has_csv_extension(file),
        Role::Record => false,
    };
    let is_misread =
        minds_header && has_header || best.rows.iter().any(|row| text_of(row).contains(&b'\n'));
    (is_table && is_misread).then(|| text_of(&best.rows[0]).to_vec())
}

fn read_head(file: &InputFile) -> io::Result<Vec<u8>> {
    let start = [Piece { file: 0, offset: 0, bytes: file.bytes.min(HEAD_BYTES) }];
    let (files, read) = (std::slice::from_ref(file), AtomicU64::new(0));
    let mut head = Vec::new();
    Reader::new(files, &start, Mode::OriginalLines, &read)
        .take(HEAD_BYTES)
        .read_to_end(&mut head)?;
    Ok(head)
}

/// The reading with the separator that fits best, and whether another cuts the records as evenly.
fn best_reading(
    head: Head<'_>,
    separators: &[u8],
    may_have_header: bool,
    options: &TableOptions,
) -> (Reading, bool) {
    let read = |separator: &u8| Reading::new(head, *separator, may_have_header, options);
    let mut readings: Vec<_> = separators.iter().map(read).collect();
    readings.sort_by_key(|reading| (reading.fit(), reading.width()));
    let best = readings.pop().expect("there is a separator");
    let is_tied = best.width() > 1 && readings.last().is_some_and(|next| next.fit() == best.fit());
    (best, is_tied)
}

fn whole_lines(text: &[u8]) -> &[u8] {
    &text[..memchr::memrchr(b'\n', text).map_or(0, |end| end + 1)]
}

fn first_lines(text: &[u8]) -> impl Iterator<Item = &[u8]> {
    lines(text).map(without_cr).filter(|line| !line.trim_ascii().is_empty()).take(SAMPLE_RECORDS)
}

fn text_row(line: &[u8], separator: Option<u8>) -> Row {
    let names = match separator {
        Some(separator) => line.split(|byte| *byte == separator).map(to_utf8).collect(),
        None => to_utf8(line).split_ascii_whitespace().map(str::to_owned).collect(),
    };
    Row { start: 0, end: line.len() + 1, names }
}

/// The number of the wanted column that is the last field of all these rows.
fn last_column(rows: &[Row], indexes: &[usize]) -> Option<usize> {
    indexes.iter().position(|index| rows.iter().all(|row| row.names.len() == index + 1))
}

/// Whether most of the first lines have a separator of CSV, which cuts them otherwise than white
/// space does, or into different numbers of fields.
fn has_separator(text: &[u8]) -> bool {
    SEPARATORS.into_iter().any(|separator| {
        let separated = first_lines(text).filter(|line| line.contains(&separator));
        let differs = |line| text_row(line, Some(separator)).names != text_row(line, None).names;
        let width = |line| text_row(line, Some(separator)).names.len();
        let first_width = first_lines(text).next().map(width);
        separated.count() * 2 > first_lines(text).count()
            && first_lines(text).any(|line| differs(line) || Some(width(line)) != first_width)
    })
}

/// Whether most of the first lines have several words.
fn has_columns_of_words(text: &[u8]) -> bool {
    let with_words = first_lines(text).filter(|line| field(line, 1, None).is_some());
    with_words.count() * 2 > first_lines(text).count()
}

/// The first line that has these bytes. Empty if there is none.
fn line_with<'a>(text: &'a [u8], bytes: &[u8]) -> &'a [u8] {
    let Some(at) = memchr::memmem::find(text, bytes) else { return &[] };
    lines(&text[whole_lines(&text[..at]).len()..]).next().unwrap_or_default()
}

/// Whether a text starts with a JSON object, or with an array of objects.
fn is_json(text: &[u8]) -> bool {
    let mut bytes = text.iter().filter(|byte| !byte.is_ascii_whitespace());
    matches!(
        (bytes.next(), bytes.next()),
        (Some(b'{'), Some(b'"' | b'}')) | (Some(b'['), Some(b'{'))
    )
}

/// Whether the first line ends with a tab and a count, which no JSON object or array does.
fn has_json_key(text: &[u8]) -> bool {
    let line = first_lines(text).next().unwrap_or_default().trim_ascii();
    let has_number = |tab: usize| line[tab + 1..].iter().all(u8::is_ascii_digit);
    memchr::memrchr(b'\t', line).is_some_and(has_number)
}

/// The wanted paths, with `tags[0]` written as `tags.0`.
fn json_paths(text: &[u8], options: &TableOptions) -> Result<Vec<Vec<u8>>, ErrorMessage> {
    if options.separator.is_some()
        || options.escape.is_some()
        || options.trims
        || options.has_header == Some(false)
        || options.decimal_mark == Some(b',')
    {
        bail!("JSON Lines has no separator, escape character, padding, header or decimal comma");
    }
    if text.trim_ascii_start().starts_with(b"[") && is_json(text) {
        bail!("this is a JSON array, not JSON Lines; convert it with `jq -c '.[]'`");
    }
    let step = |part: &str| match part.split_once(']') {
        Some((index, rest)) if index.parse::<usize>().is_ok() => format!(".{index}{rest}"),
        _ => format!("[{part}"),
    };
    let path = |column: &str| {
        let mut parts = column.split('[');
        let first = parts.next().unwrap_or_default().to_owned();
        parts.fold(first, |path, part| path + &step(part)).into_bytes()
    };
    Ok(options.wanted().map(path).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The header of a `.csv` file and its number of doubts, for a job that reads one column.
    fn header(text: &str, column: &str) -> Result<(String, usize), ErrorMessage> {
        let options = TableOptions {
            columns: vec![column.into()],
            has_header: Some(true),
            is_header_assumed: true,
            ..TableOptions::default()
        };
        let layout = Layout::of(text.as_bytes(), &options)?.expect("the text is not blank");
        let doubts = layout.doubts.iter().filter(|(_, text)| !text.is_empty()).count();
        Ok((to_utf8(&layout.header), doubts))
    }

    #[test]
    fn a_header_that_looks_like_a_comment_is_kept() {
        assert_eq!(header("# x,y\n3,2\n1,5\n", "1"), Ok(("# x,y".into(), 0)));
        assert_eq!(header("#id,kind\n1,Kind\n2,x\n", "kind"), Ok(("#id,kind".into(), 0)));
        assert_eq!(header("#id,kind\na,kind\nb,x\n", "kind"), Ok(("a,kind".into(), 1)));
        assert_eq!(header("#old,kind\nid,kind\n1,x\n", "kind"), Ok(("id,kind".into(), 0)));
        assert_eq!(header("# id, kind\nid,kind\na,x\n", "kind"), Ok(("id,kind".into(), 0)));
        assert_eq!(header("# 2020,5\n3,2\n", "1"), Ok((String::new(), 2)));
    }

    #[test]
    fn the_default_header_of_pandas_is_not_read_as_data() {
        assert_eq!(header("0,1,2\n5.5,6,7\n", "3"), Ok(("0,1,2".into(), 1)));
        assert!(header("0,1,2\n5.5,6,7\n", "1").unwrap_err().to_string().contains("--select-by"));
    }
}
