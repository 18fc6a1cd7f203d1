//! `synod vm relay`, and the running of any relay, in the foreground or in the background.

use std::fs::OpenOptions;
use std::io::{self, BufRead, BufReader, Write};
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};

use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::interrupt::Stop;
use synod_cli::program::program;
use synod_cli::{block_on, note, outln};
use synod_vm_core::{ArbiterFault, Ending, Outcome};
use synod_vm_server::control::Report;
use synod_vm_server::relay::{Ports, Relay};
use synod_vm_server::{Home, Ticket};
use tokio::signal::unix::{SignalKind, signal};

use crate::operate::{find, wait_until};
use crate::show::remarks;
use crate::{RelayArgs, failure};

/// An environment variable that marks the background process of `--detach`.
const DETACHED: &str = "SYNOD_VM_DETACHED";
/// Prefix of the background process's last line to its parent. The machine's name follows.
const READY: &str = "synod vm: detached as ";
/// The exit code after a trap: that of an aborted process, as with `wasmtime run`.
const TRAPPED: i32 = 134;

/// The effect of a stop signal on a relay.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Signals {
    /// Every signal stops the guest.
    StopGuest,
    /// Ctrl-C stops the guest. Other signals end only the relay, because a host sends them when it
    /// shuts down.
    InterruptStopsGuest,
    /// Every signal ends only the relay.
    EndRelay,
}

pub(crate) fn run(args: &RelayArgs) -> Result<Exit> {
    let ticket = match args.machine.contains('@') {
        true => args.machine.parse::<Ticket>().map_err(Failure::usage)?,
        false => find(&args.machine)?.members().ok_or_else(|| {
            Failure::new(Exit::Unreachable, format!("{} is not running", args.machine))
        })?,
    };
    if must_detach(args.detach) {
        return detach(Some(|report| report.is_from_relay() && report.primary().is_some()));
    }
    let ports = match args.tcplisten.is_empty() {
        true => Ports::Previous,
        false => Ports::Given(args.tcplisten.clone()),
    };
    block_on(async {
        let (relay, _lock) = Relay::resume(&ticket, ports, args.detach).await.map_err(failure)?;
        serve(relay, Signals::EndRelay, args.detach).await
    })
}

/// Prints the relay's addresses and serves until the guest ends. A guest's exit code other than 0
/// ends this process.
pub(crate) async fn serve(relay: Relay, signals: Signals, is_detached: bool) -> Result<Exit> {
    let home = relay.home().clone();
    let (name, mut stop) = (&home.name, Stop::listen()?);
    let cannot_listen =
        |error| Failure::new(Exit::Fatal, format!("cannot listen for signals: {error}"));
    let mut interrupt = signal(SignalKind::interrupt()).map_err(cannot_listen)?;
    for address in relay.listeners() {
        note!("synod vm: {name} listens on {address}");
    }
    if signals == Signals::InterruptStopsGuest {
        note!("synod vm: {name} waits for its replicas; on each of their machines:");
        // Other users of a machine can read the arguments of a process, but not its variables.
        note!("    SYNOD_VM_TICKET={} synod vm join", relay.ticket());
    }
    if is_background() && is_detached {
        note!("{READY}{name}");
    }
    let (stops, mut stop_requests) = tokio::sync::mpsc::unbounded_channel();
    let left = async {
        loop {
            stop.requested().await;
            // A signal reaches all of its listeners at once.
            let is_interrupt = tokio::select! {
                biased;
                _ = interrupt.recv() => true,
                () = tokio::task::yield_now() => false,
            };
            match signals {
                Signals::StopGuest => {}
                Signals::InterruptStopsGuest if is_interrupt => {}
                _ => return,
            }
            stops.send(()).ok();
        }
    };
    let outcome = tokio::select! {
        outcome = relay.serve(async || stop_requests.recv().await.unwrap_or_default()) => outcome.map_err(failure),
        () = left => {
            let program = program();
            note!("synod vm: {name} continues without a relay; `{program} vm relay {name}` starts one, `{program} vm stop {name}` stops the guest");
            return Ok(Exit::Done);
        }
    };
    if let (true, Err(failure)) = (is_detached, &outcome) {
        let output = OpenOptions::new().append(true).open(home.output());
        output.and_then(|mut output| writeln!(output, "error: {}", failure.what)).ok();
    }
    Ok(exit_as_guest(outcome?, name))
}

pub(crate) fn exit_as_guest(outcome: Outcome, name: &str) -> Exit {
    match outcome.ending {
        Ending::Exited(0) | Ending::Stopped => Exit::Done,
        Ending::Exited(code) => std::process::exit(code.min(255) as i32),
        trapped @ Ending::Trapped(_) => {
            note!("synod vm: the guest {trapped}");
            note!("synod vm: to replay it: {} vm replay {name}", program());
            std::process::exit(TRAPPED)
        }
    }
}

/// Whether this is the foreground process of a command with `--detach`.
pub(crate) fn must_detach(has_flag: bool) -> bool {
    has_flag && !is_background()
}

/// Whether this is the background process of a command with `--detach`.
pub(crate) fn is_background() -> bool {
    std::env::var_os(DETACHED).is_some()
}

fn has_tried_the_arbiter(report: &Report) -> bool {
    let mut pair = report.primary().into_iter().chain(report.backup());
    pair.all(|replica| replica.status.health.arbiter != Some(ArbiterFault::Untried))
}

/// Runs the same command in the background, and forwards its messages until it listens. Then
/// waits until the machine `is_ready`.
pub(crate) fn detach(is_ready: Option<fn(&Report) -> bool>) -> Result<Exit> {
    let spawn = || {
        let (stderr, pipe) = io::pipe()?;
        let mut relay = Command::new(synod_io::process::own_program()?);
        relay.args(std::env::args_os().skip(1)).env(DETACHED, "1").process_group(0);
        io::Result::Ok((
            stderr,
            relay.stdin(Stdio::null()).stdout(Stdio::null()).stderr(pipe).spawn()?,
        ))
    };
    let fatal = |error| Failure::new(Exit::Fatal, format!("cannot run in the background: {error}"));
    let (stderr, mut relay) = spawn().map_err(fatal)?;
    for line in BufReader::new(stderr).lines().map_while(io::Result::ok) {
        let Some(name) = line.strip_prefix(READY) else {
            note!("{line}");
            continue;
        };
        if let Some(is_ready) = is_ready {
            let home = Home::named(name).map_err(failure)?;
            // A guest that has ended by now has nothing to wait for.
            let has_tried = |report: &Report| is_ready(report) && has_tried_the_arbiter(report);
            if let Ok(report) = block_on(wait_until(&home, has_tried)) {
                remarks(&report).for_each(|remark| note!("synod vm: warning: {name}: {remark}"));
            }
        }
        outln!("{name}");
        return Ok(Exit::Done);
    }
    std::process::exit(relay.wait().map_err(fatal)?.code().unwrap_or(Exit::Fatal as i32))
}
