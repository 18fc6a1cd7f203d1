//! Runs a job on a Spark cluster.
//!
//! ```text
//!   Spark::run ─▶ spark-submit ─▶ driver.py ─▶ executors ─▶ serve_attempt
//!        ▲                            │
//!        └────────── events ──────────┘
//! ```
//!
//! The job is planned, numbered and published as a local job is. The executors run this program's
//! own attempts from a [`Bundle`](crate::portable::Bundle), so the result has the same bytes. Spark
//! schedules and retries the attempts, and moves the maps' output to the reduces.

mod attempt;
mod draft;
mod submission;

use std::path::PathBuf;
use std::time::{Duration, Instant};
use std::{fs, thread};

use synod_mapreduce_core::{Attempt, Fact, Output, Phase, Tasks};

use self::draft::Draft;
use self::submission::{Event, KeptAttempt, Submission};
use crate::folder::{create_private, remove};
use crate::plan::Plan;
use crate::status::{self, State, Status};
use crate::{Code, Job, JobError, Jobs, Kind, Spec, local, prepare};

pub use attempt::serve_attempt;

/// Interval between reads of the driver's events.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Time without a finished task after which Spark's log is searched for the reason, and the interval
/// between such searches.
const WAITING_INTERVAL: Duration = Duration::from_secs(20);

#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Spark {
    /// The URL of the master, such as `spark://host:7077`.
    pub master: String,
    /// The program `spark-submit`.
    pub submit: PathBuf,
    /// The program that executors run. Its command `job spark-attempt` must call [`serve_attempt`].
    pub program: PathBuf,
    /// Environment variables of the attempts. They may be secret.
    pub variables: Vec<(String, String)>,
    /// Files that each attempt gets a copy of, with the variable that names the copy. They may be
    /// secret.
    pub files: Vec<(String, PathBuf)>,
}

/// Follows a job on Spark.
pub trait Watcher {
    /// Receives the progress, several times per second.
    fn show(&mut self, status: &Status);
    /// Called once if Spark has no executor for the job. The job keeps waiting.
    fn lacks_executors(&mut self);
    /// Whether the job is to be cancelled.
    fn wants_stop(&mut self) -> bool;
}

impl Spark {
    /// A cluster whose attempts need no credentials.
    pub fn new(master: String, submit: PathBuf, program: PathBuf) -> Self {
        Self { master, submit, program, variables: Vec::new(), files: Vec::new() }
    }

    /// Runs a job to its end. It gets a number and a folder in `jobs`.
    ///
    /// # Errors
    /// If the job is invalid, fails or is cancelled.
    pub fn run(
        &self,
        jobs: &Jobs,
        spec: Spec,
        watcher: &mut dyn Watcher,
    ) -> Result<Status, JobError> {
        if spec.code == Code::Functions {
            return Err(JobError::usage("a job of Rust functions runs only on this machine"));
        }
        let (job, plan) = prepare::plan(spec, Vec::new(), Vec::new(), || jobs.create())?;
        let _lock = job.lock_or_refuse()?;
        let mut run = Run {
            job: &job,
            plan: &plan,
            tasks: Tasks::new(plan.splits.len(), plan.reduces),
            began: Instant::now(),
            status: Status {
                id: job.id.clone(),
                what: format!("{} on {}", local::describe(&plan.spec), self.master),
                began_s: synod_io::clock::now_s(),
                output: plan.spec.output.clone(),
                ..Status::default()
            },
        };
        let result = run.complete(self, watcher);
        run.status.page = None;
        run.status.state = match &result {
            Ok(()) => State::Done,
            Err(error) if error.kind == Kind::Cancelled => State::Cancelled,
            Err(_) => State::Failed,
        };
        run.report(watcher);
        result.and(remove(&plan.scratch)).map(|()| run.status)
    }
}

/// The submitter's view of a job.
struct Run<'a> {
    job: &'a Job,
    plan: &'a Plan,
    /// The latest result of each task, so that a task that ran twice counts once.
    tasks: Tasks,
    began: Instant,
    status: Status,
}

impl Run<'_> {
    fn complete(&mut self, spark: &Spark, watcher: &mut dyn Watcher) -> Result<(), JobError> {
        create_private(&self.plan.scratch)?;
        let draft = Draft::create(self.plan)?;
        let mut submission =
            Submission::start(spark, self.plan, draft.as_ref().map(Draft::uploads))?;
        let parts = self.follow(&mut submission, watcher);
        drop(submission);
        for KeptAttempt { attempt, output } in parts? {
            self.record(attempt, output)?;
        }
        if !self.tasks.is_done(Phase::Map) || !self.tasks.is_done(Phase::Reduce) {
            return Err(JobError::new(
                Kind::Failed,
                "Spark has not reported all tasks; nothing was written",
            ));
        }
        self.status.output_bytes = match draft {
            Some(draft) => draft.publish(self.plan, &self.tasks)?,
            None => local::publish(self.plan, &self.tasks)?,
        };
        Ok(())
    }

    /// Waits for the parts of the result.
    fn follow(
        &mut self,
        submission: &mut Submission,
        watcher: &mut dyn Watcher,
    ) -> Result<Vec<KeptAttempt>, JobError> {
        let mut next_search = Some(Instant::now() + WAITING_INTERVAL);
        loop {
            for event in submission.events()? {
                match event {
                    Event::Started { page } => self.status.page = page,
                    Event::Done { attempt, output, log } => {
                        next_search = None;
                        self.keep_log(attempt, &log);
                        self.record(attempt, output)?;
                    }
                    Event::Failed { attempt, failure, log } => {
                        self.keep_log(attempt, &log);
                        let why = failure.to_string();
                        let what =
                            format!("{} failed on Spark: {why}\nNothing was written", attempt.task);
                        self.status
                            .failures
                            .push(status::Failed { attempt: attempt.to_string(), why });
                        return Err(JobError::new(Kind::Failed, what));
                    }
                    Event::Error(what) => return Err(submission.failure(&what)),
                    Event::Result(parts) => return Ok(parts),
                }
            }
            if watcher.wants_stop() || self.job.is_cancelled() || self.job.is_stopped() {
                let what = format!("job {} was cancelled; nothing was written", self.job.id);
                return Err(JobError::new(Kind::Cancelled, what));
            }
            if next_search.is_some_and(|time| time <= Instant::now()) {
                next_search = Some(Instant::now() + WAITING_INTERVAL);
                if submission.lacks_executors() {
                    next_search = None;
                    watcher.lacks_executors();
                }
            }
            self.report(watcher);
            thread::sleep(POLL_INTERVAL);
        }
    }

    fn record(&mut self, attempt: Attempt, output: Output) -> Result<(), JobError> {
        let applied = self.tasks.apply(Fact::Done { attempt, holder: None, output });
        applied.map_err(|error| {
            JobError::new(Kind::System, format!("Spark's report is wrong: {error}"))
        })
    }

    /// Stores a log for `job logs`. Errors are ignored, because the result does not depend on it.
    fn keep_log(&self, attempt: Attempt, log: &str) {
        if !log.is_empty() {
            fs::write(self.plan.log_of(attempt), log).ok();
        }
    }

    fn report(&mut self, watcher: &mut dyn Watcher) {
        let Self { plan, tasks, status, .. } = self;
        let tally = |phase, bytes_of: &dyn Fn(u32) -> u64| {
            let done = tasks.results(phase).map(|(source, _)| source.attempt.task.number);
            status::Phase {
                tasks: tasks.len(phase) as u64,
                done: tasks.done(phase) as u64,
                bytes: (0..tasks.len(phase) as u32).map(bytes_of).sum(),
                bytes_done: done.map(bytes_of).sum(),
            }
        };
        status.maps = tally(Phase::Map, &|number| plan.split_bytes(number));
        status.reduces = tally(Phase::Reduce, &|number| tasks.partition_bytes(number));
        status.counters = crate::hadoop::counters::net(tasks.counters());
        status.elapsed_ms = self.began.elapsed().as_millis() as u64;
        self.job.write_status(status);
        watcher.show(status);
    }
}
