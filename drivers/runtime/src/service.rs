//! Sets up an empty state machine with its request queue, handle and apply lane. After this step,
//! the code that builds a node no longer knows its type.

use std::any::Any;
use std::marker::PhantomData;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use synod_consensus::{Epoch, Index, StateMachine};
use synod_replica::Duties;

use crate::apply::Lane;
use crate::blobs::Store;
use crate::door::{Bell, Door, Face};
use crate::duties::Waker;
use crate::duties_port::Port;
use crate::groups::Place;
use crate::hosted::{HostedDuties, HostedState};
use crate::replica::{Attendance, Replica};
use crate::transport::contacts::Contacts;
use crate::twins::Twins;
use crate::user::{Common, GroupUser, User};
use crate::work::Works;
use crate::{Handle, NodeStatus, Reply};

/// The resources that a node gives to each state machine.
pub(crate) struct Surroundings {
    pub(crate) common: Common,
    pub(crate) bell: Arc<Bell>,
    pub(crate) store: Store,
    pub(crate) stopped: Arc<AtomicBool>,
    pub(crate) twins: Arc<Twins>,
    pub(crate) contacts: Arc<Contacts>,
}

/// The parts of a state machine that is ready for requests.
pub(crate) struct Opened {
    pub(crate) user: Box<dyn GroupUser>,
    pub(crate) lane: Arc<dyn Lane>,
    /// The published state, if the group is a log.
    pub(crate) face: Option<Arc<Face>>,
    /// A [`Handle`], or that of an engine that is no log.
    pub(crate) handle: Box<dyn Any + Send + Sync>,
}

/// A state machine before the first command, of whatever kind.
pub(crate) trait Service: Any + Send {
    /// Sets up the state machine for the group at `place`, and publishes its log's `status`, if
    /// any.
    fn open(
        self: Box<Self>,
        place: Place,
        status: Option<NodeStatus>,
        surroundings: &Surroundings,
    ) -> Opened;
}

/// An empty state machine of type `S`, with reply type `R` and leader duties `D`.
pub(crate) struct Empty<S: StateMachine, R, D: Duties<S>> {
    state: S,
    /// The connection to the server, if the duties are interactive.
    pub(crate) port: Option<Box<dyn Port<S, D>>>,
    reply: PhantomData<fn(R)>,
}

impl<S: StateMachine, R, D: Duties<S>> Empty<S, R, D> {
    pub(crate) fn new(state: S) -> Self {
        Self { state, port: None, reply: PhantomData }
    }
}

impl<S: HostedState, R: Reply<S>, D: HostedDuties<S>> Service for Empty<S, R, D> {
    fn open(
        self: Box<Self>,
        place: Place,
        status: Option<NodeStatus>,
        surroundings: &Surroundings,
    ) -> Opened {
        let status = status.expect("a state machine has a log");
        let Common { inbox, metrics, .. } = &surroundings.common;
        let replica = Replica::<S, R, D> {
            place,
            machine: synod_replica::Replica::new(self.state, Index::ZERO),
            epoch: Epoch(0),
            inbox: inbox.clone(),
            store: surroundings.store.clone(),
            metrics: metrics.clone(),
            answers: Vec::new(),
            writer: None,
            stopped: surroundings.stopped.clone(),
            attendance: Attendance::new(),
            port: self.port.map(|port| (port, Arc::new(Waker::new(place, inbox.clone())))),
        };
        let lane = Arc::new(Works::new(replica));
        let door = Arc::new(Door::<S, R>::new(place, surroundings.bell.clone(), status));
        let user = User::new(place, door.clone(), lane.clone(), surroundings.common.clone());
        Opened {
            user: Box::new(user),
            lane,
            face: Some(door.face().clone()),
            handle: Box::new(Handle::new(
                door,
                surroundings.twins.clone(),
                surroundings.contacts.clone(),
            )),
        }
    }
}
