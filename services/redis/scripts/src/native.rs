//! Arguments, errors and limits of the libraries `cjson`, `cmsgpack` and `struct`.
//!
//! The hook for the time limit does not interrupt Rust code, and Lua's memory limit does not cover
//! Rust's buffers. These libraries therefore check both limits themselves.

use std::cell::Cell;
use std::fmt::Display;
use std::rc::Rc;

use mlua::{Error, Function, IntoLuaMulti, Lua, LuaString, MultiValue, Result, Value};

use crate::timer::Timer;

/// Maximum nesting of tables. Each level holds up to two references to Lua's values.
pub(crate) const MAX_DEPTH: usize = 1000;
/// Maximum number of results of one call. Rust can hold only 8,000 references to Lua's values,
/// including those to compiled scripts and to enclosing tables.
pub(crate) const MAX_RESULTS: usize = 4000;
/// Elements between checks of the time.
const CHECK_STEPS: u32 = 64;

/// The limits of the sandbox.
#[derive(Clone)]
pub(crate) struct Budget {
    pub(crate) timer: Rc<Timer>,
    pub(crate) memory_bytes: usize,
}

impl Budget {
    /// A Lua function that runs `body` within the limits.
    pub(crate) fn function<R: IntoLuaMulti>(
        &self,
        lua: &Lua,
        body: impl Fn(&Invocation<'_>) -> Result<R> + 'static,
    ) -> Result<Function> {
        let budget = self.clone();
        lua.create_function(move |lua, arguments| {
            budget.timer.check()?;
            body(&Invocation { lua, arguments, budget: &budget, steps: Cell::new(0) })
        })
    }
}

/// A call of a library function. Positions of arguments start at 1.
pub(crate) struct Invocation<'a> {
    pub(crate) lua: &'a Lua,
    pub(crate) arguments: MultiValue,
    budget: &'a Budget,
    steps: Cell<u32>,
}

impl Invocation<'_> {
    pub(crate) fn check_time(&self) -> Result<()> {
        self.budget.timer.check()
    }

    /// Counts a small piece of work, and checks the time now and then.
    pub(crate) fn step(&self) -> Result<()> {
        self.steps.set((self.steps.get() + 1) % CHECK_STEPS);
        if self.steps.get() == 0 { self.check_time() } else { Ok(()) }
    }

    /// Fails if a result of `bytes` would exceed the memory limit.
    pub(crate) fn check_size(&self, bytes: usize) -> Result<()> {
        if bytes > self.budget.memory_bytes {
            return Err(Error::MemoryError(String::new()));
        }
        Ok(())
    }

    pub(crate) fn append(&self, out: &mut Vec<u8>, bytes: &[u8]) -> Result<()> {
        self.check_size(out.len() + bytes.len())?;
        out.extend_from_slice(bytes);
        Ok(())
    }

    /// An error that starts with the caller's line, like those of Lua's own libraries.
    pub(crate) fn error(&self, message: impl Display) -> Error {
        let place = self.lua.inspect_stack(1, |frame| {
            Some(format!("{}:{}: ", frame.source().short_src?, frame.current_line()?))
        });
        Error::runtime(format!("{}{message}", place.flatten().unwrap_or_default()))
    }

    pub(crate) fn bad_argument(&self, position: usize, reason: impl Display) -> Error {
        let name = self.lua.inspect_stack(0, |frame| frame.names().name.map(String::from));
        let name = name.flatten().unwrap_or_else(|| "?".into());
        self.error(format_args!("bad argument #{position} to '{name}' ({reason})"))
    }

    /// The argument, unless it is missing or nil.
    pub(crate) fn optional(&self, position: usize) -> Option<&Value> {
        self.arguments.get(position - 1).filter(|value| !value.is_nil())
    }

    /// The argument as a string. A number is converted.
    pub(crate) fn string(&self, position: usize) -> Result<LuaString> {
        let value = self.optional(position).cloned().unwrap_or_default();
        self.lua.coerce_string(value)?.ok_or_else(|| self.wrong_type(position, "string"))
    }

    /// The argument as a number. A string is converted.
    pub(crate) fn number(&self, position: usize) -> Result<f64> {
        let value = self.optional(position).cloned().unwrap_or_default();
        self.lua.coerce_number(value)?.ok_or_else(|| self.wrong_type(position, "number"))
    }

    pub(crate) fn optional_integer(&self, position: usize) -> Result<Option<i64>> {
        self.optional(position).map(|_| Ok(self.number(position)? as i64)).transpose()
    }

    fn wrong_type(&self, position: usize, expected: &str) -> Error {
        let actual = self.arguments.get(position - 1).map_or("no value", type_name);
        self.bad_argument(position, format_args!("{expected} expected, got {actual}"))
    }
}

/// The result of Lua's function `type`.
pub(crate) fn type_name(value: &Value) -> &'static str {
    match value {
        Value::Integer(_) => "number",
        Value::LightUserData(_) | Value::Error(_) => "userdata",
        other => other.type_name(),
    }
}
