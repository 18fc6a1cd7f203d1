//! Starts nodes, sets them up, and handles what they print.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::{Map, Value, json};

use super::{Event, Run};
use crate::Verdict;
use crate::message::{Address, Message, describe};
use crate::options::{Clock, Options, Task, WorkloadName};
use crate::problem::{Problem, Stop};
use crate::process::Process;
use crate::raft::View;
use crate::trace::StepKind;
use crate::workloads::map_reduce::FILES;
use crate::workloads::observed::Observed;
use crate::workloads::topology;

/// The time in which a process must answer `init`, as in Maelstrom.
pub(super) const SETUP_TIMEOUT: Duration = Duration::from_secs(10);
/// The number of lines that the nodes of any run may print.
const FLOOD_BASE: usize = 50_000;
/// Further lines that they may print for each operation, and for each second of each node.
const FLOOD_ALLOWANCE: usize = 1_000;
const MAX_BYTES_IN_FLIGHT: usize = 64 << 20;

pub(super) const NO_ANSWER_TO_INIT: &str = "did not answer `init` within 10 s. The answer is a line \
    such as {\"src\":\"n0\",\"dest\":\"c0\",\"body\":{\"type\":\"init_ok\",\"in_reply_to\":1}}. \
    Flush standard output after every line.";

/// The setup message that a node has yet to answer. Its number is the message's `msg_id`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Setup {
    Init = 1,
    Topology = 2,
}

#[derive(Default)]
#[expect(clippy::struct_excessive_bools, reason = "the flags are independent of each other")]
pub(super) struct Node {
    pub(super) is_up: bool,
    pub(super) is_paused: bool,
    /// The number of starts. Events of an earlier incarnation are dropped.
    incarnation: u64,
    awaited: Option<Setup>,
    /// Whether the node has written to another node. It then expects answers, even during setup.
    has_contacted_peer: bool,
    /// The events that wait until the node is set up, or no longer paused.
    pub(super) held: Vec<Event>,
    /// The token of each timer that is set.
    pub(super) timers: BTreeMap<String, u64>,
    /// The values that the node has stored. Only they survive a crash.
    pub(super) storage: Map<String, Value>,
    pub(super) state: Map<String, Value>,
    /// Whether the current step has reported a change of `state`.
    pub(super) has_reported: bool,
    /// The part of the state that concerns Raft, if the current step has changed it.
    pub(super) view: Option<View>,
    /// The number of messages to other nodes, and from each.
    pub(super) sent: u64,
    pub(super) received: BTreeMap<usize, u64>,
    /// The number of steps in which a message of one node made this one write to all.
    pub(super) broadcasts: u64,
    /// The number of lines printed in this run.
    lines: usize,
}

impl Node {
    pub(super) fn is_ready(&self) -> bool {
        self.is_up && self.awaited.is_none()
    }

    pub(super) fn holds(&self, message: &Message) -> bool {
        let is_early = match message.from {
            Address::SETUP | Address::Service(_) | Address::Lab => false,
            Address::Node(_) => self.awaited.is_some() && !self.has_contacted_peer,
            Address::Client(_) => self.awaited.is_some(),
        };
        self.is_up && (self.is_paused || is_early)
    }

    pub(super) fn crash(&mut self) {
        self.is_up = false;
        self.has_contacted_peer = false;
        self.timers.clear();
        self.state.clear();
    }
}

impl Run<'_> {
    pub(super) fn start(&mut self, node: usize) -> Result<(), Stop> {
        let at = Some(Address::Node(node));
        self.trace.begin(self.now_us, at, StepKind::Start, || format!("n{node} starts"));
        self.nodes[node].is_up = true;
        self.nodes[node].incarnation += 1;
        if self.options.clock == Clock::Virtual {
            self.start_in_lockstep(node)?;
            self.finish_setup(node, Setup::Init);
        } else {
            self.spawn(node)?;
            self.nodes[node].awaited = Some(Setup::Init);
            self.set_deadline(node);
        }
        Ok(())
    }

    /// Starts a node's process, and writes `init` to it.
    pub(super) fn spawn(&mut self, node: usize) -> Result<(), Stop> {
        let mut process = Process::spawn(self.subject.program, node)?;
        let init = json!({
            "type": "init",
            "msg_id": Setup::Init as u64,
            "node_id": format!("n{node}"),
            "node_ids": self.node_ids(),
        });
        process.send(&Message::new(Address::SETUP, Address::Node(node), init).line(""))?;
        self.processes[node] = Some(process);
        Ok(())
    }

    pub(super) fn node_ids(&self) -> Vec<String> {
        (0..self.options.nodes).map(|node| format!("n{node}")).collect()
    }

    pub(super) fn process(&mut self, node: usize) -> &mut Process {
        self.processes[node].as_mut().expect("a node that is up has a process")
    }

    fn set_deadline(&mut self, node: usize) {
        let incarnation = self.nodes[node].incarnation;
        self.schedule(SETUP_TIMEOUT.as_micros() as u64, Event::SetupDeadline { node, incarnation });
    }

    pub(super) fn check_setup(
        &mut self,
        node: usize,
        incarnation: u64,
    ) -> Result<(), Box<Problem>> {
        let Node { is_up, is_paused, awaited, .. } = self.nodes[node];
        let text = match awaited.filter(|_| is_up && self.nodes[node].incarnation == incarnation) {
            None => return Ok(()),
            Some(_) if is_paused => {
                self.set_deadline(node);
                return Ok(());
            }
            Some(Setup::Init) => NO_ANSWER_TO_INIT,
            Some(Setup::Topology) => "did not answer `topology` with `topology_ok` within 10 s.",
        };
        self.process(node).check_running()?;
        Err(self.process(node).problem("the program hangs", text))
    }

    pub(super) fn receive_setup_reply(&mut self, reply: &Message) -> Result<(), Stop> {
        let Address::Node(node) = reply.from else { return Ok(()) };
        let awaited = self.nodes[node].awaited.filter(|_| self.nodes[node].is_up);
        let Some(setup) = awaited.filter(|setup| reply.body["in_reply_to"] == *setup as u64) else {
            return Ok(());
        };
        let expected = if setup == Setup::Init { "init_ok" } else { "topology_ok" };
        if reply.kind() != expected {
            let text =
                format!("answered `{}` in place of `{expected}`.", describe(&reply.body, 200));
            return Err(self.process(node).problem("invalid reply", &text).into());
        }
        if setup == Setup::Init && reply.body["virtual_time"] == true {
            return Err(Stop::WantsVirtualTime);
        }
        self.finish_setup(node, setup);
        Ok(())
    }

    /// Sends the setup message that follows `done`, or lets the node's work begin.
    fn finish_setup(&mut self, node: usize, done: Setup) {
        if done == Setup::Init && self.options.workload == WorkloadName::Broadcast {
            self.nodes[node].awaited = Some(Setup::Topology);
            let mut body = topology::request(self.options.topology, self.options.nodes);
            body["msg_id"] = (Setup::Topology as u64).into();
            self.send(Message::new(Address::SETUP, Address::Node(node), body));
            self.set_deadline(node);
        } else {
            self.nodes[node].awaited = None;
            self.release(node);
        }
    }

    pub(super) fn give_input(&mut self, node: usize, message: &Message) -> Result<(), Stop> {
        match self.options.clock {
            Clock::Real => Ok(self.process(node).send(&message.line(""))?),
            Clock::Virtual => self.step(node, message),
        }
    }

    /// In real time, handles the output of these nodes.
    pub(super) fn read_nodes(&mut self, ready: Vec<usize>) -> Result<(), Stop> {
        for node in ready {
            let output = self.process(node).exchange()?;
            self.trace.log(node, output.log);
            for line in output.lines {
                let at = Some(Address::Node(node));
                if self.trace.current != at {
                    self.trace
                        .begin(self.now_us, at, StepKind::Output, || format!("n{node} sends"));
                }
                let message = self.parse(node, &line)?;
                self.handle_output(node, message)?;
            }
        }
        Ok(())
    }

    /// Parses a line of a node, and counts it against the limit on floods.
    pub(super) fn parse(&mut self, node: usize, line: &[u8]) -> Result<Message, Box<Problem>> {
        self.trace.hash_line(self.now_us, node, line);
        let message = Message::parse(line, node, self.options.nodes)?;
        self.nodes[node].lines += 1;
        let lines: usize = self.nodes.iter().map(|node| node.lines).sum();
        let operations = self.clients.history.len();
        let seconds = (Duration::from_micros(self.now_us) + self.uncounted).as_secs();
        let node_seconds = self.options.nodes * seconds as usize;
        let excess = if lines > FLOOD_BASE + FLOOD_ALLOWANCE * (operations + node_seconds) {
            format!("the nodes have printed {lines} messages for {operations} operations")
        } else if self.network.bytes_in_flight > MAX_BYTES_IN_FLIGHT {
            format!("more than {} MiB are in flight", MAX_BYTES_IN_FLIGHT >> 20)
        } else {
            return Ok(message);
        };
        let text = format!(
            "sent `{}` to {} when {excess}. Look for a loop without a wait, or for nodes that pass \
             one message on forever.",
            describe(&message.body, 100),
            message.to
        );
        Err(self.process(node).problem("the program floods", &text))
    }

    pub(super) fn handle_output(
        &mut self,
        node: usize,
        mut message: Message,
    ) -> Result<(), Box<Problem>> {
        match message.to {
            Address::Lab if message.kind() == "state" => self.report_state(node, message),
            Address::Lab => self.handle_lab_request(node, &message),
            to => {
                self.check_receiver(node, to)?;
                message.id = self.network.next_id();
                self.workload.observe(self.trace.count, Observed::Sent(&message))?;
                self.nodes[node].sent +=
                    u64::from(to != message.from && matches!(to, Address::Node(_)));
                if matches!(to, Address::Node(_)) && !self.nodes[node].has_contacted_peer {
                    self.nodes[node].has_contacted_peer = true;
                    self.release(node);
                }
                self.send(message);
                Ok(())
            }
        }
    }

    /// Refuses a shortcut that the exercise forbids.
    fn check_receiver(&self, node: usize, to: Address) -> Result<(), Box<Problem>> {
        let Options { task, topology, nodes, .. } = *self.options;
        let (name, why) = match (task, to) {
            (Task::NoStores, FILES) => return Ok(()),
            (Task::Raft | Task::NoStores, Address::Service(_)) => {
                ("a service is used", "In this exercise, the nodes must agree among themselves.")
            }
            (Task::Neighbors, Address::Node(other))
                if other != node && !topology::are_neighbors(topology, nodes, node, other) =>
            {
                ("not a neighbor", "In this exercise, a node may write only to its neighbors.")
            }
            _ => return Ok(()),
        };
        let mut problem =
            Problem::new(Verdict::GoalMissed, name, format!("n{node} wrote to {to}. {why}"));
        problem.steps = vec![(self.trace.count, format!("n{node} writes to {to}"))];
        Err(problem)
    }

    fn report_state(&mut self, node: usize, mut message: Message) -> Result<(), Box<Problem>> {
        let Value::Object(changes) = message.body["state"].take() else {
            let text = "sent `state` to the lab without an object in its field `state`.";
            return Err(self.process(node).problem("invalid output", text));
        };
        self.nodes[node].has_reported = true;
        let state = &mut self.nodes[node].state;
        state.extend(changes);
        self.trace.state(node, state);
        let Some(view) = View::of(node, self.trace.count, state) else { return Ok(()) };
        if let Some(moment) = self.invariants.observe(&view)? {
            self.aim_at(moment, node);
        }
        self.nodes[node].view = Some(view);
        Ok(())
    }
}
