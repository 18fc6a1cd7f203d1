//! The flags of `synod lab test`, their limits and their defaults.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::{Args, Parser, value_parser};
use synod_error::ErrorMessage;

use crate::Error;
use crate::options::{
    Clock, Distribution, Isolation, Nemesis, Options, Task, Topology, WorkloadName, name_of,
};
use crate::shape::Variation;

pub(crate) const MAX_NODES: usize = 100;
pub(crate) const MAX_CLIENTS: usize = 1_000;
pub(crate) const MAX_SECONDS: u64 = 3_600;
/// The whole history is kept in memory.
const MAX_REQUESTS: f64 = 200_000.0;

/// The arguments of `synod lab test`.
#[derive(Args, Debug)]
pub struct TestArgs {
    /// The requests of the clients, and the property to check
    #[arg(required_unless_present = "workload_flag")]
    workload: Option<WorkloadName>,
    /// The workload, as Maelstrom names it on the command line
    #[arg(short = 'w', long = "workload", value_name = "WORKLOAD")]
    #[arg(conflicts_with = "workload", hide_possible_values = true)]
    workload_flag: Option<WorkloadName>,
    /// The program to test. Each node is one process of it. A `.rs` file is built first
    #[arg(long, value_name = "PROGRAM")]
    pub(crate) bin: PathBuf,
    /// The number of nodes
    #[arg(long, value_name = "N", default_value_t = 5)]
    #[arg(value_parser = value_parser!(u16).range(1..=MAX_NODES as i64))]
    node_count: u16,
    /// Maelstrom's list of nodes. Only its length counts: the names are always n0, n1 and so on
    #[arg(long, value_name = "NAMES", value_delimiter = ',', conflicts_with = "node_count")]
    nodes: Vec<String>,
    /// The number of clients; 2n means two for each node [default: 1n; in virtual time it varies]
    #[arg(long, value_name = "N", value_parser = concurrency)]
    concurrency: Option<Concurrency>,
    /// The time during which clients send requests [default: 10; in virtual time it varies]
    #[arg(long, value_name = "SECONDS", value_parser = milliseconds)]
    time_limit: Option<u64>,
    /// Requests per second, of all clients together [default: 5; in virtual time it varies]
    #[arg(long, value_name = "N", value_parser = non_negative)]
    rate: Option<f64>,
    /// The mean delay of a node's messages [default: 0; in virtual time it varies]
    #[arg(long, value_name = "MS", value_parser = value_parser!(u64).range(..=60_000))]
    latency: Option<u64>,
    /// The distribution of the delays [default: constant; in virtual time uniform]
    #[arg(long, value_name = "KIND")]
    latency_dist: Option<Distribution>,
    /// The faults to inject, separated by commas
    #[arg(long, value_name = "FAULTS", value_delimiter = ',')]
    nemesis: Vec<Nemesis>,
    /// The mean length of a fault, and of the time between two [default: 10; in virtual time it varies]
    #[arg(long, value_name = "SECONDS", value_parser = milliseconds, requires = "nemesis")]
    nemesis_interval: Option<u64>,
    /// The time without faults before the final reads [default: 10]
    #[arg(long, value_name = "SECONDS", value_parser = milliseconds)]
    recovery: Option<u64>,
    /// The neighbors that the workload broadcast suggests [default: grid]
    #[arg(long, value_name = "SHAPE")]
    topology: Option<Topology>,
    /// The isolation that transactions must have [default: strict-serializable]
    #[arg(long, value_name = "MODELS", value_delimiter = ',')]
    consistency_models: Vec<Isolation>,
    /// The number of keys in use at one time [default: 3]
    #[arg(long, value_name = "N", value_parser = value_parser!(u64).range(1..=1_000))]
    key_count: Option<u64>,
    /// The most steps in a transaction [default: 4]
    #[arg(long, value_name = "N", value_parser = value_parser!(u64).range(1..=100))]
    max_txn_length: Option<u64>,
    /// The number of writes after which a key is replaced by a new one [default: 16]
    #[arg(long, value_name = "N", value_parser = value_parser!(u64).range(1..))]
    max_writes_per_key: Option<u64>,
    /// The share of requests that must succeed: total, or a number from 0 to 1
    #[arg(long, value_name = "SHARE", value_parser = share)]
    availability: Option<f64>,
    /// Fail if nodes send more messages than this for each request of a client
    #[arg(long, value_name = "N", value_parser = positive)]
    max_messages_per_op: Option<f64>,
    /// Run this seed only. In real time it repeats the requests and faults, but not the timing
    #[arg(long, value_name = "N", conflicts_with = "seeds")]
    pub(crate) seed: Option<u64>,
    /// The number of seeds to run in virtual time [default: 100]
    #[arg(long, value_name = "N", value_parser = value_parser!(u64).range(1..))]
    pub(crate) seeds: Option<u64>,
    /// The number of runs, up to the first that fails [default: 1; in virtual time as --seeds]
    #[arg(long, value_name = "N", value_parser = value_parser!(u64).range(1..))]
    #[arg(conflicts_with_all = ["seed", "seeds"])]
    pub(crate) test_count: Option<u64>,
    #[command(flatten)]
    pub(crate) output: OutputArgs,
    /// Arguments for the program
    #[arg(last = true, value_name = "ARGUMENT")]
    pub(crate) arguments: Vec<OsString>,
}

/// A command line of `synod lab test` alone.
#[derive(Parser)]
pub(crate) struct TestCommand {
    #[command(flatten)]
    pub(crate) args: TestArgs,
}

/// The flags that save, open or print a run after it has ended.
#[derive(Args, Clone, Debug)]
pub(crate) struct OutputArgs {
    /// Save the run in this file, even if it passes [default: lab-run.json, for a failure]
    #[arg(long, value_name = "FILE")]
    pub(crate) record: Option<PathBuf>,
    /// Open the run in a browser afterwards
    #[arg(long)]
    pub(crate) open: bool,
    #[command(flatten)]
    pub(crate) log: LogArgs,
}

/// The parts of a run that are printed when it has ended, before the verdict.
#[derive(Args, Clone, Copy, Debug)]
pub(crate) struct LogArgs {
    /// Print what the nodes wrote to standard error
    #[arg(long = "log-stderr")]
    pub(crate) stderr: bool,
    /// Print the messages that were sent
    #[arg(long = "log-net-send")]
    pub(crate) sent: bool,
    /// Print the messages that were received
    #[arg(long = "log-net-recv")]
    pub(crate) received: bool,
}

#[derive(Clone, Copy, Debug)]
enum Concurrency {
    Total(u16),
    PerNode(u16),
}

impl TestArgs {
    /// The settings for a program that uses this clock.
    pub(crate) fn options(&self, clock: Clock) -> Result<Options, Error> {
        let workload = self.workload.or(self.workload_flag).expect("clap requires a workload");
        self.refuse_unused(workload)?;

        // Virtual time has short runs with frequent faults, because there are many seeds.
        let is_real = clock == Clock::Real;
        let default = |real, in_virtual_time| if is_real { real } else { in_virtual_time };
        let nodes =
            if self.nodes.is_empty() { usize::from(self.node_count) } else { self.nodes.len() };
        let clients = match self.concurrency {
            Some(Concurrency::Total(count)) => usize::from(count),
            Some(Concurrency::PerNode(count)) => usize::from(count) * nodes,
            None => nodes * default(1, 3) as usize,
        };
        let distribution = if is_real { Distribution::Constant } else { Distribution::Uniform };
        let strongest = self.consistency_models.iter().copied().max();
        let options = Options {
            workload,
            clock,
            nodes,
            clients,
            time_limit_ms: self.time_limit.unwrap_or(default(10_000, 4_000)),
            rate: self.rate.unwrap_or(default(5, 15) as f64),
            latency_ms: self.latency.unwrap_or(default(0, 10)),
            distribution: self.latency_dist.unwrap_or(distribution),
            topology: self.topology.unwrap_or(Topology::Grid),
            nemeses: self.nemesis.clone(),
            nemesis_interval_ms: self.nemesis_interval.unwrap_or(default(10_000, 400)),
            recovery_ms: self.recovery.unwrap_or(10_000),
            key_count: self.key_count.unwrap_or(3),
            max_txn_length: self.max_txn_length.unwrap_or(4),
            max_writes_per_key: self.max_writes_per_key.unwrap_or(16),
            isolation: strongest.unwrap_or(Isolation::StrictSerializable),
            availability: self.availability,
            max_messages_per_op: self.max_messages_per_op,
            pace_ms: 0,
            task: Task::Workload,
        };
        check_limits(&options)?;
        Ok(options)
    }

    /// The settings that no flag fixes.
    pub(crate) fn variation(&self, sizes: &'static [usize]) -> Variation {
        // Messages per operation are comparable only at one rate, and in runs of one length.
        let is_free = self.max_messages_per_op.is_none();
        Variation {
            sizes,
            clients: self.concurrency.is_none(),
            time_limit: self.time_limit.is_none() && is_free,
            rate: self.rate.is_none() && is_free,
            latency: self.latency.is_none(),
            nemesis_interval: self.nemesis_interval.is_none(),
        }
    }

    /// Refuses flags that would have no effect on this workload.
    fn refuse_unused(&self, workload: WorkloadName) -> Result<(), Error> {
        use WorkloadName as W;
        let is_txn = matches!(workload, W::TxnListAppend | W::TxnRwRegister);
        let has_keys =
            is_txn || matches!(workload, W::LinKv | W::RetryKv | W::SnapshotKv | W::Kafka);
        let waits =
            matches!(workload, W::Broadcast | W::GSet | W::GCounter | W::PnCounter | W::Kafka);
        let flags = [
            ("--topology", self.topology.is_some(), workload == W::Broadcast),
            ("--consistency-models", !self.consistency_models.is_empty(), is_txn),
            ("--max-txn-length", self.max_txn_length.is_some(), is_txn),
            ("--key-count", self.key_count.is_some(), has_keys),
            ("--max-writes-per-key", self.max_writes_per_key.is_some(), has_keys),
            ("--concurrency", self.concurrency.is_some(), workload != W::MapReduce),
            ("--recovery", self.recovery.is_some(), waits),
        ];
        match flags.into_iter().find(|(_, is_given, is_used)| *is_given && !is_used) {
            Some((flag, ..)) => Err(Error::Usage(format!(
                "{flag} has no effect on the workload {}; leave it out",
                name_of(&workload)
            ))),
            None => Ok(()),
        }
    }
}

pub(crate) fn check_limits(options: &Options) -> Result<(), Error> {
    let refuse = |why: String| Err(Error::Usage(why));
    if !(1..=MAX_NODES).contains(&options.nodes) || !(1..=MAX_CLIENTS).contains(&options.clients) {
        return refuse(format!("a run has 1 to {MAX_NODES} nodes and 1 to {MAX_CLIENTS} clients"));
    }
    if options.rate * options.time_limit_ms as f64 / 1_000.0 > MAX_REQUESTS {
        let why =
            format!("a run has at most {MAX_REQUESTS} requests; lower --rate or --time-limit");
        return refuse(why);
    }
    if options.workload == WorkloadName::Election && options.nodes < 3 {
        return refuse("the workload election kills the leader, so it needs 3 nodes".into());
    }
    let outlives_a_node = [WorkloadName::MapReduce, WorkloadName::SnapshotKv, WorkloadName::Paxos];
    if outlives_a_node.contains(&options.workload) && options.nodes < 3 {
        return refuse(format!("the workload {} needs 3 nodes", name_of(&options.workload)));
    }
    let needs_links = |nemesis: &&Nemesis| !matches!(nemesis, Nemesis::Pause | Nemesis::Kill);
    match options.nemeses.iter().find(needs_links) {
        Some(nemesis) if options.nodes == 1 => refuse(format!(
            "--nemesis {} needs at least 2 nodes; kill and pause work with one",
            name_of(nemesis)
        )),
        _ => Ok(()),
    }
}

fn concurrency(text: &str) -> Result<Concurrency, &'static str> {
    let parsed = match text.strip_suffix('n') {
        Some(factor) => factor.parse().map(Concurrency::PerNode),
        None => text.parse().map(Concurrency::Total),
    };
    parsed.map_err(|_| "expected a number such as 10, or a multiple of the nodes such as 2n")
}

fn non_negative(text: &str) -> Result<f64, &'static str> {
    let number = text.parse().ok().filter(|number: &f64| number.is_finite() && *number >= 0.0);
    number.ok_or("expected a number that is not negative")
}

fn positive(text: &str) -> Result<f64, &'static str> {
    let number = text.parse().ok().filter(|number: &f64| number.is_finite() && *number > 0.0);
    number.ok_or("expected a number above 0")
}

fn milliseconds(seconds: &str) -> Result<u64, ErrorMessage> {
    let range = 0.01..=MAX_SECONDS as f64;
    let seconds = seconds.parse::<f64>().ok().filter(|seconds| range.contains(seconds));
    let seconds = seconds.ok_or(format!("expected seconds, from 0.01 to {MAX_SECONDS}"))?;
    Ok((seconds * 1_000.0).round() as u64)
}

fn share(text: &str) -> Result<f64, &'static str> {
    let number = if text == "total" { Some(1.0) } else { text.parse().ok() };
    number.filter(|number| (0.0..=1.0).contains(number)).ok_or("expected total, or 0 to 1")
}
