//! The files through which a host finds a machine's members again, after any of them has died.

use std::fs::{self, File};
use std::io::Write;
use std::net::SocketAddr;

use synod_io::file::{Replacement, sync_dir};

use super::create_private_dir;
use crate::error::cannot;
use crate::{Home, Result, Ticket};

const MEMBERS: &str = "members";
const REPLICAS_LOCK: &str = "replicas.lock";
/// Maximum number of addresses that are remembered.
const MAX_ADDRESSES: usize = 32;

impl Home {
    /// The home of the machine with this ticket, if this host has one.
    pub fn with_ticket(ticket: &Ticket) -> Option<Self> {
        let is_same = |home: &Self| home.ticket().is_some_and(|own| own.key == ticket.key);
        Self::all().ok()?.into_iter().find(is_same)
    }

    /// Finds or creates the home of the machine with this name and ticket. If another machine has
    /// the name on this host, the new home's name gets a suffix.
    pub(crate) fn adopt(name: &str, ticket: &Ticket) -> Result<Self> {
        if let Some(home) = Self::with_ticket(ticket) {
            return Ok(home);
        }
        let mut home = Self::named(name)?;
        if home.exists() && home.ticket().is_none_or(|own| own.key != ticket.key) {
            let stem: String = name.chars().take(14).collect();
            home = Self::named(&format!("{stem}-{:04x}", ticket.digest() as u16))?;
        }
        create_private_dir(&home.dir).map_err(cannot("create", &home.dir))?;
        home.write("ticket", ticket.to_string().as_bytes())?;
        home.open_lock("lock").map(|_| home)
    }

    fn open_lock(&self, name: &str) -> Result<File> {
        let path = self.dir.join(name);
        File::options().append(true).create(true).open(&path).map_err(cannot("create", &path))
    }

    /// Marks the home as having a replica, until the file is closed.
    pub(crate) fn hold_for_replica(&self) -> Result<File> {
        let lock = self.open_lock(REPLICAS_LOCK)?;
        lock.lock_shared().map_err(cannot("lock", &self.dir))?;
        Ok(lock)
    }

    pub(crate) fn has_replicas(&self) -> bool {
        File::open(self.dir.join(REPLICAS_LOCK)).is_ok_and(|lock| lock.try_lock().is_err())
    }

    /// The ticket with all addresses at which members were seen. `None` once this host knows that
    /// the machine has ended.
    pub fn members(&self) -> Option<Ticket> {
        let mut members: Ticket = fs::read_to_string(self.dir.join(MEMBERS)).ok()?.parse().ok()?;
        members.extend(self.ticket().into_iter().flat_map(|ticket| ticket.addresses));
        Some(members)
    }

    /// Stores the addresses of the current members before those of earlier ones, whose hosts may
    /// return. The file is synced in the background, because the caller may be the primary.
    pub(crate) fn remember(&self, key: u128, current: impl Iterator<Item = SocketAddr>) {
        let mut ticket = Ticket { key, addresses: Vec::new() };
        ticket.extend(current.map(|address| address.to_string()));
        // A loopback port is not used again.
        let may_return =
            |address: &String| address.parse().is_ok_and(|at: SocketAddr| !at.ip().is_loopback());
        ticket.extend(self.members().into_iter().flat_map(|old| old.addresses).filter(may_return));
        ticket.addresses.truncate(MAX_ADDRESSES);
        let (path, dir) = (self.dir.join(MEMBERS), self.dir.clone());
        // Other processes of this host write the file too. After a failure the earlier addresses remain.
        let written = Replacement::create_unique(&path, 0o600).and_then(|mut file| {
            file.write_all(ticket.to_string().as_bytes())?;
            file.commit_without_sync()
        });
        if let Ok(file) = written {
            synod_io::task::spawn_blocking(move || file.sync_all().and_then(|()| sync_dir(&dir)));
        }
    }

    /// Records that the machine has ended.
    pub(crate) fn forget_members(&self) {
        fs::remove_file(self.dir.join(MEMBERS)).ok();
    }
}

impl Ticket {
    /// The ticket with the further addresses that this host remembers for its machine.
    pub fn with_known_members(&self) -> Self {
        let (mut ticket, known) = (self.clone(), Home::with_ticket(self));
        ticket.extend(
            known.and_then(|home| home.members()).into_iter().flat_map(|known| known.addresses),
        );
        ticket
    }
}
