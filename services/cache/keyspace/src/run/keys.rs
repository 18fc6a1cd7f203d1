//! Commands on keys of any type.

use super::{Outcome, Run, SYNTAX, integer, is, type_name};
use crate::command::Id;
use crate::copy::write_entry;
use crate::effect::Op;
use crate::entry::Link;
use crate::reply::{Reply, wrong_arity};
use crate::store::Key;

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
        reply.simple(self.peek(key).map_or("none", |entry| type_name(entry.value())));
        Ok(())
    }

    pub(super) fn rename(&mut self, args: &[&[u8]], reply: &mut Reply<'_>) -> Outcome {
        let (from, to) = (self.key(args[1]), self.key(args[2]));
        self.value(from).ok_or("ERR no such key")?;
        let keeps_target = self.command.id == Id::Renamenx;
        let is_moved = from.name != to.name && !(keeps_target && self.peek(to).is_some());
        if is_moved {
            self.move_value(from, to);
        }
        if keeps_target {
            reply.integer(is_moved.into());
        } else {
            reply.ok();
        }
        Ok(())
    }

    /// The effect carries the whole value, because a copy in progress may not have `from` yet.
    fn move_value(&mut self, from: Key<'_>, to: Key<'_>) {
        let mut moved = None;
        self.keyspace.store.update(from, |entry, _, _| moved = entry.take());
        let Some(mut old) = moved else { return };
        let new = old.rebuild(to.name, old.deadline_ms());
        new.set_usage(old.usage());
        self.commit(Op::Delete, from, 0, &[]);
        write_entry(&new, to.slot, self.now.monotonic_ms, self.effects);
        self.keyspace.watches.notify(to.name);
        self.keyspace.store.update(to, |entry, _, garbage| {
            if let Some(replaced) = entry.replace(new) {
                garbage.add(replaced);
            }
        });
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
        if !is(args[1], "usage") {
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
