//! A test cluster, `Cluster`. Every message has the same latency, unless a test drops, delays or
//! injects it.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use synod_engine::{Context, Effect, Engine, Input, Instant, NodeId, Random, To, Token};
use synod_multicast::{Config, Event, Message, Multicast, Order, Request, Timer};

/// The one-way latency of a message.
pub(crate) const HOP: Duration = Duration::from_micros(100);

/// The network's treatment of a message.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fate {
    Arrives,
    Lost,
    /// Arrives with this extra delay.
    Late(Duration),
}

type Network = Box<dyn FnMut(NodeId, NodeId, &Message) -> Fate>;

pub(crate) struct Cluster {
    processes: Vec<Process>,
    now: Instant,
    flying: VecDeque<(Instant, NodeId, NodeId, Message)>,
    network: Network,
    /// Number of datagrams sent, counting one per receiver.
    pub(crate) datagrams: u64,
    tokens: u64,
}

struct Process {
    engine: Multicast,
    random: Random,
    timers: BTreeMap<Timer, Instant>,
    others: Vec<NodeId>,
    events: Vec<Event>,
    is_up: bool,
    /// The member is paused until this time.
    paused: Instant,
}

impl Cluster {
    /// Starts `count` members, numbered from 1, and runs until they share a view.
    pub(crate) fn new(count: u64, adjust: impl Fn(&mut Config)) -> Self {
        let mut cluster = Self::empty(count, adjust);
        (1..=count).for_each(|id| cluster.start(id));
        cluster.run(400);
        let size = cluster.engine(1).members().len() as u64;
        assert_eq!(size, count, "they found each other");
        cluster
    }

    /// Creates `count` members without starting them.
    pub(crate) fn empty(count: u64, adjust: impl Fn(&mut Config)) -> Self {
        let processes = (1..=count).map(|id| {
            let mut config = Config::new(NodeId(id), (1..=count).map(NodeId));
            adjust(&mut config);
            config.check().expect("the configuration is valid");
            Process {
                engine: Multicast::new(config),
                random: Random::new(id),
                timers: BTreeMap::new(),
                others: Vec::new(),
                events: Vec::new(),
                is_up: false,
                paused: Instant::START,
            }
        });
        Self {
            processes: processes.collect(),
            now: Instant::from_nanos(1_000_000_000),
            flying: VecDeque::new(),
            network: Box::new(|_, _, _| Fate::Arrives),
            datagrams: 0,
            tokens: 0,
        }
    }

    pub(crate) fn start(&mut self, id: u64) {
        self.process(id).is_up = true;
        self.input(id, [Input::Start]);
    }

    /// Pauses a member for `millis`. It then handles all pending inputs in one batch.
    pub(crate) fn pause(&mut self, id: u64, millis: u64) {
        self.process(id).paused = self.now + Duration::from_millis(millis);
    }

    /// Crashes a member and restarts it with no state.
    pub(crate) fn restart(&mut self, id: u64, adjust: impl Fn(&mut Config)) {
        let mut fresh = Self::empty(self.processes.len() as u64, adjust);
        let random = Random::new(1000 + id + self.now.as_nanos());
        *self.process(id) = Process { random, ..fresh.processes.remove(id as usize - 1) };
        self.start(id);
    }

    pub(crate) fn kill(&mut self, id: u64) {
        self.process(id).is_up = false;
    }

    /// Sets the function that drops or delays messages from now on.
    pub(crate) fn network(&mut self, fate: impl FnMut(NodeId, NodeId, &Message) -> Fate + 'static) {
        self.network = Box::new(fate);
    }

    pub(crate) fn heal(&mut self) {
        self.network(|_, _, _| Fate::Arrives);
    }

    fn process(&mut self, id: u64) -> &mut Process {
        &mut self.processes[id as usize - 1]
    }

    pub(crate) fn engine(&self, id: u64) -> &Multicast {
        &self.processes[id as usize - 1].engine
    }

    /// Multicasts each text, in one batch.
    pub(crate) fn cast(&mut self, id: u64, order: Order, texts: &[&str]) {
        let payloads = texts.iter().map(|text| Bytes::copy_from_slice(text.as_bytes()));
        self.cast_bytes(id, order, false, payloads.collect());
    }

    pub(crate) fn cast_bytes(&mut self, id: u64, order: Order, uniform: bool, all: Vec<Bytes>) {
        let requests: Vec<_> = all
            .into_iter()
            .map(|payload| {
                self.tokens += 1;
                let request = Request::Cast { order, uniform, payload };
                Input::Request { token: Token(self.tokens), request }
            })
            .collect();
        self.input(id, requests);
    }

    pub(crate) fn leave(&mut self, id: u64) {
        self.input(id, [Input::Request { token: Token(0), request: Request::Leave }]);
    }

    /// Injects messages into member `id` as if `from` had sent them.
    pub(crate) fn receive(&mut self, id: u64, from: u64, messages: Vec<Message>) {
        let from = NodeId(from);
        self.input(id, messages.into_iter().map(|message| Input::Message { from, message }));
    }

    /// Removes and returns the messages in flight to a member.
    pub(crate) fn flying_to(&mut self, id: u64) -> Vec<(NodeId, Message)> {
        let (taken, rest) = self.flying.drain(..).partition(|(_, _, to, _)| *to == NodeId(id));
        self.flying = rest;
        let taken: VecDeque<(_, _, _, _)> = taken;
        taken.into_iter().map(|(_, from, _, message)| (from, message)).collect()
    }

    /// Gives a member incoming messages and a cast request in one batch.
    pub(crate) fn receive_and_cast(
        &mut self,
        id: u64,
        received: Vec<(NodeId, Message)>,
        order: Order,
        text: &'static str,
    ) {
        let received = received.into_iter().map(|(from, message)| Input::Message { from, message });
        let payload = Bytes::from_static(text.as_bytes());
        let request = Request::Cast { order, uniform: false, payload };
        let cast = Input::Request { token: Token(u64::MAX), request };
        self.input(id, received.chain([cast]).collect::<Vec<_>>());
    }

    /// Runs one batch of inputs and carries out its effects.
    fn input(&mut self, id: u64, inputs: impl IntoIterator<Item = Input<Multicast>>) {
        let now = self.now;
        let process = &mut self.processes[id as usize - 1];
        let mut effects = Vec::new();
        for input in inputs.into_iter().chain([Input::Flush]) {
            process.engine.step(&mut Context::new(now, &mut process.random, &mut effects), input);
        }
        for effect in effects {
            let process = &mut self.processes[id as usize - 1];
            match effect {
                Effect::Send { to: To::Node(to), message, .. } => self.send(id, to, message),
                Effect::Send { to: To::Others, message, .. } => {
                    for to in process.others.clone() {
                        self.send(id, to, message.clone());
                    }
                }
                Effect::SetTimer { timer, after } => {
                    process.timers.insert(timer, now + after);
                }
                Effect::CancelTimer(timer) => {
                    process.timers.remove(&timer);
                }
                Effect::Emit { event, .. } => {
                    if let Event::View { members, .. } = &event {
                        let others = members.iter().map(|member| member.node);
                        process.others = others.filter(|node| *node != NodeId(id)).collect();
                    }
                    process.events.push(event);
                }
                Effect::Persist(_) | Effect::StartTask { .. } | Effect::AbortTask(_) => {}
            }
        }
    }

    fn send(&mut self, from: u64, to: NodeId, message: Message) {
        self.datagrams += 1;
        let at = match (self.network)(NodeId(from), to, &message) {
            Fate::Lost => return,
            Fate::Arrives => self.now + HOP,
            Fate::Late(by) => self.now + HOP + by,
        };
        let index = self.flying.partition_point(|(other, ..)| *other <= at);
        self.flying.insert(index, (at, NodeId(from), to, message));
    }

    /// Advances time by `millis`.
    pub(crate) fn run(&mut self, millis: u64) {
        let end = self.now + Duration::from_millis(millis);
        loop {
            let now = self.now;
            let up = self.processes.iter().filter(|process| process.is_up);
            let timers =
                up.flat_map(|process| process.timers.values().map(|at| process.paused.max(*at)));
            let is_awake = |to: &NodeId| self.processes[to.0 as usize - 1].paused <= now;
            let flying =
                self.flying.iter().find(|(_, _, to, _)| is_awake(to)).map(|flight| flight.0);
            let Some(next) = timers.chain(flying).min().filter(|at| *at <= end) else { break };
            self.now = next.max(now);
            for id in 1..=self.processes.len() as u64 {
                self.turn(id);
            }
        }
        self.now = end;
    }

    /// Gives a member its due messages and timers.
    fn turn(&mut self, id: u64) {
        let now = self.now;
        if self.process(id).paused > now {
            return;
        }
        let mut inputs = Vec::new();
        let is_due = |at: Instant, to: NodeId| at <= now && to == NodeId(id);
        while let Some(index) = self.flying.iter().position(|(at, _, to, _)| is_due(*at, *to)) {
            let (_, from, _, message) = self.flying.remove(index).expect("it was found");
            inputs.push(Input::Message { from, message });
        }
        let process = self.process(id);
        if !process.is_up {
            return;
        }
        let due: Vec<_> =
            process.timers.iter().filter(|(_, at)| **at <= now).map(|(timer, _)| *timer).collect();
        for timer in due {
            process.timers.remove(&timer);
            inputs.push(Input::Timer(timer));
        }
        if !inputs.is_empty() {
            self.input(id, inputs);
        }
    }

    /// Takes a member's events since the last call.
    pub(crate) fn events(&mut self, id: u64) -> Vec<Event> {
        std::mem::take(&mut self.process(id).events)
    }

    /// Takes the messages delivered to a member since the last call, as "sender: text".
    pub(crate) fn delivered(&mut self, id: u64) -> Vec<String> {
        let events = self.events(id).into_iter();
        let texts = events.filter_map(|event| match event {
            Event::Delivered { sender, payload, .. } => {
                Some(format!("{sender}: {}", String::from_utf8_lossy(&payload)))
            }
            Event::Earlier { sender, payload, .. } => {
                Some(format!("earlier {sender}: {}", String::from_utf8_lossy(&payload)))
            }
            _ => None,
        });
        texts.collect()
    }
}
