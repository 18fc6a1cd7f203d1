//! The network, the log and the master.
//!
//! The log is its contract and no more: a proposal is committed late, out of order, after the beginning of the next
//! leader, or never; and only the newest leader takes turns. Each new one starts from a snapshot.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use synod_consensus::{Batch, Epoch, Index, Payload, StateMachine};
use synod_engine::{Incarnation, Instant, NodeId, Random, Without};
use synod_replica::Replica;
use synod_tasks::master::{Input, Output, Turn};
use synod_tasks::{
    AppSpec, Cluster, Duty, Link, Nodes, Order, Policy, Refusal, Replicated, Resource, Resources,
    Restart, agent,
};

use crate::judge::Judge;
use crate::machine::Machine;
use crate::scheduler::{Framework, Scheduler};

pub(crate) const POLICY: Policy =
    Policy { unreachable_ms: 4_000, gone_ms: 20_000, offer_ms: 3_000 };
const TICK_MS: u64 = 250;

pub(crate) fn resources(cpus: u64, mem: u64) -> Resources {
    [Resource::scalar("cpus", 1_000 * cpus), Resource::scalar("mem", 1_000 * mem)]
        .into_iter()
        .collect()
}

pub(crate) fn app(name: &str, instances: u32) -> AppSpec {
    AppSpec {
        name: name.into(),
        request: 0,
        role: "*".into(),
        resources: resources(1, 100),
        ports: 1,
        instances,
        restart: Restart::Always,
        attributes: Vec::new(),
        json: "{}".into(),
    }
}

pub(crate) enum Packet {
    Commit(Bytes),
    ToMaster(Input),
    FromMaster(Output),
    ToAgent(usize, agent::Input),
    ToExecutor(usize, synod_tasks::ToExecutor),
}

pub(crate) struct World {
    pub(crate) rules: Without,
    pub(crate) random: Random,
    pub(crate) now_ms: u64,
    /// Whether things are slow and get lost at random, and schedulers and tasks act by themselves.
    pub(crate) is_stormy: bool,
    pub(crate) machines: Vec<Machine>,
    pub(crate) frameworks: Vec<Framework>,
    pub(crate) schedulers: Vec<Scheduler>,
    pub(crate) judge: Judge,
    pub(crate) replica: Replica<Replicated<Without>, Duty<Without>>,
    nodes: Arc<Nodes>,
    epoch: u64,
    life: Option<u64>,
    /// The links that the master holds.
    links: BTreeSet<Link>,
    /// Links that silently drop all packets.
    pub(crate) cut: BTreeSet<Link>,
    queue: BTreeMap<(u64, u64), (Link, Packet)>,
    /// For each link and direction, when the last packet arrives.
    latest_ms: BTreeMap<(Link, bool), u64>,
    count: u64,
    replies: BTreeMap<Link, Output>,
}

impl World {
    pub(crate) fn new(seed: u64, rules: Without, machines: &[Resources]) -> Self {
        let mut world = Self {
            rules,
            random: Random::new(seed),
            now_ms: 0,
            is_stormy: false,
            machines: machines.iter().enumerate().map(|(at, it)| Machine::new(at, it)).collect(),
            frameworks: Vec::new(),
            schedulers: Vec::new(),
            judge: Judge::default(),
            replica: Replica::new(Replicated::new(POLICY, rules), Index::ZERO),
            nodes: Arc::new(Nodes {
                // Some scenarios add a machine later.
                members: (1..=machines.len() as u64 + 1)
                    .map(|node| (NodeId(node), Some(Incarnation(7))))
                    .collect(),
                ..Nodes::default()
            }),
            epoch: 0,
            life: None,
            links: BTreeSet::new(),
            cut: BTreeSet::new(),
            queue: BTreeMap::new(),
            latest_ms: BTreeMap::new(),
            count: 0,
            replies: BTreeMap::new(),
        };
        world.change_master();
        (0..machines.len()).for_each(|at| world.start_agent(at));
        world.pass(1_000);
        world
    }

    /// Creates machines with four cores each, and a framework whose scheduler keeps its offers.
    pub(crate) fn calm(machines: usize) -> Self {
        let mut world = Self::new(1, Without::default(), &vec![resources(4, 4_000); machines]);
        world.add_framework("*", None);
        world
    }

    pub(crate) fn link(&mut self) -> Link {
        self.count += 1;
        Link(self.count)
    }

    /// A link to the master, if there is one.
    pub(crate) fn connect(&mut self) -> Option<Link> {
        let link = self.life.map(|_| self.link())?;
        self.links.insert(link);
        Some(link)
    }

    pub(crate) fn chance(&mut self, percent: u32) -> bool {
        self.is_stormy && self.random.chance(10_000 * percent)
    }

    pub(crate) fn send(&mut self, link: Link, packet: Packet) {
        let most_ms = if self.chance(2) { 1_500 } else { 10 };
        let is_up = matches!(packet, Packet::ToMaster(_) | Packet::ToAgent(..));
        let latest_ms = self.latest_ms.entry((link, is_up)).or_default();
        *latest_ms = (*latest_ms).max(self.now_ms + self.random.between(1, most_ms));
        self.count += 1;
        self.queue.insert((*latest_ms, self.count), (link, packet));
    }

    /// Delays the next packets from this link's client by `ms`.
    pub(crate) fn clog(&mut self, link: Link, ms: u64) {
        self.latest_ms.insert((link, true), self.now_ms + ms);
    }

    pub(crate) fn change_master(&mut self) {
        let (state, applied) = (self.replica.state(), self.replica.applied());
        let restored = state.restore(Replicated::<Without>::chunks(&state.freeze())).unwrap();
        self.replica = Replica::new(restored, applied);
        self.epoch += 1;
        self.replica.lead(Some(Epoch(self.epoch)));
        self.end_life();
    }

    pub(crate) fn end_life(&mut self) {
        self.life = None;
        for link in std::mem::take(&mut self.links) {
            self.send(link, Packet::FromMaster(Output::Close));
        }
    }

    pub(crate) fn change_nodes(&mut self, change: impl FnOnce(&mut Nodes)) {
        change(Arc::make_mut(&mut self.nodes));
        self.turn(vec![Input::Nodes(self.nodes.clone())]);
        self.pass(TICK_MS);
    }

    /// From now on exactly these nodes are draining.
    pub(crate) fn drain(&mut self, nodes: &[u64]) {
        let numbers = nodes.iter().map(|node| *node as usize - 1);
        self.judge.drained.extend(numbers);
        self.change_nodes(|all| all.draining = nodes.iter().copied().map(NodeId).collect());
    }

    fn turn(&mut self, mut inputs: Vec<Input>) {
        let (is_first, now_ms) = (self.life.is_none(), self.now_ms);
        if is_first {
            inputs.insert(0, Input::Nodes(self.nodes.clone()));
        }
        let life = self.life.unwrap_or_else(|| self.random.bits());
        let told = self.replica.read(&Some(Arc::new(Turn { life, is_first, now_ms, inputs })));
        let mut proposals = Vec::new();
        self.replica.attend(Instant::from_nanos(1_000_000 * now_ms), |it| proposals.push(it));
        for proposal in proposals {
            if !self.chance(5) {
                let link = self.link();
                self.send(link, Packet::Commit(proposal));
            }
        }
        let Some(told) = told else { return self.end_life() };
        self.life = Some(life);
        for (link, output) in told.outputs {
            self.judge.said(link, &output, self.replica.state().registry());
            if matches!(output, Output::View(_) | Output::Reply(_)) {
                self.replies.insert(link, output);
            } else if self.links.contains(&link) {
                self.links.retain(|it| *it != link || !matches!(output, Output::Close));
                self.send(link, Packet::FromMaster(output));
            }
        }
    }

    fn deliver(&mut self, link: Link, packet: Packet) {
        match packet {
            _ if self.cut.contains(&link) => {}
            Packet::Commit(command) => {
                let batch = Batch::new(
                    self.replica.applied().next(),
                    Epoch(self.epoch),
                    [Payload::Command(command)],
                );
                self.replica.commit(&batch, Vec::<(Index, ())>::new(), |(), _| ()).unwrap();
                self.turn(Vec::new());
            }
            Packet::ToMaster(
                input @ (Input::Agent(..) | Input::Subscribe(..) | Input::Closed(_)),
            ) => {
                if self.links.contains(&link) {
                    self.links.retain(|it| *it != link || !matches!(input, Input::Closed(_)));
                    self.turn(vec![input]);
                }
            }
            Packet::ToMaster(input) => self.turn(vec![input]),
            Packet::FromMaster(output) => {
                self.agent_hears(link, &output);
                self.scheduler_hears(link, &output);
            }
            Packet::ToAgent(at, input) => self.executor_calls(at, link, input),
            Packet::ToExecutor(at, event) => self.executor_hears(at, link, event),
        }
    }

    pub(crate) fn pass(&mut self, ms: u64) {
        for _ in 0..ms.div_ceil(TICK_MS) {
            let until_ms = self.now_ms + TICK_MS;
            while let Some(next) = self.queue.first_entry().filter(|it| it.key().0 <= until_ms) {
                let ((at_ms, _), (link, packet)) = next.remove_entry();
                self.now_ms = at_ms;
                self.deliver(link, packet);
            }
            self.now_ms = until_ms;
            let look = self.chance(25).then_some(Input::Look(Link(0)));
            self.turn(look.into_iter().collect());
            (0..self.machines.len()).for_each(|at| self.tick_machine(at));
            (0..self.schedulers.len()).for_each(|at| self.tick_scheduler(at));
        }
    }

    fn ask(&mut self, input: impl Fn(Link) -> Input) -> Output {
        for _ in 0..100 {
            let link = self.link();
            self.turn(vec![input(link)]);
            for _ in 0..4 {
                self.pass(if self.replies.contains_key(&link) { 0 } else { TICK_MS });
            }
            if let Some(reply) = self.replies.remove(&link) {
                return reply;
            }
        }
        panic!("no master answers");
    }

    pub(crate) fn order(&mut self, order: &Order) -> Result<(), Refusal> {
        let Output::Reply(result) = self.ask(|link| Input::Order(link, order.clone())) else {
            panic!()
        };
        self.pass(TICK_MS);
        result
    }

    pub(crate) fn view(&mut self) -> Arc<Cluster> {
        let Output::View(view) = self.ask(Input::Look) else { panic!() };
        view
    }

    /// The answer to a call that was made on this link.
    pub(crate) fn reply(&self, link: Link) -> Result<(), Refusal> {
        let Output::Reply(result) = &self.replies[&link] else { panic!() };
        result.clone()
    }

    pub(crate) fn explain(&mut self, name: &str) -> String {
        self.view().explain(name).unwrap().join("\n")
    }
}
