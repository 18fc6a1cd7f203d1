//! Commands that add, list and remove the entries of a stream.

use std::ops::RangeInclusive;

use super::{Error, NO_SUCH_KEY, Outcome, Run, SYNTAX, borrow, integer, is, next};
use crate::command::Id;
use crate::effect::Op;
use crate::reply::Reply;
use crate::series::Stored;
use crate::store::Key;
use crate::stream::{ALL_IDS, ENTRIES, Stream, StreamId, TOTALS, Totals, pack, path_of};
use crate::value::Shape;

const INVALID_ID: Error =
    Error::Borrowed("ERR Invalid stream ID specified as stream command argument");
/// By default, one approximate trim removes at most this many blocks.
const MAX_TRIMMED_BLOCKS: usize = 100;

fn parse_id_with(arg: &[u8], default_sequence: u64) -> Outcome<StreamId> {
    let text = str::from_utf8(arg).or(Err(INVALID_ID))?;
    let number = |text: &str| text.parse::<u64>().or(Err(INVALID_ID));
    let (ms, sequence) = match text.split_once('-') {
        Some((ms, sequence)) => (number(ms)?, number(sequence)?),
        None => (number(text)?, default_sequence),
    };
    Ok(StreamId::from(ms) << 64 | StreamId::from(sequence))
}

pub(super) fn parse_id(arg: &[u8]) -> Outcome<StreamId> {
    parse_id_with(arg, 0)
}

/// The ids between two bounds. `(` excludes a bound.
pub(super) fn parse_ids(start: &[u8], end: &[u8]) -> Outcome<RangeInclusive<StreamId>> {
    let bound = |arg: &[u8], default_sequence| match arg {
        b"-" => Ok(0),
        b"+" => Ok(StreamId::MAX),
        _ => parse_id_with(arg, default_sequence),
    };
    let start = match start {
        [b'(', id @ ..] => {
            parse_id(id)?.checked_add(1).ok_or("ERR invalid start ID for the interval")?
        }
        _ => bound(start, 0)?,
    };
    let end = match end {
        [b'(', id @ ..] => parse_id_with(id, u64::MAX)?
            .checked_sub(1)
            .ok_or("ERR invalid end ID for the interval")?,
        _ => bound(end, u64::MAX)?,
    };
    Ok(start..=end)
}

pub(super) fn id_text(id: StreamId) -> String {
    format!("{}-{}", id >> 64, id as u64)
}

pub(super) fn write_id(id: StreamId, reply: &mut Reply<'_>) {
    reply.bulk(id_text(id).as_bytes());
}

/// `None` stands for an entry that was deleted.
pub(super) fn write_entry(id: StreamId, packed: Option<Stored<'_>>, reply: &mut Reply<'_>) {
    reply.array(2);
    write_id(id, reply);
    let Some(packed) = packed else { return reply.null_array() };
    reply.array(packed.strings().count());
    packed.strings().for_each(|field| reply.bulk(field));
}

/// The changes of one command to a stream.
#[derive(Default)]
pub(super) struct Changes {
    /// Paths, which are deleted first.
    pub(super) deleted: Vec<Vec<u8>>,
    /// Paths and values in turn.
    pub(super) written: Vec<Vec<u8>>,
}

#[derive(Clone, Copy)]
enum Threshold {
    Length(usize),
    Id(StreamId),
}

#[derive(Default)]
struct Options {
    threshold: Option<Threshold>,
    is_approximate: bool,
    limit: Option<usize>,
    must_exist: bool,
}

impl Options {
    /// Takes the options of `XADD` or `XTRIM`, and leaves what follows them.
    fn parse(rest: &mut &[&[u8]], id: Id) -> Outcome<Self> {
        let mut options = Self::default();
        let count = |arg, name| {
            usize::try_from(integer(arg)?)
                .map_err(|_| Error::from(format!("ERR The {name} argument must be >= 0.")))
        };
        while let [option, tail @ ..] = *rest {
            if id == Id::Xadd && is(option, "nomkstream") {
                (*rest, options.must_exist) = (tail, true);
            } else if is(option, "limit") && !tail.is_empty() {
                (*rest, options.limit) = (&tail[1..], Some(count(tail[0], "LIMIT")?));
            } else if (is(option, "maxlen") || is(option, "minid")) && !tail.is_empty() {
                if options.threshold.is_some() {
                    return Err("ERR syntax error, MAXLEN and MINID options at the same time are not compatible".into());
                }
                *rest = tail;
                if let [sign @ (b"~" | b"="), _, ..] = tail {
                    (*rest, options.is_approximate) = (&tail[1..], *sign == b"~");
                }
                options.threshold = Some(match is(option, "maxlen") {
                    true => Threshold::Length(count(next(rest)?, "MAXLEN")?),
                    false => Threshold::Id(parse_id(next(rest)?)?),
                });
            } else {
                break;
            }
        }
        match (options.limit, options.threshold) {
            (Some(_), None) => {
                Err("ERR syntax error, LIMIT cannot be used without specifying a trimming strategy"
                    .into())
            }
            (Some(_), _) if !options.is_approximate => {
                Err("ERR syntax error, LIMIT cannot be used without the special ~ option".into())
            }
            _ => Ok(options),
        }
    }
}

impl Run<'_> {
    pub(super) fn change_stream(
        &mut self,
        key: Key<'_>,
        changes: &Changes,
        event: Option<&'static str>,
    ) {
        if self.keyspace.event_classes.is_on() && self.keyspace.store.get(key).is_none() {
            self.keyspace.notify(b'n', "new", key.name);
        }
        if !changes.deleted.is_empty() {
            self.change(Op::DeleteFields, key, 0, &borrow(&changes.deleted));
        }
        if !changes.written.is_empty() {
            self.change(Op::SetFields, key, Shape::Stream as u64, &borrow(&changes.written));
        }
        if let Some(event) = event {
            self.keyspace.notify(b't', event, key.name);
        }
    }

    pub(super) fn write_stream_entries<'e>(
        &self,
        entries: impl Iterator<Item = (StreamId, Option<Stored<'e>>)>,
        reply: &mut Reply<'_>,
    ) -> Outcome {
        let (entries, start) = (Vec::from_iter(entries), reply.position());
        reply.array(entries.len());
        entries.into_iter().try_for_each(|(id, packed)| {
            write_entry(id, packed, reply);
            self.check_reply_length(start, reply)
        })
    }

    pub(super) fn xadd(&mut self, args: &[&[u8]], reply: &mut Reply<'_>) -> Outcome {
        let mut rest = &args[2..];
        let options = Options::parse(&mut rest, Id::Xadd)?;
        // The lowest and the highest id that the client allows.
        let ids = match rest.split_off_first().ok_or_else(|| self.wrong_arity())? {
            [b'*'] => StreamId::from(self.now.unix_ms) << 64..=StreamId::MAX,
            [ms @ .., b'-', b'*'] if !ms.contains(&b'-') => {
                parse_id(ms)?..=parse_id_with(ms, u64::MAX)?
            }
            id => parse_id(id)?..=parse_id(id)?,
        };
        if rest.is_empty() || !rest.len().is_multiple_of(2) {
            return Err(self.wrong_arity());
        } else if *ids.end() == 0 {
            return Err("ERR The ID specified in XADD must be greater than 0-0".into());
        }

        let key = self.key(args[1]);
        let stream = self.stream(key)?;
        if stream.is_none() && options.must_exist {
            reply.null();
            return Ok(());
        }
        let totals = stream.map(Stream::totals).unwrap_or_default();
        let exhausted =
            "ERR The stream has exhausted the last possible ID, unable to add more items";
        let id = totals.last_id.checked_add(1).ok_or(exhausted)?.max(*ids.start());
        if id > *ids.end() {
            return Err(
                "ERR The ID specified in XADD is equal or smaller than the target stream top item"
                    .into(),
            );
        }

        let totals =
            Totals { last_id: id, entries_added: totals.entries_added.saturating_add(1), ..totals };
        let written = vec![TOTALS.into(), totals.encode(), path_of(ENTRIES, id), pack(rest)];
        self.change_stream(key, &Changes { written, ..Changes::default() }, Some("xadd"));
        write_id(id, reply);
        self.trim(key, &options).map(drop)
    }

    /// Returns the number of removed entries.
    fn trim(&mut self, key: Key<'_>, options: &Options) -> Outcome<usize> {
        let (Some(stream), Some(threshold)) = (self.stream(key)?, options.threshold) else {
            return Ok(0);
        };
        let block = if options.is_approximate { self.keyspace.stream_block } else { 1 };
        let limit = match options.limit {
            None if options.is_approximate => block.saturating_mul(MAX_TRIMMED_BLOCKS),
            None | Some(0) => usize::MAX,
            Some(limit) => limit,
        };
        let ids = || stream.range(ENTRIES, ALL_IDS).map(|(id, _)| id);
        let excess = match threshold {
            Threshold::Length(length) => stream.len().saturating_sub(length).min(limit),
            Threshold::Id(min) => ids().take_while(|id| *id < min).take(limit).count(),
        };
        let count = if excess == stream.len() { excess } else { excess - excess % block };
        if count > 0 {
            let deleted = ids().take(count).map(|id| path_of(ENTRIES, id)).collect();
            self.change_stream(key, &Changes { deleted, ..Changes::default() }, Some("xtrim"));
        }
        Ok(count)
    }

    pub(super) fn xtrim(&mut self, args: &[&[u8]], reply: &mut Reply<'_>) -> Outcome {
        let mut rest = &args[2..];
        let options = Options::parse(&mut rest, Id::Xtrim)?;
        if !rest.is_empty() {
            return Err(SYNTAX);
        }
        let key = self.key(args[1]);
        reply.integer(self.trim(key, &options)? as i64);
        Ok(())
    }

    pub(super) fn xlen(&mut self, args: &[&[u8]], reply: &mut Reply<'_>) -> Outcome {
        let key = self.key(args[1]);
        reply.integer(self.stream(key)?.map_or(0, Stream::len) as i64);
        Ok(())
    }

    pub(super) fn xrange(&mut self, args: &[&[u8]], reply: &mut Reply<'_>) -> Outcome {
        let is_reversed = self.command.id == Id::Xrevrange;
        let ids =
            if is_reversed { parse_ids(args[3], args[2])? } else { parse_ids(args[2], args[3])? };
        let count = match args[4..] {
            [] => usize::MAX,
            [option, count] if is(option, "count") => integer(count)?.max(0) as usize,
            _ => return Err(SYNTAX),
        };
        let key = self.key(args[1]);
        let stream = self.stream(key)?;
        if stream.is_some() && count == 0 {
            reply.null_array();
            return Ok(());
        }
        let mut entries = stream.map(|stream| stream.range(ENTRIES, ids)).into_iter().flatten();
        let entries =
            std::iter::from_fn(|| if is_reversed { entries.next_back() } else { entries.next() });
        self.write_stream_entries(entries.take(count).map(|(id, packed)| (id, Some(packed))), reply)
    }

    pub(super) fn xdel(&mut self, args: &[&[u8]], reply: &mut Reply<'_>) -> Outcome {
        let mut ids: Vec<_> = args[2..].iter().map(|id| parse_id(id)).collect::<Outcome<_>>()?;
        let key = self.key(args[1]);
        let stream = self.stream(key)?;
        ids.retain(|id| stream.is_some_and(|stream| stream.entry(*id).is_some()));
        ids.sort_unstable();
        ids.dedup();
        reply.integer(ids.len() as i64);
        if let Some((mut totals, last)) = stream.map(Stream::totals).zip(ids.last()) {
            totals.max_deleted_id = totals.max_deleted_id.max(*last);
            let deleted = ids.iter().map(|id| path_of(ENTRIES, *id)).collect();
            self.change_stream(
                key,
                &Changes { deleted, written: vec![TOTALS.into(), totals.encode()] },
                Some("xdel"),
            );
        }
        Ok(())
    }

    pub(super) fn xsetid(&mut self, args: &[&[u8]], reply: &mut Reply<'_>) -> Outcome {
        let (last_id, mut rest, mut added, mut deleted) =
            (parse_id(args[2])?, &args[3..], None, None);
        while let Some(option) = rest.split_off_first() {
            let value = next(&mut rest)?;
            if is(option, "entriesadded") {
                added = Some(
                    u64::try_from(integer(value)?).or(Err("ERR entries_added must be positive"))?,
                );
            } else if is(option, "maxdeletedid") {
                deleted = Some(parse_id(value)?).filter(|id| *id != 0);
            } else {
                return Err(SYNTAX);
            }
        }
        let too_small =
            |than| Err(format!("ERR The ID specified in XSETID is smaller than {than}").into());
        if deleted.is_some_and(|deleted| last_id < deleted) {
            return too_small("the provided max_deleted_entry_id");
        }

        let key = self.key(args[1]);
        let stream = self.stream(key)?.ok_or(NO_SUCH_KEY)?;
        let old = stream.totals();
        if last_id < old.max_deleted_id {
            return too_small("current max_deleted_entry_id");
        } else if stream.range(ENTRIES, ALL_IDS).next_back().is_some_and(|(id, _)| last_id < id) {
            return too_small("the target stream top item");
        } else if added.is_some_and(|added| added < stream.len() as u64) {
            return Err("ERR The entries_added specified in XSETID is smaller than the target stream length".into());
        }
        let max_deleted_id = deleted.unwrap_or(old.max_deleted_id);
        let totals =
            Totals { last_id, max_deleted_id, entries_added: added.unwrap_or(old.entries_added) };
        let written = vec![TOTALS.into(), totals.encode()];
        self.change_stream(key, &Changes { written, ..Changes::default() }, Some("xsetid"));
        reply.ok();
        Ok(())
    }
}
