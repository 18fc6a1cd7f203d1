//! Evidence from outside the log that a batch was synced.
//!
//! A mark lies right behind the batch that it covers, so one lost block of the disk can take both.
//! The log's owner therefore saves the [`Horizon`] in another file from time to time. An old value
//! only proves less, so that file needs no sync.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::Log;
use crate::disk::Disk;
use crate::error::OpenError;
use crate::recovery::Findings;
use crate::segment::name;

/// The last batch with records that is known to be synced. The default proves nothing.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Horizon {
    /// The log's random id.
    pub log: u64,
    /// The batch's number.
    pub batch: u64,
}

/// Follows the horizon of an open log, from another thread.
#[derive(Clone, Debug, Default)]
pub struct HorizonWatch {
    log: u64,
    batch: Arc<AtomicU64>,
}

impl Horizon {
    /// Fails if the log that was `found` ends before this horizon.
    pub(crate) fn check(self, found: &Findings, disk: &dyn Disk) -> Result<(), OpenError> {
        let missing = found.chain.number;
        if self.log != found.log || missing > self.batch {
            return Ok(());
        }
        Err(OpenError::Damaged {
            file: disk.path().join(name(found.chain.end.segment)),
            offset: found.chain.end.offset,
            why: format!(
                "batch {missing} is not there as it was written, yet the log had been synced up to \
                 batch {}",
                self.batch
            ),
        })
    }
}

impl HorizonWatch {
    /// Starts at the `saved` horizon, unless that belongs to another log.
    pub(crate) fn new(log: u64, saved: Horizon) -> Self {
        let batch = if saved.log == log { saved.batch } else { 0 };
        Self { log, batch: Arc::new(batch.into()) }
    }

    pub(crate) fn advance(&self, batch: u64) {
        self.batch.store(batch, Ordering::Relaxed);
    }

    pub fn get(&self) -> Horizon {
        Horizon { log: self.log, batch: self.batch.load(Ordering::Relaxed) }
    }
}

impl Log {
    /// Follows the horizon of this log.
    pub fn horizon(&self) -> HorizonWatch {
        self.horizon.clone()
    }
}
