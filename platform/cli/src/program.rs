//! This program's name and shell quoting, so that printed commands can be run as printed.

use std::path::{Path, PathBuf};
use std::sync::LazyLock;

const NAME: &str = "synod";

static PROGRAM: LazyLock<String> = LazyLock::new(|| {
    let Ok(me) = std::env::current_exe() else { return NAME.to_owned() };
    let path = std::env::var_os("PATH").unwrap_or_default();
    called(&me, std::env::split_paths(&path))
});

/// The first word of a command: `synod` where a shell finds this program by that name, else where it is.
pub fn program() -> &'static str {
    &PROGRAM
}

fn called(me: &Path, mut path: impl Iterator<Item = PathBuf>) -> String {
    let found = path.find_map(|dir| dir.join(NAME).canonicalize().ok());
    if found.is_some_and(|found| found == me) { NAME.to_owned() } else { word(me) }
}

/// A path as one word of a command, for a shell in any directory.
pub fn word(path: &Path) -> String {
    let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    let text = path.to_string_lossy();
    let is_plain = |letter: char| letter.is_alphanumeric() || "/._-+:,@%".contains(letter);
    if text.chars().all(is_plain) {
        return text.into_owned();
    }
    format!("'{}'", text.replace('\'', r"'\''"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_program_is_called_by_name_only_where_that_leads_to_it() {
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
        let called = |folders: &[&str]| called(&me, folders.iter().map(|folder| dir.join(folder)));
        assert_eq!(called(&["nowhere", "mine", "other"]), NAME);
        assert_eq!(called(&["linked"]), NAME);
        assert_eq!(called(&["other", "mine"]), me.to_str().unwrap());
        assert_eq!(called(&[]), me.to_str().unwrap());
        assert!(other.exists());
    }

    #[test]
    fn a_path_is_one_word_of_a_shell() {
        assert_eq!(word(Path::new("/a/b-c.toml")), "/a/b-c.toml");
        assert_eq!(word(Path::new("/my files/it's")), r"'/my files/it'\''s'");
        assert!(word(Path::new("here")).ends_with("/here"));
    }
}
