//! The `cjson` library and its settings. `cjson/` has the encoder and the decoder.

mod decode;
mod encode;

use std::cell::Cell;
use std::ops::RangeInclusive;
use std::rc::Rc;

use mlua::{IntoLua as _, Lua, MultiValue, Result, Table, Value};

use crate::native::{Budget, Invocation};

const MAX_SETTING: usize = i32::MAX as usize;
const MAX_PRECISION: usize = 14;

#[derive(Clone, Copy)]
enum InvalidNumbers {
    Refused,
    Written,
    Null,
}

#[derive(Clone, Copy)]
pub(crate) struct Settings {
    /// Whether an excessively sparse array becomes an object instead of an error.
    converts_sparse: bool,
    /// An array is excessively sparse if its highest index exceeds both `sparse_safe` and this
    /// multiple of its number of items. The ratio 0 allows all arrays.
    sparse_ratio: usize,
    sparse_safe: usize,
    encode_max_depth: usize,
    decode_max_depth: usize,
    /// Significant digits of encoded numbers.
    precision: usize,
    /// Scripts can set and read this flag, but it has no effect.
    keeps_buffer: bool,
    invalid_numbers: InvalidNumbers,
    /// Whether the decoder accepts infinity, NaN, hexadecimal numbers, `+` and leading zeros.
    decodes_invalid_numbers: bool,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            converts_sparse: false,
            sparse_ratio: 2,
            sparse_safe: 10,
            encode_max_depth: 1000,
            decode_max_depth: 1000,
            precision: MAX_PRECISION,
            keeps_buffer: true,
            invalid_numbers: InvalidNumbers::Refused,
            decodes_invalid_numbers: true,
        }
    }
}

/// Changes the settings for which arguments are given, and returns their values.
type Configure = fn(&Invocation<'_>, &mut Settings) -> Result<Vec<Value>>;

/// The functions for settings, with their numbers of parameters.
const CONFIGURATION: [(&str, usize, Configure); 7] = [
    ("encode_sparse_array", 3, |call, settings| {
        Ok(vec![
            flag(call, &mut settings.converts_sparse)?,
            integer(call, 2, &mut settings.sparse_ratio, 0..=MAX_SETTING)?,
            integer(call, 3, &mut settings.sparse_safe, 0..=MAX_SETTING)?,
        ])
    }),
    ("encode_max_depth", 1, |call, settings| {
        Ok(vec![integer(call, 1, &mut settings.encode_max_depth, 1..=MAX_SETTING)?])
    }),
    ("decode_max_depth", 1, |call, settings| {
        Ok(vec![integer(call, 1, &mut settings.decode_max_depth, 1..=MAX_SETTING)?])
    }),
    ("encode_number_precision", 1, |call, settings| {
        Ok(vec![integer(call, 1, &mut settings.precision, 1..=MAX_PRECISION)?])
    }),
    ("encode_keep_buffer", 1, |call, settings| Ok(vec![flag(call, &mut settings.keeps_buffer)?])),
    ("encode_invalid_numbers", 1, |call, settings| {
        Ok(vec![invalid_numbers(call, &mut settings.invalid_numbers)?])
    }),
    ("decode_invalid_numbers", 1, |call, settings| {
        Ok(vec![flag(call, &mut settings.decodes_invalid_numbers)?])
    }),
];

pub(crate) fn library(lua: &Lua, budget: &Budget, settings: &Rc<Cell<Settings>>) -> Result<Table> {
    let library = lua.create_table()?;
    library.set("null", Value::NULL)?;
    library.set("_NAME", "cjson")?;
    library.set("_VERSION", "2.1.0")?;

    for (name, convert) in [("encode", encode::encode as Convert), ("decode", decode::decode)] {
        let settings = Rc::clone(settings);
        let function = budget.function(lua, move |call| match call.arguments.len() {
            1 => convert(call, settings.get()),
            _ => Err(call.bad_argument(1, "expected 1 argument")),
        })?;
        library.set(name, function)?;
    }

    for (name, parameters, configure) in CONFIGURATION {
        let settings = Rc::clone(settings);
        let function = budget.function(lua, move |call| {
            if call.arguments.len() > parameters {
                return Err(call.bad_argument(parameters + 1, "found too many arguments"));
            }
            let mut changed = settings.get();
            let values = configure(call, &mut changed)?;
            settings.set(changed);
            Ok(MultiValue::from_vec(values))
        })?;
        library.set(name, function)?;
    }

    let shared = budget.clone();
    let new = budget.function(lua, move |call| self::library(call.lua, &shared, &Rc::default()))?;
    library.set("new", new)?;
    Ok(library)
}

type Convert = fn(&Invocation<'_>, Settings) -> Result<Value>;

fn integer(
    call: &Invocation<'_>,
    position: usize,
    setting: &mut usize,
    range: RangeInclusive<usize>,
) -> Result<Value> {
    if let Some(number) = call.optional_integer(position)? {
        let number = usize::try_from(number).ok().filter(|number| range.contains(number));
        *setting = number.ok_or_else(|| {
            let (min, max) = range.into_inner();
            // Valkey names the first argument for all positions.
            call.bad_argument(1, format_args!("expected integer between {min} and {max}"))
        })?;
    }
    setting.into_lua(call.lua)
}

/// The option that the first argument names. A boolean selects one of the first two options.
fn choice<T: Copy>(call: &Invocation<'_>, options: &[(&str, T)]) -> Result<Option<T>> {
    match call.optional(1) {
        None => Ok(None),
        Some(Value::Boolean(is_on)) => Ok(Some(options[usize::from(*is_on)].1)),
        Some(_) => {
            let given = call.string(1)?;
            let Some((_, option)) = options.iter().find(|(name, _)| given == *name) else {
                let reason = format!("invalid option '{}'", given.to_string_lossy());
                return Err(call.bad_argument(1, reason));
            };
            Ok(Some(*option))
        }
    }
}

fn flag(call: &Invocation<'_>, setting: &mut bool) -> Result<Value> {
    *setting = choice(call, &[("off", false), ("on", true)])?.unwrap_or(*setting);
    Ok(Value::Boolean(*setting))
}

fn invalid_numbers(call: &Invocation<'_>, setting: &mut InvalidNumbers) -> Result<Value> {
    use InvalidNumbers::{Null, Refused, Written};

    let options = [("off", Refused), ("on", Written), ("null", Null)];
    *setting = choice(call, &options)?.unwrap_or(*setting);
    match setting {
        Refused => Ok(Value::Boolean(false)),
        Written => Ok(Value::Boolean(true)),
        Null => "null".into_lua(call.lua),
    }
}
