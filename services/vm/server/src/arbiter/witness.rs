//! A host's record of its last write to the arbiter.
//!
//! Each rehearsal claims a new key, records its name here, and removes the key before it. An arbiter
//! without the recorded key is older than that write.

use std::fmt;
use std::fs::{File, OpenOptions, TryLockError};
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use synod_io::random;
use synod_io::task::spawn_blocking;

use crate::error::cannot;
use crate::{Home, Result};

/// A rehearsal, which displays as the name of its key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Stamp {
    /// The generation of the marker at that time.
    pub(super) generation: u64,
    /// A random number for the file.
    id: u64,
    count: u64,
}

impl fmt::Display for Stamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "rehearsal-{:016x}-{}", self.id, self.count)
    }
}

/// A file with one [`Stamp`]. The replicas that run in a home lock one each, and their successors
/// continue it, so the arbiter's keys do not grow in number.
pub(crate) struct Witness(Arc<File>);

fn file_name(slot: u32) -> String {
    format!("rehearsal-{slot}")
}

impl Witness {
    /// Locks the first file that no replica uses.
    pub(crate) fn take(home: &Home) -> Result<Self> {
        let mut options = OpenOptions::new();
        options.read(true).write(true).create(true).truncate(false);
        let mut slot = 0;
        loop {
            let path = home.dir.join(file_name(slot));
            let file = options.open(&path).map_err(cannot("create", &path))?;
            match file.try_lock() {
                Ok(()) => return Ok(Self(file.into())),
                Err(TryLockError::WouldBlock) => slot += 1,
                Err(TryLockError::Error(error)) => return Err(cannot("lock", &path)(error)),
            }
        }
    }

    pub(super) fn all_in(home: &Home) -> Vec<Self> {
        let files = (0..).map_while(|slot| File::open(home.dir.join(file_name(slot))).ok());
        files.map(|file| Self(file.into())).collect()
    }

    pub(super) fn read(&self) -> Option<Stamp> {
        let mut words = [[0; 8]; 3];
        self.0.read_exact_at(words.as_flattened_mut(), 0).ok()?;
        let [generation, id, count] = words.map(u64::from_le_bytes);
        Some(Stamp { generation, id, count })
    }

    /// The last stamp and its successor.
    pub(super) fn next(&self, generation: u64) -> (Option<Stamp>, Stamp) {
        let last = self.read();
        let (id, count) = last.map_or_else(|| (random::u64(), 0), |last| (last.id, last.count + 1));
        (last, Stamp { generation, id, count })
    }

    pub(super) async fn write(&self, stamp: Stamp) -> io::Result<()> {
        let (file, words) = (self.0.clone(), [stamp.generation, stamp.id, stamp.count]);
        let write = move || {
            file.write_all_at(words.map(u64::to_le_bytes).as_flattened(), 0)?;
            file.sync_data()
        };
        spawn_blocking(write).await?
    }

    /// Stops checking the recorded write. The next rehearsal still removes its key.
    pub(crate) async fn waive(&self) {
        if let Some(last) = self.read() {
            self.write(Stamp { generation: random::u64(), ..last }).await.ok();
        }
    }
}
