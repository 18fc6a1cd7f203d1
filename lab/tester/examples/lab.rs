//! The commands of this crate alone, with the arguments of `synod lab`. It builds in seconds.

use std::process::ExitCode;
use std::sync::atomic::AtomicBool;

use clap::Parser;
use synod_lab_tester::{Command, Verdict};

#[derive(Parser)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

fn main() -> ExitCode {
    let command = Arguments::parse().command;
    match command.run(&mut |line| println!("{line}"), &AtomicBool::new(false)) {
        Ok(outcome) => u8::from(outcome.verdict != Verdict::Passed).into(),
        Err(error) => {
            eprintln!("error: {error}");
            2.into()
        }
    }
}
