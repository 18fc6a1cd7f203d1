//! The built-in jobs over tables: CSV, JSON Lines, and text with numbered fields.
//!
//! ```text
//!   layout (header) ─▶ boundary ─▶ rows (csv, json) ─▶ mappers (number)
//! ```
//!
//! Each [`task`] reads the layout from the start of its file, so files may order their columns
//! differently.

mod boundary;
mod csv;
mod header;
mod json;
mod layout;
mod mappers;
mod number;
mod options;
mod rows;
mod task;

use std::io;

use self::layout::Layout;
use self::mappers::start_sort_key;
use self::rows::{BadRow, Rows};
use super::doubts::{Doubt, Doubts, check_names, shown};
use crate::input::InputFile;
use crate::{Code, Items, JobError, Order, Spec};

pub use options::{TableFormat, TableOptions};
pub(crate) use task::map;

/// Number of files whose columns are checked before the job starts. Each task checks its own.
const CHECKED_FILES: usize = 16;

/// Refuses to sort plain lines, or to count their fields, in a file that is named like CSV.
fn check_lines(spec: &Spec, files: &[InputFile]) -> Result<(), JobError> {
    let doubt = match spec.code {
        Code::Count(Items::Field(..)) | Code::Top(Items::Field(..), _) => Doubt::ReadAsLines,
        Code::Sort(_) if !spec.sorts_lines => Doubt::SortedAsLines,
        _ => return Ok(()),
    };
    match files.iter().find(|file| has_csv_extension(file)) {
        Some(file) => Err(JobError::usage(format!("{}: {doubt}", file.path.display()))),
        None => Ok(()),
    }
}

/// Checks the table options of a job against its input, and completes them.
pub(crate) fn prepare(spec: &mut Spec, files: &[InputFile]) -> Result<(), JobError> {
    check_names(spec)?;
    let doubts = Doubts::new(spec);
    let Some(options) = &mut spec.table else { return check_lines(spec, files) };
    check(&spec.code, options).map_err(JobError::usage)?;
    let unreadable = |error| JobError::usage(format!("cannot read {error}"));
    let first = files.iter().find_map(|file| Layout::read(file, options).transpose());
    options.header =
        first.transpose().map_err(unreadable)?.map_or(Vec::new(), |first| first.header);
    for file in files.iter().take(CHECKED_FILES) {
        layout_of(file, &spec.code, options, &doubts).map_err(unreadable)?;
    }
    Ok(())
}

fn check(code: &Code, options: &TableOptions) -> Result<(), &'static str> {
    let (needs_column, reads_numbers) = match code {
        Code::Count(Items::Lines) if options.summed.is_some() => (false, true),
        _ if options.summed.is_some() => return Err("only a count of lines can sum a column"),
        Code::Count(Items::Lines) | Code::Top(Items::Lines, _) => (true, false),
        Code::Sort(Order { field: None, is_numeric, .. }) => (*is_numeric, *is_numeric),
        Code::Grep { .. } => (false, false),
        _ => {
            return Err(
                "only the built-in jobs read tables, and they take columns instead of items",
            );
        }
    };
    let is_json = options.format == Some(TableFormat::JsonLines);
    let rules = [
        (needs_column && options.columns.is_empty(), "name a column with --column"),
        (options.wanted().count() > json::MAX_PATHS, "a job reads at most 64 columns"),
        (is_json && options.has_header.is_some(), "JSON Lines has no header"),
        (
            matches!(options.separator, Some(b'"' | b'\n' | b'\r')),
            "a quote or line end cannot be the separator",
        ),
        (!matches!(options.escape, None | Some(b'"' | b'\\')), "the escape character is \" or \\"),
        (
            (options.escape.is_some() || options.trims)
                && options.format == Some(TableFormat::Text),
            "--escape and --trim are for CSV",
        ),
        (
            options.escape.is_some() && options.escape == options.separator,
            "the escape character cannot be the separator",
        ),
        (!matches!(options.decimal_mark, None | Some(b'.' | b',')), "the decimal mark is . or ,"),
        (
            !reads_numbers && (options.decimal_mark.is_some() || !options.missing.is_empty()),
            "--decimal-mark and --missing are for `sum` and `sort --numeric`",
        ),
    ];
    rules.into_iter().find(|(is_broken, _)| *is_broken).map_or(Ok(()), |(_, what)| Err(what))
}

/// Whether a file is named like `a.csv` or `a.tsv.gz`.
fn has_csv_extension(file: &InputFile) -> bool {
    has_extension(file, "csv") || has_extension(file, "tsv")
}

fn has_extension(file: &InputFile, wanted: &str) -> bool {
    let name = file.path.file_name().unwrap_or_default().to_string_lossy();
    name.split('.').skip(1).any(|extension| extension.eq_ignore_ascii_case(wanted))
}

/// The layout of a file, unless it is in doubt. Jobs that print whole rows need the same header in
/// all files.
fn layout_of(
    file: &InputFile,
    code: &Code,
    options: &TableOptions,
    doubts: &Doubts,
) -> io::Result<Option<Layout>> {
    let Some(layout) = Layout::read(file, options)? else { return Ok(None) };
    let prints_rows = matches!(code, Code::Sort(_) | Code::Grep { .. });
    let doubt = layout.doubts.iter().find(|(doubt, _)| !doubts.accepts(*doubt));
    let what = if prints_rows && !layout.has_header(&options.header) {
        "its header differs from that of the first file (if the files have none, pass --no-header)"
            .to_owned()
    } else if let Some((doubt, text)) = doubt {
        format!("{:?}: {doubt}", shown(text))
    } else {
        return Ok(Some(layout));
    };
    Err(io::Error::new(io::ErrorKind::InvalidData, format!("{}: {what}", file.path.display())))
}

/// Finds the sort keys in samples of tables.
#[derive(Default)]
pub(crate) struct Sampler<'a> {
    /// The file of the last sample, and its layout if it has one.
    last: Option<(&'a InputFile, Option<Layout>)>,
}

impl<'a> Sampler<'a> {
    /// The keys of a sample of a file. The sample may start inside quotes, so bad rows are ignored.
    pub(crate) fn keys(
        &mut self,
        file: &'a InputFile,
        text: &[u8],
        order: Order,
        options: &TableOptions,
    ) -> Vec<Vec<u8>> {
        // Reading a layout costs more than a sample.
        self.last.take_if(|(last, _)| *last != file);
        let read = || (file, Layout::read(file, options).ok().flatten());
        let (_, Some(layout)) = self.last.get_or_insert_with(read) else { return Vec::new() };

        let lines = memchr::memrchr(b'\n', text).map_or(0, |end| end + 1);
        let (mut rows, mut doubts) = (Rows::new(&text[..lines], layout), Doubts::default());
        let (mut keys, mut key) = (Vec::new(), Vec::new());
        loop {
            match rows.advance(&mut doubts) {
                Ok(false) | Err(BadRow::Quotes(_)) => return keys,
                Ok(true)
                    if start_sort_key(&rows, order, options, &mut doubts, &mut key).is_ok() =>
                {
                    super::sort::end_key(&mut key, rows.text(), order);
                    keys.push(key.clone());
                }
                Ok(true) | Err(BadRow::Content(_)) => {}
            }
        }
    }
}

#[cfg(test)]
mod tests;
