//! Commands on hashes.

use super::{NOT_A_FLOAT, OVERFLOW, Outcome, Run, integer};
use crate::command::Id;
use crate::effect::Op;
use crate::number::{Digits, Float, parse_i64};
use crate::reply::Reply;
use crate::store::Key;
use crate::value::Fields;

impl Run<'_> {
    fn field<'t>(&self, fields: Option<Fields<'t>>, name: &[u8]) -> Option<&'t [u8]> {
        fields?.get(self.hasher(), name)
    }

    fn count_fields(&self, key: Key<'_>) -> Outcome<i64> {
        Ok(self.hash(key)?.map_or(0, Fields::len) as i64)
    }

    pub(super) fn hset(&mut self, args: &[&[u8]], reply: &mut Reply<'_>) -> Outcome {
        if !args.len().is_multiple_of(2) {
            return Err(self.wrong_arity());
        }
        let key = self.key(args[1]);
        let before = self.count_fields(key)?;
        self.commit(Op::SetFields, key, 0, &args[2..]);
        match self.command.id {
            Id::Hmset => reply.ok(),
            _ => reply.integer(self.count_fields(key)? - before),
        }
        Ok(())
    }

    pub(super) fn hsetnx(&mut self, args: &[&[u8]], reply: &mut Reply<'_>) -> Outcome {
        let key = self.key(args[1]);
        let is_new = self.field(self.hash(key)?, args[2]).is_none();
        if is_new {
            self.commit(Op::SetFields, key, 0, &args[2..]);
        }
        reply.integer(is_new.into());
        Ok(())
    }

    pub(super) fn hget(&mut self, args: &[&[u8]], reply: &mut Reply<'_>) -> Outcome {
        let key = self.key(args[1]);
        let (fields, start) = (self.hash(key)?, reply.position());
        if self.command.id == Id::Hmget {
            reply.array(args.len() - 2);
        }
        for name in &args[2..] {
            reply.optional(self.field(fields, name));
            self.check_reply_length(start, reply)?;
        }
        Ok(())
    }

    pub(super) fn hgetall(&mut self, args: &[&[u8]], reply: &mut Reply<'_>) -> Outcome {
        let key = self.key(args[1]);
        let (fields, id) = (self.hash(key)?, self.command.id);
        let length = fields.map_or(0, Fields::len);
        match id {
            Id::Hgetall => reply.map(length),
            _ => reply.array(length),
        }
        self.write_every_field(fields, reply)
    }

    pub(super) fn hstrlen(&mut self, args: &[&[u8]], reply: &mut Reply<'_>) -> Outcome {
        let key = self.key(args[1]);
        reply.integer(self.field(self.hash(key)?, args[2]).map_or(0, <[u8]>::len) as i64);
        Ok(())
    }

    pub(super) fn hincrbyfloat(&mut self, args: &[&[u8]], reply: &mut Reply<'_>) -> Outcome {
        let step = Float::parse(args[3]).ok_or(NOT_A_FLOAT)?;
        if !step.is_finite() {
            return Err("ERR value is NaN or Infinity".into());
        }
        let key = self.key(args[1]);
        let old = Float::parse(self.field(self.hash(key)?, args[2]).unwrap_or(b"0"));
        let sum = old.ok_or("ERR hash value is not a float")?.add(&step);
        let sum = sum.ok_or("ERR increment would produce NaN or Infinity")?;
        self.commit(Op::SetFields, key, 0, &[args[2], sum.as_bytes()]);
        reply.bulk(sum.as_bytes());
        Ok(())
    }

    pub(super) fn hincrby(&mut self, args: &[&[u8]], reply: &mut Reply<'_>) -> Outcome {
        let step = integer(args[3])?;
        let key = self.key(args[1]);
        let old = self.field(self.hash(key)?, args[2]).map_or(Some(0), parse_i64);
        let sum =
            old.ok_or("ERR hash value is not an integer")?.checked_add(step).ok_or(OVERFLOW)?;
        self.commit(Op::SetFields, key, 0, &[args[2], Digits::new(sum).as_bytes()]);
        reply.integer(sum);
        Ok(())
    }
}
