//! The logs that a home keeps of guests that have not succeeded, after another has taken their place.
//!
//! Later failures often follow from the first, so its log stays until the user removes it. Of the
//! others, only the last is kept, which bounds the disk that a failing service fills.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use synod_io::file::sync_dir;
use synod_vm_core::Ending;

use crate::error::cannot;
use crate::restart::{MACHINE, survey};
use crate::wire::Welcome;
use crate::{Home, Result, remove_log};

const FIRST_FAILURE: &str = "first-failure.log";
const PREVIOUS: &str = "previous.log";
/// The file with the ids of the failed guests that were given up, one in each line.
const ABANDONED: &str = "abandoned";
const MAX_ABANDONED: usize = 1_000;
/// The file that is there from giving up a guest until this host takes part in the next.
pub(super) const CLEARED: &str = "cleared";

impl Home {
    /// The most advanced log of the current guest on this host.
    pub fn best_log(&self) -> Option<PathBuf> {
        if let Ok(primary) = fs::canonicalize(self.log()) {
            return Some(primary);
        }
        let key = self.ticket()?.key;
        if let [only] = &[self.replica_logs(), self.joined_logs(key)].concat()[..] {
            return Some(only.clone());
        }
        let logs = survey(self, key, Path::new(""), Welcome::load(self)?.machine);
        logs.into_iter().max_by_key(crate::restart::Summary::rank).map(|best| best.path)
    }

    /// The logs of earlier guests and of earlier failures, the oldest first.
    pub fn earlier_logs(&self) -> Vec<PathBuf> {
        let paths = [FIRST_FAILURE, PREVIOUS].map(|name| self.dir.join(name));
        paths.into_iter().filter(|path| path.exists()).collect()
    }

    /// The path at which the current guest's log is kept once it is replaced.
    fn place_for_log(&self) -> PathBuf {
        let first = self.dir.join(FIRST_FAILURE);
        if self.failure().is_some() && !first.exists() { first } else { self.dir.join(PREVIOUS) }
    }

    /// Copies the log of a failed guest that is about to continue, and so to overwrite it.
    pub(super) fn keep_log_of_failure(&self) -> Result<()> {
        let Some(log) = self.failure().and_then(|_| self.best_log()) else { return Ok(()) };
        let place = self.place_for_log();
        let draft = place.with_added_extension(std::process::id().to_string());
        let copied = fs::copy(log, &draft)
            .and_then(|_| File::open(&draft)?.sync_all())
            .and_then(|()| fs::rename(&draft, &place))
            .and_then(|()| sync_dir(&self.dir));
        copied.inspect_err(|_| drop(fs::remove_file(&draft))).map_err(cannot("write", &place))
    }

    /// Removes the current guest's files from the home, except `spared`. The caller holds the lock.
    pub(crate) fn clear(&self, spared: &[&str]) -> Result<()> {
        let failed = cannot("use", &self.dir);
        let has_succeeded = self.outcome().is_some_and(|end| end.ending == Ending::Exited(0));
        if let Some(log) = self.best_log().filter(|_| !has_succeeded) {
            fs::rename(log, self.place_for_log())
                .and_then(|()| sync_dir(&self.dir))
                .map_err(&failed)?;
        }
        for entry in fs::read_dir(&self.dir).map_err(&failed)?.flatten() {
            let mut kept =
                ["lock", FIRST_FAILURE, PREVIOUS, ABANDONED, CLEARED].iter().chain(spared);
            if !kept.any(|name| entry.file_name() == *name) {
                fs::remove_file(entry.path()).map_err(&failed)?;
            }
        }
        Ok(())
    }

    /// Removes a guest whose state nobody needs. The home stays if it has logs of earlier guests.
    /// No process of the machine may run on this host, other than the caller.
    pub fn remove_current(&self) -> Result<()> {
        self.remove_route();
        if self.earlier_logs().is_empty() {
            return fs::remove_dir_all(&self.dir).map_err(cannot("remove", &self.dir));
        }
        self.replica_logs().iter().for_each(|log| remove_log(log));
        self.remove_file(MACHINE)?;
        // Without these two, no log counts as the current guest's.
        self.remove_file("log")?;
        let ticket = self.ticket();
        self.remove_file("ticket").and_then(|()| self.clear(&[]))?;
        // The next guest of `synod vm up` finds its home by the ticket.
        ticket.map_or(Ok(()), |ticket| self.write("ticket", ticket.to_string().as_bytes()))
    }

    /// Removes the home that was made for a guest that could not start. An earlier guest stays.
    pub fn remove_if_empty(&self) -> Result<()> {
        if self.dir.join(MACHINE).exists() || self.best_log().is_some() {
            Ok(())
        } else {
            self.remove_current()
        }
    }

    /// Gives up the stored guest for a new one, and returns the path of its log if this host has one.
    pub fn abandon(&self) -> Result<Option<PathBuf>> {
        let _lock = self.require_idle()?;
        let best = self.best_log();
        let place = best.as_ref().map(|_| self.place_for_log());
        let mut ids = self.abandoned();
        let id = Welcome::load(self).map(|stored| stored.machine);
        ids.splice(0..0, id.filter(|id| !ids.contains(id)));
        let lines: Vec<_> = ids.iter().take(MAX_ABANDONED).map(u64::to_string).collect();
        self.write(ABANDONED, lines.join("\n").as_bytes())?;

        // The other logs go first, so that a crash here cannot make a worse one the best.
        let joined = self.ticket().map(|ticket| self.joined_logs(ticket.key)).unwrap_or_default();
        let is_best = |log: &PathBuf| Some(log) == best.as_ref();
        joined.iter().filter(|log| !is_best(log)).for_each(|log| remove_log(log));
        self.clear(&["ticket"])?;
        self.write(CLEARED, b"").map(|()| place)
    }

    /// The ids of the guests that this host has given up.
    pub(crate) fn abandoned(&self) -> Vec<u64> {
        let text = fs::read_to_string(self.dir.join(ABANDONED)).unwrap_or_default();
        text.lines().filter_map(|line| line.parse().ok()).collect()
    }

    /// Notes that a guest runs again, which its owner has continued on other hosts.
    pub(crate) fn reclaim(&self, machine: u64) {
        let ids = self.abandoned();
        if ids.contains(&machine) {
            let others = ids.iter().filter(|id| **id != machine).map(u64::to_string);
            self.write(ABANDONED, others.collect::<Vec<_>>().join("\n").as_bytes()).ok();
        }
    }

    /// Whether this host has given up a guest, and has had no part in one since.
    pub(crate) fn is_cleared(&self) -> bool {
        self.dir.join(CLEARED).exists()
    }
}
