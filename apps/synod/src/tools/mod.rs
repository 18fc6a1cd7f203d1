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
mod mit;
mod paxos;
mod runs;
mod script;
mod sim;
mod staleness;
mod swarm;
mod torture;

use std::time::SystemTime;

use clap::Subcommand;
use clap::builder::{PossibleValue, PossibleValuesParser, TypedValueParser};
use synod_cli::LogFormat;
use synod_cli::exit::{Exit, Result};
use synod_cluster::config::Member;
use synod_workload::Server;

use bench::{BenchArgs, FailoverArgs, MachineArgs, QueueArgs, SuccessionArgs};
use check::CheckArgs;
use compare::CompareArgs;
use elect::{ElectArgs, WatchdogArgs};
use elections::ElectionsArgs;
use explore::ExploreArgs;
use injected_bugs::CanariesArgs;
use mit::MitArgs;
use paxos::Paxos;
use script::ScriptArgs;
use sim::SimArgs;
use swarm::SwarmArgs;
use torture::TortureArgs;

#[derive(Subcommand, Debug)]
pub(crate) enum Tool {
    /// Measure a running cluster
    Bench {
        #[command(subcommand)]
        what: Bench,
    },
    /// Run a protocol in the fault-injecting simulator
    Sim {
        #[command(subcommand)]
        what: Sim,
    },
    /// Run a protocol in the simulator many times, each time under faults of its own
    Swarm(Box<SwarmArgs>),
    /// Run a protocol in every order in which things can happen, in a small cluster
    Explore(Box<ExploreArgs>),
    /// Run many copies of a program, of which one is active: leader election for anything
    Elect(Box<ElectArgs>),
    /// Run a command until its node no longer leads: `elect` starts this one
    #[command(hide = true)]
    Watchdog(WatchdogArgs),
    /// Agree on one value, once and for ever, and watch how: Basic Paxos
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
    /// Drive the key-value store
    Kv(BenchArgs),
    /// Drive the work queue
    Queue(QueueArgs),
    /// Drive the tunable store; its keys, under `synod-bench/`, stay there
    Store(bench::store::StoreArgs),
    /// Kill the leader of the local cluster, and measure how long writes stand still
    Failover(FailoverArgs),
    /// Kill the leaders of `synod elect`, and measure how soon they are missed and replaced
    Elect(SuccessionArgs),
    /// Measure what this machine can do: syncs, loopback, memory
    Machine(MachineArgs),
}

#[derive(Subcommand, Debug)]
pub(crate) enum Sim {
    /// One run of a protocol under faults. Its invariants are checked, and for a log also the
    /// key-value store on it: exactly-once and linearizability
    Run(Box<SimArgs>),
    /// A scenario from a file, step by step, as it happens or told as a story
    Script(ScriptArgs),
    /// Disable one safety rule at a time, and report how soon random runs find each bug
    Canaries(CanariesArgs),
    /// Compare the replicated logs: the cost of writes and reads, failover time, and writes under
    /// partial partitions
    Compare(CompareArgs),
    /// Measure elections: the number of messages, and the time without a leader
    Elections(ElectionsArgs),
    /// The lab tests of MIT's course on distributed systems, on every replicated log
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
        known.expect("only these can be typed").0.clone()
    })
}

/// The addresses of a node for clients of any service.
pub(crate) fn server(Member { client, http, .. }: &Member) -> Server {
    Server { client: client.clone(), http: http.clone() }
}

/// Microseconds since 1970, for display. No decision depends on it.
pub(crate) fn now_us() -> u64 {
    let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
    since.map_or(0, |since| since.as_micros() as u64)
}
