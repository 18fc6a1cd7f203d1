//! Ways to find or lose a leader besides the election (phases 0 and 1): followers contact the
//! elected node, a leader pings nodes without one, and a leader transfers or gives up leadership.
//!
//! None of this affects safety. A node may follow any other. A node becomes leader only when a
//! quorum accepts its epoch and adopts its history.

use synod_consensus::{Epoch, Index};
use synod_engine::{Context, NodeId};
use synod_log::{EntryId, ReadId, ReadResult};

use crate::message::Summary;
use crate::role::{Becomes, Role};
use crate::{Message, Rules, Zab};

impl<R: Rules> Zab<R> {
    /// Handles CEPOCH from a node that elected this one. If two nodes elected each other, both
    /// start a new election.
    pub(crate) fn follower_info(
        &mut self,
        context: &mut Context<'_, Self>,
        from: NodeId,
        accepted: Epoch,
    ) -> Becomes {
        let state = &mut self.state;

        // The epoch outlives the current role, so that the next one chosen here suits this member.
        if state.replica.members.current().contains(from) {
            state.highest_seen = state.highest_seen.max(accepted);
        }

        match &mut self.role {
            // The sender's election ended first. Its message is kept in case this node wins.
            Role::Looking(looking) => looking.elected_by(from, accepted),
            Role::Discovery(discovery) => discovery.follower_info(state, context, from, accepted),
            Role::Leader(leader) => return leader.follower_info(state, context, from, accepted),
            Role::Follower(follower) if follower.leader == from => {
                context.send_now(from, Message::Look { epoch: state.epoch() });
                return if follower.takes_part() { Becomes::Same } else { Becomes::Looking };
            }
            Role::Follower(_) => {}
        }
        Becomes::Same
    }

    /// NEWEPOCH: the leader asks to accept its epoch. The request is late if this node no longer follows the sender.
    pub(crate) fn new_epoch(
        &mut self,
        context: &mut Context<'_, Self>,
        from: NodeId,
        epoch: Epoch,
    ) -> Becomes {
        match &mut self.role {
            Role::Follower(follower) if follower.leader == from => {
                follower.new_epoch(&mut self.state, context, from, epoch)
            }
            Role::Follower(_) | Role::Looking(_) | Role::Discovery(_) | Role::Leader(_) => {
                self.state.gave_up_on(epoch);
                Becomes::Same
            }
        }
    }

    /// ACKEPOCH: a follower accepts this node's epoch.
    pub(crate) fn epoch_acked(
        &mut self,
        context: &mut Context<'_, Self>,
        from: NodeId,
        epoch: Epoch,
        counts: bool,
        summary: Summary,
    ) -> Becomes {
        let state = &mut self.state;
        match &mut self.role {
            Role::Discovery(discovery) if discovery.epoch() == Some(epoch) => {
                discovery.epoch_acked(state, context, from, counts, summary)
            }
            Role::Leader(leader) if epoch == state.epoch() => {
                leader.epoch_acked(from, summary);
                Becomes::Same
            }
            Role::Looking(_) | Role::Discovery(_) | Role::Leader(_) | Role::Follower(_) => {
                Becomes::Same
            }
        }
    }

    /// Handles a ping from a leader or an elected node. Its followers answer. A node with no
    /// leader, or one of an earlier epoch, follows an established sender. A looking node also
    /// follows one that is only elected. A looking node that accepted a later epoch reports that
    /// epoch instead.
    pub(crate) fn pinged(
        &mut self,
        context: &mut Context<'_, Self>,
        from: NodeId,
        epoch: Epoch,
        established: bool,
        commit: Index,
        round: u64,
    ) -> Becomes {
        let accepted = self.state.epoch();
        let follow = Becomes::Follower { leader: from };
        let is_elected = self.heeds(from);
        match &mut self.role {
            Role::Follower(follower) if follower.leader == from => {
                // A pong confirms reads, so it is sent only for the epoch that this node has
                // accepted.
                if epoch == accepted && follower.takes_part() {
                    follower.record_contact(&self.state, context);
                    follower.ping(&mut self.state, context, established, commit, round);
                }
                Becomes::Same
            }
            // This node promised to reject the sender's epoch (step f.1.1). Its own epoch makes the
            // sender step down, so that a newer one can start.
            Role::Looking(_) if established && epoch < accepted => {
                context.send_now(from, Message::FollowerInfo { accepted });
                Becomes::Same
            }
            Role::Looking(_) if established || is_elected => follow,
            // An established leader is a better choice than an elected node that has not answered.
            Role::Follower(follower) if established && !follower.takes_part() => {
                if epoch >= accepted { follow } else { Becomes::Same }
            }
            Role::Discovery(_) | Role::Leader(_) | Role::Follower(_) | Role::Looking(_) => {
                // A quorum has adopted a later epoch, so this node's own can make no more progress.
                if established && epoch > accepted { follow } else { Becomes::Same }
            }
        }
    }

    /// Handles a pong. During discovery, the sender may still be in an epoch that this node has
    /// given up. Its pong then counts as a `FollowerInfo`: it follows, and has accepted no later
    /// epoch.
    pub(crate) fn ponged(
        &mut self,
        context: &mut Context<'_, Self>,
        from: NodeId,
        epoch: Epoch,
        round: u64,
    ) -> Becomes {
        let state = &mut self.state;
        match &mut self.role {
            Role::Leader(leader) if epoch == state.epoch() => {
                leader.round_confirmed(state, context, from, round);
            }
            Role::Discovery(discovery) => discovery.follower_info(state, context, from, epoch),
            Role::Leader(_) | Role::Looking(_) | Role::Follower(_) => {}
        }
        Becomes::Same
    }

    /// Handles `HandOver`. Follows the successor. If this node is the successor and has the
    /// leader's whole history, starts discovery.
    pub(crate) fn hand_over_received(
        &self,
        from: NodeId,
        epoch: Epoch,
        successor: NodeId,
        last: EntryId,
    ) -> Becomes {
        let is_led = match &self.role {
            Role::Follower(follower) => follower.leader == from && epoch == self.state.epoch(),
            Role::Looking(_) | Role::Discovery(_) | Role::Leader(_) => false,
        };
        if !is_led {
            Becomes::Same
        } else if successor != self.state.me() {
            Becomes::Follower { leader: successor }
        } else if last == self.state.log.last() && self.state.electorate().contains(successor) {
            // A transfer skips only the election. The successor still needs a quorum for a new
            // epoch.
            Becomes::Discovery
        } else {
            Becomes::Looking
        }
    }

    /// Handles the leader's answer to a read-index request. `NotLeader` starts an election instead
    /// of resetting the timeout.
    pub(crate) fn sync_answered(
        &mut self,
        context: &mut Context<'_, Self>,
        from: NodeId,
        epoch: Epoch,
        id: ReadId,
        result: ReadResult,
    ) -> Becomes {
        let Role::Follower(follower) = &mut self.role else { return Becomes::Same };
        if follower.leader != from || epoch != self.state.epoch() || !follower.takes_part() {
            return Becomes::Same;
        }

        follower.requests.reads_answered(&self.state.replica, context, id, result);
        match result {
            ReadResult::Index(_) | ReadResult::Busy => {
                follower.record_contact(&self.state, context);
                Becomes::Same
            }
            ReadResult::NotLeader => Becomes::Looking,
        }
    }

    /// Handles `Look`: the leader or the elected node has given up.
    pub(crate) fn look_received(&self, from: NodeId, epoch: Epoch) -> Becomes {
        match &self.role {
            // A delayed `Look` from an earlier epoch must not end the current one.
            Role::Follower(follower)
                if follower.leader == from
                    && (epoch >= self.state.epoch() || !follower.takes_part()) =>
            {
                Becomes::Looking
            }
            Role::Follower(_) | Role::Looking(_) | Role::Discovery(_) | Role::Leader(_) => {
                Becomes::Same
            }
        }
    }
}
