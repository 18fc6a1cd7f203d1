//! The bounded request queue (`RequestQueue`) between a group's handles and the core, and the signal
//! (`RequestSignal`) that lists the groups with requests.
//!
//! Next: `Core::turn` in `core.rs`, which takes the requests with `take_calls` in `user.rs`.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard};

use synod_consensus::{Refusal, StateMachine, Status};
use synod_io::sync::lock;
use tokio::sync::{Notify, watch};

use crate::api::groups::GroupSlot;
use crate::resources::queue_budget::QueueBudget;
use crate::{Answer, Call, Health, Leadership, Limits, NodeStatus, Unfit};

/// Wakes the core when a request enters an empty queue of any group.
pub(crate) struct RequestSignal {
    ready: Mutex<Vec<GroupSlot>>,
    wake: Arc<Notify>,
    requests: QueueBudget,
    bytes: QueueBudget,
    max_command_bytes: usize,
}

impl RequestSignal {
    /// The bell of `groups` groups; it wakes the core through `wake`.
    pub(crate) fn new(limits: &Limits, groups: usize, wake: Arc<Notify>) -> Self {
        Self {
            ready: Mutex::default(),
            wake,
            requests: QueueBudget::new(limits.max_queued_requests, groups),
            bytes: QueueBudget::new(limits.max_queued_request_bytes, groups),
            max_command_bytes: limits.max_command_bytes,
        }
    }

    /// Reports that the group at `slot` has requests.
    pub(crate) fn ring(&self, slot: GroupSlot) {
        lock(&self.ready).push(slot);
        self.wake.notify_one();
    }

    /// Moves the groups that have callers to the end of `calling`. A group may come up twice.
    pub(crate) fn take(&self, calling: &mut VecDeque<GroupSlot>) {
        let mut ready = lock(&self.ready);
        calling.extend(ready.drain(..));
    }
}

pub(crate) struct RequestQueue<S: StateMachine, R> {
    waiting: Mutex<Waiting<S, R>>,
    pub(crate) slot: GroupSlot,
    signal: Arc<RequestSignal>,
    published_state: Arc<Published>,
}

/// The published status, leadership and verdict of a group.
pub(crate) struct Published {
    status: watch::Sender<NodeStatus>,
    leadership: watch::Sender<Leadership>,
    pub(crate) health: Health,
}

struct Waiting<S: StateMachine, R> {
    calls: VecDeque<Call<S, R>>,
    bytes: usize,
    closed: bool,
}

impl<S: StateMachine, R> RequestQueue<S, R> {
    /// Creates the queue of the group at `slot` and publishes `status`.
    pub(crate) fn new(slot: GroupSlot, signal: Arc<RequestSignal>, status: NodeStatus) -> Self {
        let waiting = Waiting { calls: VecDeque::new(), bytes: 0, closed: false };
        Self {
            waiting: Mutex::new(waiting),
            slot,
            signal,
            published_state: Arc::new(Published::new(status)),
        }
    }

    pub(crate) fn published_state(&self) -> &Arc<Published> {
        &self.published_state
    }

    fn lock(&self) -> MutexGuard<'_, Waiting<S, R>> {
        lock(&self.waiting)
    }

    /// Queues what it can; returns the rest, refused.
    pub(crate) fn enter(&self, calls: impl IntoIterator<Item = Call<S, R>>) -> Vec<(R, Answer<S>)> {
        let mut refused = Vec::new();
        let signal = &*self.signal;
        let mut waiting = self.lock();
        let was_empty = waiting.calls.is_empty();
        for call in calls {
            let bytes = call.size_bytes();

            // A stopping node answers as a non-leader, so that clients try another node. The size
            // is checked before the room, because `Busy` invites a retry that could never succeed.
            let refusal = if waiting.closed {
                Refusal::NotLeader { leader: None }
            } else if bytes > signal.max_command_bytes {
                Refusal::TooLarge { max_bytes: signal.max_command_bytes as u64 }
            } else if signal.requests.has_room(waiting.calls.len(), 1)
                && signal.bytes.has_room(waiting.bytes, bytes)
            {
                signal.requests.take(1);
                signal.bytes.take(bytes);
                waiting.bytes += bytes;
                waiting.calls.push_back(call);
                continue;
            } else {
                Refusal::Busy
            };
            refused.push(call.refuse(refusal));
        }

        // If the queue was not empty, the core has been signalled already.
        let ring = was_empty && !waiting.calls.is_empty();
        drop(waiting);
        if ring {
            signal.ring(self.slot);
        }
        refused
    }

    /// Moves all requests to `calls`, which must be empty. A backlog thus stays in this queue,
    /// where it is bounded.
    pub(crate) fn take(&self, calls: &mut VecDeque<Call<S, R>>) {
        assert!(calls.is_empty(), "the calls that were taken before are handled");
        let mut waiting = self.lock();
        self.signal.requests.give_back(waiting.calls.len());
        self.signal.bytes.give_back(std::mem::take(&mut waiting.bytes));
        std::mem::swap(&mut waiting.calls, calls);
    }

    /// Refuses all calls from now on.
    pub(crate) fn close(&self) {
        self.lock().closed = true;
    }
}

impl Published {
    fn new(status: NodeStatus) -> Self {
        let Status { role, leader, epoch, .. } = status.log;
        let leadership = watch::Sender::new(Leadership { role, leader, epoch });
        let health = Health::default();
        health.publish(Some(Unfit::NoLeader));
        Self { status: watch::Sender::new(status), leadership, health }
    }

    pub(crate) fn status(&self) -> NodeStatus {
        self.status.borrow().clone()
    }

    pub(crate) fn changes(&self) -> watch::Receiver<NodeStatus> {
        self.status.subscribe()
    }

    pub(crate) fn publish(&self, status: NodeStatus) {
        self.status.send_replace(status);
    }

    pub(crate) fn leader_changes(&self) -> watch::Receiver<Leadership> {
        self.leadership.subscribe()
    }

    pub(crate) fn publish_leadership(&self, leadership: Leadership) {
        self.leadership.send_replace(leadership);
    }
}

#[cfg(test)]
mod tests {
    use std::vec::Drain;

    use synod_consensus::Outcome;

    use super::*;
    use crate::Reply;

    struct Silent;

    impl Reply<()> for Silent {
        fn written(self, _: Outcome<()>) {}
        fn read(self, _: Outcome<()>) {}
        fn operated(self, _: Outcome<()>) {}
        fn all(_: Drain<'_, (Self, Answer<()>)>) {}
    }

    fn queues(groups: usize) -> (Vec<RequestQueue<(), Silent>>, Arc<RequestSignal>) {
        let limits = Limits {
            max_queued_requests: 12,
            max_queued_request_bytes: 100,
            max_command_bytes: 50,
            ..Limits::default()
        };
        let signal = Arc::new(RequestSignal::new(&limits, groups, Arc::default()));
        let queues =
            (0..groups).map(|slot| RequestQueue::new(GroupSlot(slot), signal.clone(), status()));
        (queues.collect(), signal)
    }

    fn status() -> NodeStatus {
        let config = synod_raft::Config::new(synod_engine::NodeId(1), [synod_engine::NodeId(1)]);
        let raft = <synod_raft::Raft as synod_engine::Engine>::new(config);
        NodeStatus {
            log: synod_consensus::ReplicatedLog::status(&raft),
            incarnation: synod_engine::Incarnation(1),
            disk: crate::Disk::Ample,
            peers: Vec::new(),
            lease: None,
        }
    }

    fn ask(request_queue: &RequestQueue<(), Silent>, bytes: usize) -> Option<Refusal> {
        let command = vec![0; bytes].into();
        let refused = request_queue.enter([Call::Propose { command, reply: Silent }]).pop()?.1;
        match refused {
            Answer::Written(Outcome::Refused(refusal)) => Some(refusal),
            Answer::Written(_) | Answer::Read(_) | Answer::Operated(_) => {
                panic!("it was a proposal")
            }
        }
    }

    #[test]
    fn queued_requests_are_bounded_in_number_and_bytes() {
        let (queues, signal) = queues(1);
        let request_queue = &queues[0];
        assert_eq!(ask(request_queue, 51), Some(Refusal::TooLarge { max_bytes: 50 }));
        assert_eq!((ask(request_queue, 50), ask(request_queue, 49)), (None, None));
        assert_eq!(ask(request_queue, 2), Some(Refusal::Busy));
        assert_eq!((0..20).filter(|_| ask(request_queue, 0).is_none()).count(), 10);
        let mut calling = VecDeque::new();
        signal.take(&mut calling);
        assert_eq!(calling, [GroupSlot(0)], "it rings for the first of many");
        let mut calls = VecDeque::new();
        request_queue.take(&mut calls);
        assert_eq!(calls.len(), 12);
        assert_eq!(ask(request_queue, 50), None, "there is room again");
        request_queue.close();
        assert_eq!(ask(request_queue, 1), Some(Refusal::NotLeader { leader: None }));
    }

    #[test]
    fn one_full_queue_leaves_room_in_the_others() {
        let (queues, signal) = queues(3);
        let admitted = |request_queue: usize| {
            (0..20).filter(|_| ask(&queues[request_queue], 0).is_none()).count()
        };
        assert_eq!((admitted(0), admitted(1), admitted(2)), (6, 3, 2));
        let mut calling = VecDeque::new();
        signal.take(&mut calling);
        assert_eq!(calling, [GroupSlot(0), GroupSlot(1), GroupSlot(2)]);
        queues[0].take(&mut VecDeque::new());
        assert!(admitted(2) > 0);
    }
}
