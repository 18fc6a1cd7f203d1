//! The interface that a replica needs from an embedded store, and the stored format.
//!
//! | key | value |
//! |---|---|
//! | `a` | from feature level 7: the round from which each alias may be used again |
//! | `d` | empty: tombstones are due to be dropped, which other nodes may have done already |
//! | `f` | the number of this format: 1, or 2 from the first value with a deadline on |
//! | `l` | after a salvage, until the round ends: the ranges in which rows may be lost |
//! | `m` | metadata: the node that owns these rows, and its ring |
//! | `r`, address | a row |
//! | `h`, address | a hint; an empty one stands for the row at this address |
//! | `g`, round, address | empty: the row was deleted in that round, and its tombstone can be dropped later |
//! | `e`, deadline, address | empty: the earliest deadline of the row's values |

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::{Address, Range};

pub(super) const ALIASES: &[u8] = b"a";
pub(super) const DUE: &[u8] = b"d";
pub(super) const FORMAT: &[u8] = b"f";
pub(super) const GAPS: &[u8] = b"l";
pub(super) const META: &[u8] = b"m";
pub(super) const ROWS: &[u8] = b"r";
pub(super) const HINTS: &[u8] = b"h";
pub(super) const GRAVES: &[u8] = b"g";
pub(super) const DEADLINES: &[u8] = b"e";

pub(super) const FORMAT_WITHOUT_EXPIRY: u32 = 1;
pub(super) const FORMAT_WITH_EXPIRY: u32 = 2;

/// Size at which a page ends, regardless of its number of rows.
pub(super) const PAGE_BYTES: usize = 512 << 10;

/// A callback that receives each key and value, and returns whether to continue.
pub type Visitor<'a> = dyn FnMut(&[u8], &[u8]) -> Result<bool, Fault> + 'a;

/// An ordered map of bytes. Reads see all changes immediately. A crash keeps the synced changes and
/// some prefix of the others.
pub trait Disk {
    /// The value of a key.
    fn get(&self, key: &[u8]) -> Result<Option<impl AsRef<[u8]>>, Fault>;

    /// Visits the entries in a range, in order.
    fn scan(&self, range: core::ops::Range<Vec<u8>>, visit: &mut Visitor<'_>) -> Result<(), Fault>;

    /// Gives a key this value, or removes it.
    fn set(&mut self, key: &[u8], value: Option<&[u8]>) -> Result<(), Fault>;

    /// Makes all changes durable. Free if there are none.
    fn sync(&mut self) -> Result<(), Fault>;

    /// Reports whether background work keeps up with the changes. May wait briefly for it.
    fn backlog(&mut self) -> Backlog {
        Backlog::Clear
    }
}

/// The state of a disk's background work. Writes are refused unless it is clear; reads continue.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub enum Backlog {
    /// The disk takes more changes.
    #[default]
    Clear,
    /// The write buffers are full.
    Congested,
    /// The write buffers have been full for so long that the operator should know.
    Stalled,
}

/// A replica's remaining allowance of disk space.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Space {
    /// Room for values and hints.
    pub room_bytes: u64,
    /// Whether deletions are taken when there is no such room.
    pub takes_deletions: bool,
}

impl Space {
    /// An allowance without a limit.
    pub const UNLIMITED: Self = Self::new(u64::MAX, true);

    /// See the fields.
    pub const fn new(room_bytes: u64, takes_deletions: bool) -> Self {
        Self { room_bytes, takes_deletions }
    }
}

/// A disk failure. The replica must be reopened afterwards.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Fault {
    /// There is no room.
    #[error("the disk is full")]
    Full,
    /// The disk failed, or its contents are damaged or belong to another node.
    #[error("{0}")]
    Broken(String),
    /// The store went on without this disk, which may have the only copies of rows. They are kept.
    #[error(
        "this volume has returned after it was declared lost; it may have the only copies of \
         rows, but also keys that were deleted since"
    )]
    Returned,
}

fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Fault> {
    synod_codec::decode(bytes).map_err(|why| Fault::Broken(format!("a row is damaged: {why}")))
}

pub(super) fn address(bytes: Option<&[u8]>) -> Result<Address, Fault> {
    bytes.and_then(Address::read).ok_or_else(|| Fault::Broken("a key is damaged".into()))
}

pub(super) fn load<T: DeserializeOwned>(disk: &impl Disk, key: &[u8]) -> Result<Option<T>, Fault> {
    disk.get(key)?.map(|bytes| decode(bytes.as_ref())).transpose()
}

/// The format of the disk; `None` if the disk is empty.
pub(super) fn known_format(disk: &impl Disk) -> Result<Option<u32>, Fault> {
    match load(disk, FORMAT)? {
        known @ (None | Some(FORMAT_WITHOUT_EXPIRY | FORMAT_WITH_EXPIRY)) => Ok(known),
        Some(other) => Err(Fault::Broken(format!("its format {other} is of a newer program"))),
    }
}

pub(super) fn save(disk: &mut impl Disk, key: &[u8], value: &impl Serialize) -> Result<(), Fault> {
    let mut bytes = Vec::with_capacity(512);
    synod_codec::encode(value, &mut bytes);
    disk.set(key, Some(&bytes))
}

/// The first rows of a table in these ranges, and the first address not examined. Keys with the
/// same hash stay on one page, so a hash suffices as a cursor.
pub(super) fn page<T: DeserializeOwned>(
    disk: &impl Disk,
    table: &[u8],
    ranges: &[Range],
    max_rows: usize,
) -> Result<(Vec<(Address, T)>, Address), Fault> {
    let (mut rows, mut bytes, mut until) = (Vec::<(Address, T)>::new(), 0, None);
    for range in ranges.iter().filter(|range| !range.is_empty()) {
        disk.scan(range.start.within(table)..range.end.within(table), &mut |key, value| {
            let address = address(key.strip_prefix(table))?;
            let is_full = rows.len() >= max_rows || bytes >= PAGE_BYTES;
            if is_full && rows.last().is_some_and(|(last, _)| last.hash != address.hash) {
                until = Some(Address { key: bytes::Bytes::new(), ..address });
                return Ok(false);
            }
            bytes += key.len() + value.len();
            rows.push((address, decode(value)?));
            Ok(true)
        })?;
        if until.is_some() {
            break;
        }
    }
    Ok((rows, until.unwrap_or(Address::END)))
}
