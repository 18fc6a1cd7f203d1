//! Exercise 2: unique ids.
//!
//! Answer `generate` with `generate_ok(id)`. No node may ever give the same id again. The network
//! may be cut, so do not ask other nodes. `lab.id()` is the name of this node.
//!
//! Nodes also crash. A node then starts again with `start`, and keeps only what it has saved with
//! `lab.store(key, value)`. `lab.load(key)` reads that back, as an `Option`.
//!
//! Try a plain counter first, and step through its failure with `synod lab view lab-run.json`. Then
//! solve the task without random numbers and without the clock. Can you store less often than once
//! for each id?
//!
//! Check: `synod lab check 2`

use serde::{Deserialize, Serialize};
use synod_lab::{Lab, Node, Sender};

#[derive(Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
enum Message {
    Generate,
}

#[derive(Serialize)]
#[serde(tag = "type", rename_all = "snake_case")]
enum Reply {
    GenerateOk { id: String },
}

struct UniqueIds {
    // optional: the fields of the node.
    /// The number of starts of this node.
    incarnation: u64,
    /// The number of ids since the last start.
    count: u64,
    // end
}

impl Node for UniqueIds {
    type Message = Message;

    fn start(lab: &mut Lab) -> Self {
        // solution: create the node.
        let incarnation = lab.load("incarnation").unwrap_or(0) + 1;
        lab.store("incarnation", incarnation);
        Self { incarnation, count: 0 }
        // end
    }

    fn on_message(&mut self, lab: &mut Lab, from: Sender, message: Message) {
        let Message::Generate = message;
        // solution: reply with a new id.
        self.count += 1;
        let id = format!("{}-{}-{}", lab.id(), self.incarnation, self.count);
        lab.reply(from, Reply::GenerateOk { id });
        // end
    }
}

fn main() {
    synod_lab::run::<UniqueIds>();
}
