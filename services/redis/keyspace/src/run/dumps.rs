//! `DUMP` and `RESTORE`, in the format of Redis.

use crate::formats::dump::{self, Value as Dumped};

use super::lifetimes::Unit;
use super::sorted_sets::{fields_of, ranked};
use super::{Outcome, Run, SYNTAX, TOO_LONG, borrow, integer, is, next};
use crate::effect::Op;
use crate::entry::MAX_KEY_BYTES;
use crate::reply::Reply;
use crate::stream::{self, ALL_IDS, Consumer, Group, Pending, Stream, Totals, path_of, pending_of};
use crate::value::{Shape, Value};

fn dumped(value: Value<'_>) -> Dumped {
    match value {
        Value::Text(text) => Dumped::Text(text.into()),
        Value::List(list) => Dumped::List(list.range(0..list.len()).map(Vec::from).collect()),
        Value::Set(set) => Dumped::Set(set.iter().map(|(member, _)| member.into()).collect()),
        Value::Hash(hash) => {
            Dumped::Hash(hash.iter().map(|(name, value)| (name.into(), value.into())).collect())
        }
        Value::Sorted(set) => {
            let items = ranked(Some(set), 0..set.len(), false);
            Dumped::SortedSet(items.map(|(score, member)| (member.into(), score)).collect())
        }
        Value::Stream(stream) => Dumped::Stream(dumped_stream(stream)),
    }
}

fn dumped_stream(stream: &Stream) -> dump::Stream {
    let consumer =
        |group, (name, Consumer { seen_ms, active_ms }): (&[u8], _)| {
            let pending = stream.pending(group, Some(name), ALL_IDS);
            let pending = pending.map(|(id, Pending { delivered_ms, deliveries, .. })| {
                dump::Pending { id, delivered_ms, deliveries }
            });
            dump::Consumer { name: name.into(), seen_ms, active_ms, pending: pending.collect() }
        };
    let groups = stream.groups().map(|(name, Group { last_id, entries_read })| {
        let consumers = stream.consumers(name).map(|found| consumer(name, found)).collect();
        dump::Group { name: name.into(), last_id, entries_read, consumers }
    });
    let entries = stream.range(stream::ENTRIES, ALL_IDS);
    let entries = entries.map(|(id, entry)| (id, entry.strings().map(Vec::from).collect()));
    let Totals { last_id, max_deleted_id, entries_added } = stream.totals();
    dump::Stream {
        entries: entries.collect(),
        last_id,
        max_deleted_id,
        entries_added,
        groups: groups.collect(),
    }
}

/// The paths and values of a stream's records.
fn records(dumped: dump::Stream) -> Vec<Vec<u8>> {
    let dump::Stream { entries, last_id, max_deleted_id, entries_added, groups } = dumped;
    let mut records =
        vec![stream::TOTALS.into(), Totals { last_id, max_deleted_id, entries_added }.encode()];
    for (id, fields) in entries {
        records.extend([path_of(stream::ENTRIES, id), stream::pack(&fields)]);
    }
    for dump::Group { name: group, last_id, entries_read, consumers } in groups {
        records
            .extend([[stream::GROUPS, &group].concat(), Group { last_id, entries_read }.encode()]);
        for dump::Consumer { name, seen_ms, active_ms, pending } in consumers {
            let path = [&stream::consumers_of(&group)[..], &name].concat();
            records.extend([path, Consumer { seen_ms, active_ms }.encode()]);
            for dump::Pending { id, delivered_ms, deliveries } in pending {
                let pending = Pending { delivered_ms, deliveries, consumer: &name };
                records.extend([path_of(&pending_of(&group, None), id), pending.encode()]);
                records.extend([path_of(&pending_of(&group, Some(&name)), id), Vec::new()]);
            }
        }
    }
    records
}

/// The size of the copies of names that [`records`] makes for consumers and pending entries.
fn repeated_name_bytes(stream: &dump::Stream) -> usize {
    let mut bytes = 0_usize;
    for group in &stream.groups {
        for consumer in &group.consumers {
            // A pending entry has two records, and each holds both names.
            let entry_bytes = 2 * (group.name.len() + consumer.name.len());
            let pending_bytes = entry_bytes.saturating_mul(consumer.pending.len());
            bytes = bytes.saturating_add(group.name.len()).saturating_add(pending_bytes);
        }
    }
    bytes
}

/// The effect that creates a value.
fn creation(value: Dumped) -> (Op, u64, Vec<Vec<u8>>) {
    let (shape, fields) = match value {
        Dumped::Text(text) => return (Op::Set, 0, vec![text]),
        Dumped::List(items) => return (Op::PushBack, 0, items),
        Dumped::Set(members) => {
            (Shape::Set, members.into_iter().flat_map(|member| [member, Vec::new()]).collect())
        }
        Dumped::Hash(pairs) => (Shape::Hash, pairs.into_iter().flat_map(<[_; 2]>::from).collect()),
        Dumped::SortedSet(items) => {
            (Shape::Sorted, fields_of(items.iter().map(|(member, score)| (*score, &member[..]))))
        }
        Dumped::Stream(stream) => (Shape::Stream, records(stream)),
    };
    (Op::SetFields, shape as u64, fields)
}

impl Run<'_> {
    pub(super) fn dump(&mut self, args: &[&[u8]], reply: &mut Reply<'_>) -> Outcome {
        let (key, start) = (self.key(args[1]), reply.position());
        reply.optional(self.value(key).map(|value| dump::encode(&dumped(value))).as_deref());
        self.check_reply_length(start, reply)
    }

    pub(super) fn restore(&mut self, args: &[&[u8]], reply: &mut Reply<'_>) -> Outcome {
        let (mut rest, mut replaces, mut unit) = (&args[4..], false, Unit::Milliseconds);
        let (mut idle_s, mut frequency) = (None, None);
        while let Some(option) = rest.split_off_first() {
            if is(option, "replace") {
                replaces = true;
            } else if is(option, "absttl") {
                unit = Unit::UnixMilliseconds;
            } else if is(option, "idletime") && frequency.is_none() {
                let seconds = u64::try_from(integer(next(&mut rest)?)?);
                idle_s = Some(seconds.or(Err("ERR Invalid IDLETIME value, must be >= 0"))?);
            } else if is(option, "freq") && idle_s.is_none() {
                let count = u8::try_from(integer(next(&mut rest)?)?);
                frequency = Some(count.or(Err("ERR Invalid FREQ value, must be >= 0 and <= 255"))?);
            } else {
                return Err(SYNTAX);
            }
        }
        let key = self.key(args[1]);
        if !replaces && self.peek(key).is_some() {
            return Err("BUSYKEY Target key name already exists.".into());
        }
        let ttl_ms = match integer(args[2])? {
            ..0 => return Err("ERR Invalid TTL value, must be >= 0".into()),
            0 => None,
            time => Some(self.ttl_ms(time, unit)?),
        };
        let config = &self.keyspace.config;
        let value =
            dump::decode(args[3], config.max_reply_bytes).map_err(|error| error.to_string())?;
        // A payload has each name once, so a small one could expand to more than the node's memory.
        if let Dumped::Stream(stream) = &value
            && repeated_name_bytes(stream) > config.max_reply_bytes
        {
            return Err(dump::Error::TooLarge.to_string().into());
        }
        let (op, number, items) = creation(value);
        let has_long_name =
            op == Op::SetFields && items.iter().step_by(2).any(|name| name.len() > MAX_KEY_BYTES);
        if has_long_name || items.iter().any(|item| item.len() > config.max_value_bytes) {
            return Err(TOO_LONG);
        }

        reply.ok();
        if ttl_ms.is_some_and(|ttl_ms| ttl_ms <= 0) {
            self.delete(key);
            return Ok(());
        }
        self.change(Op::Delete, key, 0, &[]);
        self.change(op, key, number, &borrow(&items));
        if let Some(ttl_ms) = ttl_ms {
            self.change(Op::Expire, key, ttl_ms as u64 + 1, &[]);
        }
        if let Some(entry) = self.peek(key) {
            entry.set_usage(self.keyspace.usage.restored(idle_s, frequency, self.now.monotonic_ms));
        }
        self.keyspace.notify(b'g', "restore", key.name);
        Ok(())
    }
}
