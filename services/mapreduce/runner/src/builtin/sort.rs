//! Sorts lines. The CR of a CR LF line end is no part of the key, and is printed with its line.

use std::borrow::Cow;

use super::print::Printer;
use super::warnings::Warnings;
use crate::functions::{Emit, Failed, MapReduce, lines, without_cr};
use crate::sort::key::{Decimal, invert, push_text};
use crate::sort::source::Values;
use crate::spec::{Order, Spec};

pub(crate) struct Sort {
    order: Order,
    is_plain: bool,
    warnings: Warnings,
    printer: Printer,
}

impl Sort {
    pub(super) fn new(order: Order, is_plain: bool, printer: Printer) -> Self {
        Self { order, is_plain, warnings: Warnings::default(), printer }
    }

    /// The key of a line outside a task. No warning is logged.
    pub(crate) fn key_of(order: Order, line: &[u8]) -> Vec<u8> {
        Self::new(order, order.is_plain(), Printer::default()).key(line).into_owned()
    }

    /// The key by which a line is sorted.
    fn key<'a>(&mut self, line: &'a [u8]) -> Cow<'a, [u8]> {
        let Self { order, warnings, .. } = self;
        let line = without_cr(line);
        if order.is_plain() {
            return Cow::Borrowed(line);
        }
        let part = match order.field {
            Some(number) => warnings.field(line, number as usize - 1, order.separator),
            None => Some(line),
        };
        let mut key = Vec::with_capacity(part.map_or(0, <[u8]>::len) + line.len() + 10);
        match part {
            Some(part) if order.is_numeric => warnings.number(line, part).push(&mut key),
            None if order.is_numeric => Decimal::plain(b"0").0.push(&mut key),
            _ if order.field.is_some() => push_text(&mut key, part.unwrap_or_default()),
            _ => {}
        }
        push_text(&mut key, line);
        if order.is_reversed {
            invert(&mut key);
        }
        Cow::Owned(key)
    }
}

impl MapReduce for Sort {
    fn map(&mut self, line: &[u8], out: &mut Emit<'_>) -> Result<(), Failed> {
        match self.key(line) {
            Cow::Borrowed(key) => out.emit(key, &line[key.len()..]),
            Cow::Owned(key) => out.emit(key, line),
        }
        Ok(())
    }

    /// No line can fail, so the current line is not recorded.
    fn map_lines(&mut self, text: &[u8], out: &mut Emit<'_>) -> Result<(), Failed> {
        lines(text).try_for_each(|line| self.map(line, out))
    }

    fn end(&mut self, out: &mut Emit<'_>) -> Result<(), Failed> {
        self.warnings.report(out);
        self.printer.begin(out);
        Ok(())
    }

    fn reduce(
        &mut self,
        key: &[u8],
        values: &mut Values<'_>,
        out: &mut Emit<'_>,
    ) -> Result<(), Failed> {
        while let Some(value) = values.next() {
            match (self.is_plain, value) {
                (true, []) => self.printer.line(key, out),
                (true, cr) => self.printer.line(&[key, cr].concat(), out),
                (false, line) => self.printer.line(line, out),
            }
            if self.order.is_unique {
                break;
            }
        }
        Ok(())
    }
}

/// Whether a key followed by its value is the line that was read.
pub(super) fn is_plain(spec: &Spec, order: Order) -> bool {
    order.is_plain() && spec.table.is_none()
}

/// Whether a reduce only has to print each key followed by its value.
pub(crate) fn is_copied(spec: &Spec, order: Order) -> bool {
    is_plain(spec, order) && !order.is_unique && !spec.json_results
}

impl Order {
    /// Whether a line is its own key.
    fn is_plain(self) -> bool {
        self == Self { is_unique: self.is_unique, ..Self::default() }
    }
}
