//! A state machine with its duties, on a log that commits at once.

use std::fmt::Debug;
use std::time::Duration;

use bytes::Bytes;
use serde::Serialize;
use synod_consensus::{Batch, Epoch, Index, Outcome, Payload, StateMachine};
use synod_engine::Instant;
use synod_replica::{Answer, Duties, Effect, InteractiveDuties, Orders, Outbox, Replica};

use crate::Extremes;

/// The leader of a service.
#[allow(missing_debug_implementations, reason = "states and duties need not be printable")]
pub struct Leader<S: StateMachine, D: Duties<S>> {
    /// The state and the duties.
    pub replica: Replica<S, D>,
    /// The leader's clock.
    pub now: Instant,
    pub epoch: Epoch,
}

impl<S: StateMachine<Response: Debug, Answer: Debug>, D: Duties<S>> Leader<S, D> {
    /// Starts to lead with `state`.
    pub fn new(state: S) -> Self {
        let replica = Replica::new(state, Index::ZERO);
        let mut leader = Self { replica, now: Instant::START, epoch: Epoch(0) };
        leader.lead();
        leader
    }

    fn lead(&mut self) {
        self.epoch = self.epoch.next();
        self.replica.lead(Some(self.epoch));
        self.wait(Duration::ZERO);
    }

    /// Applies an encoded command, after the questions that a server asks before it proposes.
    ///
    /// # Panics
    /// If the state machine does.
    pub fn apply(&mut self, command: impl Into<Bytes>) -> S::Response {
        let command = command.into();
        let state = self.replica.state();
        let costs = (state.growth_bytes(&command), state.memory_bytes());
        std::hint::black_box((costs, state.is_brief(&command), S::uses_disk_reserve(&command)));

        let index = self.replica.applied().next();
        let batch = Batch::new(index, self.epoch, [Payload::Command(command)]);
        let mut answer = None;
        let committed =
            self.replica.commit(&batch, vec![(index, ())], |(), own| answer = Some(own));
        let (Ok(()), Some(Answer::Written(Outcome::Done(response)))) = (committed, answer) else {
            unreachable!("the next command is applied and answered");
        };
        response
    }

    /// Applies a client's command.
    pub fn send(
        &mut self,
        command: &(impl Serialize + Debug),
        extremes: &mut Extremes,
    ) -> S::Response {
        extremes.sending(command);
        let response = self.apply(synod_codec::to_vec(command));
        extremes.received(&response);
        response
    }

    /// Answers a client's query.
    pub fn ask(&mut self, query: &S::Query, extremes: &mut Extremes) -> S::Answer
    where
        S::Query: Debug,
    {
        extremes.sending(query);
        let answer = self.replica.read(query);
        extremes.received(&answer);
        answer
    }

    /// Lets time pass, and applies what the duties propose.
    pub fn wait(&mut self, pause: Duration) {
        self.now = self.now + pause;
        let mut proposals = Vec::new();
        self.replica.attend(self.now, |command| proposals.push(command));
        proposals.into_iter().for_each(|command| drop(self.apply(command)));
    }

    /// Continues as a new leader whose state is restored from a snapshot.
    ///
    /// # Panics
    /// If the snapshot is refused, or the restored state gives another one.
    pub fn fail_over(&mut self) {
        let chunks = |state: &S| Vec::from_iter(S::chunks(&state.freeze()));
        let saved = chunks(self.replica.state());
        let restored = self.replica.state().restore(saved.iter().cloned());
        let mut restored = restored.expect("a state machine reads its own snapshot");
        restored.installed();
        assert!(chunks(&restored).concat() == saved.concat(), "the restored state differs");

        self.replica = Replica::new(restored, self.replica.applied());
        self.lead();
    }

    /// Sometimes lets time pass, and rarely fails over. Returns whether it has failed over.
    pub fn disturb(&mut self, extremes: &mut Extremes) -> bool {
        if extremes.one_in(5) {
            self.wait(extremes.pause());
        }
        let fails_over = extremes.one_in(60);
        if fails_over {
            self.fail_over();
        }
        fails_over
    }
}

impl<S, D> Leader<S, Unconfirmed<D>>
where
    S: StateMachine<Response: Debug, Answer: Debug>,
    D: InteractiveDuties<S>,
{
    /// Gives the duties an input, applies what they propose, and returns their outputs.
    ///
    /// # Panics
    /// If the duties do not run.
    pub fn exchange(&mut self, input: D::Input) -> Vec<D::Output> {
        self.replica.set_time(self.now);
        let run = self.replica.run().expect("the duties run");
        self.replica.receive(run, input).expect("the run is the current one");

        // The second round releases the outputs that waited for the log.
        let mut outbox = Outbox::default();
        let mut outputs = Vec::new();
        for _ in 0..2 {
            let mut proposals = Vec::new();
            outbox.attend(&mut self.replica, self.now, |effect| match effect {
                Effect::Propose(command) => proposals.push(command),
                Effect::Output(output) => outputs.push(output),
                Effect::Started(_) | Effect::Ended | Effect::Confirm(_) => {}
            });
            proposals.into_iter().for_each(|command| drop(self.apply(command)));
        }
        outputs
    }
}

/// Interactive duties whose outputs need no confirmation of the leadership.
#[derive(Debug)]
pub struct Unconfirmed<D>(pub D);

impl<S: StateMachine, D: Duties<S>> Duties<S> for Unconfirmed<D> {
    type Timer = D::Timer;

    fn begin(epoch: Epoch) -> Option<Bytes> {
        D::begin(epoch)
    }

    fn has_begun(state: &S, epoch: Epoch) -> bool {
        D::has_begun(state, epoch)
    }

    fn start(state: &S, orders: &mut Orders<D::Timer>) -> Self {
        Self(D::start(state, orders))
    }

    fn applied(&mut self, response: &S::Response, orders: &mut Orders<D::Timer>) {
        self.0.applied(response, orders);
    }

    fn fired(&mut self, state: &S, timer: D::Timer, orders: &mut Orders<D::Timer>) {
        self.0.fired(state, timer, orders);
    }

    fn asked(
        &mut self,
        state: &S,
        query: &S::Query,
        orders: &mut Orders<D::Timer>,
    ) -> Option<S::Answer> {
        self.0.asked(state, query, orders)
    }
}

impl<S: StateMachine, D: InteractiveDuties<S>> InteractiveDuties<S> for Unconfirmed<D> {
    type Input = D::Input;
    type Output = D::Output;

    const CONFIRMS_OUTPUTS: bool = false;

    fn receive(&mut self, state: &S, input: D::Input, orders: &mut Orders<D::Timer>) {
        self.0.receive(state, input, orders);
    }

    fn flush(&mut self, state: &S, orders: &mut Orders<D::Timer>, outputs: &mut Vec<D::Output>) {
        self.0.flush(state, orders, outputs);
    }
}
