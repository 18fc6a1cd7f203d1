//! `synod vm join`: runs replicas for a relay on another machine.
//!
//! The guest's folders exist only in its replicas until the relay writes them back. The stored log is therefore removed
//! only after the relay has confirmed that they are written.

use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::interrupt::Stop;
use synod_cli::note;
use synod_cli::program::program;
use synod_vm_server::relay::{backoff, launch};
use synod_vm_server::replica::End;
use synod_vm_server::{Home, Ticket, remove_log};
use tokio::time::{Instant, sleep};

use crate::failure;

/// A replica that has run for this long resets the backoff.
const STABLE_AFTER: Duration = Duration::from_secs(30);

pub(crate) async fn run(
    ticket: &Ticket,
    named_log: Option<PathBuf>,
    replica: &[OsString],
) -> Result<Exit> {
    let is_named = named_log.is_some();
    let log = named_log.map_or_else(Home::joined_log, Ok).map_err(failure)?;
    // This file keeps the next `join --log` from overwriting the log.
    let unsaved_marker = log.with_added_extension("unsaved");
    if unsaved_marker.exists() && log.is_file() {
        return Err(Failure::usage(format!("{}; nothing was changed", recovery_advice(&log))));
    }
    let modified = || fs::metadata(&log).ok().filter(fs::Metadata::is_file)?.modified().ok();
    let (modified_before, mut stop) = (modified(), Stop::listen()?);
    let end = tokio::select! {
        end = serve(ticket, &log, replica) => end,
        () = stop.requested() => Ok(End::Disconnected),
    };
    if matches!(end, Ok(End::Saved)) {
        fs::remove_file(unsaved_marker).ok();
        if !is_named {
            remove_log(&log);
        }
    } else if modified() != modified_before {
        note!("synod vm: {}", recovery_advice(&log));
        if is_named && let Err(error) = fs::write(&unsaved_marker, "") {
            note!("synod vm: cannot write {}: {error}", unsaved_marker.display());
        }
    }
    end.map(|_| Exit::Done)
}

fn recovery_advice(log: &Path) -> String {
    let (program, log) = (program(), log.display());
    format!(
        "{log} may hold the last copy of a guest's files; `{program} vm replay {log} --save DIR` recovers them. \
         Delete the log if the guest runs on elsewhere, or when you no longer need it"
    )
}

/// Runs one replica after another, until the guest has ended or the relay is gone.
async fn serve(ticket: &Ticket, log: &Path, replica: &[OsString]) -> Result<End> {
    let (mut failures, mut has_served) = (0, false);
    loop {
        let began = Instant::now();
        let output = launch(replica, ticket, log).stderr(Stdio::piped()).output().await;
        let output = output.map_err(|error| {
            Failure::new(Exit::Fatal, format!("cannot start a replica: {error}"))
        })?;
        let stderr = String::from_utf8_lossy(&output.stderr);
        let stderr = stderr.trim().trim_start_matches("error: ");
        if output.status.success() {
            return Ok(End::Saved);
        }
        match output.status.code() == Some(Exit::Unreachable as i32) {
            true if has_served => return Ok(End::Disconnected),
            true => return Err(Failure::new(Exit::Unreachable, stderr)),
            false if stderr.is_empty() => {}
            false => note!("synod vm: {stderr}"),
        }
        has_served = true;
        failures =
            if began.elapsed() > STABLE_AFTER || stderr.is_empty() { 1 } else { failures + 1 };
        sleep(backoff(failures)).await;
    }
}
