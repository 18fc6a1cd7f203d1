//! The dispatch table of the commands on data, and the steps that they share.

mod hashes;
mod keys;
mod lifetimes;
mod lists;
mod scan;
mod strings;

use std::borrow::Cow;

use self::lifetimes::Unit;
use crate::command::{Command, Id};
use crate::effect::Op;
use crate::entry::{Entry, MAX_KEY_BYTES, Value};
use crate::keyspace::{Keyspace, Now};
use crate::list::{End, List};
use crate::number::{Digits, parse_i64};
use crate::reply::{Reply, wrong_arity};
use crate::store::Key;
use crate::table::Table;

/// The text of an error reply. A command that fails has changed nothing.
type Error = Cow<'static, str>;
type Outcome<T = ()> = Result<T, Error>;

const SYNTAX: Error = Cow::Borrowed("ERR syntax error");
const WRONG_TYPE: Error =
    Cow::Borrowed("WRONGTYPE Operation against a key holding the wrong kind of value");
const NOT_AN_INTEGER: Error = Cow::Borrowed("ERR value is not an integer or out of range");
const OVERFLOW: Error = Cow::Borrowed("ERR increment or decrement would overflow");
const TOO_LONG: Error =
    Cow::Borrowed("ERR string exceeds maximum allowed size (proto-max-bulk-len)");

/// One execution of a command.
pub(crate) struct Run<'a> {
    pub(crate) keyspace: &'a mut Keyspace,
    pub(crate) command: &'a Command,
    pub(crate) now: Now,
    pub(crate) effects: &'a mut Vec<u8>,
}

impl Run<'_> {
    /// Runs the command. The number of `args` agrees with its arity.
    pub(crate) fn dispatch(&mut self, args: &[&[u8]], reply: &mut Reply<'_>) -> Outcome {
        if self.command.is_write() {
            self.check_lengths(args)?;
        }
        match self.command.id {
            Id::Get => self.get(args, reply),
            Id::Set => self.set(args, reply),
            Id::Setnx => self.setnx(args, reply),
            Id::Setex => self.setex(args, Unit::Seconds, reply),
            Id::Psetex => self.setex(args, Unit::Milliseconds, reply),
            Id::Getex => self.getex(args, reply),
            Id::Getdel => self.getdel(args, reply),
            Id::Getset => self.set(&[args[0], args[1], args[2], b"get"], reply),
            Id::Mget => self.mget(args, reply),
            Id::Mset | Id::Msetnx => self.mset(args, reply),
            Id::Incr => self.increment(args[1], 1, reply),
            Id::Decr => self.increment(args[1], -1, reply),
            Id::Incrby => self.increment(args[1], integer(args[2])?, reply),
            Id::Decrby => {
                let step = integer(args[2])?.checked_neg().ok_or("ERR decrement would overflow")?;
                self.increment(args[1], step, reply)
            }
            Id::Incrbyfloat => self.incrbyfloat(args, reply),
            Id::Append => self.append(args, reply),
            Id::Strlen => self.strlen(args, reply),
            Id::Getrange => self.getrange(args, reply),
            Id::Setrange => self.setrange(args, reply),

            Id::Del | Id::Unlink => self.del(args, reply),
            Id::Exists | Id::Touch => self.exists(args, reply),
            Id::Type => self.key_type(args, reply),
            Id::Rename | Id::Renamenx => self.rename(args, reply),
            Id::Flushdb | Id::Flushall => self.flush(args, reply),
            Id::Memory => self.memory(args, reply),
            Id::Scan => self.scan(args, reply),
            Id::Keys => self.keys(args, reply),

            Id::Expire => self.expire(args, Unit::Seconds, reply),
            Id::Pexpire => self.expire(args, Unit::Milliseconds, reply),
            Id::Expireat => self.expire(args, Unit::UnixSeconds, reply),
            Id::Pexpireat => self.expire(args, Unit::UnixMilliseconds, reply),
            Id::Ttl => self.ttl(args, Unit::Seconds, reply),
            Id::Pttl => self.ttl(args, Unit::Milliseconds, reply),
            Id::Expiretime => self.ttl(args, Unit::UnixSeconds, reply),
            Id::Pexpiretime => self.ttl(args, Unit::UnixMilliseconds, reply),
            Id::Persist => self.persist(args, reply),

            Id::Hset | Id::Hmset => self.hset(args, reply),
            Id::Hsetnx => self.hsetnx(args, reply),
            Id::Hget | Id::Hmget => self.hget(args, reply),
            Id::Hgetall | Id::Hkeys | Id::Hvals => self.hgetall(args, reply),
            Id::Hdel => self.hdel(args, reply),
            Id::Hexists => self.hexists(args, reply),
            Id::Hlen => self.hlen(args, reply),
            Id::Hincrby => self.hincrby(args, reply),
            Id::Hscan => self.hscan(args, reply),

            Id::Lpush => self.push(args, Op::PushFront, reply),
            Id::Rpush => self.push(args, Op::PushBack, reply),
            Id::Lpop => self.pop(args, End::Front, reply),
            Id::Rpop => self.pop(args, End::Back, reply),
            Id::Lindex => self.lindex(args, reply),
            Id::Lrange => self.lrange(args, reply),
            Id::Ltrim => self.ltrim(args, reply),
            Id::Llen => self.llen(args, reply),

            _ => self.without_keys(args, reply),
        }
    }

    fn without_keys(&self, args: &[&[u8]], reply: &mut Reply<'_>) -> Outcome {
        match (self.command.id, args) {
            (Id::Dbsize, _) => reply.integer(self.keyspace.len() as i64),
            (Id::Ping, [_]) => reply.simple("PONG"),
            (Id::Ping | Id::Echo, [_, message]) => reply.bulk(message),
            (Id::Ping, _) => return Err(self.wrong_arity()),
            (Id::Time, _) => {
                reply.array(2);
                for part in [self.now.unix_ms / 1000, self.now.unix_ms % 1000 * 1000] {
                    reply.bulk(Digits::new(part as i64).as_bytes());
                }
            }
            _ => return Err(format!("ERR '{}' is not allowed here", self.command.name).into()),
        }
        Ok(())
    }

    fn check_lengths(&self, args: &[&[u8]]) -> Outcome {
        let longest = args.iter().map(|arg| arg.len()).max().unwrap_or(0);
        if longest > self.keyspace.config.max_value_bytes {
            return Err(TOO_LONG);
        }
        if longest > MAX_KEY_BYTES {
            let has_fields =
                matches!(self.command.id, Id::Hset | Id::Hmset | Id::Hsetnx | Id::Hincrby);
            let fields = (2..args.len()).step_by(2).filter(|_| has_fields);
            let mut names = self.command.key_positions(args).chain(fields);
            if names.any(|position| args[position].len() > MAX_KEY_BYTES) {
                return Err(format!("ERR key or field is longer than {MAX_KEY_BYTES} bytes").into());
            }
        }
        Ok(())
    }

    fn check_reply_length(&self, start: usize, reply: &Reply<'_>) -> Outcome {
        let limit = self.keyspace.config.max_reply_bytes;
        if reply.position() - start > limit {
            return Err(format!("ERR reply is longer than {limit} bytes; ask for less").into());
        }
        Ok(())
    }

    /// Writes strings, as long as the reply stays within its limit.
    fn write_all<'i>(
        &self,
        items: impl IntoIterator<Item = &'i [u8]>,
        reply: &mut Reply<'_>,
    ) -> Outcome {
        let start = reply.position();
        items.into_iter().try_for_each(|item| {
            reply.bulk(item);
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

    fn hash(&self, key: Key<'_>) -> Outcome<Option<&Table>> {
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

    #[inline]
    fn commit(&mut self, op: Op, key: Key<'_>, number: u64, items: &[&[u8]]) {
        self.keyspace.commit((op, key, number), items, self.now.monotonic_ms, self.effects);
    }

    /// Deletes `key`. Returns whether it existed.
    fn delete(&mut self, key: Key<'_>) -> bool {
        let exists = self.peek(key).is_some();
        if exists {
            self.commit(Op::Delete, key, 0, &[]);
        }
        exists
    }
}

fn integer(arg: &[u8]) -> Outcome<i64> {
    parse_i64(arg).ok_or(NOT_AN_INTEGER)
}

/// Whether `arg` is the option `name`, in any case.
fn is(arg: &[u8], name: &str) -> bool {
    arg.eq_ignore_ascii_case(name.as_bytes())
}

fn type_name(value: Value<'_>) -> &'static str {
    match value {
        Value::Text(_) => "string",
        Value::Hash(_) => "hash",
        Value::List(_) => "list",
    }
}
