//! The machine's name, and its user's browser and terminal.

use std::env;
use std::ffi::OsString;
use std::io;
use std::process::{Command, Stdio};

/// This machine's host name.
#[cfg(unix)]
#[must_use]
pub fn name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

/// Shows `url` in `$BROWSER` or in the system's browser, without waiting for it. Other users can
/// read a program's arguments, so `url` must hold no secret.
///
/// # Errors
/// If there is no display, or the browser cannot be started.
pub fn open_in_browser(url: &str) -> io::Result<()> {
    let variable = |name| env::var_os(name).filter(|value| !value.is_empty());
    let (opener, argument): (OsString, _) = match variable("BROWSER") {
        Some(browser) => (browser, None),
        None if cfg!(target_os = "macos") => ("open".into(), None),
        // `start` would need a shell, which gives a meaning to the `&` in a URL.
        None if cfg!(windows) => ("rundll32".into(), Some("url.dll,FileProtocolHandler")),
        None if variable("DISPLAY").or(variable("WAYLAND_DISPLAY")).is_some() => {
            ("xdg-open".into(), None)
        }
        None => return Err(io::Error::other("this session has no display")),
    };

    let mut command = Command::new(&opener);
    command.args(argument).arg(url);
    let started = command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn();
    started.map(drop).map_err(|error| io::Error::other(format!("{}: {error}", opener.display())))
}

/// Whether a secret may be printed to this output: it is neither systemd's journal, nor a file that
/// other users may read. Where a pipe leads is unknown.
#[cfg(unix)]
pub fn is_private(output: impl std::os::fd::AsFd) -> bool {
    use rustix::fs::{FileType, fstat};

    let Ok(status) = fstat(output) else { return false };
    let is_file = FileType::from_raw_mode(status.st_mode) == FileType::RegularFile;
    let is_journal =
        env::var("JOURNAL_STREAM") == Ok(format!("{}:{}", status.st_dev, status.st_ino));
    !(is_journal || is_file && status.st_mode & 0o044 != 0)
}

/// Windows has no modes that would tell.
#[cfg(not(unix))]
pub fn is_private<T>(_: T) -> bool {
    false
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn a_file_that_others_may_read_is_no_private_output() {
        let file = tempfile::tempfile().unwrap();
        for (mode, expected) in [(0o600, true), (0o640, false), (0o604, false)] {
            file.set_permissions(PermissionsExt::from_mode(mode)).unwrap();
            assert_eq!(super::is_private(&file), expected, "{mode:o}");
        }
        assert!(super::is_private(std::io::pipe().unwrap().1));
    }

    #[test]
    fn the_name_is_the_one_that_linux_reports() {
        let reported = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap();
        assert_eq!(super::name(), reported.trim());
    }
}
