//! `redis.call` and `redis.pcall`.

use mlua::{Lua, MultiValue, Value};
use synod_error::{ErrorMessage, bail};
use synod_redis_keyspace::command::{Command, Id};
use synod_redis_keyspace::{Flags, OOM_ERROR, Protocol, Reply, key_slot};

use crate::convert::to_lua;
use crate::source::Shebang;

/// The error for a key of another shard.
pub const NON_LOCAL_KEY: &str = "ERR Script attempted to access a non local key in a cluster node";

/// The data on which a script runs.
pub trait Target {
    /// Whether keys belong to the slots of a cluster.
    fn has_slots(&self) -> bool;

    /// Decides whether the script may run a command. Scripts may use keys that they did not declare.
    /// Errors: the command's reply.
    fn check(&self, command: &Command, args: &[&[u8]]) -> Result<(), String>;

    /// Whether a write may use more memory.
    fn admit(&mut self) -> bool;

    /// The reply to a write that is not admitted.
    fn refusal(&self) -> &'static str {
        OOM_ERROR
    }

    /// The length of all effects so far, and the memory of the data.
    fn sizes(&self) -> (usize, u64);

    /// Runs a command that has passed the check, regardless of the memory limit.
    fn run(&mut self, command: &'static Command, args: &[&[u8]], reply: &mut Reply<'_>);
}

/// The error reply of a command, on its way through Lua.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct CommandError(pub(crate) String);

/// The state of the commands of one running script.
pub(crate) struct Bridge<'a> {
    target: &'a mut dyn Target,
    shebang: Option<Shebang>,
    /// The slot to which a script with a `#!lua` line is confined.
    slot: Option<u16>,
    /// Whether the memory limit no longer refuses writes. A script must not fail halfway.
    is_admitted: bool,
    /// Limit on the arguments of a command, and on all that the script writes.
    max_bytes: usize,
    /// Length of the effects and memory of the keyspace when the script started.
    start_bytes: (usize, u64),
    pub(crate) has_written_too_much: bool,
    /// The number of commands that have begun and not returned.
    pub(crate) unfinished: u32,
    reply: Vec<u8>,
}

impl<'a> Bridge<'a> {
    /// Fails if the script declares writes and memory is full.
    pub(crate) fn new(
        target: &'a mut dyn Target,
        shebang: Option<Shebang>,
        keys: &[&[u8]],
        max_bytes: usize,
    ) -> Result<Self, ErrorMessage> {
        if shebang.is_some_and(|flags| flags.no_cluster) && target.has_slots() {
            bail!("ERR Can not run script on cluster, 'no-cluster' flag is set.");
        } else if shebang.is_some_and(|flags| !flags.no_writes && !flags.allows_oom)
            && !target.admit()
        {
            return Err(target.refusal().into());
        }
        Ok(Self {
            start_bytes: target.sizes(),
            slot: keys.first().map(|key| key_slot(key)),
            is_admitted: shebang.is_some(),
            has_written_too_much: false,
            unfinished: 0,
            reply: Vec::new(),
            target,
            shebang,
            max_bytes,
        })
    }

    /// Runs a command. An error reply is raised if `raises`, and is otherwise returned as a table.
    pub(crate) fn call(
        &mut self,
        lua: &Lua,
        values: &MultiValue,
        protocol: Protocol,
        raises: bool,
    ) -> mlua::Result<Value> {
        self.reply.clear();
        self.unfinished += 1;
        if let Err(error) = self.run(values, protocol) {
            Reply::new(&mut self.reply, protocol).error(&error.to_string());
        }
        self.unfinished -= 1;
        match self.reply.as_slice() {
            [] => Err(mlua::Error::MemoryError(String::new())),
            [b'-', error @ .., _, _] if raises => {
                Err(mlua::Error::external(CommandError(String::from_utf8_lossy(error).into())))
            }
            mut reply => to_lua(lua, &mut reply),
        }
    }

    fn run(&mut self, values: &MultiValue, protocol: Protocol) -> Result<(), ErrorMessage> {
        let (bytes, lengths) = self.arguments(values)?;
        let mut rest = bytes.as_slice();
        let args: Vec<_> = lengths.iter().filter_map(|length| rest.split_off(..*length)).collect();
        let name = args.first().ok_or("ERR Please specify at least one argument for this call")?;
        let command = Command::find(name).ok_or_else(|| {
            let name = String::from_utf8_lossy(&name[..name.len().min(128)]);
            format!("ERR Unknown command called from script: '{name}'")
        })?;
        if !command.accepts(args.len()) {
            bail!("ERR Wrong number of args calling command from script");
        }
        if command.flags.contains(Flags::NOSCRIPT) && command.id != Id::Wait {
            bail!("ERR This command is not allowed from script");
        }
        self.target.check(command, &args)?;
        self.check_slots(command, &args)?;
        if command.is_write() {
            self.admit_write(command)?;
        }
        let mut reply = Reply::new(&mut self.reply, protocol);
        match command.id {
            // No replica can have the script's writes before the script ends.
            Id::Wait => reply.integer(0),
            // The figures of the other sections need locks that a script cannot take.
            Id::Info => reply.verbatim("# Server\r\nredis_version:7.2.4\r\nserver_name:synod\r\n"),
            // A reply that Lua could not hold is left out, which `call` notices.
            _ => _ = reply.within(self.max_bytes, |reply| self.target.run(command, &args, reply)),
        }
        Ok(())
    }

    /// The concatenated arguments, and their lengths.
    fn arguments(&self, values: &MultiValue) -> Result<(Vec<u8>, Vec<usize>), ErrorMessage> {
        let (mut bytes, mut lengths) = (Vec::with_capacity(128), Vec::with_capacity(values.len()));
        for value in values {
            let start = bytes.len();
            match value {
                Value::String(text) => bytes.extend_from_slice(&text.as_bytes()),
                Value::Integer(number) => {
                    bytes.extend(crate::convert::number_text(*number as f64).bytes());
                }
                Value::Number(number) => bytes.extend(crate::convert::number_text(*number).bytes()),
                _ => bail!("ERR Command arguments must be strings or integers"),
            }
            if bytes.len() > self.max_bytes {
                bail!("ERR The command is longer than {} bytes", self.max_bytes);
            }
            lengths.push(bytes.len() - start);
        }
        Ok((bytes, lengths))
    }

    fn check_slots(&mut self, command: &Command, args: &[&[u8]]) -> Result<(), &'static str> {
        if self.shebang.is_some_and(|flags| !flags.allows_cross_slot) && self.target.has_slots() {
            for slot in command.key_positions(args).map(|position| key_slot(args[position])) {
                if *self.slot.get_or_insert(slot) != slot {
                    return Err(
                        "ERR Script attempted to access keys that do not hash to the same slot",
                    );
                }
            }
        }
        Ok(())
    }

    fn admit_write(&mut self, command: &Command) -> Result<(), ErrorMessage> {
        if self.shebang.is_some_and(|flags| flags.no_writes) {
            bail!("ERR Write commands are not allowed from read-only scripts.");
        }
        let (effect_bytes, used_bytes) = self.target.sizes();
        let growth = used_bytes.saturating_sub(self.start_bytes.1) as usize;
        if growth.max(effect_bytes - self.start_bytes.0) > self.max_bytes {
            self.has_written_too_much = true;
            bail!("ERR Script has written more than {} bytes", self.max_bytes);
        }
        if !self.is_admitted && command.flags.contains(Flags::DENYOOM) && !self.target.admit() {
            return Err(self.target.refusal().into());
        }
        self.is_admitted = true;
        Ok(())
    }
}
