//! The first records of a table, and the position of each column in them.

use synod_error::{ErrorMessage, message};

use super::TableOptions;
use super::csv::{Dialect, QuoteError, Records};
use crate::builtin::pattern::to_utf8;

/// Number of records that are compared with the first.
pub(super) const SAMPLE_RECORDS: usize = 30;

pub(super) struct Row {
    pub(super) start: usize,
    pub(super) end: usize,
    pub(super) names: Vec<String>,
}

/// The first records of a file in one dialect. Blank records are left out.
pub(super) struct Sample {
    pub(super) dialect: Dialect,
    pub(super) rows: Vec<Row>,
    /// The error that ended the records early.
    pub(super) error: Option<QuoteError>,
}

impl Sample {
    pub(super) fn new(lines: &[u8], dialect: Dialect) -> Self {
        let mut records = Records::new(lines, dialect);
        let mut rows = Vec::new();
        while records.position() < lines.len() && rows.len() < SAMPLE_RECORDS {
            let start = records.position();
            if let Err(error) = records.advance() {
                return Self { dialect, rows, error: Some(error) };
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
            let row = Row { start, end: records.position(), names };
            rows.extend((row.filled() > 0).then_some(row));
        }
        Self { dialect, rows, error: None }
    }

    /// Number of fields in the first record.
    pub(super) fn width(&self) -> usize {
        self.rows.first().map_or(0, |row| row.names.len())
    }

    /// Whether the first record has all wanted columns.
    pub(super) fn has_columns(&self, options: &TableOptions) -> bool {
        self.rows.first().is_some_and(|row| row.has_columns(options))
    }
}

/// Whether the first row has no number, and the second has one.
pub(super) fn starts_with_names(rows: &[Row]) -> bool {
    matches!(rows, [first, second, ..] if !first.has_number() && second.has_number())
}

/// Whether the first row has a text above a column that has only numbers and missing values.
pub(super) fn has_name_above_numbers(rows: &[Row]) -> bool {
    let [first, later @ ..] = rows else { return false };
    first.names.iter().enumerate().any(|(index, name)| {
        let fields = later.iter().filter_map(|row| row.names.get(index));
        let mut values = fields.filter(|field| !is_missing(field)).peekable();
        !is_missing(name) && values.peek().is_some() && values.all(|value| is_number(value))
    })
}

/// Whether a field is empty, or has a usual text for a missing number.
fn is_missing(field: &str) -> bool {
    let texts = ["", "-", "?", "NA", "N/A", "NaN", "null", "none", "\\N"];
    texts.iter().any(|text| field.trim().eq_ignore_ascii_case(text))
}

/// Whether a field has a digit and starts with no letter, as numbers and dates do.
fn is_number(field: &str) -> bool {
    !field.trim().starts_with(char::is_alphabetic)
        && field.bytes().any(|byte| byte.is_ascii_digit())
}

impl Row {
    /// Number of fields that are not blank.
    pub(super) fn filled(&self) -> usize {
        self.names.iter().filter(|name| !name.trim_ascii().is_empty()).count()
    }

    /// Whether this row is a key, which may be blank, and its count.
    pub(super) fn is_count(&self) -> bool {
        matches!(&self.names[..], [_, count] if count.parse::<u64>().is_ok())
    }

    fn has_number(&self) -> bool {
        self.names.iter().any(|name| is_number(name))
    }

    /// Whether this row has all wanted columns, if it is the header.
    pub(super) fn has_columns(&self, options: &TableOptions) -> bool {
        options.wanted().all(|column| {
            !self.named(column, options).is_empty()
                || options.position(column).is_some_and(|index| index < self.names.len())
        })
    }

    /// The positions of the fields with this name. It is tried exactly, and then without case and
    /// padding.
    fn named(&self, column: &str, options: &TableOptions) -> Vec<usize> {
        if options.numbers_are_names == Some(false) && options.position(column).is_some() {
            return Vec::new();
        }
        let loose =
            |name: &str| name.split_whitespace().collect::<Vec<_>>().join(" ").to_lowercase();
        let positions = |is_same: &dyn Fn(&str) -> bool| -> Vec<usize> {
            (0..self.names.len()).filter(|index| is_same(&self.names[*index])).collect()
        };
        let found = positions(&|name| name == column);
        if found.is_empty() { positions(&|name| loose(name) == loose(column)) } else { found }
    }

    /// The position of each wanted column.
    pub(super) fn indexes(
        &self,
        is_header: bool,
        options: &TableOptions,
    ) -> Result<Vec<usize>, ErrorMessage> {
        options.wanted().map(|column| self.index_of(column, is_header, options)).collect()
    }

    fn index_of(
        &self,
        column: &str,
        is_header: bool,
        options: &TableOptions,
    ) -> Result<usize, ErrorMessage> {
        let found = if is_header { self.named(column, options) } else { Vec::new() };
        let position = options.position(column);
        let other_than = |index: usize| found.iter().find(|other| **other != index);
        if let Some(index) = position.filter(|index| *index < self.names.len()) {
            return other_than(index).map_or(Ok(index), |other| {
                Err(message!(
                    "{column:?} is both the position of a column and the name of column {}; pass \
                     --select-by position or --select-by name, or --no-header if the first record \
                     is data",
                    other + 1
                ))
            });
        }
        match found.as_slice() {
            [index] => Ok(*index),
            [one, other, ..] => Err(message!(
                "the columns {} and {} are both named {column:?}; use a number",
                one + 1,
                other + 1
            )),
            [] if position.is_none() && !is_header => {
                Err(message!("without a header there is no column {column:?}; use numbers from 1"))
            }
            [] => Err(message!(
                "there is no column {column:?}; the first record has {:?}. Pass --skip-lines N if a \
                 title or comments precede the header, --separator if it was cut wrongly, --format \
                 text if white space separates its fields, or --no-header and numbers if there is no \
                 header",
                self.names.iter().take(50).map(|name| format!("{name:.60}")).collect::<Vec<_>>()
            )),
        }
    }
}
