//! The properties of commands, and the positions of their keys.

mod table;

use std::ops::Range;

pub use self::table::{COMMANDS, Id};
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
    pub const WRITE: Self = Self(1);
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
    pub(crate) const MOVABLEKEYS: Self = Self(1 << 6);
    /// May wait for another client's write.
    pub const BLOCKING: Self = Self(1 << 7);

    pub fn contains(self, flags: Self) -> bool {
        self.0 & flags.0 == flags.0
    }

    /// Redis's names of the flags that are set.
    pub fn names(self) -> impl Iterator<Item = &'static str> {
        let names = [
            "write",
            "readonly",
            "denyoom",
            "noscript",
            "fast",
            "no_auth",
            "movablekeys",
            "blocking",
        ];
        (0..8).zip(names).filter(move |(bit, _)| self.0 >> bit & 1 == 1).map(|(_, name)| name)
    }
}

/// One row of the table of commands. Argument 0 is the command's name.
#[derive(Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Command {
    pub id: Id,
    /// The name in lower case.
    pub name: &'static str,
    pub kind: Kind,
    /// The group in Redis's manual.
    pub group: &'static str,
    /// Number of arguments. A negative number is a minimum.
    pub arity: i32,
    pub flags: Flags,
    /// Position of the first key, or 0 if no key has a fixed position.
    pub first_key: i32,
    /// Position of the last key, or a negative number that counts from the end.
    pub last_key: i32,
    /// Distance between keys.
    pub key_step: i32,
}

const CELLS: usize = 1024;

/// Open-addressing hash table of positions in [`COMMANDS`]. `u8::MAX` marks a free cell.
static BY_NAME: [u8; CELLS] = {
    assert!(COMMANDS.len() < u8::MAX as usize);
    let mut cells = [u8::MAX; CELLS];
    let mut index = 0;
    while index < COMMANDS.len() {
        let mut cell = name_hash(COMMANDS[index].name.as_bytes());
        while cells[cell] != u8::MAX {
            cell = (cell + 1) % CELLS;
        }
        cells[cell] = index as u8;
        index += 1;
    }
    cells
};

/// A hash that ignores the case of letters.
const fn name_hash(name: &[u8]) -> usize {
    let [first, second, .., last] = name else { return 0 };
    let word = u32::from_le_bytes([*first, *second, *last, name.len() as u8]) | 0x0020_2020;
    (word.wrapping_mul(0x9e37_79b1) >> 22) as usize
}

/// The keys that follow their count, which is at `position`.
fn counted(args: &[&[u8]], position: usize) -> Range<usize> {
    let count = args.get(position).and_then(|count| usize::try_from(parse_i64(count)?).ok());
    let start = position + 1;
    start..start + count.filter(|count| *count <= args.len() - start).unwrap_or(0)
}

/// The first of the `options`, from position `from` on. The others have their number of values.
fn find_option(
    args: &[&[u8]],
    mut from: usize,
    wanted: &str,
    options: &[(&str, usize)],
) -> Option<usize> {
    while !args.get(from)?.eq_ignore_ascii_case(wanted.as_bytes()) {
        let known =
            options.iter().find(|(name, _)| args[from].eq_ignore_ascii_case(name.as_bytes()));
        from += 1 + known.map_or(0, |(_, values)| *values);
    }
    Some(from)
}

const SORT_OPTIONS: &[(&str, usize)] = &[("limit", 2), ("by", 1), ("get", 1), ("store", 1)];

impl Command {
    /// The command called `name`, in any case.
    pub fn find(name: &[u8]) -> Option<&'static Self> {
        let mut cell = name_hash(name);
        loop {
            let command = COMMANDS.get(usize::from(BY_NAME[cell]))?;
            if command.name.as_bytes().eq_ignore_ascii_case(name) {
                return Some(command);
            }
            cell = (cell + 1) % CELLS;
        }
    }

    /// The command's position in [`COMMANDS`].
    pub fn index(&self) -> usize {
        self.id as usize
    }

    /// Whether the command's arity allows `count` arguments, including the name.
    pub fn accepts(&self, count: usize) -> bool {
        let arity = self.arity.unsigned_abs() as usize;
        count == arity || (self.arity < 0 && count > arity)
    }

    /// Whether the command may change data. This is false for scripts, which are checked per call.
    pub fn is_write(&self) -> bool {
        self.flags.contains(Flags::WRITE)
    }

    pub fn is_readonly(&self) -> bool {
        self.flags.contains(Flags::READONLY)
    }

    /// Whether the command runs a script.
    pub fn is_eval(&self) -> bool {
        matches!(self.id, Id::Eval | Id::Evalsha | Id::EvalRo | Id::EvalshaRo)
    }

    /// Whether the command is a script, or a write that tests the key or returns its old value.
    /// Clients build locks from these.
    #[inline]
    pub fn is_conditional(&self, args: &[impl AsRef<[u8]>]) -> bool {
        let is_any_of = |arg: &[u8], names: &[&str]| {
            names.iter().any(|name| arg.eq_ignore_ascii_case(name.as_bytes()))
        };
        let from = |position: usize| args.iter().skip(position).map(AsRef::as_ref);
        match self.id {
            Id::Set => args.len() > 3 && from(3).any(|arg| is_any_of(arg, &["nx", "xx", "get"])),
            Id::Setnx | Id::Msetnx | Id::Hsetnx | Id::Renamenx | Id::Lpushx | Id::Rpushx => true,
            Id::Getset | Id::Getdel | Id::Smove | Id::Linsert | Id::Xclaim | Id::Xautoclaim => true,
            // These renew a lock. A replica without the renewal would free the lock too early.
            Id::Expire | Id::Pexpire | Id::Expireat | Id::Pexpireat | Id::Persist => true,
            Id::Getex => args.len() > 2,
            Id::Xadd => from(2).any(|arg| is_any_of(arg, &["nomkstream"])),
            Id::Zadd => from(2)
                .take_while(|arg| is_any_of(arg, &["nx", "xx", "gt", "lt", "ch", "incr"]))
                .any(|arg| !is_any_of(arg, &["ch", "incr"])),
            Id::Copy | Id::Restore => !from(3).any(|arg| is_any_of(arg, &["replace"])),
            _ => self.is_eval(),
        }
    }

    /// Whether the command is a `SORT` that reads keys whose names depend on the data.
    pub fn reads_unnamed_keys(&self, args: &[&[u8]]) -> bool {
        let is_pattern = |pair: &[&[u8]]| {
            let is_option = |name: &[u8]| pair[0].eq_ignore_ascii_case(name);
            (is_option(b"by") || is_option(b"get")) && pair[1].contains(&b'*')
        };
        matches!(self.id, Id::Sort | Id::SortRo) && args.windows(2).skip(2).any(is_pattern)
    }

    /// The positions of the keys in `args`. They are within `args`, even if `args` is malformed.
    #[inline]
    pub fn key_positions(&self, args: &[&[u8]]) -> impl Iterator<Item = usize> + use<> {
        let end = match usize::try_from(self.last_key) {
            Ok(last) => args.len().min(last + 1),
            Err(_) => (args.len() + 1).saturating_sub(self.last_key.unsigned_abs() as usize),
        };
        let fixed = if self.first_key == 0 { 0..0 } else { self.first_key as usize..end };
        let is_fixed = self.first_key != 0 && !self.flags.contains(Flags::MOVABLEKEYS);
        let movable = if is_fixed { 0..0 } else { self.movable_keys(args) };
        fixed.step_by(self.key_step.max(1) as usize).chain(movable)
    }

    /// The position of the number of keys, if the command has one.
    pub(crate) fn count_position(&self) -> Option<usize> {
        match self.id {
            Id::Lmpop | Id::Zmpop | Id::Sintercard | Id::Zintercard => Some(1),
            Id::Zinter | Id::Zunion | Id::Zdiff => Some(1),
            Id::Blmpop | Id::Bzmpop | Id::Zinterstore | Id::Zunionstore | Id::Zdiffstore => Some(2),
            _ => self.is_eval().then_some(2),
        }
    }

    fn movable_keys(&self, args: &[&[u8]]) -> Range<usize> {
        match self.id {
            Id::Memory | Id::Object | Id::Xgroup | Id::Xinfo => 2..args.len().min(3),
            Id::Xread | Id::Xreadgroup => {
                let streams =
                    find_option(args, 1, "streams", &[("group", 2), ("count", 1), ("block", 1)]);
                streams.map_or(0..0, |at| at + 1..at + 1 + (args.len() - at - 1) / 2)
            }
            // The command refuses a second `STORE`.
            Id::Sort => {
                let store = find_option(args, 2, "store", SORT_OPTIONS);
                store.map_or(0..0, |at| at + 1..args.len().min(at + 2))
            }
            _ => self.count_position().map_or(0..0, |position| counted(args, position)),
        }
    }
}
