//! Reads a new password: twice and without echo from a terminal, or else as the first line of
//! standard input.

use std::io::{self, BufRead, IsTerminal, Read};

use rustix::termios::{LocalModes, OptionalActions, tcgetattr, tcsetattr};
use synod_auth_core::Password;
use synod_auth_server::secrets::keep;
use synod_cli::exit::{Failure, Result};
use synod_cli::note;
use synod_tls::Credential;

const MIN_CHARS: usize = 8;
const MAX_BYTES: usize = 1_024;

/// Reads a password and returns its hash. The password itself is never sent.
pub(crate) fn read() -> Result<Password> {
    let wrong = |why: &dyn std::fmt::Display| Failure::usage(format!("{why}; nothing was changed"));
    let password = if io::stdin().is_terminal() { read_without_echo() } else { line() };
    let password =
        password.map_err(|error| wrong(&format!("cannot read the password: {error}")))?;
    if password.chars().count() < MIN_CHARS || password.len() > MAX_BYTES {
        return Err(wrong(&format!(
            "a password has at least {MIN_CHARS} characters, and at most {MAX_BYTES} bytes"
        )));
    }
    Ok(keep(&password))
}

fn line() -> io::Result<String> {
    let mut line = String::new();
    io::stdin().lock().take(2 * MAX_BYTES as u64).read_line(&mut line)?;
    Ok(Credential::trimmed(&line).into())
}

fn read_without_echo() -> io::Result<String> {
    let before = tcgetattr(io::stdin())?;
    let mut hidden = before.clone();
    hidden.local_modes.remove(LocalModes::ECHO);
    tcsetattr(io::stdin(), OptionalActions::Now, &hidden)?;
    let [first, second] = ["new password:", "repeat the password:"].map(|question| {
        note!("{question}");
        line()
    });
    tcsetattr(io::stdin(), OptionalActions::Now, &before)?;
    let first = first?;
    if first == second? { Ok(first) } else { Err(io::Error::other("the two passwords differ")) }
}
