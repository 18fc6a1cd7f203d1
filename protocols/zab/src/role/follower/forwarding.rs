//! A follower or observer forwards its user's proposals to the leader (decision 0007).
//!
//! Every proposal ends in one of three ways. It is committed when this node reports its entry. It
//! is refused if the leader refuses it or it was never sent. Its outcome is unknown if the leader
//! or the answer is lost.

use alloc::vec::Vec;

use bytes::Bytes;
use synod_consensus::{Event, Refusal};
use synod_engine::Token;
use synod_log::Answer;

use crate::role::Follower;
use crate::state::{Context, State};
use crate::{Message, Rules, Timer};

impl Follower {
    /// Queues a command for the next flush to forward to the leader.
    pub(crate) fn forward<R: Rules>(
        &mut self,
        state: &State<R>,
        context: &mut Context<'_, R>,
        token: Token,
        command: Bytes,
    ) {
        let config = &state.config;
        let taken = if config.forward_proposals && self.serves() {
            self.forwards.gather(token, command, &config.bounds)
        } else {
            Err(Refusal::NotLeader { leader: self.known_leader() })
        };
        if let Err(refusal) = taken {
            context.emit_now(Event::Refused { token, refusal });
        }
    }

    /// Sends the queued proposals to the leader.
    pub(super) fn send_forwards<R: Rules>(
        &mut self,
        state: &State<R>,
        context: &mut Context<'_, R>,
    ) {
        let (epoch, max_bytes) = (state.epoch(), state.config.bounds.max_append_bytes);
        while let Some(parcel) = self.forwards.parcel(context.random(), max_bytes) {
            let (lane, first, commands) = parcel;
            context.send_now(self.leader, Message::Request { epoch, lane, first, commands });
        }
        self.time_forwards(state, context);
    }

    /// Handles the leader's answers to forwarded proposals.
    pub(crate) fn forwards_answered<R: Rules>(
        &mut self,
        state: &State<R>,
        context: &mut Context<'_, R>,
        lane: u64,
        first: u64,
        answers: Vec<Answer>,
    ) {
        context.emit_all_now(self.forwards.answered(lane, first, answers, state.commit));
    }

    /// Ends the forwarded proposals whose answer has timed out. Runs once per heartbeat interval.
    pub(crate) fn forward_timeout<R: Rules>(
        &mut self,
        state: &State<R>,
        context: &mut Context<'_, R>,
    ) {
        context.emit_all_now(self.forwards.heartbeat_passed());
        self.time_forwards(state, context);
    }

    fn time_forwards<R: Rules>(&mut self, state: &State<R>, context: &mut Context<'_, R>) {
        if self.forwards.starts_timer() {
            context.set_timer(Timer::Forward, state.config.heartbeat());
        }
    }
}
