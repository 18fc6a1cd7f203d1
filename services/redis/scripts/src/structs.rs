//! The `struct` library: binary records, with the sizes of a little-endian 64-bit machine.

use mlua::{Lua, LuaString, MultiValue, Result, Table, Value};

use crate::native::{Budget, Invocation, MAX_RESULTS};

const MAX_INTEGER_BYTES: usize = 32;
/// The alignment that `!` selects without a number.
const NATIVE_ALIGNMENT: usize = 8;

pub(crate) fn library(lua: &Lua, budget: &Budget) -> Result<Table> {
    lua.create_table_from([
        ("pack", budget.function(lua, pack)?),
        ("unpack", budget.function(lua, unpack)?),
        ("size", budget.function(lua, size)?),
    ])
}

#[derive(Clone, Copy, PartialEq)]
enum Kind {
    Signed,
    Unsigned,
    Float,
    Padding,
    /// A string of fixed size. The size 0 stands for a size that the data gives.
    Characters,
    /// A string that ends with a zero byte.
    Terminated,
}

struct Field {
    kind: Kind,
    size: usize,
    /// The offset of the field after alignment.
    start: usize,
}

/// The unread part of a format, and the options that it has selected so far.
struct Format<'a> {
    call: &'a Invocation<'a>,
    rest: &'a [u8],
    is_big_endian: bool,
    alignment: usize,
}

impl<'a> Format<'a> {
    fn new(call: &'a Invocation<'a>, text: &'a [u8]) -> Self {
        Self { call, rest: text, is_big_endian: false, alignment: 1 }
    }

    /// The next field, which starts at `offset` or later.
    fn field(&mut self, offset: usize) -> Result<Option<Field>> {
        while let Some(&letter @ 1..) = self.rest.split_off_first() {
            self.call.step()?;
            let integer = if letter.is_ascii_lowercase() { Kind::Signed } else { Kind::Unsigned };
            let (kind, size) = match letter {
                b'b' | b'B' => (integer, 1),
                b'h' | b'H' => (integer, 2),
                b'l' | b'L' | b'T' => (integer, 8),
                b'i' | b'I' => (integer, self.integer_size()?),
                b'f' => (Kind::Float, 4),
                b'd' => (Kind::Float, 8),
                b'x' => (Kind::Padding, 1),
                b'c' => (Kind::Characters, self.count(1)?),
                b's' => (Kind::Terminated, 0),
                _ => {
                    self.option(letter)?;
                    continue;
                }
            };
            // The masks give Valkey's padding also for sizes that are not powers of two.
            let unit = if kind == Kind::Characters { 1 } else { size.clamp(1, self.alignment) };
            let padding = (unit - (offset & (unit - 1))) & (unit - 1);
            return Ok(Some(Field { kind, size, start: offset + padding }));
        }
        Ok(None)
    }

    fn option(&mut self, letter: u8) -> Result<()> {
        match letter {
            b' ' => {}
            b'<' | b'>' => self.is_big_endian = letter == b'>',
            b'!' => {
                self.alignment = self.count(NATIVE_ALIGNMENT)?;
                if !self.alignment.is_power_of_two() {
                    let message = format!("alignment {} is not a power of 2", self.alignment);
                    return Err(self.call.error(message));
                }
            }
            _ => {
                let reason = format!("invalid format option '{}'", char::from(letter));
                return Err(self.call.bad_argument(1, reason));
            }
        }
        Ok(())
    }

    fn integer_size(&mut self) -> Result<usize> {
        match self.count(4)? {
            size @ ..=MAX_INTEGER_BYTES => Ok(size),
            size => Err(self.call.error(format_args!(
                "integral size {size} is larger than limit of {MAX_INTEGER_BYTES}"
            ))),
        }
    }

    /// The number after a letter.
    fn count(&mut self, default: usize) -> Result<usize> {
        let length = self.rest.iter().take_while(|byte| byte.is_ascii_digit()).count();
        let Some(digits @ [_, ..]) = self.rest.split_off(..length) else { return Ok(default) };
        let count = String::from_utf8_lossy(digits).parse::<i32>();
        count.map(|count| count as usize).map_err(|_| self.call.error("integral size overflow"))
    }

    /// Appends `bits` as `size` bytes. Bytes beyond the eighth are 0, also for negative numbers.
    fn write(&self, out: &mut Vec<u8>, bits: u64, size: usize) {
        let start = out.len();
        out.extend(bits.to_le_bytes());
        out.resize(start + size, 0);
        if self.is_big_endian {
            out[start..].reverse();
        }
    }

    /// The lowest 64 bits of the integer in `bytes`.
    fn read(&self, bytes: &[u8]) -> u64 {
        let shift_in = |bits: u64, byte: &u8| bits << 8 | u64::from(*byte);
        if self.is_big_endian {
            bytes.iter().fold(0, shift_in)
        } else {
            bytes.iter().rfold(0, shift_in)
        }
    }
}

fn pack(call: &Invocation<'_>) -> Result<LuaString> {
    let text = call.string(1)?.as_bytes();
    let mut format = Format::new(call, &text);
    let mut out = Vec::new();
    let mut position = 1;
    while let Some(Field { kind, size, start }) = format.field(out.len())? {
        call.check_size(start)?;
        out.resize(start, 0);
        position += usize::from(kind != Kind::Padding);
        match kind {
            Kind::Padding => out.push(0),
            Kind::Signed | Kind::Unsigned => {
                let number = call.number(position)?;
                let bits =
                    if number < 0.0 { (number as i64).cast_unsigned() } else { number as u64 };
                format.write(&mut out, bits, size);
            }
            Kind::Float => {
                let number = call.number(position)?;
                let bits =
                    if size == 4 { (number as f32).to_bits().into() } else { number.to_bits() };
                format.write(&mut out, bits, size);
            }
            Kind::Characters | Kind::Terminated => {
                let string = call.string(position)?.as_bytes();
                let part = if size == 0 { Some(&*string) } else { string.get(..size) };
                // Valkey names the following argument in this error.
                let part =
                    part.ok_or_else(|| call.bad_argument(position + 1, "string too short"))?;
                call.append(&mut out, part)?;
                out.extend((kind == Kind::Terminated).then_some(0));
            }
        }
    }
    call.lua.create_string(out)
}

/// Returns the fields, and then the position of the first unread byte.
fn unpack(call: &Invocation<'_>) -> Result<MultiValue> {
    let text = call.string(1)?.as_bytes();
    let data = call.string(2)?.as_bytes();
    let too_short = || call.bad_argument(2, "data string too short");
    let mut offset = match call.optional_integer(3)?.unwrap_or(1) {
        ..0 => return Err(too_short()),
        0 => return Err(call.bad_argument(3, "offset must be 1 or greater")),
        position => position as usize - 1,
    };

    let mut format = Format::new(call, &text);
    let mut values = MultiValue::new();
    while let Some(Field { kind, mut size, start }) = format.field(offset)? {
        if values.len() == MAX_RESULTS {
            return Err(call.error("stack overflow (too many results)"));
        }
        let rest = data.get(start..).ok_or_else(too_short)?;
        if kind == Kind::Terminated {
            let end = rest.iter().position(|&byte| byte == 0);
            size = end.ok_or_else(|| call.error("unfinished string in data"))? + 1;
        } else if kind == Kind::Characters && size == 0 {
            let previous = call.lua.coerce_number(values.pop_back().unwrap_or_default())?;
            let previous =
                previous.ok_or_else(|| call.error("format 'c0' needs a previous size"))?;
            size = usize::try_from(previous as i64).map_err(|_| too_short())?;
        }
        let bytes = rest.get(..size).ok_or_else(too_short)?;
        offset = start + size;

        values.push_back(match kind {
            Kind::Padding => continue,
            Kind::Characters => Value::String(call.lua.create_string(bytes)?),
            Kind::Terminated => Value::String(call.lua.create_string(&bytes[..size - 1])?),
            Kind::Unsigned => Value::Number(format.read(bytes) as f64),
            Kind::Signed => {
                let shift = 64 - 8 * size.clamp(1, 8);
                Value::Integer((format.read(bytes) << shift).cast_signed() >> shift)
            }
            Kind::Float if size == 4 => {
                Value::Number(f32::from_bits(format.read(bytes) as u32).into())
            }
            Kind::Float => Value::Number(f64::from_bits(format.read(bytes))),
        });
    }
    values.push_back(Value::Number((offset + 1) as f64));
    Ok(values)
}

fn size(call: &Invocation<'_>) -> Result<usize> {
    let text = call.string(1)?.as_bytes();
    let mut format = Format::new(call, &text);
    let mut offset = 0;
    while let Some(Field { kind, size, start }) = format.field(offset)? {
        offset = match (kind, size) {
            (Kind::Terminated, _) => {
                return Err(call.bad_argument(1, "option 's' has no fixed size"));
            }
            (Kind::Characters, 0) => {
                return Err(call.bad_argument(1, "option 'c0' has no fixed size"));
            }
            _ => start + size,
        };
    }
    Ok(offset)
}
