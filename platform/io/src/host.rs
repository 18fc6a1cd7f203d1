//! The machine's name, and its user's browser.

use std::env;
use std::ffi::OsString;
use std::io;
use std::process::{Command, Stdio};

#[cfg(unix)]
pub fn name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

/// Shows `url` in `$BROWSER` or in the system's browser, without waiting for it. Other users can
/// read a program's arguments, so `url` must hold no secret.
/// Fails if there is no display, or the browser cannot be started.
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

#[cfg(all(test, target_os = "linux"))]
mod tests {
    #[test]
    fn the_name_is_the_one_that_linux_reports() {
        let reported = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap();
        assert_eq!(super::name(), reported.trim());
    }
}
