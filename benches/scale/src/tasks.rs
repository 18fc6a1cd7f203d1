//! The cluster manager: the real master and emulated agents, whose tasks start at once.
//!
//! The log commits and confirms the leadership at once. Each agent has one instance, up to the
//! limit of 10,000 for all apps. The memory is that of the master and all emulated agents.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use synod_consensus::{Batch, Epoch, Event, Index, Payload};
use synod_engine::{Instant, NodeId};
use synod_replica::{Callers, Duties, Effect, Outbox, Replica};
use synod_tasks_core::agent::PING_MS;
use synod_tasks_core::master::{Input, Output};
use synod_tasks_core::{
    AgentInfo, AppSpec, Cluster, Duty, DutyInput, Link, Order, Registration, Replicated, Report,
    Resource, Restart, Source, Standing, State, Status, ToAgent, ToMaster,
};

use crate::network::{Mail, Network, Node, print_memory};

const MASTER: NodeId = NodeId(0);
const OPERATOR: Link = Link(u64::MAX);
const AGENTS_PER_RACK: u64 = 20;
/// The limit for all apps, less one for the app that finds no room.
const MAX_INSTANCES: u64 = 9_999;
const CORES: u64 = 8;

#[derive(Serialize, Deserialize)]
enum Message {
    Up(ToMaster),
    Down(ToAgent),
}

enum Machine {
    Master(Box<Master>),
    Agent(Agent),
}

struct Master {
    replica: Replica<Replicated, Duty>,
    outbox: Outbox<(Link, Output)>,
    callers: Callers<Replicated, ()>,
    epoch: Epoch,
    inputs: Vec<DutyInput>,
    timer_at: Option<Instant>,
}

struct Agent {
    number: u64,
    tasks: Vec<Report>,
    connections: u64,
    is_connected: bool,
    ping_at: Instant,
}

impl Master {
    fn new() -> Self {
        let mut master = Self {
            replica: Replica::new(Replicated::default(), Index::ZERO),
            outbox: Outbox::default(),
            callers: Callers::default(),
            epoch: Epoch(0),
            inputs: Vec::new(),
            timer_at: None,
        };
        master.elect(Instant::START);
        master
    }

    /// Starts a new master, which knows only the registry.
    fn elect(&mut self, now: Instant) {
        self.epoch.0 += 1;
        self.replica.lead(Some(self.epoch));
        self.commit(<Duty as Duties<Replicated>>::begin(self.epoch).expect("masters have one"));
        self.inputs = vec![DutyInput::Start {
            incarnation: self.epoch.0,
            now_ms: now.as_nanos() / 1_000_000,
        }];
    }

    fn commit(&mut self, command: Bytes) {
        let index = self.replica.applied().next();
        let batch = Batch::new(index, self.epoch, [Payload::Command(command)]);
        let result = self.replica.commit(&batch, Vec::<(Index, ())>::new(), |(), _| ());
        result.expect("the batch follows the last one");
    }

    fn run(&mut self, now: Instant) -> Mail<Message> {
        let run = self.replica.run().expect("the duties run");
        for input in self.inputs.drain(..) {
            self.replica.receive(run, input).expect("the duties run");
        }

        let mut sent = Vec::new();
        loop {
            let mut effects = Vec::new();
            self.timer_at = self.outbox.attend(&mut self.replica, now, |it| effects.push(it));
            if effects.is_empty() {
                return sent;
            }
            for effect in effects {
                match effect {
                    Effect::Propose(command) => self.commit(command),
                    Effect::Confirm(round) => {
                        let tokens = vec![self.callers.confirm(round).0];
                        let read = Event::ReadReady { index: self.replica.applied(), tokens };
                        assert!(self.callers.handle_event(read).is_ok(), "the token is a read's");
                        for confirmation in self.callers.confirmations() {
                            self.outbox.confirmed(now, confirmation);
                        }
                    }
                    Effect::Output((link, Output::Agent(message))) => {
                        sent.push((NodeId(link.0), Message::Down(message)));
                    }
                    Effect::Output((_, Output::Reply(reply))) => reply.expect("the order is valid"),
                    Effect::Output(_) | Effect::Started(_) | Effect::Ended => {}
                }
            }
        }
    }

    fn cluster(&self) -> &Cluster {
        self.replica.duties().and_then(Duty::cluster).expect("the master runs")
    }

    fn run_app(&mut self, name: &str, instances: u64, cores: u64) {
        let spec = AppSpec {
            name: name.into(),
            request: 0,
            role: "*".into(),
            resources: [Resource::scalar("cpus", 1_000 * cores)].into_iter().collect(),
            ports: 1,
            instances: instances as u32,
            restart: Restart::Always,
            attributes: Vec::new(),
            json: "{}".into(),
        };
        self.inputs.push(DutyInput::Master(Input::Order(OPERATOR, Order::run(spec.into()))));
    }

    /// The addresses that the server sends to every agent if the app has a fixed port.
    fn routes(&self) -> Vec<(Arc<str>, u16)> {
        let registry = &self.cluster().registry;
        registry.ready_addresses(&registry.apps[&"web".into()])
    }
}

impl Agent {
    /// The agents' pings are spread evenly over their interval.
    fn new(number: u64, now: Instant) -> Self {
        let ping_at = now + Duration::from_millis(number % PING_MS);
        Self { number, tasks: Vec::new(), connections: 0, is_connected: false, ping_at }
    }

    fn register(&mut self) -> ToMaster {
        self.is_connected = true;
        self.connections += 1;
        let resources = [Resource::scalar("cpus", 1_000 * CORES), Resource::ports(31_000, 32_000)];
        let rack = (self.number / AGENTS_PER_RACK).to_string();
        let info = AgentInfo {
            hostname: format!("host-{:05}", self.number).into(),
            resources: resources.into_iter().collect(),
            attributes: [("rack".into(), rack.into())].into(),
            isolation: "".into(),
        };
        // A real agent's id is random too.
        let id = format!("{:012x}", synod_codec::hash(&self.number.to_le_bytes()) >> 16);
        ToMaster::Register(Arc::new(Registration {
            id: id.into(),
            cluster: None,
            session: (1, self.connections),
            info: info.into(),
            trouble: None,
            tasks: self.tasks.clone(),
            containers: Vec::new(),
        }))
    }

    fn run(&mut self, now: Instant, received: Mail<Message>) -> Mail<Message> {
        let mut sent = Vec::new();
        for (_, message) in received {
            if let Message::Down(ToAgent::Launch(launch)) = message {
                let status = Arc::new(Status::new(State::Running, Source::Executor, 0));
                let report = Report { task: launch.tasks[0].0.clone(), status, pending: None };
                self.tasks.push(report.clone());
                sent.push(ToMaster::Report(report));
            }
        }
        if self.ping_at <= now {
            self.ping_at = now + Duration::from_millis(PING_MS);
            let ping = ToMaster::Ping { trouble: None };
            sent.push(if self.is_connected { ping } else { self.register() });
        }
        sent.into_iter().map(|message| (MASTER, Message::Up(message))).collect()
    }
}

impl Node for Machine {
    type Message = Message;

    fn is_due(&self, now: Instant) -> bool {
        match self {
            Self::Master(master) => {
                !master.inputs.is_empty() || master.timer_at.is_some_and(|at| at <= now)
            }
            Self::Agent(agent) => agent.ping_at <= now,
        }
    }

    fn run(&mut self, now: Instant, received: Mail<Message>) -> Mail<Message> {
        match self {
            Self::Master(master) => {
                for (from, message) in received {
                    let Message::Up(message) = message else { continue };
                    master.inputs.push(DutyInput::Master(Input::Agent(Link(from.0), message)));
                }
                master.run(now)
            }
            Self::Agent(agent) => agent.run(now, received),
        }
    }
}

fn master(network: &mut Network<Machine>) -> &mut Master {
    let Machine::Master(master) = network.node(MASTER) else { unreachable!("it was added first") };
    master
}

fn add_agent(network: &mut Network<Machine>, number: u64) {
    let agent = Agent::new(number, network.now());
    network.add(NodeId(number), Machine::Agent(agent));
}

fn connected(network: &mut Network<Machine>) -> u64 {
    master(network).cluster().agents.values().filter(|agent| agent.link.is_some()).count() as u64
}

pub fn measure(size: u64) {
    let mut network = Network::new([(MASTER, Machine::Master(Box::new(Master::new())))]);
    (1..=size).for_each(|number| add_agent(&mut network, number));
    network.phase("all agents register", |network| connected(network) == size);
    network.phase_of("idle, without tasks", 3, |_| {});

    let instances = size.min(MAX_INSTANCES);
    master(&mut network).run_app("web", instances, 1);
    network.phase("an instance starts on each", |network| {
        master(network).routes().len() as u64 == instances
    });
    network.phase_of("idle", 3, |_| {});
    print_memory(1);
    let routes_bytes = synod_codec::to_vec(&master(&mut network).routes()).len();
    println!("with a fixed port, each change sends {routes_bytes} bytes to every agent");

    add_agent(&mut network, size + 1);
    network.phase("an agent joins", |network| connected(network) == size + 1);

    let now = network.now();
    master(&mut network).elect(now);
    for machine in network.nodes() {
        if let Machine::Agent(agent) = machine {
            agent.is_connected = false;
        }
    }
    network.phase("the master fails", |network| connected(network) == size + 1);

    let failed = size / 20;
    (1..=failed).for_each(|number| network.crash(NodeId(number)));
    network.phase("a twentieth fails", |network| {
        let agents = master(network).cluster().registry.agents.values();
        agents.filter(|agent| agent.standing == Standing::Unreachable).count() as u64 == failed
    });

    master(&mut network).run_app("large", 1, CORES + 1);
    network.phase_of("an instance finds no room", 3, |_| {});
}
