//! Conversions between replies and Lua values, as in Valkey.

use mlua::{Lua, Result, Table, Value};
use synod_redis_keyspace::{Protocol, Reply, parse_i64};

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
        b'=' => {
            // The text starts with a format of three letters and a colon.
            let (format, text) = (&input[..3], &input[4..number as usize]);
            *input = &input[number as usize + 2..];
            let fields =
                [("string", lua.create_string(text)?), ("format", lua.create_string(format)?)];
            wrap("verbatim_string", Value::Table(lua.create_table_from(fields)?))
        }
        b'#' => Ok(Value::Boolean(line == b"t")),
        b',' => {
            wrap("double", Value::Number(String::from_utf8_lossy(line).parse().unwrap_or(f64::NAN)))
        }
        b'(' => wrap("big_number", Value::String(lua.create_string(line)?)),
        b'~' => {
            let set = lua.create_table()?;
            for _ in 0..number {
                set.raw_set(to_lua(lua, input)?, true)?;
            }
            wrap("set", Value::Table(set))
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

/// A number as the argument of a command. Valkey's rules decide whether it has an exponent.
pub(crate) fn number_text(number: f64) -> String {
    // Commands that expect integers do not accept exponents.
    if number.fract() == 0.0 && number.abs() <= (1_u64 << 62) as f64 {
        return (number as i64).to_string();
    }
    let sign = if number.is_sign_negative() { "-" } else { "" };
    if !number.is_finite() {
        return format!("{sign}{}", if number.is_nan() { "nan" } else { "inf" });
    }

    let (digits, exponent) = decimal_digits(&format!("{:e}", number.abs()));
    let last_digit_exponent = exponent + 1 - digits.len() as i32;
    let is_plain = match last_digit_exponent {
        ..-6 => exponent.abs() < 4,
        -6..8 => true,
        _ => false,
    };
    if is_plain {
        format!("{sign}{}", without_exponent(&digits, exponent))
    } else {
        format!("{sign}{}e{exponent:+}", without_exponent(&digits, 0))
    }
}

/// The significant digits and the exponent of a positive number in Rust's format `{:e}`.
pub(crate) fn decimal_digits(scientific: &str) -> (String, i32) {
    let (mantissa, exponent) = scientific.split_once('e').expect("the format has an exponent");
    let digits = mantissa.trim_end_matches('0').replace('.', "");
    (digits, exponent.parse().expect("an exponent is an integer"))
}

/// Writes a number in full. `exponent` is the power of ten of the first digit.
pub(crate) fn without_exponent(digits: &str, exponent: i32) -> String {
    let Ok(exponent) = usize::try_from(exponent) else {
        return format!("0.{}{digits}", "0".repeat(exponent.unsigned_abs() as usize - 1));
    };
    match digits.split_at_checked(exponent + 1) {
        Some((whole, fraction)) if !fraction.is_empty() => format!("{whole}.{fraction}"),
        _ => format!("{digits:0<width$}", width = exponent + 1),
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

pub(crate) fn as_number(value: &Value) -> Option<f64> {
    match value {
        Value::Integer(number) => Some(*number as f64),
        Value::Number(number) => Some(*number),
        _ => None,
    }
}
