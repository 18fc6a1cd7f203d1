//! Counts the lines that a built-in job probably reads differently from what the user means.
//!
//! Files that allow another layout are counted too. Each kind of line or file has a counter whose
//! name starts with [`WARNING`], and the first such line of a task is written to the task's log.

use std::io::{self, Write};

use super::items::field;
use crate::functions::Emit;
use crate::sort::key::Decimal;
use crate::status::WARNING;

/// Maximum length of a line in the log.
const EXAMPLE_BYTES: usize = 200;

#[derive(Clone, Copy)]
pub(super) enum Kind {
    MissingField,
    QuotedSeparator,
    TabsAndSpaces,
    NoNumber,
    ShortRecord,
    RepeatedHeader,
    TotalRow,
    AbsentPath,
    AmbiguousPoint,
    OnlyHeader,
    RecordAsHeader,
    HeaderAsRecord,
    Title,
    SecondHeader,
    Separator,
    BlankRecord,
    ReadAsLines,
    NotUtf8,
    Padding,
    SimilarKeys,
    Backslash,
    PlainQuotes,
    TabInKey,
}

/// The description of each [`Kind`], in the same order.
const DESCRIPTIONS: [&str; 23] = [
    "lines without that field (check --field and --separator)",
    "lines that were cut inside quotes (--column with --csv reads quotes)",
    "lines with tabs that were cut at spaces too (--column cuts only at the tabs)",
    "lines without a plain number such as -1234.5 (sorted by their leading digits, or as 0)",
    "records with fewer fields than the first",
    "repeated headers (left out)",
    "records that start with \"Total\" (read like any other)",
    "records without that key (read as empty)",
    "numbers such as 1.234 that were read as fractions (--decimal-mark says how they are meant)",
    "files with a header and no record",
    "files whose first record was taken for a header (pass --header or --no-header)",
    "files whose first record was read as data (pass --header or --no-header)",
    "files whose first record may be a title or comment (--skip-lines leaves it out)",
    "files whose second record looks like a header too (read as data; check --skip-lines)",
    "files that may have another separator or a title (pass --format, --separator or --skip-lines)",
    "records whose fields are all blank (left out)",
    "files that are named like CSV but were read as lines (--column reads them as tables)",
    "texts that are not UTF-8 and were searched as Windows-1252 (iconv converts other encodings)",
    "records with spaces around a value (kept; --trim removes them)",
    "tasks with keys that differ only in case, Unicode form or a last period (kept apart)",
    r#"records whose \" was not read as an escape (pass --escape '\' or --escape '"')"#,
    "records whose quotes were read as plain characters (pass --tsv --no-header, or --format text with a tab as --separator)",
    "keys with a tab, which another job would read as several columns (--json keeps them whole)",
];

#[derive(Default)]
pub(super) struct Warnings {
    counts: [u64; DESCRIPTIONS.len()],
    examples: [Vec<u8>; DESCRIPTIONS.len()],
}

impl Warnings {
    /// The field `index` of a line, counted from 0. Notes a field that is missing or cut wrongly.
    pub(super) fn field<'a>(
        &mut self,
        line: &'a [u8],
        index: usize,
        separator: Option<u8>,
    ) -> Option<&'a [u8]> {
        let found = field(line, index, separator);
        let has_open_quote = |field: &[u8]| {
            field.starts_with(b"\"") && memchr::memchr_iter(b'"', field).count() % 2 == 1
        };
        if found.is_none() {
            self.note(Kind::MissingField, line);
        } else if let Some(separator) = separator.filter(|byte| !matches!(byte, b' ' | b'"'))
            && memchr::memchr(b'"', line).is_some()
            && line.split(|byte| *byte == separator).take(index + 1).any(has_open_quote)
        {
            self.note(Kind::QuotedSeparator, line);
        } else if let (None, Some(found)) = (separator, found) {
            self.check_tabs(line, index, found);
        }
        found
    }

    /// Notes a line whose field `index` would not be `found` if only its tabs separated fields.
    pub(super) fn check_tabs(&mut self, line: &[u8], index: usize, found: &[u8]) {
        if memchr::memchr(b'\t', line).is_some()
            && field(line, index, Some(b'\t')).is_some_and(|other| other.trim_ascii() != found)
        {
            self.note(Kind::TabsAndSpaces, line);
        }
    }

    /// The number that `text` starts with. Notes a text that has none, or that goes on after the
    /// number, as `1,200` and `4-` do. A whole line may go on after white space.
    pub(super) fn number<'a>(&mut self, line: &[u8], text: &'a [u8]) -> Decimal<'a> {
        let (number, rest) = Decimal::scientific(text);
        let is_whole_line = text.len() == line.len();
        let has_ended =
            rest.trim_ascii().is_empty() || (is_whole_line && rest[0].is_ascii_whitespace());
        if !number.has_digits() || !has_ended {
            self.note(Kind::NoNumber, line);
        }
        number
    }

    #[cold]
    pub(super) fn note(&mut self, kind: Kind, line: &[u8]) {
        if line.trim_ascii().is_empty() {
            return;
        }
        if self.counts[kind as usize] == 0 {
            self.examples[kind as usize] = line[..line.len().min(EXAMPLE_BYTES)].to_vec();
        }
        self.counts[kind as usize] += 1;
    }

    /// Adds the counts to the counters of the task, and the examples to its log.
    pub(super) fn report(&self, out: &mut Emit<'_>) {
        for ((description, count), example) in
            DESCRIPTIONS.iter().zip(self.counts).zip(&self.examples)
        {
            if count > 0 {
                out.count(&format!("{WARNING}{description}"), count);
                let example = String::from_utf8_lossy(example);
                // Standard error is the log of the task. A full disk loses only the example.
                writeln!(io::stderr(), "first of the {description}: {example:?}").ok();
            }
        }
    }
}
