//! The steps that the commands on data share. Start with the table in `dispatch`.

mod algebra;
mod bitfield;
mod bits;
mod claims;
mod dispatch;
mod dumps;
mod fields;
mod groups;
mod hashes;
mod hyperloglogs;
mod keys;
mod lcs;
mod lifetimes;
mod lists;
mod pops;
mod ranges;
mod scan;
mod sets;
mod sort;
mod sorted_sets;
mod stream_info;
mod stream_reads;
mod streams;
mod strings;

use std::borrow::Cow;
use std::ops::Range;

pub(crate) use self::stream_reads::stream_wants;
use crate::command::{Command, Id};
use crate::effect::Op;
use crate::entry::{Entry, MAX_KEY_BYTES};
use crate::keyspace::{Keyspace, Now};
use crate::list::List;
use crate::number::{parse_f64, parse_i64};
use crate::reply::{Reply, too_long, wrong_arity};
use crate::sorted::SortedSet;
use crate::store::Key;
use crate::stream::Stream;
use crate::table::Hasher;
use crate::value::{Fields, Shape, Value};
use crate::waiting::Blocked;

/// The text of an error reply. A command that fails has changed nothing.
type Error = Cow<'static, str>;
type Outcome<T = ()> = Result<T, Error>;

const SYNTAX: Error = Cow::Borrowed("ERR syntax error");
const WRONG_TYPE: Error =
    Cow::Borrowed("WRONGTYPE Operation against a key holding the wrong kind of value");
const NOT_AN_INTEGER: Error = Cow::Borrowed("ERR value is not an integer or out of range");
const NOT_A_FLOAT: Error = Cow::Borrowed("ERR value is not a valid float");
const NOT_POSITIVE: &str = "ERR value is out of range, must be positive";
const NO_SUCH_KEY: Error = Cow::Borrowed("ERR no such key");
const OVERFLOW: Error = Cow::Borrowed("ERR increment or decrement would overflow");
const TOO_LONG: Error =
    Cow::Borrowed("ERR string exceeds maximum allowed size (proto-max-bulk-len)");

pub(crate) struct Run<'a> {
    pub(crate) keyspace: &'a mut Keyspace,
    pub(crate) command: &'a Command,
    pub(crate) now: Now,
    pub(crate) effects: &'a mut Vec<u8>,
    /// Set by a blocking command that has found nothing.
    pub(crate) blocked: Option<Blocked>,
}

impl Run<'_> {
    fn check_lengths(&self, args: &[&[u8]]) -> Outcome {
        let longest = args.iter().map(|arg| arg.len()).max().unwrap_or(0);
        if longest > self.keyspace.config.max_value_bytes {
            return Err(TOO_LONG);
        }
        // The path of a stream's record has two names.
        let has_names = self.command.group == "stream" && self.command.id != Id::Xadd;
        let limit = if has_names { MAX_KEY_BYTES / 4 } else { MAX_KEY_BYTES };
        if longest > limit {
            let is_field = |position: &usize| match self.command.group {
                "hash" => position.is_multiple_of(2),
                group => has_names || group.ends_with("set"),
            };
            let fields = (2..args.len()).filter(is_field);
            let mut names = self.command.key_positions(args).chain(fields);
            if names.any(|position| args[position].len() > limit) {
                return Err(format!("ERR key or field is longer than {limit} bytes").into());
            }
        }
        Ok(())
    }

    fn check_reply_length(&self, start: usize, reply: &Reply<'_>) -> Outcome {
        let limit = self.keyspace.config.max_reply_bytes;
        if reply.position() - start > limit {
            return Err(too_long(limit).into());
        }
        Ok(())
    }

    /// Writes strings, as long as the reply stays within its limit.
    fn write_all(
        &self,
        items: impl IntoIterator<Item = impl AsRef<[u8]>>,
        reply: &mut Reply<'_>,
    ) -> Outcome {
        let start = reply.position();
        items.into_iter().try_for_each(|item| {
            reply.bulk(item.as_ref());
            self.check_reply_length(start, reply)
        })
    }

    fn wrong_arity(&self) -> Error {
        wrong_arity(self.command.name).into()
    }

    /// Locates a key, and removes it if it has expired.
    #[inline]
    fn key<'k>(&mut self, name: &'k [u8]) -> Key<'k> {
        let key = self.keyspace.store.key(name);
        self.keyspace.expire_if_due(key, self.now.monotonic_ms, self.effects);
        key
    }

    /// The entry of `key`, without recording a use.
    #[inline]
    fn peek(&self, key: Key<'_>) -> Option<&Entry> {
        let entry = self.keyspace.store.get(key);
        let entry = entry.filter(|entry| !entry.is_expired(self.now.monotonic_ms));
        if self.command.is_readonly() {
            let counter = if entry.is_some() { &self.keyspace.hits } else { &self.keyspace.misses };
            counter.set(counter.get() + 1);
            if entry.is_none() {
                self.keyspace.notify(b'm', "keymiss", key.name);
            }
        }
        entry
    }

    /// The value of `key`. Records the use for eviction.
    #[inline]
    fn value(&self, key: Key<'_>) -> Option<Value<'_>> {
        let entry = self.peek(key)?;
        entry.set_usage(self.keyspace.usage.after_use(Some(entry.usage()), self.now.monotonic_ms));
        Some(entry.value())
    }

    #[inline]
    fn text(&self, key: Key<'_>) -> Outcome<Option<&[u8]>> {
        match self.value(key) {
            None => Ok(None),
            Some(Value::Text(text)) => Ok(Some(text)),
            Some(_) => Err(WRONG_TYPE),
        }
    }

    fn hash(&self, key: Key<'_>) -> Outcome<Option<Fields<'_>>> {
        match self.value(key) {
            None => Ok(None),
            Some(Value::Hash(fields)) => Ok(Some(fields)),
            Some(_) => Err(WRONG_TYPE),
        }
    }

    fn list(&self, key: Key<'_>) -> Outcome<Option<&List>> {
        match self.value(key) {
            None => Ok(None),
            Some(Value::List(list)) => Ok(Some(list)),
            Some(_) => Err(WRONG_TYPE),
        }
    }

    fn sorted(&self, key: Key<'_>) -> Outcome<Option<&SortedSet>> {
        match self.value(key) {
            None => Ok(None),
            Some(Value::Sorted(set)) => Ok(Some(set)),
            Some(_) => Err(WRONG_TYPE),
        }
    }

    fn stream(&self, key: Key<'_>) -> Outcome<Option<&Stream>> {
        match self.value(key) {
            None => Ok(None),
            Some(Value::Stream(stream)) => Ok(Some(stream)),
            Some(_) => Err(WRONG_TYPE),
        }
    }

    /// The value of `key`, which must have the type that the command's group is named after.
    fn collection(&self, key: Key<'_>) -> Outcome<Option<Value<'_>>> {
        match (self.value(key), self.command.group) {
            (value @ None, _)
            | (value @ Some(Value::Hash(_)), "hash")
            | (value @ Some(Value::List(_)), "list")
            | (value @ Some(Value::Set(_)), "set")
            | (value @ Some(Value::Sorted(_)), "sorted-set") => Ok(value),
            _ => Err(WRONG_TYPE),
        }
    }

    /// The number of items in the [collection](Self::collection).
    fn length(&self, key: Key<'_>) -> Outcome<usize> {
        Ok(self.collection(key)?.map_or(0, Value::len))
    }

    fn hasher(&self) -> &Hasher {
        &self.keyspace.store.hasher
    }

    /// Makes a change that is no event of its own.
    #[inline]
    fn change(&mut self, op: Op, key: Key<'_>, number: u64, items: &[&[u8]]) {
        self.keyspace.commit((op, key, number), items, self.now.monotonic_ms, self.effects);
    }

    /// Makes a change, and reports it under the name that Redis has for it.
    #[inline]
    fn commit(&mut self, op: Op, key: Key<'_>, number: u64, items: &[&[u8]]) {
        if !self.keyspace.event_classes.is_on() {
            return self.change(op, key, number, items);
        }
        let is_new = self.keyspace.store.get(key).is_none();
        self.change(op, key, number, items);
        if is_new {
            self.keyspace.notify(b'n', "new", key.name);
        }
        let (class, name) = self.event(op, number);
        self.keyspace.notify(class, name, key.name);
        if op == Op::Set && number != 0 {
            self.keyspace.notify(b'g', "expire", key.name);
        } else if op != Op::Delete && self.keyspace.store.get(key).is_none() {
            self.keyspace.notify(b'g', "del", key.name);
        }
    }

    /// The class and the name of the event for a change.
    fn event(&self, op: Op, number: u64) -> (u8, &'static str) {
        let class = match self.command.group {
            "hash" => b'h',
            "list" => b'l',
            "set" => b's',
            "sorted-set" => b'z',
            "stream" => b't',
            _ => b'$',
        };
        let name = match (op, self.command.id) {
            (Op::Delete, _) => return (b'g', "del"),
            (Op::Expire, _) => return (b'g', if number == 0 { "persist" } else { "expire" }),
            (_, Id::Sort) => return (b'l', "sortstore"),
            (_, Id::Ltrim) => "ltrim",
            (Op::PushFront, _) => "lpush",
            (Op::PushBack, _) => "rpush",
            (Op::PopFront, _) => "lpop",
            (Op::PopBack, _) => "rpop",
            (_, Id::Pfadd | Id::Pfmerge) => "pfadd",
            (Op::Set, _) | (_, Id::Set) => "set",
            (_, Id::Incr | Id::Decr | Id::Decrby) => "incrby",
            (_, Id::Bitfield) => "setbit",
            (_, Id::Hmset | Id::Hsetnx) => "hset",
            (Op::DeleteFields, Id::Smove) => "srem",
            (_, Id::Smove) => "sadd",
            (_, Id::Zincrby) => "zincr",
            // A deletion has no use for its number, so pops store their end in it.
            (
                _,
                Id::Zpopmin | Id::Zpopmax | Id::Bzpopmin | Id::Bzpopmax | Id::Zmpop | Id::Bzmpop,
            ) => {
                if number == 0 {
                    "zpopmin"
                } else {
                    "zpopmax"
                }
            }
            _ => self.command.name,
        };
        (class, name)
    }

    /// Deletes `key`. Returns whether it existed.
    fn delete(&mut self, key: Key<'_>) -> bool {
        let exists = self.peek(key).is_some();
        if exists {
            self.commit(Op::Delete, key, 0, &[]);
        }
        exists
    }

    /// Replaces the value of `key` by a list, or by fields of `shape`. No items delete the key.
    fn store(&mut self, key: Key<'_>, shape: Option<Shape>, items: &[Vec<u8>]) {
        if items.is_empty() {
            self.delete(key);
            return;
        }
        self.change(Op::Delete, key, 0, &[]);
        match shape {
            Some(shape) => self.commit(Op::SetFields, key, shape as u64, &borrow(items)),
            None => self.commit(Op::PushBack, key, 0, &borrow(items)),
        }
    }

    /// Notes that the client waits, unless the command is part of a script or a transaction.
    fn block(&mut self, timeout_ms: u64, args: &[&[u8]]) {
        self.blocked =
            Some(Blocked { timeout_ms, args: args.iter().map(|arg| arg.to_vec()).collect() });
    }
}

fn integer(arg: &[u8]) -> Outcome<i64> {
    parse_i64(arg).ok_or(NOT_AN_INTEGER)
}

/// An integer that is at least `min`. Any other argument gives `error`.
fn at_least(min: usize, arg: &[u8], error: &'static str) -> Outcome<usize> {
    let number = parse_i64(arg).and_then(|number| usize::try_from(number).ok());
    Ok(number.filter(|number| *number >= min).ok_or(error)?)
}

/// An integer whose negation is one too.
fn symmetric(arg: &[u8]) -> Outcome<i64> {
    let range =
        || format!("ERR value is out of range, value must between {} and {}", -i64::MAX, i64::MAX);
    Ok(Some(integer(arg)?).filter(|number| *number != i64::MIN).ok_or_else(range)?)
}

fn float(arg: &[u8]) -> Outcome<f64> {
    parse_f64(arg).ok_or(NOT_A_FLOAT)
}

/// Whether `arg` is the option `name`, in any case.
fn is(arg: &[u8], name: &str) -> bool {
    arg.eq_ignore_ascii_case(name.as_bytes())
}

/// Takes the value of an option.
fn next<'a>(args: &mut &[&'a [u8]]) -> Outcome<&'a [u8]> {
    args.split_off_first().copied().ok_or(SYNTAX)
}

fn borrow(items: &[Vec<u8>]) -> Vec<&[u8]> {
    items.iter().map(Vec::as_slice).collect()
}

/// The positions from `first` to `last` that exist. Negative positions count from the end.
fn resolve(first: i64, last: i64, length: usize) -> Range<usize> {
    let length = length as i64;
    let absolute = |index: i64| if index < 0 { index + length } else { index };
    let (first, last) = (absolute(first).max(0), absolute(last).min(length - 1));
    if first > last { 0..0 } else { first as usize..last as usize + 1 }
}
