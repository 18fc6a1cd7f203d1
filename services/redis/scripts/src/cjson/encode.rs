//! `cjson.encode`.

use std::io::Write as _;

use mlua::{Error, Function, Result, Table, Value};

use super::{InvalidNumbers, Settings};
use crate::convert::{as_number, decimal_digits, without_exponent};
use crate::native::{Invocation, MAX_DEPTH, type_name};

pub(super) fn encode(call: &Invocation<'_>, settings: Settings) -> Result<Value> {
    let next = call.lua.globals().raw_get("next")?;
    let mut encoder = Encoder { call, settings, next, out: Vec::with_capacity(128) };
    encoder.document(call.arguments[0].clone())?;
    call.lua.create_string(encoder.out).map(Value::String)
}

/// An array or object whose end has not been written.
enum Open {
    Array { table: Table, length: usize, written: usize },
    Object { table: Table, last_key: Value },
}

struct Encoder<'a> {
    call: &'a Invocation<'a>,
    settings: Settings,
    /// Lua's `next`. The iterators of mlua borrow their table, so `Open` cannot hold them.
    next: Function,
    out: Vec<u8>,
}

impl Encoder<'_> {
    /// Writes `value` without recursion, because 1,000 levels could overflow the thread's stack.
    fn document(&mut self, mut value: Value) -> Result<()> {
        let mut open = Vec::new();
        loop {
            if let Value::Table(table) = value {
                let length = self.array_length(&table, open.len() + 1)?;
                self.out.push(if length == 0 { b'{' } else { b'[' });
                open.push(match length {
                    0 => Open::Object { table, last_key: Value::Nil },
                    _ => Open::Array { table, length, written: 0 },
                });
            } else {
                self.scalar(&value)?;
            }

            value = loop {
                let Some(innermost) = open.last_mut() else { return Ok(()) };
                if let Some(item) = self.advance(innermost)? {
                    break item;
                }
                open.pop();
            };
        }
    }

    /// Writes all that precedes the table's next value, and returns that value. After the last
    /// value, writes the table's end.
    fn advance(&mut self, open: &mut Open) -> Result<Option<Value>> {
        match open {
            Open::Array { length, written, .. } if written == length => {
                self.call.append(&mut self.out, b"]").map(|()| None)
            }
            Open::Array { table, written, .. } => {
                if *written > 0 {
                    self.out.push(b',');
                }
                *written += 1;
                table.raw_get(*written).map(Some)
            }
            Open::Object { table, last_key } => {
                let (key, value): (Value, Value) = self.next.call((&*table, &*last_key))?;
                if key.is_nil() {
                    return self.call.append(&mut self.out, b"}").map(|()| None);
                }
                if !last_key.is_nil() {
                    self.out.push(b',');
                }
                self.key(&key)?;
                *last_key = key;
                Ok(Some(value))
            }
        }
    }

    /// The highest index of an array, or 0 for a table that becomes an object.
    fn array_length(&self, table: &Table, depth: usize) -> Result<usize> {
        if depth > self.settings.encode_max_depth.min(MAX_DEPTH) {
            let message = format!("Cannot serialise, excessive nesting ({depth})");
            return Err(self.call.error(message));
        }
        self.call.check_time()?;

        let (mut highest, mut count) = (0, 0_usize);
        for pair in table.pairs::<Value, Value>() {
            self.call.step()?;
            let Value::Integer(index @ 1..) = pair?.0 else { return Ok(0) };
            highest = highest.max(index as usize);
            count += 1;
        }

        let Settings { converts_sparse, sparse_ratio, sparse_safe, .. } = self.settings;
        if sparse_ratio == 0 || highest <= count.saturating_mul(sparse_ratio).max(sparse_safe) {
            Ok(highest)
        } else if converts_sparse {
            Ok(0)
        } else {
            Err(self.refuse("table", "excessively sparse array"))
        }
    }

    fn key(&mut self, key: &Value) -> Result<()> {
        if let Value::String(text) = key {
            self.string(&text.as_bytes())?;
        } else if let Some(number) = as_number(key) {
            self.out.push(b'"');
            self.number(number)?;
            self.out.push(b'"');
        } else {
            return Err(self.refuse(type_name(key), "table key must be a number or string"));
        }
        self.call.append(&mut self.out, b":")
    }

    fn scalar(&mut self, value: &Value) -> Result<()> {
        self.call.step()?;
        self.call.check_size(self.out.len())?;
        let word: &[u8] = match value {
            Value::String(text) => return self.string(&text.as_bytes()),
            Value::Integer(number) => return self.number(*number as f64),
            Value::Number(number) => return self.number(*number),
            Value::Boolean(true) => b"true",
            Value::Boolean(false) => b"false",
            _ if value.is_nil() || value.is_null() => b"null",
            _ => return Err(self.refuse(type_name(value), "type not supported")),
        };
        self.call.append(&mut self.out, word)
    }

    fn string(&mut self, mut text: &[u8]) -> Result<()> {
        let needs_escape = |byte: &u8| matches!(byte, 0..0x20 | b'"' | b'/' | b'\\' | 0x7f);
        self.out.push(b'"');
        while let Some(position) = text.iter().position(needs_escape) {
            self.call.step()?;
            self.call.append(&mut self.out, &text[..position])?;
            match text[position] {
                0x08 => self.out.extend(b"\\b"),
                0x0c => self.out.extend(b"\\f"),
                b'\t' => self.out.extend(b"\\t"),
                b'\n' => self.out.extend(b"\\n"),
                b'\r' => self.out.extend(b"\\r"),
                byte @ (b'"' | b'/' | b'\\') => self.out.extend([b'\\', byte]),
                byte => write!(self.out, "\\u{byte:04x}")?,
            }
            text = &text[position + 1..];
        }
        self.call.append(&mut self.out, text)?;
        self.call.append(&mut self.out, b"\"")
    }

    fn number(&mut self, number: f64) -> Result<()> {
        if number.is_finite() {
            return self.finite_number(number);
        }
        let word: &[u8] = match self.settings.invalid_numbers {
            InvalidNumbers::Refused => return Err(self.refuse("number", "must not be NaN or Inf")),
            InvalidNumbers::Null => b"null",
            InvalidNumbers::Written if number.is_nan() => b"nan",
            InvalidNumbers::Written if number < 0.0 => b"-inf",
            InvalidNumbers::Written => b"inf",
        };
        self.call.append(&mut self.out, word)
    }

    /// Writes a number as C's format `%.14g` does, with the configured precision.
    fn finite_number(&mut self, number: f64) -> Result<()> {
        if number.is_sign_negative() {
            self.out.push(b'-');
        }
        let (number, precision) = (number.abs(), self.settings.precision);
        if number.fract() == 0.0 && (number as u64) < 10_u64.pow(precision as u32) {
            return Ok(write!(self.out, "{}", number as u64)?);
        }

        let (digits, exponent) = decimal_digits(&format!("{number:.*e}", precision - 1));
        if (-4..precision as i32).contains(&exponent) {
            self.out.extend(without_exponent(&digits, exponent).bytes());
        } else {
            write!(self.out, "{}e{exponent:+03}", without_exponent(&digits, 0))?;
        }
        Ok(())
    }

    fn refuse(&self, type_name: &str, reason: &str) -> Error {
        self.call.error(format_args!("Cannot serialise {type_name}: {reason}"))
    }
}
