//! The first records of a table: which of them names the columns, and where each column is.

use synod_error::{ErrorMessage, message};

use super::TableOptions;

/// Texts that commonly stand for no value. They say nothing about the type of their column.
const NO_VALUES: [&str; 8] = ["", "na", "n/a", "nan", "null", "none", "-", "?"];

/// One of the first records of a file.
pub(super) struct Row {
    pub(super) start: usize,
    pub(super) end: usize,
    pub(super) names: Vec<String>,
}

/// The role that the content of a table's first row suggests.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Role {
    /// The row has no number, and has text above a column of numbers.
    Header,
    /// The row has a number, and no text above a column of numbers.
    Record,
    Unclear,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Cell {
    Empty,
    Text,
    /// A number or a time.
    Number,
    /// A year, or a date that starts with one. Columns are often named so.
    Year,
}

impl Cell {
    fn of(text: &str, options: &TableOptions) -> Self {
        let text = text.trim();
        if NO_VALUES.iter().any(|none| none.eq_ignore_ascii_case(text))
            || options.missing.iter().any(|missing| missing == text)
        {
            return Self::Empty;
        }
        let is_numeric = |letter: char| !letter.is_alphabetic() || "eETZ".contains(letter);
        if text.starts_with(char::is_alphabetic)
            || !text.contains(|letter: char| letter.is_ascii_digit())
            || !text.chars().all(is_numeric)
        {
            return Self::Text;
        }
        match text.split(['-', '/']).next().map(str::parse) {
            Some(Ok(1900..2100_u32)) => Self::Year,
            _ => Self::Number,
        }
    }
}

impl Role {
    /// Compares the first row with those below it.
    pub(super) fn of_first(rows: &[Row], options: &TableOptions) -> Self {
        Self::with_evidence(rows, options).0
    }

    /// Like [`of_first`](Self::of_first), with the first column that has text above numbers.
    pub(super) fn with_evidence(rows: &[Row], options: &TableOptions) -> (Self, Option<usize>) {
        let Some((first, rest)) = rows.split_first() else { return (Self::Unclear, None) };
        // pandas names the columns 0, 1, 2 and so on by default, after the empty name of its index.
        let names = &first.names[usize::from(first.names.first().is_some_and(String::is_empty))..];
        if names.len() > 2 && names.iter().enumerate().all(|(at, name)| *name == at.to_string()) {
            return (Self::Unclear, None);
        }

        // Files that were concatenated repeat their header.
        let rest: Vec<_> = rest.iter().filter(|row| row.names != first.names).collect();
        let (mut named, mut has_number, mut has_doubt) = (None, false, false);
        for (index, name) in first.names.iter().enumerate() {
            let below = || rest.iter().filter_map(|row| row.names.get(index));
            let count = |kind| below().filter(|text| Cell::of(text, options) == kind).count();
            match Cell::of(name, options) {
                Cell::Empty => {}
                Cell::Text if below().any(|text| text == name) => has_doubt = true,
                Cell::Text if count(Cell::Number) + count(Cell::Year) > count(Cell::Text) => {
                    named = named.or(Some(index));
                }
                Cell::Text => {}
                Cell::Year if count(Cell::Year) == 0 => has_doubt = true,
                Cell::Year | Cell::Number => has_number = true,
            }
        }
        let role = match (named.is_some(), has_number) {
            (true, false) if !has_doubt => Self::Header,
            (false, true) => Self::Record,
            _ => Self::Unclear,
        };
        (role, named)
    }
}

impl Row {
    /// Number of fields that are not blank.
    pub(super) fn filled(&self) -> usize {
        self.names.iter().filter(|name| !name.trim_ascii().is_empty()).count()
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
                "there is no column {column:?}; the first record has {:?}",
                self.names.iter().take(50).map(|name| format!("{name:.60}")).collect::<Vec<_>>()
            )),
        }
    }
}
