//! The command that reaches the lab in the user's shell, so that hints can be run as printed.

use std::env;
use std::path::Path;
use std::sync::LazyLock;

use crate::tester::shell_word;

/// The program of `cargo lab`. It takes the lab's commands without the word `lab`.
const LAB_PROGRAM: &str = "synod-lab";

static COMMAND: LazyLock<String> = LazyLock::new(|| {
    let Ok(program) = env::current_exe() else { return "synod lab".into() };
    let name = Path::new(program.file_name().unwrap_or_default());

    // `cargo lab` works only inside the checkout, and a student's folder is elsewhere.
    let folders = env::var_os("PATH").unwrap_or_default();
    let found = env::split_paths(&folders).find_map(|dir| dir.join(name).canonicalize().ok());
    let word = shell_word(if found.as_ref() == Some(&program) { name } else { &program });
    match subcommand(&program) {
        Some(subcommand) => format!("{word} {subcommand}"),
        None => word,
    }
});

/// The words in front of `check` or `view`: `synod lab`, `synod-lab`, or either with its path.
pub(crate) fn lab() -> &'static str {
    &COMMAND
}

/// Like [`lab`], but without a path, for files that may be copied to another machine.
pub(crate) fn portable() -> &'static str {
    let is_lab_program = env::current_exe().is_ok_and(|program| subcommand(&program).is_none());
    if is_lab_program { LAB_PROGRAM } else { "synod lab" }
}

/// The argument that selects the lab's commands in `program`, if it needs one.
pub(crate) fn subcommand(program: &Path) -> Option<&'static str> {
    let name = format!("{LAB_PROGRAM}{}", env::consts::EXE_SUFFIX);
    (!program.ends_with(name)).then_some("lab")
}
