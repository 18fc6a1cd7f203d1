//! A job on one machine: this process coordinates, and child processes work.
//!
//! [`records`] holds the durable state. [`pool`] starts and watches the workers.
//! [`result`] publishes the output atomically.

mod pool;
mod records;
mod result;

use std::collections::BTreeMap;
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::time::{Duration, Instant};

use synod_engine::{Engine, Input, To};
use synod_io::driver::{Action, Driver};
use synod_io::{clock, random};
use synod_mapreduce_core::{Config, End, Event, Node, Request, Timer, View};

use crate::folder::{create_private, remove};
use crate::page::Page;
use crate::plan::Plan;
use crate::stalls::Stalls;
use crate::status::{Failed, Phase, State, Status, Worker};
use crate::worker::{COORDINATOR, wait_time};
use crate::{Code, Job, JobError, Kind, Spec};
use pool::{WorkerEvent, WorkerPool};
pub(crate) use records::Records;
pub(crate) use result::{RESULT_FOLDER, check_not_empty, publish, rename_new};

const STATUS_INTERVAL: Duration = Duration::from_millis(200);

/// Runs a newly planned job, or resumes it. Reports progress to `watch`.
pub(crate) fn run(
    job: &Job,
    _lock: std::fs::File,
    plan: &Plan,
    watch: &mut dyn FnMut(&Status),
) -> Result<Status, JobError> {
    if !plan.scratch.exists() {
        // The task outputs that the records refer to are gone.
        Records::remove(&job.folder)?;
    }
    // The folder is beside the output, and has the input's records until the job is done.
    create_private(&plan.scratch)?;
    let mut node = Node::new(config(plan));
    Records::replay(&job.folder, |fact| node.replay(fact))?;
    let records = Records::open(&job.folder, |_| true)?;
    let (sender, events) = channel();
    let pool = WorkerPool::new(plan, sender);
    let mut coordinator = Coordinator {
        job,
        plan,
        driver: Driver::start(node, random::u64()),
        records,
        pool,
        end: None,
        began: Instant::now(),
        last_status: None,
        page: Page::open(job),
        earlier: job.status().unwrap_or_default(),
    };
    let ended = coordinator.coordinate(&events, watch);
    let (status, result) = coordinator.finish(ended);
    job.write_status(&status);
    watch(&status);
    result.map(|()| status)
}

fn config(plan: &Plan) -> Config {
    let sizes = (0..plan.splits.len() as u32).map(|split| plan.split_bytes(split));
    let mut config = Config::new(COORDINATOR, COORDINATOR, sizes, plan.reduces);
    (config.max_failures, config.backups) = (plan.spec.max_attempts.max(1), plan.spec.backups);
    config
}

struct Coordinator<'a> {
    job: &'a Job,
    plan: &'a Plan,
    driver: Driver<Node>,
    records: Records,
    pool: WorkerPool<'a>,
    end: Option<End>,
    began: Instant,
    last_status: Option<Instant>,
    page: Option<Page>,
    earlier: Status,
}

impl Coordinator<'_> {
    /// Coordinates until the job is over. Returns `None` if it was stopped.
    fn coordinate(
        &mut self,
        events: &Receiver<WorkerEvent>,
        watch: &mut dyn FnMut(&Status),
    ) -> Result<Option<End>, JobError> {
        let mut stalls = Stalls::default();
        loop {
            self.perform_actions()?;
            if let Some(end) = self.end.take() {
                return Ok(Some(end));
            }
            self.pool.fill(self.driver.engine())?;
            match events.recv_timeout(wait_time(&self.driver, STATUS_INTERVAL)) {
                Ok(WorkerEvent::Message(from, message)) => {
                    self.pool.on_message(from);
                    self.driver.step(Input::Message { from, message });
                }
                Ok(WorkerEvent::Exited(node)) => {
                    let failure = self.pool.reap(node, self.driver.engine());
                    self.driver.request(Request::Gone(node, failure));
                }
                Err(RecvTimeoutError::Timeout | RecvTimeoutError::Disconnected) => {}
            }
            if self.driver.fire_timer() == Some(Timer::Look) {
                self.pool.kill_silent(self.driver.engine());
            }
            if self.last_status.is_none_or(|time| time.elapsed() >= STATUS_INTERVAL) {
                self.last_status = Some(Instant::now());
                if self.job.is_cancelled() {
                    self.driver.request(Request::Cancel);
                }
                // The status must not show a result that is not in the journal yet.
                self.perform_actions()?;
                if self.job.is_stopped() {
                    return Ok(self.end.take());
                }
                let mut status = self.status();
                stalls.mark(&mut status);
                self.job.write_status(&status);
                if let Some(page) = &self.page {
                    page.show(&status);
                }
                watch(&status);
            }
        }
    }

    fn perform_actions(&mut self) -> Result<(), JobError> {
        for action in self.driver.flush() {
            match action {
                Action::Persist(fact) => self.records.append(&fact)?,
                Action::Send(To::Node(node), message) => self.pool.send(node, &message),
                Action::Emit(Event::Ended(end)) => self.end = Some(end),
                Action::Emit(Event::Left)
                | Action::Send(To::Others, _)
                | Action::StartTask(..)
                | Action::AbortTask(_) => unreachable!("a coordinator has no such effect"),
            }
        }
        Ok(())
    }

    /// Stops all workers, and publishes the result if there is one. Intermediate files are kept
    /// only if the job failed or was stopped.
    fn finish(&mut self, ended: Result<Option<End>, JobError>) -> (Status, Result<(), JobError>) {
        self.pool.kill_all();
        let mut status = self.status();
        (status.left_ms, status.page) = (None, None);
        status.workers.clear();
        let tasks = self.driver.engine().tasks().expect("this node is the coordinator");
        let result = match ended {
            Ok(Some(End::Done)) => publish(self.plan, tasks).map(|bytes| {
                (status.state, status.output_bytes) = (State::Done, bytes);
            }),
            Ok(Some(End::Cancelled)) => {
                let what = format!("job {} was cancelled; nothing was written", self.job.id);
                Err(JobError::new(Kind::Cancelled, what))
            }
            Ok(Some(End::Failed(attempt, failure))) => {
                Err(result::failed(self.plan, attempt, &failure))
            }
            Ok(None) => {
                status.state = State::Interrupted;
                let what =
                    format!("job {0} was stopped; `synod job resume {0}` continues it", status.id);
                return (status, Err(JobError::new(Kind::Cancelled, what)));
            }
            Err(error) => Err(error),
        };
        if let Err(error) = &result {
            let is_cancelled = error.kind == Kind::Cancelled;
            status.state = if is_cancelled { State::Cancelled } else { State::Failed };
        }
        let keeps = status.state == State::Failed;
        let removed = if keeps { Ok(()) } else { remove(&self.plan.scratch) };
        (status, result.and(removed))
    }

    fn status(&self) -> Status {
        let View::Job { maps, reduces, workers } = self.driver.engine().view() else {
            return Status::default();
        };
        let tasks = workers.iter().filter_map(|(_, running)| Some(running.as_ref()?.attempt.task));
        let tasks: Vec<_> = tasks.collect();
        let workers = workers.iter().map(|(node, running)| Worker {
            number: node.0,
            pid: self.pool.pid(*node),
            attempt: running.map(|running| running.attempt.to_string()),
            percent: running.map_or(0, |running| running.done / 10_000),
            elapsed_ms: running
                .map_or(0, |running| self.driver.now().since(running.since).as_millis() as u64),
            is_slow: running.is_some_and(|running| {
                tasks.iter().filter(|task| **task == running.attempt.task).count() > 1
            }),
        });
        let known = self.driver.engine().tasks();
        let failures = known.into_iter().flat_map(synod_mapreduce_core::Tasks::all_failures);
        let failures = failures.map(|(attempt, failure)| Failed {
            attempt: attempt.to_string(),
            why: failure.to_string(),
        });
        let elapsed = self.began.elapsed();
        let mut status = Status {
            id: self.job.id.clone(),
            what: describe(&self.plan.spec),
            state: State::Running,
            maps: Phase::of(maps),
            reduces: Phase::of(reduces),
            workers: workers.collect(),
            worker_names: Vec::new(),
            stalled_ms: BTreeMap::new(),
            local_maps: None,
            failures: failures.collect(),
            counters: known
                .map_or_else(BTreeMap::new, |tasks| crate::hadoop::counters::net(tasks.counters())),
            began_s: if self.earlier.began_s > 0 { self.earlier.began_s } else { clock::now_s() },
            elapsed_ms: self.earlier.elapsed_ms + elapsed.as_millis() as u64,
            left_ms: None,
            page: self.page.as_ref().map(Page::url),
            link: self.page.as_ref().map(Page::offer_link),
            output: self.plan.spec.output.clone(),
            output_bytes: 0,
        };
        status.left_ms = left(&status, elapsed);
        status
    }
}

/// Estimates the remaining time in milliseconds from the rate so far. Until the maps are done, the
/// reduces' input is assumed to be half of the maps' input.
pub(crate) fn left(status: &Status, elapsed: Duration) -> Option<u64> {
    let Status { maps, reduces, .. } = status;
    let is_mapped = maps.done == maps.tasks;
    let reduce_bytes = match (reduces.tasks, is_mapped) {
        (0, _) => 0,
        (_, true) => reduces.bytes,
        (_, false) => maps.bytes / 2,
    };
    let total = maps.bytes + reduce_bytes;
    let done = maps.bytes_done + if is_mapped { reduces.bytes_done } else { 0 };
    let elapsed_ms = elapsed.as_millis();
    if done == 0 || elapsed_ms < 500 {
        return None;
    }
    let left = elapsed_ms * u128::from(total.saturating_sub(done)) / u128::from(done);
    u64::try_from(left).ok()
}

pub(crate) fn describe(spec: &Spec) -> String {
    match &spec.code {
        Code::Programs { map, reduce: Some(reduce), .. } => format!("{map} | sort | {reduce}"),
        Code::Programs { map, reduce: None, .. } => map.clone(),
        Code::Functions => "functions".to_owned(),
        Code::Count(_) if spec.table.as_ref().is_some_and(|table| table.summed.is_some()) => {
            "sum".to_owned()
        }
        Code::Count(_) => "count".to_owned(),
        Code::Top(_, most) => format!("top {most}"),
        Code::Sort(_) => "sort".to_owned(),
        Code::Grep { pattern, .. } => format!("grep {pattern}"),
    }
}
