//! Starts the store's engine, and routes requests and events to and from it.

use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, mpsc};

use synod_engine::{GroupId, TaskId, Token};
use synod_http::Hosted;
use synod_io::sync::lock;
use synod_lifecycle::ClusterState;
use synod_runtime::solo::User;
use synod_runtime::{AnyNode, AnySeed, EngineHandle, Handle, NodeConfig, Oneshot, Unfit};
use synod_store_core::{
    Batch, Config, Error, Event, Request, Ring, RingProposer, Store, TimedAnswer, TimedCall, View,
};
use tokio::sync::Notify;

use crate::callers::Callers;
use crate::damage::Damage;
use crate::lifecycle::{History, StoreLifecycle};
use crate::metrics::Metrics;
use crate::relay::{self, ProposerHandle};
use crate::space::Volume;
use crate::survivors::Survivors;
use crate::worker::{Condition, Worker};
use crate::{http, monitor};

pub(crate) type Rings = Handle<Ring, Oneshot<Ring>>;

/// Returns the seed of the engine's group, and a store to [open](Dormant::open) once the node runs.
/// Rows are kept in `store` in the node's directory.
/// The engine proposes rings through the leader duties of the log whose seed is `log`.
pub(crate) fn seed(
    node: &NodeConfig,
    log: &mut AnySeed,
    (rings, group): (GroupId, GroupId),
) -> (AnySeed, Dormant) {
    let proposer = log.connect_duties::<Ring, Oneshot<Ring>, RingProposer>();
    let (config, mail) = (Config::new(node.node), Mail::default());
    mail.lock().node_dir.clone_from(&node.dir);
    let volume = Volume::of(node);
    let (worker, batches) = mpsc::channel();
    let seed = AnySeed::engine::<Store, _>(group, config, Listener { mail: mail.clone(), worker });
    (
        seed.follows(rings).contains_panics(),
        Dormant {
            volume,
            survivors: Survivors::read(&node.dir),
            config,
            groups: (rings, group),
            mail,
            batches,
            proposer: proposer.expect("the log of rings has a proposer"),
        },
    )
}

/// A store whose node does not run yet.
pub(crate) struct Dormant {
    volume: Volume,
    survivors: Survivors,
    config: Config,
    groups: (GroupId, GroupId),
    mail: Mail,
    batches: mpsc::Receiver<(TaskId, Batch)>,
    proposer: ProposerHandle,
}

impl Dormant {
    /// Starts the store on the current tokio runtime, and returns its service for the node's HTTP
    /// server.
    ///
    /// # Panics
    /// If `node` does not host the two groups.
    pub(crate) fn open(self, node: &mut AnyNode) -> Hosted {
        let Self { volume, survivors, config, groups, mail, batches, proposer } = self;
        let rings: Rings = node.group(groups.0).expect("the node hosts the log of rings");
        let engine = node.engine(groups.1).expect("the node was started with the seed");
        mail.lock().metrics.register(&mut node.metrics);
        let server = Server {
            engine: engine.clone(),
            rings: rings.clone(),
            mail,
            survivors: survivors.into(),
        };
        let lifecycle = StoreLifecycle { server: server.clone(), rings: rings.clone() };
        let shown = http::shown(&server, rings.clone()).with_lifecycle(lifecycle);
        synod_io::task::spawn(async move {
            // A node that joins hosts all services, also those that its cluster has not.
            if rings.changes().wait_for(|status| !status.log.members.is_empty()).await.is_ok() {
                let worker = Worker::new(config, volume, server.mail.clone());
                let log = rings.clone();
                synod_io::task::spawn_blocking(move || worker.run(&batches, &engine, &log));
                tokio::join!(
                    monitor::run(&server, &rings),
                    relay::pass_rings(&server, &rings),
                    relay::pass_proposals(&server, proposer),
                );
            }
        });
        shown
    }
}

/// The state that the engine's thread shares with other threads.
#[derive(Clone, Default)]
pub(crate) struct Mail(Arc<Mutex<Shared>>);

#[derive(Default)]
pub(crate) struct Shared {
    callers: Callers<Event>,
    /// The newest ring that the engine was given.
    pub(crate) ring: Ring,
    /// The newest ring that the engine has proposed, and the signal that there is one.
    proposal: Option<Ring>,
    proposed: Arc<Notify>,
    metrics: Metrics,
    /// `None` until the node has caught up with the cluster's state. The store moves no data until
    /// then, since it could give rows back to a draining node.
    pub(crate) cluster: Option<ClusterState>,
    /// Whether the node knows that it is no member.
    pub(crate) is_removed: bool,
    /// Whether a fault of the node takes its rows out of service.
    pub(crate) has_fault: bool,
    pub(crate) node_dir: PathBuf,
    pub(crate) condition: Condition,
    pub(crate) damage: Damage,
    pub(crate) history: History,
}

impl Mail {
    /// The cluster's state, once the node has caught up with it.
    pub(crate) fn cluster(&self) -> Option<ClusterState> {
        self.lock().cluster.clone()
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, Shared> {
        lock(&self.0)
    }
}

struct Listener {
    mail: Mail,
    /// The channel to the worker. Holds at most one batch.
    worker: mpsc::Sender<(TaskId, Batch)>,
}

impl User<Store> for Listener {
    fn told(&mut self, event: Event) {
        let mut waiting = self.mail.lock();
        let token = match event {
            Event::Propose(ring) => {
                waiting.proposal = Some(ring);
                return waiting.proposed.notify_one();
            }
            Event::Answered(token, ref answer) => {
                waiting.metrics.count(answer);
                token
            }
            Event::Status(token, ref view) => {
                waiting.metrics.show(view);
                token
            }
        };
        let complete = waiting.callers.answer(token, event);
        drop(waiting);
        if let Some(complete) = complete {
            complete.wake();
        }
    }

    fn start_task(&mut self, id: TaskId, batch: Batch) {
        // Without a worker the node is stopping.
        self.worker.send((id, batch)).ok();
    }
}

#[derive(Clone)]
pub(crate) struct Server {
    engine: EngineHandle<Store>,
    pub(crate) rings: Rings,
    pub(crate) mail: Mail,
    pub(crate) survivors: Arc<Survivors>,
}

impl Server {
    /// Sends a request that has `count` answers. There are none if too many requests wait, or the
    /// service has stopped.
    fn ask(&self, request: Request, count: usize) -> impl Future<Output = Vec<Event>> + use<> {
        let (token, answers) = self.mail.lock().callers.add(count);
        let is_stopped = self.rings.health().fault() == Some(Unfit::Stopped);
        if is_stopped || self.engine.request(token, request).is_err() {
            self.mail.lock().callers.remove(token);
        }
        answers
    }

    /// Performs independent calls, and returns their results in the same order.
    pub(crate) async fn call_all(&self, calls: Vec<TimedCall>) -> Vec<Result<TimedAnswer, Error>> {
        let are_known = {
            let ring = &self.mail.lock().ring;
            calls.iter().all(|timed| ring.keyspace(&timed.call.keyspace).is_some())
        };
        if !are_known || self.admit().is_err() {
            let begun = Vec::from_iter(calls.into_iter().map(|timed| self.call(timed)));
            let mut results = Vec::new();
            for call in begun {
                results.push(call.await);
            }
            return results;
        }

        // A batch wakes the engine's thread only once, so its messages to a peer share packets.
        let count = calls.len();
        if count == 0 {
            return Vec::new();
        }
        let mut events = self.ask(Request::Calls(calls), count).await.into_iter();
        (0..count).map(|_| result(events.next())).collect()
    }

    /// The call begins at once, before its answer is awaited.
    pub(crate) fn call(
        &self,
        timed: TimedCall,
    ) -> impl Future<Output = Result<TimedAnswer, Error>> + use<> {
        let is_known = self.mail.lock().ring.keyspace(&timed.call.keyspace).is_some();
        let retry = (!is_known).then(|| (self.clone(), timed.clone()));
        let answer = self.call_once(timed);
        async {
            match (answer.await, retry) {
                // The keyspace may be so new that this node does not know it. Nothing has changed yet.
                (Err(Error::Invalid(_)), Some((server, timed)))
                    if server.learn_keyspace(&timed.call.keyspace).await =>
                {
                    server.call_once(timed).await
                }
                (answer, _) => answer,
            }
        }
    }

    fn call_once(
        &self,
        timed: TimedCall,
    ) -> impl Future<Output = Result<TimedAnswer, Error>> + use<> {
        let answers = self.admit().map(|()| self.ask(Request::Call(timed), 1));
        async { result(answers?.await.pop()) }
    }

    fn admit(&self) -> Result<(), Error> {
        // No member would ever read a write to a removed node, or update its rows.
        if self.mail.lock().is_removed {
            return Err(Error::Unavailable("this node is no member of the cluster".into()));
        }
        Ok(())
    }

    pub(crate) async fn view(&self) -> Result<View, Error> {
        let answer = tokio::select! {
            biased;
            () = self.rings.health().stopped() => {
                return Err(Error::Unavailable(Unfit::Stopped.to_string()));
            }
            mut answers = self.ask(Request::Status, 1) => answers.pop(),
        };
        let Some(Event::Status(_, view)) = answer else {
            return Err(overloaded());
        };
        Ok(view)
    }

    /// Sends the engine a request that has no answer. Returns false if too many requests wait.
    pub(crate) fn notify(&self, request: Request) -> bool {
        self.engine.request(Token(0), request).is_ok()
    }

    pub(crate) fn discard_proposal(&self) {
        self.mail.lock().proposal = None;
    }

    /// Waits until the engine proposes a ring. Safe to cancel.
    pub(crate) async fn next_proposal(&self) -> Ring {
        let proposed = self.mail.lock().proposed.clone();
        loop {
            if let Some(ring) = self.mail.lock().proposal.take() {
                return ring;
            }
            proposed.notified().await;
        }
    }
}

fn result(event: Option<Event>) -> Result<TimedAnswer, Error> {
    let Some(Event::Answered(_, result)) = event else { return Err(overloaded()) };
    result
}

fn overloaded() -> Error {
    Error::Unavailable("the node is overloaded".into())
}
