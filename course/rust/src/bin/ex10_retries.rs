//! Exercise 10: a key-value service with retries.
//!
//! ```text
//! append(key, value, client, seq)   -> append_ok       adds text to the end of a key's value
//! get(key, client, seq)             -> get_ok(value)   "" for a key that does not exist
//! ```
//!
//! A client that gets an error, or no answer, sends the same request to the next node until it
//! succeeds. One request can therefore be in the log several times, and must still take effect
//! once. Each client numbers its requests in `seq`, and has one at a time. Read section 8 of the
//! paper.
//!
//! Try it without a table of duplicates first. Then decide where the table belongs: why is it not
//! enough that the leader checks it when a request arrives? Must the table be stored?
//!
//! Check: `synod lab check 10`

#[path = "ex09_persistence.rs"]
#[allow(dead_code, reason = "the file is also a program")]
pub mod persistence;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use synod_lab::Id;
use synod_lab::raft::StateMachine;

use persistence::Durable;

#[derive(Clone, Serialize, Deserialize)]
pub struct Request {
    client: Id,
    seq: u64,
    #[serde(flatten)]
    operation: Operation,
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
enum Operation {
    Append { key: u64, value: String },
    Get { key: u64 },
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub enum Reply {
    AppendOk,
    GetOk { value: String },
}

/// The last request of a client that was executed.
#[derive(Serialize, Deserialize)]
struct Session {
    seq: u64,
    reply: Reply,
}

#[derive(Default, Serialize, Deserialize)]
pub struct Store {
    values: BTreeMap<u64, String>,
    sessions: BTreeMap<Id, Session>,
}

impl Store {
    fn execute(&mut self, operation: &Operation) -> Reply {
        match operation {
            Operation::Append { key, value } => {
                self.values.entry(*key).or_default().push_str(value);
                Reply::AppendOk
            }
            Operation::Get { key } => {
                Reply::GetOk { value: self.values.get(key).cloned().unwrap_or_default() }
            }
        }
    }
}

impl StateMachine for Store {
    type Request = Request;
    type Reply = Reply;

    fn apply(&mut self, request: &Request) -> Reply {
        // solution: call `execute` at most once for each request, and return its reply.
        // Every node fills the table from the log, so that a new leader has it too. A restart
        // applies the log again, which rebuilds the table.
        match self.sessions.get(&request.client) {
            // The client no longer waits for a request before its last one, and ignores the reply.
            Some(session) if request.seq <= session.seq => session.reply.clone(),
            _ => {
                let reply = self.execute(&request.operation);
                let session = Session { seq: request.seq, reply: reply.clone() };
                self.sessions.insert(request.client, session);
                reply
            }
        }
        // end
    }
}

fn main() {
    synod_lab::run::<Durable<Store>>();
}
