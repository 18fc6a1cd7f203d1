//! Undo. A leader runs commands before the log has accepted them, and must be able to take them back.

use std::collections::VecDeque;

use crate::copy::write_entry;
use crate::effect::{Effect, Op, removed_count};
use crate::entry::Entry;
use crate::keyspace::Keyspace;
use crate::store::Key;
use crate::table::{Hasher, Table};
use crate::value::Value;

/// The inverse of one change. Whole values are kept as they are, so deleting one copies nothing.
pub(crate) enum Undo {
    /// Effects for the time 0, whose lifetimes are therefore deadlines.
    Effects(Vec<u8>),
    Entry(u16, Entry),
    Slot(u16, Table),
}

#[derive(Default)]
pub(crate) struct Journal {
    pub(crate) steps: VecDeque<Undo>,
    /// The number of steps that were forgotten.
    start: u64,
}

impl Keyspace {
    /// Makes the keyspace remember how to undo each change from now on, until it is forgotten.
    pub fn start_journal(&mut self) {
        self.journal.get_or_insert_default();
    }

    /// Forgets all changes, and records no further ones.
    pub fn end_journal(&mut self) {
        self.forget_before(u64::MAX);
        self.journal = None;
    }

    /// The number of changes that the journal has recorded.
    #[must_use]
    pub fn mark(&self) -> u64 {
        self.journal.as_ref().map_or(0, |journal| journal.start + journal.steps.len() as u64)
    }

    /// Makes the changes before `mark` final.
    pub fn forget_before(&mut self, mark: u64) {
        while let Some(journal) = self.journal.as_mut().filter(|journal| journal.start < mark)
            && let Some(step) = journal.steps.pop_front()
        {
            journal.start += 1;
            match step {
                Undo::Effects(_) => {}
                Undo::Entry(_, entry) => _ = self.store.garbage.add(entry),
                Undo::Slot(_, table) => self.store.garbage.add_table(table),
            }
        }
    }

    /// Appends the effects that take back the changes since `mark`. Apply them at the time 0.
    pub fn write_undo(&self, mark: u64, out: &mut Vec<u8>) {
        let Some(Journal { steps, start }) = &self.journal else { return };
        for step in steps.iter().skip(mark.saturating_sub(*start) as usize).rev() {
            match step {
                Undo::Effects(effects) => out.extend(effects),
                Undo::Entry(slot, entry) => write_entry(entry, (*slot, entry.key()), None, out),
                Undo::Slot(slot, table) => table
                    .iter()
                    .for_each(|entry| write_entry(entry, (*slot, entry.key()), None, out)),
            }
        }
    }

    /// Takes back the changes since `mark`, and appends the effects with which it does so.
    pub fn undo(&mut self, mark: u64, effects: &mut Vec<u8>) {
        let start = effects.len();
        self.write_undo(mark, effects);
        let Some(mut journal) = self.journal.take() else { return };
        journal.steps.truncate(mark.saturating_sub(journal.start) as usize);
        self.replay(&effects[start..], 0);
        self.journal = Some(journal);
    }
}

/// The effects that restore `old` after an effect that changes it in place. The effect comes from a
/// command, so it fits the value's type.
pub(crate) fn inverse(
    (op, key, number): (Op, Key<'_>, u64),
    items: &[&[u8]],
    old: Option<&Entry>,
    hasher: &Hasher,
) -> Vec<u8> {
    let mut out = Vec::new();
    let mut write = |op, number: u64, items: &[&[u8]]| {
        let effect = Effect { op, slot: key.slot, key: key.name, number };
        effect.write(items.len(), items.iter().copied(), &mut out);
    };
    let Some(old) = old else {
        write(Op::Delete, 0, &[]);
        return out;
    };

    let (value, position) = (old.value(), number as usize);
    match (op, value) {
        (Op::Patch, Value::Text(text)) => {
            let end = text.len().min(position + items[0].len());
            write(Op::Patch, position.min(end) as u64, &[&text[position.min(end)..end]]);
            write(Op::Truncate, text.len() as u64, &[]);
        }
        (Op::SetFields | Op::DeleteFields, _) => {
            let (mut added, mut replaced) = (Vec::new(), Vec::new());
            for name in items.iter().step_by(if op == Op::SetFields { 2 } else { 1 }) {
                match value.field(hasher, name) {
                    Some(old) => replaced.extend([*name, old]),
                    None => added.push(*name),
                }
            }
            write(Op::SetFields, value.shape().map_or(0, |shape| shape as u64), &replaced);
            write(Op::DeleteFields, 0, &added);
        }
        (Op::PushFront, _) => write(Op::PopFront, items.len() as u64, &[]),
        (Op::PushBack, _) => write(Op::PopBack, items.len() as u64, &[]),
        (Op::PopFront, Value::List(list)) => {
            write(Op::PushFront, 0, &Vec::from_iter(list.range(0..position).rev()));
        }
        (Op::PopBack, Value::List(list)) => {
            write(Op::PushBack, 0, &Vec::from_iter(list.range(list.len() - position..list.len())));
        }
        (Op::Splice, Value::List(list)) => {
            let inserted = (items.len() as u64 - 1).to_le_bytes();
            let removed = list.range(position..position + removed_count(items));
            write(Op::Splice, number, &Vec::from_iter([&inserted[..]].into_iter().chain(removed)));
        }
        (Op::Expire, _) => {}
        _ => unreachable!("no command has this effect on a {}", value.type_name()),
    }

    // A collection that became empty has lost its deadline.
    if op == Op::Expire || old.deadline_ms().is_some() {
        write(Op::Expire, old.deadline_ms().map_or(0, |ms| ms.saturating_add(1)), &[]);
    }
    out
}
