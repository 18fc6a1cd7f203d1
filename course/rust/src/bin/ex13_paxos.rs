//! Exercise 13: Basic Paxos.
//!
//! Read section 2 of Lamport's "Paxos Made Simple". Every node is a proposer, an acceptor and a
//! learner. Nodes crash and restart, and messages are lost, late and duplicated. Each `instance` is
//! a number, and a separate run of the protocol. Several clients may propose for one instance, at
//! the same node too.
//!
//! ```text
//! propose(instance, value)   -> propose_ok(value)   the chosen value; never an error
//! ```
//!
//! The lab reads these four messages between nodes, so keep their names and fields. A ballot (the
//! paper's proposal number) is a whole number. Refusals and any other messages need other names. A
//! node may send the four to itself, or call its own acceptor directly. Use no service.
//!
//! ```text
//! prepare(instance, ballot)
//! promise(instance, ballot, acceptedBallot, acceptedValue)   both null if nothing was accepted
//! accept(instance, ballot, value)
//! accepted(instance, ballot)
//! ```
//!
//! The check demands, in each instance and across crashes:
//!
//! - A ballot belongs to one node, which never uses it again after a restart, and has one value.
//! - An acceptor promises and accepts nothing below a ballot that it has promised or accepted. Its
//!   promise reports the highest proposal that it has accepted.
//! - `accept` follows promises for this ballot from a majority. It has the value of the highest
//!   proposal that they report, or a client's value if they report none.
//! - A client gets a value only after a majority has accepted it in one ballot.
//! - A node answers every proposal within 10 s of reaching any majority, unless it crashes. Try
//!   again by yourself, after a random wait, so that two proposers do not outbid each other for ever.
//!
//! Check: `synod lab check 13`

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use synod_lab::{Id, Lab, Node, Sender};

const RETRY_MS: RangeInclusive<u64> = 200..=500;

#[derive(Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case", rename_all_fields = "camelCase")]
enum Message {
    // From clients.
    Propose {
        instance: u64,
        value: u64,
    },
    // From proposers.
    Prepare {
        instance: u64,
        ballot: u64,
    },
    Accept {
        instance: u64,
        ballot: u64,
        value: u64,
    },
    // From acceptors.
    Promise {
        instance: u64,
        ballot: u64,
        accepted_ballot: Option<u64>,
        accepted_value: Option<u64>,
    },
    Accepted {
        instance: u64,
        ballot: u64,
    },
    Refused {
        promised: u64,
    },
}

#[derive(Clone, Copy, Serialize, Deserialize)]
struct Proposal {
    ballot: u64,
    value: u64,
}

/// A proposer's attempt with one ballot.
#[derive(Default)]
struct Round {
    ballot: u64,
    /// The proposal that each acceptor has reported in its promise, if any.
    promises: BTreeMap<Id, Option<Proposal>>,
    /// The value that was sent in `Accept`, or `None` in the first phase.
    value: Option<u64>,
    accepted_by: BTreeSet<Id>,
}

/// An instance for which clients wait at this node.
struct Pending {
    clients: Vec<Sender>,
    /// The value of the first client.
    own_value: u64,
    round: Round,
}

#[derive(Default)]
struct Paxos {
    pending: BTreeMap<u64, Pending>,
    /// The highest ballot that an acceptor has named in a refusal.
    highest_seen: u64,
}

// The proposer, which also learns the result.
impl Paxos {
    fn next_ballot(&self, lab: &mut Lab) -> u64 {
        // solution: return a ballot above `highest_seen` that no node has ever used.
        // Each node owns the ballots with one remainder. The stored one rules out reuse after a crash.
        let nodes = lab.nodes();
        let count = nodes.len() as u64;
        let own = nodes.iter().position(|node| *node == lab.id()).expect("a node is listed") as u64;
        let highest = self.highest_seen.max(lab.load("ballot").unwrap_or(0));
        let ballot = (highest / count + 1) * count + own;
        lab.store("ballot", ballot);
        ballot
        // end
    }

    /// Handles `Promise`. It may be late, or arrive twice.
    fn on_promise(
        &mut self,
        lab: &mut Lab,
        acceptor: Id,
        instance: u64,
        ballot: u64,
        reported: Option<Proposal>,
    ) {
        // solution: with promises from a majority, broadcast `Accept` once, with the right value.
        let Some(Pending { round, own_value, .. }) = self.pending.get_mut(&instance) else {
            return;
        };
        if ballot != round.ballot || round.value.is_some() {
            return;
        }
        round.promises.insert(acceptor, reported);
        if round.promises.len() >= lab.majority() {
            // If a value was chosen, one of any majority has accepted it, and all higher ballots
            // carry it.
            let highest = round.promises.values().flatten().max_by_key(|proposal| proposal.ballot);
            let value = highest.map_or(*own_value, |proposal| proposal.value);
            round.value = Some(value);
            broadcast(lab, &Message::Accept { instance, ballot, value });
        }
        // end
    }

    /// Handles `Accepted`. It may be late, or arrive twice.
    fn on_accepted(&mut self, lab: &mut Lab, acceptor: Id, instance: u64, ballot: u64) {
        // solution: call `answer` when the value is chosen.
        let Some(Pending { round, .. }) = self.pending.get_mut(&instance) else { return };
        let Some(value) = round.value.filter(|_| ballot == round.ballot) else { return };
        round.accepted_by.insert(acceptor);
        if round.accepted_by.len() >= lab.majority() {
            self.answer(lab, instance, value);
        }
        // end
    }

    fn on_propose(&mut self, lab: &mut Lab, client: Sender, instance: u64, own_value: u64) {
        if let Some(pending) = self.pending.get_mut(&instance) {
            return pending.clients.push(client);
        }
        let pending = Pending { clients: vec![client], own_value, round: Round::default() };
        self.pending.insert(instance, pending);
        self.begin_round(lab, instance);
    }

    /// Starts a new attempt, and a timer for the next one. The timer's name is the instance.
    fn begin_round(&mut self, lab: &mut Lab, instance: u64) {
        let ballot = self.next_ballot(lab);
        let pending = self.pending.get_mut(&instance).expect("a client waits");
        pending.round = Round { ballot, ..Round::default() };
        broadcast(lab, &Message::Prepare { instance, ballot });

        let wait_ms = lab.random(RETRY_MS);
        lab.set_timer(&instance.to_string(), wait_ms);
    }

    fn answer(&mut self, lab: &mut Lab, instance: u64, value: u64) {
        lab.cancel_timer(&instance.to_string());
        for client in self.pending.remove(&instance).expect("a client waits").clients {
            lab.reply(client, json!({"type": "propose_ok", "value": value}));
        }
    }
}

// The acceptor. It keeps its state with `lab.store` and `lab.load`.

fn on_prepare(lab: &mut Lab, instance: u64, ballot: u64) -> Message {
    // solution: return `Promise` or `Refused`. What must survive a crash?
    if let Err(refusal) = raise_promise(lab, instance, ballot) {
        return refusal;
    }
    let accepted: Option<Proposal> = lab.load(&format!("accepted {instance}"));
    let accepted_ballot = accepted.map(|proposal| proposal.ballot);
    let accepted_value = accepted.map(|proposal| proposal.value);
    Message::Promise { instance, ballot, accepted_ballot, accepted_value }
    // end
}

fn on_accept(lab: &mut Lab, instance: u64, proposal: Proposal) -> Message {
    // solution: return `Accepted` or `Refused`. The `Prepare` of this ballot may have been lost.
    if let Err(refusal) = raise_promise(lab, instance, proposal.ballot) {
        return refusal;
    }
    lab.store(&format!("accepted {instance}"), proposal);
    Message::Accepted { instance, ballot: proposal.ballot }
    // end
}

/// Promises a ballot, or returns `Refused`.
fn raise_promise(lab: &mut Lab, instance: u64, ballot: u64) -> Result<(), Message> {
    // solution: compare the ballot with the promise for this instance.
    let key = format!("promised {instance}");
    let promised = lab.load(&key).unwrap_or(0);
    if ballot < promised {
        return Err(Message::Refused { promised });
    }
    lab.store(&key, ballot);
    Ok(())
    // end
}

/// Sends a message to all nodes, including this one.
fn broadcast(lab: &mut Lab, message: &Message) {
    for node in lab.nodes() {
        lab.send(node, message);
    }
}

impl Node for Paxos {
    type Message = Message;

    fn start(_lab: &mut Lab) -> Self {
        Self::default()
    }

    fn on_message(&mut self, lab: &mut Lab, from: Sender, message: Message) {
        match message {
            Message::Propose { instance, value } => self.on_propose(lab, from, instance, value),
            Message::Prepare { instance, ballot } => {
                let reply = on_prepare(lab, instance, ballot);
                lab.send(from.id, reply);
            }
            Message::Accept { instance, ballot, value } => {
                let reply = on_accept(lab, instance, Proposal { ballot, value });
                lab.send(from.id, reply);
            }
            Message::Promise { instance, ballot, accepted_ballot, accepted_value } => {
                let reported = accepted_ballot.zip(accepted_value);
                let reported = reported.map(|(ballot, value)| Proposal { ballot, value });
                self.on_promise(lab, from.id, instance, ballot, reported);
            }
            Message::Accepted { instance, ballot } => {
                self.on_accepted(lab, from.id, instance, ballot);
            }
            Message::Refused { promised } => self.highest_seen = self.highest_seen.max(promised),
        }
    }

    fn on_timer(&mut self, lab: &mut Lab, name: &str) {
        self.begin_round(lab, name.parse().expect("a timer is named after its instance"));
    }

    fn state(&self) -> Value {
        let ballots =
            self.pending.iter().map(|(instance, pending)| (instance, pending.round.ballot));
        json!({"ballots": BTreeMap::from_iter(ballots)})
    }
}

fn main() {
    synod_lab::run::<Paxos>();
}
