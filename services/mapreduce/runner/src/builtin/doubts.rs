//! Input that a built-in job may read differently from what the user means.
//!
//! Each [`Doubt`] fails the job. Its message names the flags that choose a reading. If no other flag
//! chooses the job's own reading, the doubt has a name for `--accept`.

use std::fmt;

use synod_mapreduce_core::Failure;

use super::items::field;
use crate::functions::Emit;
use crate::sort::key::Decimal;
use crate::{Code, JobError, Spec};

/// Maximum length of a record in a message.
const SHOWN_BYTES: usize = 120;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Doubt {
    MissingField,
    ShortRecord,
    QuotedSeparator,
    PlainQuotes,
    Backslash,
    TabsAndSpaces,
    Separator,
    NoNumber,
    AmbiguousPoint,
    TotalRow,
    AbsentPath,
    Padding,
    NotUtf8,
    Header,
    ReadAsLines,
    SortedAsLines,
    Title,
    SecondHeader,
}

/// The values of `--accept`.
const NAMES: [&str; 9] = [
    "short-records",
    "plain-quotes",
    "separator",
    "non-numbers",
    "totals",
    "absent-keys",
    "padding",
    "windows-1252",
    "first-records",
];

impl Doubt {
    /// The value of `--accept` that confirms the job's own reading.
    fn name(self) -> Option<&'static str> {
        Some(match self {
            Self::MissingField | Self::ShortRecord => "short-records",
            Self::QuotedSeparator | Self::PlainQuotes => "plain-quotes",
            Self::TabsAndSpaces | Self::Separator => "separator",
            Self::NoNumber => "non-numbers",
            Self::TotalRow => "totals",
            Self::AbsentPath => "absent-keys",
            Self::Padding => "padding",
            Self::NotUtf8 => "windows-1252",
            Self::Title | Self::SecondHeader => "first-records",
            Self::Backslash | Self::AmbiguousPoint => return None,
            Self::Header | Self::ReadAsLines | Self::SortedAsLines => return None,
        })
    }
}

impl fmt::Display for Doubt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::MissingField => "the line lacks that field; check --field and --separator, or pass --accept short-records, with which such lines are not counted, or sort as empty",
            Self::ShortRecord => "the record has fewer fields than the first; --accept short-records reads it from the left",
            Self::QuotedSeparator => "the line would be cut inside quotes; pass --column with --csv to read quotes, or --accept plain-quotes",
            Self::PlainQuotes => "a field between tabs starts with a quote; pass --tsv if quotes enclose fields, as in a count of lines or columns, or else --accept plain-quotes, as for a count of words",
            Self::Backslash => r#"\" may be an escaped quote; pass --escape '\' if it is, or else --escape '"'"#,
            Self::TabsAndSpaces => r"cut at its tabs, the line has other fields than cut at all white space; pass --separator '\t' for the first, or --accept separator for the second",
            Self::Separator => "the file may have another separator, or a title; pass --format, --separator or --skip-lines, or --accept separator",
            Self::NoNumber => "this is not a number such as -1234.5; --column has --decimal-mark, --missing and --header, and --accept non-numbers sorts by the leading digits, or as 0",
            Self::AmbiguousPoint => "in a file with semicolons, a number such as 1.250 may have a thousands separator; pass --decimal-mark , if it has, or else --decimal-mark .",
            Self::TotalRow => "the record may be the total of the others; --accept totals reads it like any other",
            Self::AbsentPath => "no record in the first 256 KiB has this key; check its spelling, or pass --accept absent-keys to read it as empty",
            Self::Padding => "a value has spaces around it; pass --trim to remove them, or --accept padding to keep them",
            Self::NotUtf8 => "the text is not UTF-8, and the pattern is not ASCII; convert the text with iconv, or pass --accept windows-1252 if that is its encoding",
            Self::Header => "the first record may be a header or data; pass --header or --no-header",
            Self::ReadAsLines => "the file is named like CSV, but --field ignores headers and quotes; use --column, or pass --header or --no-header",
            Self::SortedAsLines => "the file is named like CSV; name a --column or pass --header or --no-header to sort its records, or --lines to sort plain lines",
            Self::Title => "the first record may be a title or comment; pass --skip-lines N if it is, or else --accept first-records",
            Self::SecondHeader => "the second record looks like a header too; pass --skip-lines N, with --no-header to skip both, or --accept first-records if it is data",
        })
    }
}

/// The start of a record, for the line below a message.
pub(super) fn shown(record: &[u8]) -> String {
    let start = &record[..record.len().min(SHOWN_BYTES)];
    let line = crate::functions::lines(start).next().unwrap_or_default();
    String::from_utf8_lossy(line).replace(char::is_control, " ")
}

/// Refuses an unknown value of `--accept`.
pub(super) fn check_names(spec: &Spec) -> Result<(), JobError> {
    match spec.accepts.iter().find(|name| !NAMES.contains(&name.as_str())) {
        Some(name) => {
            Err(JobError::usage(format!("--accept takes {}, not {name:?}", NAMES.join(", "))))
        }
        None => Ok(()),
    }
}

/// The doubts that a job accepts, and the first other one that a task has met.
#[derive(Default)]
pub(super) struct Doubts {
    accepted: Vec<&'static str>,
    /// The doubt, with its record.
    pub(super) first: Option<(Doubt, String)>,
}

impl Doubts {
    pub(super) fn new(spec: &Spec) -> Self {
        // A total is wrong only in a job that adds records up.
        let prints_records = matches!(spec.code, Code::Sort(_) | Code::Grep { .. });
        let is_accepted = |name: &&str| {
            spec.accepts.iter().any(|accepted| accepted == name)
                || prints_records && Some(*name) == Doubt::TotalRow.name()
        };
        Self { accepted: NAMES.into_iter().filter(is_accepted).collect(), first: None }
    }

    pub(super) fn accepts(&self, doubt: Doubt) -> bool {
        doubt.name().is_some_and(|name| self.accepted.contains(&name))
    }

    /// The field `index` of a line, counted from 0. Notes a field that is missing or cut wrongly.
    pub(super) fn field<'a>(
        &mut self,
        line: &'a [u8],
        index: usize,
        separator: Option<u8>,
    ) -> Option<&'a [u8]> {
        let found = field(line, index, separator);
        match (found, separator) {
            (None, _) => self.note(Doubt::MissingField, line),
            (Some(_), Some(separator)) => self.check_quotes(line, index, separator),
            (Some(found), None) => self.check_tabs(line, index, found),
        }
        found
    }

    /// Notes a line that has a separator inside quotes, in or before its field `index`.
    pub(super) fn check_quotes(&mut self, line: &[u8], index: usize, separator: u8) {
        let has_open_quote = |field: &[u8]| {
            field.starts_with(b"\"") && memchr::memchr_iter(b'"', field).count() % 2 == 1
        };
        if !matches!(separator, b' ' | b'"')
            && memchr::memchr(b'"', line).is_some()
            && line.split(|byte| *byte == separator).take(index + 1).any(has_open_quote)
        {
            self.note(Doubt::QuotedSeparator, line);
        }
    }

    /// Notes a line whose field `index` would not be `found` if only its tabs separated fields.
    pub(super) fn check_tabs(&mut self, line: &[u8], index: usize, found: &[u8]) {
        if memchr::memchr(b'\t', line).is_some()
            && field(line, index, Some(b'\t')).is_some_and(|other| other.trim_ascii() != found)
        {
            self.note(Doubt::TabsAndSpaces, line);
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
            self.note(Doubt::NoNumber, line);
        }
        number
    }

    #[cold]
    pub(super) fn note(&mut self, doubt: Doubt, line: &[u8]) {
        if self.first.is_none() && !self.accepts(doubt) && !line.trim_ascii().is_empty() {
            self.first = Some((doubt, shown(line)));
        }
    }

    /// Fails a task over plain lines if it has met a doubt. Call it before the next file is read.
    #[inline]
    pub(super) fn fail(&mut self, out: &mut Emit<'_>) {
        if let Some((doubt, line)) = self.first.take() {
            let file = out.file().map_or(String::new(), |file| format!("{}: ", file.display()));
            out.failure.get_or_insert(Failure::Fatal(format!("{file}{doubt}\n  {line}")));
        }
    }
}
