//! The core's input from other threads and tasks: disk progress, peer messages and task results.
//! The core takes all of it at the start of a turn.
//!
//! Next: [`crate::core`].

use std::collections::VecDeque;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use synod_consensus::{Membership, Output};
use synod_engine::{GroupId, Incarnation, NodeId, Position, TaskId};
use synod_io::sync::lock;
use tokio::sync::Notify;

use crate::api::freeze::FreezeReply;
use crate::api::groups::GroupSlot;
use crate::apply::duties_port::DutyRequests;
use crate::blobs::BlobPin;
use crate::core::log::AnyMessage;
use crate::{Disk, Gate, StopReason};

/// Input that waits for the core.
pub(crate) struct Inbox {
    arrivals: Mutex<Arrivals>,
    wake: Arc<Notify>,
    room: Notify,
    max_bytes: usize,
    /// Set before the node stops because one of its folders was taken away or mounted over.
    pub(crate) has_lost_folder: AtomicBool,
}

/// The pending input. Values that a later one may overwrite are fields; the rest is queued.
#[derive(Default)]
pub(crate) struct Arrivals {
    /// The durable position among the records of all groups.
    pub(crate) durable: Position,
    /// Applied indexes, at most one for each batch of work given to a state machine.
    pub(crate) applied: Vec<(GroupSlot, u64)>,
    /// Inputs with the highest priority: link changes, finished tasks and messages of the lowest
    /// lane.
    pub(crate) control: VecDeque<Control>,
    /// Messages of the other lanes.
    pub(crate) messages: VecDeque<Arrived>,
    /// Bytes of all messages in both queues.
    pub(crate) bytes: usize,
    /// The state of the disk, if it was checked.
    pub(crate) disk: Option<Disk>,
    /// Whether the log waits for space, if that changed.
    pub(crate) log_full: Option<bool>,
    /// Groups whose snapshots would make the log shorter, which is too long.
    pub(crate) crowding: Vec<GroupId>,
    /// A failure after which the node must transfer its leaderships and stop.
    pub(crate) leave: Option<Stop>,
    /// The node shall stop.
    pub(crate) stop: Option<Stop>,
}

/// Input that the core handles first.
pub(crate) enum Control {
    /// A session began with this incarnation of the peer.
    Opened {
        peer: NodeId,
        session: u64,
        incarnation: Incarnation,
    },
    Closed {
        peer: NodeId,
        session: u64,
    },
    /// The peer has ended a session for one group, or has confirmed that this node did.
    Reset {
        peer: NodeId,
        session: u64,
        slot: GroupSlot,
    },
    Message(Arrived),
    /// The peer's disk stalls.
    Stalled {
        peer: NodeId,
    },
    /// A panic has stopped the peer's replica of this group.
    PeerStopped {
        peer: NodeId,
        group: GroupId,
    },
    /// A peer sent node addresses.
    ContactsReceived,
    /// A task finished. `claim` is on the blob that the output names, if any.
    TaskDone {
        slot: GroupSlot,
        id: TaskId,
        output: Output,
        claim: Option<BlobPin>,
    },
    /// Found a group with these members, unless it already has members.
    Found {
        slot: GroupSlot,
        members: Membership,
    },
    /// A request for a copy of a group's state.
    Freeze {
        slot: GroupSlot,
        freeze_reply: FreezeReply,
    },
    /// A request for a copy of the state that this node has applied.
    FreezeApplied {
        slot: GroupSlot,
        freeze_reply: FreezeReply,
    },
    /// A request to replace a group's log by a snapshot, and to free the space.
    Compact {
        slot: GroupSlot,
    },
    /// A group's newest snapshot is damaged.
    RewriteSnapshot {
        group: GroupId,
    },
    Compare(crate::compare::Input),
    /// The gates of all groups advance.
    Gate(Gate),
    /// A request to transfer the leadership of all groups.
    HandOver {
        to: Option<NodeId>,
    },
    /// The requests of a group's duties, and the delay until the duties run again.
    Duties {
        slot: GroupSlot,
        requests: DutyRequests,
        after: Option<Duration>,
    },
    /// A panic may have left a group's state half changed.
    StopService {
        slot: GroupSlot,
    },
    /// A group's duties have inputs, or their session was dropped.
    Attend {
        slot: GroupSlot,
    },
}

pub(crate) struct Arrived {
    pub(crate) slot: GroupSlot,
    pub(crate) from: NodeId,
    /// The session of the link that it came by; `None` if it came with an attachment.
    pub(crate) session: Option<u64>,
    pub(crate) message: AnyMessage,
    /// The claim on the message's attachment, if any.
    pub(crate) claim: Option<BlobPin>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Stop {
    /// Finish what was begun.
    Gracefully,
    /// At once, as if it were killed.
    Abruptly,
    /// At once, because what was written is damaged.
    Damaged(String),
    /// Immediately, because of a fatal error.
    Fatal(String),
}

/// The treatment of work that is queued for a thread when the node stops.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Backlog {
    Finish,
    Discard,
}

impl Stop {
    pub(crate) fn backlog(&self) -> Backlog {
        match self {
            Self::Gracefully => Backlog::Finish,
            Self::Abruptly | Self::Damaged(_) | Self::Fatal(_) => Backlog::Discard,
        }
    }
}

impl From<Stop> for StopReason {
    fn from(stop: Stop) -> Self {
        match stop {
            Stop::Gracefully | Stop::Abruptly => Self::Shutdown,
            Stop::Damaged(why) => Self::Damaged(why),
            Stop::Fatal(why) => Self::Fatal(why),
        }
    }
}

impl Inbox {
    pub(crate) fn new(wake: Arc<Notify>, max_bytes: usize) -> Self {
        Self {
            arrivals: Mutex::default(),
            wake,
            room: Notify::new(),
            max_bytes,
            has_lost_folder: false.into(),
        }
    }

    fn lock(&self) -> MutexGuard<'_, Arrivals> {
        lock(&self.arrivals)
    }

    /// Adds input and wakes the core.
    pub(crate) fn put(&self, leave: impl FnOnce(&mut Arrivals)) {
        leave(&mut self.lock());
        self.wake.notify_one();
    }

    /// Queues control input and wakes the core.
    pub(crate) fn control(&self, control: Control) {
        self.put(|arrivals| arrivals.control.push_back(control));
    }

    /// Records a group's applied index without waking the core. Nothing waits for it, and the core
    /// wakes regularly while work is being applied.
    pub(crate) fn applied(&self, slot: GroupSlot, index: u64) {
        self.lock().applied.push((slot, index));
    }

    /// The node shall stop; the first reason stays, but nothing stays graceful after a failure.
    pub(crate) fn stop(&self, stop: Stop) {
        self.put(|arrivals| match &arrivals.stop {
            None | Some(Stop::Gracefully) => arrivals.stop = Some(stop),
            Some(Stop::Abruptly | Stop::Damaged(_) | Stop::Fatal(_)) => {}
        });
    }

    /// Moves all input into `taken`. Control input and messages move only after the previous ones
    /// are handled, so that a backlog stays here, where it is bounded.
    pub(crate) fn take(&self, taken: &mut Arrivals) {
        let mut arrivals = self.lock();
        taken.durable = taken.durable.max(arrivals.durable);
        taken.applied.append(&mut arrivals.applied);
        taken.disk = arrivals.disk.take().or(taken.disk);
        taken.log_full = arrivals.log_full.take().or(taken.log_full);
        taken.crowding.append(&mut arrivals.crowding);
        taken.leave = arrivals.leave.take().or(taken.leave.take());
        taken.stop = arrivals.stop.take().or(taken.stop.take());

        // The two queues move together, so that no message is taken before the opening of its
        // session.
        if !(taken.control.is_empty() && taken.messages.is_empty()) {
            return;
        }
        taken.control.append(&mut arrivals.control);
        taken.messages.append(&mut arrivals.messages);

        let was_full = std::mem::take(&mut arrivals.bytes) >= self.max_bytes;
        drop(arrivals);
        if was_full {
            self.room.notify_waiters();
        }
    }

    /// Waits until there is room for more messages.
    pub(crate) async fn room(&self) {
        loop {
            // The future is created before the check, so that it sees a notification in between.
            let room = self.room.notified();
            if self.lock().bytes < self.max_bytes {
                return;
            }
            room.await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn beat(inbox: &Inbox, bytes: usize) {
        inbox.put(|arrivals| {
            arrivals.bytes += bytes;
            let (peer, session) = (NodeId(2), 1);
            arrivals.control.push_back(Control::Closed { peer, session });
        });
    }

    #[tokio::test]
    async fn a_sender_waits_until_there_is_room() {
        let inbox = Inbox::new(Arc::default(), 100);
        beat(&inbox, 99);
        inbox.room().await;
        beat(&inbox, 1);
        let limit = Duration::from_millis(20);
        assert!(tokio::time::timeout(limit, inbox.room()).await.is_err(), "it is full");
        let mut taken = Arrivals::default();
        tokio::join!(inbox.room(), async { inbox.take(&mut taken) });
        assert_eq!((taken.control.len(), taken.bytes), (2, 0));
    }

    #[tokio::test]
    async fn a_backlog_stays_in_the_bounded_queue() {
        let inbox = Inbox::new(Arc::default(), 100);
        let mut taken = Arrivals::default();
        beat(&inbox, 60);
        inbox.take(&mut taken);
        beat(&inbox, 100);
        inbox.put(|arrivals| arrivals.durable = Position(7));
        inbox.take(&mut taken);
        assert_eq!(taken.control.len(), 1, "the core is behind");
        assert_eq!(taken.durable, Position(7), "what may be overwritten never waits");
        let limit = Duration::from_millis(20);
        assert!(tokio::time::timeout(limit, inbox.room()).await.is_err(), "it still counts");
        taken.control.clear();
        inbox.take(&mut taken);
        assert_eq!(taken.control.len(), 1);
        inbox.room().await;
    }

    #[test]
    fn the_first_reason_to_stop_stays_unless_it_was_graceful() {
        let inbox = Inbox::new(Arc::default(), 100);
        let mut taken = Arrivals::default();
        inbox.stop(Stop::Gracefully);
        inbox.stop(Stop::Fatal("first".into()));
        inbox.stop(Stop::Fatal("second".into()));
        inbox.take(&mut taken);
        assert_eq!(taken.stop, Some(Stop::Fatal("first".into())));
    }
}
