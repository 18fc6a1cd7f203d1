//! Chooses the shell for a command line, so that its programs get all their variables.
//!
//! Debian's `/bin/sh` is dash, which drops variables whose names it cannot expand, such as
//! `network.host`. Bash and the shell of Busybox pass them on.

use std::fs;
use std::io;
use std::path::Path;

/// The usual shell.
pub const SH: &str = "/bin/sh";
/// With `xpg_echo`, the `echo` of bash expands `\t` as that of dash does.
const BASH: [&str; 4] = ["/bin/bash", "--norc", "-O", "xpg_echo"];

/// The program and the flags that must replace [`SH`] for a command with these variables, if any.
/// Errors: names a variable that no shell of this machine passes on.
pub fn substitute<'a>(
    variables: impl IntoIterator<Item = &'a str>,
) -> io::Result<Option<[&'static str; 4]>> {
    let Some(name) = variables.into_iter().find(|name| !is_identifier(name)) else {
        return Ok(None);
    };
    if !fs::canonicalize(SH).is_ok_and(|shell| shell.ends_with("dash")) {
        return Ok(None);
    }
    if Path::new(BASH[0]).exists() {
        return Ok(Some(BASH));
    }
    Err(io::Error::other(format!(
        "{SH} would drop the variable {name}; rename it, install bash, or use no shell"
    )))
}

fn is_identifier(name: &str) -> bool {
    !name.starts_with(|first: char| first.is_ascii_digit())
        && name.chars().all(|letter| letter.is_ascii_alphanumeric() || letter == '_')
}
