//! Commands that users name as map and reduce.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use crate::JobError;
use crate::hadoop::shipped::Shipped;

/// Whether a command is a program and its arguments, with nothing that only a shell understands.
pub(crate) fn is_plain(command: &str) -> bool {
    let is_special = |letter: char| "|&;<>()$`\\\"'*?[]#~=%!{}\n".contains(letter);
    !command.contains(is_special)
}

/// Checks that a command's program exists before the job starts. Commands that need a shell are not
/// checked.
pub(crate) fn check(command: &str, cwd: &Path, shipped: &Shipped) -> Result<(), JobError> {
    let Some(program) = command.split_whitespace().next() else {
        return Err(JobError::usage("a command is empty"));
    };
    if !is_plain(command) {
        return Ok(());
    }
    let mut components = Path::new(program.strip_prefix("./").unwrap_or(program)).iter();
    let in_shipped = components.next().and_then(|first| shipped.get(first));
    let in_shipped = in_shipped.map(|path| path.iter().chain(components).collect());
    if !program.contains('/') && in_shipped.is_none() {
        let path = std::env::var_os("PATH").unwrap_or_default();
        let mut candidates = std::env::split_paths(&path).map(|dir| dir.join(program));
        if candidates.any(|path| is_executable(&path)) {
            return Ok(());
        }
        let local = cwd.join(program);
        let hint =
            if local.is_file() { format!("; did you mean ./{program}?") } else { String::new() };
        return Err(JobError::usage(format!("there is no program {program} in PATH{hint}")));
    }
    let path = in_shipped.unwrap_or_else(|| cwd.join(program));
    if !path.exists() {
        return Err(JobError::usage(format!("there is no program {program}")));
    }
    if !is_executable(&path) {
        let what = format!("{program} is not executable; run `chmod +x {program}`");
        return Err(JobError::usage(what));
    }
    Ok(())
}

fn is_executable(path: &Path) -> bool {
    let metadata = std::fs::metadata(path);
    metadata.is_ok_and(|metadata| metadata.is_file() && metadata.permissions().mode() & 0o111 != 0)
}
