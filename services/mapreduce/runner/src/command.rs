//! Commands that users name as map and reduce.

use std::ffi::OsString;
use std::io::{self, Read};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use synod_sandbox::shell;

use crate::hadoop::command::{Class, words};
use crate::hadoop::shipped::Shipped;
use crate::hadoop::streaming::Invocation;
use crate::plan::Plan;
use crate::{JobError, Spec};

/// The commands that only a shell has, and that can stand alone as a mapper or reducer.
const BUILT_INS: [&str; 8] = [".", ":", "cd", "command", "eval", "exec", "exit", "read"];

/// Whether a command is a program and its arguments, with nothing that only a shell understands.
fn is_plain(command: &str) -> bool {
    let is_special = |letter: char| "|&;<>()$`\\\"'*?[]#~=%!{}\n".contains(letter);
    let program = command.split_whitespace().next().unwrap_or_default();
    !command.contains(is_special) && !BUILT_INS.contains(&program)
}

/// The program and the arguments of a command that finds the files of `folder` in `seen_as`.
pub(crate) fn arguments(
    spec: &Spec,
    command: &str,
    folder: &Path,
    seen_as: &Path,
) -> Vec<OsString> {
    if !runs_as_in_hadoop(spec) {
        let words = if is_plain(command) {
            command.split_whitespace().collect()
        } else {
            vec![shell::SH, "-c", command]
        };
        return words.into_iter().map(OsString::from).collect();
    }
    let mut arguments: Vec<_> = words(command).into_iter().map(OsString::from).collect();
    // Hadoop searches the working folder before `PATH`.
    if let Some(program) =
        arguments.first_mut().filter(|program| is_executable(&folder.join(&**program)))
    {
        let path = folder.join(&*program);
        *program = seen_as.join(&*program).into();
        if is_plain_script(&path) {
            arguments.insert(0, shell::SH.into());
        }
    }
    arguments
}

/// Replaces the shell in these [`arguments`], if it would drop one of the job's variables.
pub(crate) fn choose_shell(plan: &Plan, arguments: &mut Vec<OsString>) -> io::Result<()> {
    if arguments.first().is_none_or(|program| program != shell::SH) {
        return Ok(());
    }
    // On a cluster, this process has only the variables that the worker passes on by name.
    let inherited = std::env::vars_os().filter(|_| plan.is_on_cluster);
    let inherited: Vec<_> = inherited.filter_map(|(name, _)| name.into_string().ok()).collect();
    let names = plan.spec.env.iter().map(|(name, _)| name).chain(&inherited);
    if let Some(words) = shell::substitute(names.map(String::as_str))? {
        arguments.splice(..1, words.map(OsString::from));
    }
    Ok(())
}

/// Whether a program is text without a `#!` line. Java passes such a file to the shell.
fn is_plain_script(path: &Path) -> bool {
    let mut head = Vec::new();
    let read = std::fs::File::open(path).and_then(|file| file.take(64).read_to_end(&mut head));
    read.is_ok() && !head.starts_with(b"#!") && !head.contains(&0)
}

pub(crate) fn runs_as_in_hadoop(spec: &Spec) -> bool {
    spec.streaming.as_ref().is_some_and(|streaming| streaming.invocation == Invocation::Hadoop)
}

/// Checks that a command's program exists before the job starts. Commands that need a shell are not
/// checked.
pub(crate) fn check(
    spec: &Spec,
    command: &str,
    cwd: &Path,
    shipped: &Shipped,
) -> Result<(), JobError> {
    let is_hadoop = runs_as_in_hadoop(spec);
    let program =
        if is_hadoop { words(command).first().copied() } else { command.split_whitespace().next() };
    let Some(program) = program else { return Err(JobError::usage("a command is empty")) };
    let is_class = spec.streaming.is_some() && Class::named(command).is_some();
    if is_class || (!is_hadoop && !is_plain(command)) {
        return Ok(());
    }
    if is_hadoop && is_executable(&cwd.join(program)) {
        return check_first_line(program, &cwd.join(program));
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
        let hint = if cwd.join(program).is_file() {
            format!("; write ./{program} for the file in this folder")
        } else if is_hadoop && program.matches('.').count() > 1 {
            "; Java classes are not supported".to_owned()
        } else {
            String::new()
        };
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
    check_first_line(program, &path)
}

/// Refuses a script that was saved with Windows line ends. The kernel takes the carriage return as
/// part of the interpreter's name, and reports that the script does not exist.
fn check_first_line(program: &str, path: &Path) -> Result<(), JobError> {
    let mut head = Vec::new();
    // A file that cannot be read may still be run.
    let _ = std::fs::File::open(path).and_then(|file| file.take(256).read_to_end(&mut head));
    let line = head.split(|&byte| byte == b'\n').next().unwrap_or_default();
    if line.starts_with(b"#!") && line.ends_with(b"\r") {
        let what = format!("{program} has Windows line ends (CRLF); run `dos2unix {program}`");
        return Err(JobError::usage(what));
    }
    Ok(())
}

fn is_executable(path: &Path) -> bool {
    let metadata = std::fs::metadata(path);
    metadata.is_ok_and(|metadata| metadata.is_file() && metadata.permissions().mode() & 0o111 != 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_script_with_windows_line_ends_is_refused_by_name() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("map.sh");
        std::fs::write(&path, "#!/bin/sh\r\ncat\r\n").unwrap();
        let error = check_first_line("./map.sh", &path).unwrap_err();
        assert!(error.to_string().contains("CRLF"), "{error}");

        std::fs::write(&path, "#!/bin/sh\nprintf 'a\r\n'\n").unwrap();
        assert!(check_first_line("./map.sh", &path).is_ok());
    }
}
