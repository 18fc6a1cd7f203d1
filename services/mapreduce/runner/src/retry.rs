//! Reruns a single task of a job, for debugging.

use std::path::PathBuf;

use synod_mapreduce_core::{Attempt, Fact, Phase, Task, Tasks, Work};

use crate::local::Records;
use crate::plan::Plan;
use crate::work::{Progress, TaskContext};
use crate::{Job, JobError, Kind};

impl Job {
    /// Reruns the program of a task, such as `map-3`. Its output goes to standard output and its
    /// errors to standard error. The job does not change.
    /// Fails if there is no such task, or it fails.
    pub fn try_task(&self, name: &str) -> Result<(), JobError> {
        let plan = Plan::read(&self.folder)?;
        let task = parse(name).filter(|task| match task.phase {
            Phase::Map => (task.number as usize) < plan.splits.len(),
            Phase::Reduce => task.number < plan.reduces,
        });
        let none = || {
            JobError::usage(format!(
                "job {} has no task {name}; tasks have names such as map-0",
                self.id
            ))
        };
        let task = task.ok_or_else(none)?;
        let command = plan.program(task.phase).ok_or_else(|| {
            JobError::usage(format!(
                "{name} runs Rust functions; only a program can be tried alone"
            ))
        })?;
        let mut tasks = Tasks::new(plan.splits.len(), plan.reduces);
        Records::replay(&self.folder, |fact: Fact| tasks.apply(fact))?;
        if task.phase == Phase::Reduce && !tasks.is_done(Phase::Map) {
            let what = format!("the maps of job {} are not done, or their output is gone", self.id);
            return Err(JobError::usage(what));
        }
        let attempt = Attempt { task, epoch: 0, nth: 0 };
        let sources = tasks.sources();
        let work = Work { attempt, failures: 0, is_last: false, sources };
        let (progress, log) = (Progress::default(), PathBuf::from("/dev/stderr"));
        let context = TaskContext {
            plan: &plan,
            work: &work,
            factory: None,
            progress: &progress,
            log,
            segments: None,
            result: None,
        };
        context.show(command).map_err(|failure| JobError::new(Kind::Failed, failure.to_string()))
    }
}

fn parse(name: &str) -> Option<Task> {
    let (phase, number) = name.split_once('-')?;
    let phase = [Phase::Map, Phase::Reduce].into_iter().find(|known| known.to_string() == phase)?;
    // Also accept an attempt's name, which starts with its task.
    let number = number.split('.').next()?.parse().ok()?;
    Some(Task { phase, number })
}
