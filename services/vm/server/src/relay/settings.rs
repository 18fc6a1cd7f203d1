//! The settings with which a host opens a relay, as its home stores them.

use std::fs;
use std::net::SocketAddr;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use crate::{Home, Result};

/// The settings of the last relay on a host. They are stored in the home for the next one.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Settings {
    /// The addresses to listen on for the guest's clients.
    pub(crate) ports: Vec<String>,
    /// The address to listen on for other members, if tickets name it.
    pub(crate) listen: Option<String>,
    /// The host paths of the guest's folders. Empty on other hosts than that of the first relay.
    pub folders: Vec<PathBuf>,
    /// See [`Plan::is_detached`](super::Plan::is_detached).
    pub is_detached: bool,
    /// Whether the relay is a foreground `run` or `restart`, whose guest must not outlive it for long.
    pub(crate) owns_guest: bool,
    /// See [`Plan::command_digest`](super::Plan::command_digest).
    pub command_digest: Option<u64>,
}

impl Settings {
    pub(crate) const FILE: &str = "relay";
    const MEMBER_FILE: &str = "member";

    /// Reads the settings. `None` if no relay has run in this home.
    pub fn read(home: &Home) -> Option<Self> {
        Self::read_file(home, Self::FILE)
    }

    fn read_file(home: &Home, name: &str) -> Option<Self> {
        synod_codec::decode(&fs::read(home.dir.join(name)).ok()?).ok()
    }

    /// The settings for the relay of a restart. `None` if this host has been neither relay nor replica.
    pub fn for_restart(home: &Home) -> Option<Self> {
        match (Self::read(home), Self::read_file(home, Self::MEMBER_FILE)) {
            // A later relay has no address of its own for members.
            (Some(relay), Some(member)) => {
                Some(Self { listen: relay.listen.or(member.listen), ..relay })
            }
            (relay, member) => relay.or(member),
        }
    }

    /// The settings for a host whose replica listens at `address`. Other hosts remember that address,
    /// so they find a relay there. `ports` are the first relay's, which may be on another host.
    pub(crate) fn of_member(address: SocketAddr, ports: &[SocketAddr]) -> Self {
        let on_this_host = |port: &SocketAddr| match port.ip() {
            ip if ip.is_unspecified() || ip.is_loopback() => port.to_string(),
            _ => crate::wire::with_port(address, port.port()).to_string(),
        };
        let ports = ports.iter().map(on_this_host).collect();
        Self { ports, listen: Some(address.to_string()), ..Self::default() }
    }

    /// Whether the machine's replicas run on this host, and do not join.
    pub fn is_local(&self) -> bool {
        self.listen.is_none()
    }

    pub(super) fn write(&self, home: &Home) -> Result<()> {
        self.write_file(home, Self::FILE)
    }

    pub(crate) fn write_for_member(&self, home: &Home) -> Result<()> {
        self.write_file(home, Self::MEMBER_FILE)
    }

    fn write_file(&self, home: &Home, name: &str) -> Result<()> {
        home.write(name, &synod_codec::to_vec(self))
    }
}
