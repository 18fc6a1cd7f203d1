//! Blobs (snapshots): large files that engines refer to only by handle.
//!
//! `DIR/blobs/ID` is a complete, durable blob. `ID.part` is being written or received, and is
//! renamed to `ID` after a sync. Each user of a blob holds a [`BlobPin`] on it. Unclaimed blobs are
//! removed at startup and while the node runs.
//!
//! Next: [`store`] (files and claims), [`file`] (the snapshot format), [`ledger`] (the blobs that
//! the engine needs), [`send`] and [`receive`] (transfers, on separate connections so that they
//! never delay a heartbeat), [`call`] (opening these connections), [`transfers`] (concurrency
//! limits and shutdown).

mod call;
pub(crate) mod file;
pub(crate) mod ledger;
pub(crate) mod receive;
pub(crate) mod send;
pub(crate) mod store;
mod stream;
mod transfers;

/// Bytes written between syncs of a blob. One large sync at the end would delay the log's syncs on
/// the same disk.
const SYNC_EVERY_BYTES: usize = 4 << 20;

pub(crate) use store::{BlobPin, Store};
pub(crate) use transfers::{Direction, Transfer, Transfers};
