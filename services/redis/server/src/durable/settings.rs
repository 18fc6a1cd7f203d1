//! The table `[redis]` of a node's file, with its defaults and limits.

use std::path::PathBuf;
use std::time::Duration;

use serde::Deserialize;
use synod_error::{ErrorMessage, bail};

use super::{File, NAME};
use crate::client::Passwords;
use crate::hosting::within;

/// Maximum length of the master's name.
const MAX_NAME_BYTES: usize = 128;

/// The role that a fit follower reports to clients. It takes writes in both.
#[derive(Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum FollowerRole {
    #[default]
    Master,
    Replica,
}

#[derive(Clone, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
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
    follower_role: FollowerRole,
    /// The name under which clients ask Sentinel for the leader.
    master_name: Option<String>,
    /// The announced address and the listen address of the port for Sentinel.
    sentinel_address: Option<String>,
    sentinel_listen: Option<String>,
    /// Whether that port shows addresses only after a login.
    sentinel_needs_login: Option<bool>,
    /// The file with a password that this port needs instead of the other one.
    sentinel_password_file: Option<PathBuf>,
}

impl Settings {
    /// Reads and checks the table. An error names the invalid key.
    pub(super) fn of(file: &File) -> Result<Self, ErrorMessage> {
        let settings: Self = file.settings(NAME)?;
        within("[redis] max_connections", settings.max_connections, 1..=1 << 20)?;
        // A longer script would make the other nodes give up their links.
        within("[redis] script_timeout_ms", settings.script_timeout_ms, 1..=4_000)?;
        settings.passwords(file)?;
        settings.check_sentinel(file)?;
        Ok(settings)
    }

    fn check_sentinel(&self, file: &File) -> Result<(), ErrorMessage> {
        // Events separate their fields by spaces, and `INFO` by commas and equals signs.
        let name = self.master_name();
        let is_allowed = |byte: u8| byte.is_ascii_graphic() && !b",=".contains(&byte);
        if !(1..=MAX_NAME_BYTES).contains(&name.len()) || !name.bytes().all(is_allowed) {
            bail!(
                "[redis] master_name must have 1 to {MAX_NAME_BYTES} ASCII characters, and no space, `,` or `=`"
            );
        }
        let has_login = file.tls.is_some()
            || matches!(self.sentinel_passwords(file)?, Passwords::Shared { .. });
        match self.sentinel_needs_login {
            Some(true) if !has_login => {
                Err("[redis] sentinel_needs_login needs TLS, or a file with a password".into())
            }
            Some(false) if self.sentinel_password_file.is_some() => {
                Err("[redis] sentinel_password_file implies sentinel_needs_login".into())
            }
            _ => self.sentinel_passwords(file).map(drop),
        }
    }

    /// The listen address of the port for clients, unless `address` is set.
    pub(super) fn unannounced_listen(&self) -> Option<&str> {
        self.listen.as_deref().filter(|_| self.address.is_none())
    }

    /// An address on the host that the port for Sentinel binds, unless an announced address is set.
    pub(super) fn unannounced_sentinel_listen(&self) -> Option<&str> {
        let listen = self.sentinel_listen.as_deref().or(self.listen.as_deref());
        listen.filter(|_| self.address.is_none() && self.sentinel_address.is_none())
    }

    pub(super) fn master_name(&self) -> &str {
        self.master_name.as_deref().unwrap_or("mymaster")
    }

    pub(super) fn follower_role(&self) -> FollowerRole {
        self.follower_role
    }

    /// A secure cluster shows its members only after a login at every other port. Without TLS it shows
    /// them to every caller that it admits, even if the port for data has a password.
    pub(super) fn sentinel_needs_login(&self, is_secure: bool) -> bool {
        self.sentinel_needs_login.unwrap_or(is_secure || self.sentinel_password_file.is_some())
    }

    pub(super) fn sentinel_passwords(&self, file: &File) -> Result<Passwords, ErrorMessage> {
        let Some(path) = &self.sentinel_password_file else { return self.passwords(file) };
        Passwords::new(NAME, "sentinel_password_file", file.tls.as_ref(), None, Some(path))
    }

    pub(super) fn passwords(&self, file: &File) -> Result<Passwords, ErrorMessage> {
        Passwords::new(
            NAME,
            "password_file",
            file.tls.as_ref(),
            self.allow_plain_passwords,
            self.password_file.as_deref(),
        )
    }

    pub(super) fn has_password(&self) -> bool {
        self.password_file.is_some()
    }

    pub(super) fn max_connections(&self) -> u32 {
        self.max_connections.unwrap_or(10_000)
    }

    pub(super) fn script_timeout(&self) -> Duration {
        Duration::from_millis(self.script_timeout_ms.unwrap_or(4_000))
    }
}
