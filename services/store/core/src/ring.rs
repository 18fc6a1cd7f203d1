//! The nodes and keyspaces of a store. Successive rings are stored in a replicated log, so all
//! nodes agree on each epoch. Reads and writes never wait for that log: every node keeps its ring
//! on disk and sends it to its peers.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use synod_consensus::{Index, RestoreError, StateMachine};
use synod_engine::{NodeId, SmallMap, SmallSet};
use synod_error::{ErrorMessage, bail, message};

use crate::MAX_N;
use crate::expiry::check_ttl;

/// The keyspace that is there from the start: three copies, and siblings.
pub const DEFAULT_KEYSPACE: &str = "default";

const MAX_KEYSPACES: usize = 64;
/// Maximum number of slots in [`Ring::keyspaces`], including those of dropped keyspaces.
const MAX_SLOTS: usize = 192;
const MAX_NAME_BYTES: usize = 64;

/// The incarnation of a node's rows, chosen at random when its disk is empty. A node that lost its
/// rows returns with a new incarnation.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct DiskIncarnation(pub u64);

/// The nodes and keyspaces of a store in one epoch. The default is that of a store which has not begun.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default, Serialize, Deserialize)]
pub struct Ring {
    /// The incarnation of the founding node, which identifies this store.
    pub founder: Option<DiskIncarnation>,
    /// Grows with every change.
    pub epoch: u64,
    /// The number of completed repair rounds.
    pub round: u64,
    /// Base-2 logarithm of the number of partitions. Never changes.
    pub partition_bits: u8,
    /// The nodes that hold the data.
    pub nodes: SmallMap<NodeId, DiskIncarnation>,
    /// The subset of `nodes` whose data is gone. They count in no quorum, and no round waits for
    /// them.
    pub lost: SmallSet<NodeId>,
    /// The nodes that will hold the data after this round.
    pub next: SmallMap<NodeId, DiskIncarnation>,
    /// The keyspaces, which rows reference by index. A dropped keyspace keeps its slot until that
    /// is reused; the ring that clients get omits it.
    pub keyspaces: Vec<Keyspace>,
}

/// A named set of keys with common settings.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Keyspace {
    /// Letters, digits, `-` and `_`.
    pub name: String,
    /// The number of copies of each key, if there are enough nodes.
    pub n: u8,
    /// The handling of concurrent writes.
    #[serde(default)]
    pub conflicts: Conflicts,
}

/// The handling of concurrent writes.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Conflicts {
    /// A reader gets them all.
    #[default]
    Siblings,
    /// A reader gets the one with the latest stamp.
    LastWriterWins,
}

/// The members of the cluster that a store runs on.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Members {
    /// The members that should hold data.
    pub holders: SmallSet<NodeId>,
    /// The members that should hold no data, but can still hand over theirs.
    pub others: SmallSet<NodeId>,
}

/// An entry of the log.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Command {
    /// Installs this ring as the next one, unless another successor came first.
    Follow(Ring),
    /// Creates a keyspace, unless an identical one exists.
    Create(Keyspace),
}

/// An entry of the log. It extends [`Command`], whose variants have the same encoding.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum RingChange {
    /// See [`Command::Follow`].
    Follow(Ring),
    /// See [`Command::Create`].
    Create(Keyspace),
    /// Drops the keyspace of this name with all its keys.
    Drop(String),
    /// Like `Create`, with a default time to live in milliseconds.
    CreateExpiring(Keyspace, u64),
}

impl From<Command> for RingChange {
    fn from(command: Command) -> Self {
        match command {
            Command::Follow(ring) => Self::Follow(ring),
            Command::Create(keyspace) => Self::Create(keyspace),
        }
    }
}

impl Keyspace {
    /// Whether this is the slot of a dropped keyspace. Such a slot has no copies, and its name is
    /// the round in which it was dropped.
    #[must_use]
    pub fn is_dropped(&self) -> bool {
        self.n == 0
    }

    /// Whether `new` may take this place in `round`. After two rounds every node has marked the
    /// old rows for removal, and no hint of them is valid. Replicas count the rows that they have
    /// yet to remove by the place's `conflicts`, which must therefore stay the same.
    fn is_free_for(&self, new: &Self, round: u64) -> bool {
        let has_expired = self.name.parse().is_ok_and(|dropped: u64| dropped + 2 <= round);
        self.is_dropped() && has_expired && self.conflicts == new.conflicts
    }
}

impl Ring {
    pub fn keyspace(&self, name: &str) -> Option<(u8, &Keyspace)> {
        self.live_keyspaces().find(|(_, keyspace)| keyspace.name == name)
    }

    pub(crate) fn live_keyspaces(&self) -> impl Iterator<Item = (u8, &Keyspace)> {
        (0..).zip(&self.keyspaces).filter(|(_, keyspace)| !keyspace.is_dropped())
    }

    /// Whether rows must be transferred in this round, because the set of nodes changes or a node
    /// was lost.
    pub fn is_moving(&self) -> bool {
        self.nodes != self.next || !self.lost.is_empty()
    }

    /// The incarnation with which `node` takes part, if it does.
    pub fn incarnation(&self, node: NodeId) -> Option<DiskIncarnation> {
        let old = self.nodes.get(&node).filter(|_| !self.lost.contains(&node));
        self.next.get(&node).or(old).copied()
    }

    /// Whether the two cannot be of the same log.
    pub(crate) fn contradicts(&self, other: &Self) -> bool {
        let is_foreign = self.founder.zip(other.founder).is_some_and(|(one, other)| one != other);
        is_foreign || self.epoch == other.epoch && self != other
    }

    /// Applies an entry of the log.
    ///
    /// # Errors
    /// The reason why nothing was changed.
    pub fn obey(&mut self, command: Command) -> Result<(), String> {
        self.change(command.into())
    }

    /// Applies an entry of the log.
    ///
    /// # Errors
    /// The reason why nothing was changed.
    pub fn change(&mut self, change: RingChange) -> Result<(), String> {
        match change {
            RingChange::Follow(ring) if ring.epoch > self.epoch && !self.contradicts(&ring) => {
                *self = ring;
                Ok(())
            }
            RingChange::Follow(_) => Err("another ring was committed first".into()),
            RingChange::Create(keyspace) => Ok(self.create(keyspace, None)?),
            RingChange::CreateExpiring(keyspace, ttl_ms) => {
                check_ttl(Duration::from_millis(ttl_ms))?;
                Ok(self.create(keyspace, Some(ttl_ms))?)
            }
            RingChange::Drop(name) => Ok(self.drop_keyspace(&name)?),
        }
    }

    fn drop_keyspace(&mut self, name: &str) -> Result<(), ErrorMessage> {
        if name == DEFAULT_KEYSPACE {
            bail!("the keyspace {DEFAULT_KEYSPACE} cannot be dropped");
        }
        let (slot, _) =
            self.keyspace(name).ok_or_else(|| format!("there is no keyspace {name:?}"))?;
        let keyspace = &mut self.keyspaces[usize::from(slot)];
        (keyspace.name, keyspace.n) = (self.round.to_string(), 0);
        self.set_default_ttl(slot, None);
        self.epoch += 1;
        Ok(())
    }

    fn create(&mut self, keyspace: Keyspace, ttl_ms: Option<u64>) -> Result<(), ErrorMessage> {
        let Keyspace { name, n, .. } = &keyspace;
        let is_plain = |letter: u8| letter.is_ascii_alphanumeric() || b"-_".contains(&letter);
        if !(1..=MAX_NAME_BYTES).contains(&name.len()) || !name.bytes().all(is_plain) {
            bail!("a name has 1 to {MAX_NAME_BYTES} letters, digits, - or _");
        }
        if !(1..=MAX_N).contains(n) {
            bail!("N is between 1 and {MAX_N}");
        }
        match self.keyspace(name) {
            Some((_, there)) if *there == keyspace && self.default_ttl_ms(name) == ttl_ms => Ok(()),
            Some(_) => Err(message!("the keyspace {name} exists, with other settings")),
            None if self.epoch == 0 => Err("the store has not begun yet".into()),
            None if self.live_keyspaces().count() == MAX_KEYSPACES => {
                Err(message!("a store has at most {MAX_KEYSPACES} keyspaces"))
            }
            None => {
                let is_free = |slot: &Keyspace| slot.is_free_for(&keyspace, self.round);
                let free = self.keyspaces.iter().position(is_free);
                let slot = free.unwrap_or(self.keyspaces.len());
                match free {
                    Some(slot) => self.keyspaces[slot] = keyspace,
                    None if self.keyspaces.len() < MAX_SLOTS => self.keyspaces.push(keyspace),
                    None => {
                        bail!(
                            "too many keyspaces were dropped recently: try again after two rounds of repair"
                        );
                    }
                }
                self.set_default_ttl(slot as u8, ttl_ms);
                self.epoch += 1;
                Ok(())
            }
        }
    }
}

impl StateMachine for Ring {
    type Response = Result<(), String>;
    type Query = ();
    type Answer = Self;
    type Frozen = Self;

    fn apply(&mut self, _: Index, command: &[u8]) -> Self::Response {
        self.change(synod_codec::decode(command).map_err(|error| error.to_string())?)
    }

    fn read(&self, (): &()) -> Self {
        self.clone()
    }

    fn uses_disk_reserve(command: &[u8]) -> bool {
        matches!(synod_codec::decode(command), Ok(RingChange::Follow(_) | RingChange::Drop(_)))
    }

    fn freeze(&self) -> Self {
        self.clone()
    }

    fn chunks(frozen: &Self) -> impl Iterator<Item = Bytes> {
        core::iter::once(synod_codec::to_vec(frozen).into())
    }

    fn restore(&self, chunks: impl Iterator<Item = Bytes>) -> Result<Self, RestoreError> {
        let bytes: Vec<u8> = chunks.flatten().collect();
        synod_codec::decode(&bytes).map_err(|error| RestoreError(error.to_string()))
    }

    fn digest_version(&self) -> Option<u64> {
        Some(1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn create(name: &str) -> Command {
        Command::Create(Keyspace { name: name.into(), n: 1, conflicts: Conflicts::Siblings })
    }

    #[test]
    fn released_commands_decode_as_changes() {
        for command in [create("k"), Command::Follow(Ring { epoch: 7, ..Ring::default() })] {
            let bytes = synod_codec::to_vec(&command);
            assert_eq!(synod_codec::decode::<RingChange>(&bytes).unwrap(), command.into());
        }
    }

    #[test]
    fn places_of_dropped_keyspaces_are_bounded_and_reused_after_two_rounds() {
        let mut ring = Ring { epoch: 1, ..Ring::default() };
        for _ in 0..MAX_SLOTS {
            ring.obey(create("k")).unwrap();
            ring.change(RingChange::Drop("k".into())).unwrap();
        }
        assert!(ring.change(RingChange::Drop("0".into())).unwrap_err().contains("no keyspace"));
        ring.round = 1;
        assert!(ring.obey(create("k")).unwrap_err().contains("dropped recently"));
        ring.round = 2;
        ring.obey(create("k")).unwrap();
        assert_eq!(ring.keyspace("k").unwrap().0, 0);
    }
}
