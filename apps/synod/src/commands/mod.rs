//! One module per subcommand.

#[cfg(feature = "etcd")]
pub(crate) mod etcd;
#[cfg(feature = "etcd")]
pub(crate) mod etcd_load;
mod kinds;
pub(crate) mod kv;
pub(crate) mod log;
mod members;
pub(crate) mod node;
pub(crate) mod queue;
mod recover;
mod repair;
mod status;
pub(crate) mod ui;
pub(crate) mod up;

use synod_cli::exit::{Exit, Result};
use synod_cli::output::write_raw;
use synod_cli::{block_on, outln};

use crate::VERSION;
use crate::cli::{Cli, Command};

/// Runs the command.
pub(crate) fn run(cli: Cli) -> Result<Exit> {
    match cli.command {
        Command::Up(args) => block_on(up::run(args, cli.log_format)),
        Command::Down(args) => block_on(up::down::run(args)),
        Command::Ui(args) => block_on(ui::run(args)),
        Command::Node(args) => node::run(&args, cli.log_format),
        Command::Kv(args) => block_on(kv::run(args)),
        #[cfg(feature = "etcd")]
        Command::EtcdLoad(args) => block_on(etcd_load::run(args)),
        Command::Queue(args) => block_on(queue::run(args)),
        #[cfg(feature = "cache")]
        Command::Cache(args) => block_on(synod_cache_cli::run(args)),
        #[cfg(feature = "store")]
        Command::Store(args) => block_on(synod_store_cli::run(args)),
        Command::Members(args) => block_on(members::run(args)),
        #[cfg(feature = "auth")]
        Command::Auth(command) => synod_auth_cli::run(command),
        Command::Status(args) => block_on(status::run(args)),
        Command::Log(args) => log::run(&args),
        Command::Recover(args) => recover::run(&args),
        Command::Repair(args) => repair::run(&args),
        #[cfg(feature = "ops")]
        Command::Ops(command) => synod_ops::run(command),
        #[cfg(feature = "fs")]
        Command::Fs(args) => synod_fs_cli::run_with_log(args, cli.log_format),
        #[cfg(feature = "cast")]
        Command::Chat(args) => synod_cast_cli::chat::run(&args, cli.log_format),
        #[cfg(feature = "cast")]
        Command::Cast { what } => synod_cast_cli::cast::run(what, cli.log_format),
        #[cfg(feature = "gossip")]
        Command::Gossip(args) => synod_gossip_cli::run(args, cli.log_format),
        #[cfg(feature = "job")]
        Command::Job { what } => synod_mapreduce_cli::run(what),
        #[cfg(feature = "tasks")]
        Command::Tasks(args) => {
            // An agent may be process 1 of a container.
            node::supervise_as_init()?;
            synod_tasks_cli::run(args, cli.log_format)
        }
        #[cfg(feature = "vm-commands")]
        Command::Vm { what } => synod_vm_cli::run(what, &["vm"]),
        #[cfg(feature = "tools")]
        Command::Tool(tool) => crate::tools::run(tool, cli.log_format),
        Command::Version => {
            outln!("synod {VERSION}");
            Ok(Exit::Done)
        }
        Command::Reference => {
            write_raw(crate::reference::page().as_bytes());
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
