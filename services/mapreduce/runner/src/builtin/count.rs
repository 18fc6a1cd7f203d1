//! The count and top jobs. Each map counts in memory, so that little has to be sorted.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use super::doubts::Doubts;
use super::items::Finder;
use super::print::Printer;
use super::table::Table;
use crate::Items;
use crate::functions::{Emit, Failed, MapReduce};
use crate::sort::source::Values;

pub(super) struct Count {
    items: Finder,
    table: Table,
    doubts: Doubts,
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
        doubts: Doubts,
    ) -> Self {
        let (items, table) = (Finder::new(items), Table::default());
        Self { items, table, doubts, printer, max_bytes, most, best: BinaryHeap::new() }
    }

    fn print(&mut self, item: &[u8], count: u64, out: &mut Emit<'_>) {
        self.printer.row(item, [("count", count.to_string().as_bytes())], out);
    }
}

impl MapReduce for Count {
    fn map(&mut self, record: &[u8], out: &mut Emit<'_>) -> Result<(), Failed> {
        self.map_lines(record, out)
    }

    fn map_lines(&mut self, lines: &[u8], out: &mut Emit<'_>) -> Result<(), Failed> {
        let Self { items, table, doubts, .. } = self;
        items.find(lines, doubts, |item| table.add(item));
        doubts.fail(out);
        if self.table.size_bytes() > self.max_bytes {
            self.table.empty(out);
        }
        Ok(())
    }

    fn end(&mut self, out: &mut Emit<'_>) -> Result<(), Failed> {
        self.table.empty(out);
        for Reverse((count, Reverse(item))) in std::mem::take(&mut self.best).into_sorted_vec() {
            self.print(&item, count, out);
        }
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
