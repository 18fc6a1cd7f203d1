//! The reaction of `synod node` to damaged data: the program starts again, and rejoins.
//!
//! A new program has none of the threads and ports of the stopped node's services. It keeps the
//! process id, so a supervisor notices nothing.

use std::os::unix::process::CommandExt;
use std::process::Command;

use synod_admin::repair::find_damage;
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::interrupt::stop_signal;
use synod_cli::output::cannot_start;
use synod_cluster::config::Node;
use synod_cluster::listening::{Listening, listen};
use synod_cluster::rejoin::{Damaged, report_damage};
use synod_runtime::repair::Damage;
use synod_runtime::{IdentityError, StartError};
use synod_wal::OpenError;
use synod_wal::scrub::is_lost;

use super::Ending;

/// The ending of a node that did not start.
pub(super) fn after_start(config: &Node, error: StartError) -> Result<Ending> {
    // A record that cannot be replayed has a valid checksum. It comes from another release or
    // configuration, and giving up the data would not help.
    let cause = match &error {
        StartError::Log(OpenError::Damaged { file, offset, why }) => {
            format!("{} is damaged at offset {offset}: {why}", file.display())
        }
        StartError::Log(OpenError::Io { doing: "read", file, error }) if is_lost(error) => {
            format!("{} cannot be read: {error}", file.display())
        }
        StartError::Damaged { dir, blob, why } => {
            format!("{blob} in {} is damaged: {why}", dir.display())
        }
        StartError::Identity(IdentityError::LogGone { dir }) => {
            format!("{} is empty or gone, though this node had a log", dir.display())
        }
        _ => return Err(error.into()),
    };
    if config.limits.rejoins() { restart_for(config, &cause) } else { Err(error.into()) }
}

/// The ending of a node that stopped because `what` happened to its data.
pub(super) fn after_stop(config: &Node, what: &str) -> Result<Ending> {
    // A node also stops if its whole directory is gone, or if this release cannot decode an intact
    // snapshot. A rejoin helps in neither case, so the files must show damage.
    if config.limits.rejoins()
        && let Some(Damage { file, why, .. }) = find_damage(&config.dir)
    {
        return restart_for(config, &format!("{} is damaged: {why}", file.display()));
    }
    let what = format!(
        "{what}; the node stopped, nothing was changed; restore the missing files, or run \
         `synod repair` so that the node can rejoin"
    );
    Err(Failure::new(Exit::Data, what))
}

fn restart_for(config: &Node, cause: &str) -> Result<Ending> {
    report_damage(config, cause)?;
    Ok(Ending::Restart)
}

/// Waits until the node may give up its data, or is asked to stop.
pub(super) async fn give_up(damaged: Damaged<'_>, listening: Listening) -> Result<Ending> {
    // Under the name `etcd`, the peer port serves synod's own clients.
    let Listening { clients, peers, http } = listening;
    let mut listeners = listen(if clients.is_empty() { peers } else { clients })?;
    listeners.extend(listen(http)?);
    tokio::select! {
        biased;
        signal = stop_signal()? => signal.map(|_| Ending::Stopped),
        replaced = damaged.give_up(listeners) => Ok(replaced.map(|()| Ending::Restart)?),
    }
}

/// Replaces this process by a new run of the same command line. Returns only if that fails.
pub(super) fn restart() -> Failure {
    synod_logging::finish();
    synod_runtime::private::restore_umask();

    let mut command = match synod_io::process::own_program() {
        Ok(program) => Command::new(program),
        Err(error) => return cannot_start(&error),
    };

    // The name under which the program was called selects its command line.
    let mut args = std::env::args_os();
    cannot_start(&command.arg0(args.next().unwrap_or_default()).args(args).exec())
}
