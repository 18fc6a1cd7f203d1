//! Exercise 9: Raft with crashes.
//!
//! Now nodes crash and restart. Figure 2 of the paper names the state that must survive. Save it
//! with `lab.store(key, value)`, and recover it with `lab.load(key)`.
//!
//! `Durable` wraps your replica of exercise 8, and calls `save` at the end of every step. That is
//! early enough, because the messages of a step leave the node only when the step has ended.
//!
//! Then leave out each of the three variables in turn. Predict what goes wrong, and compare your
//! prediction with the run that the check finds.
//!
//! Check: `synod lab check 9`

#[path = "ex08_replication.rs"]
#[allow(dead_code, reason = "the file is also a program")]
pub mod replication;

use serde_json::Value;
use synod_lab::raft::{Log, Registers, StateMachine};
use synod_lab::{Lab, Node, Sender};

use replication::{Message, Replica};

pub struct Durable<M: StateMachine> {
    pub replica: Replica<M>,
}

impl<M: StateMachine> Durable<M> {
    /// Runs after every step. `log.take_changed()` returns the indexes of the new entries.
    pub fn save(&mut self, lab: &mut Lab) {
        let Replica { election, log, .. } = &mut self.replica;
        // solution: save the persistent state. One key for each entry is quicker than one for the log.
        lab.store("currentTerm", election.current_term);
        lab.store("votedFor", election.voted_for);
        for index in log.take_changed() {
            lab.store(&format!("entry {index}"), log.entry(index));
        }
        // Deleted entries stay in the storage, so the length says which ones count.
        lab.store("length", log.last().index);
        // end
    }

    /// Runs at every start, also at the first one. `Log::new(entries)` creates a log.
    fn recover(&mut self, lab: &Lab) {
        let Replica { election, log, .. } = &mut self.replica;
        // solution: load the persistent state.
        election.current_term = lab.load("currentTerm").unwrap_or(0);
        election.voted_for = lab.load("votedFor").unwrap_or(None);

        let length: usize = lab.load("length").unwrap_or(0);
        let load = |index| lab.load(&format!("entry {index}")).expect("every entry was saved");
        *log = Log::new((1..=length).map(load).collect());
        // end
    }
}

impl<M: StateMachine> Node for Durable<M> {
    type Message = Message<M::Request>;

    fn start(lab: &mut Lab) -> Self {
        let mut node = Self { replica: Replica::start(lab) };
        node.recover(lab);
        node.save(lab);
        node
    }

    fn on_message(&mut self, lab: &mut Lab, from: Sender, message: Self::Message) {
        self.replica.on_message(lab, from, message);
        self.save(lab);
    }

    fn on_timer(&mut self, lab: &mut Lab, name: &str) {
        self.replica.on_timer(lab, name);
        self.save(lab);
    }

    fn state(&self) -> Value {
        self.replica.state()
    }
}

fn main() {
    synod_lab::run::<Durable<Registers>>();
}
