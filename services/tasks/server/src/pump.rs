//! Carries inputs to the master, and its outputs to their links.

use std::collections::HashMap;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use synod_engine::{NodeId, SmallMap};
use synod_http::Security;
use synod_io::sync::lock;
use synod_io::{clock, random};
use synod_lifecycle::ClusterState;
use synod_runtime::{DutiesHandle, DutiesSender, DutiesSession, Handle, Oneshot};
use synod_tasks_core::master::{Input, Output};
use synod_tasks_core::{DutyInput, Event, Link, MasterClocks, Nodes, Reading, Replicated, ToAgent};
use tokio::sync::{Semaphore, mpsc, watch};
use tokio::time::sleep;

use crate::agents::{AgentIps, MAX_LINKS, Readers};
use crate::exec::Tickets;
use crate::forwarding::Forwarding;
use crate::probes::Probes;
use crate::scheduler::Paces;
use crate::watch::Watchers;

/// Maximum queued inputs. Further senders wait.
pub(crate) const MAX_INPUTS: usize = 256;
/// Maximum outputs that are delivered while the table of links is locked.
const MAX_DELIVERED: usize = 1_024;
/// Longest time between two checks for a step of the wall clock.
const CLOCK_INTERVAL: Duration = Duration::from_secs(1);
/// A link whose reader is further behind is closed.
const MAX_QUEUED_BYTES: usize = 64 << 20;
/// Queue size above which messages between schedulers and executors are dropped. Their delivery is
/// not guaranteed.
const MAX_MESSAGE_QUEUED_BYTES: usize = 8 << 20;
/// Maximum streams of schedulers and operators. Each is a request in flight, and the node must keep
/// slots for other requests.
const MAX_STREAMS: usize = 512;

/// The server's connection to the duties that run the master.
pub(crate) type MasterHandle = DutiesHandle<DutyInput, (Link, Output)>;

/// State shared by all routes.
pub(crate) struct Front {
    pub(crate) me: NodeId,
    addresses: SmallMap<NodeId, String>,
    pub(crate) group: Handle<Replicated, Oneshot<Replicated>>,
    pub(crate) cluster: watch::Sender<ClusterState>,
    /// The HTTP addresses of the members, for agents.
    pub(crate) masters: watch::Sender<Vec<String>>,
    /// Whether this node runs the master.
    pub(crate) leading: watch::Sender<bool>,
    /// Knows the users. Set before the node serves requests.
    pub(crate) security: OnceLock<Arc<Security>>,
    inbox: mpsc::Sender<Input>,
    outlets: Mutex<HashMap<u64, Outlet>>,
    pub(crate) readers: Readers,
    pub(crate) agent_ips: AgentIps,
    pub(crate) forwarding: Forwarding,
    pub(crate) probes: Probes,
    pub(crate) tickets: Tickets,
    pub(crate) paces: Paces,
    pub(crate) watchers: Watchers,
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

impl Front {
    /// Returns the shared state, and the queue of inputs for [`pump`](Self::pump).
    pub(crate) fn new(
        me: NodeId,
        addresses: SmallMap<NodeId, String>,
        group: Handle<Replicated, Oneshot<Replicated>>,
    ) -> (Arc<Self>, mpsc::Receiver<Input>) {
        let (inbox, inputs) = mpsc::channel(MAX_INPUTS);
        let front = Arc::new(Self {
            me,
            addresses,
            group,
            cluster: watch::Sender::default(),
            masters: watch::Sender::default(),
            leading: watch::Sender::new(false),
            security: OnceLock::new(),
            inbox,
            outlets: Mutex::default(),
            readers: Readers::default(),
            agent_ips: AgentIps::default(),
            forwarding: Forwarding::default(),
            probes: Probes::default(),
            tickets: Tickets::default(),
            paces: Paces::default(),
            watchers: Watchers::default(),
            links: Arc::new(Semaphore::new(MAX_LINKS)),
            streams: Arc::new(Semaphore::new(MAX_STREAMS)),
            renderers: Arc::new(Semaphore::new(2)),
        });
        (front, inputs)
    }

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

    /// Returns an input for the master if the nodes differ from `sent`, and updates `sent`.
    pub(crate) fn changed_nodes(&self, sent: &mut Arc<Nodes>) -> Option<Input> {
        let nodes = self.nodes();
        (nodes != **sent).then(|| {
            *sent = Arc::new(nodes);
            self.update_masters();
            Input::Nodes(sent.clone())
        })
    }

    fn nodes(&self) -> Nodes {
        let members = self.group.status().log.members;
        let members = members.iter().map(|member| {
            (member.node, member.contact.as_ref().map(|contact| contact.incarnation))
        });
        let cluster = self.cluster.borrow();
        let restarting = cluster.restarting.keys().copied();
        Nodes {
            members: members.collect(),
            draining: cluster.draining.clone(),
            restarting: restarting.filter(|node| cluster.is_restarting(*node)).collect(),
            level: cluster.level,
        }
    }

    /// A new link. Its number is random, since that of a scheduler's stream is its stream id.
    pub(crate) fn open(self: &Arc<Self>, is_lasting: bool) -> Session {
        let (link, (sender, outputs)) = (Link(random::u64()), mpsc::unbounded_channel());
        let queued_bytes = Arc::<AtomicUsize>::default();
        lock(&self.outlets).insert(link.0, Outlet { sender, queued_bytes: queued_bytes.clone() });
        Session { link, front: self.clone(), outputs, first: None, queued_bytes, is_lasting }
    }

    pub(crate) async fn send(&self, input: Input) {
        // The pump ends only with the node, and then no caller waits for an answer.
        self.inbox.send(input).await.ok();
    }

    /// Makes one request; `None` if the master was lost before it answered.
    pub(crate) async fn ask(self: &Arc<Self>, input: impl FnOnce(Link) -> Input) -> Option<Output> {
        let mut session = self.open(false);
        self.send(input(session.link)).await;
        session.next().await
    }

    /// Serves each run of the duties on this node, until the node stops.
    pub(crate) async fn pump(
        self: Arc<Self>,
        mut master: MasterHandle,
        mut inbox: mpsc::Receiver<Input>,
    ) {
        let mut clocks = MasterClocks::default();
        loop {
            tokio::select! {
                session = master.next_session() => {
                    let Some(mut session) = session else { return };
                    let sender = session.sender();
                    tokio::select! {
                        _ = self.send_inputs(&sender, &mut inbox, &mut clocks) => {}
                        () = self.deliver_outputs(&mut session) => {}
                    }
                }
                // This input was sent just before the master stopped.
                _ = inbox.recv() => {}
            }
            self.stop_leading();
        }
    }

    /// Starts a master, and sends it all inputs and every change of the nodes. Returns when the run
    /// of the duties has ended, or must end because the wall clock has stepped.
    async fn send_inputs(
        &self,
        master: &DutiesSender<DutyInput>,
        inbox: &mut mpsc::Receiver<Input>,
        clocks: &mut MasterClocks,
    ) -> Option<()> {
        let now = || Reading { wall_ms: clock::now_ms(), steady_ms: clock::steady_ms() };
        for input in clocks.start(random::u64(), now()) {
            master.send(input).await.ok()?;
        }
        self.start_leading();
        let (mut status, mut cluster) = (self.group.changes(), self.cluster.subscribe());
        let (mut sent_nodes, mut inputs) = (Arc::default(), Vec::new());
        while !clocks.has_stepped(now()) {
            for input in self.changed_nodes(&mut sent_nodes).into_iter().chain(inputs.drain(..)) {
                master.send(DutyInput::Master(input)).await.ok()?;
            }
            tokio::select! {
                _ = inbox.recv_many(&mut inputs, MAX_INPUTS) => {}
                changed = status.changed() => changed.ok()?,
                changed = cluster.changed() => changed.ok()?,
                () = sleep(CLOCK_INTERVAL) => {}
            }
        }
        tracing::warn!("the wall clock has stepped, so the master of tasks starts again");
        Some(())
    }

    /// Delivers the master's outputs until the run of the duties has ended.
    async fn deliver_outputs(&self, session: &mut DutiesSession<DutyInput, (Link, Output)>) {
        let mut outputs = Vec::new();
        while session.recv_many(&mut outputs, MAX_DELIVERED).await > 0 {
            for closed in self.deliver(std::mem::take(&mut outputs)) {
                self.send(closed).await;
            }
        }
    }

    pub(crate) fn start_leading(&self) {
        tracing::info!("this node is the master of tasks");
        self.leading.send_replace(true);
    }

    /// Closes all links, so that clients look for the next master.
    pub(crate) fn stop_leading(&self) {
        if self.leading.send_replace(false) {
            tracing::info!("this node is no longer the master of tasks");
        }
        lock(&self.outlets).clear();
        self.forwarding.routes.send_replace(None);
    }

    /// Queues outputs on their links. Returns `Closed` inputs for links that are too far behind.
    pub(crate) fn deliver(&self, outputs: Vec<(Link, Output)>) -> Vec<Input> {
        let (mut outlets, mut closed) = (lock(&self.outlets), Vec::new());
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

/// The approximate number of bytes that an output keeps alive.
fn weight(output: &Output) -> usize {
    256 + match output {
        Output::Agent(ToAgent::Message { data, .. })
        | Output::Event(Event::Message { data, .. }) => data.len(),
        Output::Agent(ToAgent::Launch(launch)) => {
            launch.tasks.iter().map(|(_, json)| json.len()).sum()
        }
        Output::Event(Event::Update { status, .. }) => status.more.as_deref().map_or(0, str::len),
        Output::Event(Event::Offers(offers)) => 256 * offers.len(),
        Output::Event(Event::InverseOffers(offers)) => 128 * offers.len(),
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

    /// Whether another output is queued.
    pub(crate) fn has_more(&self) -> bool {
        !self.outputs.is_empty()
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        let (front, link) = (self.front.clone(), self.link);
        lock(&front.outlets).remove(&link.0);
        front.paces.forget(link);
        front.forwarding.forget(link);
        if self.is_lasting {
            tokio::spawn(async move { front.send(Input::Closed(link)).await });
        }
    }
}
