//! The default directory of a command that keeps durable state.
//!
//! A command that lost its state with its working folder would forget its promises. The default is
//! therefore `synod/NAME` in the user's state directory. Releases up to 0.1.5 used `synod-NAME` in
//! the working folder. Such a directory stays where it is, and the default becomes a link to it.

use std::path::{Path, PathBuf};
use std::{env, fs};

use synod_io::file::{create_dir_durably, sync_dir};

use crate::exit::{Exit, Failure, Result};

/// The folder `synod` in `$XDG_STATE_HOME`, or else in `~/.local/state`.
/// Fails if the user has no home directory.
pub fn base() -> Result<PathBuf> {
    // The XDG specification declares a relative path invalid.
    let named = env::var_os("XDG_STATE_HOME").map(PathBuf::from).filter(|path| path.is_absolute());
    let state = named.or_else(|| Some(env::home_dir()?.join(".local/state")));
    let missing = || Failure::usage("HOME is not set, so --dir is needed; nothing was changed");
    Ok(state.ok_or_else(missing)?.join("synod"))
}

/// The directory for `name`, such as `elect/node1`. Changes nothing.
/// Fails if the user has no home directory, the default is a link to a missing directory, or both the
/// default and the working folder have state.
pub fn find(name: &str) -> Result<PathBuf> {
    // The old working folder may be deleted or not mounted. A new directory would forget promises.
    if let Ok(default) = base().map(|base| base.join(name))
        && let Ok(target) = fs::read_link(&default)
        && !default.exists()
    {
        let what = format!(
            "the state in {} is missing; nothing was changed; put it back, or, if it has moved or \
             is lost for good, remove the link {}",
            target.display(),
            default.display()
        );
        return Err(Failure::new(Exit::Data, what));
    }

    let Ok(local) = fs::canonicalize(format!("synod-{name}")) else {
        let default = base()?.join(name);
        return Ok(fs::read_link(&default).unwrap_or(default));
    };

    let default = base().ok().and_then(|base| fs::canonicalize(base.join(name)).ok());
    match default.filter(|default| *default != local) {
        None => Ok(local),
        Some(other) => {
            let what = format!(
                "both {} and {} have state; nothing was changed; name the right one with --dir",
                local.display(),
                other.display()
            );
            Err(Failure::new(Exit::Data, what))
        }
    }
}

/// Like [`find`], and makes later starts in any working folder find the same directory.
/// Errors: as [`find`].
pub fn claim(name: &str) -> Result<PathBuf> {
    let dir = find(name)?;
    if let Ok(default) = base().map(|base| base.join(name))
        && default != dir
        && !default.exists()
    {
        // If the link cannot be made, a start elsewhere cannot create a directory in its place either.
        link(&default, &dir).ok();
    }
    Ok(dir)
}

fn link(default: &Path, dir: &Path) -> std::io::Result<()> {
    let parent = default.parent().expect("the default is below the state directory");
    create_dir_durably(parent)?;
    std::os::unix::fs::symlink(dir, default)?;
    sync_dir(parent)
}
