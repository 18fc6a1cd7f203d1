//! Exercise 3: broadcast.
//!
//! A client gives a number to one node, and every node must learn it within two seconds. The
//! network is reliable.
//!
//! ```text
//! topology(topology)   -> topology_ok         the neighbors of each node; comes first
//! broadcast(message)   -> broadcast_ok
//! read                 -> read_ok(messages)   all numbers that this node knows
//! ```
//!
//! Talk only to your neighbors, with `lab.send(neighbor, Message::Forward { message })`. The
//! neighbors form a grid, which has cycles. The nodes may send at most 10 messages for each request
//! of a client.
//!
//! Check: `synod lab check 3`

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use synod_lab::{Id, Lab, Node, Sender};

#[derive(Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
enum Message {
    // From clients.
    Topology { topology: BTreeMap<Id, Vec<Id>> },
    Broadcast { message: u64 },
    Read,
    // From neighbors.
    Forward { message: u64 },
}

#[derive(Serialize)]
#[serde(tag = "type", rename_all = "snake_case")]
enum Reply {
    TopologyOk,
    BroadcastOk,
    ReadOk { messages: BTreeSet<u64> },
}

#[derive(Default)]
struct Broadcast {
    neighbors: Vec<Id>,
    messages: BTreeSet<u64>,
}

impl Broadcast {
    /// Handles a number from a client or from a neighbor.
    fn learn(&mut self, lab: &mut Lab, from: Id, message: u64) {
        // solution: keep the number, and pass it on.
        // A known number is not passed on again. It would circle forever.
        if !self.messages.insert(message) {
            return;
        }
        for &neighbor in &self.neighbors {
            if neighbor != from {
                lab.send(neighbor, Message::Forward { message });
            }
        }
        // end
    }
}

impl Node for Broadcast {
    type Message = Message;

    fn start(_lab: &mut Lab) -> Self {
        Self::default()
    }

    fn on_message(&mut self, lab: &mut Lab, from: Sender, message: Message) {
        match message {
            Message::Topology { topology } => {
                self.neighbors = topology[&lab.id()].clone();
                lab.reply(from, Reply::TopologyOk);
            }
            Message::Broadcast { message } => {
                self.learn(lab, from.id, message);
                lab.reply(from, Reply::BroadcastOk);
            }
            Message::Read => lab.reply(from, Reply::ReadOk { messages: self.messages.clone() }),
            Message::Forward { message } => self.learn(lab, from.id, message),
        }
    }

    fn state(&self) -> Value {
        json!({"messages": self.messages})
    }
}

fn main() {
    synod_lab::run::<Broadcast>();
}
