//! `synod vm up`: the command for a service unit.

use std::ffi::OsString;
use std::net::SocketAddr;
use std::path::Path;

use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::interrupt::Stop;
use synod_cli::{block_on, note};
use synod_vm_core::Ending;
use synod_vm_server::relay::{Plan, Replicas, Settings};
use synod_vm_server::up::{self, Group, Task};
use synod_vm_server::{Home, restart};

use crate::args::GuestArgs;
use crate::relay::{Signals, exit_as_guest, serve};
use crate::restart::serve_restart;
use crate::start::{self, Folders, Guest};
use crate::{UpArgs, failure};

pub(crate) fn run(args: &UpArgs, replica: Vec<OsString>) -> Result<Exit> {
    let home = Home::named(args.guest.name.as_deref().unwrap_or_default()).map_err(failure)?;
    match &args.key_file {
        Some(key_file) => on_several_hosts(args, key_file, home, replica),
        None => on_one_host(args, home, replica),
    }
}

fn on_several_hosts(
    args: &UpArgs,
    key_file: &Path,
    home: Home,
    mut replica: Vec<OsString>,
) -> Result<Exit> {
    let guest = &args.guest;
    check_listeners(guest)?;
    let group = Group::new(home, key_file, &args.hosts).map_err(failure)?;
    let group = group.with_folders(!guest.dir.is_empty());
    let task = Task::of_this_process();
    let folders = if task == Some(Task::Create) { Folders::Read } else { Folders::Skipped };
    // The group sets the relay's address.
    let plan =
        Guest::new(guest, true, folders)?.plan(group.home(), Replicas::Joining(String::new()));
    if let Some(task) = task {
        return block_on(async {
            let (relay, _lock) = group.open_relay(task, plan).await.map_err(failure)?;
            serve(relay, Signals::EndRelay, true).await
        });
    }

    let _lock = group.lock(guest.discard).map_err(failure)?;
    if args.afresh {
        abandon_if_failed(&group.home())?;
    }
    plan.arbiter.offer_to(group.ticket()).map_err(failure)?;
    warn_of_changes(&plan);
    drop(plan);
    replica.extend(guest.interface.iter().map(|name| format!("--interface={name}").into()));
    let relay: Vec<_> =
        replica.iter().take(1).cloned().chain(std::env::args_os().skip(1)).collect();
    block_on(async {
        let mut stop = Stop::listen()?;
        tokio::select! {
            end = group.supervise(&replica, &relay, |line| note!("synod vm: {line}")) => end.map_err(failure)?,
            () = stop.requested() => {
                note!("synod vm: this machine has left, and keeps the guest's stored state");
                return Ok(Exit::Done);
            }
        }
        let home = group.home();
        Ok(home.failure().map_or(Exit::Done, |outcome| exit_as_guest(outcome, &home.name)))
    })
}

fn abandon_if_failed(home: &Home) -> Result<()> {
    let Some(outcome) = home.failure() else { return Ok(()) };
    let log = home.abandon().map_err(failure)?;
    let kept = log.map(|log| format!("; its log is now {}", log.display())).unwrap_or_default();
    note!("synod vm: {} starts afresh, because the last guest {}{kept}", home.name, outcome.ending);
    Ok(())
}

/// Refuses a listener that only one machine could open, since any machine may become the relay.
fn check_listeners(args: &GuestArgs) -> Result<()> {
    let is_portable = |port: &&String| {
        port.parse().is_ok_and(|at: SocketAddr| {
            (at.ip().is_unspecified() || at.ip().is_loopback()) && at.port() != 0
        })
    };
    match args.tcplisten.iter().chain(&args.wasi).find(|port| !is_portable(port)) {
        Some(port) if args.address.is_none() => Err(Failure::usage(format!(
            "--tcplisten {port} would not work on every machine of --hosts; use 0.0.0.0:PORT, or give the guest an --address"
        ))),
        _ => Ok(()),
    }
}

/// A guest cannot take new settings. Refusing them at boot would turn an edited file into an outage.
fn warn_of_changes(plan: &Plan) {
    let changed = up::changed_settings(&plan.home, plan);
    if !changed.is_empty() && can_continue(&plan.home) {
        note!(
            "synod vm: warning: {} keeps the settings with which it was created; a change of {} applies only to a new guest",
            plan.home.name,
            changed.join(", ")
        );
    }
}

/// Whether the home has a guest that has not ended by itself. A guest on one host is stopped when
/// that host shuts down.
fn can_continue(home: &Home) -> bool {
    let is_local = Settings::for_restart(home).is_some_and(|settings| settings.is_local());
    home.has_unfinished_guest()
        || is_local && home.outcome().is_some_and(|outcome| outcome.ending == Ending::Stopped)
}

fn on_one_host(up: &UpArgs, home: Home, replica: Vec<OsString>) -> Result<Exit> {
    let (args, signals) = (&up.guest, Signals::StopGuest);
    let has_state = home.failure().is_some() || can_continue(&home);
    let has_other_hosts = Settings::for_restart(&home).is_some_and(|settings| !settings.is_local());
    if has_state && has_other_hosts && !args.discard {
        return Err(Failure::usage(format!(
            "{} runs on several machines, so it needs --hosts; nothing was changed",
            home.name
        )));
    }

    let mut is_before_failure = false;
    if let Some(waits) = up::waits_for_owner(&home).filter(|_| !args.discard) {
        // A wrong command line must neither wait nor give up the guest.
        Guest::new(args, true, Folders::Skipped)?;
        if up.afresh {
            abandon_if_failed(&home)?;
        } else {
            note!("synod vm: {} {waits}", home.name);
            let Some(must_continue) = block_on(wait_for_owner(&home))? else {
                return Ok(Exit::Done);
            };
            is_before_failure = must_continue;
        }
    }
    if args.discard || !can_continue(&home) && !is_before_failure {
        let guest = Guest::new(args, true, Folders::Read)?;
        let (home, _lock) = start::take(Some(home), args)?;
        return start::create(guest.plan(home, Replicas::Here(replica)), signals);
    }

    let guest = Guest::new(args, true, Folders::Skipped)?;
    let plan = guest.plan(home.clone(), Replicas::Here(Vec::new()));
    warn_of_changes(&plan);
    if let Some((_, ticket)) = restart::arbiter_of(&home) {
        plan.arbiter.offer_to(&ticket).map_err(failure)?;
    }
    if start::is_alive(&home)? {
        return start::resume(&home, signals, true);
    }
    let mut options = restart::Options::default();
    options.is_detached = true;
    options.is_before_failure = is_before_failure;
    options.log_limit_bytes = args.log_mib.map(|mib| mib << 20);
    options.replica = replica;
    serve_restart(home, options, signals)
}

/// Returns whether the guest must continue from before its failure. `None` after a stop signal.
async fn wait_for_owner(home: &Home) -> Result<Option<bool>> {
    let mut stop = Stop::listen()?;
    tokio::select! {
        must_continue = up::wait_for_owner(home) => must_continue.map(Some).map_err(failure),
        () = stop.requested() => Ok(None),
    }
}
