//! The start of replica processes.

use std::ffi::OsString;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use synod_tls::Connector;
use tokio::process::{Child, Command};

use crate::{Error, Result, Ticket};

/// The environment variable that passes the ticket to a replica. Arguments would be visible to
/// other users.
pub const TICKET: &str = "SYNOD_VM_TICKET";

fn replica(command: &[OsString], ticket: &Ticket) -> Command {
    let mut replica = Command::new(&command[0]);
    replica.args(&command[1..]).env(TICKET, ticket.to_string());
    replica.envs(Connector::current().environment());
    // Ctrl-C is for the relay, which needs its replicas to stop the guest.
    replica.stdin(Stdio::null()).stdout(Stdio::null()).process_group(0);
    replica
}

/// Starts a replica by this command, which is given `--log FILE` and the ticket.
pub fn launch(command: &[OsString], ticket: &Ticket, log: &Path) -> Command {
    let mut replica = replica(command, ticket);
    replica.arg("--log").arg(log).kill_on_drop(true);
    replica
}

/// Starts a replica of a machine that runs on one host. It outlives this process, and reports its
/// errors through the relay.
pub(crate) fn spawn_local(command: &[OsString], ticket: &Ticket) -> Result<Child> {
    let child = replica(command, ticket).stderr(Stdio::null()).spawn();
    child.map_err(|error| Error::Halted(format!("cannot start a replica: {error}")))
}

/// The delay before the next start, after `failures` consecutive failed replicas.
pub fn backoff(failures: u32) -> Duration {
    (Duration::from_millis(50) * ((1 << failures.min(10)) - 1)).min(Duration::from_secs(30))
}
