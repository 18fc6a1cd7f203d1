//! `synod-lab`: the commands of `synod lab` without the rest of synod. `cargo lab` builds and runs it.

use std::io::{self, ErrorKind, Write};
use std::process::ExitCode;
use std::sync::atomic::{AtomicBool, Ordering};

use clap::Parser;
use synod_lab_cli::{Exit, Host, LabArgs};

/// The exit code of `synod` for a command that succeeded, but whose output could not be written.
const OUTPUT_LOST_EXIT_CODE: u8 = 11;

static IS_OUTPUT_LOST: AtomicBool = AtomicBool::new(false);

/// Watch the protocols run in a browser and break them by hand, or test your own program
#[derive(Parser)]
#[command(name = "synod-lab", version)]
struct Arguments {
    #[command(flatten)]
    lab: LabArgs,
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let host = Host { systems: synod_lab_systems::all, print };
    let runtime = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => return fail(Exit::Fatal as u8, &format!("cannot start: {error}")),
    };

    match synod_io::task::block_on(&runtime, synod_lab_cli::run(arguments.lab, host)) {
        Ok(Exit::Done) if IS_OUTPUT_LOST.load(Ordering::Relaxed) => {
            fail(OUTPUT_LOST_EXIT_CODE, "the output could not be written")
        }
        Ok(exit) => (exit as u8).into(),
        Err(failure) => fail(failure.exit as u8, &failure.message),
    }
}

fn print(line: &str) {
    // A reader that has seen enough, such as `head`, is no error.
    if writeln!(io::stdout(), "{line}").is_err_and(|error| error.kind() != ErrorKind::BrokenPipe) {
        IS_OUTPUT_LOST.store(true, Ordering::Relaxed);
    }
}

fn fail(code: u8, message: &str) -> ExitCode {
    writeln!(io::stderr(), "error: {message}").ok();
    code.into()
}
