//! The arguments that make a built-in job read its input as a table.

use clap::{Args, ValueEnum};
use synod_cli::exit::{Failure, Result};
use synod_mapreduce_runner::{TableFormat, TableOptions};

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Format {
    Csv,
    Tsv,
    #[value(alias = "json", alias = "ndjson")]
    Jsonl,
    Text,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
enum SelectBy {
    Position,
    Name,
}

#[derive(Args, Debug)]
pub(crate) struct TableArgs {
    /// The table's format [default: by the extension and the first line]. `text` has no quotes, and
    /// a header only with --header or names of columns
    #[arg(long, value_enum, group = "table_format", help_heading = HEADING)]
    format: Option<Format>,
    /// Short for --format csv
    #[arg(long, group = "table_format", help_heading = HEADING)]
    csv: bool,
    /// Short for --format tsv
    #[arg(long, group = "table_format", help_heading = HEADING)]
    tsv: bool,
    /// Short for --format jsonl
    #[arg(long, group = "table_format", help_heading = HEADING)]
    jsonl: bool,
    /// The field separator; by default white space in text, and in CSV that of the first record (, ; | or tab)
    #[arg(long, alias = "delimiter", value_name = "CHARACTER", value_parser = super::args::byte, help_heading = HEADING)]
    separator: Option<u8>,
    /// The character before a quote inside quotes: `"` or `\` [default: "]
    #[arg(long, value_name = "CHARACTER", value_parser = super::args::byte, help_heading = HEADING)]
    escape: Option<u8>,
    /// Remove the white space around the values of CSV
    #[arg(long, help_heading = HEADING)]
    trim: bool,
    /// The meaning of a column that is given as a number, if the header has such names
    #[arg(long, value_enum, help_heading = HEADING)]
    select_by: Option<SelectBy>,
    /// The first record names the columns. A table needs this or --no-header, unless a column is given by name
    #[arg(long, help_heading = HEADING)]
    header: bool,
    /// The first record is data; columns are numbered from 1
    #[arg(long, conflicts_with = "header", help_heading = HEADING)]
    no_header: bool,
    /// Ignore this many first lines of each file
    #[arg(long, value_name = "N", help_heading = HEADING)]
    skip_lines: Option<u32>,
    /// Skip up to this many bad records per task
    #[arg(long, value_name = "N", help_heading = HEADING)]
    pub(super) skip_bad_records: Option<u64>,
    /// Confirm a reading of doubtful input, as the job's failure advises. May be given more than once
    #[arg(long, value_name = "DOUBT", value_delimiter = ',')]
    pub(super) accept: Vec<String>,
}

/// How the numbers in a table are written.
#[derive(Args, Debug)]
pub(super) struct NumberArgs {
    /// The decimal mark, `.` or `,`. With this option, numbers may have thousands separators
    #[arg(long, value_name = "CHARACTER", value_parser = super::args::byte, help_heading = HEADING)]
    decimal_mark: Option<u8>,
    /// A text that stands for a missing number, such as NA. May be given more than once
    #[arg(long, value_name = "TEXT", allow_hyphen_values = true, help_heading = HEADING)]
    missing: Vec<String>,
}

const HEADING: &str = "Tables";

/// The parts of a line that a job works on.
pub(super) enum Selection {
    /// The input is lines of text. The values are those of `--field` and `--separator`.
    Text(Option<u32>, Option<u8>),
    Table(TableOptions),
}

impl TableArgs {
    /// Decides whether the input is a table. `--field` alone keeps it lines of text.
    pub(super) fn select(&self, field: Option<u32>, columns: Vec<String>) -> Result<Selection> {
        let is_table = self.format().is_some()
            || self.header
            || self.no_header
            || self.escape.is_some()
            || self.trim
            || self.select_by.is_some()
            || self.skip_lines.is_some()
            || self.skip_bad_records.is_some()
            || !columns.is_empty();
        if is_table {
            return Ok(Selection::Table(match field {
                Some(field) => self.field_options(vec![field.to_string()])?,
                None => self.options(columns),
            }));
        }
        if self.separator.is_some() && field.is_none() {
            return Err(Failure::usage(
                "--separator needs --field or --column; nothing was changed",
            ));
        }
        Ok(Selection::Text(field, self.separator))
    }

    /// Like [`options`](Self::options), for a job with `--field`, which always reads plain text.
    pub(super) fn field_options(&self, columns: Vec<String>) -> Result<TableOptions> {
        let mut options = self.options(columns);
        if *options.format.get_or_insert(TableFormat::Text) != TableFormat::Text {
            return Err(Failure::usage(
                "--field is for plain text; use --column for CSV and JSON Lines; nothing was changed",
            ));
        }
        options.numbers_are_names = Some(false);
        Ok(options)
    }

    pub(super) fn options(&self, columns: Vec<String>) -> TableOptions {
        let mut options = TableOptions::default();
        options.format = self.format().map(|format| match format {
            Format::Csv | Format::Tsv => TableFormat::Csv,
            Format::Jsonl => TableFormat::JsonLines,
            Format::Text => TableFormat::Text,
        });
        options.separator =
            self.separator.or(matches!(self.format(), Some(Format::Tsv)).then_some(b'\t'));
        options.has_header = (self.header || self.no_header).then_some(self.header);
        options.escape = self.escape;
        options.trims = self.trim;
        options.numbers_are_names = self.select_by.map(|by| by == SelectBy::Name);
        (options.skip_lines, options.columns) = (self.skip_lines.unwrap_or(0), columns);
        options
    }

    fn format(&self) -> Option<Format> {
        let short = [(self.csv, Format::Csv), (self.tsv, Format::Tsv), (self.jsonl, Format::Jsonl)];
        self.format.or(short.into_iter().find_map(|(is_given, format)| is_given.then_some(format)))
    }
}

impl NumberArgs {
    pub(super) fn is_given(&self) -> bool {
        self.decimal_mark.is_some() || !self.missing.is_empty()
    }

    pub(super) fn apply(self, mut options: TableOptions) -> TableOptions {
        (options.decimal_mark, options.missing) = (self.decimal_mark, self.missing);
        options
    }
}
