//! A Lua state with limits, and the Rust functions from which `sandbox.lua` builds its globals.

use std::cell::Cell;
use std::hash::{BuildHasher as _, RandomState};
use std::rc::Rc;
use std::time::Instant;

use mlua::{
    Error, Function, HookTriggers, Lua, LuaOptions, LuaString, Result, StdLib, Table, Value,
    VmState,
};
use synod_redis_keyspace::Protocol;

use crate::bridge::CommandError;
use crate::engine::Limits;
use crate::native::Budget;
use crate::source::{CHUNK_NAME, compile, sha1_hex};
use crate::timer::Timer;
use crate::{bit, cjson, cmsgpack, pattern, structs};

/// Instructions between checks of the time. One instruction can copy megabytes.
const CHECK_INSTRUCTIONS: u32 = 32;
/// Stack frames that are searched for the line of an error.
const MAX_FRAMES: usize = 16;
/// Maximum length of a message of `redis.log`.
const MAX_LOG_BYTES: usize = 1024;

pub(crate) struct Sandbox {
    pub(crate) lua: Lua,
    /// The read-only globals of scripts.
    pub(crate) environment: Table,
    pub(crate) timer: Rc<Timer>,
    /// The protocol that the script chose with `redis.setresp`.
    pub(crate) protocol: Rc<Cell<Protocol>>,
    /// The line of the script at which an uncaught error was raised.
    pub(crate) failed_line: Rc<Cell<Option<usize>>>,
    /// The settings of `cjson`. They last for one script.
    json_settings: Rc<Cell<cjson::Settings>>,
    runner: Function,
    memory_bytes: usize,
}

impl Sandbox {
    pub(crate) fn new(limits: Limits) -> Result<Self> {
        let lua = Lua::new_with(StdLib::TABLE | StdLib::STRING | StdLib::MATH, LuaOptions::new())?;
        let timer = Rc::new(Timer::new(limits.time));
        let (protocol, failed_line) = (Rc::default(), Rc::default());
        let environment = lua.create_table()?;
        let host = lua.create_table()?;
        add_limits(&lua, &host, &timer)?;
        add_errors(&lua, &host, &failed_line)?;
        add_library(&lua, &host, &environment, &protocol)?;
        let json_settings = Rc::default();
        let budget = Budget { timer: Rc::clone(&timer), memory_bytes: limits.memory_bytes };
        host.set("cjson", cjson::library(&lua, &budget, &json_settings)?)?;
        host.set("cmsgpack", cmsgpack::library(&lua, &budget)?)?;
        host.set("struct", structs::library(&lua, &budget)?)?;
        let setup = lua.load(include_str!("sandbox.lua")).set_name("=sandbox");
        let runner = setup.call((host, &environment))?;
        let hook_timer = Rc::clone(&timer);
        let triggers = HookTriggers::new().every_nth_instruction(CHECK_INSTRUCTIONS);
        lua.set_global_hook(triggers, move |_, _| hook_timer.check().map(|()| VmState::Continue))?;
        lua.set_memory_limit(limits.memory_bytes)?;
        let memory_bytes = limits.memory_bytes;
        Ok(Self {
            lua,
            environment,
            timer,
            protocol,
            failed_line,
            json_settings,
            runner,
            memory_bytes,
        })
    }

    /// Runs `script` with its `redis.call`, `redis.pcall`, `KEYS` and `ARGV`.
    pub(crate) fn run(
        &self,
        script: &Function,
        (call, pcall, keys, arguments): (Function, Function, Table, Table),
    ) -> Result<Value> {
        self.json_settings.take();
        match self.runner.call((script, call, pcall, keys, arguments))? {
            (true, result) => Ok(result),
            (false, Value::Error(error)) => Err(*error),
            (false, Value::Table(table)) => {
                Err(Error::external(CommandError(match table.raw_get("err")? {
                    Value::String(error) => error.to_string_lossy(),
                    _ => "ERR unknown error".into(),
                })))
            }
            (false, Value::String(error)) => Err(Error::runtime(error.to_string_lossy())),
            (false, other) => Err(Error::runtime(other.to_string()?)),
        }
    }

    /// The error reply for a failed script.
    pub(crate) fn explain(&self, error: &Error) -> String {
        match message(error) {
            (text, true) => text,
            (text, false) if text == "not enough memory" => {
                format!("ERR Script exceeded the memory limit of {} bytes.", self.memory_bytes)
            }
            (text, false) => format!("ERR {text}"),
        }
    }
}

pub(crate) fn is_out_of_memory(error: &Error) -> bool {
    message(error) == ("not enough memory".into(), false)
}

/// The text of an error without mlua's additions, and whether it is a command's error reply.
fn message(error: &Error) -> (String, bool) {
    match error {
        Error::CallbackError { cause, .. } => message(cause),
        Error::MemoryError(_) => ("not enough memory".into(), false),
        Error::RuntimeError(text) => (text.clone(), false),
        other => (other.to_string(), other.downcast_ref::<CommandError>().is_some()),
    }
}

fn add_limits(lua: &Lua, host: &Table, timer: &Rc<Timer>) -> Result<()> {
    let [for_check, for_query, for_search] = [(); 3].map(|()| Rc::clone(timer));
    host.set("check_time", lua.create_function(move |_, ()| for_check.check())?)?;
    host.set("is_time_over", lua.create_function(move |_, ()| Ok(for_query.is_over()))?)?;
    host.set(
        "search",
        lua.create_function(move |lua, args| pattern::search(lua, &for_search, args))?,
    )
}

fn add_errors(lua: &Lua, host: &Table, failed_line: &Rc<Cell<Option<usize>>>) -> Result<()> {
    let failed_line = Rc::clone(failed_line);
    let record_line = lua.create_function(move |lua, ()| {
        failed_line.set((0..MAX_FRAMES).find_map(|level| {
            lua.inspect_stack(level, |frame| {
                frame
                    .current_line()
                    .filter(|_| frame.source().source.as_deref() == Some(CHUNK_NAME))
            })?
        }));
        Ok(())
    })?;
    host.set("record_line", record_line)?;
    host.set("message", lua.create_function(|_, error: Error| Ok(message(&error)))?)
}

fn add_library(
    lua: &Lua,
    host: &Table,
    environment: &Table,
    protocol: &Rc<Cell<Protocol>>,
) -> Result<()> {
    let (environment, protocol, origin) =
        (environment.clone(), Rc::clone(protocol), Instant::now());
    let compile = lua.create_function(move |lua, code: LuaString| {
        Ok(match compile(lua, &code.as_bytes(), "=loadstring", &environment) {
            Ok(function) => (Some(function), None),
            Err(error) => (None, Some(error.to_string())),
        })
    })?;
    let use_resp3 = lua.create_function(move |_, is_resp3: bool| {
        protocol.set(if is_resp3 { Protocol::Resp3 } else { Protocol::Resp2 });
        Ok(())
    })?;
    let sha1hex = |lua: &Lua, text: LuaString| lua.create_string(sha1_hex(&text.as_bytes()));
    let log = lua.create_function(|_, (level, text): (u8, LuaString)| {
        let text = text.as_bytes();
        let text = String::from_utf8_lossy(&text[..text.len().min(MAX_LOG_BYTES)]);
        match level {
            0 | 1 => tracing::debug!(?text, "message from a cache script"),
            2 => tracing::info!(?text, "message from a cache script"),
            _ => tracing::warn!(?text, "message from a cache script"),
        }
        Ok(())
    })?;
    host.set("compile", compile)?;
    host.set("use_resp3", use_resp3)?;
    host.set("sha1hex", lua.create_function(sha1hex)?)?;
    host.set("log", log)?;
    host.set("clock", lua.create_function(move |_, ()| Ok(origin.elapsed().as_secs_f64()))?)?;
    host.set("seed", RandomState::new().hash_one(()) as i32)?;
    host.set("bit", bit::library(lua)?)
}
