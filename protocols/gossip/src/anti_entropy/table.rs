//! The table: values, death certificates active and dormant, and the checksums over them.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::ops::RangeInclusive;
use core::{fmt, iter};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use synod_engine::NodeId;

use super::{Config, Section};
use crate::tree::{Place, Tree};

/// Orders the writes of one key.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct Stamp {
    /// The writer's clock, raised above the entry that it replaced.
    pub time: u64,
    /// Random, to break ties. A node id would not do: a restarted node may use a time twice.
    pub nonce: u64,
}

/// The last write of a key.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Entry {
    /// The key. Two keys with the same 64-bit hash overwrite each other.
    pub key: Bytes,
    /// The version of the write.
    pub stamp: Stamp,
    /// The value or death certificate.
    pub content: Content,
}

/// The result of a write: a value or a death certificate.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum Content {
    /// The key has this value.
    Value(Bytes),
    /// The key was deleted.
    Certificate {
        /// Rounds until the certificate expires. The countdown replaces the paper's activation
        /// timestamp and needs no common clock.
        rounds_left: u32,
        /// The nodes that then keep the certificate dormant.
        retention_sites: Vec<NodeId>,
    },
}

impl Entry {
    /// The value, or `None` if the key was deleted.
    pub fn value(&self) -> Option<&Bytes> {
        match &self.content {
            Content::Value(value) => Some(value),
            Content::Certificate { .. } => None,
        }
    }

    pub(super) fn key_hash(&self) -> u64 {
        synod_codec::hash(&self.key)
    }

    /// Subtracts a round from a certificate's lifetime. Returns whether it has expired.
    pub(super) fn count_down(&mut self) -> bool {
        let Content::Certificate { rounds_left, .. } = &mut self.content else { return false };
        *rounds_left = rounds_left.saturating_sub(1);
        *rounds_left == 0
    }

    pub(super) fn renewed(mut self, rounds: u32) -> Self {
        if let Content::Certificate { rounds_left, .. } = &mut self.content {
            *rounds_left = rounds;
        }
        self
    }
}

/// Entries by the hashes of their keys. A key is active or dormant, never both.
#[derive(Clone, Hash)]
pub(super) struct Table {
    active: BTreeMap<u64, Entry>,
    /// The hashes of the active certificates, so that a round need not visit the values.
    certificates: BTreeSet<u64>,
    /// Dormant certificates. Left out of the checksums, because most nodes do not have them.
    dormant: BTreeMap<u64, Entry>,
    tree: Tree,
}

impl Table {
    pub(super) fn new(depth: u8) -> Self {
        Self {
            active: BTreeMap::new(),
            certificates: BTreeSet::new(),
            dormant: BTreeMap::new(),
            tree: Tree::new(depth),
        }
    }

    pub(super) fn active(&self) -> &BTreeMap<u64, Entry> {
        &self.active
    }

    pub(super) fn dormant(&self) -> &BTreeMap<u64, Entry> {
        &self.dormant
    }

    pub(super) fn certificates(&self) -> usize {
        self.certificates.len()
    }

    pub(super) fn tree(&self) -> &Tree {
        &self.tree
    }

    pub(super) fn len(&self) -> usize {
        self.active.len() + self.dormant.len()
    }

    pub(super) fn stamp(&self, hash: u64) -> Option<Stamp> {
        self.active.get(&hash).or_else(|| self.dormant.get(&hash)).map(|entry| entry.stamp)
    }

    pub(super) fn insert(&mut self, entry: Entry) {
        let hash = entry.key_hash();
        self.dormant.remove(&hash);
        self.remove(hash);
        if entry.value().is_none() {
            self.certificates.insert(hash);
        }
        self.tree.change(Place::of(hash), None, Some(entry.stamp.nonce));
        self.active.insert(hash, entry);
    }

    fn remove(&mut self, hash: u64) -> Option<Entry> {
        let entry = self.active.remove(&hash)?;
        self.certificates.remove(&hash);
        self.tree.change(Place::of(hash), Some(entry.stamp.nonce), None);
        Some(entry)
    }

    /// Ends the active time of a certificate. Returns its key if this node does not keep it dormant.
    pub(super) fn retire<R>(&mut self, hash: u64, config: &Config<R>) -> Option<Bytes> {
        let entry = self.remove(hash)?;
        if matches!(&entry.content, Content::Certificate { retention_sites, .. } if retention_sites.contains(&config.node))
        {
            self.dormant.insert(hash, entry.renewed(config.dormant_rounds));
            return None;
        }
        Some(entry.key)
    }

    /// Ages all certificates by one round. Returns the keys whose certificates were dropped.
    pub(super) fn age<R>(&mut self, config: &Config<R>) -> Vec<Bytes> {
        let dormant = self.dormant.extract_if(.., |_, entry| entry.count_down());
        let mut expired: Vec<_> = dormant.map(|(_, entry)| entry.key).collect();
        let is_over = |hash: &u64| self.active.get_mut(hash).is_some_and(Entry::count_down);
        let over: Vec<_> = self.certificates.iter().copied().filter(is_over).collect();
        expired.extend(over.into_iter().filter_map(|hash| self.retire(hash, config)));
        expired
    }

    /// Covers `range` without gaps by sections of at most `max_stamps`.
    pub(super) fn sections(
        &self,
        range: RangeInclusive<u64>,
        max_stamps: usize,
    ) -> impl Iterator<Item = Section> {
        let (mut next, end) = (Some(*range.start()), *range.end());
        iter::from_fn(move || {
            let first = next?;
            let mut rest = self.active.range(first..=end).map(|(hash, entry)| (*hash, entry.stamp));
            let stamps = rest.by_ref().take(max_stamps).collect();
            next = rest.next().map(|(hash, _)| hash);
            Some(Section { range: first..=next.map_or(end, |next| next - 1), stamps })
        })
    }
}

impl fmt::Display for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.key.escape_ascii(), self.stamp.time)?;
        match self.value() {
            Some(value) => write!(f, " of {} bytes", value.len()),
            None => write!(f, " deleted"),
        }
    }
}
