//! The master's state, in types that each own some tables and the indexes derived from them.
//!
//! | type | holds |
//! |---|---|
//! | [`Tree`] | inodes with their attributes, names and quotas |
//! | [`Chunks`] | the chunks of each file, and the holders or the bytes of each chunk |
//! | [`Leases`] | the leases under which chunks change |
//! | [`Trash`] | deleted inodes, until they are freed |
//! | [`Objects`] | the objects that have no key yet: drafts, and uploads with their parts |
//! | [`Vacated`] | the names that private files have just left |
//! | [`Servers`] | chunk servers and disks |
//! | [`Sessions`] | the last response to each client |
//! | [`Mounts`] | the sessions of mounts, with their open files |
//! | [`Reservations`] | the directories that mounts have reserved |
//! | [`Locks`] | advisory locks and their delegations |
//!
//! None of these types knows another. They take numbers, times and features from a [`Context`].
//! Each file lists the invariants of its type, and `assert_invariants` checks them in tests and
//! simulations. Methods named `restore…` take the rows of a checkpoint.

mod chunks;
mod context;
mod leases;
mod locks;
mod mounts;
mod objects;
mod reservations;
mod servers;
mod sessions;
mod trash;
mod tree;
mod vacated;

pub(crate) use chunks::{Chunks, Extent, HandleRange, LoggedChunk, Slot, Stored, end_index};
pub use chunks::{Load, UNACCOUNTED};
pub(crate) use context::{Context, Counters, EntryClock};
pub(crate) use leases::{Grant, LEASE_MS, Leases};
pub(crate) use locks::Locks;
pub(crate) use mounts::{Mounts, Session};
pub(crate) use objects::{Objects, UploadName};
pub(crate) use reservations::{Reservation, Reservations};
pub(crate) use servers::{DiskRow, Servers};
pub use sessions::SESSION_GENERATION;
pub(crate) use sessions::Sessions;
pub(crate) use trash::{RUN_GAP_MS, Removal, RemovedLink, Remover, TEMPORARY_MS, Trash, Trashed};
pub(crate) use tree::{Details, EntryName, Inode, MAX_INODES, Place, ROOT, Tree, check_attributes};
pub(crate) use vacated::Vacated;
