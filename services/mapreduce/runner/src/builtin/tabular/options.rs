//! The settings that make a built-in job read its input as a table.

use serde::{Deserialize, Serialize};

/// How a built-in job reads CSV, JSON Lines or other tables. Set [`Spec::table`](crate::Spec::table)
/// to use it.
///
/// The columns take the place of the job's [`Items`](crate::Items) or of the field in its
/// [`Order`](crate::Order), which must be `Items::Lines` and `None`.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct TableOptions {
    /// The format of all files. By default it follows from each file's extension and first line.
    pub format: Option<TableFormat>,
    /// The separator of fields. By default CSV has that of its first record, and text has white
    /// space.
    pub separator: Option<u8>,
    /// Whether the table starts with column names. By default it does if a column is given by name.
    /// Otherwise the job is refused without this setting, unless it reads JSON Lines or `format` is
    /// [`TableFormat::Text`].
    pub has_header: Option<bool>,
    /// Number of lines to ignore at the start of each file.
    pub skip_lines: u32,
    /// The columns to group by, sort by or search: names, numbers from 1, or paths such as
    /// `user.name` in JSON.
    pub columns: Vec<String>,
    /// Makes [`Code::Count`](crate::Code::Count) report the count, sum, minimum, maximum and mean of
    /// this column.
    pub summed: Option<String>,
    /// The decimal mark, `.` or `,`. If it is set, numbers may have thousands separators.
    pub decimal_mark: Option<u8>,
    /// Texts that stand for a missing number, besides the empty text.
    pub missing: Vec<String>,
    /// The character that escapes a quote in CSV: `"` or `\`. The default is `"`.
    #[serde(default)]
    pub escape: Option<u8>,
    /// Removes the white space around the values of CSV.
    #[serde(default)]
    pub trims: bool,
    /// Whether a column that is given as a number is a name or a position. By default it may be
    /// either, and the job is refused if the two are different columns.
    #[serde(default)]
    pub numbers_are_names: Option<bool>,
    /// The header of the input, which sort and grep print again. It is set when the job is planned.
    pub(crate) header: Vec<u8>,
}

/// The format of a table.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum TableFormat {
    /// Fields that may be quoted as in RFC 4180, with any separator.
    Csv,
    /// One JSON value per line.
    JsonLines,
    /// Lines of fields, without quotes. A header needs `has_header`, or a column given by name.
    Text,
}

impl TableOptions {
    /// The index of a column, if it may be a position from 1.
    pub(super) fn position(&self, column: &str) -> Option<usize> {
        let number = column.parse::<usize>().ok().filter(|_| self.numbers_are_names != Some(true));
        number?.checked_sub(1)
    }

    /// All columns that the job reads. The summed column is the last.
    pub(super) fn wanted(&self) -> impl Iterator<Item = &str> {
        self.columns.iter().chain(&self.summed).map(String::as_str)
    }
}
