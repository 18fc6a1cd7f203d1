//! The scheduler of one job: issues attempts until each task has one result.
//!
//! The scheduler knows nothing of messages, timeouts or placement. Its coordinator reports what
//! workers do, chooses among the waiting tasks, and makes the new [facts](Scheduler::take_facts)
//! durable before it sends anything.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use synod_engine::Instant;

use crate::rules::Rules;
use crate::stragglers::{Assignment, PhaseStats};
use crate::{
    Attempt, Config, End, Fact, Failure, Holder, Output, Phase, Source, Storage, Tally, Task,
    Tasks, Work,
};

/// The scheduler's state. Only `tasks` survives a restart.
#[derive(Clone, Debug)]
pub(crate) struct Scheduler {
    config: Arc<Config>,
    pub(crate) tasks: Tasks,
    /// Tasks with no result and no running attempt.
    waiting: BTreeSet<Task>,
    running: BTreeMap<Attempt, Assignment>,
    stats: [PhaseStats; 2],
    /// The cached inputs of the reduces. Cleared when a result changes.
    sources: Option<Arc<[Source]>>,
    /// For each task, the number of workers lost while running it.
    deaths: BTreeMap<Task, u32>,
    /// Adopted attempts that were given up. Their repeated reports must not count again.
    withdrawn: BTreeSet<Attempt>,
    issued: u32,
    /// Number of times that a task has returned to `waiting`.
    pub(crate) requeues: u64,
    /// Facts that are applied to `tasks` but not yet handed to the coordinator.
    facts: Vec<Fact>,
}

impl Scheduler {
    pub(crate) fn new(config: Arc<Config>, tasks: Tasks) -> Self {
        Self {
            config,
            tasks,
            waiting: BTreeSet::new(),
            running: BTreeMap::new(),
            stats: Default::default(),
            sources: None,
            deaths: BTreeMap::new(),
            withdrawn: BTreeSet::new(),
            issued: 0,
            requeues: 0,
            facts: Vec::new(),
        }
    }

    /// Begins a new epoch, in which all tasks without a result wait.
    pub(crate) fn start(&mut self) {
        self.record(Fact::Begun);
        let missing = [Phase::Map, Phase::Reduce].map(|phase| self.tasks.missing(phase));
        self.waiting = missing.into_iter().flatten().collect();
        self.end_if_done();
    }

    fn record(&mut self, fact: Fact) {
        self.facts.push(fact.clone());
        self.tasks.apply(fact).expect("a new fact is consistent with the state");
    }

    pub(crate) fn take_facts(&mut self) -> Vec<Fact> {
        core::mem::take(&mut self.facts)
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.tasks.end().is_some()
    }

    /// The attempts that are wanted. A worker must drop any other.
    pub(crate) fn running(&self) -> &BTreeMap<Attempt, Assignment> {
        &self.running
    }

    pub(crate) fn attempts_of(&self, task: Task) -> impl Iterator<Item = (&Attempt, &Assignment)> {
        let first = Attempt { task, epoch: 0, nth: 0 };
        self.running.range(first..=Attempt { task, epoch: u32::MAX, nth: u32::MAX })
    }

    pub(crate) fn is_waiting(&self, task: Task) -> bool {
        self.waiting.contains(&task)
    }

    /// The waiting tasks whose inputs exist: maps first, each phase by number.
    pub(crate) fn ready(&self) -> impl DoubleEndedIterator<Item = Task> {
        let first_reduce = Task { phase: Phase::Reduce, number: 0 };
        let end = match self.may_begin(first_reduce) {
            true => Task { phase: Phase::Reduce, number: u32::MAX },
            false => first_reduce,
        };
        self.waiting.range(..end).copied()
    }

    /// Whether all inputs of a task exist.
    pub(crate) fn may_begin(&self, task: Task) -> bool {
        task.phase == Phase::Map
            || self.tasks.is_done(Phase::Map)
            || !self.config.rules.reduces_wait_for_all_maps()
    }

    /// The slowest task that would finish sooner if it were restarted, if it may get a backup
    /// attempt.
    pub(crate) fn straggler(&self, now: Instant) -> Option<Task> {
        let after = Duration::from_millis(self.config.backup_after_ms);
        let slow = self.running.iter().filter_map(|(attempt, assignment)| {
            let (task, elapsed) = (attempt.task, now.since(assignment.since));
            let is_eligible = self.config.backups
                && elapsed >= after
                && self.attempts_of(task).count() == 1
                && self.may_begin(task);
            let stats = is_eligible.then(|| self.stats(task.phase))?;
            Some((stats.slowness(assignment, elapsed, self.size(task))?, task))
        });
        slow.max().map(|(_, task)| task)
    }

    pub(crate) fn stats(&self, phase: Phase) -> &PhaseStats {
        &self.stats[phase as usize]
    }

    pub(crate) fn issue(&mut self, now: Instant, worker: Holder, task: Task) -> Attempt {
        assert!(self.tasks.result(task).is_none(), "{task} is issued although it has a result");
        self.waiting.remove(&task);
        self.issued += 1;
        let attempt = Attempt { task, epoch: self.tasks.epoch(), nth: self.issued };
        self.running.insert(attempt, Assignment::new(worker, now));
        attempt
    }

    /// Whether this worker should be running this attempt. An earlier coordinator's attempt is
    /// adopted if no other worker has its task. Attempts of workers that were declared dead are
    /// refused.
    pub(crate) fn claim(&mut self, now: Instant, worker: Holder, attempt: Attempt) -> bool {
        if let Some(assignment) = self.running.get(&attempt) {
            return assignment.worker == worker;
        }
        let has_failed = self.withdrawn.contains(&attempt)
            || self.tasks.failures(attempt.task).iter().any(|(failed, _)| *failed == attempt);
        let is_adopted =
            attempt.epoch < self.tasks.epoch() && !has_failed && self.waiting.remove(&attempt.task);
        if is_adopted {
            self.running.insert(attempt, Assignment::new(worker, now));
        }
        is_adopted
    }

    pub(crate) fn progress(&mut self, attempt: Attempt, done: u32) {
        if let Some(assignment) = self.running.get_mut(&attempt) {
            assignment.progress(done);
        }
    }

    /// Records an attempt's output as the result of its task, if the worker can
    /// [claim](Self::claim) the attempt. Returns whether it was recorded.
    pub(crate) fn complete(
        &mut self,
        now: Instant,
        worker: Holder,
        attempt: Attempt,
        output: Output,
    ) -> bool {
        if !self.claim(now, worker, attempt) && self.config.rules.first_result_stands() {
            return false;
        }
        let task = attempt.task;
        // The start of an adopted attempt is unknown. The time since its adoption is too short, and
        // would make ordinary tasks look like stragglers.
        if attempt.epoch == self.tasks.epoch()
            && let Some(assignment) = self.running.get(&attempt)
        {
            let (duration, bytes) = (now.since(assignment.since), self.size(task));
            self.stats[task.phase as usize].record(duration, bytes);
        }
        self.running.retain(|other, _| other.task != task);
        self.waiting.remove(&task);
        self.sources = None;
        let is_own = self.config.storage == Storage::Own && task.phase == Phase::Map;
        self.record(Fact::Done { attempt, holder: is_own.then_some(worker), output });
        self.end_if_done();
        true
    }

    fn end_if_done(&mut self) {
        if self.tasks.len(Phase::Reduce) > 0 && self.tasks.is_done(Phase::Reduce) {
            // No task reads the lost maps any more. Their counters stay those of their last run.
            self.tasks.revivals().into_iter().for_each(|fact| self.record(fact));
        }
        if self.tasks.is_done(Phase::Map) && self.tasks.is_done(Phase::Reduce) {
            self.end(End::Done);
        }
    }

    /// Ends the job, unless it has ended.
    pub(crate) fn end(&mut self, end: End) {
        if !self.has_ended() {
            self.record(Fact::Ended(end));
            self.waiting.clear();
            self.running.clear();
        }
    }

    /// Handles the failure of a running attempt.
    pub(crate) fn fail(&mut self, attempt: Attempt, failure: Failure) {
        self.withdraw(attempt);
        let is_fatal = match &failure {
            Failure::Missing(source) => return self.lose(*source),
            Failure::Task(_) => {
                self.tasks.failures(attempt.task).len() + 1 >= self.config.max_failures as usize
            }
            Failure::Fatal(_) => true,
        };
        self.record(Fact::Failed(attempt, failure.clone()));
        if is_fatal {
            self.end(End::Failed(attempt, failure));
        }
    }

    /// Gives up a running attempt without counting a failure.
    pub(crate) fn withdraw(&mut self, attempt: Attempt) {
        self.running.remove(&attempt);
        self.withdrawn.extend((attempt.epoch < self.tasks.epoch()).then_some(attempt));
        self.requeue(attempt.task);
    }

    /// Requeues a task, unless it has a result or another running attempt.
    fn requeue(&mut self, task: Task) {
        if self.tasks.result(task).is_none() && self.attempts_of(task).next().is_none() {
            self.waiting.insert(task);
            self.requeues += 1;
        }
    }

    /// Records the loss of a map's output and requeues the map, if this attempt is still its
    /// result.
    fn lose(&mut self, attempt: Attempt) {
        let result = self.tasks.result(attempt.task);
        if attempt.task.phase == Phase::Map
            && result.is_some_and(|(source, _)| source.attempt == attempt)
            && self.config.rules.lost_maps_are_redone()
        {
            self.record(Fact::Lost(attempt));
            self.sources = None;
            self.requeue(attempt.task);
        }
    }

    /// Requeues the maps whose output this worker holds, if a reduce still needs them.
    pub(crate) fn lose_outputs(&mut self, worker: Holder) {
        if self.has_ended() || self.tasks.is_done(Phase::Reduce) {
            return;
        }
        let results = self.tasks.results(Phase::Map).map(|(source, _)| source);
        let lost: Vec<_> = results.filter(|source| source.holder == Some(worker)).collect();
        lost.into_iter().for_each(|source| self.lose(source.attempt));
    }

    /// Requeues the running tasks of a dead worker, and the maps whose output was lost with it.
    pub(crate) fn remove_worker(&mut self, worker: Holder) {
        let own = self.running.iter().filter(|(_, assignment)| assignment.worker == worker);
        for attempt in own.map(|(attempt, _)| *attempt).collect::<Vec<_>>() {
            self.withdraw(attempt);
            let deaths = self.deaths.entry(attempt.task).or_default();
            *deaths += 1;
            if *deaths >= self.config.max_deaths {
                let what = format!("{deaths} workers were lost while running this task");
                return self.end(End::Failed(attempt, Failure::Fatal(what)));
            }
        }
        self.lose_outputs(worker);
    }

    /// Bytes of a task's input.
    fn size(&self, task: Task) -> u64 {
        match task.phase {
            Phase::Map => self.config.maps.get(task.number as usize).copied().unwrap_or(0),
            Phase::Reduce => self.tasks.partition_bytes(task.number),
        }
    }

    /// The progress of a phase, including that of its running attempts.
    pub(crate) fn tally(&self, phase: Phase) -> Tally {
        let mut tally = Tally::of(&self.tasks, phase, |task| self.size(task));
        let tasks: BTreeSet<_> = self.running.keys().map(|attempt| attempt.task).collect();
        for task in tasks.into_iter().filter(|task| task.phase == phase) {
            let done = self.attempts_of(task).map(|(_, assignment)| assignment.done).max();
            let bytes = u128::from(self.size(task)) * u128::from(done.unwrap_or(0));
            tally.bytes_done += (bytes / 1_000_000) as u64;
        }
        tally
    }

    /// The order that makes a worker run an attempt.
    pub(crate) fn work(&mut self, attempt: Attempt) -> Work {
        let failures = self.tasks.failures(attempt.task).len() as u32;
        let sources = match attempt.task.phase {
            Phase::Map => Arc::new([]),
            Phase::Reduce => self.sources.get_or_insert_with(|| self.tasks.sources()).clone(),
        };
        let is_last = failures + 1 >= self.config.max_failures;
        Work { attempt, failures, is_last, sources }
    }
}
