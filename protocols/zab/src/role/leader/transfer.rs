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

use synod_engine::{NodeId, Token};

use crate::role::{Becomes, Leader};
use crate::state::{Context, State};
use crate::{Message, Rules};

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
        assert!(self.serves(), "only a serving leader accepts a transfer");
        let last = state.log.last().index;
        self.requests.transfer_asked(
            &state.replica,
            context,
            &self.followers,
            last,
            token,
            successor,
        );
    }

    /// Sends `HandOver` to all followers and follows the successor, once the successor has the
    /// whole history and all of it is committed, unless a follower waits for this node's disk.
    pub(super) fn hand_over<R: Rules>(
        &self,
        state: &State<R>,
        context: &mut Context<'_, R>,
    ) -> Becomes {
        let Some(transfer) = &self.requests.transfer else { return Becomes::Same };
        let successor = transfer.successor();
        let last = state.log.last();

        // Discovery fails if a voter has a newer history than the successor. With everything
        // committed, no proposal ends with an unknown outcome either.
        let has_all = self.followers.get(&successor).is_some_and(|progress| {
            progress.synced
                && progress.sent_commit == Some(state.replica.commit)
                && progress.matched == last.index
        });

        // If this disk hangs and a follower needs old entries from it, no quorum may ever get the
        // last entries. The successor can serve that follower.
        let may_hang = self.stored < last.index
            && (self.installs() || self.followers.values().any(|own| own.reading.is_some()));
        if !has_all || state.replica.commit != last.index && !may_hang {
            return Becomes::Same;
        }

        let epoch = state.epoch();
        for peer in self.followers.keys() {
            context.send_now(*peer, Message::HandOver { epoch, successor, last });
        }
        Becomes::Follower { leader: successor }
    }
}
