//! A replica whose leader runs [`InteractiveDuties`], and the simulated server that uses them.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use synod_consensus::{Event, Membership, StateMachine, Task};
use synod_engine::{Blob, Instant, NodeId, TaskId};
use synod_replica::{Confirmation, Effect, InteractiveDuties, Leadership, NotLeader, Outbox, Run};

use super::{Answer, Call, Log, Replica, Replicated};
use crate::{App, AppContext, Caller, Rng};

/// The server in front of interactive duties with inputs `I` and outputs `O`. It translates the
/// calls of clients into inputs, and outputs into answers. Each node has one, which a crash destroys.
pub trait Front<I, O>: Default {
    type Call;
    /// A message to a client.
    type Answer;

    fn call(&mut self, port: &mut Port<'_, I, Self::Answer>, caller: Caller, call: Self::Call);

    fn output(&mut self, port: &mut Port<'_, I, Self::Answer>, output: O);

    /// Called when a run of the duties has started on this node.
    fn started(&mut self, port: &mut Port<'_, I, Self::Answer>) {
        let _ = port;
    }

    /// Called when that run has ended. Its inputs that have caused no output never will.
    fn ended(&mut self, port: &mut Port<'_, I, Self::Answer>) {
        let _ = port;
    }

    fn members_changed(&mut self, port: &mut Port<'_, I, Self::Answer>) {
        let _ = port;
    }
}

/// A [`Front`]'s access to its node for the duration of one callback. `A` is its answer type.
pub struct Port<'a, I, A> {
    node: NodeId,
    now: Duration,
    leadership: Leadership,
    members: &'a Arc<Membership>,
    rng: &'a mut Rng,
    run: Option<Run>,
    inputs: &'a mut Vec<(Run, I)>,
    answers: Vec<(Caller, A)>,
}

impl<I, A> Port<'_, I, A> {
    pub fn node(&self) -> NodeId {
        self.node
    }

    /// Virtual time since the simulation began.
    pub fn now(&self) -> Duration {
        self.now
    }

    /// The leadership, as far as this node knows.
    pub fn leadership(&self) -> Leadership {
        self.leadership
    }

    /// The members, as far as this node knows.
    pub fn members(&self) -> &Arc<Membership> {
        self.members
    }

    /// The random stream that all apps share.
    pub fn rng(&mut self) -> &mut Rng {
        self.rng
    }

    /// Queues an input for the duties. The queue is emptied after each callback, so it has no limit.
    /// Errors: the duties do not run on this node.
    pub fn send(&mut self, input: I) -> Result<(), NotLeader> {
        self.inputs.push((self.run.ok_or(NotLeader)?, input));
        Ok(())
    }

    /// Sends a message to a client. A call may be answered any number of times. Messages may be
    /// delayed, reordered or lost.
    pub fn answer(&mut self, caller: Caller, answer: A) {
        self.answers.push((caller, answer));
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FrontedCall<Q, C> {
    Replica(Call<Q>),
    Front(C),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FrontedAnswer<R, A, F> {
    Replica(Answer<R, A>),
    Front(F),
}

impl<R, A, F> From<Answer<R, A>> for FrontedAnswer<R, A, F> {
    fn from(answer: Answer<R, A>) -> Self {
        Self::Replica(answer)
    }
}

/// A [`Replica`] with the interactive duties `D` and their server `F`.
pub struct Fronted<S: StateMachine, D: InteractiveDuties<S>, F> {
    replica: Replica<S, D>,
    outbox: Outbox<D::Output>,
    /// Results of confirmations, each with the number of pieces of work that must be done first.
    confirmations: VecDeque<(usize, Confirmation)>,
    front: F,
    /// The run of which the front was notified.
    run: Option<Run>,
    inputs: Vec<(Run, D::Input)>,
}

impl<S: StateMachine, D: InteractiveDuties<S>, F> Fronted<S, D, F> {
    pub fn replica(&self) -> &Replica<S, D> {
        &self.replica
    }

    /// The simulated server that translates between clients and the duties.
    pub fn front(&self) -> &F {
        &self.front
    }
}

impl<S, D, F, E> App<E> for Fronted<S, D, F>
where
    S: StateMachine + Clone,
    D: InteractiveDuties<S>,
    F: Front<D::Input, D::Output>,
    E: Log,
{
    type Config = Replicated<S>;
    type Call = FrontedCall<S::Query, F::Call>;
    type Answer = FrontedAnswer<S::Response, S::Answer, F::Answer>;

    fn start(config: &Self::Config, _: &mut AppContext<'_, E, Self>) -> Self {
        let (replica, outbox) = (Replica::new(config), Outbox::default());
        Self {
            replica,
            outbox,
            confirmations: VecDeque::new(),
            front: F::default(),
            run: None,
            inputs: Vec::new(),
        }
    }

    fn event(&mut self, context: &mut AppContext<'_, E, Self>, event: Event) {
        let changes_members = matches!(event, Event::Members(_));
        self.replica.on_event(context, event);
        let work = self.replica.performed + self.replica.delayed.len();
        let ended = self.replica.log.callers.confirmations();
        self.confirmations.extend(ended.map(|confirmation| (work, confirmation)));
        if changes_members {
            self.with_front(context, F::members_changed);
        }
        self.attend(context);
    }

    fn task(&mut self, context: &mut AppContext<'_, E, Self>, id: TaskId, task: Task) {
        self.replica.on_task(context, id, task);
    }

    fn abort(&mut self, _: &mut AppContext<'_, E, Self>, id: TaskId) {
        self.replica.log.abort(id);
    }

    fn written(&mut self, context: &mut AppContext<'_, E, Self>, blob: Blob) {
        self.replica.log.written(context, blob);
    }

    fn call(&mut self, context: &mut AppContext<'_, E, Self>, caller: Caller, call: Self::Call) {
        match call {
            FrontedCall::Replica(call) => self.replica.on_call(context, caller, call),
            FrontedCall::Front(call) => {
                self.with_front(context, |front, port| front.call(port, caller, call));
                self.attend(context);
            }
        }
    }

    fn alarm(&mut self, context: &mut AppContext<'_, E, Self>, tag: u64) {
        self.replica.on_alarm(context, tag);
        self.attend(context);
    }

    fn leads(&self) -> bool {
        self.replica.log.leadership.leading_epoch().is_some()
    }
}

impl<S, D, F> Fronted<S, D, F>
where
    S: StateMachine + Clone,
    D: InteractiveDuties<S>,
    F: Front<D::Input, D::Output>,
{
    /// Runs a callback of the front and sends its answers.
    fn with_front<E: Log>(
        &mut self,
        context: &mut AppContext<'_, E, Self>,
        callback: impl FnOnce(&mut F, &mut Port<'_, D::Input, F::Answer>),
    ) {
        let mut port = Port {
            node: context.node(),
            now: context.now(),
            leadership: self.replica.log.leadership,
            members: &self.replica.members,
            rng: context.rng(),
            run: self.run,
            inputs: &mut self.inputs,
            answers: Vec::new(),
        };
        callback(&mut self.front, &mut port);
        for (caller, answer) in port.answers {
            context.answer(caller, FrontedAnswer::Front(answer));
        }
    }

    /// Runs the duties and the front in turn, until the front sends no more inputs.
    fn attend<E: Log>(&mut self, context: &mut AppContext<'_, E, Self>) {
        let now = Instant::START + context.now();
        let performed = self.replica.performed;
        while let Some((_, confirmation)) =
            self.confirmations.pop_front_if(|(work, _)| *work <= performed)
        {
            self.outbox.confirmed(now, confirmation);
        }
        loop {
            let machine = &mut self.replica.log.replica;
            machine.set_time(now);
            for (run, input) in self.inputs.drain(..) {
                // A refusal means that the run has ended, which is reported below.
                machine.receive(run, input).ok();
            }
            let mut effects = Vec::new();
            let next = self.outbox.attend(machine, now, |effect| effects.push(effect));
            self.replica.attend_at(context, next);
            effects.into_iter().for_each(|effect| self.perform(context, effect));
            if self.inputs.is_empty() {
                return;
            }
        }
    }

    fn perform<E: Log>(
        &mut self,
        context: &mut AppContext<'_, E, Self>,
        effect: Effect<D::Output>,
    ) {
        match effect {
            Effect::Started(run) => {
                self.run = Some(run);
                self.with_front(context, F::started);
            }
            Effect::Output(output) => {
                self.with_front(context, |front, port| front.output(port, output));
            }
            Effect::Ended => {
                self.run = None;
                self.with_front(context, F::ended);
            }
            Effect::Propose(command) => self.replica.propose(context, command),
            Effect::Confirm(round) => {
                let (token, request) = self.replica.log.callers.confirm(round);
                context.request(token, request);
            }
        }
    }
}
