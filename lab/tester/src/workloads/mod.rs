//! The workloads: what clients request, which replies are valid, and what is checked.

mod ballots;
mod compaction;
mod counter;
mod echo;
mod election;
mod kafka;
mod keys;
pub(crate) mod map_reduce;
pub(crate) mod observed;
pub(crate) mod paxos;
mod registers;
mod set;
pub(crate) mod snapshots;
pub(crate) mod topology;
mod transactions;
mod unique_ids;

use std::any::Any;

use serde_json::Value;
use synod_engine::Random;

use crate::history::Operation;
use crate::options::{Options, WorkloadName};
use crate::problem::Problem;
use observed::Observed;

/// The final requests, which follow the last fault.
pub(crate) enum Ending {
    /// The workload has no final requests.
    Nothing,
    /// After the recovery time, every node must answer this request.
    EveryNode(Value),
    /// Some node must answer each of these requests.
    AnyNode(Vec<Value>),
    /// Some node must name a leader. That leader is killed, and all other nodes must name a new one.
    ReplaceLeader,
}

/// A write of a directed schedule, and the request that reads its key.
pub(crate) struct Probe {
    pub(crate) write: Value,
    pub(crate) read: Value,
}

pub(crate) trait Workload: Any {
    /// Whether programs usually serve through one leader, and need a majority.
    fn has_leader(&self) -> bool {
        false
    }

    /// The node that never crashes, and gets all requests, one at a time.
    fn coordinator(&self) -> Option<usize> {
        None
    }

    /// Whether a client repeats each request at the next node until it succeeds.
    fn retries(&self) -> bool {
        false
    }

    /// The time for which a client waits for an answer. The default is Maelstrom's.
    fn timeout_ms(&self) -> u64 {
        5_000
    }

    /// Returns requests for a key and a value that a directed schedule has chosen.
    fn probe(&self, _key: u64, _value: u64) -> Option<Probe> {
        None
    }

    /// The situations without which a pass would prove nothing, and whether this history has each.
    fn situations(&self, _history: &[Operation]) -> Vec<(&'static str, bool)> {
        Vec::new()
    }

    /// Returns the next request of a plan.
    fn generate(&mut self, rng: &mut Random) -> Value;

    /// Completes a planned request with what its client knows by now.
    fn prepare(&mut self, _client: usize, request: Value) -> Value {
        request
    }

    /// Checks the fields of a successful reply. The error describes the expected ones.
    fn validate(&self, request: &Value, reply: &Value) -> Result<(), &'static str>;

    /// Checks an event at the step where it happens.
    fn observe(&mut self, _step: usize, _event: Observed<'_>) -> Result<(), Box<Problem>> {
        Ok(())
    }

    fn crashed(&mut self, _node: usize) {}

    /// Returns the request that a client sends right after this successful operation.
    fn follow_up(&mut self, _operation: &Operation) -> Option<Value> {
        None
    }

    /// Whether nodes get the recovery time to converge before the ending.
    fn needs_recovery(&self) -> bool {
        false
    }

    fn ending(&self, _history: &[Operation]) -> Ending {
        Ending::Nothing
    }

    fn check(&self, history: &[Operation]) -> Result<(), Box<Problem>>;

    /// The time that each value needed to become visible on all nodes, if the workload has that.
    fn spread_us(&self, _history: &[Operation]) -> Vec<u64> {
        Vec::new()
    }

    /// The property that a passing run has shown, for the report.
    fn promise(&self) -> String;
}

pub(crate) fn new(options: &Options) -> Box<dyn Workload> {
    match options.workload {
        WorkloadName::Echo => Box::new(echo::Echo),
        WorkloadName::UniqueIds => Box::new(unique_ids::UniqueIds),
        WorkloadName::Broadcast => Box::new(set::Set::broadcast()),
        WorkloadName::GSet => Box::new(set::Set::grow_only()),
        WorkloadName::GCounter => Box::new(counter::Counter { min_delta: 0 }),
        WorkloadName::PnCounter => Box::new(counter::Counter { min_delta: -5 }),
        WorkloadName::LinKv | WorkloadName::RetryKv => Box::new(registers::Registers::new(options)),
        WorkloadName::Kafka => Box::new(kafka::Kafka::new(options)),
        WorkloadName::TxnListAppend | WorkloadName::TxnRwRegister => {
            Box::new(transactions::Transactions::new(options))
        }
        WorkloadName::MapReduce => Box::new(map_reduce::MapReduce::new(options)),
        WorkloadName::SnapshotKv => Box::new(snapshots::Snapshots::new(options)),
        WorkloadName::Paxos => Box::new(paxos::Paxos::new(options.nodes)),
        WorkloadName::Election => Box::new(election::Election { nodes: options.nodes }),
    }
}

fn expect(is_valid: bool, expected: &'static str) -> Result<(), &'static str> {
    if is_valid { Ok(()) } else { Err(expected) }
}

/// The elements of a list. Anything else has none: Go writes an empty list as `null`.
fn elements(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

fn undecided() -> Box<Problem> {
    let text = "The search for a valid order of the operations took too long. Lower --rate, \
                --concurrency or --max-writes-per-key.";
    Problem::new(crate::Verdict::Undecided, "the history is too long", text)
}
