//! Commands on one set, and `SMOVE`.

use super::{NOT_POSITIVE, Outcome, Run, SYNTAX, at_least, borrow};
use crate::effect::Op;
use crate::reply::Reply;
use crate::value::{Shape, Value};

impl Run<'_> {
    pub(super) fn sadd(&mut self, args: &[&[u8]], reply: &mut Reply<'_>) -> Outcome {
        let key = self.key(args[1]);
        let (set, before) = (self.collection(key)?, self.length(key)?);
        let new = args[2..].iter().filter(|member| !self.has_field(set, member));
        let fields = Vec::from_iter(new.flat_map(|member| [*member, &[]]));
        if !fields.is_empty() {
            self.commit(Op::SetFields, key, Shape::Set as u64, &fields);
        }
        reply.integer((self.length(key)? - before) as i64);
        Ok(())
    }

    pub(super) fn smembers(&mut self, args: &[&[u8]], reply: &mut Reply<'_>) -> Outcome {
        let key = self.key(args[1]);
        let set = self.collection(key)?;
        reply.set(set.map_or(0, Value::len));
        self.write_every_field(set.and_then(Value::fields), reply)
    }

    pub(super) fn spop(&mut self, args: &[&[u8]], reply: &mut Reply<'_>) -> Outcome {
        let count = match args[2..] {
            [] => None,
            [count] => Some(at_least(0, count, NOT_POSITIVE)?),
            _ => return Err(SYNTAX),
        };
        let key = self.key(args[1]);
        let set = self.collection(key)?.and_then(Value::fields);
        let chosen = set.into_iter().flat_map(|set| self.sample(set, count.unwrap_or(1)));
        let members = Vec::from_iter(chosen.map(|(member, _)| member.into_owned()));
        let members = borrow(&members);
        match count {
            Some(_) => reply.set(members.len()),
            None if members.is_empty() => reply.null(),
            None => {}
        }
        self.write_all(members.iter().copied(), reply)?;
        if !members.is_empty() {
            self.commit(Op::DeleteFields, key, 0, &members);
        }
        Ok(())
    }

    pub(super) fn smove(&mut self, args: &[&[u8]], reply: &mut Reply<'_>) -> Outcome {
        let (from, to, member) = (self.key(args[1]), self.key(args[2]), args[3]);
        let source = self.collection(from)?;
        let is_there = source.is_some() && self.has_field(self.collection(to)?, member);
        let is_found = self.has_field(source, member);
        if is_found && from.name != to.name {
            self.commit(Op::DeleteFields, from, 0, &[member]);
            if !is_there {
                self.commit(Op::SetFields, to, Shape::Set as u64, &[member, &[]]);
            }
        }
        reply.integer(is_found.into());
        Ok(())
    }
}
