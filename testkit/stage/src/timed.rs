//! Any engines on a network with a fixed latency, unless a test drops or delays a message. Disks are
//! instant, and tasks never end.

use std::collections::{BTreeMap, VecDeque};
use std::ops::RangeInclusive;
use std::time::Duration;

use synod_engine::{Effect, Engine, Input, Instant, NodeId, To, Token};

use crate::Stepper;

/// The network's treatment of a message.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Fate {
    /// Arrives after the network's latency.
    Arrives,
    /// Never arrives.
    Lost,
    /// Arrives with this extra delay.
    Late(Duration),
}

type Network<M> = Box<dyn FnMut(NodeId, NodeId, &M) -> Fate>;

/// The nodes 1, 2, … in virtual time. The inputs that are due at one instant form one batch.
#[allow(missing_debug_implementations, reason = "engines are printed through their views")]
pub struct TimedCluster<E: Engine> {
    /// The messages sent to other nodes, once for each receiver.
    pub sent: Vec<E::Message>,
    /// Returns the members that an event announces. Messages to all others go to these.
    pub members_in: fn(&E::Event) -> Option<Vec<NodeId>>,
    processes: Vec<Process<E>>,
    now: Instant,
    latency: Duration,
    /// Ordered by the time of arrival.
    in_flight: VecDeque<Flight<E::Message>>,
    network: Network<E::Message>,
    last_token: u64,
}

struct Process<E: Engine> {
    stepper: Stepper<E>,
    timers: BTreeMap<E::Timer, Instant>,
    members: Vec<NodeId>,
    events: Vec<E::Event>,
    is_up: bool,
    paused_until: Instant,
}

struct Flight<M> {
    due: Instant,
    from: NodeId,
    to: u64,
    message: M,
}

impl<E: Engine> Process<E> {
    fn new(stepper: Stepper<E>) -> Self {
        Self {
            stepper,
            timers: BTreeMap::new(),
            members: Vec::new(),
            events: Vec::new(),
            is_up: false,
            paused_until: Instant::START,
        }
    }
}

impl<E: Engine> TimedCluster<E> {
    /// Creates a cluster whose nodes have not started. `latency` is for one way.
    pub fn of(nodes: impl IntoIterator<Item = Stepper<E>>, latency: Duration) -> Self {
        Self {
            sent: Vec::new(),
            members_in: |_| None,
            processes: nodes.into_iter().map(Process::new).collect(),
            now: Instant::START + Duration::from_secs(1),
            latency,
            in_flight: VecDeque::new(),
            network: Box::new(|_, _, _| Fate::Arrives),
            last_token: 0,
        }
    }

    fn process(&mut self, id: u64) -> &mut Process<E> {
        &mut self.processes[id as usize - 1]
    }

    pub fn ids(&self) -> RangeInclusive<u64> {
        1..=self.processes.len() as u64
    }

    /// The number of sent messages that `is_wanted` selects.
    pub fn count(&self, is_wanted: fn(&E::Message) -> bool) -> usize {
        self.sent.iter().filter(|message| is_wanted(message)).count()
    }

    pub fn engine(&self, id: u64) -> &E {
        &self.processes[id as usize - 1].stepper.engine
    }

    /// Removes and returns the events of a node.
    pub fn events(&mut self, id: u64) -> Vec<E::Event> {
        std::mem::take(&mut self.process(id).events)
    }

    pub fn start(&mut self, id: u64) {
        self.process(id).is_up = true;
        self.input(id, [Input::Start]);
    }

    /// Stops a node. Messages to it are lost.
    pub fn kill(&mut self, id: u64) {
        self.process(id).is_up = false;
    }

    /// Crashes a node, and restarts it without its records and with another seed.
    pub fn restart(&mut self, id: u64) {
        let seed = 1000 + id + self.now.as_nanos();
        let config = self.process(id).stepper.config.clone();
        *self.process(id) = Process::new(Stepper::recover(config, []).with_seed(seed));
        self.start(id);
    }

    /// Pauses a node. It then handles all pending inputs in one batch.
    pub fn pause(&mut self, id: u64, millis: u64) {
        self.process(id).paused_until = self.now + Duration::from_millis(millis);
    }

    /// Sets the function that drops or delays messages from now on, by sender and receiver.
    pub fn network(&mut self, fate: impl FnMut(NodeId, NodeId, &E::Message) -> Fate + 'static) {
        self.network = Box::new(fate);
    }

    /// Lets all further messages arrive.
    pub fn heal(&mut self) {
        self.network(|_, _, _| Fate::Arrives);
    }

    /// Gives a node requests in one batch, each with a new token.
    pub fn request(&mut self, id: u64, requests: impl IntoIterator<Item = E::Request>) {
        let mut inputs = Vec::new();
        for request in requests {
            self.last_token += 1;
            inputs.push(Input::Request { token: Token(self.last_token), request });
        }
        self.input(id, inputs);
    }

    /// Gives a node messages in one batch, as if `from` had sent them.
    pub fn receive(&mut self, id: u64, from: u64, messages: Vec<E::Message>) {
        let from = NodeId(from);
        self.input(id, messages.into_iter().map(|message| Input::Message { from, message }));
    }

    /// Removes the messages to a node that arrive within `time`, and returns them as inputs.
    pub fn take_arrivals(&mut self, id: u64, time: Duration) -> Vec<Input<E>> {
        let end = self.now + time;
        let mut inputs = Vec::new();
        while let Some(index) = self
            .in_flight
            .iter()
            .take_while(|flight| flight.due <= end)
            .position(|flight| flight.to == id)
        {
            let Flight { from, message, .. } = self.in_flight.remove(index).expect("it was found");
            inputs.push(Input::Message { from, message });
        }
        inputs
    }

    /// Runs one batch of inputs and a flush, and performs the effects.
    pub fn input(&mut self, id: u64, inputs: impl IntoIterator<Item = Input<E>>) {
        self.process(id).stepper.now = self.now;
        for input in inputs.into_iter().chain([Input::Flush]) {
            for effect in self.process(id).stepper.step(input).0 {
                self.perform(id, effect);
            }
        }
    }

    fn perform(&mut self, id: u64, effect: Effect<E>) {
        let process = &mut self.processes[id as usize - 1];
        match effect {
            Effect::Send { to: To::Node(to), message, .. } => self.send(NodeId(id), to, message),
            Effect::Send { to: To::Others, message, .. } => {
                for to in process.members.clone().into_iter().filter(|to| to.0 != id) {
                    self.send(NodeId(id), to, message.clone());
                }
            }
            Effect::SetTimer { timer, after } => {
                process.timers.insert(timer, self.now + after);
            }
            Effect::CancelTimer(timer) => {
                process.timers.remove(&timer);
            }
            Effect::Emit { event, .. } => {
                if let Some(members) = (self.members_in)(&event) {
                    process.members = members;
                }
                process.events.push(event);
            }
            Effect::Persist(_) | Effect::StartTask { .. } | Effect::AbortTask(_) => {}
        }
    }

    fn send(&mut self, from: NodeId, to: NodeId, message: E::Message) {
        let mut due = self.now;
        // A message to the sender itself does not use the network.
        if from != to {
            self.sent.push(message.clone());
            due = match (self.network)(from, to, &message) {
                Fate::Lost => return,
                Fate::Arrives => due + self.latency,
                Fate::Late(extra) => due + self.latency + extra,
            };
        }
        let index = self.in_flight.partition_point(|other| other.due <= due);
        self.in_flight.insert(index, Flight { due, from, to: to.0, message });
    }

    /// Advances the time by `millis`. Messages arrive and timers fire when they are due.
    pub fn run(&mut self, millis: u64) {
        let end = self.now + Duration::from_millis(millis);
        while let Some(due) = self.next_due().filter(|due| *due <= end) {
            self.now = self.now.max(due);
            for id in self.ids() {
                self.deliver_due(id);
            }
        }
        self.now = end;
    }

    fn next_due(&self) -> Option<Instant> {
        let up = self.processes.iter().filter(|process| process.is_up);
        let timers = up
            .flat_map(|process| process.timers.values().map(|due| process.paused_until.max(*due)));
        let is_awake = |id: u64| self.processes[id as usize - 1].paused_until <= self.now;
        let arrival = self.in_flight.iter().find(|flight| is_awake(flight.to));
        timers.chain(arrival.map(|flight| flight.due)).min()
    }

    /// Gives a node its due messages and timers.
    fn deliver_due(&mut self, id: u64) {
        let now = self.now;
        if self.process(id).paused_until > now {
            return;
        }
        let mut inputs = self.take_arrivals(id, Duration::ZERO);
        let process = self.process(id);
        let timers = process.timers.extract_if(.., |_, due| *due <= now);
        inputs.extend(timers.map(|(timer, _)| Input::Timer(timer)));
        if process.is_up && !inputs.is_empty() {
            self.input(id, inputs);
        }
    }
}
