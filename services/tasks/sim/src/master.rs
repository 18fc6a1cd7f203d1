//! The master nodes: the production duties on a replica, the server's links, and a model of the log.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use synod_consensus::{Batch, Epoch, Event, Index, Payload, StateMachine};
use synod_engine::{Instant, NodeId};
use synod_replica::{Callers, Effect, Outbox, Replica, Round, Run};
use synod_tasks_core::master::{Input, Output};
use synod_tasks_core::{Cluster, Duty, DutyInput, Link, MasterClocks, Nodes, Order, Replicated};

use crate::app;
use crate::node::Packet;
use crate::trial::{APP, INSTANCES};
use crate::world::{DUTIES_ALARM, FIRST_MASTER, FIRST_REQUEST_ALARM, Host, World};

/// Time for which a leader may be down or paused before another node takes over.
const ELECTION_TIMEOUT_MS: u64 = 1_000;

/// The replicated log, as one list that all master nodes share.
pub(crate) struct Log {
    pub(crate) leader: NodeId,
    epoch: Epoch,
    /// The time of the leader's last tick.
    heartbeat_ms: u64,
    pub(crate) commands: Vec<Bytes>,
}

impl Log {
    pub(crate) fn new(leader: NodeId) -> Self {
        Self { leader, epoch: Epoch::default(), heartbeat_ms: 0, commands: Vec::new() }
    }
}

/// A request of the duties that has not yet reached a majority.
enum LogRequest {
    Propose(Bytes),
    Confirm(Round),
}

pub(crate) struct MasterNode {
    replica: Replica<Replicated, Duty>,
    outbox: Outbox<(Link, Output)>,
    callers: Callers<Replicated, ()>,
    /// The epoch in which this node assumes that it leads.
    epoch: Option<Epoch>,
    /// The run of the duties that takes inputs.
    run: Option<Run>,
    /// The open connections, each with the client's node.
    links: BTreeMap<Link, NodeId>,
    sent_nodes: Arc<Nodes>,
    /// The requests in flight, keyed by the tag of the timer that completes them. Each has the
    /// epoch in which it was made.
    requests: BTreeMap<u64, (Option<Epoch>, LogRequest)>,
    /// The deadline of the duties' timer.
    alarm_at: Option<Instant>,
}

impl MasterNode {
    pub(crate) fn new(state: Replicated, applied: Index) -> Self {
        Self {
            replica: Replica::new(state, applied),
            outbox: Outbox::default(),
            callers: Callers::default(),
            epoch: None,
            run: None,
            links: BTreeMap::new(),
            sent_nodes: Arc::default(),
            requests: BTreeMap::new(),
            alarm_at: None,
        }
    }

    /// The view of the node's master, if it runs one.
    pub(crate) fn cluster(&self) -> Option<&Cluster> {
        self.replica.duties()?.cluster()
    }

    /// Replaces the replica with one that is restored from a snapshot of it.
    fn restore_snapshot(&mut self) {
        let (state, applied) = (self.replica.state(), self.replica.applied());
        let restored = state.restore(Replicated::chunks(&state.freeze()));
        *self = Self::new(restored.expect("a snapshot can be restored"), applied);
    }

    fn set_epoch(&mut self, epoch: Option<Epoch>) {
        self.epoch = epoch;
        self.replica.lead(epoch);
    }
}

impl World {
    pub(crate) fn master(&self, node: NodeId) -> &MasterNode {
        &self.masters[(node.0 - FIRST_MASTER) as usize]
    }

    /// Makes exactly these nodes drain.
    pub(crate) fn set_draining(&mut self, nodes: &[u64]) {
        Arc::make_mut(&mut self.nodes).draining = nodes.iter().copied().map(NodeId).collect();
    }
}

impl Host<'_, '_> {
    fn master_index(&self) -> usize {
        (self.context.node().0 - FIRST_MASTER) as usize
    }

    fn master(&mut self) -> &mut MasterNode {
        let index = self.master_index();
        &mut self.world.masters[index]
    }

    fn now(&self) -> Instant {
        Instant::START + self.context.now()
    }

    /// Whether this node really leads, as opposed to assuming so.
    fn is_leader(&self) -> bool {
        self.world.masters[self.master_index()].epoch == Some(self.world.log.epoch)
    }

    pub(crate) fn start_master(&mut self) {
        self.clock().masters = MasterClocks::default();
        self.master().restore_snapshot();
        if self.world.log.leader == self.context.node() {
            self.become_leader();
        }
    }

    pub(crate) fn become_leader(&mut self) {
        let (leader, now_ms) = (self.context.node(), self.now_ms());
        let log = &mut self.world.log;
        (log.leader, log.epoch, log.heartbeat_ms) = (leader, Epoch(log.epoch.0 + 1), now_ms);
        let epoch = log.epoch;
        self.context
            .narrate(format_args!("became the leader, and loaded the registry from the log"));
        self.close_links();
        // Requests of the previous epoch stay in flight.
        let requests = std::mem::take(&mut self.master().requests);
        self.master().restore_snapshot();
        self.master().requests = requests;
        self.master().set_epoch(Some(epoch));
        self.catch_up();
    }

    pub(crate) fn tick_master(&mut self) {
        self.step_clock_at_random();
        let is_leader = self.is_leader();
        if is_leader {
            self.world.log.heartbeat_ms = self.now_ms();
        }
        if self.now_ms() > self.world.log.heartbeat_ms + ELECTION_TIMEOUT_MS || self.chance(1) {
            self.become_leader();
        } else if is_leader {
            self.operate();
        } else if self.master().epoch.is_some() && !self.chance(70) {
            self.master().set_epoch(None);
            self.catch_up();
        }
    }

    /// Takes the random actions of an operator.
    fn operate(&mut self) {
        let mut inputs = Vec::new();
        if self.chance(25) {
            inputs.push(Input::Look(Link(0)));
        }
        if self.chance(2) {
            let instances = self.context.rng().below(4) as u32;
            inputs.push(Input::Order(Link(0), Order::run(app(APP, INSTANCES).into())));
            inputs.push(Input::Order(Link(0), Order::Scale(APP.into(), instances)));
        }
        if self.world.nodes.draining.is_empty() && self.chance(1) && self.chance(40) {
            self.world.set_draining(&[1]);
            self.context.reached("a node drained");
        } else if self.chance(3) {
            self.world.set_draining(&[]);
        }
        if let Some(run) = self.master().run.filter(|_| self.chance(1)) {
            self.master().replica.restart_duties(run);
        }
        inputs
            .extend(self.unattended_orders().into_iter().map(|order| Input::Order(Link(0), order)));
        // Each order is its own batch, so that the checker sees the registry between them.
        for input in inputs {
            self.send_to_master(vec![input]);
        }
        let orders = self.random_orders().into_iter();
        self.send_to_master(orders.map(|order| Input::Order(Link(0), order)).collect());
    }

    pub(crate) fn master_receives(&mut self, from: NodeId, input: Input) {
        let master = self.master();
        match input {
            Input::Agent(link, synod_tasks_core::ToMaster::Register(_))
            | Input::Subscribe(link, _) => {
                if master.run.is_none() {
                    return self.send(from, Packet::FromMaster(link, Output::Close));
                }
                master.links.insert(link, from);
            }
            Input::Agent(link, _) if !master.links.contains_key(&link) => return,
            Input::Closed(link) if master.links.remove(&link).is_none() => return,
            _ => {}
        }
        if self.master().run.is_some() && !self.is_leader() {
            self.context.reached("a deposed leader received an input");
        }
        self.send_to_master(vec![input]);
    }

    pub(crate) fn master_loses(&mut self, peer: NodeId) {
        let links = self.master().links.extract_if(.., |_, node| *node == peer);
        let closed = links.map(|(link, _)| Input::Closed(link)).collect();
        self.send_to_master(closed);
    }

    /// Passes a batch of inputs to the duties, after any change of the nodes. The inputs are lost if
    /// the duties are not running.
    pub(crate) fn send_to_master(&mut self, inputs: Vec<Input>) {
        let (nodes, now) = (self.world.nodes.clone(), self.now());
        let reading = self.read_clocks();
        let has_stepped = self.clock().masters.has_stepped(reading);
        let master = self.master();
        let Some(run) = master.run else { return };
        if has_stepped {
            master.replica.restart_duties(run);
        }
        let has_changed = std::mem::replace(&mut master.sent_nodes, nodes.clone()) != nodes;
        master.replica.set_time(now);
        for input in has_changed.then_some(Input::Nodes(nodes)).into_iter().chain(inputs) {
            // If the run has just ended, `run_duties` closes the links.
            master.replica.receive(run, DutyInput::Master(input)).ok();
        }
        self.run_duties();
    }

    pub(crate) fn duties_are_due(&mut self) {
        let now = self.now();
        if self.master().alarm_at.take_if(|at| *at <= now).is_some() {
            self.run_duties();
        }
    }

    fn run_duties(&mut self) {
        let (now, mut effects) = (self.now(), Vec::new());
        let MasterNode { replica, outbox, alarm_at, .. } = self.master();
        let next = outbox.attend(replica, now, |effect| effects.push(effect));
        if let Some(duty) = replica.duties() {
            duty.assert_invariants();
        }
        if let Some(next) = next.filter(|next| alarm_at.is_none_or(|at| *next < at)) {
            *alarm_at = Some(next);
            self.context.alarm(next.since(now), DUTIES_ALARM);
        }
        let mut started = None;
        for effect in effects {
            match effect {
                Effect::Started(run) => started = Some(run),
                Effect::Output((link, output)) => self.deliver(link, output),
                Effect::Ended => self.close_links(),
                Effect::Propose(_) if self.chance(5) => {}
                Effect::Propose(command) => self.ask_log(LogRequest::Propose(command)),
                Effect::Confirm(round) => self.ask_log(LogRequest::Confirm(round)),
            }
        }
        started.into_iter().for_each(|run| self.start_run(run));
    }

    fn start_run(&mut self, run: Run) {
        let inputs = self.start_inputs();
        let master = self.master();
        for input in inputs {
            master.replica.receive(run, input).expect("the run has just started");
        }
        (master.run, master.sent_nodes) = (Some(run), Arc::default());
        self.send_to_master(Vec::new());
    }

    fn close_links(&mut self) {
        self.master().run = None;
        for (link, node) in std::mem::take(&mut self.master().links) {
            self.send(node, Packet::FromMaster(link, Output::Close));
        }
    }

    fn deliver(&mut self, link: Link, output: Output) {
        let (index, ahead_ms) = (self.master_index(), self.clock().master_ahead_ms);
        let World { masters, checker, replies, is_random, .. } = &mut *self.world;
        let MasterNode { replica, links, .. } = &mut masters[index];
        let reached = |point| self.context.reached(point);
        let result =
            checker.master_sent(link, &output, replica.state().registry(), ahead_ms, reached);
        let client = match output {
            Output::Close => links.remove(&link),
            _ => links.get(&link).copied(),
        };
        match client {
            Some(node) => self.send(node, Packet::FromMaster(link, output)),
            None if *is_random => {}
            None => drop(replies.insert(link, output)),
        }
        self.check(result);
    }

    fn ask_log(&mut self, request: LogRequest) {
        let longest = Duration::from_millis(if self.chance(1) { 1_500 } else { 10 });
        let delay = self.context.rng().duration(Duration::from_micros(100), longest);
        let tag = FIRST_REQUEST_ALARM + self.world.new_id();
        let master = self.master();
        master.requests.insert(tag, (master.epoch, request));
        self.context.alarm(delay, tag);
    }

    /// Completes the request with this timer tag, which has reached a majority.
    pub(crate) fn log_answers(&mut self, tag: u64) {
        let (epoch, request) =
            self.master().requests.remove(&tag).expect("the alarm has a request");
        let is_current = epoch == Some(self.world.log.epoch);
        match request {
            LogRequest::Propose(command) => {
                self.check_commit(&command);
                self.world.log.commands.push(command);
                if !is_current {
                    self.context.reached("a proposal was committed under a later leader");
                }
                if self.is_leader() {
                    self.catch_up();
                }
            }
            // A deposed leader's read usually hangs, but it may be forwarded to the successor.
            LogRequest::Confirm(round) => {
                if epoch == self.master().epoch && (is_current || self.chance(30)) {
                    self.confirm(round);
                }
            }
        }
    }

    fn check_commit(&mut self, command: &[u8]) {
        let now_ms = self.now_ms();
        let World { checker, machines, .. } = &mut *self.world;
        match checker.availability.commit(command, machines, now_ms) {
            Ok(true) => self.context.reached("an old task stopped first to make room"),
            result => self.check(result.map(drop)),
        }
        let result = self.check_database().and_then(|()| self.check_runs());
        self.check(result);
    }

    /// Completes the linearizable read for which the outputs of the duties wait.
    fn confirm(&mut self, round: Round) {
        let (now, index) = (self.now(), Index(self.world.log.commands.len() as u64));
        let MasterNode { callers, outbox, .. } = self.master();
        let (token, _) = callers.confirm(round);
        let result = callers.handle_event(Event::ReadReady { index, tokens: vec![token] });
        assert!(result.is_ok(), "the token belongs to a read");
        callers.confirmations().for_each(|confirmation| outbox.confirmed(now, confirmation));
        self.catch_up();
    }

    /// Applies all committed commands, and runs the duties.
    fn catch_up(&mut self) {
        let index = self.master_index();
        let World { masters, log, .. } = &mut *self.world;
        let replica = &mut masters[index].replica;
        let commands = &log.commands[replica.applied().0 as usize..];
        if !commands.is_empty() {
            let payloads: Vec<_> = commands.iter().cloned().map(Payload::Command).collect();
            let batch = Batch::new(replica.applied().next(), log.epoch, payloads);
            let result = replica.commit(&batch, Vec::<(Index, ())>::new(), |(), _| ());
            self.check(result);
        }
        self.run_duties();
    }
}
