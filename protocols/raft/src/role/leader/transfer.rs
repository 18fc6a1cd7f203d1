//! Leadership transfer (thesis §3.10). The leader stops appending, brings its successor up to date,
//! and asks it to campaign at once.
//!
//! The leader keeps its role until it receives a message of a later term. New proposals wait,
//! within the usual limits. They are appended if the leader abandons the transfer after an election
//! timeout. Otherwise they are refused, naming the successor.
//!
//! A transfer request ends exactly once: when the next leader is known, or when no node took over.
//! The successor may still campaign after the leader abandoned the transfer. That is safe. It costs
//! one election, unless the successor received another entry in between.
//!
//! Next: `elections.rs` for the successor's side, [`Takeover`](synod_log::Takeover) for transfers
//! by priority.

use synod_consensus::Event;
use synod_engine::{NodeId, Token};
use synod_log::{Standing, Successor, TakeoverTarget, Transfer};

use crate::progress::Progress;
use crate::role::Leader;
use crate::state::{Context, State};
use crate::{Message, Rules, Timer};

impl Leader {
    /// Transfers leadership to `successor`, or to the best eligible member. Requests are not
    /// queued: while one is in progress the next is refused. A transfer that the leader started
    /// itself is overridden.
    pub(crate) fn transfer<R: Rules>(
        &mut self,
        state: &State<R>,
        context: &mut Context<'_, R>,
        token: Token,
        successor: Option<NodeId>,
    ) {
        if successor == Some(state.me()) {
            return context.emit_now(Event::Transferred { token });
        }
        let (under_way, last) = (self.transfer.as_ref(), state.log.last().index);
        match Transfer::choose(under_way, successor, self.successors(state), last) {
            Ok(successor) => self.begin_transfer(state, context, successor, Some(token)),
            Err(refusal) => context.emit_now(Event::Refused { token, refusal }),
        }
    }

    /// Starts a transfer. No proposals are appended until it ends.
    pub(super) fn begin_transfer<R: Rules>(
        &mut self,
        state: &State<R>,
        context: &mut Context<'_, R>,
        successor: NodeId,
        token: Option<Token>,
    ) {
        context.set_timer(Timer::Transfer, state.config.timing.election_timeout_min());
        self.transfer = Some(Transfer::to(successor, token));
    }

    /// Asks the successor to campaign once it has the whole log durably. Repeats at each heartbeat,
    /// since the message may be lost.
    pub(super) fn call_successor<R: Rules>(
        &mut self,
        state: &State<R>,
        context: &mut Context<'_, R>,
    ) {
        let Some(transfer) = &mut self.transfer else { return };
        let (successor, last) = (transfer.successor(), state.log.last());
        let progress = self.followers.get(&successor);
        if progress.is_some_and(|progress| progress.matched == last.index) && transfer.call() {
            context.send_now(successor, Message::TimeoutNow { term: state.term(), last });
            if state.rules().handover_ends_lease() {
                self.promises.give_up();
            }
        }
    }

    /// Allows the request to the successor to be resent after a heartbeat.
    pub(super) fn call_again(&mut self) {
        if let Some(transfer) = &mut self.transfer {
            transfer.call_again();
        }
    }

    /// Abandons a transfer that timed out. This node remains leader.
    pub(crate) fn give_up_transfer<R: Rules>(&mut self, context: &mut Context<'_, R>) {
        context.emit_all_now(self.transfer.take().and_then(Transfer::give_up));
    }

    /// Cancels the transfer that `token` requested. Returns whether there was one.
    pub(super) fn cancel_transfer<R: Rules>(
        &mut self,
        context: &mut Context<'_, R>,
        token: Token,
    ) -> bool {
        let cancelled = self.transfer.take_if(|transfer| transfer.is_for(token));
        if let Some(transfer) = cancelled {
            context.cancel_timer(Timer::Transfer);
            context.emit_all_now(transfer.cancel());
            return true;
        }
        false
    }

    /// Starts a transfer if a voter of higher priority has been eligible for long enough. Called at
    /// each heartbeat.
    pub(super) fn yield_to_priority<R: Rules>(
        &mut self,
        state: &State<R>,
        context: &mut Context<'_, R>,
    ) {
        let Some(wait_ms) = state.config.priority_takeover_ms else { return };
        let wait = wait_ms.div_ceil(state.config.timing.heartbeat_ms);
        let target = self.takeover_target(state);
        if let Some(target) = self.takeover.heartbeat(target, wait, self.transfer.as_ref()) {
            self.begin_transfer(state, context, target, None);
        }
    }

    /// The best voter of higher priority.
    pub(super) fn takeover_target<R: Rules>(&self, state: &State<R>) -> Option<TakeoverTarget> {
        TakeoverTarget::among(self.successors(state), state.members.priority(state.me()))
    }

    /// The members that are eligible to succeed this leader.
    pub(super) fn successors<R: Rules>(
        &self,
        state: &State<R>,
    ) -> impl Iterator<Item = Successor> + Clone {
        state.members.successors(state.me(), |node| self.standing(node))
    }

    /// A follower's replication progress.
    pub(super) fn standing(&self, node: NodeId) -> Option<Standing> {
        self.followers.get(&node).map(Progress::standing)
    }
}
