//! Opens a page in the user's browser. `synod ui` links to this file, because builds without the lab have it too.

use std::env;
use std::ffi::OsString;
use std::process::{Command, Stdio};

use synod_error::{Context, ErrorMessage, bail};

/// Starts a browser, without waiting for it.
pub(crate) fn open(url: &str) -> Result<(), ErrorMessage> {
    let variable = |name| env::var_os(name).filter(|value| !value.is_empty());
    let opener: OsString = match variable("BROWSER") {
        Some(browser) => browser,
        None if cfg!(target_os = "macos") => "open".into(),
        None if variable("DISPLAY").or(variable("WAYLAND_DISPLAY")).is_some() => "xdg-open".into(),
        None => bail!("this session has no display"),
    };
    let mut command = Command::new(&opener);
    command.arg(url).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    command.spawn().map(drop).context(opener.display())
}
