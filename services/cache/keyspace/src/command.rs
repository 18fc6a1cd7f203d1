//! The table of all commands.

use std::iter::StepBy;
use std::ops::Range;

use crate::number::parse_i64;

/// The part of the cache that runs a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// [`Keyspace::execute`](crate::Keyspace::execute).
    Data,
    /// The Lua engine.
    Script,
    /// The connection.
    Server,
}

/// Properties of a command, as `COMMAND` reports them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Flags(u8);

impl Flags {
    /// May change data.
    pub const WRITE: Self = Self(1);
    /// Reads data and changes none.
    pub const READONLY: Self = Self(1 << 1);
    /// Is refused when memory is full.
    pub const DENYOOM: Self = Self(1 << 2);
    /// Is refused in scripts.
    pub const NOSCRIPT: Self = Self(1 << 3);
    /// Takes constant time per argument.
    pub const FAST: Self = Self(1 << 4);
    /// Is allowed before authentication.
    pub const NO_AUTH: Self = Self(1 << 5);
    /// Has keys whose positions depend on the arguments.
    pub const MOVABLEKEYS: Self = Self(1 << 6);

    /// Whether all of `flags` are set.
    #[must_use]
    pub fn contains(self, flags: Self) -> bool {
        self.0 & flags.0 == flags.0
    }

    /// Redis's names of the flags that are set.
    pub fn names(self) -> impl Iterator<Item = &'static str> {
        let names = ["write", "readonly", "denyoom", "noscript", "fast", "no_auth", "movablekeys"];
        (0..).zip(names).filter(move |(bit, _)| self.0 >> bit & 1 == 1).map(|(_, name)| name)
    }
}

/// One row of the table of commands. Argument 0 is the command's name.
#[derive(Debug, PartialEq, Eq)]
pub struct Command {
    /// The command, for `match`.
    pub id: Id,
    /// The name in lower case.
    pub name: &'static str,
    /// The part of the cache that runs the command.
    pub kind: Kind,
    /// The group in Redis's manual.
    pub group: &'static str,
    /// Number of arguments. A negative number is a minimum.
    pub arity: i32,
    /// Properties of the command.
    pub flags: Flags,
    /// Position of the first key, or 0 if no key has a fixed position.
    pub first_key: i32,
    /// Position of the last key, or -1 if keys continue to the end.
    pub last_key: i32,
    /// Distance between keys.
    pub key_step: i32,
}

macro_rules! commands {
    ($($id:ident $name:literal $kind:ident $group:literal $arity:literal, [$($flag:ident)+]
        ($first:literal, $last:literal, $step:literal);)+) => {
        /// Identifies a command.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
        pub enum Id {
            $(#[doc = concat!("`", $name, "`")] $id,)+
        }

        /// All commands of the cache.
        pub static COMMANDS: [Command; 88] = [$(Command {
            id: Id::$id,
            name: $name,
            kind: Kind::$kind,
            group: $group,
            arity: $arity,
            flags: Flags($(Flags::$flag.0)|+),
            first_key: $first,
            last_key: $last,
            key_step: $step,
        },)+];
    };
}

commands! {
    Get "get" Data "string" 2, [READONLY FAST] (1, 1, 1);
    Set "set" Data "string" -3, [WRITE DENYOOM] (1, 1, 1);
    Setnx "setnx" Data "string" 3, [WRITE DENYOOM FAST] (1, 1, 1);
    Setex "setex" Data "string" 4, [WRITE DENYOOM] (1, 1, 1);
    Psetex "psetex" Data "string" 4, [WRITE DENYOOM] (1, 1, 1);
    Getex "getex" Data "string" -2, [WRITE FAST] (1, 1, 1);
    Getdel "getdel" Data "string" 2, [WRITE FAST] (1, 1, 1);
    Getset "getset" Data "string" 3, [WRITE DENYOOM FAST] (1, 1, 1);
    Mget "mget" Data "string" -2, [READONLY FAST] (1, -1, 1);
    Mset "mset" Data "string" -3, [WRITE DENYOOM] (1, -1, 2);
    Msetnx "msetnx" Data "string" -3, [WRITE DENYOOM] (1, -1, 2);
    Incr "incr" Data "string" 2, [WRITE DENYOOM FAST] (1, 1, 1);
    Decr "decr" Data "string" 2, [WRITE DENYOOM FAST] (1, 1, 1);
    Incrby "incrby" Data "string" 3, [WRITE DENYOOM FAST] (1, 1, 1);
    Decrby "decrby" Data "string" 3, [WRITE DENYOOM FAST] (1, 1, 1);
    Incrbyfloat "incrbyfloat" Data "string" 3, [WRITE DENYOOM FAST] (1, 1, 1);
    Append "append" Data "string" 3, [WRITE DENYOOM FAST] (1, 1, 1);
    Strlen "strlen" Data "string" 2, [READONLY FAST] (1, 1, 1);
    Getrange "getrange" Data "string" 4, [READONLY] (1, 1, 1);
    Setrange "setrange" Data "string" 4, [WRITE DENYOOM] (1, 1, 1);
    Del "del" Data "generic" -2, [WRITE] (1, -1, 1);
    Unlink "unlink" Data "generic" -2, [WRITE FAST] (1, -1, 1);
    Exists "exists" Data "generic" -2, [READONLY FAST] (1, -1, 1);
    Touch "touch" Data "generic" -2, [READONLY FAST] (1, -1, 1);
    Type "type" Data "generic" 2, [READONLY FAST] (1, 1, 1);
    Rename "rename" Data "generic" 3, [WRITE] (1, 2, 1);
    Renamenx "renamenx" Data "generic" 3, [WRITE FAST] (1, 2, 1);
    Expire "expire" Data "generic" -3, [WRITE FAST] (1, 1, 1);
    Pexpire "pexpire" Data "generic" -3, [WRITE FAST] (1, 1, 1);
    Expireat "expireat" Data "generic" -3, [WRITE FAST] (1, 1, 1);
    Pexpireat "pexpireat" Data "generic" -3, [WRITE FAST] (1, 1, 1);
    Persist "persist" Data "generic" 2, [WRITE FAST] (1, 1, 1);
    Ttl "ttl" Data "generic" 2, [READONLY FAST] (1, 1, 1);
    Pttl "pttl" Data "generic" 2, [READONLY FAST] (1, 1, 1);
    Expiretime "expiretime" Data "generic" 2, [READONLY FAST] (1, 1, 1);
    Pexpiretime "pexpiretime" Data "generic" 2, [READONLY FAST] (1, 1, 1);
    Scan "scan" Data "generic" -2, [READONLY] (0, 0, 0);
    Keys "keys" Data "generic" 2, [READONLY] (0, 0, 0);
    Hset "hset" Data "hash" -4, [WRITE DENYOOM FAST] (1, 1, 1);
    Hmset "hmset" Data "hash" -4, [WRITE DENYOOM FAST] (1, 1, 1);
    Hsetnx "hsetnx" Data "hash" 4, [WRITE DENYOOM FAST] (1, 1, 1);
    Hget "hget" Data "hash" 3, [READONLY FAST] (1, 1, 1);
    Hmget "hmget" Data "hash" -3, [READONLY FAST] (1, 1, 1);
    Hgetall "hgetall" Data "hash" 2, [READONLY] (1, 1, 1);
    Hdel "hdel" Data "hash" -3, [WRITE FAST] (1, 1, 1);
    Hexists "hexists" Data "hash" 3, [READONLY FAST] (1, 1, 1);
    Hlen "hlen" Data "hash" 2, [READONLY FAST] (1, 1, 1);
    Hkeys "hkeys" Data "hash" 2, [READONLY] (1, 1, 1);
    Hvals "hvals" Data "hash" 2, [READONLY] (1, 1, 1);
    Hincrby "hincrby" Data "hash" 4, [WRITE DENYOOM FAST] (1, 1, 1);
    Hscan "hscan" Data "hash" -3, [READONLY] (1, 1, 1);
    Lpush "lpush" Data "list" -3, [WRITE DENYOOM FAST] (1, 1, 1);
    Rpush "rpush" Data "list" -3, [WRITE DENYOOM FAST] (1, 1, 1);
    Lpop "lpop" Data "list" -2, [WRITE FAST] (1, 1, 1);
    Rpop "rpop" Data "list" -2, [WRITE FAST] (1, 1, 1);
    Lindex "lindex" Data "list" 3, [READONLY] (1, 1, 1);
    Lrange "lrange" Data "list" 4, [READONLY] (1, 1, 1);
    Ltrim "ltrim" Data "list" 4, [WRITE] (1, 1, 1);
    Llen "llen" Data "list" 2, [READONLY FAST] (1, 1, 1);
    Dbsize "dbsize" Data "server" 1, [READONLY FAST] (0, 0, 0);
    Flushdb "flushdb" Data "server" -1, [WRITE] (0, 0, 0);
    Flushall "flushall" Data "server" -1, [WRITE] (0, 0, 0);
    Memory "memory" Data "server" -2, [READONLY] (0, 0, 0);
    Time "time" Data "server" 1, [FAST] (0, 0, 0);
    Ping "ping" Data "connection" -1, [FAST] (0, 0, 0);
    Echo "echo" Data "connection" 2, [FAST] (0, 0, 0);
    Eval "eval" Script "scripting" -3, [NOSCRIPT MOVABLEKEYS] (0, 0, 0);
    Evalsha "evalsha" Script "scripting" -3, [NOSCRIPT MOVABLEKEYS] (0, 0, 0);
    Script "script" Script "scripting" -2, [NOSCRIPT] (0, 0, 0);
    Function "function" Script "scripting" -2, [NOSCRIPT] (0, 0, 0);
    Multi "multi" Server "transactions" 1, [NOSCRIPT FAST] (0, 0, 0);
    Exec "exec" Server "transactions" 1, [NOSCRIPT] (0, 0, 0);
    Discard "discard" Server "transactions" 1, [NOSCRIPT FAST] (0, 0, 0);
    Watch "watch" Server "transactions" -2, [NOSCRIPT FAST] (1, -1, 1);
    Unwatch "unwatch" Server "transactions" 1, [NOSCRIPT FAST] (0, 0, 0);
    Hello "hello" Server "connection" -1, [NOSCRIPT FAST NO_AUTH] (0, 0, 0);
    Auth "auth" Server "connection" -2, [NOSCRIPT FAST NO_AUTH] (0, 0, 0);
    Quit "quit" Server "connection" -1, [NOSCRIPT FAST NO_AUTH] (0, 0, 0);
    Select "select" Server "connection" 2, [FAST] (0, 0, 0);
    Client "client" Server "connection" -2, [NOSCRIPT] (0, 0, 0);
    Command "command" Server "server" -1, [NOSCRIPT] (0, 0, 0);
    Info "info" Server "server" -1, [NOSCRIPT] (0, 0, 0);
    Config "config" Server "server" -2, [NOSCRIPT] (0, 0, 0);
    Cluster "cluster" Server "cluster" -2, [NOSCRIPT] (0, 0, 0);
    Readonly "readonly" Server "cluster" 1, [NOSCRIPT FAST] (0, 0, 0);
    Readwrite "readwrite" Server "cluster" 1, [NOSCRIPT FAST] (0, 0, 0);
    Asking "asking" Server "cluster" 1, [NOSCRIPT FAST] (0, 0, 0);
    Wait "wait" Server "generic" 3, [NOSCRIPT] (0, 0, 0);
}

/// Open-addressing hash table of positions in [`COMMANDS`]. `u8::MAX` marks a free cell.
static BY_NAME: [u8; 256] = {
    let mut cells = [u8::MAX; 256];
    let mut index = 0;
    while index < COMMANDS.len() {
        let mut cell = name_hash(COMMANDS[index].name.as_bytes());
        while cells[cell as usize] != u8::MAX {
            cell = cell.wrapping_add(1);
        }
        cells[cell as usize] = index as u8;
        index += 1;
    }
    cells
};

/// A hash that ignores the case of letters.
const fn name_hash(name: &[u8]) -> u8 {
    let [first, second, .., last] = name else { return 0 };
    let word = u32::from_le_bytes([*first, *second, *last, name.len() as u8]) | 0x0020_2020;
    (word.wrapping_mul(0x9e37_79b1) >> 24) as u8
}

impl Command {
    /// The command called `name`, in any case.
    #[must_use]
    pub fn find(name: &[u8]) -> Option<&'static Self> {
        let mut cell = name_hash(name);
        loop {
            let command = COMMANDS.get(usize::from(BY_NAME[usize::from(cell)]))?;
            if command.name.as_bytes().eq_ignore_ascii_case(name) {
                return Some(command);
            }
            cell = cell.wrapping_add(1);
        }
    }

    /// The command's position in [`COMMANDS`].
    #[must_use]
    pub fn index(&self) -> usize {
        self.id as usize
    }

    /// Whether the command's arity allows `count` arguments, including the name.
    #[must_use]
    pub fn accepts(&self, count: usize) -> bool {
        let arity = self.arity.unsigned_abs() as usize;
        count == arity || (self.arity < 0 && count > arity)
    }

    /// Whether the command may change data. This is false for scripts, which are checked per call.
    #[must_use]
    pub fn is_write(&self) -> bool {
        self.flags.contains(Flags::WRITE)
    }

    /// Whether the command reads data and changes none.
    #[must_use]
    pub fn is_readonly(&self) -> bool {
        self.flags.contains(Flags::READONLY)
    }

    /// The positions of the keys in `args`. They are within `args`, even if `args` is malformed.
    #[inline]
    pub fn key_positions(&self, args: &[&[u8]]) -> StepBy<Range<usize>> {
        let range = match self.id {
            Id::Eval | Id::Evalsha => {
                let count = args.get(2).and_then(|count| usize::try_from(parse_i64(count)?).ok());
                3..3 + count.filter(|count| *count <= args.len() - 3).unwrap_or(0)
            }
            Id::Memory if args.len() > 2 && args[1].eq_ignore_ascii_case(b"usage") => 2..3,
            _ if self.first_key == 0 => 0..0,
            _ if self.last_key < 0 => self.first_key as usize..args.len(),
            _ => self.first_key as usize..args.len().min(self.last_key as usize + 1),
        };
        range.step_by(self.key_step.max(1) as usize)
    }
}
