//! `synod vm restart`.

use std::ffi::OsString;
use std::time::Duration;

use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::{block_on, note, outln};
use synod_vm_server::control::{self, Command, Report};
use synod_vm_server::relay::Settings;
use synod_vm_server::{Home, restart, up};
use tokio::time::{sleep, timeout};

use crate::operate::find;
use crate::relay::{Signals, detach, is_background, must_detach, serve};
use crate::{RestartArgs, arbiter, failure};

/// Maximum wait for a restart that `synod vm up` carries out.
const START_TIMEOUT: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(200);

pub(crate) fn run(args: &RestartArgs, replica: Vec<OsString>) -> Result<Exit> {
    let (name, home) = (&args.name, find(&args.name)?);
    if args.before_failure && !is_background() {
        let busy = |what: &str| note!("synod vm: the module is not cached yet; {what}");
        if let Some(calls) = restart::check_before_failure(&home, &busy).map_err(failure)? {
            note!("synod vm: {name} continues after call {calls}, without the input that followed");
        }
    }
    if let Some(cluster) = &args.cluster
        && !is_background()
        && let Some((current, ticket)) = restart::arbiter_of(&home)
    {
        arbiter::update(&current, &ticket, cluster)?;
    }
    if (args.force || args.before_failure) && up::is_supervised(&home) {
        return block_on(restart_supervised(args, &home));
    }
    let is_local = Settings::for_restart(&home).is_none_or(|settings| settings.is_local());
    if must_detach(args.detach) {
        let has_primary: fn(&Report) -> bool = |report| report.primary().is_some();
        let exit = detach(is_local.then_some(has_primary))?;
        if args.before_failure && is_local {
            block_on(wait_until_started(args, &home))?;
        } else if !home.is_running() && home.outcome().is_none() {
            let what = format!("{name} did not start; `synod vm logs {name}` shows why");
            return Err(Failure::new(Exit::Fatal, what));
        }
        return Ok(exit);
    }
    let mut options = restart::Options::default();
    options.is_forced = args.force;
    options.is_before_failure = args.before_failure;
    options.is_detached = args.detach;
    options.log_limit_bytes = args.log_mib.map(|mib| mib << 20);
    options.replica = replica;
    let signals = if is_local { Signals::StopGuest } else { Signals::InterruptStopsGuest };
    serve_restart(home, options, signals)
}

pub(crate) fn serve_restart(
    home: Home,
    options: restart::Options,
    signals: Signals,
) -> Result<Exit> {
    let is_detached = options.is_detached;
    block_on(async {
        let (relay, _lock) = restart::open(home, options).await.map_err(failure)?;
        serve(relay, signals, is_detached).await
    })
}

/// Has this host's `synod vm up` carry out the restart, and waits for it.
async fn restart_supervised(args: &RestartArgs, home: &Home) -> Result<Exit> {
    let name = &home.name;
    if args.log_mib.is_some() {
        return Err(Failure::usage(format!(
            "`synod vm up` runs {name}, so give --log-mib to that command"
        )));
    }
    if control::ask(home, Command::Report).await.is_ok_and(|report| report.primary().is_some()) {
        return Err(Failure::new(
            Exit::NotDone,
            format!("{name} is still running; nothing was changed"),
        ));
    }

    if args.before_failure {
        up::request_restart_before_failure(home).map_err(failure)?;
    } else if let Some(waits) = up::waits_for_owner(home) {
        return Err(Failure::new(Exit::NotDone, format!("{name} {waits}; nothing was changed")));
    }
    if args.force {
        up::request_forced_restart(home).map_err(failure)?;
    }
    let taken_up = async {
        while home.failure().is_some() && up::has_request(home) {
            sleep(POLL).await;
        }
    };
    timeout(START_TIMEOUT, taken_up).await.map_err(|_| not_started(name))?;
    wait_until_started(args, home).await?;
    outln!("{name}");
    Ok(Exit::Done)
}

/// Waits until the guest has a primary. One that has failed must also have got past its last input.
async fn wait_until_started(args: &RestartArgs, home: &Home) -> Result<()> {
    let mut last_reason = None;
    let mut is_running = async || {
        let report = control::ask(home, Command::Report).await;
        let reason = report.as_ref().ok().and_then(|report| report.restart_waits_because.clone());
        if let Some(why) = reason.filter(|why| last_reason.as_ref() != Some(why)) {
            note!("synod vm: {} waits for more machines, because {why}", home.name);
            last_reason = Some(why);
        }
        // A new primary lets its guest run only once it has a backup.
        let has_run = |report: &Report| report.backup().is_some() || !report.is_replicated;
        report.is_ok_and(|report| {
            report.primary().is_some_and(|primary| !primary.status.has_ended)
                && (!args.before_failure || has_run(&report))
        })
    };
    let started = async {
        let mut rounds_running = 0;
        while rounds_running < 2 {
            if let Some(outcome) = home.failure() {
                let what = format!(
                    "{0} has failed again: it {1}. `synod vm restart {0} --before-failure` withdraws its last input",
                    home.name, outcome.ending
                );
                return Err(Failure::new(Exit::Fatal, what));
            }
            if home.outcome().is_some() && args.before_failure {
                break;
            }
            rounds_running = if is_running().await { rounds_running + 1 } else { 0 };
            sleep(POLL).await;
        }
        Ok(())
    };
    timeout(START_TIMEOUT, started).await.map_err(|_| not_started(&home.name))?
}

fn not_started(name: &str) -> Failure {
    Failure::new(
        Exit::Unknown,
        format!(
            "{name} has not started yet, and may still; see `synod vm ps`, and the messages of its machines"
        ),
    )
}
