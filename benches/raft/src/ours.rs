//! The synod side: three `Raft` engines on one thread, each in the `Host` that production nodes
//! use. Messages are function calls, disk writes complete immediately, and every node applies every
//! command.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use synod_consensus::{Event, Output, Payload, Request, Role, Task};
use synod_engine::{Blob, Engine, Input, Instant, NodeId, Position, Random, TaskId, Token};
use synod_raft::{Config, Message, Raft, Record};
use synod_runtime::host::{Host, Outlets};
use tokio::sync::{Notify, oneshot};
use tokio::task::{LocalSet, spawn_local, yield_now};

use crate::load::{Found, Shape, client, measure};
use crate::tally::Tally;

const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

/// A client's write that has not been proposed yet.
struct Call {
    command: Bytes,
    reply: oneshot::Sender<()>,
}

/// The queue of writes from the clients to the task that owns the engines.
#[derive(Default)]
struct RequestQueue {
    calls: RefCell<Vec<Call>>,
    wake: Notify,
}

impl RequestQueue {
    fn enter(&self, call: Call) {
        let mut calls = self.calls.borrow_mut();
        calls.push(call);
        if calls.len() == 1 {
            self.wake.notify_one();
        }
    }
}

/// Receives one node's effects and holds its state machine.
#[derive(Default)]
struct Memory {
    sent: Vec<(NodeId, Message)>,
    tasks: Vec<TaskId>,
    state: Tally,
    applied: u64,
    leads: bool,
    waiting: Waiting,
}

/// A slab of reply channels for pending proposals, indexed by token.
#[derive(Default)]
struct Waiting {
    places: Vec<Option<oneshot::Sender<()>>>,
    free: Vec<u64>,
}

impl Waiting {
    fn insert(&mut self, reply: oneshot::Sender<()>) -> Token {
        match self.free.pop() {
            Some(place) => {
                self.places[place as usize] = Some(reply);
                Token(place)
            }
            None => {
                self.places.push(Some(reply));
                Token(self.places.len() as u64 - 1)
            }
        }
    }

    fn remove(&mut self, token: Token) -> oneshot::Sender<()> {
        self.free.push(token.0);
        self.places[token.0 as usize].take().expect("every proposal ends once")
    }
}

impl Outlets<Raft> for Memory {
    fn persist(&mut self, _: Position, _: Record) {
        // Nothing is stored: the engine keeps its own log in memory.
    }

    fn send(&mut self, to: NodeId, message: Message) {
        self.sent.push((to, message));
    }

    fn start(&mut self, id: TaskId, task: Task) {
        match task {
            Task::Snapshot => self.tasks.push(id),
            Task::ReadLog { .. } => panic!("no follower is late here"),
        }
    }

    fn emit(&mut self, event: Event) {
        match event {
            Event::Committed { batch, own } => {
                for payload in batch.payloads() {
                    if let Payload::Command(command) = payload {
                        self.state.apply(command);
                    }
                }
                self.applied = batch.last().0;
                for (_, token) in own {
                    let reply = self.waiting.remove(token);
                    reply.send(()).expect("clients wait for their answers");
                }
            }
            Event::Leadership { role, .. } => self.leads = role == Role::Leader,
            Event::Refused { .. } | Event::Unknown { .. } => {
                panic!("nothing is refused or lost here: {event}")
            }
            // The benchmark has no reads, snapshot installs or membership changes.
            _ => {}
        }
    }
}

/// A node with its incoming messages.
struct Node {
    host: Host<Raft>,
    memory: Memory,
    inbox: Vec<(NodeId, Message)>,
    reported_applied: u64,
}

impl Node {
    fn new(node: NodeId) -> Self {
        let others = NODES.into_iter().filter(|other| *other != node).collect();
        // Use openraft's default snapshot interval, so that both logs fit the same CPU caches.
        let mut config = Config::new(node, NODES);
        config.bounds.snapshot_every = 5_000;
        config.bounds.max_cached_log_bytes = 5_000 * 256;
        let engine = Raft::new(config);
        let host = Host::new(node, others, engine, Random::new(node.0));
        Self { host, memory: Memory::default(), inbox: Vec::new(), reported_applied: 0 }
    }

    fn is_idle(&self) -> bool {
        self.inbox.is_empty() && self.memory.tasks.is_empty()
    }

    /// Steps the engine through its pending inputs, flushes it, and reports all records durable.
    fn batch(&mut self, now: Instant) {
        for (from, message) in self.inbox.drain(..) {
            self.host.step(now, Input::Message { from, message });
        }
        for id in std::mem::take(&mut self.memory.tasks) {
            let index = synod_consensus::Index(self.memory.applied);
            let blob = Blob { id: index.0, size_bytes: 16, checksum: 0 };
            let output = Output::Snapshot { index, blob };
            self.host.step(now, Input::TaskDone { id, output });
        }
        if self.memory.applied > self.reported_applied {
            self.reported_applied = self.memory.applied;
            self.host.step(now, Input::Applied(self.reported_applied));
        }
        self.host.flush(now, &mut self.memory);
        self.host.durable(now, self.host.persisted(), &mut self.memory);
    }
}

/// The three nodes and their shared clock.
struct Cluster {
    nodes: [Node; 3],
    clock: std::time::Instant,
}

impl Cluster {
    fn start() -> Self {
        let mut cluster = Self { nodes: NODES.map(Node::new), clock: std::time::Instant::now() };
        let now = cluster.now();
        for node in &mut cluster.nodes {
            node.host.step(now, Input::Start);
            node.batch(now);
        }
        while cluster.leader().is_none() {
            std::thread::sleep(Duration::from_millis(1));
            cluster.turn(&mut Vec::new());
        }
        cluster
    }

    fn now(&self) -> Instant {
        Instant::START + self.clock.elapsed()
    }

    fn leader(&self) -> Option<usize> {
        self.nodes.iter().position(|node| node.memory.leads)
    }

    /// Fires due timers, proposes `calls` as one batch, and delivers messages until all nodes are
    /// idle.
    fn turn(&mut self, calls: &mut Vec<Call>) {
        let now = self.now();
        for node in &mut self.nodes {
            if node.host.fire(now, &mut node.memory) > 0 {
                node.batch(now);
            }
        }
        if let Some(leader) = self.leader()
            && !calls.is_empty()
        {
            let node = &mut self.nodes[leader];
            for Call { command, reply } in calls.drain(..) {
                let token = node.memory.waiting.insert(reply);
                node.host.step(now, Input::Request { token, request: Request::Propose(command) });
            }
            node.batch(now);
        }
        while self.deliver() {
            for node in self.nodes.iter_mut().filter(|node| !node.is_idle()) {
                node.batch(now);
            }
        }
    }

    /// Moves sent messages to their recipients' inboxes. Returns whether any node has work.
    fn deliver(&mut self) -> bool {
        for (place, from) in NODES.into_iter().enumerate() {
            let mut sent = std::mem::take(&mut self.nodes[place].memory.sent);
            for (to, message) in sent.drain(..) {
                self.nodes[to.0 as usize - 1].inbox.push((from, message));
            }
            self.nodes[place].memory.sent = sent;
        }
        !self.nodes.iter().all(Node::is_idle)
    }
}

/// Measures one run of synod.
pub(crate) fn run(shape: Shape) -> Found {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build();
    let runtime = runtime.expect("a runtime of one thread");
    let cluster = Rc::new(RefCell::new(Cluster::start()));
    let requests = Rc::new(RequestQueue::default());
    LocalSet::new().block_on(&runtime, async {
        let core = spawn_local(serve(cluster.clone(), requests.clone()));
        let (per_second, answered) = measure(shape, |number, clock| {
            let requests = requests.clone();
            let write = move |command| {
                let requests = requests.clone();
                let (reply, answer) = oneshot::channel();
                async move {
                    requests.enter(Call { command, reply });
                    answer.await.expect("the leader answers");
                }
            };
            let task = spawn_local(client(number, shape.value_bytes, clock, write));
            async { task.await.expect("a client does not fail") }
        })
        .await;
        core.abort();
        yield_now().await;
        // Followers learn the final commit index from the next heartbeat.
        while cluster.borrow().nodes.iter().any(|node| node.memory.state.applied < answered) {
            std::thread::sleep(Duration::from_millis(1));
            cluster.borrow_mut().turn(&mut Vec::new());
        }
        let states = cluster.borrow().nodes.iter().map(|node| node.memory.state).collect();
        Found { per_second, answered, states }
    })
}

/// Drives the engines. Each iteration proposes all queued calls as one batch.
async fn serve(cluster: Rc<RefCell<Cluster>>, requests: Rc<RequestQueue>) {
    let mut calls = Vec::new();
    loop {
        requests.wake.notified().await;
        std::mem::swap(&mut calls, &mut *requests.calls.borrow_mut());
        cluster.borrow_mut().turn(&mut calls);
    }
}
