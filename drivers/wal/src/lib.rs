//! A segmented, checksummed write-ahead log that distinguishes torn writes from corruption.
//!
//! All groups of a node share one log. Records are collected in a [`Batch`] and become durable
//! together in one [`Log::sync`], which may run on another thread. At startup, [`Log::open`]
//! returns every live record, group by group, in order.
//!
//! ```
//! use synod_engine::GroupId;
//! use synod_wal::{Kind, Log, Options};
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let dir = tempfile::tempdir()?;
//! # let dir = dir.path();
//! let (mut log, recovered) = Log::open(dir, Options::default())?;
//! assert!(recovered.entries.is_empty());
//! let mut batch = log.batch();
//! batch.append(GroupId(1), Kind::Fact, b"vote for 2 in term 7")?;
//! log.sync(&mut batch)?; // durable
//! assert_eq!(log.position(GroupId(1)), 1);
//! # Ok(())
//! # }
//! ```
//!
//! # Reclaiming space
//!
//! A [`Kind::Checkpoint`] record replaces all earlier records of its group, except those that it
//! keeps. A segment without live records is reused or removed. While the log is large and mostly
//! dead, live records of its oldest segment are copied to its end, so that an idle group never pins
//! the log. If most of the log is live, only checkpoints help: [`Log::crowding_groups`] lists the
//! groups that need one.
//!
//! A background thread reads the oldest segment. A sync copies the records that are ready, and waits
//! for that thread only while the log cannot grow ([`Space::short`]).
//!
//! # Crash recovery
//!
//! Every batch carries a mark: the last batch that had been synced when it was written. If recovery
//! finds a broken batch, it scans everything after it. If a later mark proves that the batch had
//! been synced, the batch is corrupt. The log is then refused, with file and offset, and nothing is
//! changed. Otherwise the batch is the torn tail of an unacknowledged write, and is cut off. The
//! remaining records are synced before they are returned, so they count as durable.
//!
//! No mark follows the very last batch. Recovery corrects one changed byte in it, and refuses the
//! log if no torn write explains the batch's state (`tail`).
//!
//! **Limitation:** if several bytes of a last batch of several sectors change, or a whole sector is
//! lost, the batch looks like a torn write and is cut off, unless a saved `horizon` covers it.
//!
//! # A full disk
//!
//! A prepared segment always follows the current one. When the next cannot be created,
//! [`Space::short`] becomes true while [`Space::room_bytes`] are still writable. The caller should
//! then refuse all writes that can be refused. [`SyncError::Full`] occurs only when that room is
//! used up too, and loses no data.
//!
//! Read on: [`Batch`], [`Log`], [`Reader`], `format` (the on-disk format), `recovery` (validation
//! at startup), `copy` and `read_ahead` (copying forward), `scrub` (damage in an open log),
//! [`Survey`] (for fault injection), `supply` and `segment`
//! (preparing files), `direct` (writes without the page cache), `pace` (background writes),
//! `salvage` (what is intact in a damaged log).

#![forbid(unsafe_code)]

mod batch;
mod chain;
mod copy;
mod direct;
pub mod disk;
mod error;
mod format;
pub mod horizon;
mod ledger;
mod log;
mod opening;
mod options;
pub mod pace;
mod read_ahead;
mod reader;
mod recovery;
mod replay;
pub mod salvage;
mod scan;
pub mod scrub;
mod segment;
mod supply;
mod survey;
mod tail;

pub use batch::{Batch, RecordTooLarge};
pub use error::{OpenError, SyncError};
pub use format::Kind;
pub use log::{Log, Space};
pub use opening::Recovered;
pub use options::Options;
pub use reader::Reader;
pub use recovery::Cut;
pub use replay::Entry;
pub use supply::Preparation;
pub use survey::Survey;
