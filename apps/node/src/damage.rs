//! The reaction of `synod node` to damaged data: the program starts again, and rejoins.
//!
//! A new program has none of the threads and ports of the stopped node's services. It keeps the
//! process id, so a supervisor notices nothing.

use std::os::unix::process::CommandExt;
use std::process::Command;

use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::interrupt::stop_signal;
use synod_cli::output::cannot_start;
use synod_cluster::config::Node;
use synod_cluster::rejoin::{Damaged, report_damage};
use synod_members::repair::find_damage;
use synod_runtime::repair::Damage;
use synod_runtime::{FaultKind, IdentityError, StartError};
use synod_wal::OpenError;
use tokio::net::TcpListener;

use super::Ending;
use super::volumes::access_advice;

/// The ending of a node that did not start.
pub(crate) fn after_start(config: &Node, error: StartError) -> Result<Ending> {
    // The replay has shown that a volume is missing. The next program waits for it.
    let kind = error.kind();
    if kind == Some(FaultKind::Absent) && synod_host::check_volumes(config).is_err() {
        return Ok(Ending::Restart);
    }

    // A record that cannot be replayed has a valid checksum. It comes from another release or
    // configuration, and giving up the data would not help.
    let cause = match &error {
        StartError::Log(OpenError::Damaged { file, offset, why }) => {
            format!("{} is damaged at offset {offset}: {why}", file.display())
        }
        StartError::Log(OpenError::Io { file, error, .. }) if kind == Some(FaultKind::Damaged) => {
            format!("{} cannot be read: {error}", file.display())
        }
        StartError::Damaged { dir, blob, why } => {
            format!("{blob} in {} is damaged: {why}", dir.display())
        }
        // The node's own volume is there, so its files are lost.
        StartError::Identity(IdentityError::LogGone { dir }) => {
            format!("{} is empty or gone, though this node had a log", dir.display())
        }
        StartError::Io { path, .. }
        | StartError::Log(OpenError::Io { file: path, .. })
        | StartError::Identity(
            IdentityError::Io { path, .. } | IdentityError::NotWritable { dir: path, .. },
        ) if kind == Some(FaultKind::Inaccessible) => {
            return Err(Failure::new(Exit::Data, format!("{error}{}", access_advice(path))));
        }
        _ => return Err(error.into()),
    };
    if config.limits.rejoins() { restart_for(config, &cause) } else { Err(error.into()) }
}

/// The ending of a node that stopped because `what` happened to its data.
pub(crate) fn after_stop(config: &Node, what: &str) -> Result<Ending> {
    // A node also stops if it may not read a snapshot, or if this release cannot decode an intact
    // one. A rejoin helps in neither case, so the files must show damage.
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
pub(crate) async fn give_up(damaged: Damaged<'_>, listeners: Vec<TcpListener>) -> Result<Ending> {
    tokio::select! {
        biased;
        signal = stop_signal()? => signal.map(|_| Ending::Stopped),
        replaced = damaged.give_up(listeners) => Ok(replaced.map(|()| Ending::Restart)?),
    }
}

/// Replaces this process by a new run of the same command line. Returns only if that fails.
pub(crate) fn restart() -> Failure {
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
