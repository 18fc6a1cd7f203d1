//! The messages between ZAB nodes.
//!
//! # Messages that are sent immediately, and why that is safe
//!
//! Every message is held until the sender's records are durable, except these:
//!
//! * **FollowerInfo** carries an epoch that may not be durable yet. It is not a promise: the leader
//!   only chooses a greater epoch.
//! * **AckEpoch** to a leader that is known to be established does not count, and promises nothing.
//!   It only decides which entries the leader sends. Their acknowledgements are held.
//! * **Diff**, **Trunc**, **NewLeader**, **Propose**, **Inform**, **UpToDate**, **Commit** and
//!   **Ping** reveal entries that the leader may not have on disk yet. The leader does not count
//!   itself until it has them (its own acknowledgements are held messages to itself). They also
//!   reveal its epoch, which is durable: its NewEpoch was held, and a quorum has answered it.
//! * **Pong** states that its sender had accepted no later epoch *when it answered*. A read relies
//!   on a quorum of such replies: a later leader needs a later promise from one of their senders.
//!   That stays true if the sender then forgets the epoch, so nothing needs to be durable.
//! * **Sync** states as much as a pong, and counts as one for the sender's own reads. It goes to
//!   the leader of the sender's epoch, which already knows that epoch.
//! * **SyncReply** states that an index was committed and current, which a quorum's replies and
//!   disks guarantee. Its epoch is durable, because the sender leads it. (A reply from a non-leader
//!   is held.)
//! * **Request** promises nothing, and goes to the leader of the sender's epoch. **Requested**
//!   gives the assigned indices, which reveals no more than the proposal that follows.
//! * **HandOver** and **Look** promise nothing. The choice of a leader to follow is only a hint,
//!   and safety does not depend on it (`leaderOracle` of the published specification).
//! * **Election** messages are marked as held or immediate by the embedded engine.

mod display;
mod validation;

use alloc::sync::Arc;
use alloc::vec::Vec;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use synod_consensus::{Batch, Epoch, Index, Membership, Payload, Snapshot};
use synod_election::fle;
use synod_engine::{Blob, Class, NodeId};
use synod_log::{Answer, EntryId, ReadId, ReadResult};

/// Upper bound on indices in messages. No real history comes near it, and larger values could
/// overflow.
pub(crate) const LAST_INDEX: Index = Index(1 << 62);

/// Maximum number of epochs that an `AckEpoch` lists. A history with more epochs after its newest
/// snapshot is compared from that snapshot.
pub(crate) const MAX_RUNS: usize = 256;

/// A message between nodes. All except `Election` and `FollowerInfo` carry the epoch of the leader
/// that sends or receives them.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum Message {
    /// Phase 0: a message of the embedded fast leader election.
    Election(fle::Notification),
    /// Phase 1, CEPOCH or FOLLOWERINFO: announces a follower to the leader that it elected.
    FollowerInfo {
        /// The newest epoch that the sender accepted.
        accepted: Epoch,
    },
    /// NEWEPOCH or LEADERINFO: asks a follower to accept an epoch that is later than any that a
    /// quorum had accepted.
    NewEpoch { epoch: Epoch },
    /// ACKEPOCH: accepts the epoch, with a summary of the follower's history. A follower resends it
    /// when asked again, and when it detects a loss.
    AckEpoch {
        epoch: Epoch,
        /// Whether the sender durably accepted the epoch from this leader and no other. Only then
        /// does the answer count.
        counts: bool,
        /// A summary of the follower's history.
        summary: Summary,
    },
    /// Phase 2, DIFF: the follower's history is a prefix of the leader's. Proposals follow,
    /// starting after `after`.
    Diff {
        epoch: Epoch,
        /// The last entry that both have, or an earlier one.
        after: EntryId,
    },
    /// TRUNC: the follower's history diverges from the leader's after `to`, and must be truncated
    /// there. Proposals follow.
    Trunc {
        epoch: Epoch,
        /// The follower's last entry according to its summary. The truncation is ignored if the
        /// history has changed since.
        last: EntryId,
        /// The last entry that both have.
        to: EntryId,
    },
    /// SNAP: for a follower that lacks entries which the leader has compacted. The snapshot's bytes travel
    /// along as an attachment. Answered by an `AckEpoch`.
    Snap {
        epoch: Epoch,
        snapshot: Snapshot,
        /// The index just before the first entry of the snapshot's last epoch. Zxid counters start
        /// there.
        began: Index,
        /// The membership as of the snapshot.
        members: Arc<Membership>,
    },
    /// NEWLEADER: the follower now has the leader's history. It must make that durable, and make
    /// this epoch its current one.
    NewLeader {
        epoch: Epoch,
        /// The last entry of what the follower has now.
        last: EntryId,
        /// The last index before this epoch's own entries. Zxid counters start there.
        began: Index,
    },
    /// ACK of NEWLEADER: the history and the current epoch are durable. A leader acknowledges its
    /// own disk writes to itself in this form.
    AckNewLeader {
        epoch: Epoch,
        /// The last entry that NEWLEADER named.
        last: Index,
    },
    /// UPTODATE or COMMITLD: a quorum has the leader's history, so it is committed. The follower
    /// starts serving.
    UpToDate {
        epoch: Epoch,
        /// The leader's commit index, which may exceed what the follower acknowledged.
        commit: Index,
    },
    /// Phase 3, PROPOSE: entries for a voter. Also carries the entries of a synchronisation.
    Propose {
        epoch: Epoch,
        /// The entry before them.
        previous: EntryId,
        /// The entries, of this epoch or, in a synchronisation, of an earlier one.
        entries: Batch,
        commit: Index,
    },
    /// INFORM: entries for an observer, all of them committed.
    Inform {
        epoch: Epoch,
        /// The entry before them.
        previous: EntryId,
        /// The entries that follow `previous`, in log order.
        entries: Batch,
        commit: Index,
    },
    /// ACK: the history matches the leader's up to `index`, and is durable. A leader acknowledges
    /// its own disk writes to itself in this form.
    Ack {
        epoch: Epoch,
        /// The last acknowledged index.
        index: Index,
    },
    /// COMMIT: a quorum has the entries up to `index`.
    Commit {
        epoch: Epoch,
        /// The last committed index.
        index: Index,
    },
    /// A heartbeat from the leader. Also invites a node without a leader to follow.
    Ping {
        epoch: Epoch,
        /// Whether a quorum has adopted the sender's history.
        established: bool,
        commit: Index,
        /// The round of confirmations to answer.
        round: u64,
    },
    /// Answer to `Ping`: the follower is alive, and has accepted no later epoch. A leader that gave
    /// up that epoch and was elected again treats it as a `FollowerInfo`.
    Pong {
        epoch: Epoch,
        /// The round answered.
        round: u64,
    },
    /// Proposals of a follower's user.
    Request {
        epoch: Epoch,
        /// The lane: the follower's randomly chosen sequence id.
        lane: u64,
        /// The number of the first proposal.
        first: u64,
        commands: Vec<Bytes>,
    },
    /// Answer to all or part of a `Request`. Sent before the entries.
    Requested {
        epoch: Epoch,
        /// The lane of the `Request` that this message answers.
        lane: u64,
        /// The number of the first proposal.
        first: u64,
        /// The result of each proposal.
        answers: Vec<Answer>,
    },
    /// Requests the index that reads must wait for: ZooKeeper's `sync`. A follower or observer
    /// sends one for all its waiting reads.
    Sync {
        epoch: Epoch,
        /// The id of the request, echoed in the reply.
        id: ReadId,
    },
    SyncReply {
        /// The epoch of the leader that was asked.
        epoch: Epoch,
        id: ReadId,
        /// The read index, or the reason for refusal.
        result: ReadResult,
    },
    /// Transfers leadership to `successor`, which has the leader's whole history. Sent to all
    /// followers. ZAB itself has no such message.
    HandOver {
        epoch: Epoch,
        /// The node that should lead.
        successor: NodeId,
        /// The last entry of the leader's history, all of which is committed.
        last: EntryId,
    },
    /// Announces that the leader has stepped down, so that its followers start an election.
    Look { epoch: Epoch },
}

/// A summary of a history: its last entry and its epochs.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Summary {
    /// The current epoch: that of the last leader whose history the node adopted.
    pub current: Epoch,
    /// The last entry of each epoch, newest first. The first element is the history's last entry.
    pub runs: Vec<EntryId>,
    /// The entry before the first one in the history. It is committed.
    pub base: EntryId,
}

impl Summary {
    pub fn last(&self) -> EntryId {
        self.runs.first().copied().unwrap_or(self.base)
    }

    /// The key for comparing histories. The later current epoch is newer. With equal epochs, the
    /// longer history is newer.
    pub fn age(&self) -> (Epoch, EntryId) {
        (self.current, self.last())
    }
}

impl Message {
    /// The leader's epoch, or `None` for `Election` and `FollowerInfo`.
    pub fn epoch(&self) -> Option<Epoch> {
        match self {
            Self::Election(_) | Self::FollowerInfo { .. } => None,
            Self::NewEpoch { epoch }
            | Self::AckEpoch { epoch, .. }
            | Self::Diff { epoch, .. }
            | Self::Trunc { epoch, .. }
            | Self::Snap { epoch, .. }
            | Self::NewLeader { epoch, .. }
            | Self::AckNewLeader { epoch, .. }
            | Self::UpToDate { epoch, .. }
            | Self::Propose { epoch, .. }
            | Self::Inform { epoch, .. }
            | Self::Ack { epoch, .. }
            | Self::Commit { epoch, .. }
            | Self::Ping { epoch, .. }
            | Self::Pong { epoch, .. }
            | Self::Request { epoch, .. }
            | Self::Requested { epoch, .. }
            | Self::Sync { epoch, .. }
            | Self::SyncReply { epoch, .. }
            | Self::HandOver { epoch, .. }
            | Self::Look { epoch } => Some(*epoch),
        }
    }
}

impl synod_engine::Message for Message {
    /// Messages about the history share one ordered lane. Heartbeats use another, so that they wait
    /// neither for entries nor for a snapshot.
    fn class(&self) -> Class {
        match self {
            Self::Election(message) => message.class(),
            Self::Ping { .. } | Self::Pong { .. } | Self::Sync { .. } | Self::SyncReply { .. } => {
                Class::Ordered { lane: 0 }
            }
            Self::FollowerInfo { .. }
            | Self::NewEpoch { .. }
            | Self::AckEpoch { .. }
            | Self::Diff { .. }
            | Self::Trunc { .. }
            | Self::NewLeader { .. }
            | Self::AckNewLeader { .. }
            | Self::UpToDate { .. }
            | Self::Propose { .. }
            | Self::Inform { .. }
            | Self::Ack { .. }
            | Self::Commit { .. }
            | Self::Request { .. }
            | Self::Requested { .. }
            | Self::HandOver { .. }
            | Self::Look { .. } => Class::Ordered { lane: 1 },
            Self::Snap { .. } => Class::Ordered { lane: 2 },
        }
    }

    fn attachment(&self) -> Option<Blob> {
        if let Self::Snap { snapshot, .. } = self { Some(snapshot.blob) } else { None }
    }

    /// Only replies and read-index requests count in quorums. A leader is followed regardless of its
    /// incarnation, because a quorum accepted it as it is now.
    fn counts(&self) -> bool {
        match self {
            Self::FollowerInfo { .. }
            | Self::AckEpoch { .. }
            | Self::AckNewLeader { .. }
            | Self::Ack { .. }
            | Self::Pong { .. }
            | Self::Sync { .. } => true,
            Self::Election(message) => message.counts(),
            Self::NewEpoch { .. }
            | Self::Diff { .. }
            | Self::Trunc { .. }
            | Self::Snap { .. }
            | Self::NewLeader { .. }
            | Self::UpToDate { .. }
            | Self::Propose { .. }
            | Self::Inform { .. }
            | Self::Commit { .. }
            | Self::Ping { .. }
            | Self::Request { .. }
            | Self::Requested { .. }
            | Self::SyncReply { .. }
            | Self::HandOver { .. }
            | Self::Look { .. } => false,
        }
    }

    /// Exempts a membership change, which may add a node with free disk space.
    fn fills_disk(&self) -> bool {
        match self {
            Self::Propose { entries, .. } | Self::Inform { entries, .. } => {
                entries.payloads().iter().any(|payload| matches!(payload, Payload::Command(_)))
            }
            Self::Snap { .. } | Self::Request { .. } => true,
            Self::Election(message) => message.fills_disk(),
            Self::FollowerInfo { .. }
            | Self::NewEpoch { .. }
            | Self::AckEpoch { .. }
            | Self::Diff { .. }
            | Self::Trunc { .. }
            | Self::NewLeader { .. }
            | Self::AckNewLeader { .. }
            | Self::UpToDate { .. }
            | Self::Ack { .. }
            | Self::Commit { .. }
            | Self::Ping { .. }
            | Self::Pong { .. }
            | Self::Requested { .. }
            | Self::Sync { .. }
            | Self::SyncReply { .. }
            | Self::HandOver { .. }
            | Self::Look { .. } => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec;

    use synod_engine::Message as _;

    use super::*;

    const EPOCH: Epoch = Epoch(4);

    fn propose(payload: Payload) -> Message {
        Message::Propose {
            epoch: EPOCH,
            previous: EntryId::default(),
            entries: Batch::new(Index(1), EPOCH, vec![payload]),
            commit: Index::ZERO,
        }
    }

    fn ack_epoch() -> Message {
        let summary = Summary { current: EPOCH, runs: Vec::new(), base: EntryId::default() };
        Message::AckEpoch { epoch: EPOCH, counts: true, summary }
    }

    /// A reply that relies on an earlier promise counts only from the incarnation that made the
    /// promise. A leader is followed regardless of its incarnation.
    #[test]
    fn replies_count_in_quorums_and_leader_messages_do_not() {
        let (epoch, last) = (EPOCH, Index(0));
        let answers = [
            Message::FollowerInfo { accepted: epoch },
            ack_epoch(),
            Message::AckNewLeader { epoch, last },
            Message::Ack { epoch, index: last },
            Message::Pong { epoch, round: 0 },
        ];
        assert!(answers.iter().all(Message::counts));
        let others = [
            Message::NewEpoch { epoch },
            Message::Diff { epoch, after: EntryId::default() },
            propose(Payload::Noop),
            Message::Commit { epoch, index: last },
            Message::Ping { epoch, established: true, commit: last, round: 0 },
            Message::Look { epoch },
        ];
        assert!(!others.iter().any(Message::counts));
    }

    #[test]
    fn a_full_disk_still_takes_a_change_of_members_and_no_command() {
        assert!(!propose(Payload::Members(Arc::default())).fills_disk());
        assert!(propose(Payload::Command(Bytes::new())).fills_disk());
    }

    /// Proposals and snapshots in flight do not delay a ping.
    #[test]
    fn history_and_keepalives_use_separate_lanes() {
        let lane = |message: &Message| match message.class() {
            Class::Ordered { lane } => lane,
            Class::Datagram => panic!("{message} needs its order"),
        };
        let (epoch, index) = (EPOCH, Index(0));
        let history = [
            Message::NewEpoch { epoch },
            ack_epoch(),
            propose(Payload::Noop),
            Message::NewLeader { epoch, last: EntryId::default(), began: index },
            Message::UpToDate { epoch, commit: index },
            Message::Commit { epoch, index },
        ];
        assert!(history.iter().all(|message| lane(message) == 1));
        assert_eq!(lane(&Message::Pong { epoch, round: 0 }), 0);
        let blob = Blob { id: 1, size_bytes: 1, checksum: 0 };
        let snapshot = Snapshot { index: Index(3), epoch: Epoch(1), blob };
        let snap = Message::Snap { epoch, snapshot, began: index, members: Arc::default() };
        assert_eq!((lane(&snap), snap.attachment()), (2, Some(blob)));
    }
}
