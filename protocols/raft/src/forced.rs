//! Forced recovery: after a majority is lost permanently, an operator makes one survivor the whole
//! group.
//!
//! This breaks Raft's guarantee, because the lost majority may have committed entries that the
//! survivor never received. An engine therefore never does it on its own, and it is done only while
//! the node is stopped. The driver must fence off the old members, for example with a new cluster
//! id. Otherwise there may be two groups.
//!
//! The survivor's whole log is kept, because its last entries may have been committed. A membership
//! with only the survivor is appended, in a term that no leader of the old group had. The survivor
//! then elects itself and commits the whole log.

use alloc::sync::Arc;
use alloc::vec;

use synod_consensus::{Batch, Epoch, Member, MemberRole, Membership, Payload};

use crate::record::HardState;
use crate::state::{Context, State};
use crate::{Raft, Rules};

/// Amount added to the term, to exceed any term that the lost majority may have reached.
const TERM_LEAP: u64 = 1 << 20;

impl<R: Rules> Raft<R> {
    /// Makes this node the only member of its group. Call it after the replay and before the start.
    /// The persisted records must be durable before the node restarts.
    ///
    /// # Errors
    /// [`NothingToRecover`] if the node's log shows no group, or no membership of this incarnation.
    /// Nothing was changed.
    pub fn force_alone(&mut self, context: &mut Context<'_, R>) -> Result<(), NothingToRecover> {
        let State { hard, replica, log, config, .. } = &self.state;
        let known = replica.members.current();
        if known.is_empty() {
            return Err(NothingToRecover::NoGroup);
        }

        let me =
            known.member(config.part.node).cloned().unwrap_or(Member::founder(config.part.node));
        if !config.part.is_this_incarnation(&me) {
            return Err(NothingToRecover::NoMember);
        }

        // The survivor must be able to elect itself, even if it was a learner or had priority 0.
        let alone = Membership::new([Member {
            seat: MemberRole::Voter,
            priority: me.priority.max(1),
            ..me
        }])
        .expect("a single voter is a valid membership");

        let term = Epoch(hard.term.0 + TERM_LEAP);
        let hard = HardState { term, vote: None };
        let payload = Payload::Members(Arc::new(alone));
        let batch = Batch::new(log.last().index.next(), hard.term, vec![payload]);

        self.state.set_hard(context, hard);
        self.state.store(context, batch);
        Ok(())
    }
}

/// The reason why forced recovery is impossible on a node.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum NothingToRecover {
    /// The node never belonged to a group.
    #[error("this node never belonged to a group: there is nothing to recover")]
    NoGroup,
    /// The log does not list this incarnation as a member: the node was being added, or lost its
    /// data. It could never become leader.
    #[error(
        "the log of this node does not list its current incarnation as a member, so it could \
         never lead"
    )]
    NoMember,
}
