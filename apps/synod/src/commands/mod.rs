//! The dispatch of all commands, and a module for each that belongs to no other crate.

pub(crate) mod declared;
#[cfg(feature = "etcd")]
mod etcd;
pub(crate) mod key;
pub(crate) mod log;
#[cfg(feature = "standalone")]
pub(crate) mod standalone;
pub(crate) mod ui;
pub(crate) mod up;

use synod_cli::exit::{Exit, Result};
use synod_cli::output::write_raw;
use synod_cli::{block_on, outln};
use synod_kv_cli::status;
use synod_members::{members, recover, repair};
use synod_service::commands::Commands;

use crate::LONG_VERSION;
use crate::cli::{Cli, Command};

/// The commands of the services in this build.
pub(crate) static DECLARED: &[&Commands] = synod_host::commands!();

pub(crate) fn run(cli: Cli) -> Result<Exit> {
    match cli.command {
        Command::Up(args) => block_on(up::run(args, cli.global.log_format)),
        Command::Down(args) => block_on(up::down::run(args)),
        Command::Ui(args) => block_on(ui::run(args)),
        Command::Node(args) => synod_node::run(&args, cli.global.log_format),
        Command::Service(command) => command.run(cli.global.log_format),
        Command::Members(args) => block_on(members::run(args)),
        Command::Status(args) => block_on(status::run(args)),
        Command::Key(args) => key::run(args),
        Command::Log(args) => log::run(&args),
        Command::Recover(args) => recover::run(&args),
        Command::Repair(args) => repair::run(&args),
        #[cfg(all(feature = "ops", feature = "etcd"))]
        Command::Ops(synod_ops::Command::Restore(args)) if args.member().is_some() => {
            etcd::restore(&args).map_err(|failure| failure.in_json(args.is_json()))
        }
        #[cfg(feature = "ops")]
        Command::Ops(command) => synod_ops::run(command),
        #[cfg(feature = "demo")]
        Command::Demo(args) => synod_demo::run(&args),
        #[cfg(feature = "standalone")]
        Command::Standalone(command) => command.run(cli.global.log_format),
        #[cfg(feature = "tools")]
        Command::Tool(tool) => crate::tools::run(tool),
        Command::Version => {
            outln!("synod {LONG_VERSION}");
            Ok(Exit::Done)
        }
        Command::ManualPages { dir } => {
            std::fs::create_dir_all(&dir)
                .and_then(|()| clap_mangen::generate_to(crate::help::command(), &dir))
                .map_err(|error| {
                    synod_cli::exit::Failure::usage(format!("{}: {error}", dir.display()))
                })?;
            Ok(Exit::Done)
        }
        Command::Completions { shell } => {
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut crate::help::command(), "synod", &mut script);
            write_raw(&script);
            Ok(Exit::Done)
        }
    }
}
