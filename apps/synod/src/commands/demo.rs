//! The commands of the feature `demo`: the demos, and the protocols that they run without a cluster.

use clap::Subcommand;
use synod_cli::LogFormat;
use synod_cli::exit::{Exit, Result};
use synod_demo::DemoArgs;
use synod_elect_server::cli::{ElectArgs, WatchdogArgs};
use synod_paxos_server::cli::PaxosArgs;

#[derive(Subcommand, Debug)]
pub(crate) enum DemoCommand {
    /// Watch a classic system survive its fault, on real processes
    Demo(DemoArgs),
    /// Elect a leader among copies of any program, so that only one is active
    Elect(Box<ElectArgs>),
    /// Run a command until its node no longer leads: `elect` starts this one
    #[command(hide = true)]
    Watchdog(WatchdogArgs),
    /// Agree on a single value with Basic Paxos, and watch each phase
    Paxos(PaxosArgs),
}

impl DemoCommand {
    pub(super) fn run(self, log_format: LogFormat) -> Result<Exit> {
        match self {
            Self::Demo(args) => synod_demo::run(&args),
            Self::Elect(args) => synod_elect_server::cli::run(&args, log_format),
            Self::Watchdog(args) => synod_elect_server::cli::watch(&args),
            Self::Paxos(args) => synod_paxos_server::cli::run(args, log_format),
        }
    }
}
