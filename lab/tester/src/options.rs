//! The settings of a run, after the defaults are applied. A recording stores them for replay.

use clap::ValueEnum;
use serde::{Deserialize, Serialize};

/// Microseconds in a millisecond. Runs count microseconds, and plans count milliseconds.
pub(crate) const US_PER_MS: u64 = 1_000;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Options {
    pub(crate) workload: WorkloadName,
    pub(crate) clock: Clock,
    pub(crate) nodes: usize,
    pub(crate) clients: usize,
    pub(crate) time_limit_ms: u64,
    /// Requests per second, of all clients together.
    pub(crate) rate: f64,
    /// Mean delay of a message between nodes, or between a node and a service.
    pub(crate) latency_ms: u64,
    pub(crate) distribution: Distribution,
    pub(crate) topology: Topology,
    pub(crate) nemeses: Vec<Nemesis>,
    pub(crate) nemesis_interval_ms: u64,
    /// Time without faults before the final reads.
    pub(crate) recovery_ms: u64,
    pub(crate) key_count: u64,
    pub(crate) max_txn_length: u64,
    pub(crate) max_writes_per_key: u64,
    pub(crate) isolation: Isolation,
    /// The share of requests that must succeed.
    pub(crate) availability: Option<f64>,
    pub(crate) max_messages_per_op: Option<f64>,
    /// The program's measured timeout, to which faults and waits are scaled. It is 0 in real time,
    /// and in recordings of the first format.
    #[serde(default)]
    pub(crate) pace_ms: u64,
    #[serde(default)]
    pub(crate) task: Task,
}

impl Options {
    /// Whether the run follows the program's timeouts. Older recordings replay as they were made.
    pub(crate) fn is_paced(&self) -> bool {
        self.pace_ms > 0
    }
}

/// The demands of an exercise that go beyond those of its workload.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Task {
    #[default]
    Workload,
    /// Nodes write only to their neighbors in the topology.
    Neighbors,
    /// Every node has every message, and lists every acknowledged commit.
    SharedLog,
    /// Nodes use no service, except the files of MapReduce.
    NoStores,
    /// Nodes use none of the lab's services, and reported states follow Raft's figure 2.
    Raft,
}

/// The program chooses the clock, in its answer to `init`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Clock {
    Real,
    Virtual,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum WorkloadName {
    /// Each request is answered with its own payload
    Echo,
    /// No id is generated twice
    UniqueIds,
    /// Every acknowledged message reaches every node
    Broadcast,
    /// A set that only grows
    GSet,
    /// A counter that only grows
    GCounter,
    /// A counter that grows and shrinks
    PnCounter,
    /// Linearizable reads, writes and compare-and-set
    LinKv,
    /// Logs with offsets, which lose and skip nothing
    Kafka,
    /// Transactions that append to lists
    TxnListAppend,
    /// Transactions that write registers
    TxnRwRegister,
    /// At most one leader in a term, and a new one when it fails (not in Maelstrom)
    Election,
    /// Appends that clients retry, and that must take effect once (not in Maelstrom)
    RetryKv,
    /// Word counts that a coordinator spreads over workers (not in Maelstrom)
    MapReduce,
    /// The service of retry-kv, on a Raft whose logs stay short (not in Maelstrom)
    SnapshotKv,
    /// Basic Paxos: each instance chooses one proposed value (not in Maelstrom)
    Paxos,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Distribution {
    Constant,
    Uniform,
    Exponential,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Topology {
    Grid,
    Line,
    #[value(alias = "tree")]
    Tree2,
    Tree3,
    Tree4,
    Total,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Nemesis {
    /// Cut links between nodes, in both directions
    Partition,
    /// Cut links between nodes, in one direction
    OneWay,
    /// Lose a share of the messages between nodes
    Loss,
    /// Delay messages between nodes, which reorders them; in virtual time also those of clients
    Delay,
    /// Deliver messages between nodes twice
    Duplicate,
    /// Stop a node, and let it continue later
    Pause,
    /// Kill a node, and start it again later
    #[value(alias = "crash")]
    Kill,
}

/// The isolation levels, from the weakest to the strongest.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Isolation {
    ReadUncommitted,
    ReadCommitted,
    Serializable,
    #[value(alias = "strong-serializable")]
    StrictSerializable,
}

pub(crate) fn name_of(value: &impl ValueEnum) -> String {
    value.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default()
}
