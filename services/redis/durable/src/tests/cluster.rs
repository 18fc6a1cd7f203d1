//! Three servers with a log that commits at once. A test stops nodes, moves the time, and elects.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use synod_engine::NodeId;
use synod_redis_scripts::{Limits, Scripts};

use super::request;
use crate::{
    Answer, Config, Down, Fate, LinkId, Output, Request, Server, State, Ticket, Time, Up, Work,
};

const TICK_MS: u64 = 50;

enum Input {
    Entry(u64, Bytes),
    Up(LinkId, Vec<u8>),
    Down(LinkId, Vec<u8>),
    Closed(LinkId),
    Confirmed(Ticket),
}

pub(super) struct Node {
    pub server: Server,
    scripts: Scripts,
    /// Each with the time at which it was sent.
    inputs: VecDeque<(u64, Input)>,
    /// A stopped node takes no inputs and no ticks, and closes no link.
    pub is_stopped: bool,
    /// The time that inputs take to arrive.
    pub delay_ms: u64,
    /// The time for which the node's clock has stood still.
    pub frozen_ms: u64,
    wall_error_ms: u64,
}

#[derive(Default)]
pub(super) struct Cluster {
    pub nodes: Vec<Node>,
    /// The other end of each link's end.
    ends: BTreeMap<(usize, LinkId), (usize, LinkId)>,
    pub log: Vec<Bytes>,
    /// The proposals that wait, while the log commits nothing.
    pub stalled: Option<Vec<Output>>,
    /// The fate of all proposals, while the log refuses them.
    pub refusal: Option<Fate>,
    /// Each published message that a node has got.
    pub messages: Vec<(usize, String)>,
    pub max_response_bytes: usize,
    pub confirmations: usize,
    /// The time that the leader's confirmations take.
    pub confirmation_ms: u64,
    /// The confirmations in flight, each with its start.
    confirming: VecDeque<(u64, Ticket)>,
    pub probes: usize,
    pub now_ms: u64,
    leader: usize,
    /// Each client's last request, with its number.
    clients: BTreeMap<u64, (u64, Request)>,
    replies: BTreeMap<u64, String>,
}

impl Cluster {
    /// A cluster that node 0 leads.
    pub(super) fn start() -> Self {
        let mut cluster = Self::default();
        cluster.nodes = (0..3).map(|node| cluster.new_node(node)).collect();
        cluster.elect(0);
        cluster
    }

    fn new_node(&self, node: usize) -> Node {
        let mut server = Server::new(Config::new(NodeId(node as u64), self.now_ms + node as u64));
        server.set_members((0..3).map(NodeId).collect());
        let scripts = Scripts::new(server.state().scripts().clone(), Limits::default());
        let inputs =
            (1..).zip(&self.log).map(|(index, entry)| (0, Input::Entry(index, entry.clone())));
        let inputs = inputs.collect();
        Node {
            server,
            scripts,
            inputs,
            is_stopped: false,
            delay_ms: 0,
            frozen_ms: 0,
            wall_error_ms: 0,
        }
    }

    /// Restarts a follower with a wall clock that is ahead. It replays the log.
    pub(super) fn restart(&mut self, node: usize, wall_error_ms: u64) {
        self.ends.retain(|near, far| near.0 != node && far.0 != node);
        self.nodes[node] = Node { wall_error_ms, ..self.new_node(node) };
        self.settle();
    }

    /// Replaces a follower's state by a snapshot of the leader's.
    pub(super) fn install_snapshot(&mut self, node: usize) {
        let leader = &mut self.nodes[self.leader].server;
        let id = leader.begin_snapshot();
        let chunks = std::iter::from_fn(|| leader.next_chunk(id, usize::MAX));
        let state = State::restore([0; 4], chunks).unwrap();
        self.nodes[node].server.install(state);
    }

    pub(super) fn elect(&mut self, leader: usize) {
        self.leader = leader;
        for node in self.nodes.iter_mut().filter(|node| !node.is_stopped) {
            node.server.set_leader(Some(NodeId(leader as u64)));
        }
        self.settle();
    }

    pub(super) fn fail_over(&mut self, leader: usize) {
        self.nodes[self.leader].is_stopped = true;
        self.elect(leader);
    }

    /// Passes a request to a gateway, and lets no other node run.
    pub(super) fn submit(&mut self, node: usize, client: u64, request: Request) {
        let request = Request { connection: client, ..request };
        let number = self.nodes[node].server.submit(request.clone());
        self.clients.insert(client, (number, request));
        self.take_outputs(node);
    }

    pub(super) fn send(&mut self, node: usize, client: u64, lines: &str) {
        self.submit(node, client, request(Work::Pipeline, lines, 500));
        self.settle();
    }

    /// Like [`Self::submit`], but the node answers from its own keys if it can.
    pub(super) fn begin_read(&mut self, node: usize, client: u64, request: Request) {
        let request = Request { connection: client, ..request };
        if self.nodes[node].server.begin_read(&request) {
            self.clients.insert(client, (0, request));
        } else {
            self.submit(node, client, request);
        }
    }

    fn finish_read(&mut self, node: usize, client: u64, is_current: bool) {
        let mut request = self.clients[&client].1.clone();
        while is_current && let Some(response) = self.nodes[node].server.read(&request) {
            assert_eq!(response.needed_bytes, None);
            self.max_response_bytes = self.max_response_bytes.max(response.replies.len());
            let replies = String::from_utf8_lossy(&response.replies);
            self.replies.entry(client).or_default().push_str(&replies);
            request.commands.keep_rest(&response);
            request.database = response.database;
            request.follows = None;
        }
        if !request.commands.is_empty() {
            self.submit(node, client, request);
        }
    }

    /// Commits the [stalled](Self::stalled) proposals.
    pub(super) fn resume_log(&mut self) {
        for proposal in self.stalled.take().expect("the log is stalled") {
            self.perform(self.leader, proposal);
        }
        self.settle();
    }

    pub(super) fn cancel(&mut self, node: usize, client: u64) {
        self.nodes[node].server.cancel(self.clients[&client].0);
        self.take_outputs(node);
    }

    /// Takes the replies that a client has got.
    pub(super) fn replies(&mut self, client: u64) -> String {
        self.replies.remove(&client).unwrap_or_default().replace("\r\n", " ").trim_end().into()
    }

    /// Whether a client has got a response, which may have no replies.
    pub(super) fn is_answered(&self, client: u64) -> bool {
        self.replies.contains_key(&client)
    }

    /// Returns the replies that arrive while the time stands still.
    pub(super) fn ask(&mut self, node: usize, lines: &str) -> String {
        self.send(node, 0, lines);
        self.replies(0)
    }

    pub(super) fn pass(&mut self, duration_ms: u64) {
        for _ in 0..duration_ms / TICK_MS {
            self.now_ms += TICK_MS;
            self.settle();
            for node in self.nodes.iter_mut().filter(|node| !node.is_stopped) {
                node.server.tick();
            }
            self.settle();
        }
    }

    pub(super) fn settle(&mut self) {
        while (0..3).filter(|node| self.step(*node)).count() > 0 {}
    }

    /// Lets a node take its inputs. Returns whether it had inputs or outputs.
    fn step(&mut self, index: usize) -> bool {
        let Node { server, is_stopped, frozen_ms, wall_error_ms, .. } = &mut self.nodes[index];
        if *is_stopped {
            return false;
        }
        let elapsed_ms = self.now_ms - *frozen_ms;
        server.set_time(Time { elapsed_ms, wall_ms: self.now_ms + *wall_error_ms });
        let is_due = |(sent_ms, _): &mut (u64, _)| *sent_ms + self.confirmation_ms <= self.now_ms;
        while let Some((_, ticket)) =
            self.confirming.pop_front_if(|next| index == self.leader && is_due(next))
        {
            server.confirmed(ticket, true);
        }
        let had_outputs = self.take_outputs(index);

        let Node { server, scripts, inputs, delay_ms, .. } = &mut self.nodes[index];
        let count = inputs.len();
        while let Some((_, input)) =
            inputs.pop_front_if(|(sent_ms, _)| *sent_ms + *delay_ms <= self.now_ms)
        {
            match input {
                Input::Entry(index, entry) => server.apply(index, &entry).unwrap(),
                Input::Up(link, bytes) => {
                    server.receive_up(link, Up::read(&bytes).unwrap(), scripts);
                }
                Input::Down(link, bytes) => server.receive_down(link, Down::read(&bytes).unwrap()),
                Input::Closed(link) => server.closed(link),
                Input::Confirmed(ticket) => server.confirmed(ticket, true),
            }
        }
        (inputs.len() < count) | self.take_outputs(index) | had_outputs
    }

    fn take_outputs(&mut self, node: usize) -> bool {
        let Node { server, scripts, .. } = &mut self.nodes[node];
        let mut outputs = Vec::new();
        server.take_outputs(scripts, &mut outputs);
        server.flush();
        server.take_outputs(scripts, &mut outputs);
        outputs.into_iter().map(|output| self.perform(node, output)).count() > 0
    }

    fn transmit(&mut self, near: (usize, LinkId), input: impl FnOnce(LinkId) -> Input) {
        if let Some(&(node, link)) = self.ends.get(&near) {
            self.nodes[node].inputs.push_back((self.now_ms, input(link)));
        }
    }

    fn perform(&mut self, node: usize, output: Output) {
        let mut bytes = Vec::new();
        match output {
            Output::Propose(..) if self.stalled.is_some() => {
                self.stalled.get_or_insert_default().push(output);
            }
            Output::Propose(ticket, entry) => {
                if let Some(fate) = self.refusal {
                    return self.nodes[node].server.proposed(ticket, fate);
                }
                self.log.push(entry.clone());
                let index = self.log.len() as u64;
                for follower in (0..3).filter(|other| *other != node) {
                    let input = Input::Entry(index, entry.clone());
                    self.nodes[follower].inputs.push_back((self.now_ms, input));
                }
                self.nodes[node].server.apply(index, &entry).unwrap();
                self.nodes[node].server.proposed(ticket, Fate::Applied);
            }
            Output::Confirm(ticket) if self.confirmation_ms > 0 => {
                self.confirming.push_back((self.now_ms, ticket));
            }
            Output::Confirm(ticket) => {
                self.confirmations += 1;
                // A confirmation follows the entries that are committed.
                let Node { server, inputs, .. } = &mut self.nodes[node];
                match inputs.iter().any(|(_, input)| matches!(input, Input::Entry(..))) {
                    true => inputs.push_back((self.now_ms, Input::Confirmed(ticket))),
                    false => server.confirmed(ticket, true),
                }
            }
            Output::Open(link, NodeId(leader)) => {
                let far = (leader as usize, self.nodes[leader as usize].server.accept());
                self.ends.extend([((node, link), far), (far, (node, link))]);
            }
            Output::Up(link, message) => {
                message.write(&mut bytes);
                self.transmit((node, link), |link| Input::Up(link, bytes));
            }
            Output::Down(link, message) => {
                self.probes += usize::from(message == Down::Probe);
                message.write(&mut bytes);
                self.transmit((node, link), |link| Input::Down(link, bytes));
            }
            Output::Close(link) => self.transmit((node, link), Input::Closed),
            Output::Answer(client, answer) => self.answer(node, client, answer),
            Output::CaughtUp(client, is_current) => self.finish_read(node, client, is_current),
            Output::Publish(_, _, message) => {
                self.messages.push((node, String::from_utf8(message).unwrap()));
            }
            Output::MessagesLost => {}
        }
    }

    fn answer(&mut self, node: usize, client: u64, answer: Answer) {
        let text = self.replies.entry(client).or_default();
        let Answer::Done(response, mut rest) = answer else {
            return text.push_str(&format!("{answer:?}"));
        };
        self.max_response_bytes = self.max_response_bytes.max(response.replies.len());
        text.push_str(&String::from_utf8_lossy(&response.replies));
        response.script_calls.for_each(&mut |call| {
            let words = String::from_utf8_lossy(&call[1..].join(&b' ')).into_owned();
            text.push_str(&format!("[{} {words}]", call[0][0]));
        });
        if let Some((_, commands)) = response.blocked {
            let request = Request { work: Work::Wait, commands, ..self.clients[&client].1.clone() };
            return self.submit(node, client, request);
        }
        rest.keep_rest(&response);
        let earlier = self.clients[&client].1.clone();
        let mut request = Request { commands: rest, follows: response.continuation, ..earlier };
        if request.follows.is_none() {
            return;
        }
        match response.needed_bytes.zip(request.room.as_mut()) {
            Some((bytes, room)) => {
                room.bytes = bytes;
                self.submit(node, client, request);
            }
            None => self.begin_read(node, client, request),
        }
    }
}
