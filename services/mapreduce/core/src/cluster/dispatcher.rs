//! The leader's table of workers, and the sharing of their slots among the running jobs.

use alloc::collections::BTreeSet;
use alloc::string::ToString;
use alloc::vec::Vec;
use core::time::Duration;

use synod_engine::{Instant, NodeId, SmallMap, SmallSet};

use super::job::{Change, Job};
use super::placement::Placement;
use super::{
    Activity, Answer, Assignment, AttemptView, JobId, JobView, Jobs, LINK_TIMEOUT_MS, Orders,
    Query, Report, SILENCE_MS, Stage, Step, StepId, WorkId, WorkerId, WorkerInfo, WorkerView,
};
use crate::{Failure, Output, Phase};

const SILENCE: Duration = Duration::from_millis(SILENCE_MS);
/// Time that workers get to find a new leader, before it assigns the tasks of running jobs.
const TAKEOVER_WAIT: Duration = Duration::from_millis(LINK_TIMEOUT_MS + 1_000);
/// Number of tries to publish a result or to remove a folder.
const MAX_FINISH_TRIES: u32 = 20;
/// Time for which a failed job can be resumed, and a result that was not fetched is kept.
const RETENTION_MS: u64 = 7 * 24 * 3_600_000;

/// A live worker.
struct Member {
    info: WorkerInfo,
    is_isolating: bool,
    is_full: bool,
    last_report: Instant,
    /// The work in the worker's last report.
    reported: BTreeSet<WorkId>,
    /// The work that the worker should have.
    assigned: BTreeSet<WorkId>,
    needs_orders: bool,
}

impl Member {
    /// Number of slots in use.
    fn running(&self) -> u32 {
        self.assigned.iter().filter(|(_, step)| matches!(step, StepId::Attempt(_))).count() as u32
    }
}

/// A last step of a job: publishing its result, or removing its folder.
#[derive(Default)]
struct Finish {
    /// The job's run, and whether the step publishes.
    kind: (u32, bool),
    running: Option<(WorkerId, u64)>,
    failures: u32,
    /// Whether the outcome was proposed.
    is_over: bool,
}

pub(super) struct Dispatcher {
    workers: SmallMap<WorkerId, Member>,
    jobs: SmallMap<JobId, Placement>,
    finishes: SmallMap<JobId, Finish>,
    pub(super) draining: SmallSet<NodeId>,
    changes: Vec<(JobId, u32, Change)>,
    /// The number of the last [`StepId::Finish`]. It starts at random.
    last_finish: u64,
    /// The start on the monotonic clock, and in milliseconds since 1970.
    started: (Instant, u64),
    /// The time from which tasks are assigned.
    ready_at: Instant,
    last_tick: Instant,
    /// Whether a tick has passed since the last search for slow tasks.
    has_ticked: bool,
}

impl Dispatcher {
    pub(super) fn new(state: &Jobs, random: u64, now: Instant, now_ms: u64) -> Self {
        let has_begun = state.tasks().any(|(_, tasks)| tasks.epoch() > 0 && tasks.end().is_none());
        let mut dispatcher = Self {
            workers: SmallMap::new(),
            jobs: SmallMap::new(),
            finishes: SmallMap::new(),
            draining: SmallSet::new(),
            changes: Vec::new(),
            last_finish: random,
            started: (now, now_ms),
            ready_at: if has_begun { now + TAKEOVER_WAIT } else { now },
            last_tick: now,
            has_ticked: false,
        };
        dispatcher.follow(state);
        dispatcher
    }

    pub(super) fn wall_clock_ms(&self, now: Instant) -> u64 {
        self.started.1 + now.since(self.started.0).as_millis() as u64
    }

    /// Starts and stops jobs and their last steps as the committed state demands.
    pub(super) fn follow(&mut self, state: &Jobs) {
        let jobs = &state.contents.jobs;
        let is_scheduled = |job: &Job| job.running().is_some() && !job.is_committing();
        let finish_of = |job: &Job| {
            let needs_cleaning = job.live.is_none() && !job.is_clean;
            (job.is_committing() || needs_cleaning).then(|| (job.run, job.is_committing()))
        };
        self.jobs.retain(|id, placement| {
            jobs.get(id).is_some_and(|job| is_scheduled(job) && job.run == placement.run)
        });
        self.finishes
            .retain(|id, finish| jobs.get(id).and_then(|job| finish_of(job)) == Some(finish.kind));
        for (id, job) in jobs {
            if let Some(live) = job.running().filter(|_| is_scheduled(job)) {
                self.jobs.entry(*id).or_insert_with(|| Placement::new(job, live, state.rules));
            } else if let Some(kind) = finish_of(job) {
                self.finishes.entry(*id).or_insert_with(|| Finish { kind, ..Finish::default() });
            }
        }
    }

    pub(super) fn take_changes(&mut self) -> Vec<(JobId, u32, Change)> {
        for (id, job) in &mut self.jobs {
            let run = job.run;
            self.changes.extend(job.take_changes().into_iter().map(|change| (*id, run, change)));
        }
        core::mem::take(&mut self.changes)
    }

    pub(super) fn on_report(&mut self, report: Report, is_isolating: bool, now: Instant) {
        let Report { info, work, is_full } = report;
        let mut assigned = match self.workers.remove(&info.id) {
            Some(member) => member.assigned,
            None => {
                let earlier = self.workers.values().find(|member| member.info.name == info.name);
                if let Some(earlier) = earlier.map(|member| member.info.id) {
                    self.remove_worker(earlier);
                }
                BTreeSet::new()
            }
        };
        let reported = work.keys().copied().collect();
        for (id @ (job, step), activity) in work {
            match (step, activity, self.jobs.get_mut(&job)) {
                (StepId::Attempt(attempt), Activity::Running(done), Some(job)) => {
                    if job.scheduler.claim(now, info.id.holder(), attempt) {
                        job.scheduler.progress(attempt, done);
                        assigned.insert(id);
                    }
                }
                (StepId::Attempt(attempt), Activity::Ended(result, log), Some(job)) => {
                    job.on_end(now, &info, attempt, (result, log));
                }
                (StepId::Finish(number), Activity::Ended(result, _), _) => {
                    self.on_finish(job, (info.id, number), result);
                }
                (StepId::Attempt(_), _, None) | (StepId::Finish(_), Activity::Running(_), _) => {}
            }
        }
        let member = Member {
            info,
            is_isolating,
            is_full,
            last_report: now,
            reported,
            assigned,
            needs_orders: true,
        };
        self.workers.insert(member.info.id, member);
    }

    fn on_finish(&mut self, job: JobId, by: (WorkerId, u64), result: Result<Output, Failure>) {
        let Some(finish) = self.finishes.get_mut(&job) else { return };
        if finish.running.take_if(|running| *running == by).is_none() {
            return;
        }
        finish.failures += 1;
        if matches!(result, Err(Failure::Task(_))) && finish.failures < MAX_FINISH_TRIES {
            return;
        }
        finish.is_over = true;
        let (run, is_commit) = finish.kind;
        let result = result.map(drop).map_err(|failure| failure.to_string());
        self.changes.push((
            job,
            run,
            if is_commit { Change::Committed(result) } else { Change::Cleaned },
        ));
    }

    pub(super) fn remove_worker(&mut self, worker: WorkerId) {
        self.workers.remove(&worker);
        self.jobs.values_mut().for_each(|job| job.remove_worker(worker));
        for finish in self.finishes.values_mut() {
            finish.running.take_if(|(running, _)| *running == worker);
        }
    }

    /// Removes silent workers, moves map output off draining ones, and releases old jobs.
    pub(super) fn tick(&mut self, state: &Jobs, now: Instant) {
        if now.since(self.last_tick) > SILENCE / 2 {
            // The leader itself was paused.
            self.workers.values_mut().for_each(|member| member.last_report = now);
        }
        (self.last_tick, self.has_ticked) = (now, true);
        let silent = self.workers.values().filter(|member| now.since(member.last_report) > SILENCE);
        for worker in silent.map(|member| member.info.id).collect::<Vec<_>>() {
            self.remove_worker(worker);
        }
        let is_draining = |member: &Member| is_draining(&member.info, &self.draining);
        let has_substitute = !self.workers.values().all(is_draining);
        for job in self.jobs.values_mut() {
            for holder in job.holders.clone() {
                let is_gone = match self.workers.get(&holder) {
                    Some(member) => is_draining(member) && has_substitute,
                    None => now.since(self.started.0) > SILENCE,
                };
                if is_gone {
                    job.lose_outputs(holder);
                }
            }
        }
        let now_ms = self.wall_clock_ms(now);
        for (id, job) in state.contents.jobs.iter().filter(|(_, job)| job.live.is_some()) {
            if job.ended_ms.is_some_and(|ended_ms| now_ms.saturating_sub(ended_ms) > RETENTION_MS) {
                self.changes.push((*id, job.run, Change::Released));
            }
        }
    }

    /// Assigns work, and returns the orders for the workers that need new ones.
    pub(super) fn dispatch(&mut self, state: &Jobs, now: Instant) -> Vec<(WorkerId, Orders)> {
        self.drop_unwanted();
        if now >= self.ready_at && !self.jobs.is_empty() {
            self.assign_tasks(now);
        }
        self.assign_finishes();
        let workers: Vec<_> = self.workers.keys().copied().collect();
        workers
            .into_iter()
            .filter_map(|worker| Some((worker, self.orders(state, worker)?)))
            .collect()
    }

    /// Takes work off the workers that has ended or is no longer needed.
    fn drop_unwanted(&mut self) {
        for (worker, member) in &mut self.workers {
            let count = member.assigned.len();
            member.assigned.retain(|id @ (job, step)| match step {
                StepId::Attempt(attempt) => self.jobs.get_mut(job).is_some_and(|job| {
                    let scheduler = &mut job.scheduler;
                    let running = scheduler.running().get(attempt);
                    let is_assigned =
                        running.is_some_and(|running| running.worker == worker.holder());
                    // A reduce whose order may be lost cannot be ordered again while a map is missing.
                    let is_stuck =
                        !member.reported.contains(id) && !scheduler.may_begin(attempt.task);
                    if is_assigned && is_stuck {
                        scheduler.withdraw(*attempt);
                    }
                    is_assigned && !is_stuck
                }),
                StepId::Finish(number) => (self.finishes.get(job))
                    .is_some_and(|finish| finish.running == Some((*worker, *number))),
            });
            member.needs_orders |= member.assigned.len() < count;
        }
    }

    /// Fills the free slots. Each goes to the job with the fewest running attempts that can use it.
    fn assign_tasks(&mut self, now: Instant) {
        let members = self.workers.values();
        let usable =
            members.filter(|member| !member.is_full && !is_draining(&member.info, &self.draining));
        let mut free: Vec<_> = usable
            .clone()
            .map(|member| member.info.slots.saturating_sub(member.running()))
            .collect();
        let usable: Vec<_> = usable.map(|member| &member.info).collect();
        let any_is_full = self.workers.values().any(|member| member.is_full);
        let seeks_stragglers = core::mem::take(&mut self.has_ticked);
        let mut jobs = Vec::new();
        for (id, job) in &mut self.jobs {
            let fit = job.fit(&usable);
            job.fail_if_hopeless(now, &fit, any_is_full);
            job.settle_homes(*id, &fit);
            // After a change of leader, reduces wait for the addresses of all map output.
            let is_located = job.holders.iter().all(|holder| self.workers.contains_key(holder));
            if is_located || !job.scheduler.tasks.is_done(Phase::Map) {
                jobs.push((*id, job, fit));
            }
        }
        let mut issued = Vec::new();
        while free.iter().any(|slots| *slots > 0) {
            for (worker, slots) in usable.iter().zip(&mut free).filter(|(_, slots)| **slots > 0) {
                jobs.sort_by_key(|(id, job, _)| (job.scheduler.running().len(), *id));
                let mut indexed = jobs.iter_mut().enumerate();
                let waiting = indexed
                    .find_map(|(at, (_, job, fit))| Some((at, job.choose(now, worker, fit)?)));
                let mut indexed = jobs.iter().enumerate();
                let backup = || {
                    indexed
                        .find_map(|(at, (_, job, fit))| Some((at, job.backup(now, worker, fit)?)))
                };
                let Some((at, task)) = waiting.or_else(|| seeks_stragglers.then(backup).flatten())
                else {
                    *slots = 0;
                    continue;
                };
                let (id, job, _) = &mut jobs[at];
                let attempt = job.scheduler.issue(now, worker.id.holder(), task);
                issued.push((worker.id, (*id, StepId::Attempt(attempt))));
                *slots -= 1;
            }
        }
        issued.into_iter().for_each(|(worker, work)| assign(&mut self.workers, worker, work));
    }

    /// Starts the last steps of jobs. They take no slot.
    fn assign_finishes(&mut self) {
        for (job, finish) in &mut self.finishes {
            let is_of_job = |(other, _): &WorkId| other == job;
            let is_commit = finish.kind.1;
            // An attempt that still runs could write into the folder after its removal.
            let must_wait = || {
                !is_commit
                    && self.workers.values().any(|member| member.reported.iter().any(is_of_job))
            };
            if finish.is_over || finish.running.is_some() || must_wait() {
                continue;
            }
            let turn = (job.0 as usize + finish.failures as usize) % self.workers.len().max(1);
            let Some(&worker) = self.workers.keys().nth(turn) else { return };
            self.last_finish = self.last_finish.wrapping_add(1);
            finish.running = Some((worker, self.last_finish));
            assign(&mut self.workers, worker, (*job, StepId::Finish(self.last_finish)));
        }
    }

    fn orders(&mut self, state: &Jobs, worker: WorkerId) -> Option<Orders> {
        let prefetch = self.jobs.iter_mut().filter_map(|(id, job)| job.prefetch(*id, worker));
        let prefetch: Vec<_> = prefetch.collect();
        let member = self.workers.get_mut(&worker)?;
        if !core::mem::take(&mut member.needs_orders) && prefetch.is_empty() {
            return None;
        }
        let (work, is_full) = (member.assigned.clone(), member.is_full);
        let new: Vec<_> = work.difference(&member.reported).copied().collect();
        let start: Vec<_> = new.into_iter().filter_map(|id| self.assignment(state, id)).collect();
        let needed = start.iter().flat_map(|assignment| match &assignment.step {
            Step::Task(work) => &work.sources[..],
            Step::Commit { .. } | Step::Clean => &[],
        });
        let sources = needed.chain(prefetch.iter().flat_map(|prefetch| &prefetch.sources));
        let holders: BTreeSet<_> = sources.filter_map(WorkerId::of).collect();
        let address = |id| Some((id, self.workers.get(&id)?.info.address.clone()));
        let addresses = holders.into_iter().filter_map(address).collect();
        let keeps = |job: &Job| match job.stage {
            Stage::Running => true,
            Stage::Failed => job.live.is_some() && !is_full,
            Stage::Done | Stage::Cancelled => false,
        };
        let jobs = state.contents.jobs.iter().filter(|(_, job)| keeps(job)).map(|(id, _)| *id);
        Some(Orders { jobs: jobs.collect(), work, start, prefetch, addresses })
    }

    fn assignment(&mut self, state: &Jobs, id: WorkId) -> Option<Assignment> {
        let job = state.contents.jobs.get(&id.0)?;
        let step = match (id.1, &job.live) {
            (StepId::Attempt(attempt), _) => {
                Step::Task(self.jobs.get_mut(&id.0)?.scheduler.work(attempt))
            }
            (StepId::Finish(_), Some(live)) => {
                let results = (live.tasks.results(job.last_phase()))
                    .map(|(source, output)| (source.attempt, output.sizes.iter().sum()));
                let sizes = live.tasks.results(Phase::Map).flat_map(|(_, output)| &output.sizes);
                Step::Commit { results: results.collect(), mapped_bytes: sizes.sum() }
            }
            (StepId::Finish(_), None) => Step::Clean,
        };
        let (paths, grant) = (job.submission.paths.clone(), job.grant.clone());
        Some(Assignment { id, paths, grant, run: job.run, step })
    }

    pub(super) fn answer(&self, state: &Jobs, query: Query, now: Instant) -> Option<Answer> {
        let jobs = &state.contents.jobs;
        let view = |(id, job): (&JobId, &alloc::sync::Arc<Job>)| self.view(*id, job, now);
        Some(match query {
            Query::Probe | Query::Logs(_) => return None,
            Query::List => {
                let brief = |view| JobView { failures: Vec::new(), ..view };
                Answer::Jobs(jobs.iter().map(view).map(brief).collect())
            }
            Query::Job(id) => {
                let job = id.map_or(jobs.last_key_value(), |id| jobs.range(id..=id).next());
                Answer::Jobs(job.into_iter().map(view).collect())
            }
            Query::Workers => {
                let workers = self.workers.values().map(|member| WorkerView {
                    name: member.info.name.clone(),
                    address: member.info.address.clone(),
                    node: member.info.node,
                    slots: member.info.slots,
                    running: member.running(),
                    is_full: member.is_full,
                    is_draining: is_draining(&member.info, &self.draining),
                    is_isolating: member.is_isolating,
                });
                let mut workers: Vec<_> = workers.collect();
                workers.sort_by(|one, other| one.name.cmp(&other.name));
                Answer::Workers(workers)
            }
        })
    }

    fn view(&self, id: JobId, job: &Job, now: Instant) -> JobView {
        let mut view = JobView::of(id, job, self.wall_clock_ms(now));
        let Some(Placement { scheduler, .. }) = self.jobs.get(&id) else { return view };
        view.maps.bytes_done = scheduler.tally(Phase::Map).bytes_done;
        view.reduces.bytes_done = scheduler.tally(Phase::Reduce).bytes_done;
        view.running.extend(scheduler.running().iter().filter_map(|(attempt, running)| {
            Some(AttemptView {
                attempt: attempt.to_string(),
                worker: self.workers.get(&running.worker.into())?.info.name.clone(),
                percent: running.done / 10_000,
                elapsed_ms: now.since(running.since).as_millis() as u64,
                is_slow: scheduler.attempts_of(attempt.task).count() > 1,
            })
        }));
        view
    }
}

fn is_draining(worker: &WorkerInfo, draining: &SmallSet<NodeId>) -> bool {
    worker.node.is_some_and(|node| draining.contains(&node))
}

fn assign(workers: &mut SmallMap<WorkerId, Member>, worker: WorkerId, work: WorkId) {
    let member = workers.get_mut(&worker).expect("work goes to a live worker");
    member.assigned.insert(work);
    member.needs_orders = true;
}
