//! Changes that concern two databases, and the undo of all databases together.
//!
//! Each database has its own journal. A crossing moves values between two of them, so it is undone
//! exactly when all journals are back at the marks that they had at its time.

use std::collections::VecDeque;

use crate::record::Record;
use crate::state::{DATABASES, State};

/// `MOVE` or `SWAPDB`, in constant time.
#[derive(Clone, Copy)]
pub(crate) struct Crossing<'a> {
    /// The source and the target, which differ.
    pub(crate) databases: [u8; 2],
    /// The key that moves. `None` exchanges all keys.
    pub(crate) key: Option<&'a [u8]>,
}

/// The position of each database's journal, and of the crossings.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Marks {
    databases: [u64; DATABASES as usize],
    crossings: u64,
}

#[derive(Debug)]
struct Step {
    marks: Marks,
    databases: [u8; 2],
    key: Option<Vec<u8>>,
}

impl Step {
    fn inverse(&self) -> Crossing<'_> {
        Crossing { databases: [self.databases[1], self.databases[0]], key: self.key.as_deref() }
    }
}

/// The leader's crossings that are not committed.
#[derive(Debug, Default)]
pub(crate) struct Crossings {
    steps: VecDeque<Step>,
    /// The number of steps that were forgotten.
    start: u64,
}

impl Crossings {
    pub(crate) fn is_empty(&self) -> bool {
        self.steps.is_empty()
    }
}

impl State {
    pub(crate) fn apply_crossing(&mut self, crossing: Crossing<'_>) {
        let [source, target] = self.database_pair(crossing.databases);
        match crossing.key {
            Some(key) => source.move_key(key, target),
            None => source.swap_keys(target),
        }
    }

    /// Makes a crossing on the leader. The target of a move must not exist.
    pub(crate) fn cross(&mut self, crossing: Crossing<'_>) {
        let key = crossing.key.map(Vec::from);
        let step = Step { marks: self.marks(), databases: crossing.databases, key };
        self.crossings.steps.push_back(step);
        self.apply_crossing(crossing);
    }

    pub(crate) fn marks(&self) -> Marks {
        let crossings = self.crossings.start + self.crossings.steps.len() as u64;
        let mut marks = Marks { crossings, ..Marks::default() };
        for (database, keyspace) in self.databases() {
            marks.databases[usize::from(database)] = keyspace.mark();
        }
        marks
    }

    /// Makes the changes before `marks` final.
    pub(crate) fn forget_before(&mut self, marks: &Marks) {
        let Crossings { steps, start } = &mut self.crossings;
        while steps.pop_front_if(|step| step.marks.crossings < marks.crossings).is_some() {
            *start += 1;
        }
        for (database, keyspace) in self.databases_mut() {
            keyspace.forget_before(marks.databases[usize::from(database)]);
        }
    }

    /// Takes back the changes since `marks`, and copies no value for that.
    pub(crate) fn take_back(&mut self, marks: &Marks) {
        loop {
            let step =
                self.crossings.steps.pop_back_if(|step| step.marks.crossings >= marks.crossings);
            let first = step.as_ref().map_or(marks, |step| &step.marks);
            for (database, keyspace) in self.databases_mut() {
                keyspace.take_back(first.databases[usize::from(database)]);
            }
            let Some(step) = step else { return };
            self.apply_crossing(step.inverse());
        }
    }

    /// Appends records that take back the changes since `marks` in a copy.
    pub(crate) fn write_undo(&self, marks: &Marks, records: &mut Vec<u8>) {
        let steps = self.crossings.steps.iter().rev();
        let mut end = self.marks();
        for step in steps.take_while(|step| step.marks.crossings >= marks.crossings) {
            self.write_undo_between(&step.marks, &end, records);
            Record::Crossing(step.inverse()).write(records);
            end = step.marks;
        }
        self.write_undo_between(marks, &end, records);
    }

    fn write_undo_between(&self, first: &Marks, end: &Marks, records: &mut Vec<u8>) {
        for (database, keyspace) in self.databases() {
            let (index, mut effects) = (usize::from(database), Vec::new());
            keyspace.write_undo_between(first.databases[index]..end.databases[index], &mut effects);
            Record::Effects { database, clock_ms: 0, effects: &effects }.write(records);
        }
    }
}
