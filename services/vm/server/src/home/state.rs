//! The stored state from which a guest can continue, on any host that has been a member.

use std::net::SocketAddr;

use synod_io::file::sync_dir;
use synod_vm_core::{Ending, Outcome};

use super::earlier::CLEARED;
use crate::error::cannot;
use crate::relay::Settings;
use crate::restart::MACHINE;
use crate::wire::{Closure, Welcome};
use crate::{Error, Home, Result};

/// The file that is there from the creation of a guest until its first replica has arrived.
const UNSTARTED: &str = "unstarted";
/// The file that shows that the guest has ended, on a host without the relay's `outcome`.
const ENDED: &str = "ended";
/// The file that shows that the guest was stopped, and that its state is kept for a restart.
const STOPPED: &str = "stopped";
/// A file that is removed to make room for the record of the guest's end, even on a full disk.
const RESERVE: &str = "reserve";
const RESERVE_BYTES: usize = 32 << 10;

impl Home {
    /// Whether the guest has started and not ended for good, so that a restart would continue it.
    pub fn has_unfinished_guest(&self) -> bool {
        let has = |name| self.dir.join(name).exists();
        has(MACHINE) && !has(UNSTARTED) && (!self.has_ended() || self.is_stopped())
    }

    /// Whether this host knows that the guest has exited or was stopped.
    pub fn has_ended(&self) -> bool {
        self.outcome().is_some() || self.dir.join(ENDED).exists() || self.is_stopped()
    }

    /// Whether the guest was stopped, and its state is kept for a restart.
    pub fn is_stopped(&self) -> bool {
        self.dir.join(STOPPED).exists()
    }

    /// Records that the guest is stopped, and that its state is kept for a restart.
    pub fn note_stopped(&self) -> Result<()> {
        self.write(STOPPED, b"")
    }

    /// The guest's outcome, if that is a trap or an exit code other than 0.
    pub fn failure(&self) -> Option<Outcome> {
        self.outcome().filter(|outcome| outcome.ending.is_failure())
    }

    pub(crate) fn write_outcome(&self, outcome: &Outcome) -> Result<()> {
        self.write("outcome", &synod_codec::to_vec(outcome))
    }

    /// Records the end of a guest whose logs stay. See [`Closure::Kept`].
    pub(crate) fn note_kept(&self, outcome: Option<&Outcome>) -> Result<()> {
        self.remove_file(RESERVE)?;
        // The outcome comes last. Alone, it would pass this guest off as killed or as saved.
        match outcome.map(|outcome| &outcome.ending) {
            None | Some(Ending::Stopped) => self.note_stopped()?,
            Some(Ending::Exited(0)) => self.set_unsaved(true)?,
            Some(_) => {}
        }
        outcome.map_or(Ok(()), |outcome| self.write_outcome(outcome))
    }

    /// Records that a new guest has no state yet.
    pub(crate) fn note_created(&self) -> Result<()> {
        self.write(UNSTARTED, b"")
    }

    /// A guest runs without the reserve if the disk is full already.
    pub(crate) fn reserve_space(&self) {
        if !self.dir.join(RESERVE).exists() {
            self.write(RESERVE, &vec![0; RESERVE_BYTES]).ok();
        }
    }

    /// Records that the guest may have state from now on.
    pub(crate) fn note_started(&self) -> Result<()> {
        if !self.dir.join(UNSTARTED).exists() {
            return Ok(());
        }
        self.remove_file(UNSTARTED)?;
        sync_dir(&self.dir).map_err(cannot("sync", &self.dir))
    }

    /// Forgets the end of a guest that runs again.
    pub(crate) fn remove_outcome(&self) -> Result<()> {
        self.keep_log_of_failure()?;
        // A request to continue from before the failure is done with the failure.
        ["outcome", ENDED, STOPPED, CLEARED, crate::up::REWIND]
            .iter()
            .try_for_each(|name| self.remove_file(name))
    }

    /// Stores all that this host needs to restart the guest without the first one. `address` is
    /// that of the host's replica.
    pub(crate) fn store_for_member(
        &self,
        key: u128,
        welcome: &Welcome,
        address: SocketAddr,
    ) -> Result<()> {
        let stored = Welcome::load(self);
        let is_other = stored.as_ref().is_some_and(|stored| stored.machine != welcome.machine);
        // This replica would remove those logs as soon as it has caught up.
        if is_other && !self.joined_logs(key).is_empty() {
            return Err(Error::Usage(format!(
                "this machine has the logs of another guest with the same key; `synod vm up --discard` \
                 removes them. This machine has not joined {}",
                self.name
            )));
        }

        // The folders of an earlier guest must not get this one's files.
        if is_other {
            self.remove_file(Settings::FILE).and(self.set_unsaved(false))?;
            crate::folders::forget_written_entries(self);
        }

        // The file holds the module and the folders, so it is written only if it has changed.
        let limit_bytes = welcome.image.log_limit_bytes;
        if is_other || stored.is_none_or(|stored| stored.image.log_limit_bytes != limit_bytes) {
            welcome.store_whole(self)?;
        }
        Settings::of_member(address, &welcome.run.ports).write_for_member(self)?;
        self.reserve_space();
        self.remove_outcome().and(self.note_started())
    }

    /// Updates the home after its replica has learned that the machine has ended.
    pub(crate) fn leave(&self, closure: &Closure) -> Result<()> {
        // A relay on this host has updated the home. A restart needs the members' addresses, so
        // only a guest that is given up loses them.
        match closure {
            _ if self.has_relay() => Ok(()),
            Closure::Lost => Ok(()),
            Closure::Kept(outcome) => self.note_kept(outcome.as_ref()),
            Closure::Saved if Settings::read(self).is_none() => self.remove_current(),
            Closure::Saved => {
                self.forget_members();
                // Without this file, the next start tries a restart, and reports that it finds no log.
                self.write(ENDED, b"")
            }
        }
    }
}
