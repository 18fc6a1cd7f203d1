//! Key ownership: consistent hashing with virtual nodes, over partitions of equal size.
//!
//! Each node has many points on a circle. A partition belongs to the first N distinct nodes after
//! its start. When a node joins or leaves, only its own share of the data moves.

use alloc::vec::Vec;
use core::ops::{BitAnd, BitOr, BitOrAssign, Sub};

use bytes::Bytes;
use synod_engine::{NodeId, SmallMap, SmallSet};
use synod_gossip::tree::Span;

use crate::{Address, Conflicts, DiskIncarnation, Level, MAX_N, Ring};

/// The points of each node.
const VIRTUAL_NODES: u32 = 256;

/// A ring, with the owners of every partition worked out.
#[derive(Clone, Hash, Debug, Default)]
pub struct Layout {
    pub ring: Ring,
    /// The ids of all old and new nodes, sorted.
    ids: Vec<NodeId>,
    /// For the old nodes and the new, for each partition: its first owner, its first two, and so on.
    owners: [Vec<[Nodes; MAX_N as usize]>; 2],
    /// The old nodes that are not lost, and the new ones.
    pub(crate) everybody: Owners,
}

/// A set of nodes of one layout, as a bit mask. Holds up to 64 old and 64 new nodes.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct Nodes(u128);

/// The old and new owners of a partition. The two are equal unless data is moving.
#[derive(Clone, Copy, Hash, Debug, Default)]
pub(crate) struct Owners {
    pub(crate) old: Nodes,
    pub(crate) new: Nodes,
}

impl Layout {
    /// Computes the owners of every partition of `ring`.
    pub fn of(ring: Ring) -> Self {
        let ids: SmallSet<_> = ring.nodes.keys().chain(ring.next.keys()).copied().collect();
        let mut layout = Self { ring, ids: ids.into_iter().collect(), ..Self::default() };
        let Ring { nodes, lost, next, .. } = &layout.ring;
        let old = layout.set(nodes.keys().copied()) - layout.set(lost.iter().copied());
        layout.everybody = Owners { old, new: layout.set(next.keys().copied()) };
        layout.owners = [nodes, next].map(|nodes| layout.walk(nodes));
        layout
    }

    fn walk(&self, nodes: &SmallMap<NodeId, DiskIncarnation>) -> Vec<[Nodes; MAX_N as usize]> {
        let mut circle = Vec::new();
        for node in nodes.keys() {
            let point = |number: u32| synod_codec::hash_chained(node.0, &number.to_le_bytes());
            circle.extend((0..VIRTUAL_NODES).map(|number| (point(number), self.one(*node))));
        }
        circle.sort_unstable_by_key(|(point, node)| (*point, node.0));
        let owners = |partition: Span| {
            let first = circle.partition_point(|(point, _)| point < partition.hashes().start());
            let (mut points, mut found) = (circle.iter().cycle().skip(first), Nodes::default());
            core::array::from_fn(|place| {
                while found.len() < nodes.len().min(place + 1) {
                    found |= points.next().expect("a circle has no end").1;
                }
                found
            })
        };
        self.partitions().map(owners).collect()
    }

    /// The current owners of a key, and its owners after this round. `None` if the keyspace does
    /// not exist.
    pub fn locate(&self, keyspace: &str, key: Bytes) -> Option<[Vec<NodeId>; 2]> {
        let Owners { old, new } =
            self.owners_of(&Address::of(self.ring.keyspace(keyspace)?.0, key));
        Some([old, new].map(|nodes| self.each(nodes).collect()))
    }

    /// The keyspaces in which a quorum write may be on `node` and on no other node that is `up`.
    pub fn keyspaces_that_need(&self, node: NodeId, up: &SmallSet<NodeId>) -> Vec<&str> {
        let (node, up) = (self.one(node), self.set(up.iter().copied()));
        self.keyspaces_where(|keyspace, owners| {
            let [copies, _] = self.copies(keyspace);
            let missing = copies - ((owners.old & up) - node).len();
            owners.old.meets(node) && missing >= Level::Quorum.of(copies)
        })
    }

    /// The keyspaces in which some key has no quorum among `nodes`.
    pub fn keyspaces_without_quorum(&self, nodes: &SmallSet<NodeId>) -> Vec<&str> {
        let nodes = self.set(nodes.iter().copied());
        self.keyspaces_where(|keyspace, owners| {
            self.shortfall(keyspace, Level::Quorum, owners, nodes).is_some()
        })
    }

    fn keyspaces_where(&self, is_affected: impl Fn(u8, Owners) -> bool) -> Vec<&str> {
        let affected = self.ring.live_keyspaces().filter(|&(number, _)| {
            self.partitions().any(|span| is_affected(number, self.owners(number, span)))
        });
        affected.map(|(_, keyspace)| &*keyspace.name).collect()
    }

    pub(crate) fn partitions(&self) -> impl Iterator<Item = Span> + use<> {
        let bits = self.ring.partition_bits;
        (0..).map_while(move |index| Span::part(bits, index))
    }

    pub(crate) fn partition(&self, address: &Address) -> Span {
        Span::around(address.place(), self.ring.partition_bits)
    }

    /// Every partition of every keyspace, with its owners.
    pub(crate) fn shares(&self) -> impl Iterator<Item = ((u8, Span), Owners)> {
        self.ring.live_keyspaces().flat_map(move |(keyspace, _)| {
            self.partitions().map(move |span| ((keyspace, span), self.owners(keyspace, span)))
        })
    }

    pub(crate) fn owners(&self, keyspace: u8, partition: Span) -> Owners {
        let keyspace = self.ring.keyspaces.get(usize::from(keyspace));
        let Some(keyspace) = keyspace.filter(|keyspace| !keyspace.is_dropped()) else {
            return Owners::default();
        };
        let (partition, last) = (partition.index() as usize, usize::from(keyspace.n) - 1);
        let [old, new] = self.owners.each_ref().map(|side| side[partition][last]);
        Owners { old: old & self.everybody.old, new }
    }

    /// The old owners of a partition of a live keyspace, including lost ones.
    pub(crate) fn former_owners(&self, keyspace: u8, partition: Span) -> Nodes {
        let n = self.ring.keyspaces[usize::from(keyspace)].n;
        self.owners[0][partition.index() as usize][usize::from(n) - 1]
    }

    pub(crate) fn owners_of(&self, address: &Address) -> Owners {
        self.owners(address.keyspace, self.partition(address))
    }

    /// The number of copies of a key among the old nodes, including lost ones, and among the new
    /// nodes.
    pub(crate) fn copies(&self, keyspace: u8) -> [usize; 2] {
        let n = usize::from(self.ring.keyspaces[usize::from(keyspace)].n);
        [&self.ring.nodes, &self.ring.next].map(|nodes| nodes.len().min(n))
    }

    /// The required and the actual number of `owners` among `nodes`, for the first side (old or
    /// new) that lacks a quorum.
    pub(crate) fn shortfall(
        &self,
        keyspace: u8,
        level: Level,
        owners: Owners,
        nodes: Nodes,
    ) -> Option<(usize, usize)> {
        let sides = self.copies(keyspace).into_iter().zip([owners.old, owners.new]);
        sides
            .map(|(n, side)| (level.of(n), (side & nodes).len()))
            .find(|(needed, there)| there < needed)
    }

    pub(crate) fn conflicts(&self, keyspace: u8) -> Conflicts {
        self.ring
            .keyspaces
            .get(usize::from(keyspace))
            .map(|settings| settings.conflicts)
            .unwrap_or_default()
    }

    /// The set with only `node`; empty if it is not in the ring.
    pub(crate) fn one(&self, node: NodeId) -> Nodes {
        Nodes(self.ids.binary_search(&node).map_or(0, |place| 1 << place))
    }

    pub(crate) fn set(&self, nodes: impl Iterator<Item = NodeId>) -> Nodes {
        nodes.fold(Nodes::default(), |set, node| set | self.one(node))
    }

    pub(crate) fn each(&self, nodes: Nodes) -> impl Iterator<Item = NodeId> {
        let ids = self.ids.iter().enumerate();
        ids.filter(move |(place, _)| nodes.0 >> place & 1 == 1).map(|(_, node)| *node)
    }
}

impl Owners {
    pub(crate) fn all(self) -> Nodes {
        self.old | self.new
    }
}

impl Nodes {
    pub(crate) fn len(self) -> usize {
        self.0.count_ones() as usize
    }

    pub(crate) fn is_empty(self) -> bool {
        self.0 == 0
    }

    pub(crate) fn meets(self, other: Self) -> bool {
        self.0 & other.0 != 0
    }
}

impl BitOr for Nodes {
    type Output = Self;

    fn bitor(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }
}

impl BitOrAssign for Nodes {
    fn bitor_assign(&mut self, other: Self) {
        self.0 |= other.0;
    }
}

impl BitAnd for Nodes {
    type Output = Self;

    fn bitand(self, other: Self) -> Self {
        Self(self.0 & other.0)
    }
}

impl Sub for Nodes {
    type Output = Self;

    fn sub(self, other: Self) -> Self {
        Self(self.0 & !other.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Keyspace;

    fn growing(to: u64) -> Layout {
        let [nodes, next] =
            [to - 1, to].map(|to| (1..=to).map(|id| (NodeId(id), DiskIncarnation(id))).collect());
        let keyspaces =
            [Keyspace { name: "k".into(), n: 3, conflicts: Conflicts::Siblings }].into();
        Layout::of(Ring { partition_bits: 10, nodes, next, keyspaces, ..Ring::default() })
    }

    #[test]
    fn a_node_that_joins_takes_a_fair_share_and_nothing_else_moves() {
        for count in 4..=16 {
            let layout = growing(count);
            for (_, Owners { old, new }) in layout.shares() {
                assert_eq!((old.len(), new.len()), (3, 3));
                assert!((new - old - layout.one(NodeId(count))).is_empty());
            }
            for node in (1..=count).map(|id| layout.one(NodeId(id))) {
                let share = layout.shares().filter(|(_, owners)| owners.new.meets(node)).count();
                let percent = share as u64 * count * 100 / (3 << 10);
                assert!((80..=120).contains(&percent), "{percent} % of a fair share among {count}");
            }
        }
    }

    /// Stored rows would not be found any more if this changed.
    #[test]
    fn keys_stay_where_they_were_put() {
        let owners =
            ["a", "b", "c"].map(|key| growing(9).locate("k", key.into()).unwrap()[1].clone());
        assert_eq!(alloc::format!("{owners:?}"), "[[n4, n6, n8], [n2, n6, n9], [n1, n5, n7]]");
    }
}
