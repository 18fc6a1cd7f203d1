//! Sets up an empty state machine with its request queue, handle and apply lane. After this step,
//! the code that builds a node no longer knows its type.

use std::any::Any;
use std::collections::VecDeque;
use std::marker::PhantomData;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, mpsc};

use synod_consensus::{Epoch, Index, StateMachine};
use synod_replica::Duties;
use synod_wal::pace::Activity;

use crate::api::bounds::{HostedDuties, HostedState};
use crate::api::duties::Waker;
use crate::api::groups::GroupSlot;
use crate::apply::duties_port::Port;
use crate::apply::pool::ApplyLane;
use crate::apply::replica::{DutySchedule, Replica};
use crate::apply::snapshots::GroupSnapshots;
use crate::apply::work::{PanicScope, Works};
use crate::blobs::Store;
use crate::compare::lane::CompareLane;
use crate::compare::worker::Job;
use crate::requests::queue::{Published, RequestQueue, RequestSignal};
use crate::requests::user::{Common, GroupUser, User};
use crate::resources::memory::MemoryQuota;
use crate::transport::contacts::Contacts;
use crate::transport::duplicates::DuplicateDetector;
use crate::{Gate, Handle, NodeStatus, Reply, Unfit};

/// The resources that a node gives to each state machine.
pub(crate) struct NodeResources {
    pub(crate) common: Common,
    pub(crate) signal: Arc<RequestSignal>,
    /// The quota of each group that is a log, in index order.
    pub(crate) memory: Vec<Option<MemoryQuota>>,
    pub(crate) store: Store,
    pub(crate) log_activity: Activity,
    pub(crate) stopped: Arc<AtomicBool>,
    pub(crate) duplicates: Arc<DuplicateDetector>,
    pub(crate) contacts: Arc<Contacts>,
    pub(crate) control: Arc<crate::NodeControl>,
    pub(crate) compare_jobs: mpsc::Sender<Job>,
}

/// The gate with which a group was declared.
#[derive(Clone, Copy)]
pub(crate) struct Gating {
    pub(crate) gate: Gate,
    pub(crate) is_exempt: fn(&[u8]) -> bool,
}

/// The parts of a state machine that is ready for requests.
pub(crate) struct Opened {
    pub(crate) user: Box<dyn GroupUser>,
    pub(crate) lane: Arc<dyn ApplyLane>,
    /// The published state, if the group is a log.
    pub(crate) published_state: Option<Arc<Published>>,
    /// A [`Handle`], or that of an engine that is no log.
    pub(crate) handle: Box<dyn Any + Send + Sync>,
}

/// A state machine before the first command, of whatever kind.
pub(crate) trait Service: Any + Send {
    fn is_compared(&self) -> bool {
        false
    }

    fn is_on_disk(&self) -> bool {
        false
    }

    /// Makes a panic of the state machine stop only its group.
    fn contain_panics(&mut self) {}

    /// Sets up the state machine for the group at `slot`, and publishes its log's `status`, if
    /// any.
    fn open(
        self: Box<Self>,
        slot: GroupSlot,
        status: Option<NodeStatus>,
        gating: Gating,
        resources: &NodeResources,
    ) -> Opened;
}

/// An empty state machine of type `S`, with reply type `R` and leader duties `D`.
pub(crate) struct Empty<S: StateMachine, R, D: Duties<S>> {
    state: S,
    /// The connection to the server, if the duties are interactive.
    pub(crate) port: Option<Box<dyn Port<S, D>>>,
    panic_scope: PanicScope,
    reply: PhantomData<fn(R)>,
}

impl<S: StateMachine, R, D: Duties<S>> Empty<S, R, D> {
    pub(crate) fn new(state: S) -> Self {
        Self { state, port: None, panic_scope: PanicScope::Node, reply: PhantomData }
    }
}

impl<S: HostedState, R: Reply<S>, D: HostedDuties<S>> Service for Empty<S, R, D> {
    fn is_compared(&self) -> bool {
        self.state.digest_version().is_some()
    }

    fn is_on_disk(&self) -> bool {
        self.state.has_disk_state()
    }

    fn contain_panics(&mut self) {
        self.panic_scope = PanicScope::Group;
    }

    fn open(
        self: Box<Self>,
        slot: GroupSlot,
        status: Option<NodeStatus>,
        gating: Gating,
        resources: &NodeResources,
    ) -> Opened {
        let status = status.expect("a state machine has a log");
        let inbox = &resources.common.inbox;
        let memory = resources.memory[slot.0].clone().expect("a log has a quota");
        memory.report(self.state.memory_bytes());
        // A group with stored data must not serve it even for a moment.
        let has_data = status.log.last > Index::ZERO;
        let gate = if has_data { gating.gate.max(Gate::Closed) } else { gating.gate };
        let request_queue =
            Arc::new(RequestQueue::<S, R>::new(slot, resources.signal.clone(), status));
        let published = request_queue.published_state().clone();
        published.health.publish((gate == Gate::Closed).then_some(Unfit::Gated));
        let replica = Replica::<S, R, D> {
            slot,
            compare: CompareLane::new(self.state.digest_version(), resources),
            machine: synod_replica::Replica::new(self.state, Index::ZERO),
            epoch: Epoch(0),
            inbox: inbox.clone(),
            memory: memory.clone(),
            answers: Vec::new(),
            writers: VecDeque::new(),
            snapshots: GroupSnapshots::new(slot, memory.clone(), published, resources),
            schedule: DutySchedule::new(),
            port: self.port.map(|port| (port, Arc::new(Waker::new(slot, inbox.clone())))),
        };
        let lane = Arc::new(Works::new(replica, self.panic_scope));
        let common = resources.common.clone();
        let user =
            User::new(slot, request_queue.clone(), lane.clone(), common, gate, gating.is_exempt);
        Opened {
            user: Box::new(user),
            lane,
            published_state: Some(request_queue.published_state().clone()),
            handle: Box::new(Handle::new(
                request_queue,
                resources.duplicates.clone(),
                resources.contacts.clone(),
                memory,
                resources.control.clone(),
            )),
        }
    }
}
