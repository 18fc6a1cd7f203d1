//! `KEYS`, `SCAN`, `HSCAN`, `SSCAN` and `ZSCAN`.
//!
//! A cursor of `SCAN` has the slot in its low 14 bits, and the cursor of the slot's table above.
//! After a failover or a move, a table can have another order. A cursor of `HSCAN` therefore carries
//! a tag of the hash function, and starts again if it differs. The server does the same for `SCAN`.

use super::{Outcome, Run, SYNTAX, integer, is};
use crate::command::Id;
use crate::entry::Entry;
use crate::expiry::Position;
use crate::glob::try_match;
use crate::number::{Digits, double_text};
use crate::reply::{Reply, quoted};
use crate::slot::SLOTS;
use crate::sorted::decode_score;
use crate::value::Value;

/// `COUNT` is a hint. Larger values are reduced to this one, which bounds the time of a call.
const MAX_COUNT: usize = 100_000;
/// Bits of the two parts of an `HSCAN` cursor. Together they are exact as a JavaScript number.
const TAG_BITS: u32 = 21;
const POSITION_BITS: u32 = 32;
const TYPES: [&str; 6] = ["string", "list", "hash", "set", "zset", "stream"];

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

    fn matches(&self, entry: &Entry) -> Outcome<bool> {
        self.pattern.map_or(Ok(true), |pattern| matches(pattern, entry))
    }

    fn accepts_type(&self, entry: &Entry) -> bool {
        self.type_name.is_none_or(|name| is(name, entry.value().type_name()))
    }
}

fn matches(pattern: &[u8], entry: &Entry) -> Outcome<bool> {
    Ok(try_match(pattern, entry.key()).ok_or("ERR the pattern takes too long to match")?)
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
    fn cursor_tag(&self) -> u64 {
        u64::from(self.keyspace.store.hasher.hash(b"cursor") % (1 << TAG_BITS))
    }

    fn tagged(&self, position: u32) -> u64 {
        if position == 0 { 0 } else { self.cursor_tag() << POSITION_BITS | u64::from(position) }
    }

    fn untagged(&self, cursor: u64) -> u32 {
        let is_ours = cursor >> POSITION_BITS == self.cursor_tag();
        if is_ours { cursor as u32 } else { 0 }
    }

    fn write_entries(
        &self,
        entries: &[&Entry],
        has_values: bool,
        reply: &mut Reply<'_>,
    ) -> Outcome {
        let parts = 1 + usize::from(has_values);
        reply.array(entries.len() * parts);
        if has_values && self.command.id == Id::Zscan {
            let start = reply.position();
            return entries.iter().try_for_each(|entry| {
                reply.bulk(entry.key());
                reply.bulk(double_text(decode_score(entry.field_value())).as_bytes());
                self.check_reply_length(start, reply)
            });
        }
        let items = entries.iter().map(|entry| [entry.key(), entry.field_value()]);
        self.write_all(items.flat_map(|pair| pair.into_iter().take(parts)), reply)
    }

    pub(super) fn keys(&mut self, args: &[&[u8]], reply: &mut Reply<'_>) -> Outcome {
        let store = &self.keyspace.store;
        let slots = store.occupied.iter().filter(|slot| !store.hidden.contains(*slot));
        let mut found = Vec::new();
        for entry in slots.filter_map(|slot| store.slot(slot)).flat_map(|slot| slot.table.iter()) {
            if !entry.is_expired(self.now.monotonic_ms) && matches(args[1], entry)? {
                found.push(entry);
            }
        }
        self.write_entries(&found, false, reply)
    }

    pub(super) fn scan(&mut self, args: &[&[u8]], reply: &mut Reply<'_>) -> Outcome {
        let cursor = parse_cursor(args[1])?;
        let options = Options::parse(&args[2..], Id::Scan)?;
        let slots = SLOTS as u64;
        let mut position =
            Position { slot: (cursor % slots) as u16, cursor: (cursor / slots) as u32 };
        let store = &self.keyspace.store;
        let (mut found, mut expired, mut examined) = (Vec::new(), Vec::new(), 0);
        let cursor = loop {
            let Some(slot) = store.next_visible(position.slot) else { break 0 };
            position.enter(slot);
            if examined >= options.count {
                break u64::from(position.cursor) * slots + u64::from(slot);
            }
            let table = &store.slot(slot).expect("a visible slot has keys").table;
            let (entries, next) = table.scan(position.cursor);
            for entry in entries {
                examined += 1;
                if entry.is_expired(self.now.monotonic_ms) {
                    expired.push(entry.key().to_vec());
                } else if options.accepts_type(entry) && options.matches(entry)? {
                    found.push(entry);
                }
            }
            position.advance(next);
        };
        write_cursor(cursor, reply);
        self.write_entries(&found, false, reply)?;
        for name in expired {
            self.key(&name);
        }
        Ok(())
    }

    pub(super) fn scan_fields(&mut self, args: &[&[u8]], reply: &mut Reply<'_>) -> Outcome {
        let mut cursor = self.untagged(parse_cursor(args[2])?);
        let key = self.key(args[1]);
        let Some(fields) = self.collection(key)?.and_then(Value::table) else {
            write_cursor(0, reply);
            reply.array(0);
            return Ok(());
        };
        let options = Options::parse(&args[3..], self.command.id)?;
        let (mut found, mut examined) = (Vec::new(), 0);
        loop {
            let (entries, next) = fields.scan(cursor);
            for entry in entries {
                examined += 1;
                if options.matches(entry)? {
                    found.push(entry);
                }
            }
            cursor = next;
            if cursor == 0 || examined >= options.count {
                break;
            }
        }
        write_cursor(self.tagged(cursor), reply);
        self.write_entries(&found, options.has_values, reply)
    }
}
