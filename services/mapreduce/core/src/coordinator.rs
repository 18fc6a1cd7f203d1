//! The coordinator of one job on one machine: connects the scheduler with workers that run one
//! attempt each.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use synod_engine::{Context, Instant, NodeId, SmallMap};

use crate::rules::Rules;
use crate::scheduler::Scheduler;
use crate::{
    Attempt, Config, Doing, End, Event, Fact, Failure, Holder, Message, Node, Order, Tasks, Timer,
};

/// The coordinator's state. Only the scheduler's tasks survive a restart.
#[derive(Clone, Debug)]
pub(crate) struct Coordinator {
    config: Arc<Config>,
    pub(crate) scheduler: Scheduler,
    pub(crate) members: SmallMap<NodeId, Member>,
    last_check: Instant,
}

/// A known worker.
#[derive(Clone, Hash, Debug)]
pub(crate) struct Member {
    id: Holder,
    last_report: Instant,
    /// The attempt assigned to the worker, if any.
    pub(crate) attempt: Option<Attempt>,
    /// Whether the worker last reported that it is idle.
    is_free: bool,
}

impl Coordinator {
    pub(crate) fn new(config: Arc<Config>) -> Self {
        let tasks = Tasks::new(config.maps.len(), config.reduces);
        let scheduler = Scheduler::new(config.clone(), tasks);
        Self { config, scheduler, members: SmallMap::new(), last_check: Instant::START }
    }

    pub(crate) fn start(&mut self, context: &mut Context<'_, Node>) {
        self.last_check = context.now();
        if let Some(end) = self.scheduler.tasks.end() {
            // Repeat the event: the user may have missed it before the restart.
            context.emit(Event::Ended(end.clone()));
            return;
        }
        self.scheduler.start();
        for source in self.scheduler.tasks.sources().iter() {
            if let Some(holder) = source.holder {
                self.register(holder, context.now());
            }
        }
        context.set_timer(Timer::Look, self.config.heartbeat());
        self.persist(context);
    }

    /// Adds a worker, or resets its timeout.
    fn register(&mut self, id: Holder, now: Instant) -> &mut Member {
        let new = Member { id, last_report: now, attempt: None, is_free: false };
        let member = self.members.entry(id.node).or_insert(new);
        member.last_report = now;
        member
    }

    /// Persists the scheduler's new facts, and stops the attempts that it no longer wants.
    fn persist(&mut self, context: &mut Context<'_, Node>) {
        for fact in self.scheduler.take_facts() {
            context.persist(fact.clone());
            if let Fact::Ended(end) = fact {
                context.emit(Event::Ended(end));
                context.cancel_timer(Timer::Look);
                self.members
                    .values()
                    .for_each(|member| self.order(context, member.id, Order::Leave));
            }
        }
        let running = self.scheduler.running();
        let unwanted = self.members.values_mut().filter_map(|member| {
            Some((member.id, member.attempt.take_if(|attempt| !running.contains_key(attempt))?))
        });
        for (worker, attempt) in unwanted.collect::<Vec<_>>() {
            self.order(context, worker, Order::Drop(attempt));
        }
    }

    fn order(&self, context: &mut Context<'_, Node>, worker: Holder, order: Order) {
        let message = Message::Order(worker.life, order);
        if self.config.rules.results_are_durable_before_use() {
            context.send(worker.node, message);
        } else {
            context.send_now(worker.node, message);
        }
    }

    pub(crate) fn on_report(
        &mut self,
        context: &mut Context<'_, Node>,
        worker: Holder,
        doing: Doing,
    ) {
        let now = context.now();
        if self.members.get(&worker.node).is_some_and(|known| known.id != worker) {
            self.remove_worker(worker.node);
            self.persist(context);
        }
        let member = self.register(worker, now);
        member.is_free = doing == Doing::Free;
        let assigned = member.attempt;
        if self.scheduler.has_ended() {
            return self.order(context, worker, Order::Leave);
        }
        let Some(attempt) = doing.attempt() else {
            match assigned {
                // The order was lost or is in flight. Repeating it is harmless.
                Some(attempt) if self.scheduler.may_begin(attempt.task) => {
                    let work = self.scheduler.work(attempt);
                    self.order(context, worker, Order::Run(work));
                }
                Some(attempt) => self.scheduler.withdraw(attempt),
                None => {}
            }
            return self.dispatch(context);
        };
        // A worker with an assignment cannot adopt a second attempt.
        let is_wanted = assigned.is_none_or(|assigned| assigned == attempt)
            && self.scheduler.claim(now, worker, attempt);
        if is_wanted {
            self.register(worker, now).attempt = Some(attempt);
        }
        match doing {
            Doing::Running(_, done) if is_wanted => self.scheduler.progress(attempt, done),
            Doing::Done(_, output) if is_wanted || !self.config.rules.first_result_stands() => {
                self.scheduler.complete(now, worker, attempt, output);
            }
            Doing::Failed(_, failure) if is_wanted => self.scheduler.fail(attempt, failure),
            Doing::Free | Doing::Running(..) | Doing::Done(..) | Doing::Failed(..) => {}
        }
        self.dispatch(context);
        if !is_wanted {
            self.order(context, worker, Order::Drop(attempt));
        }
    }

    /// Ends the job at the user's request.
    pub(crate) fn cancel(&mut self, context: &mut Context<'_, Node>) {
        self.scheduler.end(End::Cancelled);
        self.persist(context);
    }

    /// Handles a worker's exit reported by its host. A `failure` means that its task killed it.
    pub(crate) fn on_exit(
        &mut self,
        context: &mut Context<'_, Node>,
        node: NodeId,
        failure: Option<Failure>,
    ) {
        let attempt = self.members.get(&node).and_then(|member| member.attempt);
        if let (Some(attempt), Some(failure)) = (attempt, failure) {
            self.scheduler.fail(attempt, failure);
        }
        self.remove_worker(node);
        self.dispatch(context);
    }

    fn remove_worker(&mut self, node: NodeId) {
        if let Some(member) = self.members.remove(&node) {
            self.scheduler.remove_worker(member.id);
        }
    }

    /// Handles the periodic check: removes silent workers and assigns work.
    pub(crate) fn check_workers(&mut self, context: &mut Context<'_, Node>) {
        let now = context.now();
        let silence = Duration::from_millis(self.config.silence_ms);
        if now.since(self.last_check) > silence / 2 {
            // The coordinator itself was paused.
            self.members.values_mut().for_each(|member| member.last_report = now);
        }
        self.last_check = now;
        let silent =
            self.members.iter().filter(|(_, member)| now.since(member.last_report) > silence);
        for node in silent.map(|(node, _)| *node).collect::<Vec<_>>() {
            self.remove_worker(node);
        }
        if !self.scheduler.has_ended() {
            context.set_timer(Timer::Look, self.config.heartbeat());
        }
        self.dispatch(context);
    }

    /// Persists what has changed, and assigns tasks to idle workers: maps, then reduces, then
    /// backup attempts.
    fn dispatch(&mut self, context: &mut Context<'_, Node>) {
        self.persist(context);
        let now = context.now();
        let is_idle = |member: &&mut Member| member.is_free && member.attempt.is_none();
        while let Some(member) = self.members.values_mut().find(is_idle) {
            let first = self.scheduler.ready().next();
            let Some(task) = first.or_else(|| self.scheduler.straggler(now)) else { return };
            let (worker, attempt) = (member.id, self.scheduler.issue(now, member.id, task));
            member.attempt = Some(attempt);
            let work = self.scheduler.work(attempt);
            self.order(context, worker, Order::Run(work));
        }
    }
}
