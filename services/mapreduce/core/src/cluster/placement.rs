//! Decides where the tasks of one job run: near their input, and away from workers that fail.
//!
//! A worker that has no local task waits a little before it takes another's (delay scheduling).

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::sync::Arc;
use alloc::vec;
use alloc::vec::Vec;
use core::time::Duration;

use synod_engine::{Instant, NodeId, Without};

use super::job::{Change, Job, Live};
use super::{JobId, Prefetch, Split, WorkerId, WorkerInfo};
use crate::rules::Rules;
use crate::scheduler::Scheduler;
use crate::{Attempt, Config, End, Fact, Failure, Output, Phase, Source, Storage, Task};

/// Time that a worker waits before it takes a task whose input is with another worker.
const LOCALITY_WAIT: Duration = Duration::from_secs(3);
/// With more waiting maps than this per slot, a worker that has waited once takes them freely.
const BACKLOG_PER_SLOT: usize = 4;
/// Number of failures after which a worker without any success is excluded, if others succeed.
const MAX_FAILURES: u32 = 3;
/// Number of failed fetches, by it or from it, after which a worker is excluded.
const MAX_FAILED_FETCHES: usize = 3;
/// Time for which a job that no worker can run waits for one that was away or full.
const HOPELESS_WAIT: Duration = Duration::from_secs(15);
/// Maximum size of the counters of all results. Every node keeps them in memory.
const MAX_COUNTER_BYTES: usize = 16 << 20;

/// The workers that may get new tasks.
pub(super) type Usable<'a> = [&'a WorkerInfo];

/// The history of one worker in one job.
#[derive(Default)]
struct Record {
    successes: u32,
    failures: u32,
    /// The other end of each failed fetch by or from this worker. Dead workers are left out.
    failed_fetches: Vec<WorkerId>,
    /// A failure that every attempt on this worker would meet, such as a full disk.
    fatal: Option<(Attempt, Failure)>,
    /// The time since which the worker has found only the tasks of others.
    waiting_since: Option<Instant>,
    /// Number of finished maps that were announced to the worker.
    announced: usize,
}

/// The maps whose input is on one node. None before `next` is waiting.
#[derive(Default)]
struct HostQueue {
    maps: Vec<u32>,
    next: usize,
}

/// A running job on the leader. None of this state is durable.
pub(super) struct Placement {
    pub(super) run: u32,
    pub(super) scheduler: Scheduler,
    splits: Arc<[Split]>,
    max_running: usize,
    hosts: BTreeMap<NodeId, HostQueue>,
    /// The scheduler's count of requeues for which the queues of `hosts` are valid.
    requeues: u64,
    /// For each partition, the worker that fetches its segments ahead of time.
    homes: Vec<Option<WorkerId>>,
    /// The finished maps, in the order in which they finished. Some may be lost since.
    finished: Vec<Source>,
    /// The workers that hold map output.
    pub(super) holders: BTreeSet<WorkerId>,
    records: BTreeMap<WorkerId, Record>,
    failed_on: BTreeSet<(Task, WorkerId)>,
    /// The worker that runs the whole job while all are suspected.
    fallback: Option<WorkerId>,
    /// Whether a worker has left since this leader took the job.
    has_lost_worker: bool,
    /// The time since which no worker can run the job.
    hopeless_since: Option<Instant>,
    /// The workers for which `homes` was chosen.
    housed: Vec<WorkerId>,
    counter_bytes: usize,
    changes: Vec<Change>,
}

impl Placement {
    pub(super) fn new(job: &Job, live: &Live, rules: Without) -> Self {
        let sizes = live.splits.iter().map(|split| split.bytes);
        let config = Config {
            storage: Storage::Own,
            max_failures: job.submission.max_attempts,
            backups: job.submission.backups,
            rules,
            ..Config::new(NodeId(0), NodeId(0), sizes, job.submission.reduces)
        };
        let mut scheduler = Scheduler::new(Arc::new(config), live.tasks.clone());
        scheduler.start();
        let facts = scheduler.take_facts().into_iter();
        let facts = facts
            .filter(|fact| *fact != Fact::Begun || rules.each_leader_has_its_own_attempt_ids());
        let mut hosts: BTreeMap<_, HostQueue> = BTreeMap::new();
        for (split, number) in live.splits.iter().zip(0..) {
            split.hosts.iter().for_each(|host| hosts.entry(*host).or_default().maps.push(number));
        }
        let finished = live.tasks.sources().to_vec();
        Self {
            run: job.run,
            scheduler,
            splits: live.splits.clone(),
            max_running: job.submission.max_running.map_or(usize::MAX, |count| count as usize),
            hosts,
            requeues: 0,
            homes: vec![None; job.submission.reduces as usize],
            holders: finished.iter().filter_map(WorkerId::of).collect(),
            finished,
            records: BTreeMap::new(),
            failed_on: BTreeSet::new(),
            fallback: None,
            has_lost_worker: false,
            hopeless_since: None,
            housed: Vec::new(),
            counter_bytes: live
                .tasks
                .results(Phase::Map)
                .map(|(_, output)| counter_bytes(output))
                .sum(),
            changes: facts.map(Change::Fact).collect(),
        }
    }

    pub(super) fn take_changes(&mut self) -> Vec<Change> {
        self.changes.extend(self.scheduler.take_facts().into_iter().map(Change::Fact));
        core::mem::take(&mut self.changes)
    }

    fn record(&mut self, worker: WorkerId) -> &mut Record {
        self.records.entry(worker).or_default()
    }

    pub(super) fn on_end(
        &mut self,
        now: Instant,
        worker: &WorkerInfo,
        attempt: Attempt,
        (result, log): (Result<Output, Failure>, Vec<u8>),
    ) {
        let (holder, is_local) = (worker.id.holder(), self.is_local(attempt.task, worker));
        match result {
            Ok(output) => {
                let bytes = counter_bytes(&output);
                if self.scheduler.has_ended()
                    || !self.scheduler.complete(now, holder, attempt, output)
                {
                    return;
                }
                self.record(worker.id).successes += 1;
                self.counter_bytes += bytes;
                if self.counter_bytes > MAX_COUNTER_BYTES {
                    let what =
                        format!("the counters of all tasks exceed {} MiB", MAX_COUNTER_BYTES >> 20);
                    self.scheduler.end(End::Failed(attempt, Failure::Fatal(what)));
                }
                self.changes.push(Change::Attempt { attempt, is_local, failure: None, log });
                if attempt.task.phase == Phase::Map {
                    self.finished.push(Source { attempt, holder: Some(holder) });
                    self.holders.insert(worker.id);
                }
            }
            Err(failure) if self.scheduler.claim(now, holder, attempt) => {
                let why = Some(format!("on {}: {failure}", worker.name));
                self.changes.push(Change::Attempt { attempt, is_local, failure: why, log });
                self.on_failure(worker.id, attempt, failure);
            }
            Err(_) => {}
        }
    }

    fn on_failure(&mut self, worker: WorkerId, attempt: Attempt, failure: Failure) {
        match failure {
            Failure::Task(_) => {
                self.record(worker).failures += 1;
                self.failed_on.insert((attempt.task, worker));
                self.scheduler.fail(attempt, failure);
            }
            // The cause may be the worker's alone. The job fails when no other worker is left.
            Failure::Fatal(_) => {
                self.record(worker).fatal = Some((attempt, failure));
                self.scheduler.withdraw(attempt);
            }
            Failure::Missing(map) => {
                self.scheduler.withdraw(attempt);
                let result = self.scheduler.tasks.result(map.task);
                let current = result.filter(|(source, _)| source.attempt == map);
                if let Some(holder) = current.and_then(|(source, _)| WorkerId::of(&source)) {
                    // Either end may be at fault. The faulty one collects failures faster.
                    self.record(holder).failed_fetches.extend((holder != worker).then_some(worker));
                    let record = self.record(worker);
                    record.failed_fetches.push(holder);
                    if record.failed_fetches.iter().filter(|other| **other == worker).count()
                        >= MAX_FAILED_FETCHES
                    {
                        // The worker cannot read its own disk.
                        record.fatal = Some((attempt, failure));
                    }
                    self.lose_outputs(holder);
                }
            }
        }
    }

    /// Runs the maps again whose output this worker holds.
    pub(super) fn lose_outputs(&mut self, worker: WorkerId) {
        if self.holders.remove(&worker) {
            self.scheduler.lose_outputs(worker.holder());
        }
    }

    pub(super) fn remove_worker(&mut self, worker: WorkerId) {
        self.holders.remove(&worker);
        self.records.remove(&worker);
        self.has_lost_worker = true;
        self.records
            .values_mut()
            .for_each(|record| record.failed_fetches.retain(|other| *other != worker));
        self.scheduler.remove_worker(worker.holder());
    }

    /// The workers among `usable` that are fit for this job. Only fatal failures exclude all.
    pub(super) fn fit<'a>(&mut self, usable: &Usable<'a>) -> Vec<&'a WorkerInfo> {
        let record = |worker: &WorkerInfo| self.records.get(&worker.id);
        let mut fit = usable.to_vec();
        fit.retain(|worker| record(worker).is_none_or(|record| record.fatal.is_none()));
        let any_success = self.records.values().any(|record| record.successes > 0);
        let is_suspect = |record: &Record| {
            record.failed_fetches.len() >= MAX_FAILED_FETCHES
                || any_success && record.successes == 0 && record.failures >= MAX_FAILURES
        };
        let mut trusted = fit.clone();
        trusted.retain(|worker| !record(worker).is_some_and(is_suspect));
        if !trusted.is_empty() {
            return trusted;
        }
        // A single worker needs no network, so the job can finish there if it stays the same one.
        let rank = |worker: &&WorkerInfo| {
            (
                Some(worker.id) != self.fallback,
                record(worker).map(|record| record.failed_fetches.len()),
            )
        };
        let fallback = fit.into_iter().min_by_key(rank);
        self.fallback = fallback.map(|worker| worker.id).or(self.fallback);
        fallback.into_iter().collect()
    }

    /// Fails the job if no worker is `fit` because of fatal failures or full disks. It waits a
    /// little if a worker may return or get room.
    pub(super) fn fail_if_hopeless(&mut self, now: Instant, fit: &Usable<'_>, any_is_full: bool) {
        if !fit.is_empty() || !self.scheduler.running().is_empty() {
            self.hopeless_since = None;
            return;
        }
        let no_room = || {
            let task = self.scheduler.ready().next().filter(|_| any_is_full)?;
            let attempt = Attempt { task, epoch: self.scheduler.tasks.epoch(), nth: 0 };
            Some((attempt, Failure::Fatal("no worker has room on its disk".into())))
        };
        let fatal = self.records.values().find_map(|record| record.fatal.clone());
        let Some((attempt, failure)) = fatal.or_else(no_room) else { return };
        let waited = now.since(*self.hopeless_since.get_or_insert(now));
        if waited >= HOPELESS_WAIT || !self.has_lost_worker && !any_is_full {
            self.scheduler.end(End::Failed(attempt, failure));
        }
    }

    /// Gives a home to each partition that has none among `fit`, in proportion to the slots.
    pub(super) fn settle_homes(&mut self, job: JobId, fit: &Usable<'_>) {
        let is_fit = |home: &WorkerId| fit.iter().any(|worker| worker.id == *home);
        let ids = fit.iter().map(|worker| worker.id);
        if self.finished.is_empty() || ids.clone().eq(self.housed.iter().copied()) {
            return;
        }
        self.housed = ids.collect();
        let count = |worker: &WorkerInfo| {
            self.homes.iter().filter(|home| **home == Some(worker.id)).count()
        };
        let mut loads: Vec<_> = fit.iter().map(|worker| (count(worker), *worker)).collect();
        // Jobs with few partitions start at different workers.
        loads.rotate_left(job.0 as usize % fit.len().max(1));
        for home in self.homes.iter_mut().filter(|home| !home.as_ref().is_some_and(is_fit)) {
            let share = |(count, worker): &&mut (usize, &WorkerInfo)| {
                (count << 16) / worker.slots.max(1) as usize
            };
            *home = loads.iter_mut().min_by_key(share).map(|(count, worker)| {
                *count += 1;
                self.records.entry(worker.id).or_default().announced = 0;
                worker.id
            });
        }
    }

    /// The finished maps that were not announced to a worker, if it is the home of a partition
    /// without a result.
    pub(super) fn prefetch(&mut self, job: JobId, worker: WorkerId) -> Option<Prefetch> {
        let count = self.finished.len();
        let announced = core::mem::replace(&mut self.record(worker).announced, count);
        let result = |task| self.scheduler.tasks.result(task).map(|(source, _)| source);
        let mut sources = self.finished[announced..].to_vec();
        sources.retain(|source| result(source.attempt.task) == Some(*source));
        let partitions = (0..self.homes.len() as u32).filter(|&number| {
            self.homes[number as usize] == Some(worker)
                && result(Task { phase: Phase::Reduce, number }).is_none()
        });
        let partitions: Vec<_> = (!sources.is_empty()).then(|| partitions.collect())?;
        (!partitions.is_empty()).then_some(Prefetch { job, partitions, sources })
    }

    fn is_local(&self, task: Task, worker: &WorkerInfo) -> bool {
        let number = task.number as usize;
        match task.phase {
            Phase::Map => self
                .splits
                .get(number)
                .is_some_and(|split| split.hosts.contains(&worker.location())),
            Phase::Reduce => self.homes.get(number) == Some(&Some(worker.id)),
        }
    }

    /// Whether a worker may run a task. A failed task goes to another worker, if there is one.
    fn allows(&self, task: Task, worker: &WorkerInfo, fit: &Usable<'_>) -> bool {
        let has_failed = |worker: &WorkerInfo| self.failed_on.contains(&(task, worker.id));
        !has_failed(worker) || fit.iter().all(|other| has_failed(other))
    }

    fn has_room(&self, worker: &WorkerInfo, fit: &Usable<'_>) -> bool {
        self.scheduler.running().len() < self.max_running
            && fit.iter().any(|other| other.id == worker.id)
    }

    /// The waiting task that this worker should run now, if any.
    pub(super) fn choose(
        &mut self,
        now: Instant,
        worker: &WorkerInfo,
        fit: &Usable<'_>,
    ) -> Option<Task> {
        let phase = self.scheduler.ready().next().filter(|_| self.has_room(worker, fit))?.phase;
        let local = match phase {
            Phase::Map => self.local_map(worker, fit),
            Phase::Reduce => (self.scheduler.ready())
                .find(|task| self.is_local(*task, worker) && self.allows(*task, worker, fit)),
        };
        if local.is_some() {
            self.record(worker.id).waiting_since = None;
            return local;
        }
        let task = self.scheduler.ready().rfind(|task| self.allows(*task, worker, fit))?;
        let has_input = self.hosts.contains_key(&worker.location());
        let is_wanted_elsewhere =
            fit.iter().any(|other| self.is_local(task, other) && self.allows(task, other, fit));
        if !is_wanted_elsewhere || phase == Phase::Map && !has_input {
            return Some(task);
        }
        let slots: usize = fit.iter().map(|worker| worker.slots as usize).sum();
        let has_backlog = self.scheduler.ready().nth(BACKLOG_PER_SLOT * slots).is_some();
        // Long tasks need not wait again: beside their running time, reading remotely is cheap.
        let is_long = self.scheduler.stats(phase).mean() > 4 * LOCALITY_WAIT;
        let since = self.record(worker.id).waiting_since.get_or_insert(now);
        if now.since(*since) < LOCALITY_WAIT {
            return None;
        }
        if phase == Phase::Map && !has_backlog && !is_long {
            *since = now;
        }
        Some(task)
    }

    fn local_map(&mut self, worker: &WorkerInfo, fit: &Usable<'_>) -> Option<Task> {
        if self.requeues != self.scheduler.requeues {
            self.requeues = self.scheduler.requeues;
            self.hosts.values_mut().for_each(|queue| queue.next = 0);
        }
        let map = |number: &u32| Task { phase: Phase::Map, number: *number };
        let location = worker.location();
        let queue = self.hosts.get_mut(&location)?;
        let rest = queue.maps[queue.next..].iter().map(map);
        queue.next += rest.take_while(|task| !self.scheduler.is_waiting(*task)).count();
        let queue = &self.hosts[&location];
        let mut rest = queue.maps[queue.next..].iter().map(map);
        rest.find(|task| self.scheduler.is_waiting(*task) && self.allows(*task, worker, fit))
    }

    /// The slow task of another worker that this one should run too, if any.
    pub(super) fn backup(
        &self,
        now: Instant,
        worker: &WorkerInfo,
        fit: &Usable<'_>,
    ) -> Option<Task> {
        if !self.has_room(worker, fit) || self.scheduler.ready().next().is_some() {
            return None;
        }
        let task = self.scheduler.straggler(now)?;
        let is_own = |(_, running): (_, &crate::stragglers::Assignment)| {
            running.worker == worker.id.holder()
        };
        (!self.scheduler.attempts_of(task).any(is_own) && self.allows(task, worker, fit))
            .then_some(task)
    }
}

/// The memory that the counters of a result need, roughly.
fn counter_bytes(output: &Output) -> usize {
    output.counters.keys().map(|name| name.len() + 32).sum()
}
