//! The map side of each built-in job, for the rows of a table.

use synod_error::ErrorMessage;

use super::TableOptions;
use super::number::{self, Number};
use super::rows::Rows;
use crate::builtin::compile_checked;
use crate::builtin::doubts::Doubts;
use crate::builtin::pattern::Pattern;
use crate::builtin::print::Printer;
use crate::builtin::sort;
use crate::builtin::sum::{Decimal, Partials};
use crate::builtin::table::Table;
use crate::functions::{Emit, without_cr};
use crate::sort::key::{self, push_text};
use crate::{Code, Order};

pub(super) struct Mapper<'a> {
    options: &'a TableOptions,
    job: Job,
    /// A buffer for the key of the current row.
    key: Vec<u8>,
}

enum Job {
    Count(Table),
    Sum(Partials),
    Sort(Order),
    Grep { pattern: Pattern, is_inverted: bool, printer: Printer },
}

impl<'a> Mapper<'a> {
    pub(super) fn new(code: &Code, options: &'a TableOptions, printer: Printer) -> Self {
        let job = match code {
            Code::Count(_) if options.summed.is_some() => Job::Sum(Partials::default()),
            Code::Count(_) | Code::Top(..) => Job::Count(Table::default()),
            Code::Sort(order) => Job::Sort(*order),
            Code::Grep { pattern, is_inverted } => {
                Job::Grep { pattern: compile_checked(pattern), is_inverted: *is_inverted, printer }
            }
            Code::Programs { .. } | Code::Functions => {
                unreachable!("only built-in jobs read tables")
            }
        };
        Self { options, job, key: Vec::new() }
    }

    /// Maps the current row. After an error the row has had no effect.
    #[inline]
    pub(super) fn map(
        &mut self,
        row: &Rows<'_>,
        doubts: &mut Doubts,
        out: &mut Emit<'_>,
    ) -> Result<(), ErrorMessage> {
        let Self { options, job, key } = self;
        let columns = options.columns.len();
        if !matches!(job, Job::Sort(Order { is_numeric: true, .. })) {
            row.check_padding(columns, doubts);
        }
        match job {
            Job::Count(table) => table.add(group_key(row, columns, key)),
            Job::Sum(partials) => {
                let number = number::read(row, columns, options, doubts)?;
                let key = group_key(row, columns, key);
                match number {
                    Number::Missing => _ = partials.add_key(key),
                    Number::Short { units, scale } => partials.add(key, units, scale, out),
                    Number::Long(number) => partials.add_long(key, &number, out),
                }
            }
            Job::Sort(order) => {
                start_sort_key(row, *order, options, doubts, key)?;
                sort::emit(key, row.text(), *order, out);
            }
            Job::Grep { pattern, is_inverted, printer } => {
                let mut is_match =
                    |text: &[u8]| pattern.regex.is_match(&pattern.searchable(text, doubts));
                let is_found = match columns {
                    0 => is_match(without_cr(row.text())),
                    _ => (0..columns).any(|column| is_match(row.cell(column))),
                };
                if is_found != *is_inverted {
                    printer.line(row.text(), out);
                }
            }
        }
        Ok(())
    }

    /// Bytes of results that are held in memory.
    pub(super) fn size_bytes(&self) -> usize {
        match &self.job {
            Job::Count(table) => table.size_bytes(),
            Job::Sum(partials) => partials.size_bytes(),
            Job::Sort(..) | Job::Grep { .. } => 0,
        }
    }

    /// Emits the results that are held in memory.
    pub(super) fn flush(&mut self, out: &mut Emit<'_>) {
        match &mut self.job {
            Job::Count(table) => table.empty(out),
            Job::Sum(partials) => partials.empty(out),
            Job::Sort(..) => {}
            Job::Grep { printer, .. } => printer.begin(out),
        }
    }
}

/// The key of a row's group. [`Printer`] takes it apart again.
#[inline]
fn group_key<'a>(row: &'a Rows<'_>, columns: usize, key: &'a mut Vec<u8>) -> &'a [u8] {
    if columns == 1 {
        return row.cell(0);
    }
    key.clear();
    (0..columns).for_each(|column| push_text(key, row.cell(column)));
    key
}

/// Sets `key` to the columns by which a row is sorted.
#[inline]
pub(super) fn start_sort_key(
    row: &Rows<'_>,
    order: Order,
    options: &TableOptions,
    doubts: &mut Doubts,
    key: &mut Vec<u8>,
) -> Result<(), ErrorMessage> {
    key.clear();
    for column in 0..options.columns.len() {
        if !order.is_numeric {
            push_text(key, row.cell(column));
            continue;
        }
        let number = match number::read(row, column, options, doubts)? {
            Number::Missing => {
                // The key of every number starts with a greater byte.
                key.push(0);
                continue;
            }
            Number::Short { units, scale } => Decimal::new(units.into(), scale),
            Number::Long(number) => number,
        };
        key::Decimal::plain(&number.text()).0.push(key);
    }
    Ok(())
}
