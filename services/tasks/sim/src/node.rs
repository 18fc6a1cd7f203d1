//! The engine of a simulated node.
//!
//! On a machine, the engine is the production agent: its records go to the simulated disk, and its
//! effects are held until they are durable. On the other nodes, the engine only passes packets
//! between the network and the process above it.
//!
//! Each connection uses its own lane of the link between two nodes, so a new connection can
//! overtake an abandoned one, as with TCP.

use std::fmt;
use std::hash::Hasher;
use std::sync::Arc;
use std::time::Duration;

use synod_engine::{
    Class, Context, Corrupt, Engine, Input, Instant, LinkState, Message, Narrative, NodeId, Scene,
    SmallSet, Without,
};
use synod_tasks_core::agent::{self, Agent, Effect};
use synod_tasks_core::routes::{PortBinding, Table};
use synod_tasks_core::{AgentId, AgentInfo, Link, master};

const AGENT_TICK: Duration = Duration::from_millis(200);
/// Number of journal records after which the agent writes a checkpoint.
const RECORDS_PER_CHECKPOINT: usize = 20;
const LANES: u64 = 32;

/// A message on the connection with the given id.
#[derive(Clone, Debug)]
pub(crate) enum Packet {
    ToMaster(Link, master::Input),
    FromMaster(Link, master::Output),
}

impl Message for Packet {
    fn class(&self) -> Class {
        let lane = match self {
            // A scheduler's calls are HTTP requests, which travel beside its stream.
            Self::ToMaster(link, master::Input::Call { .. }) => LANES + link.0 % LANES,
            Self::ToMaster(link, _) | Self::FromMaster(link, _) => link.0 % LANES,
        };
        Class::Ordered { lane: lane as u8 }
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Record {
    record: agent::Record,
    is_checkpoint: bool,
}

impl synod_engine::Record for Record {
    fn checkpoint(&self) -> Option<u64> {
        self.is_checkpoint.then_some(0)
    }
}

#[derive(Clone, Debug)]
pub(crate) enum Request {
    Send(NodeId, Packet),
    StartAgent {
        info: Arc<AgentInfo>,
        now_ms: u64,
    },
    Agent(agent::Input),
    /// Makes the agent abandon its connection and open a new one at once.
    Reconnect,
    /// Asks the agent, whose routes are `table`, which of these claims it confirms.
    Confirm {
        claims: Vec<PortBinding>,
        table: Arc<Table>,
        asked_ms: u64,
    },
}

#[derive(Clone, Debug)]
pub(crate) enum Event {
    Received(NodeId, Packet),
    /// All connections to this node are broken.
    Disconnected(NodeId),
    /// An effect of the agent on its executors.
    Agent(AgentId, Effect),
    /// The claims that the agent has confirmed, and the time of the question.
    Confirmed(Vec<PortBinding>, u64),
}

macro_rules! display_as_debug {
    ($($Type:ty),+) => {$(
        impl fmt::Display for $Type {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Debug::fmt(self, f)
            }
        }
    )+};
}

display_as_debug!(Packet, Record, Event);

#[derive(Clone, Debug)]
pub(crate) struct Config {
    pub(crate) rules: Without,
    pub(crate) masters: Vec<NodeId>,
}

/// A client's connection to a master.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Connection {
    pub(crate) master: NodeId,
    pub(crate) link: Link,
}

#[derive(Clone)]
pub(crate) struct Node {
    config: Config,
    /// The nodes to which a session is open.
    peers: SmallSet<NodeId>,
    replayed: Vec<agent::Record>,
    pub(crate) agent: Option<Agent>,
    /// The agent's start on the node's clock, and the wall-clock time of that moment.
    started: (Instant, u64),
    connection: Option<Connection>,
    records_since_checkpoint: usize,
}

impl Engine for Node {
    type Config = Config;
    type Message = Packet;
    type Record = Record;
    type Timer = ();
    type Request = Request;
    type Event = Event;
    type Task = ();
    type Output = ();
    type Rules = Without;
    /// The agent's id and its master, if the node runs an agent.
    type View = String;

    fn new(config: Config) -> Self {
        Self {
            config,
            peers: SmallSet::new(),
            replayed: Vec::new(),
            agent: None,
            started: (Instant::START, 0),
            connection: None,
            records_since_checkpoint: 0,
        }
    }

    fn replay(&mut self, record: Record) -> Result<(), Corrupt> {
        self.replayed.push(record.record);
        Ok(())
    }

    fn step(&mut self, context: &mut Context<'_, Self>, input: Input<Self>) {
        match input {
            Input::Link { peer, state: LinkState::Opened } => drop(self.peers.insert(peer)),
            Input::Link { peer, state: LinkState::Closed } => {
                self.peers.remove(&peer);
                if self.connection.take_if(|connection| connection.master == peer).is_some() {
                    self.step_agent(context, agent::Input::Disconnected);
                }
                context.emit(Event::Disconnected(peer));
            }
            Input::Message { message, .. } if self.agent.is_some() => {
                self.receive(context, message);
            }
            Input::Message { from, message } => context.emit(Event::Received(from, message)),
            Input::Request { request, .. } => self.request(context, request),
            Input::Timer(()) => {
                self.connect(context);
                self.step_agent(context, agent::Input::Tick);
                context.set_timer((), AGENT_TICK);
            }
            Input::Start
            | Input::Cancel(_)
            | Input::TaskDone { .. }
            | Input::Applied(_)
            | Input::Flush => {}
        }
    }

    /// Hashes nothing: only the explorer uses fingerprints, and it does not run this engine.
    fn fingerprint<H: Hasher>(&self, _: Instant, _: &mut H) {}

    fn view(&self) -> String {
        match (&self.agent, self.master()) {
            (Some(agent), Some(master)) => format!("agent {} of {master}", agent.id()),
            (Some(agent), None) => format!("agent {} without a master", agent.id()),
            (None, _) => "master or scheduler".into(),
        }
    }

    fn narrate_step(scene: &Scene<'_, Self>, narrative: &mut Narrative) {
        crate::narrate::narrate(scene, narrative);
    }
}

impl Node {
    /// The master to which the node's agent has a connection.
    pub(crate) fn master(&self) -> Option<NodeId> {
        self.connection.map(|connection| connection.master)
    }

    fn request(&mut self, context: &mut Context<'_, Self>, request: Request) {
        match request {
            Request::Send(to, packet) if self.peers.contains(&to) => context.send(to, packet),
            Request::Send(to, _) => context.emit(Event::Disconnected(to)),
            Request::StartAgent { info, now_ms } => {
                let (records, seed) = (std::mem::take(&mut self.replayed), context.random().bits());
                self.records_since_checkpoint = records.len();
                self.started = (context.now(), now_ms);
                self.agent =
                    Some(Agent::with_rules(self.config.rules, info, records, seed, now_ms));
                self.flush_agent(context);
                context.set_timer((), AGENT_TICK / 4);
            }
            Request::Agent(input) => self.step_agent(context, input),
            Request::Confirm { mut claims, table, asked_ms } => {
                let holders = self.agent.as_ref().map(Agent::holders).unwrap_or_default();
                claims.retain(|claim| holders.confirms(claim, &table));
                context.emit(Event::Confirmed(claims, asked_ms));
            }
            Request::Reconnect => {
                let master = self.master();
                self.close(context);
                master.into_iter().for_each(|master| self.open(context, master));
            }
        }
    }

    fn receive(&mut self, context: &mut Context<'_, Self>, packet: Packet) {
        let Packet::FromMaster(link, output) = packet else { return };
        if self.connection.is_none_or(|connection| connection.link != link) {
            return;
        }
        if let master::Output::Agent(message) = output {
            return self.step_agent(context, agent::Input::Master(message));
        }
        self.connection = None;
        self.step_agent(context, agent::Input::Disconnected);
    }

    /// Connects to a random master node, unless the agent has a connection.
    fn connect(&mut self, context: &mut Context<'_, Self>) {
        if self.connection.is_none() {
            let masters = &self.config.masters;
            let master = masters[context.random().below(masters.len() as u64) as usize];
            if self.peers.contains(&master) {
                self.open(context, master);
            }
        }
    }

    fn open(&mut self, context: &mut Context<'_, Self>, master: NodeId) {
        self.connection = Some(Connection { master, link: Link(context.random().bits()) });
        self.step_agent(context, agent::Input::Connected);
    }

    fn close(&mut self, context: &mut Context<'_, Self>) {
        if let Some(Connection { master, link }) = self.connection.take() {
            context.send(master, Packet::ToMaster(link, master::Input::Closed(link)));
            self.step_agent(context, agent::Input::Disconnected);
        }
    }

    fn step_agent(&mut self, context: &mut Context<'_, Self>, input: agent::Input) {
        let Some(agent) = &mut self.agent else { return };
        let (start, start_ms) = self.started;
        agent.step(start_ms + context.now().since(start).as_millis() as u64, input);
        self.flush_agent(context);
    }

    fn flush_agent(&mut self, context: &mut Context<'_, Self>) {
        let Some(agent) = &mut self.agent else { return };
        let ((records, effects), id) = (agent.take(), agent.id().clone());
        self.records_since_checkpoint += records.len();
        for record in records {
            context.persist(Record { record, is_checkpoint: false });
        }
        if self.records_since_checkpoint >= RECORDS_PER_CHECKPOINT {
            self.records_since_checkpoint = 0;
            context.persist(Record { record: agent.checkpoint(), is_checkpoint: true });
        }
        for effect in effects {
            match effect {
                Effect::Master(message) => {
                    let Connection { master, link } =
                        self.connection.expect("an agent sends only while it is connected");
                    let input = master::Input::Agent(link, message);
                    context.send(master, Packet::ToMaster(link, input));
                }
                Effect::Disconnect(_) => self.close(context),
                effect => context.emit(Event::Agent(id.clone(), effect)),
            }
        }
    }
}
