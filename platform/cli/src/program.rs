//! This program's name and shell quoting, so that printed commands can be run as printed.

use std::path::{Path, PathBuf};
use std::sync::LazyLock;

const NAME: &str = "synod";

static PROGRAM: LazyLock<String> = LazyLock::new(|| {
    let Ok(me) = std::env::current_exe() else { return NAME.to_owned() };
    let path = std::env::var_os("PATH").unwrap_or_default();
    command_name(&me, std::env::split_paths(&path))
});

/// The name by which a shell can run this program: `synod` if `PATH` leads to it, else its path.
pub fn program() -> &'static str {
    &PROGRAM
}

fn command_name(me: &Path, mut path: impl Iterator<Item = PathBuf>) -> String {
    let found = path.find_map(|dir| dir.join(NAME).canonicalize().ok());
    if found.is_some_and(|found| found == me) { NAME.to_owned() } else { shell_quote(me) }
}

/// Makes a path absolute and quotes it for a shell.
pub fn shell_quote(path: &Path) -> String {
    let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    shell_word(&path.to_string_lossy())
}

/// Quotes a word for a shell, if it needs that.
pub fn shell_word(word: &str) -> String {
    shlex::try_quote(word).expect("no path or argument contains a NUL").into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_short_name_is_used_only_if_path_leads_to_this_program() {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path().canonicalize().unwrap();
        let program = |folder: &str| {
            std::fs::create_dir(dir.join(folder)).unwrap();
            std::fs::write(dir.join(folder).join(NAME), folder).unwrap();
            dir.join(folder).join(NAME)
        };
        let (me, other) = (program("mine"), program("other"));
        let linked = dir.join("linked");
        std::fs::create_dir(&linked).unwrap();
        std::os::unix::fs::symlink(&me, linked.join(NAME)).unwrap();
        let command_name =
            |folders: &[&str]| command_name(&me, folders.iter().map(|folder| dir.join(folder)));
        assert_eq!(command_name(&["nowhere", "mine", "other"]), NAME);
        assert_eq!(command_name(&["linked"]), NAME);
        assert_eq!(command_name(&["other", "mine"]), me.to_str().unwrap());
        assert_eq!(command_name(&[]), me.to_str().unwrap());
        assert!(other.exists());
    }

    #[test]
    fn paths_are_quoted_for_the_shell() {
        assert_eq!(shell_quote(Path::new("/a/b-c.toml")), "/a/b-c.toml");
        assert_eq!(shell_quote(Path::new("/my files/it's")), r#""/my files/it's""#);
        assert!(shell_quote(Path::new("here")).ends_with("/here"));
    }
}
