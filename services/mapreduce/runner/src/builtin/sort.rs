//! Sorts lines. The CR of a CR LF line end is no part of the key, and is printed with its line.
//!
//! A key ends with its line, which decides between equal fields. A record has one of three forms:
//!
//! | key | value |
//! |---|---|
//! | the line, if the order is plain | the CR, if there is one |
//! | fields, line | [`IN_KEY`], the offset of the line in the key, and the CR if there is one |
//! | fields, line | the line, if the second form cannot be used |

use synod_mapreduce_core::Task;

use super::doubts::Doubts;
use super::print::Printer;
use crate::failure::Try;
use crate::functions::{Emit, Failed, MapReduce, lines, without_cr};
use crate::sort::key::{Decimal, invert, push_text};
use crate::sort::source::{Source, Values};
use crate::spec::{Order, Spec};

/// The first byte of a value whose line is in the key. No line or record starts with it.
const IN_KEY: u8 = b'\n';

pub(crate) struct Sort {
    order: Order,
    is_plain: bool,
    doubts: Doubts,
    printer: Printer,
    /// Holds the current key of a map, or the current line of a reduce.
    buffer: Vec<u8>,
}

impl Sort {
    pub(super) fn new(order: Order, is_plain: bool, printer: Printer, doubts: Doubts) -> Self {
        Self { order, is_plain, doubts, printer, buffer: Vec::new() }
    }

    /// The key of a line outside a task. Doubts are left to the task that reads the line.
    pub(crate) fn key_of(order: Order, line: &[u8]) -> Vec<u8> {
        if order.is_plain() {
            return without_cr(line).to_vec();
        }
        let mut sort = Self::new(order, false, Printer::default(), Doubts::default());
        sort.set_fields(without_cr(line));
        end_key(&mut sort.buffer, line, order);
        sort.buffer
    }

    /// Starts a key in the buffer, with the part of the line that is compared first.
    fn set_fields(&mut self, line: &[u8]) {
        let Self { order, doubts, buffer: key, .. } = self;
        let part = match order.field {
            Some(number) => doubts.field(line, number as usize - 1, order.separator),
            None => Some(line),
        };
        key.clear();
        match part {
            Some(part) if order.is_numeric => doubts.number(line, part).push(key),
            None if order.is_numeric => Decimal::plain(b"0").0.push(key),
            _ if order.field.is_some() => push_text(key, part.unwrap_or_default()),
            _ => {}
        }
    }

    /// Prints the line of a record.
    #[inline]
    fn print(&mut self, key: &[u8], value: &[u8], out: &mut Emit<'_>) {
        let (text, cr, is_inverted) = match value {
            cr if self.is_plain => (key, cr, false),
            [IN_KEY, start, cr @ ..] => {
                (&key[usize::from(*start)..key.len() - 1], cr, self.order.is_reversed)
            }
            line => (line, &[][..], false),
        };
        if cr.is_empty() && !is_inverted {
            return self.printer.line(text, out);
        }
        self.buffer.clear();
        self.buffer.extend_from_slice(text);
        if is_inverted {
            invert(&mut self.buffer);
        }
        self.buffer.extend_from_slice(cr);
        self.printer.line(&self.buffer, out);
    }
}

/// Completes a key that has the fields of `line`.
#[inline]
pub(super) fn end_key(key: &mut Vec<u8>, line: &[u8], order: Order) {
    push_text(key, without_cr(line));
    if order.is_reversed {
        invert(key);
    }
}

/// Completes a key that has the fields of `line`, and emits the record.
#[inline]
pub(super) fn emit(key: &mut Vec<u8>, line: &[u8], order: Order, out: &mut Emit<'_>) {
    let start = key.len();
    end_key(key, line, order);
    let text_bytes = without_cr(line).len();
    let has_escapes = key.len() > start + text_bytes + 1;
    match u8::try_from(start) {
        Ok(start) if !has_escapes => {
            out.emit(key, &[IN_KEY, start, b'\r'][..2 + line.len() - text_bytes]);
        }
        _ => out.emit(key, line),
    }
}

/// The reduce of a job that keeps equal lines. It is faster because it does not group the records.
pub(crate) fn print_all(
    spec: &Spec,
    order: Order,
    task: Task,
    records: &mut impl Source,
    out: &mut Emit<'_>,
) -> Try<()> {
    assert!(!order.is_unique, "equal lines are kept");
    let printer = Printer::new(spec, task);
    let mut sort = Sort::new(order, is_plain(spec, order), printer, Doubts::default());
    sort.printer.begin(out);
    while out.failure.is_none() && records.advance()? {
        sort.print(records.key(), records.value(), out);
    }
    out.failure.take().map_or(Ok(()), Err)
}

impl MapReduce for Sort {
    fn map(&mut self, line: &[u8], out: &mut Emit<'_>) -> Result<(), Failed> {
        let text = without_cr(line);
        if self.order.is_plain() {
            out.emit(text, &line[text.len()..]);
        } else {
            self.set_fields(text);
            self.doubts.fail(out);
            emit(&mut self.buffer, line, self.order, out);
        }
        Ok(())
    }

    /// No line is skipped, so the current line is not recorded.
    fn map_lines(&mut self, text: &[u8], out: &mut Emit<'_>) -> Result<(), Failed> {
        lines(text).try_for_each(|line| self.map(line, out))
    }

    fn end(&mut self, out: &mut Emit<'_>) -> Result<(), Failed> {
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
            self.print(key, value, out);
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
