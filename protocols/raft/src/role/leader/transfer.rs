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

use synod_engine::{NodeId, Token};

use crate::role::Leader;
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

    /// Asks the successor to campaign once it has the whole log durably. Repeats at each heartbeat,
    /// since the message may be lost.
    pub(super) fn call_successor<R: Rules>(
        &mut self,
        state: &State<R>,
        context: &mut Context<'_, R>,
    ) {
        let Some(transfer) = &mut self.requests.transfer else { return };
        let successor = transfer.successor();
        let last = state.log.last();
        let progress = self.followers.get(&successor);

        // With the whole log, the successor passes every voter's comparison (§5.4.1; thesis §3.10).
        if progress.is_some_and(|progress| progress.matched == last.index) && transfer.call() {
            context.send_now(successor, Message::TimeoutNow { term: state.term(), last });

            // Voters ignore their lease promises for this campaign. The message may arrive
            // arbitrarily late, so the lease ends for the rest of the term.
            if state.rules().handover_ends_lease() {
                self.requests.promises.give_up();
            }
        }
    }
}
