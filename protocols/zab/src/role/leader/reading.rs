//! A leader confirms its leadership with a round of pings before it answers reads from its local
//! user or from followers. ZooKeeper's own `sync` has no such round, so it may be stale.

use synod_consensus::Epoch;
use synod_engine::NodeId;
use synod_log::{ReadId, ReadResult, ReadRound};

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
    /// Queues a follower's read-index request for the next round. An unknown sender gets no answer.
    pub(crate) fn read_asked<R: Rules>(
        &mut self,
        state: &State<R>,
        context: &mut Context<'_, R>,
        from: NodeId,
        id: ReadId,
    ) {
        if self.followers.contains_key(&from) {
            self.requests.read_asked(&state.replica, context, from, id);
        }
    }

    pub(crate) fn round_confirmed<R: Rules>(
        &mut self,
        state: &State<R>,
        context: &mut Context<'_, R>,
        from: NodeId,
        round: u64,
    ) {
        // A round that was never opened would confirm future reads in advance.
        if let Some(progress) = self.followers.get_mut(&from)
            && round <= self.requests.reads.newest_round()
        {
            progress.presence.record_response();
            progress.round = progress.round.max(round);
            self.requests.answer_reads(&state.replica, context, &self.followers);
        }
    }

    /// Opens a read round if reads wait and the commit index is known to be current.
    pub(super) fn start_reads<R: Rules>(
        &mut self,
        state: &State<R>,
        context: &mut Context<'_, R>,
    ) -> Option<ReadRound> {
        // Until the initial history is committed, the commit index may miss completed writes.
        if self.established { self.requests.start_reads(&state.replica, context) } else { None }
    }
}
