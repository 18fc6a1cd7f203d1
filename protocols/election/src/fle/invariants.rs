//! The invariant checker, numbered as in the guide.
//!
//! The checker records which nodes held each vote in each round, and which settled on each leader
//! in each epoch. It inspects node states, not messages, so it also works inside an outer engine.
//! Two leaders in one round are not a violation, because the election does not guarantee a single
//! leader.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;

use synod_engine::quorum::Quorum;
use synod_engine::{Invariants, NodeId, SmallMap, SmallSet, Sometimes, Stepped, Violation, ensure};

use super::node::Fle;
use super::role::Role;
use super::role::looking::Looking;
use super::role::settled::{Found, Settled};
use super::{Round, Rules, State, Vote};

/// The four invariants of the guide.
#[derive(Clone, Hash, Debug, Default)]
pub struct Safety {
    held: BTreeMap<(Round, Vote), SmallSet<NodeId>>,
    settled: BTreeMap<(NodeId, u32), SmallSet<NodeId>>,
    led: BTreeMap<Round, SmallSet<NodeId>>,
    now: SmallMap<NodeId, Now>,
}

/// A node's election state after its last step.
#[derive(Clone, Hash, Debug)]
struct Now {
    looks: bool,
    round: Round,
    own: Option<Vote>,
    vote: Option<Vote>,
    is_closing: bool,
    voters: Quorum,
}

impl Safety {
    fn looks(
        &mut self,
        node: NodeId,
        looking: &Looking,
        sometimes: &mut Sometimes,
    ) -> Result<(), Violation> {
        let Looking { round, own, vote, voters, is_closing, .. } = looking;
        let standing = |vote: &Option<Vote>| vote.as_ref().map(Vote::standing);
        let mut verdict =
            ensure(standing(own) <= standing(vote), "Nobody votes below himself", || {
                format!("{node} votes for {}, and is itself {}", shown(*vote), shown(*own))
            });
        if let Some(before) = self.now.get(&node).filter(|before| before.looks) {
            verdict = verdict.and(ensure(before.round <= *round, "Votes rise", || {
                format!("{node} went from round {} to {round}", before.round)
            }));
            let falls = before.round == *round && *vote < before.vote;
            verdict = verdict.and(ensure(!falls, "Votes rise", || {
                format!("{node} went from {} to {}", shown(before.vote), shown(*vote))
            }));
            if before.round == *round && before.vote < *vote {
                sometimes.reached("a better vote adopted");
                if before.is_closing {
                    sometimes.reached("the poll was opened again");
                }
            }
            if before.round < *round && vote < &before.vote {
                sometimes.reached("a vote given up for a new round");
            }
        }
        // The lab plays on after a violation, so even a forbidden vote is recorded.
        if let Some(vote) = vote {
            self.held.entry((*round, *vote)).or_default().insert(node);
        }
        let (round, own, vote, is_closing) = (*round, *own, *vote, *is_closing);
        let now = Now { looks: true, round, own, vote, is_closing, voters: voters.clone() };
        self.now.insert(node, now);
        verdict
    }

    fn settled(
        &mut self,
        node: NodeId,
        Settled { state, vote, round, found }: &Settled,
        sometimes: &mut Sometimes,
    ) -> Result<(), Violation> {
        let Some(now) = self.now.get_mut(&node) else { return Ok(()) };
        let (is_news, was_closing) = (now.looks, now.is_closing);
        now.looks = false;
        let seat = (vote.leader, vote.epoch);
        if !is_news || *found == Found::Assigned {
            self.settled.entry(seat).or_default().insert(node);
            return Ok(());
        }
        let voters = now.voters.clone();
        let surpasses = now.own.is_none_or(|own| *vote > own);
        let right = match state {
            State::Leading => vote.leader == node && voters.contains(node),
            State::Following => vote.leader != node && voters.contains(node),
            State::Observing => vote.leader != node && !voters.contains(node),
            State::Looking => false,
        };
        ensure(
            right && (voters.contains(vote.leader) || surpasses),
            "Voters lead, voters follow",
            || format!("{node}, {state}, elected {vote}; the voters are {voters}"),
        )?;
        let held = self.held.get(&(*round, *vote));
        let polled =
            was_closing && voters.is_quorum(|node| held.is_some_and(|by| by.contains(&node)));
        let settled = self.settled.get(&seat);
        let seated = voters.is_quorum(|node| settled.is_some_and(|by| by.contains(&node)));
        ensure(polled || seated, "A quorum elects", || {
            format!("{node} elected {vote} in round {round}; held by {held:?}, led {settled:?}")
        })?;
        self.settled.entry(seat).or_default().insert(node);
        sometimes.reached(if polled { "elected by the poll" } else { "joined a sitting leader" });
        if *state == State::Observing {
            sometimes.reached("an observer found the leader");
        }
        if *state == State::Leading {
            let leaders = self.led.entry(*round).or_default();
            leaders.insert(node);
            if leaders.len() > 1 {
                sometimes.reached("two leaders in one round");
            }
        }
        Ok(())
    }
}

impl<R: Rules> Invariants<Fle<R>> for Safety {
    fn stepped(
        &mut self,
        step: &Stepped<'_, Fle<R>>,
        sometimes: &mut Sometimes,
    ) -> Result<(), Violation> {
        match &step.after.role {
            Role::Idle => Ok(()),
            Role::Looking(looking) => self.looks(step.node, looking, sometimes),
            Role::Settled(settled) => self.settled(step.node, settled, sometimes),
        }
    }

    fn recovered(&mut self, node: NodeId, _: &Fle<R>) -> Result<(), Violation> {
        // A restarted node has no election state, and no other node relies on it.
        self.now.remove(&node);
        Ok(())
    }
}

fn shown(vote: Option<Vote>) -> String {
    vote.map_or_else(|| String::from("nobody"), |vote| format!("{vote}"))
}
