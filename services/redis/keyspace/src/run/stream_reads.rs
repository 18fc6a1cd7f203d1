//! `XREAD` and `XREADGROUP`.

use super::groups::PendingLimit;
use super::streams::{Changes, id_text, parse_id};
use super::{Outcome, Run, SYNTAX, borrow, integer, next};
use crate::command::{Command, Id};
use crate::number::parse_i64;
use crate::reply::{Protocol, Reply, quoted};
use crate::store::Key;
use crate::stream::{ALL_IDS, ENTRIES, GROUPS, Pending, Stream, StreamId, after};
use crate::waiting::Want;

#[derive(Default)]
struct Options<'a> {
    timeout_ms: Option<u64>,
    count: usize,
    /// The group and the consumer.
    reader: Option<[&'a [u8]; 2]>,
    needs_no_ack: bool,
    keys: &'a [&'a [u8]],
    ids: &'a [&'a [u8]],
}

/// The entries to write for one stream, and the changes that their delivery makes.
#[derive(Default)]
struct Delivery {
    ids: Vec<StreamId>,
    changes: Changes,
}

fn parse_read<'a>(command: &Command, mut rest: &'a [&'a [u8]]) -> Outcome<Options<'a>> {
    let mut options = Options { count: usize::MAX, ..Options::default() };
    let is_group = command.id == Id::Xreadgroup;
    loop {
        let option = next(&mut rest)?.to_ascii_uppercase();
        match &option[..] {
            b"STREAMS" if !rest.is_empty() => break,
            b"BLOCK" => {
                let ms = parse_i64(next(&mut rest)?)
                    .ok_or("ERR timeout is not an integer or out of range")?;
                options.timeout_ms = Some(u64::try_from(ms).or(Err("ERR timeout is negative"))?);
            }
            b"COUNT" => {
                options.count = Some(integer(next(&mut rest)?)?)
                    .filter(|count| *count > 0)
                    .map_or(usize::MAX, |count| count as usize);
            }
            b"GROUP" | b"NOACK" if !is_group => {
                let option = quoted(&option);
                return Err(format!("ERR The {option} option is only supported by XREADGROUP. You called XREAD instead.").into());
            }
            b"GROUP" => options.reader = Some([next(&mut rest)?, next(&mut rest)?]),
            b"NOACK" => options.needs_no_ack = true,
            _ => return Err(SYNTAX),
        }
    }
    if !rest.len().is_multiple_of(2) {
        let (name, sign) = (command.name, if is_group { '>' } else { '$' });
        return Err(format!("ERR Unbalanced '{name}' list of streams: for each stream key an ID or '{sign}' must be specified.").into());
    } else if is_group && options.reader.is_none() {
        return Err("ERR Missing GROUP option for XREADGROUP".into());
    }
    (options.keys, options.ids) = rest.split_at(rest.len() / 2);
    Ok(options)
}

/// The want of a blocked read for each of its keys.
pub(crate) fn stream_wants(command: &Command, args: &[&[u8]]) -> Vec<Want> {
    let options = parse_read(command, &args[1..]).unwrap_or_default();
    let want = |id: &&[u8]| match options.reader {
        Some([group, _]) => Want::Delivery(group.into()),
        None => Want::EntryAfter(parse_id(id).unwrap_or(0)),
    };
    options.ids.iter().map(want).collect()
}

impl Run<'_> {
    /// The id after which the read starts. `None` for the entries that a group has not delivered.
    fn parse_start(
        &self,
        key: Key<'_>,
        id: &[u8],
        group: Option<&[u8]>,
    ) -> Outcome<Option<StreamId>> {
        let stream = self.stream(key)?;
        if let Some(group) =
            group.filter(|group| stream.and_then(|stream| stream.group(group)).is_none())
        {
            let (key, group) = (quoted(key.name), quoted(group));
            return Err(format!("NOGROUP No such key '{key}' or consumer group '{group}' in XREADGROUP with GROUP option").into());
        }
        let last_id = stream.map_or(0, |stream| stream.totals().last_id);
        match (id, group) {
            (b"$", None) => Ok(Some(last_id)),
            (b"+", None) => {
                let last = stream.and_then(|stream| stream.range(ENTRIES, ALL_IDS).next_back());
                Ok(Some(last.map_or(last_id, |(id, _)| id.saturating_sub(1))))
            }
            (b">", Some(_)) => Ok(None),
            (b">", None) => Err("ERR The > ID can be specified only when calling XREADGROUP using the GROUP <group> <consumer> option.".into()),
            (b"$" | b"+", Some(_)) => Err(format!("ERR The {} ID is meaningless in the context of XREADGROUP: use an ID or >", quoted(id)).into()),
            _ => parse_id(id).map(Some),
        }
    }

    fn deliver(
        &self,
        stream: &Stream,
        start: Option<StreamId>,
        options: &Options<'_>,
        limit: &mut PendingLimit,
    ) -> Outcome<Delivery> {
        let mut delivery = Delivery::default();
        let entries =
            |start| stream.range(ENTRIES, after(start)).take(options.count).map(|(id, _)| id);
        let Some([name, consumer]) = options.reader else {
            return Ok(Delivery { ids: entries(start.unwrap_or(0)).collect(), ..delivery });
        };
        let (changes, delivered_ms) = (&mut delivery.changes, self.now.unix_ms);

        if let Some(start) = start {
            limit.count(stream, name, 0)?;
            for (id, old) in stream.pending(name, Some(consumer), after(start)).take(options.count)
            {
                delivery.ids.push(id);
                if stream.entry(id).is_some() {
                    changes.assign(
                        stream,
                        name,
                        id,
                        Pending {
                            delivered_ms,
                            deliveries: old.deliveries.saturating_add(1),
                            consumer,
                        },
                    );
                }
            }
        } else if let Some(mut group) = stream.group(name) {
            delivery.ids.extend(entries(group.last_id));
            limit.count(stream, name, if options.needs_no_ack { 0 } else { delivery.ids.len() })?;
            for &id in &delivery.ids {
                let counted = group.entries_read.filter(|_| stream.is_whole_after(group.last_id));
                group.entries_read =
                    counted.map(|read| read.saturating_add(1)).or_else(|| stream.added_until(id));
                group.last_id = id;
                if !options.needs_no_ack {
                    changes.assign(
                        stream,
                        name,
                        id,
                        Pending { delivered_ms, deliveries: 1, consumer },
                    );
                }
            }
            if !delivery.ids.is_empty() {
                changes.written.extend([[GROUPS, name].concat(), group.encode()]);
            }
        }
        Ok(delivery)
    }

    pub(super) fn xread(&mut self, args: &[&[u8]], reply: &mut Reply<'_>) -> Outcome {
        let options = parse_read(self.command, &args[1..])?;
        let mut starts = Vec::new();
        for (name, id) in options.keys.iter().zip(options.ids) {
            let key = self.key(name);
            starts.push((key, self.parse_start(key, id, options.reader.map(|[group, _]| group))?));
        }

        // The stream changes only after the whole reply has fitted into its limit.
        let (mut body, mut count, mut planned) = (Vec::new(), 0, Vec::new());
        let parts = &mut reply.part(&mut body);
        // All keys share the limit, because a request can name one key many times.
        let mut limit = self.pending_limit(options.reader.unwrap_or_default());
        for &(key, start) in &starts {
            let Some(stream) = self.stream(key)? else { continue };
            let mut delivery = self.deliver(stream, start, &options, &mut limit)?;
            let is_history = options.reader.is_some() && start.is_some();
            if is_history || !delivery.ids.is_empty() {
                count += 1;
                if parts.protocol() == Protocol::Resp2 {
                    parts.array(2);
                }
                parts.bulk(key.name);
                self.write_stream_entries(
                    delivery.ids.iter().map(|id| (*id, stream.entry(*id))),
                    parts,
                )?;
                self.check_reply_length(0, parts)?;
            }
            if let Some(reader) = options.reader {
                let is_active = !is_history && !delivery.ids.is_empty() && !options.needs_no_ack;
                let event = self.visit(stream, reader, is_active, &mut delivery.changes);
                planned.push((key, delivery.changes, event));
            }
        }
        for (key, changes, event) in planned {
            self.change_stream(key, &changes, event);
        }

        match (count, reply.protocol()) {
            (0, _) => reply.null_array(),
            (_, Protocol::Resp2) => reply.array(count),
            (_, Protocol::Resp3) => reply.map(count),
        }
        reply.append(parts);
        if let Some(timeout_ms) = options.timeout_ms.filter(|_| count == 0) {
            let ids =
                starts.iter().map(|(_, start)| start.map_or(">".into(), id_text).into_bytes());
            let ids = Vec::from_iter(ids);
            self.block(timeout_ms, &[&args[..args.len() - ids.len()], &borrow(&ids)].concat());
        }
        Ok(())
    }
}
