//! The log's view of the disk, in which the room for the next snapshots is not free.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use synod_wal::disk::{Disk, DiskFile};

use super::budget::Budget;

/// The log's directory, on a node with this budget.
pub(crate) struct BudgetedDisk {
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) budget: Budget,
}

impl Disk for BudgetedDisk {
    fn free_bytes(&self) -> io::Result<u64> {
        let free_bytes = self.disk.free_bytes()?;

        // A blocked log cannot record a snapshot, so its segment comes first.
        let pressure = self.budget.pressure();
        let yields = pressure.is_tight.load(Relaxed) && !pressure.is_log_blocked.load(Relaxed);
        let space = self.budget.space().filter(|_| yields);
        let room = space.and_then(|space| space.room_for_log(&self.budget, free_bytes).ok());
        Ok(room.unwrap_or(free_bytes))
    }

    fn path(&self) -> &Path {
        self.disk.path()
    }

    fn list(&self) -> io::Result<Vec<String>> {
        self.disk.list()
    }

    fn open(&self, name: &str) -> io::Result<Box<dyn DiskFile>> {
        self.disk.open(name)
    }

    fn create(&self, name: &str) -> io::Result<Box<dyn DiskFile>> {
        self.disk.create(name)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.disk.rename(from, to)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.disk.remove(name)
    }

    fn sync(&self) -> io::Result<()> {
        self.disk.sync()
    }
}
