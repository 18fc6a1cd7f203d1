//! `XINFO`.

use super::groups::no_group;
use super::streams::{write_entry, write_id};
use super::{NO_SUCH_KEY, Outcome, Run, SYNTAX, integer, is};
use crate::reply::{Reply, quoted};
use crate::stream::{
    ALL_IDS, ENTRIES, GROUPS, Group, SEEN_INTERVAL_MS, Stream, consumers_of, pending_of,
};

const SUBCOMMANDS: [&str; 3] =
    ["STREAM <key> [FULL [COUNT <count>]]", "GROUPS <key>", "CONSUMERS <key> <group>"];

fn write_number(name: &str, number: Option<i64>, reply: &mut Reply<'_>) {
    reply.bulk(name.as_bytes());
    match number {
        Some(number) => reply.integer(number),
        None => reply.null(),
    }
}

fn write_count(name: &str, count: usize, reply: &mut Reply<'_>) {
    write_number(name, Some(count as i64), reply);
}

/// Starts a map with the field `name`.
fn begin_named(pairs: usize, name: &[u8], reply: &mut Reply<'_>) {
    reply.map(pairs);
    reply.bulk(b"name");
    reply.bulk(name);
}

/// Writes three fields.
fn write_position(stream: &Stream, group: Group, reply: &mut Reply<'_>) {
    reply.bulk(b"last-delivered-id");
    write_id(group.last_id, reply);
    write_number("entries-read", group.entries_read.map(|read| read as i64), reply);
    let added = stream.totals().entries_added;
    let read = group.entries_read.filter(|_| stream.is_whole_after(group.last_id));
    let read = read.or_else(|| stream.added_until(group.last_id));
    write_number("lag", read.map(|read| added.wrapping_sub(read) as i64), reply);
}

/// Writes two fields, on the pending entries of a group or of one consumer.
fn write_pending(
    stream: &Stream,
    group: &[u8],
    consumer: Option<&[u8]>,
    limit: usize,
    reply: &mut Reply<'_>,
) {
    let count = stream.count(&pending_of(group, consumer));
    write_count("pel-count", count, reply);
    reply.bulk(b"pending");
    let found = Vec::from_iter(stream.pending(group, consumer, ALL_IDS).take(limit));
    reply.array(found.len());
    for (id, pending) in found {
        reply.array(3 + usize::from(consumer.is_none()));
        write_id(id, reply);
        if consumer.is_none() {
            reply.bulk(pending.consumer);
        }
        reply.integer(pending.delivered_ms as i64);
        reply.integer(pending.deliveries as i64);
    }
}

fn write_full_groups(stream: &Stream, limit: usize, reply: &mut Reply<'_>) {
    reply.array(stream.count(GROUPS));
    for (group, position) in stream.groups() {
        begin_named(7, group, reply);
        write_position(stream, position, reply);
        write_pending(stream, group, None, limit, reply);
        reply.bulk(b"consumers");
        reply.array(stream.count(&consumers_of(group)));
        for (name, consumer) in stream.consumers(group) {
            begin_named(5, name, reply);
            write_number("seen-time", Some(consumer.seen_ms as i64), reply);
            write_number("active-time", Some(consumer.active_ms.map_or(-1, |ms| ms as i64)), reply);
            write_pending(stream, group, Some(name), limit, reply);
        }
    }
}

impl Run<'_> {
    /// The latest date at which a consumer can have been seen. Another primary may have had polls that
    /// it did not replicate. Tools delete idle consumers, so the idle time must not be too long.
    fn latest_seen_ms(&self, known_ms: u64) -> u64 {
        let primary_since_ms = self.keyspace.role_since_ms.filter(|_| self.keyspace.is_primary);
        let unknown_until_ms = primary_since_ms.unwrap_or(self.now.unix_ms);
        unknown_until_ms.clamp(known_ms, known_ms.saturating_add(SEEN_INTERVAL_MS))
    }

    pub(super) fn xinfo(&mut self, args: &[&[u8]], reply: &mut Reply<'_>) -> Outcome {
        let subcommand = args[1].to_ascii_lowercase();
        let name = match (&subcommand[..], &args[2..]) {
            (b"stream", [key, ..]) | (b"groups", [key]) | (b"consumers", [key, _]) => key,
            (known, rest) => {
                match known {
                    b"help" if rest.is_empty() => reply.help("XINFO", &SUBCOMMANDS),
                    b"help" | b"stream" | b"groups" | b"consumers" => {
                        reply.wrong_arity(&format!("xinfo|{}", quoted(known)));
                    }
                    _ => reply.unknown_subcommand(args),
                }
                return Ok(());
            }
        };
        let (key, start) = (self.key(name), reply.position());
        let stream = self.stream(key)?.ok_or(NO_SUCH_KEY)?;
        match &subcommand[..] {
            b"stream" => self.describe_stream(stream, &args[3..], reply)?,
            b"groups" => {
                reply.array(stream.count(GROUPS));
                for (group, position) in stream.groups() {
                    begin_named(6, group, reply);
                    write_count("consumers", stream.count(&consumers_of(group)), reply);
                    write_count("pending", stream.count(&pending_of(group, None)), reply);
                    write_position(stream, position, reply);
                }
            }
            _ => {
                let group = args[3];
                stream.group(group).ok_or_else(|| no_group(name, group))?;
                let since = |date_ms| self.now.unix_ms.saturating_sub(date_ms) as i64;
                reply.array(stream.count(&consumers_of(group)));
                for (name, consumer) in stream.consumers(group) {
                    begin_named(4, name, reply);
                    write_count("pending", stream.count(&pending_of(group, Some(name))), reply);
                    write_number("idle", Some(since(self.latest_seen_ms(consumer.seen_ms))), reply);
                    write_number("inactive", Some(consumer.active_ms.map_or(-1, since)), reply);
                }
            }
        }
        self.check_reply_length(start, reply)
    }

    fn describe_stream(
        &self,
        stream: &Stream,
        options: &[&[u8]],
        reply: &mut Reply<'_>,
    ) -> Outcome {
        let limit = match options {
            [] => None,
            [full] if is(full, "full") => Some(10),
            [full, option, count] if is(full, "full") && is(option, "count") => {
                Some(match integer(count)? {
                    0 => usize::MAX,
                    count => usize::try_from(count).unwrap_or(10),
                })
            }
            _ => return Err(SYNTAX),
        };
        let totals = stream.totals();
        reply.map(if limit.is_some() { 9 } else { 10 });
        write_count("length", stream.len(), reply);
        // Clients require these two fields. No stream has a radix tree here.
        write_count("radix-tree-keys", 0, reply);
        write_count("radix-tree-nodes", 0, reply);
        reply.bulk(b"last-generated-id");
        write_id(totals.last_id, reply);
        reply.bulk(b"max-deleted-entry-id");
        write_id(totals.max_deleted_id, reply);
        write_number("entries-added", Some(totals.entries_added as i64), reply);
        reply.bulk(b"recorded-first-entry-id");
        write_id(stream.first_id(), reply);

        let entries = || stream.range(ENTRIES, ALL_IDS);
        if let Some(limit) = limit {
            reply.bulk(b"entries");
            self.write_stream_entries(
                entries().take(limit).map(|(id, packed)| (id, Some(packed))),
                reply,
            )?;
            reply.bulk(b"groups");
            write_full_groups(stream, limit, reply);
            return Ok(());
        }
        write_count("groups", stream.count(GROUPS), reply);
        for (name, entry) in
            [("first-entry", entries().next()), ("last-entry", entries().next_back())]
        {
            reply.bulk(name.as_bytes());
            match entry {
                Some((id, packed)) => write_entry(id, Some(packed), reply),
                None => reply.null(),
            }
        }
        Ok(())
    }
}
