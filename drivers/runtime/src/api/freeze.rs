//! Copies the state of a running group, whatever its type, for backups.
//!
//! The state is frozen at the point where a linearizable read would be answered. The copy therefore
//! holds every write acknowledged earlier, even on a follower.
//!
//! Next: [`crate::restore`], which starts a cluster from such copies.

use std::any::Any;
use std::sync::Arc;

use bytes::Bytes;
use synod_consensus::{Epoch, Event, Index, Refusal, Request};
use synod_engine::{GroupId, Token};
use synod_replica::NOBODY;
use tokio::sync::oneshot;

use crate::api::groups::GroupSlot;
use crate::core::inbox::{Control, Inbox};
use crate::{AnyNode, HostedState};

/// Base of the tokens for freezes. Callers' tokens count from 1 and never reach it.
const FIRST_TOKEN: u64 = 1 << 63;

/// The state of a group after some entry.
pub struct Frozen {
    /// The last entry applied to this state.
    pub index: Index,
    /// Upper bound on the epoch of the leader duties that the state accepts; 0 if the service has
    /// no duties with a begin command.
    pub epoch: Epoch,
    state: Box<dyn Any + Send>,
    chunks: for<'a> fn(&'a dyn Any) -> Box<dyn Iterator<Item = Bytes> + 'a>,
}

impl Frozen {
    /// Freezes `state`.
    pub fn of<S: HostedState>(state: &S, index: Index, epoch: Epoch) -> Self {
        fn chunks<S: HostedState>(state: &dyn Any) -> Box<dyn Iterator<Item = Bytes> + '_> {
            Box::new(S::chunks(state.downcast_ref().expect("it was frozen as this type")))
        }
        Self { index, epoch, state: Box::new(state.freeze()), chunks: chunks::<S> }
    }

    /// The state as encoded by [`StateMachine::chunks`](synod_consensus::StateMachine::chunks).
    pub fn chunks(&self) -> impl Iterator<Item = Bytes> {
        (self.chunks)(&*self.state)
    }

    /// The frozen state, if its type is `T`.
    pub fn state<T: 'static>(&self) -> Option<&T> {
        self.state.downcast_ref()
    }
}

/// Takes copies of the state of one group.
#[derive(Clone)]
pub struct Freezer {
    slot: GroupSlot,
    inbox: Arc<Inbox>,
}

pub(crate) type FreezeReply = oneshot::Sender<Result<Option<Frozen>, Refusal>>;

impl AnyNode {
    /// Takes copies of the state of `group`; `None` if this node does not host it.
    pub fn freezer(&self, group: GroupId) -> Option<Freezer> {
        let slot = GroupSlot(self.groups().position(|hosted| hosted == group)?);
        Some(Freezer { slot, inbox: self.inbox.clone() })
    }
}

impl Freezer {
    /// Returns the state with every write acknowledged before this call. `None` if the group is not
    /// a log, has no members here, or this node is its arbiter. Never completes on a stopped node.
    /// Errors: the refusal of the read, usually because no leader is known.
    pub async fn freeze(&self) -> Result<Option<Frozen>, Refusal> {
        let slot = self.slot;
        let (freeze_reply, copy) = oneshot::channel();
        self.inbox.control(Control::Freeze { slot, freeze_reply });
        copy.await.unwrap_or(Err(Refusal::NotLeader { leader: None }))
    }

    /// Like [`freeze`](Self::freeze), but needs no majority. The state may lack acknowledged writes.
    /// Fails if the node stops meanwhile.
    pub async fn freeze_applied(&self) -> Result<Option<Frozen>, Refusal> {
        let slot = self.slot;
        let (freeze_reply, copy) = oneshot::channel();
        self.inbox.control(Control::FreezeApplied { slot, freeze_reply });
        copy.await.unwrap_or(Err(Refusal::NotLeader { leader: None }))
    }

    /// Asks the group to write a snapshot now and to drop the log before it. Its status shows the
    /// result.
    pub fn compact_log(&self) {
        self.inbox.control(Control::Compact { slot: self.slot });
    }
}

/// The copies that wait for their reads. The log bounds how many reads there are, and ends each.
#[derive(Default)]
pub(crate) struct Freezes {
    asked: u64,
    waiting: Vec<(Token, FreezeReply)>,
}

impl Freezes {
    /// Stores the reply channel and returns the read request for the log.
    pub(crate) fn ask(&mut self, freeze_reply: FreezeReply) -> (Token, Request) {
        self.asked += 1;
        let token = Token(FIRST_TOKEN + self.asked);
        self.waiting.push((token, freeze_reply));
        (token, Request::Read)
    }

    /// Returns the reply channels whose reads this event completes. Replaces their tokens in the
    /// event by [`NOBODY`], since no caller knows them.
    pub(crate) fn handle_event(&mut self, event: &mut Event) -> Vec<FreezeReply> {
        if self.waiting.is_empty() {
            return Vec::new();
        }

        if let Event::Refused { token, refusal } = event
            && let Some(freeze_reply) = self.take(token)
        {
            answer(freeze_reply, Err(*refusal));
        }

        // A read ends either refused or ready, so no other event concerns a copy.
        let Event::ReadReady { tokens, .. } = event else { return Vec::new() };
        tokens.iter_mut().filter_map(|token| self.take(token)).collect()
    }

    fn take(&mut self, token: &mut Token) -> Option<FreezeReply> {
        let slot = self.waiting.iter().position(|(waiting, _)| waiting == token)?;
        *token = NOBODY;
        Some(self.waiting.swap_remove(slot).1)
    }
}

/// Sends the copy, unless the receiver is gone.
pub(crate) fn answer(freeze_reply: FreezeReply, copy: Result<Option<Frozen>, Refusal>) {
    drop(freeze_reply.send(copy));
}
