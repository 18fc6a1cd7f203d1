//! `synod vm` as a program of its own.

use std::process::ExitCode;

use clap::Parser;

/// `synod vm` by itself
#[derive(Parser)]
#[command(name = "synod-vm")]
struct Cli {
    #[command(subcommand)]
    command: synod_vm_cli::Vm,
}

fn main() -> ExitCode {
    let ended = synod_vm_cli::run(Cli::parse().command, &[]);
    synod_cli::output::is_lost();
    ended
        .inspect_err(synod_cli::exit::Failure::report)
        .unwrap_or_else(|failure| failure.exit)
        .into()
}
