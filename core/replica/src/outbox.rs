//! Holds the outputs of [`InteractiveDuties`] until leadership is confirmed.

use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;
use synod_consensus::StateMachine;
use synod_engine::Instant;

use crate::{InteractiveDuties, Replica, Run};

/// Delay before a refused confirmation is requested again.
const CONFIRM_RETRY: Duration = Duration::from_millis(20);

/// An action that a driver must take for interactive duties. Effects are performed in order.
#[derive(PartialEq, Eq, Debug)]
pub enum Effect<O> {
    /// Notify the server that this run has started and takes inputs.
    Started(Run),
    /// Pass this output to the server.
    Output(O),
    /// Notify the server that the run has ended.
    Ended,
    /// Pass this command to [`Callers::propose`](crate::Callers::propose).
    Propose(Bytes),
    /// Pass this round to [`Callers::confirm`](crate::Callers::confirm).
    Confirm(Round),
}

/// Identifies a request to confirm leadership.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Round(u64);

/// The result of a request to confirm leadership, for [`Outbox::confirmed`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Confirmation {
    pub(crate) round: Round,
    /// Whether the read became ready. Otherwise it was refused.
    pub(crate) is_ready: bool,
}

/// The outputs of the current run that are not released yet. At most one confirmation is in flight
/// per run, and it covers all outputs that were produced before it.
pub struct Outbox<O> {
    /// The run of which the server was notified.
    run: Option<Run>,
    outputs: Vec<O>,
    /// The number of outputs at the front that are confirmed.
    confirmed: usize,
    /// The number of outputs at the front that the round in flight covers, or zero.
    in_flight: usize,
    last_round: Round,
    /// The time before which no round starts, after a refusal.
    retry_at: Option<Instant>,
}

impl<O> Default for Outbox<O> {
    fn default() -> Self {
        Self {
            run: None,
            outputs: Vec::new(),
            confirmed: 0,
            in_flight: 0,
            last_round: Round::default(),
            retry_at: None,
        }
    }
}

impl<O> Outbox<O> {
    /// Records the result of a round. The next call of [`attend`](Self::attend) releases the
    /// outputs, if their run has not ended.
    ///
    /// The replica must have done all work that precedes the read. A ready read alone proves
    /// nothing, because a deposed leader can forward it before it reports its new role.
    pub fn confirmed(&mut self, now: Instant, confirmation: Confirmation) {
        // A round of an earlier run began before the current outputs existed, and proves nothing
        // about them.
        if confirmation.round != self.last_round || self.in_flight == 0 {
            return;
        }

        let covered = core::mem::take(&mut self.in_flight);
        if confirmation.is_ready {
            self.confirmed = covered;
        } else {
            // The outputs stay. If leadership is lost, the end of the run drops them.
            self.retry_at = Some(now + CONFIRM_RETRY);
        }
    }

    /// Replaces [`Replica::attend`] for interactive duties. Call it after each piece of work, input
    /// and confirmation, and again at the returned time.
    pub fn attend<S: StateMachine, D: InteractiveDuties<S, Output = O>>(
        &mut self,
        replica: &mut Replica<S, D>,
        now: Instant,
        mut perform: impl FnMut(Effect<O>),
    ) -> Option<Instant> {
        const { assert!(D::MAX_INPUTS > 0 && D::MAX_OUTPUTS > 0, "the queues need room") };

        // The outputs of a run that has ended are dropped before any can be released.
        self.follow(replica.run(), &mut perform);

        let flush = |duties: &mut D, state: &S, orders: &mut _| {
            let mut outputs = Vec::new();
            duties.flush(state, orders, &mut outputs);
            self.outputs.append(&mut outputs);

            // A leader without a majority gets no confirmations. Dropping single outputs would
            // leave a silent gap, whereas the server is notified of a restart.
            if self.outputs.len() - self.confirmed > D::MAX_OUTPUTS {
                orders.restart();
            }
        };
        let next = replica.attend_with(now, flush, |command| perform(Effect::Propose(command)));

        if !D::CONFIRMS_OUTPUTS {
            self.confirmed = self.outputs.len();
        }
        let confirmed = core::mem::take(&mut self.confirmed);
        self.outputs.drain(..confirmed).for_each(|output| perform(Effect::Output(output)));

        // The duties may have restarted during this call.
        self.follow(replica.run(), &mut perform);

        // One round confirms all outputs so far, as one round of heartbeats serves all waiting
        // reads (Raft thesis §6.4). Later outputs need a round that begins after them.
        self.retry_at.take_if(|at| *at <= now);
        if self.in_flight == 0 && self.retry_at.is_none() && !self.outputs.is_empty() {
            self.last_round.0 += 1;
            self.in_flight = self.outputs.len();
            perform(Effect::Confirm(self.last_round));
        }
        next.into_iter().chain(self.retry_at).min()
    }

    /// Reports a change of the run, and drops the outputs of the old one.
    fn follow(&mut self, run: Option<Run>, perform: &mut impl FnMut(Effect<O>)) {
        if run == self.run {
            return;
        }
        if self.run.is_some() {
            perform(Effect::Ended);
        }

        // Round numbers continue across runs, so a late result cannot match a new round.
        *self = Self { run, last_round: self.last_round, ..Self::default() };
        if let Some(run) = run {
            perform(Effect::Started(run));
        }
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec;

    use synod_consensus::{Epoch, Index};

    use super::*;
    use crate::{Duties, NotLeader, Orders};

    /// Duties that output each input.
    struct Echo(Vec<u8>);

    impl Duties<()> for Echo {
        type Timer = ();

        fn begin(_: Epoch) -> Option<Bytes> {
            None
        }

        fn has_begun((): &(), _: Epoch) -> bool {
            true
        }

        fn start((): &(), _: &mut Orders<()>) -> Self {
            Self(Vec::new())
        }

        fn applied(&mut self, (): &(), _: &mut Orders<()>) {}
        fn fired(&mut self, (): &(), (): (), _: &mut Orders<()>) {}
    }

    impl InteractiveDuties<()> for Echo {
        type Input = u8;
        type Output = u8;
        const MAX_OUTPUTS: usize = 3;

        fn receive(&mut self, (): &(), input: u8, _: &mut Orders<()>) {
            self.0.push(input);
        }

        fn flush(&mut self, (): &(), _: &mut Orders<()>, outputs: &mut Vec<u8>) {
            outputs.append(&mut self.0);
        }
    }

    struct Leader {
        replica: Replica<(), Echo>,
        outbox: Outbox<u8>,
        now: Instant,
    }

    impl Leader {
        /// A leader in epoch 1 whose duties have started.
        fn new() -> Self {
            let replica = Replica::new((), Index::ZERO);
            let mut leader = Self { replica, outbox: Outbox::default(), now: Instant::START };
            leader.replica.lead(Some(Epoch(1)));
            assert_eq!(leader.send(&[]), [Effect::Started(leader.run())]);
            leader
        }

        fn run(&self) -> Run {
            self.replica.run().unwrap()
        }

        fn send(&mut self, inputs: &[u8]) -> Vec<Effect<u8>> {
            inputs.iter().for_each(|input| self.replica.receive(self.run(), *input).unwrap());
            let mut effects = Vec::new();
            self.outbox.attend(&mut self.replica, self.now, |effect| effects.push(effect));
            effects
        }

        fn confirm(&mut self, round: u64, is_ready: bool) -> Vec<Effect<u8>> {
            let confirmation = Confirmation { round: Round(round), is_ready };
            self.outbox.confirmed(self.now, confirmation);
            self.send(&[])
        }
    }

    #[test]
    fn an_output_waits_for_a_round_that_starts_after_it() {
        let mut leader = Leader::new();
        assert_eq!(leader.send(&[7]), [Effect::Confirm(Round(1))]);
        assert_eq!(leader.send(&[8]), []);
        assert_eq!(leader.confirm(1, true), [Effect::Output(7), Effect::Confirm(Round(2))]);
        assert_eq!(leader.confirm(2, false), [], "a refused round is repeated after a delay");
        leader.now = leader.now + CONFIRM_RETRY;
        assert_eq!(leader.send(&[]), [Effect::Confirm(Round(3))]);
        leader.replica.lead(None);
        assert_eq!(leader.confirm(3, true), [Effect::Ended], "the run ended before the read");
    }

    #[test]
    fn inputs_outputs_and_rounds_of_an_ended_run_are_dropped() {
        let mut leader = Leader::new();
        let first = leader.run();
        leader.send(&[1, 2, 3]);
        let effects = leader.send(&[4]);
        assert_eq!(effects, vec![Effect::Ended, Effect::Started(leader.run())], "over the limit");
        assert_eq!(leader.replica.receive(first, 5), Err(NotLeader));
        assert_eq!(leader.send(&[6]), [Effect::Confirm(Round(2))]);
        assert_eq!(leader.confirm(1, true), []);
        assert_eq!(leader.confirm(2, true), [Effect::Output(6)]);
        leader.replica.lead(None);
        assert_eq!(leader.send(&[]), [Effect::Ended]);
    }
}
