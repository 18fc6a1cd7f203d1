//! The way to the engine and back.

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, mpsc};

use synod_engine::{GroupId, Sound, TaskId, Token};
use synod_node::Hosted;
use synod_runtime::solo::User;
use synod_runtime::{AnyNode, AnySeed, EngineHandle, Handle, NodeConfig, Oneshot};
use synod_store::{Answer, Batch, Call, Config, Error, Event, Request, Ring, Store, View};
use tokio::sync::oneshot;

use crate::metrics::Metrics;
use crate::{http, steward, worker};

/// The log of rings.
pub(crate) type Rings = Handle<Ring, Oneshot<Ring>>;

/// The group of the store's engine, and what is to be [opened](Dormant::open) once its node runs. Rows lie in `store`, in
/// the node's directory.
#[must_use]
pub fn seed(node: &NodeConfig, rings: GroupId, group: GroupId) -> (AnySeed, Dormant) {
    let (config, mail) = (Config::new(node.node, Sound), Mail::default());
    let (worker, batches) = mpsc::channel();
    let seed = AnySeed::engine::<Store, _>(group, config, Listener { mail: mail.clone(), worker });
    (
        seed.follows(rings),
        Dormant { dir: node.dir.join("store"), config, groups: (rings, group), mail, batches },
    )
}

/// A store whose node does not run yet.
pub struct Dormant {
    dir: PathBuf,
    config: Config,
    groups: (GroupId, GroupId),
    mail: Mail,
    batches: mpsc::Receiver<(TaskId, Batch)>,
}

impl Dormant {
    /// Sets it to work, in the current tokio runtime, and gives what the node is to show of it.
    ///
    /// # Panics
    /// If `node` does not host the two groups.
    #[must_use]
    pub fn open(self, node: &mut AnyNode) -> Hosted {
        let Self { dir, config, groups, mail, batches } = self;
        let rings: Rings = node.group(groups.0).expect("the node hosts the log of rings");
        let engine = node.engine(groups.1).expect("the node was started with the seed");
        mail.lock().metrics.register(&mut node.metrics);
        let server = Server { engine: engine.clone(), mail };
        let shown = http::shown(&server, rings.clone());
        tokio::spawn(async move {
            // A node that joins hosts all services, also those that its cluster has not.
            if rings.changes().wait_for(|status| !status.log.members.is_empty()).await.is_ok() {
                tokio::task::spawn_blocking(move || worker::work(&dir, config, batches, &engine));
                steward::attend(&server, &rings).await;
            }
        });
        shown
    }
}

/// What the engine's thread shares with the others.
#[derive(Clone, Default)]
struct Mail(Arc<Mutex<Waiting>>);

#[derive(Default)]
struct Waiting {
    last_token: u64,
    /// The engine answers every request, so none stays.
    callers: HashMap<Token, oneshot::Sender<Event>>,
    proposal: Option<Ring>,
    metrics: Metrics,
}

impl Mail {
    fn lock(&self) -> MutexGuard<'_, Waiting> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

struct Listener {
    mail: Mail,
    /// It never holds more than one batch.
    worker: mpsc::Sender<(TaskId, Batch)>,
}

impl User<Store> for Listener {
    fn told(&mut self, event: Event) {
        let mut waiting = self.mail.lock();
        let token = match event {
            Event::Propose(ring) => return waiting.proposal = Some(ring),
            Event::Answered(token, ref answer) => {
                waiting.metrics.count(answer);
                token
            }
            Event::Status(token, ref view) => {
                waiting.metrics.show(view);
                token
            }
        };
        let caller = waiting.callers.remove(&token);
        drop(waiting);
        // The client may have gone.
        caller.and_then(|caller| caller.send(event).ok());
    }

    fn start_task(&mut self, id: TaskId, batch: Batch) {
        // Without a worker the node is stopping.
        self.worker.send((id, batch)).ok();
    }
}

/// The running store. Clones are the same.
#[derive(Clone)]
pub(crate) struct Server {
    engine: EngineHandle<Store>,
    mail: Mail,
}

impl Server {
    /// The answer is dropped if too many requests wait.
    fn ask(&self, request: Request) -> oneshot::Receiver<Event> {
        let ((caller, answer), mut waiting) = (oneshot::channel(), self.mail.lock());
        waiting.last_token += 1;
        let token = Token(waiting.last_token);
        waiting.callers.insert(token, caller);
        drop(waiting);
        if self.engine.request(token, request).is_err() {
            self.mail.lock().callers.remove(&token);
        }
        answer
    }

    /// The call begins at once, before its answer is awaited.
    pub(crate) fn call(&self, call: Call) -> impl Future<Output = Result<Answer, Error>> + use<> {
        let answer = self.ask(Request::Call(call));
        async {
            let Ok(Event::Answered(_, answer)) = answer.await else { return Err(overloaded()) };
            answer
        }
    }

    pub(crate) async fn view(&self) -> Result<View, Error> {
        let Ok(Event::Status(_, view)) = self.ask(Request::Status).await else {
            return Err(overloaded());
        };
        Ok(view)
    }

    /// Tells the engine something that is told again and again, and so may be lost.
    pub(crate) fn notify(&self, request: Request) {
        self.engine.request(Token(0), request).ok();
    }

    pub(crate) fn take_proposal(&self) -> Option<Ring> {
        self.mail.lock().proposal.take()
    }
}

fn overloaded() -> Error {
    Error::Unavailable("the node is overloaded".into())
}
