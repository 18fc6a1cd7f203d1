//! `KEYS`, `SCAN`, `HSCAN`, `SSCAN` and `ZSCAN`.
//!
//! After a failover, a restart or a move, a table has another order. A cursor therefore carries a tag
//! of the hash function with its position in a table, and the table starts again if the tag differs.
//! A cursor of `SCAN` has the slot below these two. All cursors are exact as JavaScript numbers.

use super::{Outcome, Run, SYNTAX, integer, is};
use crate::command::Id;
use crate::entry::Entry;
use crate::expiry::Position;
use crate::glob::try_match;
use crate::number::{Digits, double_text};
use crate::reply::{Reply, quoted};
use crate::slot::SLOTS;
use crate::sorted::decode_score;
use crate::value::{Field, Value};

/// `COUNT` is a hint. Larger values are reduced to this one, which bounds the time of a call.
const MAX_COUNT: usize = 100_000;
const CURSOR_BITS: u32 = f64::MANTISSA_DIGITS;
/// A call of `SCAN` ends at one of 65,536 positions in a slot, which leaves 23 bits for the tag.
const KEY_CURSOR: Layout = Layout { position_bits: 16, tag_bits: CURSOR_BITS - 16 - SLOTS.ilog2() };
const FIELD_CURSOR: Layout = Layout { position_bits: 28, tag_bits: CURSOR_BITS - 28 };
const TYPES: [&str; 6] = ["string", "list", "hash", "set", "zset", "stream"];

/// The sizes of a cursor's parts.
#[derive(Clone, Copy)]
struct Layout {
    position_bits: u32,
    tag_bits: u32,
}

impl Layout {
    /// Whether a call can end at this cursor of a table. The high bits are the finest steps.
    fn holds(self, position: u32) -> bool {
        position >> self.position_bits == 0
    }
}

struct Options<'a> {
    count: usize,
    pattern: Option<&'a [u8]>,
    type_name: Option<&'a [u8]>,
    has_values: bool,
}

impl<'a> Options<'a> {
    fn parse(mut args: &[&'a [u8]], id: Id) -> Outcome<Self> {
        let mut options = Self {
            count: 10,
            pattern: None,
            type_name: None,
            has_values: matches!(id, Id::Hscan | Id::Zscan),
        };
        while let Some(&option) = args.split_off_first() {
            if is(option, "novalues") || is(option, "noscores") {
                if is(option, "novalues") && id != Id::Hscan {
                    return Err("ERR NOVALUES option can only be used in HSCAN".into());
                } else if is(option, "noscores") && id != Id::Zscan {
                    return Err("ERR NOSCORES option can only be used in ZSCAN".into());
                }
                options.has_values = false;
                continue;
            }
            let value = *args.split_off_first().ok_or(SYNTAX)?;
            if is(option, "count") && integer(value)? > 0 {
                options.count = integer(value)?.min(MAX_COUNT as i64) as usize;
            } else if is(option, "match") {
                options.pattern = Some(value);
            } else if is(option, "type") && id == Id::Scan {
                if !TYPES.iter().any(|name| is(value, name)) {
                    return Err(format!("ERR unknown type name '{}'", quoted(value)).into());
                }
                options.type_name = Some(value);
            } else {
                return Err(SYNTAX);
            }
        }
        Ok(options)
    }

    fn matches(&self, name: &[u8]) -> Outcome<bool> {
        self.pattern.map_or(Ok(true), |pattern| matches(pattern, name))
    }

    fn accepts_type(&self, entry: &Entry) -> bool {
        self.type_name.is_none_or(|name| is(name, entry.value().type_name()))
    }
}

fn matches(pattern: &[u8], name: &[u8]) -> Outcome<bool> {
    Ok(try_match(pattern, name).ok_or("ERR the pattern takes too long to match")?)
}

fn parse_cursor(cursor: &[u8]) -> Outcome<u64> {
    let cursor = str::from_utf8(cursor).ok().and_then(|cursor| cursor.parse().ok());
    Ok(cursor.ok_or("ERR invalid cursor")?)
}

fn write_cursor(cursor: u64, reply: &mut Reply<'_>) {
    reply.array(2);
    reply.bulk(Digits::new(cursor as i64).as_bytes());
}

impl Run<'_> {
    /// Identifies the hash function of this copy. Never 0, so a small number is no valid cursor.
    fn cursor_tag(&self, layout: Layout) -> u64 {
        u64::from(self.hasher().hash(b"cursor") % (1 << layout.tag_bits)).max(1)
    }

    fn tagged(&self, position: u32, layout: Layout) -> u64 {
        let tag = if position == 0 { 0 } else { self.cursor_tag(layout) };
        tag << layout.position_bits | u64::from(position)
    }

    fn untagged(&self, cursor: u64, layout: Layout) -> u32 {
        let is_ours = cursor >> layout.position_bits == self.cursor_tag(layout);
        if is_ours { (cursor % (1 << layout.position_bits)) as u32 } else { 0 }
    }

    fn write_fields(
        &self,
        fields: &[Field<'_>],
        has_values: bool,
        reply: &mut Reply<'_>,
    ) -> Outcome {
        let start = reply.position();
        reply.array(fields.len() * (1 + usize::from(has_values)));
        fields.iter().try_for_each(|(name, value)| {
            reply.bulk(name);
            match self.command.id {
                _ if !has_values => {}
                Id::Zscan => reply.bulk(double_text(decode_score(value)).as_bytes()),
                _ => reply.bulk(value),
            }
            self.check_reply_length(start, reply)
        })
    }

    pub(super) fn keys(&mut self, args: &[&[u8]], reply: &mut Reply<'_>) -> Outcome {
        let store = &self.keyspace.store;
        let slots = store.occupied.iter().filter(|slot| !store.hidden.contains(*slot));
        let (mut found, mut expired) = (Vec::new(), Vec::new());
        for entry in slots.filter_map(|slot| store.slot(slot)).flat_map(|slot| slot.table.iter()) {
            if !matches(args[1], entry.key())? {
                continue;
            }
            match entry.is_expired(self.now.monotonic_ms) {
                true => expired.push(entry.key().to_vec()),
                false => found.push(entry.key()),
            }
        }
        reply.array(found.len());
        self.write_all(found, reply)?;

        // The reply shows that these keys have expired, so no copy with a slower clock may keep them.
        for name in expired {
            self.key(&name);
        }
        Ok(())
    }

    pub(super) fn scan(&mut self, args: &[&[u8]], reply: &mut Reply<'_>) -> Outcome {
        let cursor = parse_cursor(args[1])?;
        let options = Options::parse(&args[2..], Id::Scan)?;
        let slots = SLOTS as u64;
        let mut position = Position {
            slot: (cursor % slots) as u16,
            cursor: self.untagged(cursor / slots, KEY_CURSOR),
        };
        let store = &self.keyspace.store;
        let (mut found, mut expired, mut examined) = (Vec::new(), Vec::new(), 0);
        let cursor = loop {
            let Some(slot) = store.next_visible(position.slot) else { break 0 };
            position.enter(slot);
            if examined >= options.count && KEY_CURSOR.holds(position.cursor) {
                break self.tagged(position.cursor, KEY_CURSOR) * slots + u64::from(slot);
            }
            let table = &store.slot(slot).expect("a visible slot has keys").table;
            let (entries, next) = table.scan(position.cursor);
            for entry in entries {
                examined += 1;
                if entry.is_expired(self.now.monotonic_ms) {
                    expired.push(entry.key().to_vec());
                } else if options.accepts_type(entry) && options.matches(entry.key())? {
                    found.push(entry.key());
                }
            }
            position.advance(next);
        };
        write_cursor(cursor, reply);
        reply.array(found.len());
        self.write_all(found, reply)?;
        for name in expired {
            self.key(&name);
        }
        Ok(())
    }

    pub(super) fn scan_fields(&mut self, args: &[&[u8]], reply: &mut Reply<'_>) -> Outcome {
        let mut cursor = self.untagged(parse_cursor(args[2])?, FIELD_CURSOR);
        let key = self.key(args[1]);
        let Some(fields) = self.collection(key)?.and_then(Value::fields) else {
            write_cursor(0, reply);
            reply.array(0);
            return Ok(());
        };
        let options = Options::parse(&args[3..], self.command.id)?;
        let (mut found, mut examined) = (Vec::new(), 0);
        loop {
            let (bucket, next) = fields.scan(cursor);
            for (name, value) in bucket {
                examined += 1;
                if options.matches(&name)? {
                    found.push((name, value));
                }
            }
            cursor = next;
            if cursor == 0 || (examined >= options.count && FIELD_CURSOR.holds(cursor)) {
                break;
            }
        }
        write_cursor(self.tagged(cursor, FIELD_CURSOR), reply);
        self.write_fields(&found, options.has_values, reply)
    }
}
