//! Conversions between replies and Lua values, as in Valkey.

use mlua::{Lua, Result, Table, Value};
use synod_cache_keyspace::{Protocol, Reply, parse_i64};

use crate::timer::Timer;

/// Maximum nesting of a script's result.
const MAX_DEPTH: usize = 100;

/// Takes one reply from the start of `input`. The reply comes from a command on data.
pub(crate) fn to_lua(lua: &Lua, input: &mut &[u8]) -> Result<Value> {
    let end = input.iter().position(|&byte| byte == b'\r').expect("a reply has a first line");
    let (marker, line) = (input[0], &input[1..end]);
    *input = &input[end + 2..];
    let number = parse_i64(line).unwrap_or(0);
    let wrap = |field: &str, value| lua.create_table_from([(field, value)]).map(Value::Table);
    match marker {
        b':' => Ok(Value::Number(number as f64)),
        b'+' => wrap("ok", Value::String(lua.create_string(line)?)),
        b'-' => wrap("err", Value::String(lua.create_string(line)?)),
        b'$' | b'*' if number < 0 => Ok(Value::Boolean(false)),
        b'$' => {
            let text = lua.create_string(&input[..number as usize])?;
            *input = &input[number as usize + 2..];
            Ok(Value::String(text))
        }
        b'*' => {
            let items = lua.create_table_with_capacity(number as usize, 0)?;
            for index in 1..=number as usize {
                items.raw_seti(index, to_lua(lua, input)?)?;
            }
            Ok(Value::Table(items))
        }
        b'%' => {
            let map = lua.create_table()?;
            for _ in 0..number {
                map.raw_set(to_lua(lua, input)?, to_lua(lua, input)?)?;
            }
            wrap("map", Value::Table(map))
        }
        _ => Ok(Value::Nil),
    }
}

/// Writes the result of a script. Tables can be cyclic, so the limits apply here too.
pub(crate) struct ResultWriter<'a, 'b> {
    pub(crate) reply: &'a mut Reply<'b>,
    /// The protocol that the script chose with `redis.setresp`.
    pub(crate) script_protocol: Protocol,
    pub(crate) timer: &'a Timer,
    /// The position in `reply` that the result must not pass.
    pub(crate) max_position: usize,
}

impl ResultWriter<'_, '_> {
    pub(crate) fn write(&mut self, value: &Value, depth: usize) -> Result<()> {
        if self.reply.position() > self.max_position {
            return Err(mlua::Error::MemoryError(String::new()));
        }
        match value {
            Value::String(text) => self.reply.bulk(&text.as_bytes()),
            Value::Integer(number) => self.reply.integer(*number),
            Value::Number(number) => self.reply.integer(*number as i64),
            Value::Boolean(value) if self.script_protocol == Protocol::Resp3 => {
                self.reply.boolean(*value);
            }
            Value::Boolean(true) => self.reply.integer(1),
            Value::Table(_) if depth >= MAX_DEPTH => {
                self.reply.error("ERR reached lua stack limit");
            }
            Value::Table(table) => {
                self.timer.check()?;
                if !self.write_scalar(table)? {
                    self.write_collection(table, depth + 1)?;
                }
            }
            _ => self.reply.null(),
        }
        Ok(())
    }

    /// Writes a table such as `{ok = "OK"}`. Returns false for other tables.
    fn write_scalar(&mut self, table: &Table) -> Result<bool> {
        if let Value::String(text) = table.raw_get("err")? {
            self.reply.error(&text.to_string_lossy());
        } else if let Value::String(text) = table.raw_get("ok")? {
            self.reply.simple(&text.to_string_lossy());
        } else if let Some(number) = as_number(&table.raw_get("double")?) {
            self.reply.double(number);
        } else if let Value::String(digits) = table.raw_get("big_number")? {
            self.reply.big_number(&digits.to_string_lossy());
        } else if let Value::Table(verbatim) = table.raw_get("verbatim_string")?
            && let Value::String(format) = verbatim.raw_get("format")?
            && let Value::String(text) = verbatim.raw_get("string")?
        {
            let format = format.as_bytes();
            let format = std::array::from_fn(|index| format.get(index).copied().unwrap_or(b' '));
            self.reply.verbatim_as(format, &text.as_bytes());
        } else {
            return Ok(false);
        }
        Ok(true)
    }

    fn write_collection(&mut self, table: &Table, depth: usize) -> Result<()> {
        if let Value::Table(map) = table.raw_get("map")? {
            self.reply.map(map.pairs::<Value, Value>().count());
            for pair in map.pairs::<Value, Value>() {
                let (key, value) = pair?;
                self.write(&key, depth)?;
                self.write(&value, depth)?;
            }
        } else if let Value::Table(set) = table.raw_get("set")? {
            self.reply.set(set.pairs::<Value, Value>().count());
            for pair in set.pairs::<Value, Value>() {
                self.write(&pair?.0, depth)?;
            }
        } else {
            // An array ends at its first nil.
            let length = table.sequence_values::<Value>().count();
            self.reply.array(length);
            for index in 1..=length {
                self.write(&table.raw_get(index)?, depth)?;
            }
        }
        Ok(())
    }
}

fn as_number(value: &Value) -> Option<f64> {
    match value {
        Value::Integer(number) => Some(*number as f64),
        Value::Number(number) => Some(*number),
        _ => None,
    }
}
