//! Serves chosen values, piece by piece, to nodes that lack them. A follower asks its leader, and a
//! candidate asks an acceptor that knows more (*Paxos Made Simple* §2.3). The values come from
//! memory, from disk, or as a snapshot if they are compacted.

use alloc::vec::Vec;

use synod_consensus::{Batch, Index, Task};
use synod_engine::{NodeId, SmallMap, TaskId};

use crate::Ballot;
use crate::multi::state::{Context, State};
use crate::multi::{Message, Rules};

/// Number of repeated requests after which a snapshot is sent again. A driver that is still
/// streaming it ignores the second copy.
const INSTALL_PATIENCE_QUESTIONS: u32 = 20;
/// Size from which an answer is not repeated at once.
const LARGE_ANSWER_BYTES: usize = 64 << 10;

/// The disk reads and snapshots in progress for requesting nodes.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct Serving {
    /// The disk read for each node: the task, the ballot of the request, and the first instance.
    reading: SmallMap<NodeId, (TaskId, Ballot, Index)>,
    installs: SmallMap<NodeId, Installing>,
    /// The last large answer to each node: its first instance, and its size in bytes.
    served: SmallMap<NodeId, (Index, usize)>,
}

/// A snapshot that was sent.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct Installing {
    index: Index,
    /// Requests received since the snapshot was sent.
    asked: u32,
}

impl Serving {
    /// Whether a snapshot is being sent to `node`.
    pub(crate) fn installs(&self, node: NodeId) -> bool {
        self.installs.contains_key(&node)
    }

    /// The size of the last large answer to `node`, if that began at `from`.
    pub(crate) fn served_bytes(&self, node: NodeId, from: Index) -> Option<usize> {
        self.served.get(&node).filter(|(first, _)| *first == from).map(|(_, bytes)| *bytes)
    }

    /// Records that `node` has everything up to `index`.
    pub(crate) fn has(&mut self, node: NodeId, index: Index) {
        if self.installs.get(&node).is_some_and(|install| install.index <= index) {
            self.installs.remove(&node);
        }
    }

    /// Forgets a node that was removed or starts from scratch.
    pub(crate) fn forget(&mut self, node: NodeId) {
        self.installs.remove(&node);
        self.served.remove(&node);
    }
}

impl<R: Rules> State<R> {
    /// Sends a node chosen values from `from` on, as many as one message carries; nothing if it lacks none
    /// that are known here.
    pub(crate) fn serve(
        &mut self,
        context: &mut Context<'_, R>,
        node: NodeId,
        ballot: Ballot,
        from: Index,
    ) {
        // A request also acknowledges everything before it, which may include a snapshot.
        self.serving.has(node, Index(from.0 - 1));
        if from > self.replica.commit {
            return;
        }

        if from <= self.slots.base() {
            self.send_snapshot(context, node, ballot);
        } else if from <= self.slots.evicted() {
            self.read_for(context, node, ballot, from);
        } else {
            let values = self.slots.range(from, self.replica.commit);
            let values = piece(values, self.config.bounds.max_append_bytes);
            self.send_learned(context, node, ballot, values);
        }
    }

    /// Starts reading about one message's worth of values from disk. At most one read runs per
    /// node.
    fn read_for(
        &mut self,
        context: &mut Context<'_, R>,
        node: NodeId,
        ballot: Ballot,
        from: Index,
    ) {
        if self.serving.reading.contains_key(&node) {
            return;
        }

        match self.written.holding(from, self.config.bounds.max_append_bytes) {
            Some((first, last)) => {
                let task = self.replica.start_task(context, Task::ReadLog { first, last });
                self.serving.reading.insert(node, (task, ballot, from));
            }
            None => self.send_snapshot(context, node, ballot),
        }
    }

    /// Sends the values that were read from disk for a node. Values on disk may have been replaced
    /// since, so only those whose ballot matches the slots are sent.
    pub(crate) fn log_read(&mut self, context: &mut Context<'_, R>, task: TaskId, read: &[Batch]) {
        let mut asked = self.serving.reading.iter();
        let Some((node, (_, ballot, from))) = asked.find(|(_, (id, ..))| *id == task) else {
            return;
        };
        let node = *node;
        let ballot = *ballot;
        let from = *from;
        self.serving.reading.remove(&node);

        let mut next = from;
        let mut values = Vec::new();
        for batch in read {
            // A ballot has one value per instance, so the ballot identifies the chosen value.
            let is_meant = |index: &Index| self.slots.epoch_at(*index) == Some(batch.epoch());
            let rest = (next.0..=batch.last().min(self.replica.commit).0).map(Index);
            let count = rest.take_while(is_meant).count() as u64;
            if batch.first() <= next
                && count > 0
                && let Some(run) = batch.slice(next..=Index(next.0 + count - 1))
            {
                next = run.last().next();
                values.push(run);
            }
        }

        // The read failed, or the values were compacted while it ran.
        if values.is_empty() {
            return self.send_snapshot(context, node, ballot);
        }

        let values = piece(values.into_iter(), self.config.bounds.max_append_bytes);
        self.send_learned(context, node, ballot, values);
    }

    fn send_learned(
        &mut self,
        context: &mut Context<'_, R>,
        node: NodeId,
        ballot: Ballot,
        values: Vec<Batch>,
    ) {
        let size_bytes = values.iter().map(Batch::size_bytes).sum();
        if size_bytes >= LARGE_ANSWER_BYTES {
            self.serving.served.insert(node, (values[0].first(), size_bytes));
        }
        context.send_now(node, Message::Learned { ballot, values, chosen: self.replica.commit });
    }

    /// Sends the newest snapshot, unless one is in flight. If it does not cover the requested
    /// instance, a later one will.
    fn send_snapshot(&mut self, context: &mut Context<'_, R>, node: NodeId, ballot: Ballot) {
        let Some(snapshot) = self.replica.snapshot else { return };
        let index = snapshot.index;

        // The node repeats its request while the snapshot is still on its way.
        if let Some(install) = self.serving.installs.get_mut(&node)
            && install.asked < INSTALL_PATIENCE_QUESTIONS
        {
            install.asked += 1;
            return;
        }

        self.serving.installs.insert(node, Installing { index, asked: 0 });
        let members = self.replica.members.at(index).clone();
        context.send(node, Message::Install { ballot, snapshot, members });
    }
}

/// Takes about `max_bytes` from the start of `values`.
fn piece(values: impl Iterator<Item = Batch>, max_bytes: usize) -> Vec<Batch> {
    let mut taken = Vec::new();
    let mut size_bytes = 0;
    for batch in values {
        if size_bytes >= max_bytes {
            break;
        }

        let head = batch.head(max_bytes - size_bytes);
        size_bytes += head.size_bytes();
        let is_whole = head.last() == batch.last();
        taken.push(head);
        if !is_whole {
            break;
        }
    }
    taken
}
