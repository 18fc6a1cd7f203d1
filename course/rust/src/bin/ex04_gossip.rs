//! Exercise 4: broadcast on a faulty network.
//!
//! The requests are those of exercise 3. Now links are cut, also in one direction, and messages are
//! lost or arrive twice. Every request must still succeed, and every node must know every number
//! two seconds after the last fault.
//!
//! `lab.set_timer("gossip", 100)` calls `on_timer` once, after 100 ms. The limit is again 10
//! messages for each request, so send many numbers in one message, and stop when a neighbor has
//! them.
//!
//! Check: `synod lab check 4`

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use synod_lab::{Id, Lab, Node, Sender};

const GOSSIP_INTERVAL_MS: u64 = 200;

#[derive(Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
enum Message {
    // From clients.
    Topology { topology: BTreeMap<Id, Vec<Id>> },
    Broadcast { message: u64 },
    Read,
    // From neighbors.
    Gossip { messages: BTreeSet<u64> },
    GossipOk { messages: BTreeSet<u64> },
}

#[derive(Serialize)]
#[serde(tag = "type", rename_all = "snake_case")]
enum Reply {
    TopologyOk,
    BroadcastOk,
    ReadOk { messages: BTreeSet<u64> },
}

#[derive(Default)]
struct Gossip {
    neighbors: Vec<Id>,
    messages: BTreeSet<u64>,
    /// The numbers that each neighbor certainly has.
    known: BTreeMap<Id, BTreeSet<u64>>,
}

impl Gossip {
    fn on_gossip_timer(&mut self, lab: &mut Lab) {
        // solution: send each neighbor what it may lack, and set the timer again.
        for &neighbor in &self.neighbors {
            let known = self.known.entry(neighbor).or_default();
            let missing: BTreeSet<u64> = self.messages.difference(known).copied().collect();
            if !missing.is_empty() {
                lab.send(neighbor, Message::Gossip { messages: missing });
            }
        }
        lab.set_timer("gossip", GOSSIP_INTERVAL_MS);
        // end
    }

    fn on_gossip(&mut self, lab: &mut Lab, from: Id, messages: BTreeSet<u64>) {
        // solution: keep the numbers, and acknowledge them.
        self.messages.extend(&messages);
        self.known.entry(from).or_default().extend(&messages);
        lab.send(from, Message::GossipOk { messages });
        // end
    }

    fn on_gossip_ok(&mut self, from: Id, messages: BTreeSet<u64>) {
        // solution: remember what the neighbor has.
        self.known.entry(from).or_default().extend(messages);
        // end
    }
}

impl Node for Gossip {
    type Message = Message;

    fn start(lab: &mut Lab) -> Self {
        lab.set_timer("gossip", GOSSIP_INTERVAL_MS);
        Self::default()
    }

    fn on_message(&mut self, lab: &mut Lab, from: Sender, message: Message) {
        match message {
            Message::Topology { topology } => {
                self.neighbors = topology[&lab.id()].clone();
                lab.reply(from, Reply::TopologyOk);
            }
            Message::Broadcast { message } => {
                self.messages.insert(message);
                lab.reply(from, Reply::BroadcastOk);
            }
            Message::Read => lab.reply(from, Reply::ReadOk { messages: self.messages.clone() }),
            Message::Gossip { messages } => self.on_gossip(lab, from.id, messages),
            Message::GossipOk { messages } => self.on_gossip_ok(from.id, messages),
        }
    }

    fn on_timer(&mut self, lab: &mut Lab, _name: &str) {
        self.on_gossip_timer(lab);
    }

    fn state(&self) -> Value {
        json!({"messages": self.messages})
    }
}

fn main() {
    synod_lab::run::<Gossip>();
}
