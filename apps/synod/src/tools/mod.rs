//! Commands that a cluster does not need: elections for other programs, benchmarks, simulators and
//! checkers.
//!
//! They are behind the default feature `tools`. Without it, the build takes half the time.

pub(crate) mod bench;
mod check;
mod compare;
mod elect;
mod elections;
mod epidemics;
mod explore;
mod injected_bugs;
mod lab;
mod mit;
mod paxos;
mod runs;
mod script;
mod sim;
mod staleness;
mod swarm;
mod torture;

use clap::Subcommand;
use clap::builder::{PossibleValue, PossibleValuesParser, TypedValueParser};
use synod_cli::exit::{Exit, Result};
use synod_cli::{LogFormat, block_on};
use synod_cluster::config::Member;
use synod_workload::Server;

use bench::{BenchArgs, FailoverArgs, MachineArgs, QueueArgs, SuccessionArgs};
use check::CheckArgs;
use compare::CompareArgs;
use elect::{ElectArgs, WatchdogArgs};
use elections::ElectionsArgs;
use explore::ExploreArgs;
use injected_bugs::CanariesArgs;
use lab::LabArgs;
use mit::MitArgs;
use paxos::Paxos;
use script::ScriptArgs;
use sim::SimArgs;
use swarm::SwarmArgs;
use torture::TortureArgs;

#[derive(Subcommand, Debug)]
pub(crate) enum Tool {
    /// Benchmark a running cluster, or this machine
    Bench {
        #[command(subcommand)]
        what: Bench,
    },
    /// Run a protocol in the fault-injecting simulator
    Sim {
        #[command(subcommand)]
        what: Sim,
    },
    /// Run a protocol in the simulator with many seeds, each with different faults
    Swarm(Box<SwarmArgs>),
    /// Model-check a protocol: try every order of events in a small cluster
    Explore(Box<ExploreArgs>),
    /// Watch the protocols run in a browser, and break them by hand
    Lab(LabArgs),
    /// Elect a leader among copies of any program, so that only one is active
    Elect(Box<ElectArgs>),
    /// Run a command until its node no longer leads: `elect` starts this one
    #[command(hide = true)]
    Watchdog(WatchdogArgs),
    /// Agree on a single value with Basic Paxos, and watch each phase
    Paxos {
        #[command(subcommand)]
        what: Paxos,
    },
    /// Check whether a recorded history is linearizable
    Check(CheckArgs),
    /// Inject faults into a cluster of real processes, and check what its clients saw
    Torture(Box<TortureArgs>),
}

#[derive(Subcommand, Debug)]
pub(crate) enum Bench {
    /// Benchmark the key-value store
    Kv(BenchArgs),
    /// Benchmark the work queue
    Queue(QueueArgs),
    /// Benchmark the tunable store; the keys that it writes under `synod-bench/` are kept
    Store(bench::store::StoreArgs),
    /// Benchmark the cache through its plain ports; its keys under `synod-bench/` expire after a minute
    Cache(bench::cache::CacheArgs),
    /// Benchmark the file system: write and read throughput, and metadata operations
    Fs(bench::fs::FsArgs),
    /// Benchmark the cluster manager: the rate and latency of tasks that end at once
    Tasks(bench::tasks::TasksArgs),
    /// Kill the leader of the local cluster, and measure how long writes are unavailable
    Failover(FailoverArgs),
    /// Kill the leaders of `synod elect`, and measure the time to detect and replace them
    Elect(SuccessionArgs),
    /// Measure this machine's disk syncs, loopback network and memory
    Machine(MachineArgs),
}

#[derive(Subcommand, Debug)]
pub(crate) enum Sim {
    /// Run a protocol once under faults and check its invariants. For a log, also check that the
    /// key-value store on it is linearizable and applies each write once
    Run(Box<SimArgs>),
    /// Run a scenario from a file step by step, optionally narrated in sentences
    Script(ScriptArgs),
    /// Disable one safety rule at a time, and report how soon random runs find each bug
    Canaries(CanariesArgs),
    /// Compare the replicated logs: the cost of writes and reads, failover time, and writes under
    /// partial partitions
    Compare(CompareArgs),
    /// Measure elections: the number of messages, and the time without a leader
    Elections(ElectionsArgs),
    /// Run the lab tests of MIT's distributed systems course on every replicated log
    Mit(MitArgs),
    /// Measure stale reads and latency of the tunable store, for each N, W and R
    Staleness(staleness::StalenessArgs),
}

/// Runs the command.
pub(crate) fn run(tool: Tool, log_format: LogFormat) -> Result<Exit> {
    match tool {
        Tool::Bench { what } => match what {
            Bench::Kv(args) => bench::run(&args),
            Bench::Queue(args) => bench::queue::run(&args),
            Bench::Store(args) => bench::store::run(&args),
            Bench::Cache(args) => bench::cache::run(&args),
            Bench::Fs(args) => bench::fs::run(&args),
            Bench::Tasks(args) => bench::tasks::run(&args),
            Bench::Failover(args) => bench::failover::run(&args),
            Bench::Elect(args) => bench::elect::run(&args),
            Bench::Machine(args) => bench::machine::run(&args),
        },
        Tool::Sim { what } => match what {
            Sim::Run(args) => sim::run(&args),
            Sim::Script(args) => script::run(&args),
            Sim::Canaries(args) => injected_bugs::run(&args),
            Sim::Compare(args) => Ok(compare::run(&args)),
            Sim::Elections(args) => Ok(elections::run(&args)),
            Sim::Staleness(args) => Ok(staleness::run(&args)),
            Sim::Mit(args) => mit::run(&args),
        },
        Tool::Swarm(args) => swarm::run(&args),
        Tool::Explore(args) => explore::run(&args),
        Tool::Lab(args) => block_on(lab::run(args)),
        Tool::Elect(args) => elect::run(&args, log_format),
        Tool::Watchdog(args) => elect::watch(&args),
        Tool::Paxos { what } => paxos::run(what, log_format),
        Tool::Check(args) => check::run(&args),
        Tool::Torture(args) => torture::run(&args),
    }
}

/// A parser that selects one of these values by name.
pub(crate) fn named<T: Clone + Send + Sync + 'static>(
    all: &[(T, &'static str, &'static str)],
) -> impl TypedValueParser<Value = T> + use<T> {
    let all = all.to_vec();
    let values = all.iter().map(|(_, name, what)| PossibleValue::new(*name).help(*what));
    PossibleValuesParser::new(values.collect::<Vec<_>>()).map(move |typed| {
        let known = all.iter().find(|(_, name, _)| *name == typed);
        known.expect("clap accepts only these names").0.clone()
    })
}

/// The addresses of a node for clients of any service.
pub(crate) fn server(Member { client, http, .. }: &Member) -> Server {
    Server { client: client.clone(), http: http.clone() }
}
