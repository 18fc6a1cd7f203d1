//! The messages with which the members of a group compare and replace their replicas. Any may be lost.

use serde::{Deserialize, Serialize};
use synod_consensus::Index;
use synod_engine::{NodeId, SmallMap};
use synod_replica::comparison::Report;

/// Identifies a round. It is random.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct RoundId(pub(super) u64);

/// The hash of a replica's state.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Digest {
    /// Hashes can be compared only if their versions are equal.
    pub(super) version: u64,
    pub(super) hash: u64,
}

pub(super) type Digests = SmallMap<NodeId, Digest>;

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum Message {
    /// To the leader: begin a round, unless one is under way.
    Request,
    /// From the leader: hash the state after entry `index`.
    Begin { round: RoundId, index: Index },
    /// To the leader: the sender's digest, or `None` if it has none for this round.
    Report { round: RoundId, digest: Option<Digest> },
    /// From the leader: all digests that were reported in time.
    Result { round: RoundId, digests: Digests },
    /// From a rejected replica: send a state that holds at least the entries up to `min_index`.
    Fetch { min_index: Index },
}

impl Digest {
    /// The report of a member on which the service is switched off. It is comparable with no digest.
    pub(super) const SWITCHED_OFF: Self = Self { version: 0, hash: 0 };

    /// The version of digests whose state machine has the version `own`.
    ///
    /// The release is a part of it, so that no later change of a state or its encoding can cause a false
    /// alarm during an upgrade, even if its author has not thought of digests.
    /// The peer protocol is one too, for builds between two releases.
    pub(super) fn version_of(own: u64) -> u64 {
        let release = synod_codec::hash_chained(own, env!("CARGO_PKG_VERSION").as_bytes());
        synod_codec::hash_chained(release, &crate::PeerVersion::NEWEST.0.to_le_bytes())
    }

    /// This digest as a copy reports it. The mark is in the version.
    pub(super) fn of_copy(self) -> Self {
        Self { version: !self.version, ..self }
    }

    /// The reports among `digests` that can be compared with this digest, which has no mark.
    pub(super) fn comparable(self, digests: &Digests) -> SmallMap<NodeId, Report> {
        let reports = digests.iter().filter_map(|(node, Self { version, hash })| {
            let is_copy = *version == self.of_copy().version;
            (is_copy || *version == self.version)
                .then_some((*node, Report { hash: *hash, is_copy }))
        });
        reports.collect()
    }
}
