//! A network without loss that delivers encoded messages after 1 ms, and the meter of one node.

use std::collections::{HashMap, HashSet};
use std::mem::take;
use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};
use serde::Serialize;
use serde::de::DeserializeOwned;
use synod_engine::{Instant, NodeId};

/// Interval at which a scenario acts and checks whether its phase is over.
pub const CONTROL_MS: u64 = 10;
/// Virtual time after which a phase counts as failed.
const MAX_PHASE_MS: u64 = 600_000;

/// Messages, each with its sender or its recipient.
pub type Mail<M> = Vec<(NodeId, M)>;

/// A machine in the network.
pub trait Node {
    type Message: Serialize + DeserializeOwned;

    /// Whether the node has work even without a message.
    fn is_due(&self, now: Instant) -> bool;

    /// Runs one batch, and returns the messages to send.
    fn run(&mut self, now: Instant, received: Mail<Self::Message>) -> Mail<Self::Message>;
}

struct Slot<N> {
    id: NodeId,
    node: N,
    inbox: Mail<Vec<u8>>,
    is_up: bool,
}

#[derive(Default)]
struct Meter {
    sent: usize,
    sent_bytes: usize,
    received_bytes: usize,
    processor: Duration,
    longest_batch: Duration,
}

pub struct Network<N> {
    slots: Vec<Slot<N>>,
    indexes: HashMap<NodeId, usize>,
    /// Ids without a node. The nodes receive their messages in equal shares.
    pub aliases: HashSet<NodeId>,
    /// The node that is measured.
    pub observed: NodeId,
    /// Interval between the batches of the other nodes. A longer one makes them cheaper to run.
    pub others_batch_ms: u64,
    now_ms: u64,
    meter: Meter,
}

impl<N: Node> Network<N> {
    /// The first node is the observed one.
    pub fn new(nodes: impl IntoIterator<Item = (NodeId, N)>) -> Self {
        let mut network = Self {
            slots: Vec::new(),
            indexes: HashMap::new(),
            aliases: HashSet::new(),
            observed: NodeId(0),
            others_batch_ms: 1,
            now_ms: 0,
            meter: Meter::default(),
        };
        nodes.into_iter().for_each(|(id, node)| network.add(id, node));
        network.observed = network.slots[0].id;
        println!(
            "{:<32}{:>9}{:>9}{:>11}{:>11}{:>10}{:>12}",
            "phase", "seconds", "sent/s", "kB/s out", "kB/s in", "% of core", "longest ms"
        );
        network
    }

    pub fn add(&mut self, id: NodeId, node: N) {
        self.indexes.insert(id, self.slots.len());
        self.slots.push(Slot { id, node, inbox: Vec::new(), is_up: true });
    }

    /// Stops a node or an alias for good. Its messages are dropped from now on.
    pub fn crash(&mut self, id: NodeId) {
        if !self.aliases.remove(&id) {
            self.slots[self.indexes[&id]].is_up = false;
        }
    }

    pub fn node(&mut self, id: NodeId) -> &mut N {
        &mut self.slots[self.indexes[&id]].node
    }

    /// The nodes that are up.
    pub fn nodes(&mut self) -> impl Iterator<Item = &mut N> {
        self.slots.iter_mut().filter(|slot| slot.is_up).map(|slot| &mut slot.node)
    }

    pub fn now(&self) -> Instant {
        Instant::START + Duration::from_millis(self.now_ms)
    }

    /// Runs until `control` returns true, and prints the costs of the observed node.
    pub fn phase(&mut self, name: &str, mut control: impl FnMut(&mut Self) -> bool) {
        let began_ms = self.now_ms;
        loop {
            (0..CONTROL_MS).for_each(|_| self.step());
            if control(self) {
                break;
            }
            assert!(self.now_ms - began_ms < MAX_PHASE_MS, "the phase {name:?} does not end");
        }

        let meter = take(&mut self.meter);
        let seconds = (self.now_ms - began_ms) as f64 / 1e3;
        println!(
            "{name:<32}{seconds:>9.2}{:>9.0}{:>11.1}{:>11.1}{:>10.3}{:>12.2}",
            meter.sent as f64 / seconds,
            meter.sent_bytes as f64 / 1e3 / seconds,
            meter.received_bytes as f64 / 1e3 / seconds,
            100.0 * meter.processor.as_secs_f64() / seconds,
            1e3 * meter.longest_batch.as_secs_f64(),
        );
    }

    /// A phase of a fixed length.
    pub fn phase_of(&mut self, name: &str, seconds: u64, mut control: impl FnMut(&mut Self)) {
        let end_ms = self.now_ms + 1_000 * seconds;
        self.phase(name, |network| {
            control(network);
            network.now_ms >= end_ms
        });
    }

    /// Advances the time by 1 ms.
    fn step(&mut self) {
        self.now_ms += 1;
        let now = self.now();
        let mut in_flight = Vec::new();
        for (index, slot) in (0..).zip(&mut self.slots) {
            let is_observed = slot.id == self.observed;
            let has_turn =
                is_observed || (self.now_ms + index).is_multiple_of(self.others_batch_ms);
            if slot.is_up && has_turn && (!slot.inbox.is_empty() || slot.node.is_due(now)) {
                let sent = if is_observed { self.meter.run(slot, now) } else { slot.run(now) };
                in_flight.push((slot.id, sent));
            }
        }

        for (from, sent) in in_flight {
            for (to, bytes) in sent {
                let share = || self.aliases.contains(&to).then(|| to.0 as usize % self.slots.len());
                let index = self.indexes.get(&to).copied().or_else(share);
                if let Some(index) = index.filter(|index| self.slots[*index].is_up) {
                    self.slots[index].inbox.push((from, bytes));
                }
            }
        }
    }
}

impl<N: Node> Slot<N> {
    fn run(&mut self, now: Instant) -> Mail<Vec<u8>> {
        let decode = |bytes: &[u8]| synod_codec::decode(bytes).expect("a node has encoded it");
        let received = self.inbox.drain(..).map(|(from, bytes)| (from, decode(&bytes))).collect();
        let sent = self.node.run(now, received);
        sent.into_iter().map(|(to, message)| (to, synod_codec::to_vec(&message))).collect()
    }
}

impl Meter {
    fn run<N: Node>(&mut self, slot: &mut Slot<N>, now: Instant) -> Mail<Vec<u8>> {
        let size = |mail: &Mail<Vec<u8>>| mail.iter().map(|(_, bytes)| bytes.len()).sum::<usize>();
        self.received_bytes += size(&slot.inbox);

        let began = processor_time();
        let sent = slot.run(now);
        let spent = processor_time() - began;

        self.processor += spent;
        self.longest_batch = self.longest_batch.max(spent);
        self.sent += sent.len();
        self.sent_bytes += size(&sent);
        sent
    }
}

/// Unlike the wall clock, this does not count the time of other programs.
fn processor_time() -> Duration {
    clock_gettime(ClockId::ThreadCPUTime).try_into().expect("the time is not negative")
}

/// Prints the resident memory of this process, divided among `nodes`. Needs Linux.
pub fn print_memory(nodes: u64) {
    let status = std::fs::read_to_string("/proc/self/status").expect("this is Linux");
    let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:"));
    let kib = line.and_then(|line| line.split_whitespace().next()?.parse::<f64>().ok());
    let kib = kib.expect("the kernel reports the resident memory");
    println!("memory: {:.1} MiB per node", kib / 1024.0 / nodes as f64);
}
