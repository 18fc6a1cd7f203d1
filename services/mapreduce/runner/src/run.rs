//! The entry points that start and resume jobs, with or without Rust functions.

use std::cell::RefCell;

use crate::functions::MapReduce;
use crate::plan::Plan;
use crate::{Job, JobError, Jobs, Spec, State, Status, local, prepare, replan, worker};

/// Runs a job of this program's own functions; `make` is called for each task.
///
/// The workers are more processes of this program, with the same arguments. They reach this call
/// too and never return from it, so each repeats whatever the program does before it. A program may
/// run several jobs in sequence on the same thread: in the workers of a later job, the earlier
/// calls return their status at once.
///
/// # Errors
/// If the job is invalid, fails or is cancelled.
pub fn run(spec: Spec, make: impl Fn() -> Box<dyn MapReduce> + Sync) -> Result<Status, JobError> {
    let program = std::env::current_exe().map_err(JobError::system("find this program"))?;
    let program = program.to_string_lossy().into_owned();
    let arguments = std::env::args_os().skip(1).map(std::ffi::OsString::into_string);
    let arguments = arguments.collect::<Result<Vec<_>, _>>().map_err(|argument| {
        JobError::usage(format!("the argument {argument:?} is not UTF-8, so workers cannot get it"))
    })?;
    let worker = [program].into_iter().chain(arguments).collect();
    Launch { jobs: Jobs::default(), worker }.run_functions(spec, make, &mut |_| ())
}

thread_local! {
    /// The jobs of functions that this thread has run.
    static EARLIER: RefCell<Vec<Job>> = const { RefCell::new(Vec::new()) };
}

/// Starts jobs whose workers are another program, or this one with other arguments.
#[derive(Clone, Debug)]
pub struct Launch {
    /// The folder that holds the jobs.
    pub jobs: Jobs,
    /// The worker program and its arguments. It must call [`Launch::serve`], or reach the same
    /// [`run_functions`](Launch::run_functions).
    pub worker: Vec<String>,
}

impl Launch {
    /// Whether a coordinator on this machine has started this process as its worker.
    #[must_use]
    pub fn is_worker() -> bool {
        std::env::var_os(worker::FOLDER).is_some()
    }

    /// Runs this process as a worker until its coordinator has no more tasks.
    pub fn serve() -> ! {
        worker::serve(None)
    }

    /// Runs a job to its end. Reports progress to `watch` several times per second.
    ///
    /// # Errors
    /// If the job is invalid, fails or is cancelled.
    pub fn run(&self, spec: Spec, watch: &mut dyn FnMut(&Status)) -> Result<Status, JobError> {
        let plan = prepare::plan(spec, self.worker.clone(), Vec::new(), || self.jobs.create());
        let (job, plan) = plan?;
        local::run(&job, job.lock_or_refuse()?, &plan, watch)
    }

    /// Like [`run`](fn@run), but reports progress to `watch`.
    ///
    /// # Errors
    /// If the job is invalid, fails or is cancelled.
    pub fn run_functions(
        &self,
        spec: Spec,
        make: impl Fn() -> Box<dyn MapReduce> + Sync,
        watch: &mut dyn FnMut(&Status),
    ) -> Result<Status, JobError> {
        let earlier: Vec<_> = EARLIER.with_borrow(|jobs| jobs.iter().map(Job::folder).collect());
        if let Some(plan) = worker::plan() {
            let Some(job) = plan?.earlier.into_iter().nth(earlier.len()) else {
                worker::serve(Some(&make))
            };
            let job = Job::at(job);
            EARLIER.with_borrow_mut(|jobs| jobs.push(job.clone()));
            return job.status();
        }
        let plan = prepare::plan(spec, self.worker.clone(), earlier, || self.jobs.create());
        let (job, plan) = plan?;
        EARLIER.with_borrow_mut(|jobs| jobs.push(job.clone()));
        local::run(&job, job.lock_or_refuse()?, &plan, watch)
    }

    /// Resumes a job that was interrupted or has failed. The result reflects the current input:
    /// finished tasks are kept unless their input has changed.
    ///
    /// # Errors
    /// If the job cannot be resumed, fails or is cancelled.
    pub fn resume(&self, job: &Job, watch: &mut dyn FnMut(&Status)) -> Result<Status, JobError> {
        if job.status()?.state == State::Done {
            return Err(JobError::usage(format!("job {} is done", job.id)));
        }
        let lock = job.lock_or_refuse()?;
        let mut plan = Plan::read(&job.folder)?;
        if plan.spec.code == crate::Code::Functions {
            let what = format!(
                "job {} uses Rust functions and cannot be resumed; run its program again",
                job.id
            );
            return Err(JobError::usage(what));
        }
        plan.worker.clone_from(&self.worker);
        replan::refresh(&mut plan)?;
        local::run(job, lock, &plan, watch)
    }
}
