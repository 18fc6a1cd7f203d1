//! Commands that a cluster does not need: benchmarks, simulators and checkers.
//!
//! They are behind the default feature `tools`. Without it, the build takes half the time.

mod check;
mod compare;
mod elections;
mod epidemics;
mod explore;
mod injected_bugs;
mod kits;
mod lab;
mod machine;
mod runs;
mod script;
mod sim;
mod subject;
mod swarm;
mod torture;

use clap::Subcommand;
use synod_cli::block_on;
use synod_cli::exit::{Exit, Result};
use synod_kit::command::Command;

use check::CheckArgs;
use compare::CompareArgs;
use elections::ElectionsArgs;
use explore::ExploreArgs;
use injected_bugs::InjectedBugsArgs;
use kits::{Extended, ServiceCommand};
use lab::LabArgs;
use machine::MachineArgs;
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
    /// Run a protocol in the fault-injecting simulator; `synod sim raft` is short for `synod sim run raft`
    Sim {
        #[command(subcommand)]
        what: Sim,
    },
    /// Run a protocol in the simulator with many seeds, each with different faults
    Swarm(Box<SwarmArgs>),
    /// Model-check a protocol: try every order of events in a small cluster
    Explore(Box<ExploreArgs>),
    /// Watch the protocols run in a browser and break them by hand, or test your own program
    Lab(LabArgs),
    /// Check whether a recorded history is linearizable
    Check(CheckArgs),
    /// Inject faults into a cluster of real processes, and check what its clients saw
    Torture(Box<TortureArgs>),
}

#[derive(Subcommand, Debug)]
pub(crate) enum Bench {
    #[command(flatten)]
    Service(ServiceCommand<Self>),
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
    Canaries(InjectedBugsArgs),
    /// Compare the replicated logs: the cost of writes and reads, failover time, and writes under
    /// partial partitions
    Compare(CompareArgs),
    /// Measure elections: the number of messages, and the time without a leader
    Elections(ElectionsArgs),
    #[command(flatten)]
    Service(ServiceCommand<Self>),
}

impl Extended for Bench {
    fn commands() -> Vec<Command> {
        kits::listed(|kit| kit.benchmarks)
    }
}

impl Extended for Sim {
    fn commands() -> Vec<Command> {
        kits::listed(|kit| kit.sim_commands)
    }
}

pub(crate) fn run(tool: Tool) -> Result<Exit> {
    match tool {
        Tool::Bench { what } => match what {
            Bench::Service(command) => command.run(),
            Bench::Machine(args) => machine::run(&args),
        },
        Tool::Sim { what } => match what {
            Sim::Run(args) => sim::run(&args),
            Sim::Script(args) => script::run(&args),
            Sim::Canaries(args) => injected_bugs::run(&args),
            Sim::Compare(args) => Ok(compare::run(&args)),
            Sim::Elections(args) => Ok(elections::run(&args)),
            Sim::Service(command) => command.run(),
        },
        Tool::Swarm(args) => swarm::run(&args),
        Tool::Explore(args) => explore::run(&args),
        Tool::Lab(args) => block_on(lab::run(args)),
        Tool::Check(args) => check::run(&args),
        Tool::Torture(args) => torture::run(&args),
    }
}
