//! The messages between replicas, and their division into packets.
//!
//! All messages are datagrams. They are sent as *held*, although there are no durable writes to
//! wait for. Keys are identified by their hashes.

use alloc::vec::Vec;
use core::ops::RangeInclusive;
use core::{fmt, iter};

use serde::{Deserialize, Serialize};
use synod_engine::Class;

use super::{Entry, Stamp};
use crate::{Direction, tree};

/// A datagram between replicas. Directions are relative to the sender: push moves entries to the
/// receiver.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum Message {
    /// Direct mail: an entry that the sender has just written.
    Mail(Entry),
    /// Acknowledges the mail with this key hash and stamp.
    Receipt(u64, Stamp),
    /// Answered with finer checksums or a digest where they differ, and not at all if they agree.
    Checksums(Direction, tree::Digest),
    /// The first of the three messages of an exchange: the sender's stamps.
    Digest(Direction, Vec<Section>),
    /// The second message of an exchange: the differences between the digest and its receiver's
    /// table.
    Difference {
        /// Entries that the digest lacked, or had with a lower stamp.
        newer: Vec<Entry>,
        /// Hashes of the keys for which the digest is newer.
        wanted: Vec<u64>,
    },
    /// The third message of an exchange: the requested entries.
    Update(Vec<Entry>),
}

/// All stamps that a node holds in one range of key hashes.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Section {
    /// The range of key hashes.
    pub range: RangeInclusive<u64>,
    /// Key hashes and their stamps, sorted by hash.
    pub stamps: Vec<(u64, Stamp)>,
}

/// Maximum size of a message without its items.
pub(super) const HEADER_BYTES: usize = 8;

/// Maximum size of a hash with its stamp, a span with its sum, or an empty section.
pub(super) const ITEM_BYTES: usize = 32;

pub(super) fn size_bytes(value: &impl Serialize) -> usize {
    let mut bytes = Vec::with_capacity(256);
    synod_codec::encode(value, &mut bytes);
    bytes.len()
}

/// Groups items into as few packets as their order allows. Each item must fit a packet by itself.
pub(super) fn packets<T: Serialize>(
    items: impl Iterator<Item = T>,
    max_packet_bytes: usize,
) -> impl Iterator<Item = Vec<T>> {
    let mut items = items.peekable();
    iter::from_fn(move || {
        let mut used_bytes = HEADER_BYTES;
        let mut fits = |item: &T| {
            used_bytes += size_bytes(item);
            used_bytes <= max_packet_bytes
        };
        let packet: Vec<_> = iter::from_fn(|| items.next_if(&mut fits)).collect();
        (!packet.is_empty()).then_some(packet)
    })
}

impl synod_engine::Message for Message {
    fn class(&self) -> Class {
        Class::Datagram
    }
}

impl fmt::Display for Message {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Mail(entry) => write!(f, "mail {entry}"),
            Self::Receipt(hash, stamp) => write!(f, "receipt {hash:x}@{}", stamp.time),
            Self::Checksums(direction, sums) => {
                write!(f, "{} checksums, {direction:?}", sums.len())
            }
            Self::Digest(direction, sections) => {
                write!(f, "digest of {} sections, {direction:?}", sections.len())
            }
            Self::Difference { newer, wanted } => {
                write!(f, "difference: {} newer, {} wanted", newer.len(), wanted.len())
            }
            Self::Update(entries) => write!(f, "update of {}", entries.len()),
        }
    }
}
