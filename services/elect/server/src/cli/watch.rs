//! `synod watchdog`, which a node starts to supervise its command and hold its address.

use std::ffi::OsString;
use std::net::IpAddr;
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};

use crate::watchdog;
use clap::Args;
use synod_cli::block_on;
use synod_cli::exit::{Exit, Failure, Result};
use synod_cluster::processes::die_with;

use crate::cli::cannot_run;

/// The arguments of `synod watchdog`.
#[derive(Args, Debug)]
pub struct WatchdogArgs {
    /// The command's deadline, in nanoseconds of the clock that both processes share
    #[arg(long, default_value_t = 0)]
    until: u64,
    /// Time that the command may take to stop, in milliseconds
    #[arg(long, default_value_t = 0)]
    stop_ms: u64,
    /// Become the command when standard input ends, and die with this process, the parent
    #[arg(long)]
    parent: Option<i32>,
    /// A floating address to hold
    #[arg(long, requires = "interface", conflicts_with = "parent")]
    address: Vec<IpAddr>,
    /// The interface on which an address is announced; one for each address
    #[arg(long, requires = "address")]
    interface: Vec<String>,
    #[arg(
        required_unless_present = "address",
        trailing_var_arg = true,
        allow_hyphen_values = true
    )]
    command: Vec<OsString>,
}

/// Runs `synod watchdog`: see [`watchdog`].
/// Fails if the command cannot be started, or the address cannot be taken.
pub fn watch(args: &WatchdogArgs) -> Result<Exit> {
    if let Some(parent) = args.parent {
        die_with(parent)?;
        std::io::copy(&mut std::io::stdin(), &mut std::io::sink()).map_err(cannot_run)?;
        let (program, rest) = args.command.split_first().expect("it is required");
        let error = Command::new(program).args(rest).stdin(Stdio::null()).exec();
        let what = format!("{} cannot be run: {error}", program.display());
        return Err(Failure::new(Exit::Usage, what));
    }
    // Renamed so that killing the nodes by process name spares the watchdog, which then stops the
    // command properly.
    #[cfg(target_os = "linux")]
    rustix::thread::set_name(c"watchdog").map_err(|error| cannot_run(error.into()))?;
    if args.address.len() != args.interface.len() {
        return Err(Failure::usage("each --address needs its --interface"));
    }
    let addresses: Vec<_> = args.address.iter().copied().zip(args.interface.clone()).collect();
    block_on(async {
        let watched = watchdog::watch(args.until, args.stop_ms, &args.command, &addresses);
        watched.await.map_err(cannot_run)?;
        Ok(Exit::Done)
    })
}
