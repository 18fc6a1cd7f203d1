//! The commands with which a directed schedule drives a run: faults, requests and waits.
//!
//! Each command takes effect in the next millisecond, before any message that is in flight arrives.
//! It also joins the plan, so that a violation can be shrunk like that of any seed.

use std::any::Any;

use serde_json::{Map, Value};
use synod_engine::Random;

use super::{Event, Run};
use crate::history::Operation;
use crate::options::{Nemesis, US_PER_MS};
use crate::plan::{Effect, Fault, Request};
use crate::problem::{Problem, Stop};
use crate::schedules::Schedule;
use crate::workloads::{self, Workload};

/// A request of a schedule, by its index in the plan.
#[derive(Clone, Copy)]
pub(crate) struct Ticket(usize);

/// A fault of a schedule, by its index in the plan.
#[derive(Clone, Copy)]
pub(crate) struct FaultId(usize);

pub(crate) struct Director<'r, 'a> {
    pub(super) run: &'r mut Run<'a>,
    /// The program's timeout, which is the unit of most waits.
    pub(crate) pace_ms: u64,
    /// The seed. Schedules with variants choose one by its remainder.
    pub(crate) round: u64,
    pub(crate) rng: Random,
    /// The source of requests.
    pub(crate) workload: Box<dyn Workload>,
    /// The faults of the latest [`Director::connect`].
    partitions: Vec<FaultId>,
    /// The latest request of each client that has been used.
    latest: Vec<Ticket>,
    /// The number of keys that have been written, and the last one with an acknowledged write.
    pub(super) keys: u64,
    pub(super) acknowledged_key: u64,
}

impl Run<'_> {
    /// Runs a schedule, and then schedules the workload's ending.
    pub(super) fn direct(&mut self, schedule: &Schedule) -> Result<(), Stop> {
        while self.origin_us.is_none() {
            self.next_event()?;
        }
        let mut director = Director {
            pace_ms: self.options.pace_ms,
            round: self.plan.seed,
            rng: Random::new(self.plan.seed).fork(),
            workload: workloads::new(self.options),
            partitions: Vec::new(),
            latest: Vec::new(),
            keys: 0,
            acknowledged_key: 0,
            run: self,
        };
        let result = (schedule.script)(&mut director);

        // Also the plan of a run that stops here must be valid without its schedule.
        director.heal();
        self.plan.end_ms = director.now_ms() + 2;
        self.schedule((2 + self.recovery_ms()) * US_PER_MS, Event::Ending);
        result
    }
}

impl Director<'_, '_> {
    pub(crate) fn nodes(&self) -> Vec<usize> {
        (0..self.run.options.nodes).collect()
    }

    /// All nodes but these, in a random order.
    pub(crate) fn others(&mut self, nodes: &[usize]) -> Vec<usize> {
        let mut others = self.nodes();
        others.retain(|node| !nodes.contains(node));
        self.shuffle(&mut others);
        others
    }

    pub(crate) fn shuffle<T>(&mut self, items: &mut [T]) {
        for index in 1..items.len() {
            items.swap(index, self.rng.between(0, index as u64) as usize);
        }
    }

    pub(crate) fn majority(&self) -> usize {
        self.run.options.nodes / 2 + 1
    }

    /// Whether the test includes this kind of fault.
    pub(crate) fn allows(&self, nemesis: Nemesis) -> bool {
        self.run.options.nemeses.contains(&nemesis)
    }

    pub(crate) fn now_ms(&self) -> u64 {
        (self.run.now_us - self.run.time_of(0)) / US_PER_MS
    }

    /// The state that a node has reported since its start.
    pub(crate) fn state(&self, node: usize) -> &Map<String, Value> {
        &self.run.nodes[node].state
    }

    /// A number in a node's state, or 0.
    pub(crate) fn number(&self, node: usize, field: &str) -> u64 {
        self.state(node).get(field).and_then(Value::as_u64).unwrap_or_default()
    }

    /// The number of messages that a node has sent to other nodes.
    pub(crate) fn sent(&self, node: usize) -> u64 {
        self.run.nodes[node].sent
    }

    /// The number of messages that one node has received from another.
    pub(crate) fn delivered(&self, from: usize, to: usize) -> u64 {
        self.run.nodes[to].received.get(&from).copied().unwrap_or_default()
    }

    pub(crate) fn begin(&mut self, effect: Effect) -> FaultId {
        let index = self.run.plan.faults.len();
        let until_ms = self.run.plan.end_ms;
        self.run.plan.faults.push(Fault { at_ms: self.now_ms() + 1, until_ms, effect });
        self.run.schedule_fault(index);
        FaultId(index)
    }

    pub(crate) fn end(&mut self, fault: FaultId) {
        self.run.shorten_fault(fault.0, self.now_ms() + 1);
    }

    /// Ends all faults.
    pub(crate) fn heal(&mut self) {
        (0..self.run.plan.faults.len()).for_each(|index| self.end(FaultId(index)));
    }

    /// Lets only the nodes within each group reach each other. Other nodes are alone. This replaces
    /// the groups of the previous call.
    pub(crate) fn connect(&mut self, groups: &[&[usize]]) {
        for fault in std::mem::take(&mut self.partitions) {
            self.end(fault);
        }
        let mut right = self.nodes();
        let alone = self.others(&groups.concat()).into_iter().map(|node| vec![node]);
        for mut left in alone.chain(groups.iter().map(|group| group.to_vec())) {
            right.retain(|node| !left.contains(node));
            left.sort_unstable();
            if !right.is_empty() {
                let fault = self.begin(Effect::Partition { left, right: right.clone() });
                self.partitions.push(fault);
            }
        }
    }

    /// Loses the messages from some nodes to others.
    pub(crate) fn cut(&mut self, from: &[usize], to: &[usize]) -> FaultId {
        self.begin(Effect::OneWay { from: from.to_vec(), to: to.to_vec() })
    }

    /// Keeps the messages from some nodes to others back, until the fault ends.
    pub(crate) fn hold(&mut self, from: &[usize], to: &[usize]) -> FaultId {
        self.begin(Effect::Hold { from: from.to_vec(), to: to.to_vec() })
    }

    /// Crashes these nodes and starts them again at once, if the test includes crashes.
    pub(crate) fn restart(&mut self, nodes: &[usize]) -> Result<(), Stop> {
        if !self.allows(Nemesis::Kill) {
            return Ok(());
        }
        for node in nodes {
            let fault = self.begin(Effect::Kill { node: *node });
            self.end(fault);
        }
        self.wait(2)
    }

    /// Sends a request to a node, once. Its client waits for the answer until the run ends.
    pub(crate) fn ask(&mut self, node: usize, body: Value) -> Result<Ticket, Stop> {
        // A client that numbers its requests must not go on after one that may have failed.
        let is_free = |client: &usize| {
            let outcome = self.outcome(self.latest[*client]);
            self.run.clients.is_idle(*client)
                && outcome
                    .is_some_and(|ended| !self.workload.retries() || ended.success().is_some())
        };
        let client = (0..self.latest.len()).find(is_free).unwrap_or(self.latest.len());
        // The last client is kept for the final requests.
        if client + 1 == self.run.options.clients {
            return Err(Stop::Missed);
        }

        let ticket = self.ask_as(client, node, body);
        if client == self.latest.len() {
            self.latest.push(ticket);
        }
        self.latest[client] = ticket;
        Ok(ticket)
    }

    /// Like [`Director::ask`], from a client that the caller has chosen.
    pub(crate) fn ask_as(&mut self, client: usize, node: usize, body: Value) -> Ticket {
        let index = self.run.plan.requests.len();
        let at_ms = self.now_ms() + 1;
        self.run.plan.requests.push(Request { at_ms, client, node: Some(node), body });
        self.run.schedule_request(index);
        Ticket(index)
    }

    /// The run's workload, with what it has observed so far.
    pub(crate) fn observed<W: Workload>(&self) -> &W {
        let workload: &dyn Any = &*self.run.workload;
        workload.downcast_ref().expect("a schedule runs only with a workload that it suits")
    }

    /// Sends the workload's next request to a node.
    pub(crate) fn ask_anything(&mut self, node: usize) -> Result<Ticket, Stop> {
        let body = self.workload.generate(&mut self.rng);
        self.ask(node, body)
    }

    /// The operation of a request, once it has ended.
    pub(crate) fn outcome(&self, ticket: Ticket) -> Option<&Operation> {
        let operation = self.run.clients.history.get(*self.run.clients.directed.get(&ticket.0)?)?;
        operation.ended.and(Some(operation))
    }

    pub(crate) fn is_served(&self, ticket: Ticket) -> bool {
        self.outcome(ticket).is_some_and(Operation::is_served)
    }

    pub(crate) fn wait(&mut self, duration_ms: u64) -> Result<(), Stop> {
        self.wait_until(duration_ms, |_| false).map(drop)
    }

    /// Runs until the condition holds or the time is over. Returns whether it holds.
    pub(crate) fn wait_until(
        &mut self,
        limit_ms: u64,
        condition: impl Fn(&Self) -> bool,
    ) -> Result<bool, Stop> {
        // The plan must end within the time limit, with room for the commands that follow.
        let deadline_ms = self.now_ms() + limit_ms;
        if deadline_ms + 10 > self.run.plan.end_ms {
            return Err(Stop::Missed);
        }
        let deadline_us = self.run.time_of(deadline_ms);
        while !condition(self) {
            if self.run.due_us().is_none_or(|due_us| due_us > deadline_us) {
                self.run.advance(deadline_us);
                return Ok(false);
            }
            self.run.next_event()?;
        }
        Ok(true)
    }

    /// Ends the run for a lack of progress, which these requests show.
    pub(crate) fn fail(&mut self, name: &'static str, text: String, proof: &[Ticket]) -> Stop {
        let mut problem = Problem::new(crate::Verdict::Stalled, name, text);
        let operations = proof.iter().filter_map(|ticket| self.run.clients.directed.get(&ticket.0));
        problem.operations = operations.map(|index| (*index, String::new())).collect();
        // The history is still checked, because a violation is the better explanation.
        self.run.clients.stall = Some(problem);
        Stop::Missed
    }
}
