//! The invariant checker, numbered as in the guide.
//!
//! The checker records the values that clients requested, the proposal of each ballot, the messages
//! of each acceptor, and the outcome that each node reported. Effects lost in a crash bind no node,
//! so a promise counts when it is actually sent, not when the engine emits it.

use alloc::format;
use alloc::string::String;

use synod_engine::quorum::Voters;
use synod_engine::{
    Effect, Invariants, NodeId, SmallMap, SmallSet, Sometimes, Stepped, Violation, ensure,
};

use crate::basic::node::Paxos;
use crate::basic::role::proposer::Phase;
use crate::basic::{Ballot, Event, Message, Proposal, Record, Rules, Timer, Value};

/// The eight invariants of the guide.
#[derive(Clone, Hash, Debug)]
pub struct Safety {
    acceptors: Voters,
    requested: SmallSet<Value>,
    learned: Option<(NodeId, Value)>,
    proposed: SmallMap<Ballot, Value>,
    /// The acceptors that have reported an acceptance, with its ballot.
    accepted: SmallSet<(Ballot, NodeId)>,
    /// The lowest ballot in which a majority has accepted.
    chosen: Option<Proposal>,
    revealed: SmallMap<NodeId, Revealed>,
}

/// The state that a node has revealed, and must therefore never forget.
#[derive(Clone, Hash, Debug, Default)]
struct Revealed {
    promised: Option<Ballot>,
    accepted: Option<Ballot>,
    outcome: Option<Value>,
}

impl Safety {
    pub fn new(acceptors: Voters) -> Self {
        Self {
            acceptors,
            requested: SmallSet::new(),
            learned: None,
            proposed: SmallMap::new(),
            accepted: SmallSet::new(),
            chosen: None,
            revealed: SmallMap::new(),
        }
    }

    fn learned(&mut self, node: NodeId, value: &Value) -> Result<(), Violation> {
        let (first, known) = self.learned.get_or_insert_with(|| (node, value.clone()));
        ensure(known == value, "Agreement", || {
            format!("{node} learned {value}, {first} had learned {known}")
        })?;
        ensure(self.requested.contains(value), "Validity", || {
            format!("{node} learned {value}, which no client proposed")
        })?;
        let chosen = self.chosen.as_ref().map(|proposal| &proposal.value);
        ensure(chosen == Some(value), "Only what is chosen is learned", || {
            let chosen = chosen.map_or_else(|| "nothing".into(), |chosen| format!("{chosen}"));
            format!("{node} learned {value}, but {chosen} was chosen")
        })
    }

    fn proposed(&mut self, proposal: &Proposal) -> Result<(), Violation> {
        let Proposal { ballot, value } = proposal;
        let first = self.proposed.entry(*ballot).or_insert_with(|| value.clone());
        ensure(first == value, "One value per ballot", || {
            format!("{ballot} was used for {first} and for {value}")
        })?;
        self.chosen_once()
    }

    fn promise_sent(&mut self, node: NodeId, ballot: Ballot, accepted: Option<&Proposal>) {
        let revealed = self.revealed.entry(node).or_default();
        revealed.promised = revealed.promised.max(Some(ballot));
        revealed.accepted = revealed.accepted.max(accepted.map(|proposal| proposal.ballot));
    }

    fn accepted_sent(&mut self, node: NodeId, proposal: &Proposal) -> Result<(), Violation> {
        let ballot = proposal.ballot;
        let revealed = self.revealed.entry(node).or_default();

        // An acceptor may repeat an old acceptance to a learner after it has promised a higher
        // ballot.
        let again = revealed.accepted == Some(ballot);
        let kept = ensure(again || revealed.promised <= Some(ballot), "Promises are kept", || {
            format!("{node} accepted {proposal} after it promised {}", shown(revealed.promised))
        });
        let rises = ensure(revealed.accepted <= Some(ballot), "Acceptance does not fall", || {
            format!("{node} accepted {proposal} after one in {}", shown(revealed.accepted))
        });

        // The lab plays on after a violation, so even a forbidden acceptance is recorded.
        revealed.promised = revealed.promised.max(Some(ballot));
        revealed.accepted = Some(ballot);
        self.accepted.insert((ballot, node));

        // Acceptances arrive in any order, so a lower ballot may complete its majority later. P2b
        // applies from the lowest one (§2.2).
        let lowest = self.chosen.as_ref().is_none_or(|chosen| ballot < chosen.ballot);
        if lowest && self.acceptors.is_quorum(|node| self.accepted.contains(&(ballot, node))) {
            self.chosen = Some(proposal.clone());
        }
        kept.and(rises).and_then(|()| self.chosen_once())
    }

    fn chosen_once(&self) -> Result<(), Violation> {
        let Some(chosen) = &self.chosen else { return Ok(()) };
        let later = self.proposed.range(chosen.ballot..);
        match later.into_iter().find(|(_, value)| **value != chosen.value) {
            None => Ok(()),
            Some((ballot, value)) => Err(Violation {
                invariant: "Chosen once",
                detail: format!("{value} was proposed in {ballot} though {chosen} was chosen"),
            }),
        }
    }

    /// Checks that a node still knows everything that it has revealed.
    fn remembers<R>(&self, node: NodeId, engine: &Paxos<R>) -> Result<(), Violation> {
        let Some(revealed) = self.revealed.get(&node) else { return Ok(()) };
        let acceptor = engine.acceptor.as_ref();
        let promised = acceptor.and_then(|acceptor| acceptor.promised);
        ensure(revealed.promised <= promised, "Promises are kept", || {
            let revealed = shown(revealed.promised);
            let known = shown(promised);
            format!("{node} had promised {revealed}, but remembers {known}")
        })?;
        let accepted = acceptor.and_then(|acceptor| acceptor.accepted.as_ref());
        let accepted = accepted.map(|proposal| proposal.ballot);
        ensure(revealed.accepted <= accepted, "Acceptance does not fall", || {
            let revealed = shown(revealed.accepted);
            let known = shown(accepted);
            format!("{node} had accepted in {revealed}, but remembers {known}")
        })?;
        ensure(
            revealed.outcome.is_none() || revealed.outcome == engine.outcome,
            "The outcome is stable",
            || {
                format!(
                    "{node} had reported {:?}, but remembers {:?}",
                    revealed.outcome, engine.outcome
                )
            },
        )
    }
}

impl<R: Rules> Invariants<Paxos<R>> for Safety {
    fn stepped(
        &mut self,
        step: &Stepped<'_, Paxos<R>>,
        sometimes: &mut Sometimes,
    ) -> Result<(), Violation> {
        let work = step.after.proposer.as_ref().and_then(|proposer| proposer.work.as_ref());
        for effect in step.effects {
            match effect {
                Effect::Send { message: Message::Request { value }, .. } => {
                    if step.after.client.wants(value) {
                        self.requested.insert(value.clone());
                    } else {
                        sometimes.reached("a learner had a ballot issued");
                    }
                }
                Effect::Persist(Record::Commit(_)) => sometimes.reached("a node was told"),
                Effect::Send { message: Message::Accept { proposal }, .. } => {
                    self.proposed(proposal)?;
                    if work.is_some_and(|work| work.value != proposal.value) {
                        sometimes.reached("a value adopted");
                    }
                }
                Effect::Send { message: Message::Ask, .. } => sometimes.reached("a learner asked"),
                Effect::SetTimer { timer: Timer::Retry, .. }
                    if work.is_some_and(|work| matches!(work.phase, Phase::Delayed)) =>
                {
                    sometimes.reached("a proposer gave way");
                }
                Effect::Emit { event: Event::Chosen { value, .. }, .. } => {
                    self.learned(step.node, value)?;
                    sometimes.reached("a node learned");
                }
                _ => {}
            }
        }
        Ok(())
    }

    fn performed(&mut self, node: NodeId, effect: &Effect<Paxos<R>>) -> Result<(), Violation> {
        match effect {
            Effect::Send { message: Message::Promise { ballot, accepted }, .. } => {
                self.promise_sent(node, *ballot, accepted.as_ref());
            }
            Effect::Send { message: Message::Accepted { proposal }, .. } => {
                self.accepted_sent(node, proposal)?;
            }
            Effect::Emit { event: Event::Chosen { value, .. }, .. }
            | Effect::Send { message: Message::Chosen { value }, .. } => {
                self.revealed.entry(node).or_default().outcome = Some(value.clone());
            }
            _ => {}
        }
        Ok(())
    }

    fn recovered(&mut self, node: NodeId, engine: &Paxos<R>) -> Result<(), Violation> {
        self.remembers(node, engine)
    }

    fn checkpoint<'a>(
        &mut self,
        nodes: &mut dyn Iterator<Item = (NodeId, &'a Paxos<R>)>,
    ) -> Result<(), Violation>
    where
        Paxos<R>: 'a,
    {
        for (node, engine) in nodes {
            self.remembers(node, engine)?;
        }
        Ok(())
    }
}

fn shown(ballot: Option<Ballot>) -> String {
    ballot.map_or_else(|| String::from("nothing"), |ballot| format!("{ballot}"))
}
