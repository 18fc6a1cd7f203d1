//! Reads a new password: twice and without echo from a terminal, or else as the first line of
//! standard input.

use std::io::{self, BufRead, IsTerminal, Read};

use synod_auth_server::secrets::{keep, objection_to};
use synod_cli::exit::{Failure, Result};
use synod_rights::Password;
use synod_tls::Credential;

/// Maximum input that is read. It is longer than any acceptable password.
const MAX_LINE_BYTES: u64 = 2_048;

/// Reads a password and returns its hash. The password itself is never sent.
pub(crate) fn read() -> Result<Password> {
    let wrong = |why: &dyn std::fmt::Display| Failure::usage(format!("{why}; nothing was changed"));
    let password = if io::stdin().is_terminal() { read_without_echo() } else { line() };
    let password =
        password.map_err(|error| wrong(&format!("cannot read the password: {error}")))?;
    if let Some(why) = objection_to(&password) {
        return Err(wrong(&why));
    }
    Ok(keep(&password))
}

fn line() -> io::Result<String> {
    let mut line = String::new();
    io::stdin().lock().take(MAX_LINE_BYTES).read_line(&mut line)?;
    Ok(Credential::trimmed(&line).into())
}

fn read_without_echo() -> io::Result<String> {
    let first = rpassword::prompt_password("new password: ")?;
    let second = rpassword::prompt_password("repeat the password: ")?;
    if first == second { Ok(first) } else { Err(io::Error::other("the two passwords differ")) }
}
