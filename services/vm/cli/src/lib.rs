//! `synod vm`: WASI programs that survive the failure of their host. This crate turns arguments
//! into a `Plan`; the server crate runs it.

mod arbiter;
mod args;
mod declaration;
mod documents;
mod join;
#[cfg(feature = "kit")]
pub mod kit;
mod operate;
mod relay;
mod restart;
mod show;
mod start;
mod stop;
mod up;

use std::ffi::OsString;

use synod_cli::block_on;
use synod_cli::exit::{Exit, Failure, Result};
use synod_vm_server::control::Command;
use synod_vm_server::{Error, HAS_ENGINE, replica};

pub use args::Vm;
use args::{RelayArgs, ReplayArgs, RestartArgs, RunArgs, StopArgs, UpArgs};
pub use declaration::COMMANDS;

/// Runs `synod vm`. `prefix` holds the arguments between the program's name and these subcommands.
pub fn run(command: Vm, prefix: &[&str]) -> Result<Exit> {
    // These commands only read a machine's directory or talk to its relay.
    if !HAS_ENGINE && !matches!(command, Vm::Logs { .. } | Vm::Kill { .. } | Vm::Stop(_)) {
        return Err(failure(Error::NoEngine));
    }
    synod_vm_server::up::end_with_supervisor().map_err(failure)?;
    let program =
        synod_io::process::own_program().map_err(|error| Failure::new(Exit::Fatal, error))?;
    let words = prefix.iter().chain(&["replica"]).map(OsString::from);
    let replica: Vec<_> = std::iter::once(program.into()).chain(words).collect();
    match command {
        Vm::Run(args) => start::run(&args, replica),
        Vm::Up(args) => up::run(&args, replica),
        Vm::Restart(args) => restart::run(&args, replica),
        Vm::Relay(args) => relay::run(&args),
        Vm::Ps { name, json } => {
            block_on(show::list(name.as_deref(), json)).map_err(|failure| failure.in_json(json))
        }
        Vm::Logs { name, follow } => show::logs(&name, follow),
        Vm::Attach { name } => block_on(operate::attach(&name)),
        Vm::Move { name, force, json } => {
            let command = if force { Command::ForcedMove } else { Command::Move };
            block_on(operate::fail_over(&name, command, json))
                .map_err(|failure| failure.in_json(json))
        }
        Vm::Stop(args) => stop::run(&args, Command::StopAndKeep),
        Vm::Kill { name, primary: false, backup: false, absent, json } => {
            stop::run(&StopArgs { name, absent, json }, Command::Stop)
        }
        Vm::Kill { name, primary, absent, json, .. } => {
            let command = if primary { Command::KillPrimary } else { Command::KillBackup };
            let done = block_on(operate::fail_over(&name, command, json));
            absent.apply(done, json).map_err(|failure| failure.in_json(json))
        }
        Vm::Replay(args) => show::replay(&args).map_err(|failure| failure.in_json(args.json)),
        Vm::Join { ticket, log, interface, cluster } => {
            block_on(join::run(&ticket, log, interface, cluster.as_deref(), replica))
        }
        Vm::Replica { ticket, log, interface } => {
            // A guest whose thread has died would leave a replica that sends heartbeats and nothing else.
            let report_panic = std::panic::take_hook();
            std::panic::set_hook(Box::new(move |panic| {
                report_panic(panic);
                std::process::exit(Exit::Fatal as i32);
            }));
            let place = log.map_or(replica::Place::Local(replica), replica::Place::Joined);
            match block_on(async {
                replica::serve(&ticket, place, interface.as_deref()).await.map_err(failure)
            })? {
                replica::End::Saved => Ok(Exit::Done),
                replica::End::Disconnected => Ok(Exit::Unknown),
            }
        }
    }
}

fn failure(error: Error) -> Failure {
    let exit = match error {
        Error::NoEngine => {
            return Failure::usage(format!(
                "{error}, which takes some minutes to build and needs Rust 1.95. In a clone of synod:\n\n    \
                 cargo install --locked --path apps/synod --features vm"
            ));
        }
        Error::Usage(_) => Exit::Usage,
        Error::File(_) => Exit::Data,
        Error::Address(_) => Exit::Address,
        Error::Unreachable(_) => Exit::Unreachable,
        Error::Refused(_) => Exit::NotDone,
        Error::Halted(_) => Exit::Fatal,
        Error::Diverged(_) => Exit::Parted,
    };
    Failure::new(exit, error)
}
