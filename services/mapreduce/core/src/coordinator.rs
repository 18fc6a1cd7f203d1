//! The coordinator: hands out tasks until each has one result.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use synod_engine::{Context, Instant, NodeId};

use crate::rules::Rules;
use crate::worker_table::WorkerTable;
use crate::{
    Attempt, Config, Doing, End, Event, Fact, Failure, Holder, Message, Node, Order, Output, Phase,
    Source, Storage, Task, Tasks, Timer, Work,
};

/// The coordinator's state. Only `tasks` survives a restart.
#[derive(Clone, Debug)]
pub(crate) struct Coordinator<R: Rules> {
    config: Arc<Config<R>>,
    pub(crate) tasks: Tasks,
    pub(crate) workers: WorkerTable,
    /// Tasks with no result and no running attempt.
    waiting: BTreeSet<Task>,
    /// The cached inputs of the reduces. Cleared when a result changes.
    sources: Option<Arc<[Source]>>,
    /// For each task, the number of workers lost while running it.
    deaths: BTreeMap<Task, u32>,
    issued: u32,
    last_check: Instant,
}

impl<R: Rules> Coordinator<R> {
    pub(crate) fn new(config: Arc<Config<R>>) -> Self {
        Self {
            tasks: Tasks::new(config.maps.len(), config.reduces),
            config,
            workers: WorkerTable::default(),
            waiting: BTreeSet::new(),
            sources: None,
            deaths: BTreeMap::new(),
            issued: 0,
            last_check: Instant::START,
        }
    }

    pub(crate) fn start(&mut self, context: &mut Context<'_, Node<R>>) {
        self.last_check = context.now();
        if let Some(end) = self.tasks.end() {
            // Repeat the event: the user may have missed it before the restart.
            context.emit(Event::Ended(end.clone()));
            return;
        }
        self.record(context, Fact::Begun);
        let missing = [Phase::Map, Phase::Reduce].map(|phase| self.tasks.missing(phase));
        self.waiting = missing.into_iter().flatten().collect();
        for holder in self.tasks.results(Phase::Map).filter_map(|(source, _)| source.holder) {
            self.workers.register(holder, context.now());
        }
        context.set_timer(Timer::Look, self.config.heartbeat());
        self.end_if_done(context);
    }

    fn record(&mut self, context: &mut Context<'_, Node<R>>, fact: Fact) {
        context.persist(fact.clone());
        self.tasks.apply(fact).expect("a new fact is consistent with the state");
    }

    fn order(&self, context: &mut Context<'_, Node<R>>, node: NodeId, order: Order) {
        let Some(member) = self.workers.member(node) else { return };
        let message = Message::Order(member.incarnation, order);
        if self.config.rules.results_are_durable_before_use() {
            context.send(node, message);
        } else {
            context.send_now(node, message);
        }
    }

    /// Handles a worker's report.
    pub(crate) fn on_report(
        &mut self,
        context: &mut Context<'_, Node<R>>,
        holder: Holder,
        doing: Doing,
    ) {
        let node = holder.node;
        if self.workers.member(node).is_some_and(|known| known.incarnation != holder.life) {
            self.remove_worker(context, node);
        }
        self.workers.register(holder, context.now());
        if self.tasks.end().is_some() {
            return self.order(context, node, Order::Leave);
        }
        self.workers.set_free(node, doing == Doing::Free);
        match doing {
            Doing::Free => {
                let assignment =
                    self.workers.member(node).and_then(|member| member.assignment.as_ref());
                match assignment.map(|assignment| assignment.attempt) {
                    // The order was lost or is in flight. Repeating it is harmless.
                    Some(attempt) if self.may_begin(attempt.task) => {
                        let work = self.work(attempt);
                        self.order(context, node, Order::Run(work));
                    }
                    Some(attempt) => {
                        self.workers.unassign(node);
                        self.requeue(attempt.task);
                    }
                    None => {}
                }
            }
            Doing::Running(attempt, done) => {
                if self.is_wanted(context.now(), node, attempt) {
                    self.workers.progress(node, done);
                } else {
                    self.order(context, node, Order::Drop(attempt));
                }
            }
            Doing::Done(attempt, output) => {
                if self.is_wanted(context.now(), node, attempt)
                    || !self.config.rules.first_result_stands()
                {
                    self.complete(context, holder, attempt, output);
                }
                self.order(context, node, Order::Drop(attempt));
            }
            Doing::Failed(attempt, failure) => {
                if self.is_wanted(context.now(), node, attempt) {
                    self.workers.unassign(node);
                    self.fail(context, attempt, failure);
                }
                self.order(context, node, Order::Drop(attempt));
            }
        }
        self.dispatch(context);
    }

    /// Whether this worker should be running this attempt. An earlier coordinator's attempt is
    /// adopted if no other worker has its task. Results from workers that were declared dead are
    /// refused.
    fn is_wanted(&mut self, now: Instant, node: NodeId, attempt: Attempt) -> bool {
        if self.workers.is_assigned(node, attempt) {
            return true;
        }
        let is_adopted = attempt.epoch < self.tasks.epoch()
            && self.workers.member(node).is_some_and(|member| member.assignment.is_none())
            && self.waiting.remove(&attempt.task);
        if is_adopted {
            self.workers.assign(node, attempt, now);
        }
        is_adopted
    }

    fn complete(
        &mut self,
        context: &mut Context<'_, Node<R>>,
        holder: Holder,
        attempt: Attempt,
        output: Output,
    ) {
        let task = attempt.task;
        if let Some(assignment) = self.workers.unassign(holder.node) {
            let duration = context.now().since(assignment.since);
            self.workers.record_duration(task.phase, duration, self.size(task));
        }
        self.waiting.remove(&task);
        self.sources = None;
        let is_own = self.config.storage == Storage::Own && task.phase == Phase::Map;
        let holder = is_own.then_some(holder);
        self.record(context, Fact::Done { attempt, holder, output });
        let copies: Vec<_> = self
            .workers
            .assigned_to(task)
            .map(|(node, assignment)| (node, assignment.attempt))
            .collect();
        for (node, copy) in copies {
            self.workers.unassign(node);
            self.order(context, node, Order::Drop(copy));
        }
        self.end_if_done(context);
    }

    fn end_if_done(&mut self, context: &mut Context<'_, Node<R>>) {
        if self.tasks.is_done(Phase::Map) && self.tasks.is_done(Phase::Reduce) {
            self.end(context, End::Done);
        }
    }

    /// Ends the job and orders all workers to leave.
    pub(crate) fn end(&mut self, context: &mut Context<'_, Node<R>>, end: End) {
        if self.tasks.end().is_some() {
            return;
        }
        self.record(context, Fact::Ended(end.clone()));
        context.emit(Event::Ended(end));
        context.cancel_timer(Timer::Look);
        self.workers.iter().for_each(|(node, _)| self.order(context, node, Order::Leave));
    }

    fn fail(&mut self, context: &mut Context<'_, Node<R>>, attempt: Attempt, failure: Failure) {
        self.requeue(attempt.task);
        let is_fatal = match &failure {
            Failure::Missing(source) => {
                self.lose(context, *source);
                return;
            }
            Failure::Task(_) => {
                self.tasks.failures(attempt.task).len() + 1 >= self.config.max_failures as usize
            }
            Failure::Fatal(_) => true,
        };
        self.record(context, Fact::Failed(attempt, failure.clone()));
        if is_fatal {
            self.end(context, End::Failed(attempt, failure));
        }
    }

    /// Requeues a task, unless it has a result or another running attempt.
    fn requeue(&mut self, task: Task) {
        if self.tasks.result(task).is_none() && self.workers.assigned_to(task).next().is_none() {
            self.waiting.insert(task);
        }
    }

    /// Records the loss of a map's output and requeues the map, if this attempt is still its
    /// result.
    fn lose(&mut self, context: &mut Context<'_, Node<R>>, attempt: Attempt) {
        let result = self.tasks.result(attempt.task);
        if result.is_some_and(|(source, _)| source.attempt == attempt)
            && self.config.rules.lost_maps_are_redone()
        {
            self.record(context, Fact::Lost(attempt));
            self.sources = None;
            self.requeue(attempt.task);
        }
    }

    /// Handles a worker's exit reported by its host. A `failure` means that its task killed it.
    pub(crate) fn on_exit(
        &mut self,
        context: &mut Context<'_, Node<R>>,
        node: NodeId,
        failure: Option<Failure>,
    ) {
        let assignment = self.workers.member(node).and_then(|member| member.assignment.as_ref());
        if let (Some(attempt), Some(failure)) =
            (assignment.map(|assignment| assignment.attempt), failure)
            && self.tasks.end().is_none()
        {
            self.workers.unassign(node);
            self.fail(context, attempt, failure);
        }
        self.remove_worker(context, node);
        self.dispatch(context);
    }

    /// Removes a dead worker. Requeues its running task, and the maps whose output was lost with
    /// it.
    fn remove_worker(&mut self, context: &mut Context<'_, Node<R>>, node: NodeId) {
        let Some(member) = self.workers.remove(node) else { return };
        if self.tasks.end().is_some() {
            return;
        }
        if let Some(assignment) = member.assignment {
            let task = assignment.attempt.task;
            self.requeue(task);
            let deaths = self.deaths.entry(task).or_default();
            *deaths += 1;
            if *deaths >= self.config.max_deaths {
                let what = format!("{deaths} workers were lost while running this task");
                return self.end(context, End::Failed(assignment.attempt, Failure::Fatal(what)));
            }
        }
        let needs_maps = !self.tasks.is_done(Phase::Reduce);
        if needs_maps {
            let holder = Some(Holder { node, life: member.incarnation });
            let results = self.tasks.results(Phase::Map).map(|(source, _)| source);
            let lost = results.filter(|source| source.holder == holder);
            let lost: Vec<_> = lost.map(|source| source.attempt).collect();
            lost.into_iter().for_each(|attempt| self.lose(context, attempt));
        }
    }

    /// Handles the periodic check: removes silent workers and assigns work.
    pub(crate) fn check_workers(&mut self, context: &mut Context<'_, Node<R>>) {
        let now = context.now();
        let silence = Duration::from_millis(self.config.silence_ms);
        if now.since(self.last_check) > silence / 2 {
            self.workers.reset_timeouts(now);
        }
        self.last_check = now;
        while let Some(node) = self.workers.silent(now, silence) {
            self.remove_worker(context, node);
        }
        if self.tasks.end().is_none() {
            context.set_timer(Timer::Look, self.config.heartbeat());
            self.dispatch(context);
        }
    }

    /// Assigns tasks to idle workers.
    fn dispatch(&mut self, context: &mut Context<'_, Node<R>>) {
        while self.tasks.end().is_none()
            && let Some(node) = self.workers.free()
            && let Some(task) = self.next(context.now())
        {
            assert!(self.tasks.result(task).is_none(), "{task} is issued although it has a result");
            self.waiting.remove(&task);
            self.issued += 1;
            let attempt = Attempt { task, epoch: self.tasks.epoch(), nth: self.issued };
            self.workers.assign(node, attempt, context.now());
            let work = self.work(attempt);
            self.order(context, node, Order::Run(work));
        }
    }

    /// The next task to issue: maps, then reduces, then a backup attempt of a slow task.
    fn next(&self, now: Instant) -> Option<Task> {
        let first = self.waiting.first().copied();
        let slowest = || {
            let after = Duration::from_millis(self.config.backup_after_ms);
            self.workers.slowest(now, after, |task| self.size(task))
        };
        let may_begin = |task: &Task| self.may_begin(*task);
        let first = first.filter(may_begin);
        first.or_else(|| self.config.backups.then(slowest).flatten().filter(may_begin))
    }

    /// Whether all inputs of a task exist.
    fn may_begin(&self, task: Task) -> bool {
        task.phase == Phase::Map
            || self.tasks.is_done(Phase::Map)
            || !self.config.rules.reduces_wait_for_all_maps()
    }

    /// Bytes of a task's input.
    pub(crate) fn size(&self, task: Task) -> u64 {
        match task.phase {
            Phase::Map => self.config.maps.get(task.number as usize).copied().unwrap_or(0),
            Phase::Reduce => self.tasks.partition_bytes(task.number),
        }
    }

    fn work(&mut self, attempt: Attempt) -> Work {
        let failures = self.tasks.failures(attempt.task).len() as u32;
        let sources = match attempt.task.phase {
            Phase::Map => Arc::new([]),
            Phase::Reduce => self.sources.get_or_insert_with(|| self.tasks.sources()).clone(),
        };
        let is_last = failures + 1 >= self.config.max_failures;
        Work { attempt, failures, is_last, sources }
    }
}
