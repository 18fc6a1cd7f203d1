//! Runs the tools of packaging, with errors that name the command.

use std::io::ErrorKind;
use std::process::{Command, Stdio};

use super::Outcome;

/// Fails if `tool` is not installed. The error names `source` as the way to get it.
pub(super) fn require(tool: &str, source: &str) -> Outcome {
    match Command::new(tool).arg("--help").output() {
        Err(error) if error.kind() == ErrorKind::NotFound => {
            Err(format!("{tool} is missing; install {source}").into())
        }
        Err(error) => Err(format!("{tool} cannot be run: {error}").into()),
        Ok(_) => Ok(()),
    }
}

/// Runs `command`, and returns its standard output. Its messages go to the terminal.
pub(super) fn output(command: &mut Command) -> Outcome<String> {
    let ran = command.stderr(Stdio::inherit()).output();
    let ran = ran.map_err(|error| format!("{command:?} cannot be run: {error}"))?;
    if !ran.status.success() {
        return Err(format!("{command:?} failed with {}", ran.status).into());
    }
    Ok(String::from_utf8(ran.stdout)?)
}

pub(super) fn run(command: &mut Command) -> Outcome {
    output(command.stdout(Stdio::inherit())).map(drop)
}
