//! The member list: a node's record of every other member.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;
use core::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use synod_codec::hash_chained;
use synod_engine::{NodeId, Random};

/// The state of a member. Within one incarnation, a later variant overrides an earlier one.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Health {
    /// The member answers probes.
    Alive,
    /// A probe failed, and the member still has time to refute the suspicion.
    Suspect,
    /// The member did not refute a suspicion in time.
    Dead,
    /// The member announced its departure.
    Left,
}

impl Health {
    /// Whether the state is alive or suspect, so that the node still counts as a member.
    pub fn is_live(self) -> bool {
        self <= Self::Suspect
    }
}

/// A node's record of one member.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Member {
    pub node: NodeId,
    /// A version that only the member itself raises, to override claims about it.
    pub incarnation: u64,
    pub health: Health,
    /// The member's [`Config::address`](crate::Config::address).
    pub address: Bytes,
}

impl Member {
    /// Maximum size of an address. Leaves room for several members in a packet.
    pub const MAX_ADDRESS_BYTES: usize = 128;

    /// The precedence of this record. Of two records of one member, the higher rank wins.
    pub(crate) fn rank(&self) -> (u64, Health) {
        (self.incarnation, self.health)
    }

    /// The index of the checksum that covers this member.
    pub(crate) fn bucket(&self) -> usize {
        (self.node.0 % BUCKETS as u64) as usize
    }
}

/// Member lists are compared in this many parts, so that one difference does not move the whole list.
pub(crate) const BUCKETS: usize = 32;

/// All known members except this node.
#[derive(Clone, Default, Hash)]
pub(crate) struct Members {
    all: BTreeMap<NodeId, Member>,
    /// The alive and suspect members, sorted. Kept apart so that a random pick takes constant time.
    live: Vec<NodeId>,
    /// The dead and left members, oldest first.
    departed: VecDeque<NodeId>,
    /// Not yet probed in this pass over the list.
    unprobed: Vec<NodeId>,
}

impl Members {
    pub(crate) fn get(&self, node: NodeId) -> Option<&Member> {
        self.all.get(&node)
    }

    pub(crate) fn starting_at(&self, first: NodeId) -> impl Iterator<Item = &Member> {
        self.all.range(first..).map(|(_, member)| member)
    }

    pub(crate) fn live(&self) -> &[NodeId] {
        &self.live
    }

    pub(crate) fn departed(&self) -> impl Iterator<Item = &Member> {
        self.departed.iter().map(|node| &self.all[node])
    }

    pub(crate) fn insert(&mut self, member: Member) {
        let node = member.node;
        match (self.live.binary_search(&node), member.health.is_live()) {
            (Err(index), true) => {
                self.live.insert(index, node);
                self.unprobed.push(node);
                self.departed.retain(|other| *other != node);
            }
            (Ok(index), false) => {
                self.live.remove(index);
                self.unprobed.retain(|other| *other != node);
                self.departed.push_back(node);
            }
            (Ok(_), true) | (Err(_), false) => {}
        }
        self.all.insert(node, member);
        assert_eq!(
            self.all.len(),
            self.live.len() + self.departed.len(),
            "a departing member is known"
        );
    }

    /// Forgets one departed member if there are too many. The dead stay longer: they may be behind a partition.
    pub(crate) fn trim(&mut self, max_departed: usize) -> Option<Member> {
        if self.departed.len() <= max_departed {
            return None;
        }
        // Keep the newest, because its departure has yet to be disseminated.
        let left =
            self.departed().take(max_departed).position(|member| member.health == Health::Left);
        self.all.remove(&self.departed.remove(left.unwrap_or(0))?)
    }

    /// Round-robin in a random order, which bounds the time until a failed member is probed.
    pub(crate) fn next_target(&mut self, random: &mut Random) -> Option<NodeId> {
        if self.unprobed.is_empty() {
            self.unprobed.clone_from(&self.live);
        }
        let count = self.unprobed.len() as u64;
        (count > 0).then(|| self.unprobed.swap_remove(random.below(count) as usize))
    }

    /// Checksums of the live members and this node. Departed members are left out, since nodes
    /// forget them at different times.
    pub(crate) fn checksums(&self, own: &Member) -> [u32; BUCKETS] {
        let mut checksums = [0; BUCKETS];
        for member in self.all.values().chain([own]).filter(|member| member.health.is_live()) {
            checksums[member.bucket()] ^=
                hash_chained(member.node.0, &member.incarnation.to_le_bytes()) as u32;
        }
        checksums
    }
}

/// Picks up to `count` distinct nodes uniformly at random.
pub(crate) fn sample(nodes: &[NodeId], count: usize, random: &mut Random) -> Vec<NodeId> {
    let mut drawn = Vec::new();
    while drawn.len() < count.min(nodes.len()) {
        let node = nodes[random.below(nodes.len() as u64) as usize];
        if !drawn.contains(&node) {
            drawn.push(node);
        }
    }
    drawn
}

impl fmt::Display for Health {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Alive => "alive",
            Self::Suspect => "suspect",
            Self::Dead => "dead",
            Self::Left => "left",
        })
    }
}

impl fmt::Display for Member {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}@{}", self.node, self.health, self.incarnation)
    }
}
