//! Exercise 5: a counter without coordination.
//!
//! ```text
//! add(delta)   -> add_ok           the delta may be negative
//! read         -> read_ok(value)
//! ```
//!
//! A read may be out of date. Two seconds after the last fault, however, every node must return the
//! sum of all acknowledged additions. Messages are lost, reordered and duplicated, and nodes crash.
//!
//! Sending the deltas fails, because a duplicate counts twice. Send a state instead, for which
//! merging twice or in another order gives the same result. Such a type is a CRDT (Shapiro et al.,
//! 2011).
//!
//! Check: `synod lab check 5`

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use synod_lab::{Id, Lab, Node, Sender};

const GOSSIP_INTERVAL_MS: u64 = 200;

#[derive(Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
enum Message {
    // From clients.
    Add { delta: i64 },
    Read,
    // From other nodes.
    Merge { totals: BTreeMap<Id, Totals> },
}

#[derive(Serialize)]
#[serde(tag = "type", rename_all = "snake_case")]
enum Reply {
    AddOk,
    ReadOk { value: i64 },
}

/// The sums of the deltas that one node has received from clients.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
struct Totals {
    /// The sum of the positive deltas.
    added: i64,
    /// The sum of the negative deltas, without the sign.
    subtracted: i64,
}

struct Counter {
    totals: BTreeMap<Id, Totals>,
}

impl Counter {
    fn recover(lab: &Lab) -> Self {
        // solution: create the node, with what must survive a crash.
        // The other nodes send their totals again, so only this node's are stored.
        let own = lab.load("own").unwrap_or_default();
        Self { totals: BTreeMap::from([(lab.id(), own)]) }
        // end
    }

    fn add(&mut self, lab: &mut Lab, delta: i64) {
        // solution: count the delta.
        let own = self.totals.entry(lab.id()).or_default();
        if delta > 0 {
            own.added += delta;
        } else {
            own.subtracted -= delta;
        }
        lab.store("own", own);
        // end
    }

    fn merge(&mut self, totals: BTreeMap<Id, Totals>) {
        // solution: merge another node's totals into your own.
        // Both sums only grow, so the larger one is the newer one.
        for (node, received) in totals {
            let known = self.totals.entry(node).or_default();
            known.added = known.added.max(received.added);
            known.subtracted = known.subtracted.max(received.subtracted);
        }
        // end
    }

    fn value(&self) -> i64 {
        self.totals.values().map(|totals| totals.added - totals.subtracted).sum()
    }
}

impl Node for Counter {
    type Message = Message;

    fn start(lab: &mut Lab) -> Self {
        lab.set_timer("gossip", GOSSIP_INTERVAL_MS);
        Self::recover(lab)
    }

    fn on_message(&mut self, lab: &mut Lab, from: Sender, message: Message) {
        match message {
            Message::Add { delta } => {
                self.add(lab, delta);
                lab.reply(from, Reply::AddOk);
            }
            Message::Read => lab.reply(from, Reply::ReadOk { value: self.value() }),
            Message::Merge { totals } => self.merge(totals),
        }
    }

    fn on_timer(&mut self, lab: &mut Lab, _name: &str) {
        for peer in lab.peers() {
            lab.send(peer, Message::Merge { totals: self.totals.clone() });
        }
        lab.set_timer("gossip", GOSSIP_INTERVAL_MS);
    }

    fn state(&self) -> Value {
        json!(self.totals)
    }
}

fn main() {
    synod_lab::run::<Counter>();
}
