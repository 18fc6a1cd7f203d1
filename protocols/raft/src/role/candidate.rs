//! The candidate role. It asks for pre-votes, which promise nothing (thesis §9.6), then for votes
//! in a new term (§5.2). The target of a transfer asks for votes at once (thesis §3.10).

use synod_engine::NodeId;
use synod_engine::quorum::{Outcome, Tally};

use crate::record::HardState;
use crate::role::Becomes;
use crate::state::{Context, State};
use crate::{EntryId, Message, Rules, Timer};

/// The replies that a candidate has received.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Candidate {
    pub(crate) phase: Phase,
    /// The last entry and the id of the best voter that refused a pre-vote because its log is more
    /// up to date.
    pub(crate) better: Option<(EntryId, NodeId)>,
    tally: Tally,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Phase {
    /// Pre-votes for the next term. No term or vote changes.
    PreVotes,
    /// Votes in a new term.
    Votes,
}

/// The reason for a campaign, which decides its first phase.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Campaign {
    /// The leader is silent: ask for pre-votes first.
    PreVote,
    /// The pre-vote was won: ask for votes.
    Election,
    /// A leadership transfer: ask for votes at once, even from nodes with a live leader (thesis
    /// §3.10).
    Transfer,
}

impl Candidate {
    /// Opens the campaign.
    pub(crate) fn new<R: Rules>(
        state: &mut State<R>,
        context: &mut Context<'_, R>,
        campaign: Campaign,
    ) -> Self {
        // Each campaign draws a new timeout, so that a split vote is unlikely to repeat (§5.2).
        let timeout = state.election_timeout(context.random());
        context.set_timer(Timer::Election, timeout);
        match campaign {
            Campaign::PreVote if state.rules().pre_vote() => {
                Self::ask_for_pre_votes(state, context)
            }
            Campaign::PreVote => Self::ask_for_votes(state, context, Campaign::Election),
            Campaign::Election | Campaign::Transfer => {
                Self::ask_for_votes(state, context, campaign)
            }
        }
    }

    fn ask_for_pre_votes<R: Rules>(state: &State<R>, context: &mut Context<'_, R>) -> Self {
        // The next term is only proposed. Nothing is persisted, so nothing waits for the disk.
        let term = state.term().next();
        let last = state.log.last();
        for peer in state.replica.other_voters() {
            context.send_now(peer, Message::PreVote { term, last });
        }

        let mut tally = Tally::default();
        tally.record(state.me(), true);
        Self { phase: Phase::PreVotes, better: None, tally }
    }

    fn ask_for_votes<R: Rules>(
        state: &mut State<R>,
        context: &mut Context<'_, R>,
        campaign: Campaign,
    ) -> Self {
        assert_ne!(campaign, Campaign::PreVote, "a pre-vote changes no term");

        let hard = HardState { term: state.term().next(), vote: Some(state.me()) };
        if state.rules().vote_is_durable() {
            state.set_hard(context, hard);
        } else {
            state.hard = hard;
        }

        let term = hard.term;
        let last = state.log.last();

        // The candidate's own vote counts only once it is durable, like any other. Otherwise it
        // could lead, crash, and vote for another node in the same term (figure 2).
        context.send(state.me(), Message::VoteReply { term, granted: true });
        let transfer = campaign == Campaign::Transfer;
        for peer in state.replica.other_voters() {
            context.send(peer, Message::Vote { term, last, transfer });
        }
        Self { phase: Phase::Votes, better: None, tally: Tally::default() }
    }

    /// The nodes that granted the request, including `last`.
    pub(crate) fn granted(&self, last: Option<NodeId>) -> impl Iterator<Item = NodeId> {
        let mut tally = self.tally.clone();
        last.into_iter().for_each(|node| tally.record(node, true));
        tally.granted()
    }

    /// Records `answer`, if any, and decides whether the campaign is won, lost or still open.
    pub(crate) fn count<R: Rules>(
        &mut self,
        state: &State<R>,
        answer: Option<(NodeId, bool)>,
    ) -> Becomes {
        if let Some((node, granted)) = answer {
            self.tally.record(node, granted);
        }

        match (state.quorum().outcome(&self.tally), self.phase) {
            (Outcome::Won, Phase::PreVotes) => Becomes::Candidate(Campaign::Election),
            (Outcome::Won, Phase::Votes) => Becomes::Leader,
            // In figure 2, a candidate stays one until a leader appears or its timer fires.
            (Outcome::Lost, _) if !state.rules().pre_vote() => Becomes::Same,
            // An immediate retry would collide with the other candidates again (§5.2).
            (Outcome::Lost, _) => Becomes::Follower { leader: None },
            (Outcome::Open, _) => Becomes::Same,
        }
    }
}
