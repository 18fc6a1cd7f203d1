//! Leadership transfer. The leader stops appending, brings its successor up to date, and asks all
//! nodes to follow the successor.
//!
//! ZAB has no transfer, but a hint is enough to add one. The choice of a node to follow does not
//! affect safety: that node must still find a quorum that accepts a later epoch and has no newer
//! history. The leader therefore names the successor and follows it too, without an election. If
//! the successor does not answer, all nodes start an election after a timeout.
//!
//! New proposals wait, within the usual limits. They are appended if the leader abandons the
//! transfer after a sync limit. Otherwise they are refused, naming the successor.
//!
//! A transfer request ends exactly once: when the next leader is known, or when no node took over.
//!
//! Next: [`Takeover`](synod_log::Takeover) for transfers by priority.

use synod_consensus::{Event, Refusal};
use synod_engine::{NodeId, Token};
use synod_log::{Standing, Successor, TakeoverTarget, Transfer};

use crate::progress::Progress;
use crate::role::{Becomes, Leader};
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
        if !self.serves() {
            let refusal = Refusal::NotLeader { leader: None };
            return context.emit_now(Event::Refused { token, refusal });
        }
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
        context.set_timer(Timer::Transfer, state.config.sync_limit());
        self.transfer = Some(Transfer::to(successor, token));
    }

    /// Sends `HandOver` to all followers and follows the successor, once the successor has the
    /// whole history and all of it is committed.
    pub(super) fn hand_over<R: Rules>(
        &self,
        state: &State<R>,
        context: &mut Context<'_, R>,
    ) -> Becomes {
        let Some(transfer) = &self.transfer else { return Becomes::Same };
        let successor = transfer.successor();
        let last = state.log.last();
        let has_all = self.followers.get(&successor).is_some_and(|progress| {
            progress.synced
                && progress.sent_commit == Some(last.index)
                && progress.matched == last.index
        });
        if !has_all || state.commit != last.index {
            return Becomes::Same;
        }
        let epoch = state.epoch();
        for peer in self.followers.keys() {
            context.send_now(*peer, Message::HandOver { epoch, successor, last });
        }
        Becomes::Follower { leader: successor }
    }

    /// Abandons a transfer whose successor did not catch up in time. This node remains leader.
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
        let wait = wait_ms.div_ceil(state.config.heartbeat_ms);
        let target =
            TakeoverTarget::among(self.successors(state), state.members.priority(state.me()));
        if let Some(target) = self.takeover.heartbeat(target, wait, self.transfer.as_ref()) {
            self.begin_transfer(state, context, target, None);
        }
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
