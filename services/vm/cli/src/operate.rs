//! The commands that act on a running machine.

use std::time::Duration;

use serde_json::json;
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::interrupt::Stop;
use synod_cli::output::print_json;
use synod_cli::{note, outln};
use synod_vm_server::Home;
use synod_vm_server::control::{self, Command, Report};
use tokio::time::{Instant, sleep};

use crate::failure;
use crate::show::{ending, print};

pub(crate) const TIMEOUT: Duration = Duration::from_secs(30);
pub(crate) const POLL: Duration = Duration::from_millis(10);

pub(crate) fn find(name: &str) -> Result<Home> {
    let home = Some(Home::named(name).map_err(failure)?).filter(Home::exists);
    home.ok_or_else(|| {
        Failure::new(Exit::No, format!("there is no machine {name}; `synod vm ps` lists them"))
    })
}

pub(crate) async fn wait_until(home: &Home, is_done: impl Fn(&Report) -> bool) -> Result<Report> {
    let deadline = Instant::now() + TIMEOUT;
    while Instant::now() < deadline {
        let report = control::ask(home, Command::Report).await.map_err(failure)?;
        if is_done(&report) {
            return Ok(report);
        }
        sleep(POLL).await;
    }
    let what = format!(
        "timed out waiting for {}; the change may still happen, see `synod vm ps`",
        home.name
    );
    Err(Failure::new(Exit::Unknown, what))
}

pub(crate) async fn attach(name: &str) -> Result<Exit> {
    let (home, mut stop) = (find(name)?, Stop::listen()?);
    tokio::select! {
        ended = control::attach(&home, control::typed(), print) => ended.map_err(failure)?,
        () = stop.requested() => return Ok(Exit::Done),
    }
    match !home.has_ended() && control::ask(&home, Command::Report).await.is_ok() {
        true => note!("synod vm: the relay of {name} has ended; the guest continues"),
        false => note!("synod vm: {name} {}", ending(&home)),
    }
    Ok(Exit::Done)
}

/// Removes the primary or the backup, and waits until the other replica continues without it.
pub(crate) async fn fail_over(name: &str, command: Command, json: bool) -> Result<Exit> {
    let home = find(name)?;
    let before = control::ask(&home, command).await.map_err(failure)?.epoch();
    let report = wait_until(&home, |report| report.epoch() > before).await?;
    let primary = report.primary().expect("only a primary has an epoch");
    let (id, pid, host) = (primary.id, primary.pid, primary.address.ip());
    Ok(print_state(name, &format!("runs on replica {id} (process {pid} on {host})"), json))
}

pub(crate) fn print_state(name: &str, state: &str, json: bool) -> Exit {
    if json {
        print_json(&json!({ "name": name, "state": state }));
    } else {
        outln!("{name} {state}");
    }
    Exit::Done
}
