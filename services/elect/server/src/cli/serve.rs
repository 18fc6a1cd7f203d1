//! Runs a node, and prints its events.

use crate::{Config, Error, Event, FloatingAddresses, KeyFile, Options, watchdog};
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::interrupt::stop_signal;
use synod_cli::output::{make_nonblocking, start_logging};
use synod_cli::{LogFormat, block_on, note, outln, state};
use synod_io::clock::now_us;

use crate::cli::args::ElectArgs;
use crate::cli::{cannot_run, failure, state_name};

pub(crate) fn run(args: &ElectArgs, log_format: LogFormat) -> Result<Exit> {
    // An operator waits for the line about a changed key before the next step of a rotation.
    start_logging(log_format, "warn,synod_key=info")?;
    make_nonblocking()?;
    block_on(serve(args)).map_err(|failure| failure.in_json(args.json))
}

async fn serve(args: &ElectArgs) -> Result<Exit> {
    let id = args.id.expect("it is required without a subcommand");
    args.access.install()?;
    let config = config(args, id)?;
    let options = options(args)?;
    let stop = stop_signal()?;
    let since_us = now_us();
    let report = |event| print_event(args, id, since_us, event);
    let ended = crate::run(&config, &options, stop, report).await;
    if !args.json && matches!(ended, Ok(None) | Err(Error::Ended(_))) {
        note!("this node leaves the election with its program; --stay keeps its vote");
    }
    ended.map_err(failure)?.transpose().map(|_| Exit::Done)
}

fn config(args: &ElectArgs, id: u64) -> Result<Config> {
    let dir = args.dir.clone().map_or_else(|| state::claim(&state_name(id)), Ok)?;
    let mut config = Config::new(id, args.peers.iter().cloned(), dir);
    config.algorithm = args.algorithm;
    config.name.clone_from(&args.name);
    config.timeout_ms = args.timeout_ms;
    config.epochs_above = args.epochs_above;
    config.stop_ms = args.stop_ms.unwrap_or(args.timeout_ms / 4);
    if !args.program().is_empty() {
        crate::adopt_orphans().map_err(cannot_run)?;
        let synod = watchdog::this_program().map_err(cannot_run)?;
        config.command = Some(crate::Command { words: args.program().to_vec(), synod });
    }
    Ok(config)
}

fn options(args: &ElectArgs) -> Result<Options> {
    let mut options = Options::default();
    options.campaign.joins = args.join;
    let key = args.key_file.as_ref().map(KeyFile::open).transpose();
    options.campaign.key = key.map_err(Failure::usage)?;
    options.priority = args.priority;
    options.never_preempts = args.no_preempt;
    options.stays = args.stay;
    options.planned_stop_ms = args.planned_stop_ms;

    let checks = &mut options.checks;
    checks.node.clone_from(&args.check_node);
    checks.command.clone_from(&args.check_command);
    checks.interval_ms = args.check_ms.unwrap_or(checks.interval_ms);
    checks.count = args.check_count.unwrap_or(checks.count);
    checks.start_ms = args.start_ms.unwrap_or(checks.start_ms);

    if !args.address.is_empty() {
        let synod = watchdog::this_program().map_err(cannot_run)?;
        let ips = args.address.clone();
        options.addresses =
            Some(FloatingAddresses { ips, interface: args.interface.clone(), synod });
    }
    Ok(options)
}

fn print_event(args: &ElectArgs, id: u64, since_us: u64, event: Event) {
    let (mut object, text) = (event.as_json(), event.describe(id));
    let at_us = now_us();
    (object["at_us"], object["node"]) = (at_us.into(), id.into());
    let at_ms = at_us.saturating_sub(since_us) as f64 / 1_000.0;
    let line = if args.json { object.to_string() } else { format!("{at_ms:>9.1} ms  {text}") };
    // Standard output belongs to the program, if there is one.
    if args.program().is_empty() { outln!("{line}") } else { note!("{line}") }
}
