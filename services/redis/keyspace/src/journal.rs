//! Undo. A leader runs commands before the log has accepted them, and must be able to take them back.

use std::collections::VecDeque;
use std::ops::Range;

use crate::copy::write_entry;
use crate::effect::{Effect, Op, positions, removed_count};
use crate::entry::Entry;
use crate::keyspace::Keyspace;
use crate::slot::{SLOTS, key_slot};
use crate::store::{Key, Slot};
use crate::table::Hasher;
use crate::value::Value;

/// The inverse of one change. Whole values are kept as they are, so neither deleting nor
/// restoring one copies it.
pub(crate) enum Undo {
    /// Effects for the time 0, whose lifetimes are therefore deadlines.
    Effects(Vec<u8>),
    Entry(u16, Entry),
    Slot(u16, Box<Slot>),
}

#[derive(Default)]
pub(crate) struct Journal {
    pub(crate) steps: VecDeque<Undo>,
    /// The number of steps that were forgotten.
    start: u64,
    /// The mark after the last change of each slot. Empty unless the slots are tracked.
    changed: Vec<u64>,
}

impl Journal {
    /// Records that the next step changes `slot`.
    #[inline]
    pub(crate) fn note_change(&mut self, slot: u16) {
        if let Some(mark) = self.changed.get_mut(usize::from(slot)) {
            *mark = self.start + self.steps.len() as u64 + 1;
        }
    }
}

impl Keyspace {
    /// Makes the keyspace remember how to undo each change from now on, until it is forgotten.
    pub fn start_journal(&mut self) {
        self.journal.get_or_insert_default();
    }

    /// Starts a journal that also tracks the changed slots, for [`Self::may_undo`].
    pub fn start_tracked_journal(&mut self) {
        self.journal.get_or_insert_default().changed.resize(SLOTS, 0);
    }

    /// Whether the journal may still take back a change of `key`. `None` stands for any key.
    pub fn may_undo(&self, key: Option<&[u8]>) -> bool {
        self.journal.as_ref().filter(|journal| !journal.steps.is_empty()).is_some_and(|journal| {
            let mark = key.and_then(|key| journal.changed.get(usize::from(key_slot(key))));
            mark.is_none_or(|mark| *mark > journal.start)
        })
    }

    /// Forgets all changes, and records no further ones.
    pub fn end_journal(&mut self) {
        self.forget_before(u64::MAX);
        self.journal = None;
    }

    /// The number of changes that the journal has recorded.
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
                Undo::Slot(_, slot) => self.store.garbage.add_table(slot.table),
            }
        }
    }

    /// Appends the effects that take back the changes since `mark`. Apply them at the time 0.
    pub fn write_undo(&self, mark: u64, out: &mut Vec<u8>) {
        self.write_undo_between(mark..self.mark(), out);
    }

    /// Like [`Self::write_undo`], for a copy that has taken back the changes after `marks` already.
    pub fn write_undo_between(&self, marks: Range<u64>, out: &mut Vec<u8>) {
        let Some(Journal { steps, start, .. }) = &self.journal else { return };
        let [first, end] =
            [marks.start, marks.end].map(|mark| mark.saturating_sub(*start) as usize);
        for step in steps.iter().take(end).skip(first).rev() {
            match step {
                Undo::Effects(effects) => out.extend(effects),
                Undo::Entry(slot, entry) => write_entry(entry, (*slot, entry.key()), None, out),
                Undo::Slot(slot, keys) => {
                    for entry in keys.table.iter() {
                        write_entry(entry, (*slot, entry.key()), None, out);
                    }
                }
            }
        }
    }

    /// Takes back the changes since `mark`, and appends effects that do the same to a copy.
    pub fn undo(&mut self, mark: u64, effects: &mut Vec<u8>) {
        self.write_undo(mark, effects);
        self.take_back(mark);
    }

    /// Takes back the changes since `mark`. Deleted values return in constant time.
    pub fn take_back(&mut self, mark: u64) {
        let Some(mut journal) = self.journal.take() else { return };
        let kept = journal.steps.len().min(mark.saturating_sub(journal.start) as usize);
        let mut has_restored_slot = false;
        for step in journal.steps.drain(kept..).rev() {
            match step {
                Undo::Effects(effects) => self.replay(&effects, 0),
                Undo::Entry(slot, entry) => {
                    let name = entry.key().to_vec();
                    if let Some(later) = self.exchange(self.store.key_in(slot, &name), Some(entry))
                    {
                        self.store.garbage.add(later);
                    }
                }
                // A digest has counted these keys, either at their removal or when it began.
                Undo::Slot(slot, keys) => {
                    self.store.put_slot(slot, keys);
                    has_restored_slot = true;
                }
            }
        }
        if has_restored_slot {
            self.notify_all();
        }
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
                    Some(old) => replaced.push((*name, old)),
                    None => added.push(*name),
                }
            }
            let replaced = Vec::from_iter(replaced.iter().flat_map(|(name, old)| [*name, &**old]));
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
        (Op::RemoveAt, Value::List(list)) => {
            // `LREM` removes equal items.
            let first = positions(items[0]).next().and_then(|at| list.range(at..list.len()).next());
            write(Op::InsertAt, 0, &[items[0], first.unwrap_or_default()]);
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
