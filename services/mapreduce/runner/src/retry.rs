//! One task of a job alone, for whoever looks for what is wrong with it.

use std::path::PathBuf;

use synod_jobs::{Attempt, Fact, Phase, Task, Tasks, Work};

use crate::local::Records;
use crate::plan::Plan;
use crate::work::{Desk, Progress};
use crate::{Job, JobError, Kind};

impl Job {
    /// Has the program of a task, `map-3` for one, do it again: what it puts out goes to standard output, what it
    /// complains of to standard error. Nothing of the job changes.
    ///
    /// # Errors
    /// If there is no such task, or it fails.
    pub fn try_task(&self, name: &str) -> Result<(), JobError> {
        let plan = Plan::read(&self.folder)?;
        let task = parse(name).filter(|task| match task.phase {
            Phase::Map => (task.number as usize) < plan.splits.len(),
            Phase::Reduce => task.number < plan.reduces,
        });
        let none = || JobError::usage(format!("job {} has no task {name}; one is map-0", self.id));
        let task = task.ok_or_else(none)?;
        let command = plan.program(task.phase).ok_or_else(|| {
            JobError::usage(format!("{name} is done by no program, but by functions"))
        })?;
        let mut tasks = Tasks::new(plan.splits.len(), plan.reduces);
        Records::read(&self.folder, |fact: Fact| tasks.apply(fact))?;
        if task.phase == Phase::Reduce && !tasks.is_done(Phase::Map) {
            let what = format!("the maps of job {} are not done, or their output is gone", self.id);
            return Err(JobError::usage(what));
        }
        let attempt = Attempt { task, epoch: 0, nth: 0 };
        let sources = tasks.sources();
        let work = Work { attempt, failures: 0, is_last: false, sources };
        let (progress, log) = (Progress::default(), PathBuf::from("/dev/stderr"));
        let desk = Desk { plan: &plan, work: &work, maker: None, progress: &progress, log };
        desk.show(command).map_err(|failure| JobError::new(Kind::Failed, failure.to_string()))
    }
}

fn parse(name: &str) -> Option<Task> {
    let (phase, number) = name.split_once('-')?;
    let phase = [Phase::Map, Phase::Reduce].into_iter().find(|it| it.to_string() == phase)?;
    // An attempt is named by its task first.
    let number = number.split('.').next()?.parse().ok()?;
    Some(Task { phase, number })
}
