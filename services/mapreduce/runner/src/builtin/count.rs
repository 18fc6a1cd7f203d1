//! The count and top jobs. Each map counts in memory, so that little has to be sorted.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use super::items::Finder;
use super::print::Printer;
use super::similar::SimilarKeys;
use super::table::Table;
use super::warnings::{Kind, Warnings};
use crate::Items;
use crate::functions::{Emit, Failed, MapReduce};
use crate::sort::source::Values;

pub(super) struct Count {
    items: Finder,
    table: Table,
    warnings: Warnings,
    similar: SimilarKeys,
    printer: Printer,
    max_bytes: usize,
    /// For a top job, the number of items wanted; `best` holds the leaders so far. Ties go to the
    /// item that sorts first.
    most: Option<usize>,
    best: BinaryHeap<Reverse<(u64, Reverse<Vec<u8>>)>>,
}

impl Count {
    pub(super) fn new(
        items: &Items,
        most: Option<usize>,
        max_bytes: usize,
        printer: Printer,
    ) -> Self {
        let (items, table) = (Finder::new(items), Table::default());
        Self {
            items,
            table,
            warnings: Warnings::default(),
            similar: SimilarKeys::default(),
            printer,
            max_bytes,
            most,
            best: BinaryHeap::new(),
        }
    }

    fn print(&mut self, item: &[u8], count: u64, out: &mut Emit<'_>) {
        if self.printer.splits(item) {
            self.warnings.note(Kind::TabInKey, item);
        }
        self.printer.row(item, [("count", count.to_string().as_bytes())], out);
    }

    fn flush(&mut self, out: &mut Emit<'_>) {
        // Any prose has words that differ only in case, so only fields are compared.
        if matches!(self.items, Finder::Field(..)) {
            self.table.sample(&mut self.similar);
        }
        self.table.empty(out);
    }
}

impl MapReduce for Count {
    fn map(&mut self, record: &[u8], out: &mut Emit<'_>) -> Result<(), Failed> {
        self.map_lines(record, out)
    }

    fn map_lines(&mut self, lines: &[u8], out: &mut Emit<'_>) -> Result<(), Failed> {
        let Self { items, table, warnings, .. } = self;
        items.find(lines, warnings, |item| table.add(item));
        if self.table.size_bytes() > self.max_bytes {
            self.flush(out);
        }
        Ok(())
    }

    fn end(&mut self, out: &mut Emit<'_>) -> Result<(), Failed> {
        self.flush(out);
        self.similar.report(&mut self.warnings);
        for Reverse((count, Reverse(item))) in std::mem::take(&mut self.best).into_sorted_vec() {
            self.print(&item, count, out);
        }
        self.warnings.report(out);
        Ok(())
    }

    fn combines(&self) -> bool {
        true
    }

    fn combine(
        &mut self,
        key: &[u8],
        values: &mut Values<'_>,
        out: &mut Emit<'_>,
    ) -> Result<(), Failed> {
        out.emit(key, values.sum().to_string());
        Ok(())
    }

    fn reduce(
        &mut self,
        key: &[u8],
        values: &mut Values<'_>,
        out: &mut Emit<'_>,
    ) -> Result<(), Failed> {
        let count = values.sum();
        let Some(most) = self.most else {
            self.print(key, count, out);
            return Ok(());
        };
        let is_better = self.best.peek().is_none_or(|Reverse((least, _))| count > *least);
        if self.best.len() < most || is_better {
            self.best.push(Reverse((count, Reverse(key.to_vec()))));
        }
        if self.best.len() > most {
            self.best.pop();
        }
        Ok(())
    }
}
