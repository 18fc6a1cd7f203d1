//! The commands of the feature `standalone`: elections and Basic Paxos, which need no cluster.

use clap::Subcommand;
use synod_cli::LogFormat;
use synod_cli::exit::{Exit, Result};
use synod_elect_server::cli::{ElectArgs, WatchdogArgs};
use synod_paxos_server::cli::PaxosArgs;

#[derive(Subcommand, Debug)]
pub(crate) enum StandaloneCommand {
    /// Elect a leader among copies of any program, so that only one is active
    Elect(Box<ElectArgs>),
    /// Run a command until its node no longer leads: `elect` starts this one
    #[command(hide = true)]
    Watchdog(WatchdogArgs),
    /// Agree on a single value with Basic Paxos, and watch each phase
    Paxos(PaxosArgs),
}

impl StandaloneCommand {
    pub(super) fn run(self, log_format: LogFormat) -> Result<Exit> {
        match self {
            Self::Elect(args) => synod_elect_server::cli::run(&args, log_format),
            Self::Watchdog(args) => synod_elect_server::cli::watch(&args),
            Self::Paxos(args) => synod_paxos_server::cli::run(args, log_format),
        }
    }
}
