//! The disk of a replica: a log-structured merge tree of fjall's (decision 21).

use std::error::Error;
use std::io::{self, ErrorKind};
use std::iter::successors;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use fjall::{Database, Keyspace, KeyspaceCreateOptions, PersistMode};
use synod_store::{Disk, Fault, Visitor};

const CACHE_BYTES: u64 = 64 << 20;
const MEMTABLE_BYTES: u64 = 16 << 20;
/// What a start reads again, at most.
const JOURNAL_BYTES: u64 = 128 << 20;

/// fjall takes a journal that it cannot read to the end for one that a crash has torn, and cuts it. So now and then a
/// number is written under this key and, once it is durable, into a file of this name: it must be found again.
const MARK: &str = "synced";
const MARK_EVERY: Duration = Duration::from_secs(1);

pub(crate) struct Tables {
    rows: Keyspace,
    database: Database,
    is_dirty: bool,
    mark: (u64, Option<Instant>),
    mark_file: PathBuf,
}

impl Tables {
    pub(crate) fn open(dir: &Path) -> Result<Self, Fault> {
        // Of two workers, the first passes compactions on to the second without a pause while that one is busy.
        let builder = Database::builder(dir).cache_size(CACHE_BYTES).worker_threads(1);
        let database = builder.max_journaling_size(JOURNAL_BYTES).open().map_err(fault)?;
        let options = KeyspaceCreateOptions::default().manual_journal_persist(true);
        let rows = database.keyspace("rows", || options.max_memtable_size(MEMTABLE_BYTES));
        let (rows, mark_file) = (rows.map_err(fault)?, dir.join(MARK));
        let number = |bytes: &[u8]| bytes.try_into().map_or(0, u64::from_le_bytes);
        let mark = rows.get(MARK).map_err(fault)?.map_or(0, |it| number(&it));
        if std::fs::read(&mark_file).is_ok_and(|it| number(&it) > mark) {
            return Err(Fault::Broken("it is damaged: writes that were synced are missing".into()));
        }
        // A new directory is durable only once the one above it is.
        let above = std::fs::File::open(dir.join("..")).and_then(|above| above.sync_all());
        above.map_err(|error| fault(error.into()))?;
        Ok(Self { rows, database, is_dirty: false, mark: (mark, None), mark_file })
    }
}

impl Disk for Tables {
    fn get(&self, key: &[u8]) -> Result<Option<impl AsRef<[u8]>>, Fault> {
        self.rows.get(key).map_err(fault)
    }

    fn scan(&self, range: Range<Vec<u8>>, visit: &mut Visitor<'_>) -> Result<(), Fault> {
        for row in self.rows.range(range) {
            let (key, value) = row.into_inner().map_err(fault)?;
            if !visit(&key, &value)? {
                break;
            }
        }
        Ok(())
    }

    fn set(&mut self, key: &[u8], value: Option<&[u8]>) -> Result<(), Fault> {
        self.is_dirty = true;
        value.map_or_else(|| self.rows.remove(key), |it| self.rows.insert(key, it)).map_err(fault)
    }

    fn sync(&mut self) -> Result<(), Fault> {
        if !std::mem::take(&mut self.is_dirty) {
            return Ok(());
        }
        let marks = self.mark.1.is_none_or(|at| at.elapsed() > MARK_EVERY);
        if marks {
            self.mark = (self.mark.0 + 1, Some(Instant::now()));
            self.rows.insert(MARK, self.mark.0.to_le_bytes()).map_err(fault)?;
        }
        self.database.persist(PersistMode::SyncData).map_err(fault)?;
        if marks {
            // A file that is old or empty accuses nobody wrongly.
            std::fs::write(&self.mark_file, self.mark.0.to_le_bytes()).ok();
        }
        Ok(())
    }
}

#[expect(clippy::needless_pass_by_value, reason = "it is given to map_err")]
fn fault(error: fjall::Error) -> Fault {
    let mut causes = successors(Some(&error as &dyn Error), |&error| error.source());
    match causes.find_map(|cause| cause.downcast_ref::<io::Error>()) {
        Some(io) if matches!(io.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded) => {
            Fault::Full
        }
        Some(io) => Fault::Broken(io.to_string()),
        None if matches!(error, fjall::Error::Poisoned) => {
            Fault::Broken("a flush or a compaction has failed".into())
        }
        None => Fault::Broken(format!("it is damaged: {error:?}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_synced_is_there_again_or_the_damage_is_named() {
        let dir = tempfile::tempdir().unwrap();
        let mut tables = Tables::open(dir.path()).unwrap();
        tables.set(b"key", Some(b"value")).unwrap();
        tables.sync().unwrap();
        drop(tables);
        assert_eq!(
            Tables::open(dir.path()).unwrap().get(b"key").unwrap().unwrap().as_ref(),
            b"value"
        );
        let journal = dir.path().join("0.jnl");
        let mut bytes = std::fs::read(&journal).unwrap();
        bytes[0] ^= 0x40;
        std::fs::write(&journal, bytes).unwrap();
        assert!(Tables::open(dir.path()).err().unwrap().to_string().contains("damaged"));
    }
}
