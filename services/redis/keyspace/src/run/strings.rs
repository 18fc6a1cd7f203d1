//! Commands on strings.

use super::lifetimes::Unit;
use super::{OVERFLOW, Outcome, Run, SYNTAX, TOO_LONG, integer, is};
use crate::command::Id;
use crate::effect::Op;
use crate::number::{Digits, Float};
use crate::reply::Reply;
use crate::store::Key;

/// The options of `SET` and `GETEX`.
#[derive(Default)]
struct Options<'a> {
    /// `Some(true)` for `XX`, `Some(false)` for `NX`.
    must_exist: Option<bool>,
    returns_old: bool,
    /// `KEEPTTL` in `SET`, `PERSIST` in `GETEX`.
    has_ttl_flag: bool,
    expiry: Option<(Unit, &'a [u8])>,
}

impl<'a> Options<'a> {
    fn parse(mut args: &[&'a [u8]], is_set: bool) -> Outcome<Self> {
        let mut options = Self::default();
        while let Some(&option) = args.split_off_first() {
            if is_set && (is(option, "nx") || is(option, "xx")) {
                let must_exist = is(option, "xx");
                if options.must_exist.replace(must_exist) == Some(!must_exist) {
                    return Err(SYNTAX);
                }
            } else if is_set && is(option, "get") {
                options.returns_old = true;
            } else if is(option, if is_set { "keepttl" } else { "persist" }) {
                options.has_ttl_flag = true;
            } else {
                let unit = Unit::of_option(option).ok_or(SYNTAX)?;
                let time = *args.split_off_first().ok_or(SYNTAX)?;
                if options.expiry.replace((unit, time)).is_some_and(|(old, _)| old != unit) {
                    return Err(SYNTAX);
                }
            }
        }
        if options.has_ttl_flag && options.expiry.is_some() { Err(SYNTAX) } else { Ok(options) }
    }
}

impl Run<'_> {
    #[inline]
    pub(super) fn get(&mut self, args: &[&[u8]], reply: &mut Reply<'_>) -> Outcome {
        let key = self.key(args[1]);
        reply.optional(self.text(key)?);
        Ok(())
    }

    pub(super) fn set(&mut self, args: &[&[u8]], reply: &mut Reply<'_>) -> Outcome {
        let options = Options::parse(&args[3..], true)?;
        let ttl_ms = options.expiry.map(|(unit, time)| self.positive_ttl_ms(time, unit));
        let ttl_ms = ttl_ms.transpose()?;
        let key = self.key(args[1]);
        let is_refused = options.must_exist.is_some_and(|must| must != self.peek(key).is_some());
        if options.returns_old {
            reply.optional(self.text(key)?);
        } else if is_refused {
            reply.null();
        } else {
            reply.ok();
        }
        match ttl_ms {
            _ if is_refused => {}
            None if options.has_ttl_flag => self.commit(Op::Replace, key, 0, &args[2..3]),
            None => self.commit(Op::Set, key, 0, &args[2..3]),
            Some(..=0) => _ = self.delete(key),
            Some(ttl_ms) => self.commit(Op::Set, key, ttl_ms as u64 + 1, &args[2..3]),
        }
        Ok(())
    }

    pub(super) fn setnx(&mut self, args: &[&[u8]], reply: &mut Reply<'_>) -> Outcome {
        let key = self.key(args[1]);
        let is_new = self.peek(key).is_none();
        if is_new {
            self.commit(Op::Set, key, 0, &args[2..]);
        }
        reply.integer(is_new.into());
        Ok(())
    }

    pub(super) fn setex(&mut self, args: &[&[u8]], unit: Unit, reply: &mut Reply<'_>) -> Outcome {
        let ttl_ms = self.positive_ttl_ms(args[2], unit)?;
        let key = self.key(args[1]);
        self.commit(Op::Set, key, ttl_ms as u64 + 1, &args[3..]);
        reply.ok();
        Ok(())
    }

    pub(super) fn getex(&mut self, args: &[&[u8]], reply: &mut Reply<'_>) -> Outcome {
        let options = Options::parse(&args[2..], false)?;
        let ttl_ms = options.expiry.map(|(unit, time)| self.positive_ttl_ms(time, unit));
        let ttl_ms = ttl_ms.transpose()?;
        let key = self.key(args[1]);
        let text = self.text(key)?;
        reply.optional(text);
        if text.is_none() {
            return Ok(());
        }
        if let Some(ttl_ms) = ttl_ms {
            self.set_ttl(key, ttl_ms);
        } else if options.has_ttl_flag {
            self.remove_ttl(key);
        }
        Ok(())
    }

    pub(super) fn getdel(&mut self, args: &[&[u8]], reply: &mut Reply<'_>) -> Outcome {
        let key = self.key(args[1]);
        reply.optional(self.text(key)?);
        self.delete(key);
        Ok(())
    }

    pub(super) fn mget(&mut self, args: &[&[u8]], reply: &mut Reply<'_>) -> Outcome {
        let start = reply.position();
        reply.array(args.len() - 1);
        for name in &args[1..] {
            let key = self.key(name);
            reply.optional(self.text(key).unwrap_or(None));
            self.check_reply_length(start, reply)?;
        }
        Ok(())
    }

    pub(super) fn mset(&mut self, args: &[&[u8]], reply: &mut Reply<'_>) -> Outcome {
        let (pairs, []) = args[1..].as_chunks::<2>() else { return Err(self.wrong_arity()) };
        if self.command.id == Id::Msetnx {
            let are_new = pairs.iter().all(|[name, _]| !self.keyspace.contains(name, self.now));
            reply.integer(are_new.into());
            if !are_new {
                return Ok(());
            }
        } else {
            reply.ok();
        }
        for [name, value] in pairs {
            let key = self.key(name);
            self.commit(Op::Set, key, 0, &[value]);
        }
        Ok(())
    }

    pub(super) fn increment(&mut self, name: &[u8], step: i64, reply: &mut Reply<'_>) -> Outcome {
        let key = self.key(name);
        let sum = self.text(key)?.map_or(Ok(0), integer)?.checked_add(step).ok_or(OVERFLOW)?;
        self.commit(Op::Replace, key, 0, &[Digits::new(sum).as_bytes()]);
        reply.integer(sum);
        Ok(())
    }

    pub(super) fn incrbyfloat(&mut self, args: &[&[u8]], reply: &mut Reply<'_>) -> Outcome {
        let key = self.key(args[1]);
        let parse = |text| Float::parse(text).ok_or("ERR value is not a valid float");
        let sum = parse(self.text(key)?.unwrap_or(b"0"))?.add(&parse(args[2])?);
        let sum = sum.ok_or("ERR increment would produce NaN or Infinity")?;
        self.commit(Op::Replace, key, 0, &[sum.as_bytes()]);
        reply.bulk(sum.as_bytes());
        Ok(())
    }

    pub(super) fn strlen(&mut self, args: &[&[u8]], reply: &mut Reply<'_>) -> Outcome {
        let key = self.key(args[1]);
        reply.integer(self.text(key)?.map_or(0, <[u8]>::len) as i64);
        Ok(())
    }

    pub(super) fn getrange(&mut self, args: &[&[u8]], reply: &mut Reply<'_>) -> Outcome {
        let (start, end) = (integer(args[2])?, integer(args[3])?);
        let key = self.key(args[1]);
        let text = self.text(key)?.unwrap_or_default();
        let length = text.len() as i64;
        // Unlike `LRANGE`, an end before the string is moved to its first byte.
        let resolve = |index: i64| if index < 0 { (index + length).max(0) } else { index };
        let (first, last) = (resolve(start), resolve(end).min(length - 1));
        let is_empty = first > last || (end < start && start < 0);
        reply.bulk(if is_empty { &[] } else { &text[first as usize..=last as usize] });
        Ok(())
    }

    pub(super) fn append(&mut self, args: &[&[u8]], reply: &mut Reply<'_>) -> Outcome {
        let key = self.key(args[1]);
        let length = self.text(key)?.map_or(0, <[u8]>::len) as u64;
        reply.integer(self.patch(key, length, args[2])? as i64);
        Ok(())
    }

    pub(super) fn setrange(&mut self, args: &[&[u8]], reply: &mut Reply<'_>) -> Outcome {
        let offset = u64::try_from(integer(args[2])?).or(Err("ERR offset is out of range"))?;
        let key = self.key(args[1]);
        let length = self.text(key)?.map_or(0, <[u8]>::len) as u64;
        let end = if args[3].is_empty() { 0 } else { self.patch(key, offset, args[3])? };
        reply.integer(length.max(end) as i64);
        Ok(())
    }

    /// Writes `bytes` at `offset`, and returns the offset of their end.
    pub(super) fn patch(&mut self, key: Key<'_>, offset: u64, bytes: &[u8]) -> Outcome<u64> {
        let end = offset + bytes.len() as u64;
        if end > self.keyspace.config.max_value_bytes as u64 {
            return Err(TOO_LONG);
        }
        self.commit(Op::Patch, key, offset, &[bytes]);
        Ok(end)
    }
}
