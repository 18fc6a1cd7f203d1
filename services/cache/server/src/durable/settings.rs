//! The table `[redis]` of a node's file, with its defaults and limits.

use std::path::PathBuf;
use std::time::Duration;

use serde::Deserialize;

use super::{File, NAME};
use crate::client::Passwords;
use crate::hosting::within;

#[derive(Clone, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[allow(dead_code, reason = "the addresses are read through the declared port")]
pub(super) struct Settings {
    /// The announced address of the port for clients.
    address: Option<String>,
    /// The listen address of that port. Port 0 takes a free one.
    listen: Option<String>,
    max_connections: Option<u32>,
    /// Processor time after which a script is stopped and undone.
    script_timeout_ms: Option<u64>,
    /// The file with the password that clients need, on a cluster without TLS.
    password_file: Option<PathBuf>,
    /// Whether the users of a secure cluster may log in without TLS.
    allow_plain_passwords: Option<bool>,
}

impl Settings {
    /// Reads and checks the table. An error names the invalid key.
    pub(super) fn of(file: &File) -> Result<Self, String> {
        let settings: Self = file.settings(NAME)?;
        within("[redis] max_connections", settings.max_connections, 1..=1 << 20)?;
        // A longer script would make the other nodes give up their links.
        within("[redis] script_timeout_ms", settings.script_timeout_ms, 1..=4_000)?;
        settings.passwords(file)?;
        Ok(settings)
    }

    pub(super) fn passwords(&self, file: &File) -> Result<Passwords, String> {
        Passwords::new(
            NAME,
            file.tls.is_some(),
            self.allow_plain_passwords,
            self.password_file.as_deref(),
        )
    }

    pub(super) fn max_connections(&self) -> u32 {
        self.max_connections.unwrap_or(10_000)
    }

    pub(super) fn script_timeout(&self) -> Duration {
        Duration::from_millis(self.script_timeout_ms.unwrap_or(4_000))
    }
}
