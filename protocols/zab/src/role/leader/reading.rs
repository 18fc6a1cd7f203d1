//! A leader confirms its leadership with a round of pings before it answers reads from its local
//! user or from followers. ZooKeeper's own `sync` has no such round, so it may be stale.

use synod_consensus::{Epoch, Event, Refusal};
use synod_engine::{NodeId, Token};
use synod_log::{ReadAnswer, ReadId, ReadResult};

use crate::role::{Becomes, Leader, Role};
use crate::state::{Context, State};
use crate::{Message, Rules, Zab};

impl<R: Rules> Zab<R> {
    /// Handles a follower's read-index request.
    pub(crate) fn read_asked(
        &mut self,
        context: &mut Context<'_, R>,
        from: NodeId,
        epoch: Epoch,
        id: ReadId,
    ) -> Becomes {
        match &mut self.role {
            Role::Leader(leader) if epoch == self.state.epoch() => {
                leader.read_asked(&self.state, context, from, id);
            }
            Role::Leader(_) | Role::Looking(_) | Role::Discovery(_) | Role::Follower(_) => {
                context.send(from, Message::SyncReply { epoch, id, result: ReadResult::NotLeader });
            }
        }
        Becomes::Same
    }
}

impl Leader {
    /// Queues a linearizable read for the round that the next flush opens.
    pub(crate) fn read<R: Rules>(
        &mut self,
        state: &State<R>,
        context: &mut Context<'_, R>,
        token: Token,
    ) {
        let taken = if self.serves() {
            self.reads.ask(token, state.config.bounds.max_pending_reads)
        } else {
            Err(Refusal::NotLeader { leader: None })
        };
        if let Err(refusal) = taken {
            context.emit_now(Event::Refused { token, refusal });
        }
    }

    /// Queues a follower's read-index request for the next round. An unknown sender gets no answer.
    pub(crate) fn read_asked<R: Rules>(
        &mut self,
        state: &State<R>,
        context: &mut Context<'_, R>,
        from: NodeId,
        id: ReadId,
    ) {
        if self.followers.contains_key(&from)
            && let Err(result) = self.reads.ask_for(from, id, state.config.bounds.max_pending_reads)
        {
            context.send_now(from, Message::SyncReply { epoch: state.epoch(), id, result });
        }
    }

    /// Handles a follower's confirmation of a read round.
    pub(crate) fn round_confirmed<R: Rules>(
        &mut self,
        state: &State<R>,
        context: &mut Context<'_, R>,
        from: NodeId,
        round: u64,
    ) {
        if let Some(progress) = self.followers.get_mut(&from)
            && round <= self.reads.newest_round()
        {
            progress.presence.record_response();
            progress.round = progress.round.max(round);
            self.answer_reads(state, context);
        }
    }

    /// Opens a read round if reads wait and the commit index is known to be current.
    pub(super) fn open_round<R: Rules>(&mut self, state: &State<R>) -> Option<u64> {
        if self.established { self.reads.open_round(state.commit) } else { None }
    }

    /// Answers the reads of every round that a majority confirmed.
    pub(super) fn answer_reads<R: Rules>(
        &mut self,
        state: &State<R>,
        context: &mut Context<'_, R>,
    ) {
        let round = |node: NodeId| {
            if node == state.me() || !state.rules().read_is_confirmed() {
                u64::MAX
            } else {
                self.followers.get(&node).map_or(0, |progress| progress.round)
            }
        };
        let Some(confirmed) = state.quorum().reached(round) else { return };
        let epoch = state.epoch();
        self.reads.confirmed(confirmed).for_each(|answer| match answer {
            ReadAnswer::User(event) => context.emit_now(event),
            ReadAnswer::Node { node, id, result } => {
                context.send_now(node, Message::SyncReply { epoch, id, result });
            }
        });
    }
}
