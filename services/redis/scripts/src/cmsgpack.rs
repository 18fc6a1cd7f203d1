//! The `cmsgpack` library: MessagePack without its binary and extension types, as in Valkey.

use mlua::{Lua, LuaString, MultiValue, Result, Table, Value};

use crate::native::{Budget, Invocation, MAX_DEPTH, MAX_RESULTS};

/// Tables that are nested deeper than this are packed as nil. This rule also ends cycles.
const MAX_PACKED_DEPTH: usize = 16;
const NIL: u8 = 0xc0;

pub(crate) fn library(lua: &Lua, budget: &Budget) -> Result<Table> {
    let unpack_one = budget.function(lua, |call| unpack(call, 1, offset(call, 2)?))?;
    let unpack_limit =
        budget.function(lua, |call| unpack(call, call.number(2)? as i64, offset(call, 3)?))?;
    let library = lua.create_table()?;
    library.set("pack", budget.function(lua, pack)?)?;
    library.set("unpack", budget.function(lua, |call| unpack(call, 0, 0))?)?;
    library.set("unpack_one", unpack_one)?;
    library.set("unpack_limit", unpack_limit)?;
    library.set("_NAME", "cmsgpack")?;
    library.set("_VERSION", "lua-cmsgpack 0.4.0")?;
    Ok(library)
}

fn offset(call: &Invocation<'_>, position: usize) -> Result<i64> {
    Ok(call.optional_integer(position)?.unwrap_or(0))
}

fn pack(call: &Invocation<'_>) -> Result<LuaString> {
    if call.arguments.is_empty() {
        return Err(call.bad_argument(0, "MessagePack pack needs input."));
    }
    let mut packer = Packer { call, out: Vec::with_capacity(128) };
    for value in &call.arguments {
        packer.value(value, 0)?;
    }
    call.lua.create_string(packer.out)
}

struct Packer<'a> {
    call: &'a Invocation<'a>,
    out: Vec<u8>,
}

impl Packer<'_> {
    fn value(&mut self, value: &Value, depth: usize) -> Result<()> {
        self.call.step()?;
        match value {
            Value::Boolean(value) => self.out.push(0xc2 + u8::from(*value)),
            Value::Integer(number) => self.integer(*number),
            Value::Number(number) => self.float(*number),
            Value::String(text) => {
                let text = text.as_bytes();
                match text.len() as u64 {
                    length @ ..32 => self.out.push(0xa0 | length as u8),
                    length @ 32..0x100 => self.marked(0xd9, length, 1),
                    length => self.long_length(0xda, length),
                }
                self.call.append(&mut self.out, &text)?;
            }
            Value::Table(table) if depth < MAX_PACKED_DEPTH => self.table(table, depth + 1)?,
            _ => self.out.push(NIL),
        }
        self.call.check_size(self.out.len())
    }

    /// Writes a marker, and the lowest `width` bytes of `bits`.
    fn marked(&mut self, marker: u8, bits: u64, width: usize) {
        self.out.push(marker);
        self.out.extend_from_slice(&bits.to_be_bytes()[8 - width..]);
    }

    /// Writes a length of 16 bits with `marker`, or of 32 bits with the next marker.
    fn long_length(&mut self, marker: u8, length: u64) {
        match length {
            ..0x1_0000 => self.marked(marker, length, 2),
            _ => self.marked(marker + 1, length, 4),
        }
    }

    fn integer(&mut self, number: i64) {
        let (marker, width) = match number {
            -32..0x80 => (number as u8, 0),
            0x80..0x100 => (0xcc, 1),
            0x100..0x1_0000 => (0xcd, 2),
            0x1_0000..0x1_0000_0000 => (0xce, 4),
            0x1_0000_0000.. => (0xcf, 8),
            -0x80..-32 => (0xd0, 1),
            -0x8000..-0x80 => (0xd1, 2),
            -0x8000_0000..-0x8000 => (0xd2, 4),
            _ => (0xd3, 8),
        };
        self.marked(marker, number.cast_unsigned(), width);
    }

    fn float(&mut self, number: f64) {
        // Negative zero is the only integer of 64 bits that mlua passes as a float.
        if number == 0.0 {
            self.integer(0);
        } else if f64::from(number as f32) == number {
            self.marked(0xca, (number as f32).to_bits().into(), 4);
        } else {
            self.marked(0xcb, number.to_bits(), 8);
        }
    }

    fn table(&mut self, table: &Table, depth: usize) -> Result<()> {
        self.call.check_time()?;
        let (mut highest, mut count) = (0, 0);
        table.for_each(|key: Value, _: Value| {
            let index = if let Value::Integer(index @ 1..) = key { index } else { i64::MAX };
            highest = highest.max(index.cast_unsigned());
            count += 1;
            self.call.step()
        })?;

        // Only a table with exactly the keys 1 to n is an array.
        let is_array = highest == count;
        let (short_marker, long_marker) = if is_array { (0x90, 0xdc) } else { (0x80, 0xde) };
        match count {
            ..16 => self.out.push(short_marker | count as u8),
            _ => self.long_length(long_marker, count),
        }
        if is_array {
            return (1..=count).try_for_each(|index| self.value(&table.raw_get(index)?, depth));
        }
        table.for_each(|key: Value, value: Value| {
            self.value(&key, depth)?;
            self.value(&value, depth)
        })
    }
}

/// Returns the next offset, or -1 at the end, and at most `limit` values. If both `limit` and
/// `offset` are 0, the result is all values and no offset.
fn unpack(call: &Invocation<'_>, limit: i64, offset: i64) -> Result<MultiValue> {
    let text = call.string(1)?;
    let text = text.as_bytes();
    let length = text.len();
    let (Ok(limit), Ok(start)) = (usize::try_from(limit), usize::try_from(offset)) else {
        // Valkey reports the length of the input as the limit.
        return Err(call.error(format_args!(
            "Invalid request to unpack with offset of {offset} and limit of {length}."
        )));
    };
    let rest = text.get(start..).ok_or_else(|| {
        call.error(format_args!("Start offset {start} greater than input length {length}."))
    })?;

    let takes_all = limit == 0 && start == 0;
    let mut unpacker = Unpacker { call, rest };
    let mut values = MultiValue::new();
    while !unpacker.rest.is_empty() && (takes_all || values.len() < limit) {
        if values.len() == MAX_RESULTS {
            return Err(call.error(
                "stack overflow (too many return values at once; \
                 use unpack_one or unpack_limit instead.)",
            ));
        }
        values.push_back(unpacker.value()?);
    }
    if !takes_all {
        let unread = unpacker.rest.len();
        values.push_front(Value::Integer(if unread == 0 { -1 } else { (length - unread) as i64 }));
    }
    Ok(values)
}

/// An array or map that still lacks items. Keys and values of a map count as separate items.
struct Open {
    table: Table,
    is_map: bool,
    length: usize,
    filled: usize,
    key: Value,
}

enum Item {
    Complete(Value),
    Open(Open),
}

struct Unpacker<'a> {
    call: &'a Invocation<'a>,
    rest: &'a [u8],
}

impl<'a> Unpacker<'a> {
    fn value(&mut self) -> Result<Value> {
        let mut open: Vec<Open> = Vec::new();
        loop {
            let item = match open.pop_if(|innermost| innermost.filled == innermost.length) {
                Some(finished) => Item::Complete(Value::Table(finished.table)),
                None => self.item()?,
            };
            match item {
                Item::Complete(value) => match open.last_mut() {
                    Some(innermost) => self.insert(innermost, value)?,
                    None => return Ok(value),
                },
                Item::Open(table) if open.len() < MAX_DEPTH => open.push(table),
                Item::Open(_) => return Err(self.call.error("Too many nested tables in input.")),
            }
        }
    }

    fn insert(&self, open: &mut Open, value: Value) -> Result<()> {
        open.filled += 1;
        if !open.is_map {
            return open.table.raw_seti(open.filled, value);
        }
        if open.filled % 2 == 1 {
            open.key = value;
            return Ok(());
        }
        match open.key {
            Value::Nil => Err(mlua::Error::runtime("table index is nil")),
            Value::Number(key) if key.is_nan() => Err(mlua::Error::runtime("table index is NaN")),
            _ => open.table.raw_set(&open.key, value),
        }
    }

    fn item(&mut self) -> Result<Item> {
        self.call.step()?;
        let marker = self.take(1)?[0];
        let low_bits = u64::from(marker & 0x0f);
        Ok(Item::Complete(match marker {
            ..0x80 | 0xe0.. => Value::Integer(marker.cast_signed().into()),
            0x80..0xa0 => return self.open(marker, low_bits),
            0xdc..=0xdf => {
                let count = self.unsigned(2 << (marker & 1))?;
                return self.open(marker, count);
            }
            0xa0..0xc0 => self.string((marker & 0x1f).into())?,
            0xd9..=0xdb => {
                self.unsigned(1 << (marker - 0xd9)).and_then(|size| self.string(size))?
            }
            NIL => Value::Nil,
            0xc2 | 0xc3 => Value::Boolean(marker == 0xc3),
            0xca => Value::Number(f32::from_bits(self.unsigned(4)? as u32).into()),
            0xcb => Value::Number(f64::from_bits(self.unsigned(8)?)),
            // As in Valkey, unsigned integers from 2^63 become negative.
            0xcc..=0xcf => Value::Integer(self.unsigned(1 << (marker & 3))?.cast_signed()),
            0xd0..=0xd3 => {
                let width = 1 << (marker & 3);
                let shift = 64 - 8 * width;
                Value::Integer((self.unsigned(width)? << shift).cast_signed() >> shift)
            }
            _ => return Err(self.call.error("Bad data format in input.")),
        }))
    }

    fn open(&self, marker: u8, count: u64) -> Result<Item> {
        let is_map = matches!(marker, 0x80..0x90 | 0xde | 0xdf);
        let length = (count as usize).saturating_mul(if is_map { 2 } else { 1 });
        // The table grows item by item, so that `#` treats nil items as it does in Valkey.
        let table = self.call.lua.create_table()?;
        Ok(Item::Open(Open { table, is_map, length, filled: 0, key: Value::Nil }))
    }

    fn string(&mut self, length: u64) -> Result<Value> {
        self.call.lua.create_string(self.take(length as usize)?).map(Value::String)
    }

    fn unsigned(&mut self, width: usize) -> Result<u64> {
        Ok(self.take(width)?.iter().fold(0, |bits, &byte| bits << 8 | u64::from(byte)))
    }

    fn take(&mut self, length: usize) -> Result<&'a [u8]> {
        self.rest.split_off(..length).ok_or_else(|| self.call.error("Missing bytes in input."))
    }
}
