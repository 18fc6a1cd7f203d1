//! The table of commands as it was released. Its `Id` can be matched exhaustively, so it cannot grow.
#![allow(deprecated)]

use std::iter::StepBy;
use std::ops::{Deref, Range};

use crate::command::{self, Flags, Kind};

/// A command of the released table. It dereferences to its row of the current table.
#[deprecated(note = "use `command::Command`, which has all commands")]
#[derive(Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "the fields are those of the current type")]
pub struct Command {
    pub id: Id,
    pub name: &'static str,
    pub kind: Kind,
    pub group: &'static str,
    pub arity: i32,
    pub flags: Flags,
    pub first_key: i32,
    pub last_key: i32,
    pub key_step: i32,
}

impl Command {
    /// The command called `name`, in any case.
    #[must_use]
    pub fn find(name: &[u8]) -> Option<&'static Self> {
        COMMANDS.get(command::Command::find(name)?.index())
    }

    /// The positions of the keys in `args`.
    pub fn key_positions(&self, args: &[&[u8]]) -> StepBy<Range<usize>> {
        let mut positions = command::Command::key_positions(self, args);
        let first = positions.next();
        let end = positions.last().or(first).map_or(0, |last| last + 1);
        (first.unwrap_or(0)..end).step_by(self.key_step.max(1) as usize)
    }

    const fn of(id: Id) -> Self {
        let command::Command {
            name, kind, group, arity, flags, first_key, last_key, key_step, ..
        } = command::COMMANDS[id as usize];
        Self { id, name, kind, group, arity, flags, first_key, last_key, key_step }
    }
}

impl Deref for Command {
    type Target = command::Command;

    fn deref(&self) -> &command::Command {
        &command::COMMANDS[self.id as usize]
    }
}

macro_rules! released {
    ($($id:ident)+) => {
        /// Identifies one of the first 88 commands.
        #[deprecated(note = "use `command::Id`, which has all commands")]
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
        #[allow(missing_docs, reason = "each variant is the command of its name")]
        pub enum Id {
            $($id,)+
        }

        /// The first 88 commands.
        #[deprecated(note = "use `command::COMMANDS`, which has all commands")]
        pub static COMMANDS: [Command; 88] = [$(Command::of(Id::$id),)+];
    };
}

released! {
    Get Set Setnx Setex Psetex Getex Getdel Getset Mget Mset Msetnx Incr Decr Incrby Decrby
    Incrbyfloat Append Strlen Getrange Setrange Del Unlink Exists Touch Type Rename Renamenx Expire
    Pexpire Expireat Pexpireat Persist Ttl Pttl Expiretime Pexpiretime Scan Keys Hset Hmset Hsetnx
    Hget Hmget Hgetall Hdel Hexists Hlen Hkeys Hvals Hincrby Hscan Lpush Rpush Lpop Rpop Lindex
    Lrange Ltrim Llen Dbsize Flushdb Flushall Memory Time Ping Echo Eval Evalsha Script Function
    Multi Exec Discard Watch Unwatch Hello Auth Quit Select Client Command Info Config Cluster
    Readonly Readwrite Asking Wait
}
