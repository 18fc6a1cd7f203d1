//! `synod vm stop`, which keeps a guest's state, and `synod vm kill`, which gives it up.

use std::time::Duration;

use synod_cli::block_on;
use synod_cli::exit::{Exit, Failure, Result};
use synod_vm_core::Ending;
use synod_vm_server::control::{self, Command, NotFound, Report};
use synod_vm_server::relay::{Ports, Relay, Settings};
use synod_vm_server::{Home, Ticket};
use tokio::time::{Instant, sleep};

use crate::operate::{POLL, TIMEOUT, find, print_state};
use crate::show::{ending, unsaved};
use crate::{StopArgs, failure};

const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// `command` is one of the two that switch a machine off.
pub(crate) fn run(args: &StopArgs, command: Command) -> Result<Exit> {
    let StopArgs { ref name, absent, json } = *args;
    let done = block_on(async {
        let state = switch_off_while_relays_change(&find(name)?, command).await?;
        Ok(print_state(name, &state, json))
    });
    absent.apply(done, json).map_err(|failure| failure.in_json(json))
}

/// A relay that has just died is still reported for a timeout, and a supervisor may replace the
/// one that carries the command.
async fn switch_off_while_relays_change(home: &Home, command: Command) -> Result<String> {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let failure = match switch_off(home, command).await {
            Err(failure) if failure.exit != Exit::NotDone && Instant::now() < deadline => failure,
            result => return result,
        };
        let report = control::ask(home, Command::Report).await;
        if home.has_ended() || !report.is_ok_and(|report| report.primary().is_some()) {
            return Err(failure);
        }
        sleep(RETRY_INTERVAL).await;
    }
}

/// Returns the machine's state afterwards.
async fn switch_off(home: &Home, command: Command) -> Result<String> {
    let is_kill = matches!(command, Command::Stop);
    let is_waiting = |report: Report| report.is_waiting_restart() && report.relay.is_some();
    if is_kill
        && home.is_running()
        && control::ask(home, Command::Report).await.is_ok_and(is_waiting)
    {
        control::ask(home, command).await.map_err(failure)?;
        wait_while(home, async || home.is_running()).await?;
        return remove(home);
    }
    if home.has_relay() {
        control::ask(home, command).await.map_err(failure)?;
        wait_while(home, async || home.has_relay()).await?;
        return state_after_own_relay(home);
    }

    let found = match home.members() {
        Some(members) => Some((control::find(&members).await, members)),
        None => None,
    };
    match found {
        Some((Ok(found), members)) => stop_from_afar(home, &members, &found.report, command).await,
        Some((Err(why), _)) if home.is_running() => Err(failure(why.into())),
        Some((Err(why @ NotFound::Silent(_)), _)) if !home.has_ended() => {
            let consequence = match is_kill {
                true => home.remove().map(|()| "this host has forgotten it").map_err(failure)?,
                false => "nothing was changed",
            };
            let what = format!("{} may still run ({why}); {consequence}", home.name);
            Err(Failure::new(Exit::Unknown, what))
        }
        _ if is_kill => remove(home),
        _ => keep(home),
    }
}

fn state_after_own_relay(home: &Home) -> Result<String> {
    if home.has_unfinished_guest() && !home.is_stopped() {
        let what = format!(
            "{} has not confirmed its stop, and may still run; see `synod vm ps`",
            home.name
        );
        return Err(Failure::new(Exit::Unknown, what));
    }
    if home.is_unsaved() {
        return Err(Failure::new(Exit::Fatal, unsaved(home)));
    }
    Ok(if home.has_ended() { ending(home) } else { Ending::Stopped.to_string() })
}

/// Stops a machine whose relay is dead or on another host.
async fn stop_from_afar(
    home: &Home,
    members: &Ticket,
    report: &Report,
    command: Command,
) -> Result<String> {
    // Only a relay on this host can write this host's folders.
    let has_folders = Settings::read(home).is_some_and(|settings| !settings.folders.is_empty());
    if report.relay.is_some() && !has_folders {
        control::ask(home, command).await.map_err(failure)?;
        wait_while(home, async || home.is_running() || control::find(members).await.is_ok())
            .await?;
        return Ok(if home.has_ended() { ending(home) } else { Ending::Stopped.to_string() });
    }

    if let Some(why) = report.objection_to_stop().filter(|_| !matches!(command, Command::Stop)) {
        return Err(Failure::new(
            Exit::NotDone,
            format!("{} {why}; nothing was changed", home.name),
        ));
    }
    let (mut relay, _lock) = Relay::resume(members, Ports::Closed, true).await.map_err(failure)?;
    if matches!(command, Command::Stop) {
        relay.give_up_state_on_stop();
    }
    let mut has_asked = false;
    let once = async || {
        if std::mem::replace(&mut has_asked, true) {
            std::future::pending::<()>().await;
        }
    };
    Ok(relay.serve(once).await.map_err(failure)?.ending.to_string())
}

async fn wait_while(home: &Home, is_stopping: impl AsyncFn() -> bool) -> Result<()> {
    let deadline = Instant::now() + 2 * TIMEOUT;
    while is_stopping().await {
        if Instant::now() > deadline {
            let what = format!("{} is stopping, but has not ended yet", home.name);
            return Err(Failure::new(Exit::Unknown, what));
        }
        sleep(POLL).await;
    }
    Ok(())
}

/// Removes a guest that does not run.
fn remove(home: &Home) -> Result<String> {
    let has_other_hosts = Settings::for_restart(home).is_some_and(|settings| !settings.is_local());
    let have_logs = has_other_hosts && (home.has_unfinished_guest() || home.failure().is_some());
    home.remove_with_logs().map_err(failure)?;
    let others = if have_logs { ", but other machines keep theirs" } else { "" };
    Ok(format!("had ended; its log is removed{others}"))
}

/// Keeps a guest that does not run, unless nothing of it is left to lose.
fn keep(home: &Home) -> Result<String> {
    let is_local = Settings::for_restart(home).is_some_and(|settings| settings.is_local());
    let is_finished = match home.outcome().map(|outcome| outcome.ending) {
        Some(Ending::Exited(0)) => true,
        Some(Ending::Stopped) => !is_local && !home.is_stopped(),
        Some(_) => false,
        None => !home.has_unfinished_guest() && !home.is_stopped() && home.best_log().is_none(),
    };
    if is_finished && !home.is_unsaved() {
        let _lock = home.lock().map_err(failure)?.ok_or_else(|| {
            Failure::new(
                Exit::NotDone,
                format!("{} has just started; nothing was changed", home.name),
            )
        })?;
        home.remove_current().map_err(failure)?;
        let earlier = if home.exists() { ", but those of earlier guests stay" } else { "" };
        return Ok(format!("had ended; its log is removed{earlier}"));
    }

    // This also ends a supervisor that waits to restart the guest.
    let is_killed = home.outcome().is_some_and(|outcome| outcome.ending == Ending::Stopped);
    if home.has_unfinished_guest() || is_killed {
        home.note_stopped().map_err(failure)?;
    }
    Ok(ending(home))
}
