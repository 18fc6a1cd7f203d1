//! Founds each kind of log on the state from a backup.

use std::sync::Arc;

use synod_consensus::{Epoch, Index, Membership, Snapshot};
use synod_paxos::{Ballot, multi};

use crate::{MultiPaxos, Raft, Wired, Zab};

/// A replicated log that can be founded on a snapshot.
pub trait Restorable: Wired {
    /// The highest epoch in which a restored log may start. A node that joins later, in epoch 0,
    /// must still accept the leader's epoch.
    const LATEST_EPOCH: Epoch;

    /// The first record of each founding member. The snapshot must hold at least one entry. All
    /// later leaders have higher epochs than the snapshot.
    fn restored(members: Arc<Membership>, snapshot: Snapshot) -> Self::Record;
}

impl Restorable for Raft {
    const LATEST_EPOCH: Epoch = Epoch(1 << 39);

    fn restored(members: Arc<Membership>, snapshot: Snapshot) -> Self::Record {
        let hard = synod_raft::HardState { term: snapshot.epoch, vote: None };
        let checkpoint =
            synod_raft::Checkpoint { hard, members, snapshot: Some(snapshot), keeps: 0 };
        synod_raft::Record::Checkpoint(checkpoint)
    }
}

impl Restorable for MultiPaxos {
    const LATEST_EPOCH: Epoch = Epoch(1 << 55);

    fn restored(members: Arc<Membership>, snapshot: Snapshot) -> Self::Record {
        // The epoch of another log is no ballot of any member.
        let first = members.iter().next().expect("a group has a founder").node;
        let promised = Ballot::of(snapshot.epoch).after(first);
        multi::Record::Checkpoint(multi::Checkpoint {
            promised,
            members,
            snapshot: Some(Snapshot { epoch: promised.epoch(), ..snapshot }),
            base: snapshot.index,
            keeps: 0,
        })
    }
}

impl Restorable for Zab {
    const LATEST_EPOCH: Epoch = Epoch(15 << 20);

    fn restored(members: Arc<Membership>, snapshot: Snapshot) -> Self::Record {
        // The snapshot's last entry is the first of its epoch.
        let (epoch, began) = (snapshot.epoch, Index(snapshot.index.0 - 1));
        synod_zab::Record::Checkpoint(synod_zab::Checkpoint {
            epochs: synod_zab::Epochs { accepted: epoch, leader: None, current: epoch, began },
            members,
            snapshot: Some(snapshot),
            began,
            keeps: 0,
        })
    }
}
