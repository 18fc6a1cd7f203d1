//! `KEYS`, `SCAN` and `HSCAN`.
//!
//! A cursor of `SCAN` has the slot in its low 14 bits, and the cursor of the slot's table above.

use super::{Outcome, Run, SYNTAX, integer, is, type_name};
use crate::command::Id;
use crate::entry::Entry;
use crate::expiry::Position;
use crate::glob::glob_match;
use crate::number::Digits;
use crate::reply::{Reply, quoted};
use crate::slot::SLOTS;

/// `COUNT` is a hint. Larger values are reduced to this one, which bounds the time of a call.
const MAX_COUNT: usize = 100_000;
/// The types of Redis. Clients may filter by those that the cache does not have.
const TYPES: [&str; 6] = ["string", "list", "hash", "set", "zset", "stream"];

struct Options<'a> {
    count: usize,
    pattern: Option<&'a [u8]>,
    type_name: Option<&'a [u8]>,
    has_values: bool,
}

impl<'a> Options<'a> {
    fn parse(mut args: &[&'a [u8]], id: Id) -> Outcome<Self> {
        let mut options =
            Self { count: 10, pattern: None, type_name: None, has_values: id == Id::Hscan };
        while let Some(&option) = args.split_off_first() {
            if is(option, "novalues") {
                if id != Id::Hscan {
                    return Err("ERR NOVALUES option can only be used in HSCAN".into());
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

    fn matches(&self, entry: &Entry) -> bool {
        self.pattern.is_none_or(|pattern| glob_match(pattern, entry.key()))
    }

    fn accepts_type(&self, entry: &Entry) -> bool {
        self.type_name.is_none_or(|name| is(name, type_name(entry.value())))
    }
}

fn parse_cursor(cursor: &[u8]) -> Outcome<u64> {
    let cursor = str::from_utf8(cursor).ok().and_then(|cursor| cursor.parse().ok());
    Ok(cursor.ok_or("ERR invalid cursor")?)
}

fn write_cursor(cursor: u64, reply: &mut Reply<'_>) {
    reply.array(2);
    reply.bulk(Digits::new(cursor as i64).as_bytes());
}

fn write_entries(entries: &[&Entry], has_values: bool, reply: &mut Reply<'_>) {
    reply.array(entries.len() * (1 + usize::from(has_values)));
    for entry in entries {
        reply.bulk(entry.key());
        if has_values {
            reply.bulk(entry.field_value());
        }
    }
}

impl Run<'_> {
    pub(super) fn keys(&mut self, args: &[&[u8]], reply: &mut Reply<'_>) -> Outcome {
        let store = &self.keyspace.store;
        let slots = store.occupied.iter().filter(|slot| !store.hidden.contains(*slot));
        let found: Vec<_> = slots
            .filter_map(|slot| store.slot(slot))
            .flat_map(|slot| slot.table.iter())
            .filter(|entry| !entry.is_expired(self.now.monotonic_ms))
            .filter(|entry| glob_match(args[1], entry.key()))
            .collect();
        write_entries(&found, false, reply);
        Ok(())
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
            for entry in entries.inspect(|_| examined += 1).filter(|entry| options.matches(entry)) {
                if entry.is_expired(self.now.monotonic_ms) {
                    expired.push(entry.key().to_vec());
                } else if options.accepts_type(entry) {
                    found.push(entry);
                }
            }
            position.advance(next);
        };
        write_cursor(cursor, reply);
        write_entries(&found, false, reply);
        for name in expired {
            self.key(&name);
        }
        Ok(())
    }

    pub(super) fn hscan(&mut self, args: &[&[u8]], reply: &mut Reply<'_>) -> Outcome {
        let mut cursor = parse_cursor(args[2])? as u32;
        let key = self.key(args[1]);
        let Some(fields) = self.hash(key)? else {
            write_cursor(0, reply);
            reply.array(0);
            return Ok(());
        };
        let options = Options::parse(&args[3..], Id::Hscan)?;
        let (mut found, mut examined) = (Vec::new(), 0);
        loop {
            let (entries, next) = fields.scan(cursor);
            found.extend(entries.inspect(|_| examined += 1).filter(|entry| options.matches(entry)));
            cursor = next;
            if cursor == 0 || examined >= options.count {
                break;
            }
        }
        write_cursor(cursor.into(), reply);
        write_entries(&found, options.has_values, reply);
        Ok(())
    }
}
