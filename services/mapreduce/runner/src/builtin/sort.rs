//! All lines in order. Keys are made such that their bytes compare as the lines should.

use std::borrow::Cow;

use super::items::field;
use crate::functions::{Emit, Failed, MapReduce, lines};
use crate::sort::source::Values;
use crate::spec::Order;

pub(crate) struct Sort(pub(crate) Order);

impl MapReduce for Sort {
    fn map(&mut self, line: &[u8], out: &mut Emit<'_>) -> Result<(), Failed> {
        match key(self.0, line) {
            Cow::Borrowed(line) => out.emit(line, ""),
            Cow::Owned(key) => out.emit(key, line),
        }
        Ok(())
    }

    /// Nothing can be wrong with a line, so none has to be remembered.
    fn map_lines(&mut self, text: &[u8], out: &mut Emit<'_>) -> Result<(), Failed> {
        lines(text).try_for_each(|line| self.map(line, out))
    }

    fn reduce(
        &mut self,
        key: &[u8],
        values: &mut Values<'_>,
        out: &mut Emit<'_>,
    ) -> Result<(), Failed> {
        while let Some(value) = values.next() {
            out.emit(if self.0.is_plain() { key } else { value }, "");
            if self.0.is_unique {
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

/// The key by which a line is sorted: the line itself, if it is sorted as a whole.
pub(crate) fn key(order: Order, line: &[u8]) -> Cow<'_, [u8]> {
    if order.is_plain() {
        return Cow::Borrowed(line);
    }
    let part = match order.field {
        Some(number) => field(line, number as usize - 1, order.separator).unwrap_or(&[]),
        None => line,
    };
    let mut key = Vec::with_capacity(part.len() + line.len() + 10);
    if order.is_numeric {
        key.extend_from_slice(&sortable(part));
    } else if order.field.is_some() {
        key.extend_from_slice(part);
        key.push(END);
    }
    key.extend_from_slice(line);
    key.push(END);
    if order.is_reversed {
        key.iter_mut().for_each(|byte| *byte = !*byte);
    }
    Cow::Owned(key)
}

/// Below all that is in a text: so a field comes before those that begin with it, and after them in reverse.
const END: u8 = 0;

/// The number that a text begins with, such that its bytes compare as numbers do; 0 if there is none.
fn sortable(text: &[u8]) -> [u8; 8] {
    let text = text.trim_ascii_start();
    let is_part = |byte: &u8| matches!(byte, b'0'..=b'9' | b'.' | b'-' | b'+' | b'e' | b'E');
    let mut length = text.iter().take_while(|byte| is_part(byte)).count();
    let number = loop {
        let number = std::str::from_utf8(&text[..length]).ok().and_then(|it| it.parse().ok());
        match number {
            Some(number) => break number,
            None if length == 0 => break 0.0,
            None => length -= 1,
        }
    };
    let bits = f64::to_bits(number + 0.0);
    let is_negative = bits >> 63 == 1;
    (if is_negative { !bits } else { bits | 1 << 63 }).to_be_bytes()
}
