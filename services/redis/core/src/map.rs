//! The map: the cache's state in the replicated log.

use alloc::collections::BTreeSet;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::fmt;
use core::ops::Range;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use synod_consensus::{Index, RestoreError, StateMachine};
use synod_election::failover::hosted::{Layout, Placement};
use synod_engine::{NodeId, SmallMap};

/// The number of slots, as in Redis Cluster.
pub const SLOTS: u16 = 16384;

/// Moves are numbered from here in a cache that does not split transactions. The stored map has
/// no field for that.
pub(crate) const FIRST_MOVE_WITHOUT_SPLITTING: u64 = 1 << 32;

/// The name of a shard. It is never used again after the shard is deleted.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ShardId(pub u32);

/// The name of a move. It is never used again after the move has ended.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
#[serde(transparent)]
pub struct MoveId(pub u64);

/// The placement of slots and copies. The default is the map of a cache that has not started.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default, Serialize, Deserialize)]
pub struct Map {
    /// Rises by one with each change.
    pub version: u64,
    /// Whether the cache runs in safe mode. It never changes during the life of a shard.
    pub safe: bool,
    /// The hosts, which vote in elections.
    pub hosts: SmallMap<NodeId, Addresses>,
    /// The incarnation of each host's data directory. A node on a new directory has lost its
    /// votes, so it leaves the hosts before it joins them again.
    pub incarnations: SmallMap<NodeId, u64>,
    /// The shards. A new shard has no slots until a move gives it some.
    pub shards: SmallMap<ShardId, Shard>,
    /// All slots in ascending order. Neighbouring ranges belong to different shards.
    pub ranges: Vec<SlotRange>,
    /// The moves in progress. A shard takes part in at most one.
    pub moves: Vec<Move>,
    /// The highest id that a shard has had.
    pub last_shard: u32,
    /// The highest id that a move has had.
    pub last_move: u64,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, Default, Serialize, Deserialize)]
pub struct Addresses {
    /// The port that speaks Redis Cluster.
    pub cluster: String,
    /// The port that looks like a single Redis server.
    pub plain: String,
    /// The node's peer port, which carries replication.
    pub peer: String,
}

/// The hosts of a shard.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Shard {
    /// The hosts that keep a copy: normally two, and three while one copy is being replaced.
    /// The primary hands over to the first, once that has caught up.
    pub copies: Vec<NodeId>,
    /// The hosts of the cache when the shard was created. They are its first voters.
    pub founders: Vec<NodeId>,
    /// The host that leads the shard when all hosts are up. No two shards have the same. `None`
    /// if that host is leaving: the shard then gives away its slots, and is deleted.
    pub home: Option<NodeId>,
}

/// Consecutive slots of one shard.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct SlotRange {
    pub slots: Range<u16>,
    /// The shard that owns them.
    pub shard: ShardId,
}

/// A transfer of slots from one shard to another.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Move {
    pub id: MoveId,
    /// The slots. They belong to `from` until the move has ended.
    pub slots: Range<u16>,
    pub from: ShardId,
    /// The epoch of the only primary of `from` that may send the slots.
    pub from_epoch: u64,
    pub to: ShardId,
    /// The epoch of the only primary of `to` that may receive the slots.
    pub to_epoch: u64,
    pub phase: Phase,
    /// The version of the map that sealed the move. 0 before that.
    pub sealed_in: u64,
}

/// The progress of a [`Move`].
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Phase {
    /// The source serves the slots, and sends their keys and writes to the target.
    Copying,
    /// No host serves the slots. The source sends their last writes.
    Sealed,
}

impl Map {
    /// Whether the cache was started by a release that runs a transaction on several slots as one
    /// for each slot. Its clients may depend on that.
    pub fn splits_transactions(&self) -> bool {
        self.version > 0 && self.last_move < FIRST_MOVE_WITHOUT_SPLITTING
    }

    /// The shard that owns `slot`. `None` before the cache has started.
    pub fn shard_of(&self, slot: u16) -> Option<ShardId> {
        let position = self.ranges.partition_point(|range| range.slots.end <= slot);
        self.ranges.get(position).map(|range| range.shard)
    }

    /// The slots of `shard`, in ascending order.
    pub fn slots_of(&self, shard: ShardId) -> impl DoubleEndedIterator<Item = Range<u16>> + '_ {
        let owned = self.ranges.iter().filter(move |range| range.shard == shard);
        owned.map(|range| range.slots.clone())
    }

    pub fn slot_count(&self, shard: ShardId) -> u16 {
        self.slots_of(shard).map(|slots| slots.end - slots.start).sum()
    }

    /// The move in which `shard` is the source or the target.
    pub fn move_of(&self, shard: ShardId) -> Option<&Move> {
        self.moves.iter().find(|moving| moving.from == shard || moving.to == shard)
    }

    /// The shards of which `node` keeps a copy.
    pub fn copies_on(&self, node: NodeId) -> impl Iterator<Item = ShardId> + '_ {
        self.shards.iter().filter(move |(_, shard)| shard.copies.contains(&node)).map(|(id, _)| *id)
    }

    /// The part of the map that the election follows.
    pub fn layout(&self) -> Layout {
        let place = |(id, shard): (&ShardId, &Shard)| Placement {
            shard: id.0,
            founders: shard.founders.clone(),
            hosts: shard.copies.clone(),
        };
        Layout {
            version: self.version,
            hosts: self.hosts.keys().copied().collect(),
            is_safe: self.safe,
            shards: self.shards.iter().map(place).collect(),
        }
    }

    /// Gives `slots` to `shard`.
    pub fn assign(&mut self, slots: Range<u16>, shard: ShardId) {
        let remainders = |old: &SlotRange| {
            let Range { start, end } = old.slots;
            [start..end.min(slots.start), start.max(slots.end)..end]
                .map(|slots| SlotRange { slots, shard: old.shard })
        };
        let mut pieces: Vec<_> = self.ranges.iter().flat_map(remainders).collect();
        pieces.push(SlotRange { slots, shard });
        pieces.retain(|piece| !piece.slots.is_empty());
        pieces.sort_unstable_by_key(|piece| piece.slots.start);
        pieces.dedup_by(|next, kept| {
            let is_joined = next.shard == kept.shard && next.slots.start == kept.slots.end;
            if is_joined {
                kept.slots.end = next.slots.end;
            }
            is_joined
        });
        self.ranges = pieces;
    }

    /// Checks the map's invariants.
    ///
    /// # Errors
    /// The invariant that does not hold.
    pub fn check(&self) -> Result<(), &'static str> {
        let mut next = 0;
        for SlotRange { slots, shard } in &self.ranges {
            if slots.start != next || slots.is_empty() || !self.shards.contains_key(shard) {
                return Err("each slot must belong to one shard");
            }
            next = slots.end;
        }
        if next != SLOTS && !self.shards.is_empty() {
            return Err("each slot must belong to one shard");
        }
        for shard in self.shards.values() {
            let hosts = BTreeSet::from_iter(
                shard.copies.iter().filter(|node| self.hosts.contains_key(node)),
            );
            if hosts.len() != shard.copies.len() || hosts.is_empty() {
                return Err("the copies of a shard must be on different hosts");
            }
        }
        let mut busy = BTreeSet::new();
        for moving in &self.moves {
            let covers = |owned: Range<u16>| {
                owned.start <= moving.slots.start && moving.slots.end <= owned.end
            };
            if !self.slots_of(moving.from).any(covers) || !self.shards.contains_key(&moving.to) {
                return Err("a move must take slots of its source to another shard");
            }
            if !busy.insert(moving.from) || !busy.insert(moving.to) {
                return Err("a shard must take part in at most one move");
            }
        }
        Ok(())
    }

    /// The log command that makes this map the current one. It takes effect only on the map with
    /// the preceding version, so the proposal of a deposed leader cannot undo a later change.
    pub fn command(&self) -> Vec<u8> {
        synod_codec::to_vec(&Command::Replace(self.clone()))
    }
}

/// An entry of the log. The order of the variants is part of the log's format.
#[derive(Serialize, Deserialize)]
enum Command {
    Replace(Map),
}

impl StateMachine for Map {
    type Response = Result<(), String>;
    type Query = ();
    type Answer = Self;
    type Frozen = Self;

    fn apply(&mut self, _: Index, command: &[u8]) -> Self::Response {
        let Command::Replace(next) =
            synod_codec::decode(command).map_err(|error| error.to_string())?;
        if next.version != self.version + 1 {
            return Err("another map was committed first".into());
        }
        next.check()?;
        *self = next;
        Ok(())
    }

    fn read(&self, (): &()) -> Self {
        self.clone()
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

impl fmt::Display for ShardId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl fmt::Display for MoveId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
