//! `synod vm join`: runs replicas for a machine that was started on another host.
//!
//! The guest's folders exist only in its replicas until the relay writes them back. The stored log is therefore removed
//! only after the relay has confirmed that they are written, and that the guest has succeeded or was killed.

use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::interrupt::Stop;
use synod_cli::note;
use synod_cli::program::program;
use synod_vm_server::address::Address;
use synod_vm_server::control::{self, NotFound, Report};
use synod_vm_server::relay::{backoff, launch};
use synod_vm_server::replica::End;
use synod_vm_server::{Home, Ticket, remove_log};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::time::{Instant, sleep};

use crate::relay::exit_as_guest;
use crate::{arbiter, failure};

/// Interval between searches while no other host answers.
const SEARCH_INTERVAL: Duration = Duration::from_millis(250);
/// A replica that has run for this long resets the backoff.
const STABLE_AFTER: Duration = Duration::from_secs(5);

pub(crate) async fn run(
    ticket: &Ticket,
    named_log: Option<PathBuf>,
    interface: Option<String>,
    cluster: Option<&str>,
    mut replica: Vec<OsString>,
) -> Result<Exit> {
    replica.extend(interface.iter().map(|name| format!("--interface={name}").into()));
    let is_named = named_log.is_some();
    let log = named_log.map_or_else(|| Home::joined_log_for(ticket), Ok).map_err(failure)?;
    // This file keeps the next `join --log` from overwriting the log.
    let unsaved_marker = log.with_added_extension("unsaved");
    if unsaved_marker.exists() && log.is_file() && !continues_elsewhere(ticket).await {
        return Err(Failure::usage(format!("{}; nothing was changed", recovery_advice(&log))));
    }
    let modified = || fs::metadata(&log).ok().filter(fs::Metadata::is_file)?.modified().ok();
    let (modified_before, mut stop) = (modified(), Stop::listen()?);
    let end = tokio::select! {
        end = serve(ticket, &log, interface.as_deref(), cluster, &replica) => end.map(Some),
        () = stop.requested() => Ok(None),
    };
    if matches!(end, Ok(Some(End::Saved))) {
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
    match (end?, Home::with_ticket(ticket)) {
        (Some(End::Disconnected), Some(home)) => exit_as_stored(&home),
        _ => Ok(Exit::Done),
    }
}

/// Exits as the guest has ended, on a host that keeps its state.
fn exit_as_stored(home: &Home) -> Result<Exit> {
    let what = match home.outcome() {
        Some(outcome) if outcome.ending.is_failure() => {
            return Ok(exit_as_guest(outcome, &home.name));
        }
        _ if home.is_stopped() => return Ok(Exit::Done),
        Some(_) => "has ended without writing its folders back",
        None if home.has_ended() => return Ok(Exit::Done),
        None => "runs on no machine that this one knows, and may be lost",
    };
    Err(Failure::new(Exit::Fatal, format!("{} {what}", home.name)))
}

fn recovery_advice(log: &Path) -> String {
    let (program, log) = (program(), log.display());
    format!(
        "{log} may hold the last copy of a guest's files; `{program} vm replay {log} --save DIR` recovers them, \
         and `{program} vm restart` needs it. \
         Delete the log if the guest runs on elsewhere, or when you no longer need it"
    )
}

/// Whether the guest that this host has run before still runs or restarts. This host's log is then
/// overwritten only when a primary has a newer one.
async fn continues_elsewhere(ticket: &Ticket) -> bool {
    let found = control::find(&ticket.with_known_members()).await;
    Home::with_ticket(ticket).is_some() && found.is_ok()
}

/// Waits until a member of the machine answers. A host that has been a member waits for as long as
/// another host is silent, because the guest may run there. At first, it also waits for the restart
/// of a guest whose state it stores.
async fn search(ticket: &Ticket, is_first: bool) -> std::result::Result<Report, NotFound> {
    let mut has_warned = false;
    loop {
        let found = control::find(&ticket.with_known_members()).await;
        let why = match (found, Home::with_ticket(ticket)) {
            (Err(NotFound::Silent(why)), Some(_)) => why,
            (Err(NotFound::Gone(why)), Some(home)) if is_first && home.has_unfinished_guest() => {
                why
            }
            (found, _) => return found.map(|found| found.report),
        };
        if !std::mem::replace(&mut has_warned, true) {
            note!("synod vm: no other machine answers ({why}); still trying");
        }
        sleep(SEARCH_INTERVAL).await;
    }
}

/// Runs one replica after another, until the guest has ended or all other members are gone.
async fn serve(
    ticket: &Ticket,
    log: &Path,
    interface: Option<&str>,
    cluster: Option<&str>,
    replica: &[OsString],
) -> Result<End> {
    let (mut failures, mut has_served) = (0, false);
    loop {
        let is_first = !has_served;
        match search(ticket, is_first).await {
            Ok(_) if has_served => {}
            Ok(report) => {
                let address = Address::on_this_machine(report.address.as_ref(), interface);
                address
                    .and_then(|address| address.iter().try_for_each(Address::check))
                    .map_err(failure)?;
                match cluster {
                    Some(cluster) => arbiter::update(&report.arbiter, ticket, cluster)?,
                    None => arbiter::use_own_certificates(&report.arbiter),
                }
                has_served = true;
            }
            Err(_) if has_served => return Ok(End::Disconnected),
            Err(why) => return Err(failure(why.into())),
        }
        let began = Instant::now();
        let (status, stderr) = run_replica(replica, ticket, log).await.map_err(|error| {
            Failure::new(Exit::Fatal, format!("cannot start a replica: {error}"))
        })?;
        let stderr = stderr.trim().trim_start_matches("error: ");
        match status.code() {
            Some(0) => return Ok(End::Saved),
            Some(code) if code == Exit::Unknown as i32 => return Ok(End::Disconnected),
            // This host does not fit the guest. A later fault of this kind may be temporary.
            Some(code) if code == Exit::Usage as i32 && is_first => {
                return Err(Failure::usage(stderr));
            }
            _ if stderr.is_empty() => {}
            _ => note!("synod vm: {stderr}"),
        }
        let was_stable = began.elapsed() > STABLE_AFTER || stderr.is_empty();
        failures = if was_stable { 1 } else { failures + 1 };
        sleep(backoff(failures)).await;
    }
}

/// Runs one replica, and prints its warnings at once. Returns its status and its error.
async fn run_replica(
    replica: &[OsString],
    ticket: &Ticket,
    log: &Path,
) -> std::io::Result<(ExitStatus, String)> {
    let mut child = launch(replica, ticket, log).stderr(Stdio::piped()).spawn()?;
    let mut lines = BufReader::new(child.stderr.take().expect("it is piped")).split(b'\n');
    let mut error = String::new();
    while let Some(line) = lines.next_segment().await? {
        let line = String::from_utf8_lossy(&line);
        if line.starts_with("synod vm: ") {
            note!("{line}");
        } else {
            error.extend([&line, "\n"]);
        }
    }
    Ok((child.wait().await?, error))
}
