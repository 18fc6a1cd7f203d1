//! The check of a finished job's output and counters.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;

use synod_engine::Violation;
use synod_mapreduce_core::{Node, Phase, Tasks};
use synod_sim::{ClientId, Outside, Verdict, Workload};

use crate::machine::{COUNTER, Job, Machine, RECORDS_PER_MAP};

type Context<'a> = Outside<'a, Node, Machine>;

/// A workload without clients, which checks the job's result at the end of the run.
pub(crate) struct Checker {
    pub(crate) job: Rc<RefCell<Job>>,
    /// The coordinator's final state. Set before the run is judged.
    pub(crate) tasks: Option<Tasks>,
}

impl Checker {
    pub(crate) fn check(&self, tasks: &Tasks) -> Result<(), Violation> {
        let job = self.job.borrow();
        let results = tasks.results(Phase::Reduce);
        let outputs = results.flat_map(|(source, _)| &job.reduce_outputs[&source.attempt]);
        let mut output: Vec<_> = outputs.copied().collect();
        output.sort_unstable();
        let maps = 0..tasks.len(Phase::Map) as u32;
        let input: Vec<_> =
            maps.flat_map(|map| (0..RECORDS_PER_MAP).map(move |index| (map, index))).collect();
        if output != input {
            let count = |record| output.iter().filter(|other| *other == record).count();
            let wrong = input.iter().filter(|record| count(*record) != 1);
            let maps = BTreeSet::from_iter(wrong.map(|(map, _)| format!("map-{map}")));
            let detail = format!(
                "the output has {} records instead of {}, with those of {} missing or repeated",
                output.len(),
                input.len(),
                Vec::from_iter(maps).join(", ")
            );
            return Err(Violation { invariant: "Each record is in the output once", detail });
        }
        // Each record is counted by one map and one reduce.
        let (count, expected) = (tasks.counters().get(COUNTER).copied(), 2 * input.len() as u64);
        if count != Some(expected) {
            let detail = format!("the counter is {count:?} instead of {expected}");
            return Err(Violation { invariant: "Counters count each task once", detail });
        }
        Ok(())
    }
}

impl Workload<Node, Machine> for Checker {
    fn begin(&mut self, _: &mut Context<'_>) {}
    fn woken(&mut self, _: &mut Context<'_>, _: ClientId) {}
    fn answered(&mut self, _: &mut Context<'_>, _: ClientId, _: u64, (): ()) {}

    fn finish(&mut self) -> Verdict {
        self.check(self.tasks.as_ref().expect("a run without a result has failed already")).into()
    }
}
