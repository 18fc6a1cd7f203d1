//! `synod vm restart`.

use std::ffi::OsString;

use synod_cli::block_on;
use synod_cli::exit::{Exit, Failure, Result};
use synod_vm_server::control::Report;
use synod_vm_server::relay::Settings;
use synod_vm_server::restart;

use crate::operate::find;
use crate::relay::{Signals, detach, must_detach, serve};
use crate::{RestartArgs, failure};

pub(crate) fn run(args: &RestartArgs, replica: Vec<OsString>) -> Result<Exit> {
    let (name, home) = (&args.name, find(&args.name)?);
    let is_local = Settings::read(&home).is_none_or(|settings| settings.is_local());
    if must_detach(args.detach) {
        let has_primary: fn(&Report) -> bool = |report| report.primary().is_some();
        let exit = detach(is_local.then_some(has_primary))?;
        if !home.is_running() && home.outcome().is_none() {
            let what = format!("{name} did not start; `synod vm logs {name}` shows why");
            return Err(Failure::new(Exit::Fatal, what));
        }
        return Ok(exit);
    }
    let mut options = restart::Options::default();
    options.is_forced = args.force;
    options.is_detached = args.detach;
    options.log_limit_bytes = args.log_mib.map(|mib| mib << 20);
    options.replica = replica;
    let signals = if is_local { Signals::StopGuest } else { Signals::InterruptStopsGuest };
    block_on(async {
        let (relay, _lock) = restart::open(home, options).await.map_err(failure)?;
        serve(relay, signals, args.detach).await
    })
}
