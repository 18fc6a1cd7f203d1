//! Carries messages, with delays and the faults of links. Only links between nodes lose messages.

use std::any::Any;

use synod_engine::Random;

use super::{Event, Run};
use crate::message::{Address, Message};
use crate::options::{Clock, Distribution, US_PER_MS};
use crate::plan::Effect;
use crate::problem::Stop;
use crate::workloads::map_reduce::{FILES, MapReduce};
use crate::workloads::observed::Observed;

#[derive(Default)]
pub(super) struct Network {
    sent: usize,
    /// The number of messages that have no client at either end.
    pub(super) between_servers: u64,
    /// The size of the nodes' messages that have not arrived yet.
    pub(super) bytes_in_flight: usize,
    /// The messages that a fault keeps back.
    pub(super) held: Vec<Message>,
}

impl Network {
    pub(super) fn next_id(&self) -> usize {
        self.sent + 1
    }
}

/// A number for each address, as the input of a random generator.
pub(super) fn place(address: Address) -> u64 {
    match address {
        Address::Node(node) => node as u64,
        Address::Client(client) => (1 << 32) | client as u64,
        Address::Service(service) => (2 << 32) | service as u64,
        Address::Lab => 3 << 32,
    }
}

impl Run<'_> {
    pub(super) fn send(&mut self, mut message: Message) {
        self.network.sent += 1;
        message.id = self.network.sent;
        self.trace.send(&message);

        let mut rng = self.rng(place(message.from), place(message.to));
        let has_client =
            [message.from, message.to].iter().any(|end| matches!(end, Address::Client(_)));
        let mut delay_ms = 0;
        if !has_client {
            self.network.between_servers += 1;
            delay_ms = self.latency_ms(&mut rng);
        } else if message.from != Address::SETUP && message.to != Address::SETUP {
            delay_ms = self.client_delay_ms(&mut rng);
        }
        if let Some(files) = self.files(message.to) {
            delay_ms += files.delay_ms(&message.body, &mut rng);
        }
        if let (Address::Node(sender), Address::Node(receiver)) = (message.from, message.to) {
            for fault in self.active_faults.clone() {
                match self.plan.faults[fault].effect {
                    Effect::Delay { max_ms } => delay_ms += rng.between(0, max_ms),
                    Effect::Lag { from, to, delay_ms: lag_ms }
                        if (from, to) == (sender, receiver) =>
                    {
                        delay_ms += lag_ms;
                    }
                    Effect::Duplicate { percent } if rng.below(100) < percent => {
                        let max_ms = 10 * self.options.latency_ms.max(10);
                        let later_ms = delay_ms + rng.between(1, max_ms.max(self.options.pace_ms));
                        self.transmit(later_ms, message.clone());
                    }
                    _ => {}
                }
            }
        }
        self.transmit(delay_ms, message);
    }

    /// The workload that plays the service at this address, if there is one.
    fn files(&mut self, address: Address) -> Option<&mut MapReduce> {
        let workload: &mut dyn Any = &mut *self.workload;
        workload.downcast_mut().filter(|_| address == FILES)
    }

    /// Schedules the arrival of a message.
    pub(super) fn transmit(&mut self, delay_ms: u64, message: Message) {
        // Virtual time must advance while two nodes answer each other.
        let min_ms = u64::from(self.options.clock == Clock::Virtual);
        self.network.bytes_in_flight += message.bytes;
        self.schedule(delay_ms.max(min_ms) * US_PER_MS, Event::Deliver(message));
    }

    fn client_delay_ms(&self, rng: &mut Random) -> u64 {
        let mut delay_ms = 0;
        for fault in &self.active_faults {
            // Most messages stay quick, so that they overtake the late ones.
            if let Effect::SlowClients { max_ms } = self.plan.faults[*fault].effect
                && rng.below(3) == 0
            {
                delay_ms += rng.between(0, max_ms);
            }
        }
        // A request must not arrive after the recovery time has begun.
        delay_ms.min(self.time_of(self.plan.end_ms).saturating_sub(self.now_us) / US_PER_MS)
    }

    fn is_held(&self, message: &Message) -> bool {
        let (Address::Node(sender), Address::Node(receiver)) = (message.from, message.to) else {
            return false;
        };
        self.active_faults.iter().any(|fault| match &self.plan.faults[*fault].effect {
            Effect::Hold { from, to } => from.contains(&sender) && to.contains(&receiver),
            _ => false,
        })
    }

    fn latency_ms(&self, rng: &mut Random) -> u64 {
        let mean_ms = self.options.latency_ms;
        match self.options.distribution {
            Distribution::Constant => mean_ms,
            Distribution::Uniform => rng.between(0, 2 * mean_ms),
            Distribution::Exponential => {
                let uniform = rng.between(1, 1 << 32) as f64 / (1u64 << 32) as f64;
                (-uniform.ln() * mean_ms as f64).round() as u64
            }
        }
    }

    pub(super) fn deliver(&mut self, message: Message) -> Result<(), Stop> {
        if self.is_held(&message) {
            self.network.held.push(message);
            return Ok(());
        }
        if let Address::Node(node) = message.to
            && self.nodes[node].holds(&message)
        {
            self.nodes[node].held.push(Event::Deliver(message));
            return Ok(());
        }
        self.network.bytes_in_flight -= message.bytes;
        if let Some(why) = self.reason_to_lose(&message) {
            self.trace.lose(self.now_us, &message, why);
            return Ok(());
        }

        self.trace.receive(self.now_us, &message);
        let step = self.trace.count;
        self.workload.observe(step, Observed::Delivered(&message))?;
        if let Some(files) = self.files(message.to) {
            let reply = files.serve(step, &message);
            self.send(Message::new(message.to, message.from, reply));
            return Ok(());
        }
        match message.to {
            Address::Node(node) => self.give_input(node, &message),
            Address::SETUP => self.receive_setup_reply(&message),
            Address::Client(number) => Ok(self.receive_reply(number - 1, message)?),
            Address::Service(service) => {
                let mut rng = self.rng(place(message.to), place(message.to));
                let reply = self.services.handle(service, message.src, &message.body, &mut rng);
                // A request in the lab's name gets no reply.
                if message.src != Address::Lab {
                    self.send(Message::new(message.to, message.src, reply));
                }
                Ok(())
            }
            Address::Lab => unreachable!("messages to the lab do not use the network"),
        }
    }

    fn reason_to_lose(&mut self, message: &Message) -> Option<&'static str> {
        if self.files(message.to).is_some_and(|files| files.is_cancelled(message)) {
            return Some("its sender has crashed");
        }
        let Address::Node(to) = message.to else { return None };
        if !self.nodes[to].is_up {
            return Some("the node is down");
        }
        let Address::Node(from) = message.from else { return None };
        for fault in self.active_faults.clone().into_iter().filter(|_| from != to) {
            let effect = &self.plan.faults[fault].effect;
            if effect.blocks(from, to) {
                return Some("the link is cut");
            }
            if let Effect::Loss { percent } = *effect
                && self.rng(!place(message.from), place(message.to)).below(100) < percent
            {
                return Some("the link loses messages");
            }
        }
        None
    }
}
