//! The declaration of etcd's command line, and of the load generator.

use std::process::ExitCode;

use clap::Subcommand;
use synod_cli::exit::{Exit, Result};
use synod_cli::{LogFormat, block_on};
use synod_service::commands::{Commands, Run};

pub(crate) static COMMANDS: Commands = Commands { intercept, ..Commands::of::<Command>(&[]) };

/// Runs before every command, so it also reaches the nodes that are not called `etcd`.
fn intercept() -> Option<ExitCode> {
    synod_kv_etcd::release_memory_with(|| allocator::mi_collect(true));
    super::is_called().then(super::main)
}

#[allow(unsafe_code, reason = "the crate `mimalloc` does not offer this function")]
mod allocator {
    use mimalloc as _;

    // SAFETY: This is the signature in `mimalloc.h`, and any thread may call the function at any time.
    unsafe extern "C" {
        /// Returns free memory to the system. An idle process would keep it.
        pub(super) safe fn mi_collect(force: bool);
    }
}

#[derive(Subcommand, Debug)]
enum Command {
    /// Send requests to etcd or synod over gRPC, for `benches/etcd/run`
    #[command(hide = true)]
    EtcdLoad(super::load::LoadArgs),
}

impl Run for Command {
    fn run(self: Box<Self>, _: LogFormat) -> Result<Exit> {
        let Self::EtcdLoad(args) = *self;
        block_on(super::load::run(args))
    }
}
