//! Reads at a follower or learner: the leader supplies the read index, and the local state machine
//! answers (thesis §6.4).
//!
//! A read is ready once all entries up to its index are reported as committed. It is refused if the
//! leader refuses it or is lost. A request that is unanswered for a heartbeat interval is resent.
//! After an election timeout without an answer, its reads are refused.

use synod_consensus::{Event, Refusal};
use synod_engine::{NodeId, Token};
use synod_log::{ReadId, ReadResult};

use crate::role::Follower;
use crate::state::{Context, State};
use crate::{Message, Rules, Timer};

impl Follower {
    /// Queues a linearizable read. The next flush requests its index from the leader.
    pub(crate) fn read<R: Rules>(
        &mut self,
        state: &State<R>,
        context: &mut Context<'_, R>,
        token: Token,
    ) {
        let taken = match self.leader {
            Some(_) => self.reads.ask(token, state.config.bounds.max_pending_reads),
            None => Err(Refusal::NotLeader { leader: None }),
        };
        if let Err(refusal) = taken {
            context.emit_now(Event::Refused { token, refusal });
        }
    }

    /// Asks the leader once for all reads that wait.
    pub(super) fn ask_for_reads<R: Rules>(
        &mut self,
        state: &mut State<R>,
        context: &mut Context<'_, R>,
    ) {
        if let Some(leader) = self.leader
            && let Some(id) = self.reads.next(&mut state.read_ids, context.random())
        {
            context.send_now(leader, Message::ReadIndex { term: state.term(), id });
            self.time_reads(state, context);
        }
    }

    /// Handles the leader's answer to a read-index request.
    pub(crate) fn reads_answered<R: Rules>(
        &mut self,
        state: &State<R>,
        context: &mut Context<'_, R>,
        from: NodeId,
        id: ReadId,
        result: ReadResult,
    ) {
        if self.leader == Some(from) {
            let is_fresh = state.rules().read_answer_is_fresh();
            context.emit_all_now(self.reads.answered(id, result, is_fresh));
            context.emit_all_now(self.reads.ready(state.commit));
        }
    }

    /// Marks unanswered read-index requests for resending at the next flush. Runs once per
    /// heartbeat interval.
    pub(crate) fn read_timeout<R: Rules>(
        &mut self,
        state: &State<R>,
        context: &mut Context<'_, R>,
    ) {
        let config = &state.config;
        let timeout_heartbeats =
            config.timing.election_timeout_max_ms.div_ceil(config.timing.heartbeat_ms);
        context.emit_all_now(self.reads.heartbeat_passed(timeout_heartbeats, self.leader));
        self.time_reads(state, context);
    }

    fn time_reads<R: Rules>(&mut self, state: &State<R>, context: &mut Context<'_, R>) {
        if self.reads.starts_timer() {
            context.set_timer(Timer::Read, state.config.timing.heartbeat());
        }
    }
}
