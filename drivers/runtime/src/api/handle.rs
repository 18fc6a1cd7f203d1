//! The handle through which programs send requests to a group and read its published status.
//!
//! A [`Node`](crate::Node) creates handles. Next: `requests/queue.rs`, where a request waits for
//! the core. Its outcome returns through a [`Reply`].

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use bytes::Bytes;
use synod_consensus::{Change, Outcome, Refusal, StateMachine, Status};
use synod_engine::{Incarnation, NodeId};
use tokio::sync::watch;

use crate::core::inbox::Control;
use crate::requests::admission::RequestKind;
use crate::requests::queue::RequestQueue;
use crate::resources::memory::{MemoryQuota, MemoryReservation, QuotaExceeded};
use crate::transport::contacts::Contacts;
use crate::transport::duplicates::DuplicateDetector;
use crate::{Answer, Health, Leadership, NodeControl, Oneshot, PeerVersion, Reply};

pub enum Call<S: StateMachine, R> {
    /// Append this command to the log and apply it everywhere.
    Propose {
        /// The command. Kept in memory as long as the log keeps it: copy it out of a larger buffer.
        command: Bytes,
        reply: R,
    },
    /// Read the state linearizably.
    Read {
        query: S::Query,
        reply: R,
    },
    /// Read this node's applied state without the leader. The state may be stale but never goes
    /// back, except by up to a second after a restart. A node that does not know its earlier
    /// progress answers only after a leader has confirmed the commit index.
    Local {
        query: S::Query,
        reply: R,
    },
    /// Run a function on this node's applied state, for inspections that no query offers.
    Consult {
        /// The function. It must answer the reply or pass it on, for example to a proposal. It runs
        /// on the apply thread and delays all later work.
        look: Look<S, R>,
        reply: R,
    },
    Operate {
        operation: Operation,
        reply: R,
    },
}

/// A function that inspects a state machine and is responsible for the reply.
pub type Look<S, R> = Box<dyn FnOnce(&S, R) + Send>;

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Operation {
    /// Change the membership. The listed changes are made as one.
    Change(Vec<Change>),
    /// Hand leadership to this voter, or to the best one.
    Transfer(Option<NodeId>),
}

/// Sends requests to one group of a node and reports its status. Clones refer to the same group.
pub struct Handle<S: StateMachine, R> {
    request_queue: Arc<RequestQueue<S, R>>,
    duplicates: Arc<DuplicateDetector>,
    contacts: Arc<Contacts>,
    memory: MemoryQuota,
    control: Arc<NodeControl>,
}

impl<S: StateMachine, R> Clone for Handle<S, R> {
    fn clone(&self) -> Self {
        let Self { request_queue, duplicates, contacts, memory, control } = self;
        Self {
            request_queue: request_queue.clone(),
            duplicates: duplicates.clone(),
            contacts: contacts.clone(),
            memory: memory.clone(),
            control: control.clone(),
        }
    }
}

impl<S: StateMachine, R: Reply<S>> Handle<S, R> {
    pub(crate) fn new(
        request_queue: Arc<RequestQueue<S, R>>,
        duplicates: Arc<DuplicateDetector>,
        contacts: Arc<Contacts>,
        memory: MemoryQuota,
        control: Arc<NodeControl>,
    ) -> Self {
        Self { request_queue, duplicates, contacts, memory, control }
    }

    pub fn node(&self) -> &NodeControl {
        &self.control
    }

    /// The verdict on whether this node can serve the group.
    pub fn health(&self) -> &Health {
        &self.request_queue.published_state().health
    }

    /// Stops the state machine as its own panic would. For a server that shares the state with it.
    pub fn stop_after_panic(&self) {
        self.control.inbox.control(Control::StopService { slot: self.request_queue.slot });
    }

    /// The result of comparing this replica with the others. `None` if the group has no digest.
    pub fn comparison(&self) -> Option<crate::Comparison> {
        self.control.board.get(self.request_queue.slot)
    }

    /// The group's account in the node's memory quota. Proposing does not check it.
    pub fn memory(&self) -> &MemoryQuota {
        &self.memory
    }

    /// Proposes `command` without waiting. The outcome goes to `reply`. The command is refused
    /// immediately if the queue is full, it is too large, or the node is stopping.
    pub fn propose(&self, command: Bytes, reply: R) {
        self.call(Call::Propose { command, reply });
    }

    /// Asks `query`. Returns at once; the outcome goes to `reply`. Linearizable: the answer reflects
    /// every write that was answered before this call.
    pub fn read(&self, query: S::Query, reply: R) {
        self.call(Call::Read { query, reply });
    }

    pub fn call(&self, call: Call<S, R>) {
        self.call_all([call]);
    }

    /// Makes many requests in this order; cheaper than one by one.
    pub fn call_all(&self, calls: impl IntoIterator<Item = Call<S, R>>) {
        for (reply, answer) in self.request_queue.enter(calls) {
            reply.one(answer);
        }
    }

    /// The last published status, which may be a few milliseconds old.
    pub fn status(&self) -> NodeStatus {
        self.request_queue.published_state().status()
    }

    /// Whether this node knows that it is no member, from its log or from a peer's refusal.
    pub fn is_removed(&self) -> bool {
        let log = self.status().log;
        self.is_refused_as_removed() || !log.members.is_empty() && !log.members.contains(log.node)
    }

    /// Whether a peer has refused this node as a former member. A node that was down learns of its
    /// removal only in this way.
    pub fn is_refused_as_removed(&self) -> bool {
        // A peer that refuses a node with a leader is merely behind. Its refusal is forgotten, or it
        // would count during the next election. A removed node keeps dialling, and is refused again.
        let is_refused = &self.contacts.is_refused;
        if is_refused.load(Ordering::Relaxed) && self.status().log.leader.is_some() {
            is_refused.store(false, Ordering::Relaxed);
        }
        is_refused.load(Ordering::Relaxed)
    }

    /// Peers whose identity is used by two processes, because a directory was copied. This node
    /// refuses the later one.
    pub fn twins(&self) -> Vec<NodeId> {
        self.duplicates.now()
    }

    /// The client address that `node` has advertised since this node started. May be newer than the
    /// address in the log or the configuration.
    pub fn client_address(&self, node: NodeId) -> Option<String> {
        self.contacts.client_address(node)
    }

    /// The peer address that `node` has advertised since this node started.
    pub fn peer_address(&self, node: NodeId) -> Option<String> {
        Some(self.contacts.of(node)?.address)
    }

    /// The HTTP address that `node` has advertised since this node started.
    pub fn http_address(&self, node: NodeId) -> Option<String> {
        self.contacts.http_address(node)
    }

    /// Subscribes to the published status.
    pub fn changes(&self) -> watch::Receiver<NodeStatus> {
        self.request_queue.published_state().changes()
    }

    pub fn leader_changes(&self) -> watch::Receiver<Leadership> {
        self.request_queue.published_state().leader_changes()
    }
}

impl<S> Handle<S, Oneshot<S>>
where
    S: StateMachine + 'static,
    S::Response: Send,
    S::Answer: Send,
{
    /// Proposes `command` and waits for its outcome. Cancelling the call does not withdraw the
    /// proposal.
    pub async fn write(&self, command: impl Into<Bytes>) -> Outcome<S::Response> {
        let (reply, answer) = Oneshot::new();
        self.propose(command.into(), reply);
        match answer.await {
            Ok(Answer::Written(outcome)) => outcome,
            Ok(Answer::Read(_) | Answer::Operated(_)) | Err(_) => Outcome::Unknown,
        }
    }

    /// Reserves memory for `command`, before it is proposed. `estimate_bytes` is what it may add to
    /// any state. Only if that does not fit, [`StateMachine::growth_bytes`] decides.
    /// Fails with [`QuotaExceeded`].
    pub async fn admit(
        &self,
        command: &Bytes,
        estimate_bytes: usize,
    ) -> Result<MemoryReservation, QuotaExceeded> {
        if let Ok(reservation) = self.memory.reserve(estimate_bytes) {
            return Ok(reservation);
        }
        let command = command.clone();
        let growth_bytes = self.look(move |state| state.growth_bytes(&command)).await;
        self.memory.reserve(growth_bytes.unwrap_or(estimate_bytes))
    }

    /// Asks `query` and waits for the answer. Never unknown: a read that was not answered changed
    /// nothing, and is refused. A read that panics is [cancelled](Refusal::Cancelled).
    pub async fn query(&self, query: S::Query) -> Outcome<S::Answer> {
        self.ask(|reply| Call::Read { query, reply }).await
    }

    /// Like [`query`](Self::query), for a [local](Call::Local) read.
    pub async fn query_local(&self, query: S::Query) -> Outcome<S::Answer> {
        self.ask(|reply| Call::Local { query, reply }).await
    }

    async fn ask(
        &self,
        read: impl FnOnce(Oneshot<S>) -> Call<S, Oneshot<S>>,
    ) -> Outcome<S::Answer> {
        let (reply, answer) = Oneshot::new();
        self.call(read(reply));
        match answer.await {
            Ok(Answer::Read(outcome)) => outcome,
            Ok(Answer::Written(_) | Answer::Operated(_)) | Err(_) => {
                Outcome::Refused(Refusal::NotLeader { leader: None })
            }
        }
    }

    /// Operates on the group and waits for the outcome. Only the leader can; a change that is unknown
    /// may be tried again, and is refused as unchanged if it took effect.
    pub async fn operate(&self, operation: Operation) -> Outcome<()> {
        let (reply, answer) = Oneshot::new();
        self.call(Call::Operate { operation, reply });
        match answer.await {
            Ok(Answer::Operated(outcome)) => outcome,
            Ok(Answer::Written(_) | Answer::Read(_)) | Err(_) => Outcome::Unknown,
        }
    }

    /// Runs `look` on this node's applied state: see [`Call::Consult`]. `None` if the node is busy
    /// or stopping.
    pub async fn look<T: Send + 'static>(
        &self,
        look: impl FnOnce(&S) -> T + Send + 'static,
    ) -> Option<T> {
        let (sender, receiver) = tokio::sync::oneshot::channel();
        let (reply, _refused) = Oneshot::new();
        // The caller may have given up.
        let look = Box::new(move |state: &S, _| drop(sender.send(look(state))));
        self.call(Call::Consult { look, reply });
        receiver.await.ok()
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NodeStatus {
    pub log: Status,
    /// The incarnation of the node's directory.
    pub incarnation: Incarnation,
    pub disk: Disk,
    /// The state of the node's links to its peers.
    pub peers: Vec<PeerStatus>,
    /// The end of this leader's lease, if the group uses leases. No other node can be elected
    /// before it. May be in the past.
    pub lease: Option<Instant>,
}

/// Whether a node can take writes, as far as its disk is concerned.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Disk {
    /// There is room.
    Ample,
    /// Free space is below the reserve. Only the commands that
    /// [may use it](StateMachine::uses_disk_reserve) are accepted.
    Low,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PeerStatus {
    pub node: NodeId,
    /// The protocol version of the session with this peer. `None` while there is no session.
    pub version: Option<PeerVersion>,
}

impl<S: StateMachine, R> Call<S, R> {
    /// Bytes of the command; a read has none.
    pub(crate) fn size_bytes(&self) -> usize {
        match self {
            Self::Propose { command, .. } => command.len(),
            Self::Read { .. }
            | Self::Local { .. }
            | Self::Consult { .. }
            | Self::Operate { .. } => 0,
        }
    }

    /// Classifies the request for the checks made before it reaches the log.
    pub(crate) fn asks(&self) -> RequestKind<'_> {
        match self {
            Self::Propose { command, .. } => {
                RequestKind::Write { command, uses_reserve: S::uses_disk_reserve }
            }
            Self::Operate { operation: Operation::Change(changes), .. } => {
                RequestKind::Change(changes)
            }
            Self::Operate { operation: Operation::Transfer(_), .. }
            | Self::Read { .. }
            | Self::Local { .. }
            | Self::Consult { .. } => RequestKind::Else,
        }
    }

    /// Returns the reply with the refusal that matches this kind of call.
    pub(crate) fn refuse(self, refusal: Refusal) -> (R, Answer<S>) {
        match self {
            Self::Propose { reply, .. } | Self::Consult { reply, .. } => {
                (reply, Answer::Written(Outcome::Refused(refusal)))
            }
            Self::Read { reply, .. } | Self::Local { reply, .. } => {
                (reply, Answer::Read(Outcome::Refused(refusal)))
            }
            Self::Operate { reply, .. } => (reply, Answer::Operated(Outcome::Refused(refusal))),
        }
    }
}
