//! The coordinator: hands out tasks until each has one result.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use synod_engine::{Context, Instant, NodeId};

use crate::crew::Crew;
use crate::rules::Rules;
use crate::{
    Attempt, Config, Doing, End, Event, Fact, Failure, Holder, Message, Node, Order, Output, Phase,
    Source, Storage, Task, Tasks, Timer, Work,
};

/// The coordinator's state. Only `tasks` survives a restart.
#[derive(Clone, Debug)]
pub(crate) struct Coordinator<R: Rules> {
    config: Arc<Config<R>>,
    pub(crate) tasks: Tasks,
    pub(crate) crew: Crew,
    /// Tasks with no result and no running attempt.
    waiting: BTreeSet<Task>,
    /// The cached inputs of the reduces. Cleared when a result changes.
    sources: Option<Arc<[Source]>>,
    /// For each task, the number of workers lost while running it.
    deaths: BTreeMap<Task, u32>,
    issued: u32,
    looked: Instant,
}

type Lent<'a, 'b, R> = &'a mut Context<'b, Node<R>>;

impl<R: Rules> Coordinator<R> {
    pub(crate) fn new(config: Arc<Config<R>>) -> Self {
        Self {
            tasks: Tasks::new(config.maps.len(), config.reduces),
            config,
            crew: Crew::default(),
            waiting: BTreeSet::new(),
            sources: None,
            deaths: BTreeMap::new(),
            issued: 0,
            looked: Instant::START,
        }
    }

    pub(crate) fn start(&mut self, context: Lent<'_, '_, R>) {
        self.looked = context.now();
        if let Some(end) = self.tasks.end() {
            // Repeat the event: the user may have missed it before the restart.
            context.emit(Event::Ended(end.clone()));
            return;
        }
        self.record(context, Fact::Begun);
        let missing = [Phase::Map, Phase::Reduce].map(|phase| self.tasks.missing(phase));
        self.waiting = missing.into_iter().flatten().collect();
        for holder in self.tasks.results(Phase::Map).filter_map(|(source, _)| source.holder) {
            self.crew.hear(holder, context.now());
        }
        context.set_timer(Timer::Look, self.config.heartbeat());
        self.end_if_done(context);
    }

    fn record(&mut self, context: Lent<'_, '_, R>, fact: Fact) {
        context.persist(fact.clone());
        self.tasks.apply(fact).expect("the coordinator records what follows from what it knows");
    }

    fn order(&self, context: Lent<'_, '_, R>, node: NodeId, order: Order) {
        let Some(member) = self.crew.member(node) else { return };
        let message = Message::Order(member.life, order);
        if self.config.rules.results_are_durable_before_use() {
            context.send(node, message);
        } else {
            context.send_now(node, message);
        }
    }

    /// Handles a worker's report.
    pub(crate) fn hear(&mut self, context: Lent<'_, '_, R>, holder: Holder, doing: Doing) {
        let node = holder.node;
        if self.crew.member(node).is_some_and(|known| known.life != holder.life) {
            self.bury(context, node);
        }
        self.crew.hear(holder, context.now());
        if self.tasks.end().is_some() {
            return self.order(context, node, Order::Leave);
        }
        self.crew.set_free(node, doing == Doing::Free);
        match doing {
            Doing::Free => {
                let at = self.crew.member(node).and_then(|member| member.at.as_ref());
                match at.map(|at| at.attempt) {
                    // The order was lost or is in flight. Repeating it is harmless.
                    Some(attempt) if self.may_begin(attempt.task) => {
                        let work = self.work(attempt);
                        self.order(context, node, Order::Run(work));
                    }
                    Some(attempt) => {
                        self.crew.end(node);
                        self.wait_again(attempt.task);
                    }
                    None => {}
                }
            }
            Doing::Running(attempt, done) => {
                if self.is_wanted(context.now(), node, attempt) {
                    self.crew.progress(node, done);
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
                    self.crew.end(node);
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
        if self.crew.is_at(node, attempt) {
            return true;
        }
        let is_adopted = attempt.epoch < self.tasks.epoch()
            && self.crew.member(node).is_some_and(|member| member.at.is_none())
            && self.waiting.remove(&attempt.task);
        if is_adopted {
            self.crew.begin(node, attempt, now);
        }
        is_adopted
    }

    fn complete(
        &mut self,
        context: Lent<'_, '_, R>,
        holder: Holder,
        attempt: Attempt,
        output: Output,
    ) {
        let task = attempt.task;
        if let Some(at) = self.crew.end(holder.node) {
            let took = context.now().since(at.since);
            self.crew.took(task.phase, took, self.size(task));
        }
        self.waiting.remove(&task);
        self.sources = None;
        let is_own = self.config.storage == Storage::Own && task.phase == Phase::Map;
        let holder = is_own.then_some(holder);
        self.record(context, Fact::Done { attempt, holder, output });
        let copies: Vec<_> = self.crew.at_task(task).map(|(node, at)| (node, at.attempt)).collect();
        for (node, copy) in copies {
            self.crew.end(node);
            self.order(context, node, Order::Drop(copy));
        }
        self.end_if_done(context);
    }

    fn end_if_done(&mut self, context: Lent<'_, '_, R>) {
        if self.tasks.is_done(Phase::Map) && self.tasks.is_done(Phase::Reduce) {
            self.end(context, End::Done);
        }
    }

    /// Ends the job and orders all workers to leave.
    pub(crate) fn end(&mut self, context: Lent<'_, '_, R>, end: End) {
        if self.tasks.end().is_some() {
            return;
        }
        self.record(context, Fact::Ended(end.clone()));
        context.emit(Event::Ended(end));
        context.cancel_timer(Timer::Look);
        self.crew.iter().for_each(|(node, _)| self.order(context, node, Order::Leave));
    }

    fn fail(&mut self, context: Lent<'_, '_, R>, attempt: Attempt, failure: Failure) {
        self.wait_again(attempt.task);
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
    fn wait_again(&mut self, task: Task) {
        if self.tasks.result(task).is_none() && self.crew.at_task(task).next().is_none() {
            self.waiting.insert(task);
        }
    }

    /// Records the loss of a map's output and requeues the map, if this attempt is still its
    /// result.
    fn lose(&mut self, context: Lent<'_, '_, R>, attempt: Attempt) {
        let result = self.tasks.result(attempt.task);
        if result.is_some_and(|(source, _)| source.attempt == attempt)
            && self.config.rules.lost_maps_are_redone()
        {
            self.record(context, Fact::Lost(attempt));
            self.sources = None;
            self.wait_again(attempt.task);
        }
    }

    /// Handles a worker's exit reported by its host. A `failure` means that its task killed it.
    pub(crate) fn gone(
        &mut self,
        context: Lent<'_, '_, R>,
        node: NodeId,
        failure: Option<Failure>,
    ) {
        let at = self.crew.member(node).and_then(|member| member.at.as_ref());
        if let (Some(attempt), Some(failure)) = (at.map(|at| at.attempt), failure)
            && self.tasks.end().is_none()
        {
            self.crew.end(node);
            self.fail(context, attempt, failure);
        }
        self.bury(context, node);
        self.dispatch(context);
    }

    /// Removes a dead worker. Requeues its running task, and the maps whose output was lost with
    /// it.
    fn bury(&mut self, context: Lent<'_, '_, R>, node: NodeId) {
        let Some(member) = self.crew.remove(node) else { return };
        if self.tasks.end().is_some() {
            return;
        }
        if let Some(at) = member.at {
            let task = at.attempt.task;
            self.wait_again(task);
            let deaths = self.deaths.entry(task).or_default();
            *deaths += 1;
            if *deaths >= self.config.max_deaths {
                let what = format!("{deaths} workers were lost while they were at it");
                return self.end(context, End::Failed(at.attempt, Failure::Fatal(what)));
            }
        }
        let needs_maps = !self.tasks.is_done(Phase::Reduce);
        if needs_maps {
            let holder = Some(Holder { node, life: member.life });
            let results = self.tasks.results(Phase::Map).map(|(source, _)| source);
            let lost = results.filter(|source| source.holder == holder);
            let lost: Vec<_> = lost.map(|source| source.attempt).collect();
            lost.into_iter().for_each(|attempt| self.lose(context, attempt));
        }
    }

    /// Handles the periodic check: removes silent workers and assigns work.
    pub(crate) fn look(&mut self, context: Lent<'_, '_, R>) {
        let now = context.now();
        let silence = Duration::from_millis(self.config.silence_ms);
        if now.since(self.looked) > silence / 2 {
            self.crew.excuse(now);
        }
        self.looked = now;
        while let Some(node) = self.crew.silent(now, silence) {
            self.bury(context, node);
        }
        if self.tasks.end().is_none() {
            context.set_timer(Timer::Look, self.config.heartbeat());
            self.dispatch(context);
        }
    }

    /// Assigns tasks to idle workers.
    fn dispatch(&mut self, context: Lent<'_, '_, R>) {
        while self.tasks.end().is_none()
            && let Some(node) = self.crew.free()
            && let Some(task) = self.next(context.now())
        {
            self.waiting.remove(&task);
            self.issued += 1;
            let attempt = Attempt { task, epoch: self.tasks.epoch(), nth: self.issued };
            self.crew.begin(node, attempt, context.now());
            let work = self.work(attempt);
            self.order(context, node, Order::Run(work));
        }
    }

    /// The next task to issue: maps, then reduces, then a backup attempt of a slow task.
    fn next(&self, now: Instant) -> Option<Task> {
        let first = self.waiting.first().copied();
        let slowest = || {
            let after = Duration::from_millis(self.config.backup_after_ms);
            self.crew.slowest(now, after, |task| self.size(task))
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
