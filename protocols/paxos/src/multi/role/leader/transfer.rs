//! Leadership transfer. The leader stops proposing, brings its successor up to date, and asks it to
//! prepare its own ballot at once.
//!
//! The leader keeps its role until it sees a higher ballot. New proposals wait, within the usual
//! limits. They are proposed if the leader abandons the transfer after an election timeout.
//! Otherwise they are refused, naming the successor.
//!
//! A transfer request ends exactly once: when the next leader is known, or when no node took over.
//! The successor may still take over after the leader abandoned the transfer. That is safe. It
//! costs one election, unless the successor received another value in between.
//!
//! Next: `ballots.rs` for the successor's side, [`Takeover`](synod_log::Takeover) for transfers by
//! priority.

use synod_engine::{NodeId, Token};

use crate::multi::role::Leader;
use crate::multi::state::{Context, State};
use crate::multi::{Message, Rules};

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
        let last = self.last;
        self.requests.transfer_asked(
            &state.replica,
            context,
            &self.followers,
            last,
            token,
            successor,
        );
    }

    /// Asks the successor to take over once it has durably accepted all values. Repeats at each
    /// heartbeat, since the message may be lost.
    pub(super) fn call_successor<R: Rules>(
        &mut self,
        state: &State<R>,
        context: &mut Context<'_, R>,
    ) {
        let Some(transfer) = &mut self.requests.transfer else { return };
        let successor = transfer.successor();
        let last = self.last;
        let progress = self.followers.get(&successor);

        // A successor with all values has little to fetch in phase 1, which keeps the pause short.
        if progress.is_some_and(|progress| progress.prefix == last) && transfer.call() {
            context.send_now(successor, Message::TakeOver { ballot: state.promised, last });

            // Acceptors ignore their lease promises for the successor. The message may arrive
            // arbitrarily late, so the lease ends for the rest of this ballot.
            if state.rules().handover_ends_lease() {
                self.requests.promises.give_up();
            }
        }
    }
}
