//! Hibernation: an idle group runs no heartbeats and no timers, so that a node can host thousands
//! of idle groups. Off by default.
//!
//! A leader hibernates after `hibernate_after_heartbeats` without requests, if all members respond,
//! have the whole log and know that it is committed. It sends `Rest` to its followers. A
//! hibernating follower considers its leader live. A node wakes on a request from its user or a
//! peer, and when the link between leader and follower closes. A leader that wakes sends
//! heartbeats, which wake the followers.
//!
//! A group with an arbiter never hibernates, because the arbiter has no log by which to check that
//! it may.
//!
//! Safety does not depend on hibernation, which only lengthens timeouts. Detecting a dead leader
//! depends on the links: the driver must detect dead peers and close their links, even if the peer
//! is paused and the connection stays open. If a `Rest` is lost, that follower starts a failing
//! campaign, which wakes the leader.
//!
//! Next: `Follower::rest`.

use synod_consensus::Index;

use crate::role::Leader;
use crate::state::{Context, State};
use crate::{Message, Rules, Timer};

/// A leader's hibernation state and idle time.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct Rest {
    /// Consecutive idle heartbeats.
    idle: u32,
    /// The newest read round at the last heartbeat.
    round: u64,
    pub(super) asleep: bool,
}

impl Leader {
    /// Hibernates if the group has been idle for long enough. Called after a heartbeat, which has
    /// sent the commit index to all followers.
    pub(super) fn rest_if_idle<R: Rules>(
        &mut self,
        state: &State<R>,
        context: &mut Context<'_, R>,
        last_before: Index,
    ) {
        let Some(idle_limit) = state.config.hibernate_after_heartbeats else { return };

        // A new round since the last heartbeat means a read, or a lease that is being renewed.
        let was_read = core::mem::replace(&mut self.rest.round, self.requests.reads.newest_round());
        let is_idle = last_before == state.log.last().index
            && was_read == self.rest.round
            && self.has_nothing_to_do(state);
        self.rest.idle = if is_idle { self.rest.idle + 1 } else { 0 };

        if self.rest.idle >= idle_limit {
            self.rest.asleep = true;
            let term = state.term();
            let last = state.log.last();
            for peer in self.followers.keys() {
                context.send_now(*peer, Message::Rest { term, last });
            }

            // The quorum check stops too: without heartbeats, no follower would respond.
            context.cancel_timer(Timer::Heartbeat);
            context.cancel_timer(Timer::Election);
        }
    }

    /// Ends hibernation and resumes heartbeats.
    pub(crate) fn wake<R: Rules>(&mut self, state: &State<R>, context: &mut Context<'_, R>) {
        if core::mem::take(&mut self.rest.asleep) {
            self.rest.idle = 0;
            context.set_timer(Timer::Election, state.config.timing.election_timeout_min());
            self.heartbeat(state, context);
        }
    }

    fn has_nothing_to_do<R: Rules>(&self, state: &State<R>) -> bool {
        let last = state.log.last().index;
        let waits = self.requests.reads.count() > 0 || self.requests.proposals.gathered_bytes() > 0;
        let has_takeover_target = state.replica.takeover_target(&self.followers).is_some();
        let moves =
            self.requests.transfer.is_some() || !state.replica.is_voter() || has_takeover_target;
        // Retransmissions and transfers rely on heartbeats, so none may be outstanding.
        let is_done = state.replica.commit == last && self.stored >= last;

        let mut followers = self.followers.values();
        is_done
            && !waits
            && !moves
            && followers.all(|progress| {
                progress.presence.is_responsive()
                    && !progress.presence.is_leaving()
                    && progress.matched == last
            })
    }
}
