//! Short constructors for the values that tests of all logs use.

use std::sync::Arc;

use bytes::Bytes;
use synod_consensus::{Batch, Change, Contact, Epoch, Index, Membership, Payload, Snapshot};
use synod_engine::{Blob, Incarnation, NodeId};
use synod_log::EntryId;

/// The entry at `index` of `epoch`.
pub fn entry(index: u64, epoch: u64) -> EntryId {
    EntryId { index: Index(index), epoch: Epoch(epoch) }
}

/// Builds entries with these epochs from index `first` on. Each command is the text `index@epoch`.
pub fn batches(first: u64, epochs: &[u64]) -> Vec<Batch> {
    let mut batches = Vec::new();
    let mut next = first;
    for run in epochs.chunk_by(|a, b| a == b) {
        let payloads: Vec<_> = (next..next + run.len() as u64)
            .map(|index| Payload::Command(Bytes::from(format!("{index}@{}", run[0]))))
            .collect();
        batches.push(Batch::new(Index(next), Epoch(run[0]), payloads));
        next += run.len() as u64;
    }
    batches
}

/// A snapshot of everything up to `index`, whose last entry is of `epoch`.
pub fn snapshot(index: u64, epoch: u64) -> Snapshot {
    let blob = Blob { id: index, size_bytes: 1, checksum: 0 };
    Snapshot { index: Index(index), epoch: Epoch(epoch), blob }
}

/// The members of a new group.
pub fn founders(nodes: impl IntoIterator<Item = u64>) -> Arc<Membership> {
    Arc::new(Membership::founded_by(&nodes.into_iter().map(NodeId).collect()))
}

/// The change that adds this node as a non-voting member.
pub fn add(node: u64) -> Change {
    let contact = Contact {
        incarnation: Incarnation::newcomer(node),
        address: format!("peer{node}"),
        client_address: format!("client{node}"),
    };
    Change::Add { node: NodeId(node), contact }
}
