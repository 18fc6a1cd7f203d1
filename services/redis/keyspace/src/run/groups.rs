//! The consumer groups of a stream: `XGROUP`, `XACK` and `XPENDING`.

use super::streams::{Changes, parse_id, parse_ids, write_id};
use super::{Error, Outcome, Run, SYNTAX, integer, is, next};
use crate::number::Digits;
use crate::reply::{Reply, quoted};
use crate::store::Key;
use crate::stream::{
    ALL_IDS, Consumer, GROUPS, Group, Pending, Stream, StreamId, TOTALS, Totals, consumers_of,
    path_of, pending_of,
};

const SUBCOMMANDS: [&str; 5] = [
    "CREATE <key> <group> <id|$> [MKSTREAM] [ENTRIESREAD <count>]",
    "SETID <key> <group> <id|$> [ENTRIESREAD <count>]",
    "DESTROY <key> <group>",
    "CREATECONSUMER <key> <group> <consumer>",
    "DELCONSUMER <key> <group> <consumer>",
];

/// The length up to which the names of a group and a consumer together limit no pending entries.
const SHORT_NAMES_BYTES: usize = 256;

/// The number of pending entries that long names still allow in one command. `None` for short names.
///
/// Each pending entry has two records with both names, in effects and in copies. Without a limit,
/// one request with a name of 4 MB would need 800 GB for 100,000 entries.
pub(super) struct PendingLimit(Option<usize>);

impl PendingLimit {
    /// Counts the pending entries of a group, and `added` further ones.
    pub(super) fn count(&mut self, stream: &Stream, group: &[u8], added: usize) -> Outcome {
        let Some(left) = &mut self.0 else { return Ok(()) };
        let entries = stream.count(&pending_of(group, None)) + added;
        let too_long = "ERR group and consumer names are too long for so many pending entries";
        *left = left.checked_sub(entries).ok_or(too_long)?;
        Ok(())
    }
}

pub(super) fn no_group(key: &[u8], group: &[u8]) -> Error {
    format!("NOGROUP No such consumer group '{}' for key name '{}'", quoted(group), quoted(key))
        .into()
}

impl Changes {
    /// Makes an entry pending, for another consumer than before if need be.
    pub(super) fn assign(
        &mut self,
        stream: &Stream,
        group: &[u8],
        id: StreamId,
        pending: Pending<'_>,
    ) {
        let owner = stream.pending(group, None, id..=id).next().map(|(_, old)| old.consumer);
        if owner != Some(pending.consumer) {
            self.deleted.extend(owner.map(|owner| path_of(&pending_of(group, Some(owner)), id)));
            self.written
                .extend([path_of(&pending_of(group, Some(pending.consumer)), id), Vec::new()]);
        }
        self.written.extend([path_of(&pending_of(group, None), id), pending.encode()]);
    }

    /// Ends the wait for an entry's acknowledgement.
    pub(super) fn release(&mut self, group: &[u8], (id, pending): (StreamId, Pending<'_>)) {
        let prefixes = [None, Some(pending.consumer)].map(|consumer| pending_of(group, consumer));
        self.deleted.extend(prefixes.map(|prefix| path_of(&prefix, id)));
    }

    /// Returns the number of entries that were pending for the consumer.
    fn remove_consumer(&mut self, stream: &Stream, group: &[u8], name: &[u8]) -> usize {
        stream.pending(group, Some(name), ALL_IDS).for_each(|pending| self.release(group, pending));
        self.deleted.push([&consumers_of(group), name].concat());
        stream.count(&pending_of(group, Some(name)))
    }
}

impl Run<'_> {
    /// The stream at `key`, which must have `group`.
    pub(super) fn with_group(&self, key: Key<'_>, group: &[u8]) -> Outcome<&Stream> {
        let missing = || {
            format!(
                "NOGROUP No such key '{}' or consumer group '{}'",
                quoted(key.name),
                quoted(group)
            )
        };
        Ok(self.stream(key)?.filter(|stream| stream.group(group).is_some()).ok_or_else(missing)?)
    }

    pub(super) fn pending_limit(&self, [group, consumer]: [&[u8]; 2]) -> PendingLimit {
        let excess_bytes = (group.len() + consumer.len()).saturating_sub(SHORT_NAMES_BYTES);
        PendingLimit(self.keyspace.config.max_reply_bytes.checked_div(2 * excess_bytes))
    }

    /// Notes a consumer's attempt to get entries. Returns the event if the consumer is new.
    pub(super) fn visit(
        &self,
        stream: &Stream,
        [group, name]: [&[u8]; 2],
        is_active: bool,
        changes: &mut Changes,
    ) -> Option<&'static str> {
        let (old, seen_ms) = (stream.consumer(group, name), self.now.unix_ms);
        let path = [&consumers_of(group), name].concat();
        if !stream.note_poll(&path, seen_ms) || is_active {
            let active_ms =
                if is_active { Some(seen_ms) } else { old.and_then(|old| old.active_ms) };
            changes.written.extend([path, Consumer { seen_ms, active_ms }.encode()]);
        }
        old.is_none().then_some("xgroup-createconsumer")
    }

    pub(super) fn xgroup(&mut self, args: &[&[u8]], reply: &mut Reply<'_>) -> Outcome {
        let subcommand = args[1].to_ascii_lowercase();
        let (key, group, rest) = match (&subcommand[..], &args[2..]) {
            (b"help", []) => {
                reply.help("XGROUP", &SUBCOMMANDS);
                return Ok(());
            }
            (b"create" | b"setid", [key, group, rest @ ..]) if !rest.is_empty() => {
                (key, group, rest)
            }
            (b"destroy", [key, group]) => (key, group, &[][..]),
            (b"createconsumer" | b"delconsumer", [key, group, rest @ ..]) if rest.len() == 1 => {
                (key, group, rest)
            }
            (
                b"help" | b"create" | b"setid" | b"destroy" | b"createconsumer" | b"delconsumer",
                _,
            ) => {
                reply.wrong_arity(&format!("xgroup|{}", quoted(&subcommand)));
                return Ok(());
            }
            _ => {
                reply.unknown_subcommand(args);
                return Ok(());
            }
        };
        let (key, mut changes) = (self.key(key), Changes::default());
        let may_create =
            subcommand == b"create" && rest[1..].iter().any(|option| is(option, "mkstream"));
        let empty = Stream::default();
        let stream = match self.stream(key)? {
            Some(stream) => stream,
            None if may_create => {
                changes.written.extend([TOTALS.into(), Totals::default().encode()]);
                &empty
            }
            None => return Err("ERR The XGROUP subcommand requires the key to exist. Note that for CREATE you may \
                want to use the MKSTREAM option to create an empty stream automatically.".into()),
        };
        let event =
            self.change_group(stream, (&subcommand, key.name, group), rest, &mut changes, reply)?;
        if event.is_some() {
            self.change_stream(key, &changes, event);
        }
        Ok(())
    }

    /// Returns the event, or `None` if nothing is to change.
    fn change_group(
        &self,
        stream: &Stream,
        (subcommand, key, group): (&[u8], &[u8], &[u8]),
        rest: &[&[u8]],
        changes: &mut Changes,
        reply: &mut Reply<'_>,
    ) -> Outcome<Option<&'static str>> {
        match (subcommand, stream.group(group).is_some()) {
            (b"create", true) => Err("BUSYGROUP Consumer Group name already exists".into()),
            (b"create", false) | (b"setid", true) => {
                let last_id = match rest[0] {
                    b"$" => stream.totals().last_id,
                    b"-" if subcommand == b"setid" => 0,
                    id => parse_id(id)?,
                };
                let (mut options, mut entries_read) = (&rest[1..], None);
                while let Some(option) = options.split_off_first() {
                    if is(option, "entriesread") {
                        entries_read = match integer(next(&mut options)?)? {
                            ..-1 => {
                                return Err(
                                    "ERR value for ENTRIESREAD must be positive or -1".into()
                                );
                            }
                            count => u64::try_from(count).ok(),
                        };
                    } else if !(subcommand == b"create" && is(option, "mkstream")) {
                        return Err(SYNTAX);
                    }
                }
                changes
                    .written
                    .extend([[GROUPS, group].concat(), Group { last_id, entries_read }.encode()]);
                reply.ok();
                Ok(Some(if subcommand == b"create" { "xgroup-create" } else { "xgroup-setid" }))
            }
            (b"destroy", exists) => {
                for (name, _) in stream.consumers(group) {
                    changes.remove_consumer(stream, group, name);
                }
                changes.deleted.push([GROUPS, group].concat());
                reply.integer(exists.into());
                Ok(exists.then_some("xgroup-destroy"))
            }
            (_, false) => Err(no_group(key, group)),
            (b"createconsumer", true) => {
                let is_new = stream.consumer(group, rest[0]).is_none();
                reply.integer(is_new.into());
                Ok(is_new.then(|| self.visit(stream, [group, rest[0]], false, changes)).flatten())
            }
            (_, true) => {
                reply.integer(changes.remove_consumer(stream, group, rest[0]) as i64);
                Ok(stream.consumer(group, rest[0]).map(|_| "xgroup-delconsumer"))
            }
        }
    }

    pub(super) fn xack(&mut self, args: &[&[u8]], reply: &mut Reply<'_>) -> Outcome {
        let mut ids: Vec<_> = args[3..].iter().map(|id| parse_id(id)).collect::<Outcome<_>>()?;
        ids.sort_unstable();
        ids.dedup();
        let (key, mut changes) = (self.key(args[1]), Changes::default());
        let stream = self.stream(key)?;
        let found = ids.iter().filter_map(|id| stream?.pending(args[2], None, *id..=*id).next());
        let count = found.map(|pending| changes.release(args[2], pending)).count();
        if count > 0 {
            self.change_stream(key, &changes, None);
        }
        reply.integer(count as i64);
        Ok(())
    }

    pub(super) fn xpending(&mut self, args: &[&[u8]], reply: &mut Reply<'_>) -> Outcome {
        let (key, group) = (self.key(args[1]), args[2]);
        let (min_idle_ms, rest) = match &args[3..] {
            [] => {
                write_summary(self.with_group(key, group)?, group, reply);
                return Ok(());
            }
            [option, ms, rest @ ..] if is(option, "idle") => (integer(ms)?, rest),
            rest => (0, rest),
        };
        let ([start, end, count] | [start, end, count, _]) = rest else { return Err(SYNTAX) };
        let (count, ids) = (integer(count)?.max(0) as usize, parse_ids(start, end)?);

        let idle_ms =
            |pending: &Pending<'_>| self.now.unix_ms.saturating_sub(pending.delivered_ms) as i64;
        let found = self.with_group(key, group)?.pending(group, rest.get(3).copied(), ids);
        let found = Vec::from_iter(
            found.filter(|(_, pending)| idle_ms(pending) >= min_idle_ms).take(count),
        );
        let start = reply.position();
        reply.array(found.len());
        found.into_iter().try_for_each(|(id, pending)| {
            reply.array(4);
            write_id(id, reply);
            reply.bulk(pending.consumer);
            reply.integer(idle_ms(&pending));
            reply.integer(pending.deliveries as i64);
            self.check_reply_length(start, reply)
        })
    }
}

fn write_summary(stream: &Stream, group: &[u8], reply: &mut Reply<'_>) {
    reply.array(4);
    reply.integer(stream.count(&pending_of(group, None)) as i64);
    let pending = || stream.pending(group, None, ALL_IDS);
    for end in [pending().next(), pending().next_back()] {
        match end {
            Some((id, _)) => write_id(id, reply),
            None => reply.null(),
        }
    }
    let counts = stream
        .consumers(group)
        .map(|(name, _)| (name, stream.count(&pending_of(group, Some(name)))));
    let counts = Vec::from_iter(counts.filter(|(_, count)| *count > 0));
    if counts.is_empty() {
        return reply.null_array();
    }
    reply.array(counts.len());
    for (name, count) in counts {
        reply.array(2);
        reply.bulk(name);
        reply.bulk(Digits::new(count as i64).as_bytes());
    }
}
