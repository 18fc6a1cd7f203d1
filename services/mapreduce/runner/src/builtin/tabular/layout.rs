//! Derives a table's layout from the job's options, the file's extension and its first record.
//!
//! Later records never change the layout. If they suggest another one, the layout has a doubt,
//! which fails the job until a flag decides.

use std::io::{self, Read};
use std::sync::atomic::AtomicU64;

use synod_error::{ErrorMessage, bail, message};

use super::csv::Dialect;
use super::header::{Row, SAMPLE_RECORDS, Sample, has_name_above_numbers, starts_with_names};
use super::{TableFormat, TableOptions, has_csv_extension, has_extension, json};
use crate::builtin::doubts::Doubt;
use crate::builtin::pattern::to_utf8;
use crate::functions::{lines, without_cr};
use crate::input::{CR_LINE_ENDS, InputFile, Mode, Piece, Reader};

/// The header must end within this many bytes.
const HEAD_BYTES: u64 = 256 << 10;
/// The separators that are looked for in the first record. A single column gets the last.
const SEPARATORS: [u8; 4] = [b',', b'|', b';', b'\t'];
const NO_RECORD: &str = "the first 256 KiB hold no complete record";

pub(super) struct Layout {
    pub(super) syntax: Syntax,
    /// Length of the text before the first record, without the byte order mark.
    pub(super) body_start: usize,
    /// The header without its LF. Empty if there is none.
    pub(super) header: Vec<u8>,
    /// The choices that the file does not settle, each with the text that shows it.
    pub(super) doubts: Vec<(Doubt, Vec<u8>)>,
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
}

pub(super) struct CsvLayout {
    pub(super) dialect: Dialect,
    /// Number of fields in the first record.
    pub(super) width: usize,
    /// The position of each wanted column.
    pub(super) indexes: Vec<usize>,
    /// No option says how quotes are written, so records with unexpected ones are in doubt.
    pub(super) checks_quotes: bool,
}

impl Layout {
    /// Examines a file. `None` if it is blank. Errors start with the name of the file.
    pub(super) fn read(file: &InputFile, options: &TableOptions) -> io::Result<Option<Self>> {
        let head = read_head(file)?;
        Self::of(file, &head, options).map_err(|what| {
            io::Error::new(io::ErrorKind::InvalidData, format!("{}: {what}", file.path.display()))
        })
    }

    fn of(
        file: &InputFile,
        head: &[u8],
        options: &TableOptions,
    ) -> Result<Option<Self>, ErrorMessage> {
        let skipped = lines(head).take(options.skip_lines as usize).map(|line| line.len() + 1);
        let skipped = skipped.sum::<usize>().min(head.len());
        let text = &head[skipped..];
        if text.trim_ascii().is_empty() {
            let is_whole_file = (head.len() as u64) < HEAD_BYTES;
            if is_whole_file && (1..options.skip_lines as usize).contains(&lines(head).count()) {
                bail!("--skip-lines is larger than the number of lines");
            }
            return if is_whole_file { Ok(None) } else { Err(NO_RECORD.into()) };
        }
        let lines = &text[..memchr::memrchr(b'\n', text).map_or(0, |end| end + 1)];
        let first = first_lines(lines).next().unwrap_or_default();
        if first.trim_ascii().contains(&b'\r') {
            bail!("{CR_LINE_ENDS}");
        }

        let has_names = options.wanted().any(|column| options.position(column).is_none());
        let is_csv = has_csv_extension(file)
            || options.has_header == Some(true)
            || options.separator.is_some()
            || options.escape.is_some()
            || options.trims
            || has_names
            || options.wanted().next().is_none();
        let has_tabs = first.contains(&b'\t');
        let format = match options.format {
            Some(format) => format,
            // A count of JSON lines has a tab after each key.
            None if is_json(text) && !has_tabs => TableFormat::JsonLines,
            // Tabs without a header may be a count of words, whose quotes enclose no fields.
            None if has_tabs && !is_csv => TableFormat::Text,
            None => TableFormat::Csv,
        };
        let layout = match format {
            TableFormat::Csv => Self::of_csv(file, lines, options)?,
            TableFormat::JsonLines => Self::of_json(lines, json_paths(text, options)?),
            TableFormat::Text if options.has_header.unwrap_or(has_names) => {
                Self::of_text_with_header(text, options)?
            }
            TableFormat::Text if options.format.is_none() => Self::of_tabs(lines, options)?,
            TableFormat::Text => Self::of_text(file, lines, options)?,
        };
        Ok(Some(Self { body_start: skipped + layout.body_start, ..layout }))
    }

    fn new(syntax: Syntax) -> Self {
        Self { syntax, body_start: 0, header: Vec::new(), doubts: Vec::new() }
    }

    /// Keeps the doubts that apply. `line` is their example.
    fn doubt<const N: usize>(&mut self, line: &[u8], doubts: [(bool, Doubt); N]) {
        let doubts = doubts.into_iter().filter(|(applies, _)| *applies);
        self.doubts.extend(doubts.map(|(_, kind)| (kind, line.to_vec())));
    }

    /// The layout of JSON Lines. Records may lack a key, but one that none has is probably misspelt.
    fn of_json(lines: &[u8], paths: Vec<Vec<u8>>) -> Self {
        let mut absent = paths.clone();
        let mut has_record = false;
        for line in lines.split_inclusive(|byte| *byte == b'\n') {
            if absent.is_empty() {
                break;
            }
            let mut cells = vec![&line[..0]; absent.len()];
            if json::parse_line(line, &absent, &mut cells).is_ok() {
                has_record = true;
                let mut cells = cells.into_iter();
                absent.retain(|_| cells.next().is_some_and(<[u8]>::is_empty));
            }
        }

        let absent = absent.into_iter().filter(|_| has_record);
        let doubts = absent.map(|path| (Doubt::AbsentPath, path)).collect();
        Self { doubts, ..Self::new(Syntax::Json { paths }) }
    }

    /// The layout of a job's output. Quotes are plain characters, because a count of words prints
    /// keys such as `"Hello` unchanged. Unlike text, this layout checks the width of every record.
    fn of_tabs(lines: &[u8], options: &TableOptions) -> Result<Self, ErrorMessage> {
        let dialect = Dialect { has_quotes: false, ..b'\t'.into() };
        let sample = Sample::new(lines, dialect);
        let first = sample.rows.first().ok_or(NO_RECORD)?;
        let indexes = first.indexes(false, options)?;
        let csv = CsvLayout { dialect, width: sample.width(), indexes, checks_quotes: true };

        let mut layout = Self::new(Syntax::Csv(csv));
        // Tabs that only indent or align text leave a field empty. So does a count of empty keys.
        let may_be_aligned = first.filled() < sample.width() && !first.is_count();
        // A header such as `city<TAB>2020` looks like a record of a count, so only a flag decides.
        let may_be_header = options.has_header.is_none();
        layout.doubt(
            &lines[first.start..first.end - 1],
            [(may_be_aligned, Doubt::Separator), (may_be_header, Doubt::Header)],
        );
        Ok(layout)
    }

    /// The layout of lines with numbered fields, and without quotes or a header.
    fn of_text(
        file: &InputFile,
        lines: &[u8],
        options: &TableOptions,
    ) -> Result<Self, ErrorMessage> {
        let indexes: Option<Vec<_>> = options.wanted().map(|name| options.position(name)).collect();
        let indexes =
            indexes.ok_or("without a header there are no column names; use numbers from 1")?;
        let separator = options.separator;
        let mut layout = Self::new(Syntax::Text(TextLayout { separator, indexes }));

        let rows: Vec<_> =
            first_lines(lines).take(2).map(|line| text_row(line, separator)).collect();
        // The user has asked for plain text, which seldom has a header.
        let may_be_header = options.has_header.is_none() && starts_with_names(&rows);
        let may_be_csv = separator.is_none() && has_csv_extension(file);
        layout.doubt(
            first_lines(lines).next().unwrap_or_default(),
            [(may_be_csv, Doubt::Separator), (may_be_header, Doubt::Header)],
        );
        Ok(layout)
    }

    /// The layout of a table in which quotes are ordinary characters, as in many TSV files.
    fn of_text_with_header(text: &[u8], options: &TableOptions) -> Result<Self, ErrorMessage> {
        let end = memchr::memchr(b'\n', text).ok_or(NO_RECORD)?;
        let line = without_cr(&text[..end]);
        let count = |separator: &u8| memchr::memchr_iter(*separator, line).count();
        // A name may contain a comma, but hardly a tab.
        let recognized = SEPARATORS.into_iter().filter(|separator| count(separator) > 0);
        let recognized = recognized.max_by_key(|separator| (*separator == b'\t', count(separator)));
        let separator = options.separator.or(recognized);

        let indexes = text_row(line, separator).indexes(true, options)?;
        let syntax = Syntax::Text(TextLayout { separator, indexes });
        Ok(Self { body_start: end + 1, header: text[..end].to_vec(), ..Self::new(syntax) })
    }

    fn of_csv(
        file: &InputFile,
        lines: &[u8],
        options: &TableOptions,
    ) -> Result<Self, ErrorMessage> {
        // Excel names the separator in a line of its own.
        let (named, skipped) = match lines {
            [b's', b'e', b'p', b'=', separator, b'\n', ..] => (Some(*separator), 6),
            [b's', b'e', b'p', b'=', separator, b'\r', b'\n', ..] => (Some(*separator), 7),
            _ => (None, 0),
        };
        let lines = &lines[skipped..];
        let stated = options.separator.or(named);
        let by_extension = has_extension(file, "tsv").then_some(b'\t');
        let Sample { dialect, rows, error } = sample(lines, stated.or(by_extension), options)?;
        let [first, later @ ..] = &rows[..] else {
            return Err(error.map_or_else(
                || NO_RECORD.into(),
                |error| message!("in the first record, {error}"),
            ));
        };
        let width = first.names.len();
        let has_header = options.has_header.unwrap_or(true);
        let indexes = first.indexes(has_header, options)?;

        // Only a flag or a column's name proves whether there is a header.
        let is_position = |column| options.position(column).is_some_and(|index| index < width);
        let is_positional = options.wanted().all(is_position);
        let is_header_open = is_positional && options.has_header.is_none();

        let reads_columns = !indexes.is_empty();
        let checks_quotes = reads_columns && options.escape.is_none();
        let mut layout =
            Self::new(Syntax::Csv(CsvLayout { dialect, width, indexes, checks_quotes }));
        let line = &lines[first.start..first.end - 1];
        layout.header = if has_header { line.to_vec() } else { Vec::new() };
        layout.body_start = skipped + if has_header { first.end } else { first.start };

        // A single column that quotes its commas is CSV already.
        let has_separators = most_lines_have(&SEPARATORS, lines)
            && !later.iter().any(|row| lines[row.start] == b'"');
        let may_be_title = if is_positional {
            // A title without a separator makes the whole table look like one column.
            let is_uncut = width == 1 && !reads_columns && has_separators;
            let is_lone_text = first.filled() == 1 && !first.is_count();
            is_uncut || is_lone_text && later.first().is_some_and(|row| row.filled() > 1)
        } else {
            later.iter().any(|row| row.names != first.names && row.has_columns(options))
        };
        let may_be_uncut = reads_columns
            && stated.is_none()
            && width == 1
            && (has_separators || is_positional && line.contains(&b' '));
        let has_second_header = has_header
            && reads_columns
            && starts_with_names(later)
            && has_name_above_numbers(later)
            && later[0].names != first.names;
        let doubts = [
            (may_be_title, Doubt::Title),
            (may_be_uncut, Doubt::Separator),
            (has_second_header, Doubt::SecondHeader),
            (is_header_open, Doubt::Header),
        ];
        layout.doubt(line, doubts);
        Ok(layout)
    }

    /// Whether records of this file can be printed below `header`.
    pub(super) fn has_header(&self, header: &[u8]) -> bool {
        without_cr(&self.header) == without_cr(header)
    }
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

/// The first records, cut at `separator`, or else at the one with which the first record has the
/// wanted columns.
fn sample(
    lines: &[u8],
    separator: Option<u8>,
    options: &TableOptions,
) -> Result<Sample, ErrorMessage> {
    let cut_at = |separator: u8| {
        let has_backslashes = options.escape == Some(b'\\');
        let dialect = Dialect { has_backslashes, is_padded: options.trims, ..separator.into() };
        Sample::new(lines, dialect)
    };
    if let Some(separator) = separator {
        return Ok(cut_at(separator));
    }

    // A field may contain a comma, but hardly a tab.
    let has_tabs = |sample: &Sample| sample.dialect.separator == b'\t' && sample.width() > 1;
    let mut samples = SEPARATORS.map(cut_at);
    samples.sort_by_key(|sample| (sample.has_columns(options), has_tabs(sample), sample.width()));
    let [.., second, best] = samples;
    let reads_columns = options.wanted().next().is_some();
    if reads_columns && !has_tabs(&best) && second.width() > 1 && second.has_columns(options) {
        let [one, other] = [best, second].map(|sample| char::from(sample.dialect.separator));
        bail!("the first record has both {one:?} and {other:?}; pass --separator");
    }
    Ok(best)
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

/// Whether most of the first lines have one of these bytes.
fn most_lines_have(bytes: &[u8], text: &[u8]) -> bool {
    let found = first_lines(text).filter(|line| line.iter().any(|byte| bytes.contains(byte)));
    found.count() * 2 > first_lines(text).count()
}

/// Whether a text starts with a JSON object, or with an array of objects.
fn is_json(text: &[u8]) -> bool {
    let mut bytes = text.iter().filter(|byte| !byte.is_ascii_whitespace());
    matches!(
        (bytes.next(), bytes.next()),
        (Some(b'{'), Some(b'"' | b'}')) | (Some(b'['), Some(b'{'))
    )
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
