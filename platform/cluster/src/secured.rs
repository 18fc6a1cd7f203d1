//! A node's directory remembers that it has served a secure cluster, so that an old or incomplete
//! configuration cannot open its data.

use std::path::Path;
use std::{fs, io};

use synod_io::file::{sync_dir, write_durably};

use crate::config::Node;
use crate::error::{Error, Kind, Result};

const FILE: &str = "secured";
const SECURED: &str = "This node requires TLS. Only `synod access open` lets it start without.\n";
const OPENED: &str = "opened\n";

/// The fact of the users in a backup whose cluster was secure.
pub const FACT: &str = "secured";

/// The mark in a node's directory.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Mark {
    /// The node may start with any settings.
    None,
    /// The node must require TLS.
    Secured,
    /// An operator has opened the stopped node, and its cluster may not know that yet.
    Opened,
}

impl Mark {
    /// The mark in `dir`. One that exists and cannot be read counts as [`Secured`](Self::Secured).
    pub fn of(dir: &Path) -> Self {
        let path = dir.join(FILE);
        match fs::read_to_string(&path) {
            Ok(text) if text == OPENED => Self::Opened,
            // The start reports a directory that cannot be entered.
            Err(_) if !path.exists() => Self::None,
            Ok(_) | Err(_) => Self::Secured,
        }
    }

    /// Puts this mark into `dir`.
    pub fn write(self, dir: &Path) -> io::Result<()> {
        let path = dir.join(FILE);
        match self {
            _ if Self::of(dir) == self => Ok(()),
            Self::None => fs::remove_file(path).and_then(|()| sync_dir(dir)),
            Self::Secured => write_durably(&path, SECURED.as_bytes()),
            Self::Opened => write_durably(&path, OPENED.as_bytes()),
        }
    }
}

/// Refuses settings that would serve a secured directory without TLS.
/// The error is a message that names the setting.
pub fn check(node: &Node) -> Result<()> {
    let fault = match &node.tls {
        Some(tls) if tls.accept_plain => "has `accept_plain`",
        Some(_) => return Ok(()),
        None => "has no [tls] section",
    };
    if Mark::of(&node.dir) != Mark::Secured {
        return Ok(());
    }
    let dir = node.dir.display();
    let what = format!(
        "{dir} belongs to a secure cluster, but the node's configuration {fault}, so anyone could \
         read the data; nothing was changed; put the right configuration back, or see `synod access \
         open --help`"
    );
    Err(Error::new(Kind::Usage, what))
}
