//! Sorts lines. The CR of a CR LF line end is no part of the key, and is printed with its line.

use std::borrow::Cow;

use super::warnings::Warnings;
use crate::functions::{Emit, Failed, MapReduce, lines, without_cr};
use crate::sort::key::{Decimal, invert, push_text};
use crate::sort::source::Values;
use crate::spec::Order;

pub(crate) struct Sort {
    order: Order,
    warnings: Warnings,
}

impl Sort {
    pub(super) fn new(order: Order) -> Self {
        Self { order, warnings: Warnings::default() }
    }

    /// The key of a line outside a task. No warning is logged.
    pub(crate) fn key_of(order: Order, line: &[u8]) -> Vec<u8> {
        Self::new(order).key(line).into_owned()
    }

    /// The key by which a line is sorted.
    fn key<'a>(&mut self, line: &'a [u8]) -> Cow<'a, [u8]> {
        let Self { order, warnings } = self;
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
        Ok(())
    }

    fn reduce(
        &mut self,
        key: &[u8],
        values: &mut Values<'_>,
        out: &mut Emit<'_>,
    ) -> Result<(), Failed> {
        while let Some(value) = values.next() {
            match (self.order.is_plain(), value) {
                (true, []) => out.emit(key, ""),
                (true, cr) => out.emit([key, cr].concat(), ""),
                (false, line) => out.emit(line, ""),
            }
            if self.order.is_unique {
                break;
            }
        }
        Ok(())
    }
}

impl Order {
    /// Whether a line is its own key.
    pub(crate) fn is_plain(self) -> bool {
        self == Self { is_unique: self.is_unique, ..Self::default() }
    }
}
