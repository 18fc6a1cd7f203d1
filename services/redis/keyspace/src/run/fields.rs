//! The commands that hashes, sets and sorted sets have in common.

use std::collections::HashSet;

use super::{Outcome, Run, SYNTAX, is, symmetric};
use crate::command::Id;
use crate::effect::Op;
use crate::reply::{Protocol, Reply};
use crate::sorted::decode_score;
use crate::value::{Field, Fields, Value};

/// The shortest encoding of a string in a reply.
const MIN_ITEM_BYTES: usize = 6;

impl Run<'_> {
    pub(super) fn cardinality(&mut self, args: &[&[u8]], reply: &mut Reply<'_>) -> Outcome {
        let key = self.key(args[1]);
        reply.integer(self.length(key)? as i64);
        Ok(())
    }

    pub(super) fn has_field(&self, value: Option<Value<'_>>, name: &[u8]) -> bool {
        value.is_some_and(|value| value.field(self.hasher(), name).is_some())
    }

    pub(super) fn has_fields(&mut self, args: &[&[u8]], reply: &mut Reply<'_>) -> Outcome {
        let key = self.key(args[1]);
        let value = self.collection(key)?;
        if self.command.id == Id::Smismember {
            reply.array(args.len() - 2);
        }
        args[2..].iter().for_each(|name| reply.integer(self.has_field(value, name).into()));
        Ok(())
    }

    pub(super) fn remove_fields(&mut self, args: &[&[u8]], reply: &mut Reply<'_>) -> Outcome {
        let key = self.key(args[1]);
        let (value, before) = (self.collection(key)?, self.length(key)?);
        if args[2..].iter().any(|name| self.has_field(value, name)) {
            self.commit(Op::DeleteFields, key, 0, &args[2..]);
        }
        reply.integer((before - self.length(key)?) as i64);
        Ok(())
    }

    /// Writes the names, the values or both, as the command demands.
    pub(super) fn write_every_field(
        &self,
        fields: Option<Fields<'_>>,
        reply: &mut Reply<'_>,
    ) -> Outcome {
        let Some(fields) = fields else { return Ok(()) };
        let (id, start) = (self.command.id, reply.position());
        let end = start.saturating_add(self.keyspace.config.max_reply_bytes);
        fields.for_each(|name, value| {
            if id != Id::Hvals && reply.position() <= end {
                reply.bulk(name);
            }
            if matches!(id, Id::Hvals | Id::Hgetall) && reply.position() <= end {
                reply.bulk(value);
            }
        });
        self.check_reply_length(start, reply)
    }

    /// Up to `count` different fields, chosen at random.
    pub(super) fn sample<'t>(&self, fields: Fields<'t>, count: usize) -> Vec<Field<'t>> {
        let below = |bound| self.keyspace.below(bound);
        if count.saturating_mul(3) < fields.len() {
            let mut seen = HashSet::new();
            let draws = fields.draws(below);
            return draws.filter(|(name, _)| seen.insert(name.clone())).take(count).collect();
        }
        // Most draws would repeat an earlier one, so fields are left out instead.
        let mut all = Vec::from_iter(fields.iter());
        while all.len() > count {
            all.swap_remove(below(all.len()));
        }
        all
    }

    /// `HRANDFIELD`, `SRANDMEMBER` and `ZRANDMEMBER`.
    pub(super) fn random_fields(&mut self, args: &[&[u8]], reply: &mut Reply<'_>) -> Outcome {
        let count = args.get(2).map(|count| symmetric(count)).transpose()?;
        let has_values = match (self.command.id, args.get(3..).unwrap_or_default()) {
            (_, []) => false,
            (Id::Hrandfield, [option]) if is(option, "withvalues") => true,
            (Id::Zrandmember, [option]) if is(option, "withscores") => true,
            _ => return Err(SYNTAX),
        };
        let max_count = self.keyspace.config.max_reply_bytes / MIN_ITEM_BYTES;
        if count.is_some_and(|count| count < -(max_count as i64)) {
            return Err("ERR value is out of range".into());
        }

        let key = self.key(args[1]);
        let fields = self.collection(key)?.and_then(Value::fields);
        let mut draws =
            fields.into_iter().flat_map(|fields| fields.draws(|bound| self.keyspace.below(bound)));
        let Some(count) = count else {
            reply.optional(draws.next().map(|(name, _)| name).as_deref());
            return Ok(());
        };
        // A negative count allows repetitions.
        let distinct = fields
            .filter(|_| count > 0)
            .map_or(Vec::new(), |fields| self.sample(fields, count as usize));
        let repeated = fields.map_or(0, |_| count.min(0).unsigned_abs() as usize);

        let is_nested = has_values && reply.protocol() == Protocol::Resp3;
        let start = reply.position();
        reply.array((distinct.len() + repeated) * (1 + usize::from(has_values && !is_nested)));
        for (name, value) in distinct.into_iter().chain(draws.take(repeated)) {
            if is_nested {
                reply.array(2);
            }
            reply.bulk(&name);
            match self.command.id {
                _ if !has_values => {}
                Id::Zrandmember => reply.double(decode_score(value)),
                _ => reply.bulk(value),
            }
            self.check_reply_length(start, reply)?;
        }
        Ok(())
    }
}
