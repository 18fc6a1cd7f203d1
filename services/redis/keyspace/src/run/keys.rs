//! Commands on keys of any type.

use super::{NO_SUCH_KEY, Outcome, Run, SYNTAX, integer, is, next};
use crate::command::Id;
use crate::effect::Op;
use crate::entry::Link;
use crate::reply::{Reply, wrong_arity};
use crate::slot::SLOTS;
use crate::store::Key;
use crate::value::Value;

/// Attempts of `RANDOMKEY` to find a key that has not expired.
const MAX_DRAWS: usize = 100;

impl Run<'_> {
    pub(super) fn del(&mut self, args: &[&[u8]], reply: &mut Reply<'_>) -> Outcome {
        let deleted = args[1..].iter().filter(|name| {
            let key = self.key(name);
            self.delete(key)
        });
        reply.integer(deleted.count() as i64);
        Ok(())
    }

    pub(super) fn exists(&mut self, args: &[&[u8]], reply: &mut Reply<'_>) -> Outcome {
        let found = args[1..].iter().filter(|name| {
            let key = self.key(name);
            match self.command.id {
                Id::Touch => self.value(key).is_some(),
                _ => self.peek(key).is_some(),
            }
        });
        reply.integer(found.count() as i64);
        Ok(())
    }

    pub(super) fn key_type(&mut self, args: &[&[u8]], reply: &mut Reply<'_>) -> Outcome {
        let key = self.key(args[1]);
        reply.simple(self.peek(key).map_or("none", |entry| entry.value().type_name()));
        Ok(())
    }

    pub(super) fn rename(&mut self, args: &[&[u8]], reply: &mut Reply<'_>) -> Outcome {
        let (from, to) = (self.key(args[1]), self.key(args[2]));
        self.value(from).ok_or(NO_SUCH_KEY)?;
        let keeps_target = self.command.id == Id::Renamenx;
        let is_moved = from.name != to.name && !(keeps_target && self.peek(to).is_some());
        if is_moved {
            if from.slot == to.slot || !self.keyspace.is_sharded {
                self.change(Op::Rename, from, to.slot.into(), &[to.name]);
            } else {
                self.copy_value(from, to);
                self.change(Op::Delete, from, 0, &[]);
            }
            self.keyspace.notify(b'g', "rename_from", from.name);
            self.keyspace.notify(b'g', "rename_to", to.name);
        }
        if keeps_target {
            reply.integer(is_moved.into());
        } else {
            reply.ok();
        }
        Ok(())
    }

    /// The effects carry the whole value.
    fn copy_value(&mut self, from: Key<'_>, to: Key<'_>) -> bool {
        let mut changes = Vec::new();
        let exists = self.keyspace.export(from.name, to.name, self.now, &mut changes);
        self.keyspace.adopt(&changes, self.now, self.effects);
        exists
    }

    /// A keyspace is database 0 to itself. The durable mode handles the option `DB`.
    pub(super) fn copy(&mut self, args: &[&[u8]], reply: &mut Reply<'_>) -> Outcome {
        let (mut options, mut replaces) = (&args[3..], false);
        while let Some(option) = options.split_off_first() {
            if is(option, "replace") {
                replaces = true;
            } else if !is(option, "db") {
                return Err(SYNTAX);
            } else if integer(next(&mut options)?)? != 0 {
                return Err("ERR Copying to another database is not allowed in cluster mode".into());
            }
        }
        if args[1] == args[2] {
            return Err("ERR source and destination objects are the same".into());
        }
        let (from, to) = (self.key(args[1]), self.key(args[2]));
        let is_copied = (replaces || self.peek(to).is_none()) && self.copy_value(from, to);
        if is_copied {
            self.keyspace.notify(b'g', "copy_to", to.name);
        }
        reply.integer(is_copied.into());
        Ok(())
    }

    #[expect(clippy::unnecessary_wraps, reason = "all commands have the same form")]
    pub(super) fn randomkey(&mut self, reply: &mut Reply<'_>) -> Outcome {
        for _ in 0..MAX_DRAWS {
            let (keyspace, store) = (&*self.keyspace, &self.keyspace.store);
            let slot = store.next_visible(keyspace.below(SLOTS) as u16).or(store.next_visible(0));
            let Some(slot) = slot.and_then(|slot| store.slot(slot)) else { break };
            let entry = slot.table.random(|bound| keyspace.below(bound));
            if !entry.is_expired(self.now.monotonic_ms) {
                reply.bulk(entry.key());
                return Ok(());
            }

            // A null would show that this key has expired, so it is removed.
            let name = entry.key().to_vec();
            self.key(&name);
        }
        reply.null();
        Ok(())
    }

    pub(super) fn object(&mut self, args: &[&[u8]], reply: &mut Reply<'_>) -> Outcome {
        let known = ["encoding", "refcount", "idletime", "freq"];
        let (Some(name), [_, _, key]) = (known.into_iter().find(|name| is(args[1], name)), args)
        else {
            match is(args[1], "help") {
                true => reply.help(
                    "OBJECT",
                    &["ENCODING <key>", "FREQ <key>", "IDLETIME <key>", "REFCOUNT <key>"],
                ),
                false => reply.unknown_subcommand(args),
            }
            return Ok(());
        };
        let key = self.key(key);
        let (usage, now_ms) = (&self.keyspace.usage, self.now.monotonic_ms);
        match (name, self.peek(key)) {
            (_, None) => reply.null(),
            // The packed forms are not Redis's compact encodings. These are the names of the others.
            ("encoding", Some(entry)) => reply.bulk(match entry.value() {
                Value::Text(_) => b"raw",
                Value::Hash(_) | Value::Set(_) => b"hashtable",
                Value::List(_) => b"quicklist",
                Value::Sorted(_) => b"skiplist",
                Value::Stream(_) => b"stream",
            }),
            ("idletime", Some(entry)) => {
                let idle_ms = usage.idle_ms(entry.usage(), now_ms);
                reply.integer(
                    idle_ms
                        .ok_or("ERR An LFU maxmemory policy is selected, idle time not tracked")?
                        as i64
                        / 1000,
                );
            }
            ("freq", Some(entry)) => {
                let count = usage.frequency(entry.usage(), now_ms);
                reply.integer(count.ok_or("ERR An LFU maxmemory policy is not selected, access frequency not tracked")?.into());
            }
            (_, Some(_)) => reply.integer(1),
        }
        Ok(())
    }

    pub(super) fn flush(&mut self, args: &[&[u8]], reply: &mut Reply<'_>) -> Outcome {
        match args {
            [_] => {}
            [_, mode] if is(mode, "sync") || is(mode, "async") => {}
            _ => return Err(SYNTAX),
        }
        let mut from = 0;
        while let Some(slot) = self.keyspace.store.next_visible(from) {
            self.keyspace.drop_slot(slot, self.effects);
            from = slot;
        }
        reply.ok();
        Ok(())
    }

    pub(super) fn memory(&mut self, args: &[&[u8]], reply: &mut Reply<'_>) -> Outcome {
        if is(args[1], "help") {
            reply.help("MEMORY", &["USAGE <key>"]);
            return Ok(());
        } else if !is(args[1], "usage") {
            reply.unknown_subcommand(args);
            return Ok(());
        }
        match args[2..] {
            [] => return Err(wrong_arity("memory|usage").into()),
            [_] => {}
            // The answer is exact, so any number of samples gives the same result.
            [_, option, samples] if is(option, "samples") && integer(samples)? >= 0 => {}
            _ => return Err(SYNTAX),
        }
        let key = self.key(args[2]);
        match self.peek(key) {
            Some(entry) => reply.integer((entry.bytes() + size_of::<Link>()) as i64),
            None => reply.null(),
        }
        Ok(())
    }
}
