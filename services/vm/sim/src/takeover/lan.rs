//! The guest's network: clients that check every byte, and a switch that loses and reorders frames.

use std::mem;
use std::time::Duration;

use synod_engine::{NodeId, SmallMap};
use synod_error::{ErrorMessage, bail, message};
use synod_sim::Rng;
use synod_vm_core::tcp::{Config, Frame, Socket, Station};

use super::model::{MSS, State, Tcp, distance};

pub(super) const CLIENTS: usize = 3;
const PORT: u16 = 80;

pub(super) fn config() -> Config {
    Config { ip: [10, 0, 0, 50].into(), reachable_prefix: 24, ports: vec![PORT], mss: MSS }
}

/// A client that sends `total` bytes and a FIN, and expects the same back. Its port is its index.
struct Client {
    tcp: Tcp,
    starts_at: Duration,
    reads_from: Duration,
    total: usize,
    sent: usize,
    received: usize,
}

fn byte(offset: usize) -> u8 {
    (offset % 251) as u8
}

impl Client {
    fn new(port: u16, random: &mut Rng) -> Self {
        let local = Station { mac: [2; 6], ip: [10, 0, 0, 1], port };
        let guest = Station { mac: config().mac(), ip: config().ip.octets(), port: PORT };
        // The sequence numbers soon wrap.
        let syn = u32::MAX - random.below(20_000) as u32;
        Self {
            tcp: Tcp::connect(local, guest, syn, random.chance(700_000).then_some(2)),
            starts_at: Duration::from_millis(random.below(400)),
            reads_from: Duration::from_millis(if random.chance(300_000) {
                random.below(1_000)
            } else {
                0
            }),
            // The large size exceeds the windows in both directions.
            total: if random.chance(30_000) { 700_000 } else { 1 + random.below(40_000) as usize },
            sent: 0,
            received: 0,
        }
    }

    fn step(&mut self, now: Duration, random: &mut Rng) -> Result<Vec<Vec<u8>>, ErrorMessage> {
        if now < self.starts_at {
            return Ok(Vec::new());
        }
        if self.sent < self.total {
            let end = self.total.min(
                self.sent
                    + 1
                    + random.below(self.total as u64 / 30 + 1) as usize
                    + self.total / 100,
            );
            self.tcp.queue.extend((self.sent..end).map(byte));
            (self.sent, self.tcp.is_shut) = (end, end == self.total);
        }
        if now >= self.reads_from {
            for actual in self.tcp.unread.drain(..) {
                if actual != byte(self.received) {
                    bail!("byte {} is wrong", self.received);
                }
                self.received += 1;
            }
        }
        let arrived = self.received + self.tcp.unread.len();
        match (self.tcp.has_fin, self.tcp.state) {
            (true, _) if arrived != self.total => {
                Err(message!("a FIN follows {arrived} of {} bytes", self.total))
            }
            (false, State::Reset) => {
                Err(message!("a reset follows {arrived} of {} bytes", self.total))
            }
            _ => Ok(self.tcp.send(now)),
        }
    }
}

#[derive(Default)]
pub(super) struct Lan {
    clients: Vec<Client>,
    /// The chance that a frame is lost, and also that it is overtaken.
    fault_ppm: u32,
    /// The replica that last sent a frame. The switch sends the clients' frames there.
    learned: Option<NodeId>,
    in_flight: Vec<Vec<u8>>,
    inboxes: SmallMap<NodeId, Vec<Vec<u8>>>,
}

impl Lan {
    pub(super) fn new(random: &mut Rng) -> Self {
        let clients = (0..CLIENTS as u16).map(|port| Client::new(port, random)).collect();
        let fault_ppm = if random.chance(500_000) { random.below(50_000) as u32 } else { 0 };
        Self { clients, fault_ppm, ..Self::default() }
    }

    pub(super) fn calm(&mut self) {
        self.fault_ppm = 0;
    }

    pub(super) fn transmit(&mut self, from: NodeId, frame: &[u8]) {
        self.learned = Some(from);
        self.in_flight.push(frame.to_vec());
    }

    pub(super) fn receive(&mut self, replica: NodeId) -> Vec<Vec<u8>> {
        self.inboxes.remove(&replica).unwrap_or_default()
    }

    /// Delivers frames and runs the clients. The error describes what a client has noticed.
    pub(super) fn step(&mut self, now: Duration, random: &mut Rng) -> Result<(), ErrorMessage> {
        for (index, client) in self.clients.iter_mut().enumerate() {
            let frames =
                client.step(now, random).map_err(|why| format!("client {index}: {why}"))?;
            self.in_flight.extend(frames);
        }
        for frame in mem::take(&mut self.in_flight) {
            let Some(Frame::Tcp(segment)) = Frame::parse(&frame) else { continue };
            if random.chance(self.fault_ppm) {
                continue;
            }
            if random.chance(self.fault_ppm) {
                self.in_flight.push(frame);
            } else if segment.header.from.port == PORT {
                let client = &mut self.clients[usize::from(segment.header.to.port)];
                client.tcp.receive(&segment.header, &frame[segment.data]);
            } else if let Some(replica) = self.learned {
                self.inboxes.entry(replica).or_default().push(frame);
            }
        }
        Ok(())
    }

    /// The number of bytes that were acknowledged to a client, and that a new socket lacks.
    pub(super) fn lost_bytes(&self, socket: &Socket) -> i64 {
        let client = &self.clients[usize::from(socket.handshake.client.port)];
        distance(socket.receive_next, client.tcp.unacknowledged).max(0)
    }

    pub(super) fn has_every_fin(&self) -> bool {
        self.clients.iter().all(|client| client.tcp.has_fin)
    }

    pub(super) fn progress(&self) -> String {
        let counts =
            self.clients.iter().map(|client| format!("{} of {}", client.received, client.total));
        format!("the clients have {} bytes", counts.collect::<Vec<_>>().join(", "))
    }
}
