//! Carries inputs to the master in turns, and its outputs to the links that they are for.

use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use synod_consensus::Outcome;
use synod_engine::NodeId;
use synod_lifecycle::ClusterState;
use synod_runtime::{Handle, Oneshot};
use synod_tasks::master::{Input, Output, TICK_MS, Turn};
use synod_tasks::{Event, Link, Nodes, Replicated, ToAgent};
use synod_tasks_client::{now_ms, random};
use tokio::sync::{Semaphore, mpsc, watch};
use tokio::time::{sleep, timeout};

use crate::agents::{MAX_LINKS, Readers};
use crate::scheduler::Paces;

/// Maximum inputs queued for a turn. Further senders wait.
const MAX_INPUTS: usize = 256;
/// A link whose reader is further behind is closed.
const MAX_QUEUED_BYTES: usize = 64 << 20;
/// Queue size above which messages between schedulers and executors are dropped. Their delivery is
/// not guaranteed.
const MAX_MESSAGE_QUEUED_BYTES: usize = 8 << 20;
/// Maximum streams of schedulers and operators. Each is a request in flight, and the node must keep
/// slots for other requests.
const MAX_STREAMS: usize = 512;
/// Delay before the next turn while the master holds outputs that wait for the log.
const SOON: Duration = Duration::from_millis(1);

/// State shared by all routes.
pub(crate) struct Front {
    pub(crate) me: NodeId,
    addresses: BTreeMap<NodeId, String>,
    pub(crate) group: Handle<Replicated, Oneshot<Replicated>>,
    pub(crate) cluster: Mutex<ClusterState>,
    /// The HTTP addresses of the members, for agents.
    pub(crate) masters: watch::Sender<Vec<String>>,
    /// Whether this node has a master that takes turns.
    pub(crate) leading: watch::Sender<bool>,
    inbox: mpsc::Sender<Input>,
    outlets: Mutex<HashMap<u64, Outlet>>,
    pub(crate) readers: Readers,
    pub(crate) paces: Paces,
    pub(crate) links: Arc<Semaphore>,
    pub(crate) streams: Arc<Semaphore>,
    /// Limits how many views are rendered at once, however many clients poll.
    pub(crate) renderers: Arc<Semaphore>,
}

struct Outlet {
    sender: mpsc::UnboundedSender<Output>,
    queued_bytes: Arc<AtomicUsize>,
}

/// The server's end of one link. The master is notified when it is dropped.
pub(crate) struct Session {
    pub(crate) link: Link,
    front: Arc<Front>,
    outputs: mpsc::UnboundedReceiver<Output>,
    /// An output that was already taken from `outputs`.
    first: Option<Output>,
    queued_bytes: Arc<AtomicUsize>,
    /// Whether the master keeps state for this link.
    is_lasting: bool,
}

pub(crate) fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Front {
    pub(crate) fn start(
        me: NodeId,
        addresses: BTreeMap<NodeId, String>,
        group: Handle<Replicated, Oneshot<Replicated>>,
    ) -> Arc<Self> {
        let (inbox, inputs) = mpsc::channel(MAX_INPUTS);
        let front = Arc::new(Self {
            me,
            addresses,
            group,
            cluster: Mutex::default(),
            masters: watch::Sender::default(),
            leading: watch::Sender::new(false),
            inbox,
            outlets: Mutex::default(),
            readers: Readers::default(),
            paces: Paces::default(),
            links: Arc::new(Semaphore::new(MAX_LINKS)),
            streams: Arc::new(Semaphore::new(MAX_STREAMS)),
            renderers: Arc::new(Semaphore::new(2)),
        });
        tokio::spawn(front.clone().pump(inputs));
        front
    }

    /// The HTTP address of a node.
    pub(crate) fn address(&self, node: NodeId) -> Option<String> {
        self.group.http_address(node).or_else(|| self.addresses.get(&node).cloned())
    }

    /// Notifies the agents if the members or their addresses have changed. This node comes last: an agent uses the list
    /// when it has lost this node.
    pub(crate) fn update_masters(&self) {
        let members = self.group.status().log.members;
        let others = members.iter().map(|member| member.node).filter(|node| *node != self.me);
        let all: Vec<_> = others.chain([self.me]).filter_map(|node| self.address(node)).collect();
        self.masters.send_if_modified(|masters| std::mem::replace(masters, all) != *masters);
    }

    fn nodes(&self) -> Nodes {
        let members = self.group.status().log.members;
        let members = members.iter().map(|member| {
            (member.node, member.contact.as_ref().map(|contact| contact.incarnation))
        });
        let cluster = locked(&self.cluster);
        let restarting = cluster.restarting.keys().copied();
        Nodes {
            members: members.collect(),
            draining: cluster.draining.clone(),
            restarting: restarting.filter(|node| cluster.is_restarting(*node)).collect(),
        }
    }

    /// A new link. Its number is random, since that of a scheduler's stream is its stream id.
    pub(crate) fn open(self: &Arc<Self>, is_lasting: bool) -> Session {
        let (link, (sender, outputs)) = (Link(random()), mpsc::unbounded_channel());
        let queued_bytes = Arc::<AtomicUsize>::default();
        locked(&self.outlets).insert(link.0, Outlet { sender, queued_bytes: queued_bytes.clone() });
        Session { link, front: self.clone(), outputs, first: None, queued_bytes, is_lasting }
    }

    pub(crate) async fn send(&self, input: Input) {
        // The pump ends with the node, and then nobody waits for an answer.
        self.inbox.send(input).await.ok();
    }

    /// Makes one request; `None` if the master was lost before it answered.
    pub(crate) async fn ask(self: &Arc<Self>, input: impl FnOnce(Link) -> Input) -> Option<Output> {
        let mut session = self.open(false);
        self.send(input(session.link)).await;
        session.next().await
    }

    async fn pump(self: Arc<Self>, mut inputs: mpsc::Receiver<Input>) {
        let mut leadership = self.group.leader_changes();
        loop {
            if leadership.borrow_and_update().reign().is_some() {
                // A turn that reaches a follower waits until that node has caught up, which a node
                // with a full disk never does.
                let deposed = async {
                    leadership.wait_for(|leadership| leadership.reign().is_none()).await.ok();
                };
                tokio::select! {
                    () = self.lead(&mut inputs) => {}
                    () = deposed => {}
                }
                if self.leading.send_replace(false) {
                    tracing::info!("this node is the master of tasks no more");
                }
                locked(&self.outlets).clear();
                sleep(5 * SOON).await;
                continue;
            }
            tokio::select! {
                changed = leadership.changed() => if changed.is_err() { return },
                // This input was sent just before the master stopped.
                _ = inputs.recv() => locked(&self.outlets).clear(),
            }
        }
    }

    /// Runs one incarnation of the master, until a turn is not taken.
    async fn lead(&self, inbox: &mut mpsc::Receiver<Input>) {
        let (life, mut is_first, mut inputs) = (random(), true, Vec::new());
        let mut sent_nodes = Arc::default();
        loop {
            let nodes = self.nodes();
            if nodes != *sent_nodes {
                sent_nodes = Arc::new(nodes);
                inputs.insert(0, Input::Nodes(sent_nodes.clone()));
                self.update_masters();
            }
            let turn = Turn { life, is_first, now_ms: now_ms(), inputs };
            let Outcome::Done(Some(told)) = self.group.query(Some(Arc::new(turn))).await else {
                return;
            };
            if is_first {
                tracing::info!("this node is the master of tasks");
                self.leading.send_replace(true);
            }
            (is_first, inputs) = (false, self.deliver(told.outputs));
            let patience = if told.is_holding { SOON } else { Duration::from_millis(TICK_MS) };
            timeout(patience, inbox.recv_many(&mut inputs, MAX_INPUTS)).await.ok();
        }
    }

    /// Queues outputs on their links. Returns `Closed` inputs for links that are too far behind.
    fn deliver(&self, outputs: Vec<(Link, Output)>) -> Vec<Input> {
        let (mut outlets, mut closed) = (locked(&self.outlets), Vec::new());
        for (link, output) in outputs {
            let Some(outlet) = outlets.get(&link.0) else { continue };
            let queued_bytes = outlet.queued_bytes.load(Relaxed);
            match output {
                Output::Close => drop(outlets.remove(&link.0)),
                Output::Agent(ToAgent::Message { .. }) | Output::Event(Event::Message { .. })
                    if queued_bytes > MAX_MESSAGE_QUEUED_BYTES => {}
                // Dropped, since the update is repeated until acknowledged. Otherwise a scheduler
                // that has missed much would be disconnected each time.
                Output::Event(Event::Update { status, .. })
                    if status.uuid.is_some() && queued_bytes > MAX_QUEUED_BYTES / 2 => {}
                _ if queued_bytes > MAX_QUEUED_BYTES => {
                    outlets.remove(&link.0);
                    closed.push(Input::Closed(link));
                }
                output => {
                    outlet.queued_bytes.fetch_add(weight(&output), Relaxed);
                    // The session may just be ending.
                    outlet.sender.send(output).ok();
                }
            }
        }
        closed
    }
}

/// About how much memory an output keeps alive.
fn weight(output: &Output) -> usize {
    256 + match output {
        Output::Agent(ToAgent::Message { data, .. })
        | Output::Event(Event::Message { data, .. }) => data.len(),
        Output::Agent(ToAgent::Launch(launch)) => {
            launch.tasks.iter().map(|(_, json)| json.len()).sum()
        }
        Output::Event(Event::Update { status, .. }) => status.more.as_deref().map_or(0, str::len),
        Output::Event(Event::Offers(offers)) => 256 * offers.len(),
        _ => 0,
    }
}

impl Session {
    /// The next output; `None` once the link is closed. Safe to cancel.
    pub(crate) async fn next(&mut self) -> Option<Output> {
        if self.first.is_some() {
            return self.first.take();
        }
        let output = self.outputs.recv().await?;
        self.queued_bytes.fetch_sub(weight(&output), Relaxed);
        Some(output)
    }

    /// Waits for the first output, and leaves it to be the next.
    pub(crate) async fn begin(&mut self) {
        self.first = self.next().await;
    }

    /// Whether an output is there already.
    pub(crate) fn has_more(&self) -> bool {
        !self.outputs.is_empty()
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        let (front, link) = (self.front.clone(), self.link);
        locked(&front.outlets).remove(&link.0);
        front.paces.forget(link);
        if self.is_lasting {
            tokio::spawn(async move { front.send(Input::Closed(link)).await });
        }
    }
}
