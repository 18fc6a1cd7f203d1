//! `EVAL` and `EVALSHA`.

use std::cell::RefCell;
use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::fmt;
use std::time::Duration;

use mlua::{Lua, MultiValue, Table, Value};
use synod_error::{Context, ErrorMessage, message};
use synod_redis_keyspace::command::{Command, Id};
use synod_redis_keyspace::{Protocol, Reply, parse_i64};

use crate::bridge::{Bridge, Target};
use crate::cache::{NO_SCRIPT, ScriptCache};
use crate::convert::ResultWriter;
use crate::sandbox::Sandbox;
use crate::source::{Compiled, Sha, Shebang, compile_script, parse_sha, sha1_hex};

/// Lua is restarted between scripts when it holds more compiled scripts than this.
const MAX_COMPILED: usize = 1000;

/// Limits on one run of a script.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Processor time after which the script is stopped. Its shard serves nobody else until then.
    pub time: Duration,
    /// Limit on the memory of Lua. It also limits the script's result, and all that it writes.
    pub memory_bytes: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self { time: Duration::from_secs(1), memory_bytes: 64 << 20 }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    /// By itself, with a result or an error.
    Finished,
    /// At one of its [`Limits`], which Redis does not have.
    Stopped,
}

/// The Lua engine of one thread. Lua starts with the first script.
pub struct Scripts {
    cache: ScriptCache,
    limits: Limits,
    engine: Option<Engine>,
}

struct Engine {
    sandbox: Sandbox,
    compiled: HashMap<Sha, Compiled>,
}

impl fmt::Debug for Scripts {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Scripts").field("limits", &self.limits).finish_non_exhaustive()
    }
}

impl Scripts {
    /// An engine that keeps the sources of its scripts in `cache`.
    pub fn new(cache: ScriptCache, limits: Limits) -> Self {
        Self { cache, limits, engine: None }
    }

    /// The memory that Lua holds after a collection of its garbage.
    pub fn memory_bytes(&self) -> usize {
        let Some(Engine { sandbox, .. }) = &self.engine else { return 0 };
        // Objects with finalisers are freed by the second collection.
        let _ = sandbox.lua.gc_collect().and_then(|()| sandbox.lua.gc_collect());
        sandbox.lua.used_memory()
    }

    /// Runs `EVAL`, `EVALSHA`, `SCRIPT` or `FUNCTION`, and writes one reply.
    pub fn execute(
        &mut self,
        command: &Command,
        args: &[&[u8]],
        target: &mut dyn Target,
        reply: &mut Reply<'_>,
    ) -> Ending {
        let (start, mut ending) = (reply.position(), Ending::Finished);
        if !command.is_eval() {
            self.cache.execute(command, args, reply);
        } else if !command.accepts(args.len()) {
            reply.wrong_arity(command.name);
        } else if let Err(error) = self.eval(command.id, args, (target, &mut ending), reply) {
            reply.rewind(start);
            reply.error(&error.to_string());
        }
        // One script's garbage must not count against the limit of the next.
        self.engine.take_if(|engine| {
            engine.sandbox.lua.used_memory() > self.limits.memory_bytes / 8
                || engine.compiled.len() > MAX_COMPILED
        });
        ending
    }

    fn eval(
        &mut self,
        id: Id,
        args: &[&[u8]],
        (target, ending): (&mut dyn Target, &mut Ending),
        reply: &mut Reply<'_>,
    ) -> Result<(), ErrorMessage> {
        let count = parse_i64(args[2]).ok_or("ERR value is not an integer or out of range")?;
        let count = usize::try_from(count).or(Err("ERR Number of keys can't be negative"))?;
        let (keys, arguments) = args[3..]
            .split_at_checked(count)
            .ok_or("ERR Number of keys can't be greater than number of args")?;
        let cached;
        let has_source = matches!(id, Id::Eval | Id::EvalRo);
        let (sha, source) = if has_source {
            (sha1_hex(args[1]), args[1])
        } else {
            cached = self.cache.source(args[1]).ok_or(NO_SCRIPT)?;
            (parse_sha(args[1]).ok_or(NO_SCRIPT)?, &*cached)
        };
        let Engine { sandbox, compiled } = match &mut self.engine {
            Some(engine) => engine,
            empty => {
                let sandbox = Sandbox::new(self.limits);
                let sandbox = sandbox.context("ERR Lua could not start")?;
                empty.insert(Engine { sandbox, compiled: HashMap::new() })
            }
        };
        if let Entry::Vacant(entry) = compiled.entry(sha) {
            entry.insert(compile_script(&sandbox.lua, source, &sandbox.environment)?);
        }
        if has_source {
            self.cache.add(sha, source);
        }
        let script = &compiled[&sha];
        let max_bytes = self.limits.memory_bytes;
        let shebang = restricted(script.shebang, id)?;
        let bridge = RefCell::new(Bridge::new(target, shebang, keys, max_bytes)?);
        let outcome = run(sandbox, script, &bridge, [keys, arguments]).and_then(|result| {
            let max_position = reply.position().saturating_add(max_bytes);
            let (script_protocol, timer) = (sandbox.protocol.get(), &*sandbox.timer);
            ResultWriter { reply, script_protocol, timer, max_position }.write(&result, 0)
        });

        // Lua's `xpcall` also catches a panic, after which the keys may be half changed.
        assert_eq!(bridge.borrow().unfinished, 0, "no command of the script has panicked");
        outcome.map_err(|error| {
            let is_out_of_memory = crate::sandbox::is_out_of_memory(&error);
            let (error, sha) = (sandbox.explain(&error), String::from_utf8_lossy(&sha));
            if bridge.borrow().has_written_too_much || sandbox.timer.is_over() || is_out_of_memory {
                *ending = Ending::Stopped;
            }
            match sandbox.failed_line.take() {
                Some(line) => message!("{error} script: {sha}, on @user_script:{line}."),
                None => message!("{error} script: {sha}"),
            }
        })
    }
}

/// The flags under which a script runs. `EVAL_RO` and `EVALSHA_RO` forbid writes.
fn restricted(shebang: Option<Shebang>, id: Id) -> Result<Option<Shebang>, &'static str> {
    match shebang {
        _ if matches!(id, Id::Eval | Id::Evalsha) => Ok(shebang),
        Some(Shebang { no_writes: false, .. }) => {
            Err("ERR Can not execute a script with write flag using *_ro command.")
        }
        Some(_) => Ok(shebang),
        None => {
            Ok(Some(Shebang { no_writes: true, allows_cross_slot: true, ..Shebang::default() }))
        }
    }
}

fn run(
    sandbox: &Sandbox,
    script: &Compiled,
    bridge: &RefCell<Bridge<'_>>,
    [keys, arguments]: [&[&[u8]]; 2],
) -> mlua::Result<Value> {
    let lua = &sandbox.lua;
    sandbox.timer.start();
    sandbox.protocol.set(Protocol::Resp2);
    sandbox.failed_line.set(None);
    let command = |lua: &Lua, values: MultiValue, raises| {
        sandbox.timer.check()?;
        bridge.borrow_mut().call(lua, &values, sandbox.protocol.get(), raises)
    };
    lua.scope(|scope| {
        let call = scope.create_function(|lua, values| command(lua, values, true))?;
        let pcall = scope.create_function(|lua, values| command(lua, values, false))?;
        let (keys, arguments) = (strings(lua, keys)?, strings(lua, arguments)?);
        sandbox.run(&script.function, (call, pcall, keys, arguments))
    })
}

fn strings(lua: &Lua, items: &[&[u8]]) -> mlua::Result<Table> {
    let table = lua.create_table_with_capacity(items.len(), 0)?;
    for (index, item) in items.iter().enumerate() {
        table.raw_seti(index + 1, lua.create_string(item)?)?;
    }
    Ok(table)
}
