//! The clients of a workload. Each has at most one operation in flight, and records its outcome.

use std::collections::{BTreeMap, VecDeque};

use serde_json::{Value, json};

use super::{Event, Run};
use crate::Verdict;
use crate::history::{Instant, KEY_DOES_NOT_EXIST, Operation};
use crate::message::{Address, Message, describe, kind};
use crate::options::{Options, US_PER_MS, WorkloadName};
use crate::problem::Problem;
use crate::trace::StepKind;
use crate::workloads::Ending;

/// A busy client keeps this many requests for later, and skips further ones.
const MAX_BACKLOG: usize = 3;
const RETRY_DELAY_US: u64 = 50 * US_PER_MS;
/// Without faults, a request that is retried for this long shows that the nodes are stuck.
const STALL_MS: u64 = 10_000;
/// A program with a leader gets this many of its timeouts for split votes, and at least this long.
const STALL_PACES: u64 = 40;
const MIN_PACED_STALL_MS: u64 = 30_000;
/// The clients' timeouts suit a program of this pace. They grow with a slower one.
const USUAL_PACE_MS: u64 = 300;

#[derive(Default)]
pub(super) struct Clients {
    /// The workload's clients, followed by one more for each node that has none.
    all: Vec<Client>,
    pub(super) history: Vec<Operation>,
    /// The operation of each directed request, by their indexes.
    pub(super) directed: BTreeMap<usize, usize>,
    /// The node that last served a request, or the next one to try if it no longer does.
    server: usize,
    /// Whether the final requests have begun.
    is_ending: bool,
    /// The leader that the workload `election` has killed.
    killed_leader: Option<usize>,
    /// A lack of progress. It is reported only if the history has no violation.
    pub(super) stall: Option<Box<Problem>>,
}

#[derive(Default)]
struct Client {
    node: usize,
    /// Whether a final request must be answered by this client's own node.
    is_bound: bool,
    /// Whether a directed schedule made the current request.
    is_directed: bool,
    backlog: VecDeque<Value>,
    /// The index of the operation that has not ended.
    operation: Option<usize>,
    /// The `msg_id` of the request in flight.
    awaited: Option<u64>,
    sent: u64,
    /// The `msg_id` of the first attempt of the current operation.
    first_attempt: u64,
    /// The start of the first attempt that has failed since the last success.
    failing_since_us: Option<u64>,
}

impl Clients {
    pub(super) fn new(options: &Options) -> Self {
        let client = |index| Client { node: index % options.nodes, ..Client::default() };
        let all = (0..options.clients.max(options.nodes)).map(client).collect();
        Self { all, ..Self::default() }
    }

    pub(super) fn is_idle(&self, index: usize) -> bool {
        self.all[index].operation.is_none() && self.all[index].backlog.is_empty()
    }

    fn are_idle(&self) -> bool {
        (0..self.all.len()).all(|index| self.is_idle(index))
    }

    pub(super) fn is_done(&self) -> bool {
        self.stall.is_some() || (self.is_ending && self.are_idle())
    }
}

impl Run<'_> {
    pub(super) fn request_is_due(&mut self, index: usize) {
        let request = &self.plan.requests[index];
        if let Some(node) = request.node {
            // In a shrunk run, the client may still wait for an earlier answer.
            if !self.clients.is_idle(request.client) {
                return;
            }
            self.clients.directed.insert(index, self.clients.history.len());
            self.clients.all[request.client].node = node;
            self.clients.all[request.client].is_directed = true;
        }
        let backlog = &mut self.clients.all[request.client].backlog;
        if backlog.len() < MAX_BACKLOG {
            backlog.push_back(request.body.clone());
        }
        if self.clients.all[request.client].operation.is_none() {
            self.wake(request.client);
        }
    }

    /// Sends the client's retry, or its next request.
    pub(super) fn wake(&mut self, index: usize) {
        let instant = Instant { step: self.trace.count + 1, time_us: self.now_us };
        let timeout_ms = self.timeout_ms();
        // Two of three clients go where the leader seems to be, so that most requests are served.
        // The others stay with their node, which may be a deposed leader.
        let moves = self.options.is_paced()
            && self.workload.probe(0, 0).is_some()
            && !index.is_multiple_of(3);
        let Clients { all, history, is_ending, server, .. } = &mut self.clients;
        let client = &mut all[index];
        if client.awaited.is_some() {
            return;
        }
        if moves && client.operation.is_none() && !client.is_directed && !client.is_bound {
            client.node = *server;
        }
        let node = client.node;
        if client.operation.is_none()
            && let Some(request) = client.backlog.pop_front()
        {
            client.operation = Some(history.len());
            client.first_attempt = client.sent + 1;
            history.push(Operation {
                client: index,
                node,
                request: self.workload.prepare(index, request),
                is_final: *is_ending,
                invoked: instant,
                ended: None,
                reply: None,
            });
        }
        let Some(operation) = client.operation else { return };
        history[operation].node = node;

        client.sent += 1;
        let msg_id = client.sent;
        client.awaited = Some(msg_id);
        let mut body = history[operation].request.clone();
        body["msg_id"] = msg_id.into();
        let from = Address::Client(index + 1);
        self.trace
            .begin(self.now_us, Some(from), StepKind::Action, || format!("{from} asks n{node}"));
        self.send(Message::new(from, Address::Node(node), body));
        if !self.clients.all[index].is_directed {
            self.schedule(timeout_ms * US_PER_MS, Event::Timeout { client: index, msg_id });
        }
    }

    /// Stretches a time of the clients for a program whose leader is slow to be replaced.
    fn paced(&self, time: u64) -> u64 {
        let pace_ms = if self.workload.has_leader() { self.options.pace_ms } else { 0 };
        time * pace_ms.max(USUAL_PACE_MS) / USUAL_PACE_MS
    }

    fn timeout_ms(&self) -> u64 {
        self.paced(self.workload.timeout_ms()).max(10 * self.options.latency_ms)
    }

    /// The time in which nodes that can reach each other must serve a request.
    pub(super) fn progress_limit_ms(&self) -> u64 {
        if !self.options.is_paced() || !self.workload.has_leader() {
            return STALL_MS;
        }
        // A leader may repair a follower's log by one entry in each heartbeat.
        let may_be_logged =
            |operation: &&Operation| operation.kind() != "leader" && !operation.is_refused();
        let entries = self.clients.history.iter().filter(may_be_logged).count() as u64;
        MIN_PACED_STALL_MS.max((STALL_PACES + entries) * self.options.pace_ms)
    }

    pub(super) fn receive_reply(
        &mut self,
        index: usize,
        reply: Message,
    ) -> Result<(), Box<Problem>> {
        let Some(client) = self.clients.all.get(index) else { return Ok(()) };
        let Some(answered) = reply.body["in_reply_to"].as_u64() else {
            let text = format!(
                "{} sent `{}` to {} without `in_reply_to`, which must repeat the `msg_id` of the request.",
                reply.from,
                describe(&reply.body, 200),
                reply.to
            );
            return Err(Problem::program("invalid reply", text));
        };
        let Some(operation) = client.operation else { return Ok(()) };

        // A reply that comes after its timeout, or twice, is ignored. Only repeated requests take
        // a late result, because a program that is slower than the timeout still makes progress.
        let is_repeated = self.clients.history[operation].is_final
            || (self.options.is_paced() && self.workload.retries());
        let is_late_result = is_repeated
            && (client.first_attempt..=client.sent).contains(&answered)
            && (reply.kind() != "error" || reply.body["code"] == KEY_DOES_NOT_EXIST);
        if client.awaited != Some(answered) && !is_late_result {
            return Ok(());
        }
        if client.awaited != Some(answered)
            && let Address::Node(node) = reply.from
        {
            self.clients.history[operation].node = node;
        }

        let request = &self.clients.history[operation].request;
        let expected = format!("{}_ok", kind(request));
        let invalid = match reply.kind() {
            "error" if reply.body["code"].is_u64() => None,
            "error" => Some("a number in `code`".to_owned()),
            other if other != expected => Some(format!("the type `{expected}`")),
            _ => self.workload.validate(request, &reply.body).err().map(str::to_owned),
        };
        if let Some(expected) = invalid {
            let text = format!(
                "{} answered `{}` with `{}`. The reply must have {expected}.",
                reply.from,
                describe(request, 200),
                describe(&reply.body, 200)
            );
            return Err(Problem::program("invalid reply", text));
        }
        self.end_attempt(index, operation, Some(reply.body));
        Ok(())
    }

    pub(super) fn time_out(&mut self, index: usize, msg_id: u64) {
        let client = &self.clients.all[index];
        if let Some(operation) = client.operation.filter(|_| client.awaited == Some(msg_id)) {
            let at = Address::Client(index + 1);
            let text = || format!("{at} stops waiting for n{}", client.node);
            self.trace.begin(self.now_us, Some(at), StepKind::Action, text);
            self.end_attempt(index, operation, None);
        }
    }

    fn end_attempt(&mut self, index: usize, current: usize, reply: Option<Value>) {
        self.clients.all[index].awaited = None;
        let operation = &mut self.clients.history[current];
        operation.reply = reply;
        operation.ended = Some(Instant { step: self.trace.count, time_us: self.now_us });
        let is_final = operation.is_final;
        let mut is_served = operation.is_served();
        let retries = self.workload.retries() && !self.clients.all[index].is_directed;
        if retries {
            is_served = operation.success().is_some();
        }
        if is_served && is_final && self.options.workload == WorkloadName::Election {
            is_served = self.replace_leader(current);
        }
        if !is_served && (is_final || retries) {
            return self.retry(index, current);
        }

        let operation = &self.clients.history[current];
        let client = &mut self.clients.all[index];
        client.operation = None;
        client.failing_since_us = None;
        if is_served {
            self.clients.server = operation.node;
        } else if operation.node == self.clients.server {
            self.clients.server = (operation.node + 1) % self.options.nodes;
        }
        // Requests that still wait at the time limit are dropped, so that the run ends soon.
        if !is_final && self.now_us >= self.origin_us.unwrap_or(0) + self.plan.end_ms * US_PER_MS {
            client.backlog.clear();
        }
        if let Some(request) = self.workload.follow_up(operation) {
            client.backlog.push_front(request);
        }
        self.wake(index);
    }

    /// Repeats the request of an operation, on another node unless the client is bound to its own.
    fn retry(&mut self, index: usize, current: usize) {
        let faults_end_us = self.time_of(self.plan.end_ms);
        let is_overdue = self.now_us > faults_end_us + STALL_MS * US_PER_MS;
        let limit_ms = if is_overdue { self.progress_limit_ms() } else { STALL_MS };
        let limit_s = limit_ms / 1_000;
        let client = &mut self.clients.all[index];
        let operation = &mut self.clients.history[current];
        let since_us = *client.failing_since_us.get_or_insert(operation.invoked.time_us);
        if self.now_us > since_us.max(faults_end_us) + limit_ms * US_PER_MS {
            let who = if client.is_bound {
                format!("n{} did not serve", client.node)
            } else {
                "no node served".into()
            };
            let mut text = format!("For {limit_s} s after the last fault, {who} this request.");
            if let Some(node) = self.clients.killed_leader {
                text = format!(
                    "{limit_s} s after the leader n{node} was killed, n{} names no new one.",
                    client.node
                );
            }
            let mut stall = Problem::new(Verdict::Stalled, "no progress", text);
            stall.operations = vec![(current, String::new())];
            self.clients.stall = Some(stall);
        } else {
            operation.ended = None;
            operation.reply = None;
        }
        // Earlier attempts may have taken effect, even if the last one was refused.
        if self.clients.stall.is_some() && self.workload.retries() {
            operation.reply = None;
        }
        if !client.is_bound {
            client.node = (client.node + 1) % self.options.nodes;
        }
        self.schedule(self.paced(RETRY_DELAY_US) / US_PER_MS * US_PER_MS, Event::Wake(index));
    }

    /// Ends the directed requests that are still unanswered a timeout after the last fault.
    fn release_directed_clients(&mut self) {
        let is_over = self.now_us >= self.time_of(self.plan.end_ms + self.options.pace_ms);
        for index in 0..self.clients.all.len() {
            let client = &self.clients.all[index];
            if let Some(msg_id) = client.awaited.filter(|_| client.is_directed && is_over) {
                self.time_out(index, msg_id);
            }
        }
        if self.clients.are_idle() {
            let server = self.workload.has_leader().then_some(self.clients.server);
            for (index, client) in self.clients.all.iter_mut().enumerate() {
                client.is_directed = false;
                client.node = server.unwrap_or(index % self.options.nodes);
            }
        }
    }

    pub(super) fn begin_ending(&mut self) {
        if !self.clients.directed.is_empty() {
            self.release_directed_clients();
        }
        if !self.clients.are_idle() {
            return self.schedule(RETRY_DELAY_US, Event::Ending);
        }
        self.clients.is_ending = true;
        match self.workload.ending(&self.clients.history) {
            Ending::Nothing => {}
            Ending::EveryNode(request) => self.ask_every_node(&request),
            Ending::AnyNode(requests) => self.ask_any_node(requests),
            Ending::ReplaceLeader => self.ask_any_node(vec![json!({"type": "leader"})]),
        }
    }

    fn ask_any_node(&mut self, requests: Vec<Value>) {
        let clients = self.clients.all.len();
        // A client that gave up a numbered request must send no further one.
        let is_reserved = self.workload.retries() && !self.clients.directed.is_empty();
        for (number, request) in requests.into_iter().enumerate() {
            self.clients.all[if is_reserved { clients - 1 } else { number % clients }]
                .backlog
                .push_back(request);
        }
        (0..clients).for_each(|client| self.wake(client));
    }

    fn ask_every_node(&mut self, request: &Value) {
        for node in
            (0..self.options.nodes).filter(|node| self.nodes[*node].is_up).collect::<Vec<_>>()
        {
            let client = &mut self.clients.all[node];
            client.node = node;
            client.is_bound = true;
            client.backlog.push_back(request.clone());
            self.schedule(0, Event::Wake(node));
        }
    }

    /// Kills the first leader that a final reply names. Returns whether the reply is acceptable.
    fn replace_leader(&mut self, current: usize) -> bool {
        let named = self.clients.history[current].reply.as_ref().map(|reply| &reply["leader"]);
        let is_named = |node: &usize| named.is_some_and(|name| *name == format!("n{node}"));
        let Some(leader) = (0..self.options.nodes).find(is_named) else { return false };
        if let Some(killed) = self.clients.killed_leader {
            return leader != killed;
        }
        self.clients.killed_leader = Some(leader);
        self.kill(leader);
        self.ask_every_node(&json!({"type": "leader"}));
        true
    }
}
