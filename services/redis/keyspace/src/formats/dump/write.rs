//! Writes a value in its simplest encoding, without compression.
//!
//! The receiving server chooses its own encoding, except for streams. `stream.rs` describes those.

use super::packed::Listpack;
use super::stream::{SHARED_FIELDS, UNKNOWN, split_id};
use super::{Group, Stream, Value, kind};

/// Redis keeps the nodes of a stream as it receives them, so they get its default limits.
const MAX_NODE_ENTRIES: usize = 100;
const MAX_NODE_BYTES: usize = 4096;

type Entry = (u128, Vec<Vec<u8>>);

pub(super) fn value(out: &mut Vec<u8>, value: &Value, stream_kind: u8) {
    match value {
        Value::Text(text) => {
            out.push(kind::TEXT);
            string(out, text);
        }
        Value::List(items) => {
            out.push(kind::LIST);
            repeat(out, items, |out, item| string(out, item));
        }
        Value::Set(members) => {
            out.push(kind::SET);
            repeat(out, members, |out, member| string(out, member));
        }
        Value::Hash(fields) => {
            out.push(kind::HASH);
            repeat(out, fields, |out, (field, value)| {
                string(out, field);
                string(out, value);
            });
        }
        Value::SortedSet(members) => {
            out.push(kind::SORTED_SET);
            repeat(out, members, |out, (member, score)| {
                string(out, member);
                out.extend(score.to_le_bytes());
            });
        }
        Value::Stream(contents) => {
            out.push(stream_kind);
            stream(out, contents, stream_kind);
        }
    }
}

fn number(out: &mut Vec<u8>, number: u64) {
    let bytes = number.to_be_bytes();
    match number {
        ..0x40 => out.push(bytes[7]),
        0x40..0x4000 => out.extend([0x40 | bytes[6], bytes[7]]),
        0x4000..=0xffff_ffff => out.extend([0x80].iter().chain(&bytes[4..])),
        _ => out.extend([0x81].iter().chain(&bytes)),
    }
}

fn string(out: &mut Vec<u8>, text: &[u8]) {
    number(out, text.len() as u64);
    out.extend_from_slice(text);
}

fn repeat<T>(out: &mut Vec<u8>, items: &[T], write: impl Fn(&mut Vec<u8>, &T)) {
    number(out, items.len() as u64);
    for item in items {
        write(out, item);
    }
}

fn id(out: &mut Vec<u8>, id: u128) {
    let (milliseconds, sequence) = split_id(id);
    number(out, milliseconds);
    number(out, sequence);
}

fn stream(out: &mut Vec<u8>, stream: &Stream, version: u8) {
    repeat(out, &split_into_nodes(&stream.entries), |out, entries| node(out, entries));
    number(out, stream.entries.len() as u64);
    id(out, stream.last_id);
    if version >= kind::STREAM_2 {
        id(out, stream.entries.first().map_or(0, |(first_id, _)| *first_id));
        id(out, stream.max_deleted_id);
        number(out, stream.entries_added);
    }
    repeat(out, &stream.groups, |out, contents| group(out, contents, version));
}

fn split_into_nodes(mut entries: &[Entry]) -> Vec<&[Entry]> {
    let mut nodes = Vec::new();
    while !entries.is_empty() {
        let mut bytes = 0;
        let fitting = entries.iter().take(MAX_NODE_ENTRIES).take_while(|(_, data)| {
            bytes += data.iter().map(Vec::len).sum::<usize>();
            bytes <= MAX_NODE_BYTES
        });
        nodes.extend(entries.split_off(..fitting.count().max(1)));
    }
    nodes
}

/// Writes at least one entry. The first entry gives the base id and the shared fields.
fn node(out: &mut Vec<u8>, entries: &[Entry]) {
    let (base, first_data) = &entries[0];
    let (base_ms, base_sequence) = split_id(*base);
    let shared_fields = first_data.iter().step_by(2);
    let mut listpack = Listpack::new();
    listpack.integer(entries.len() as i64);
    listpack.integer(0);
    listpack.integer(shared_fields.len() as i64);
    shared_fields.clone().for_each(|field| listpack.text(field));
    listpack.integer(0);

    for (id, data) in entries {
        let (milliseconds, sequence) = split_id(*id);
        let field_count = (data.len() / 2) as i64;
        let shares_fields = data.iter().step_by(2).eq(shared_fields.clone());
        listpack.integer(if shares_fields { SHARED_FIELDS } else { 0 });
        listpack.integer(milliseconds.wrapping_sub(base_ms).cast_signed());
        listpack.integer(sequence.wrapping_sub(base_sequence).cast_signed());
        if shares_fields {
            data.iter().skip(1).step_by(2).for_each(|value| listpack.text(value));
            listpack.integer(field_count + 3);
        } else {
            listpack.integer(field_count);
            data.iter().for_each(|text| listpack.text(text));
            listpack.integer(2 * field_count + 4);
        }
    }

    string(out, &base.to_be_bytes());
    string(out, &listpack.finish());
}

fn group(out: &mut Vec<u8>, group: &Group, version: u8) {
    string(out, &group.name);
    id(out, group.last_id);
    if version >= kind::STREAM_2 {
        number(out, group.entries_read.unwrap_or(UNKNOWN));
    }

    let mut pending: Vec<_> =
        group.consumers.iter().flat_map(|consumer| &consumer.pending).collect();
    pending.sort_unstable_by_key(|entry| entry.id);
    repeat(out, &pending, |out, entry| {
        out.extend(entry.id.to_be_bytes());
        out.extend(entry.delivered_ms.to_le_bytes());
        number(out, entry.deliveries);
    });

    repeat(out, &group.consumers, |out, consumer| {
        string(out, &consumer.name);
        out.extend(consumer.seen_ms.to_le_bytes());
        if version >= kind::STREAM_3 {
            out.extend(consumer.active_ms.unwrap_or(UNKNOWN).to_le_bytes());
        }
        repeat(out, &consumer.pending, |out, entry| out.extend(entry.id.to_be_bytes()));
    });
}
