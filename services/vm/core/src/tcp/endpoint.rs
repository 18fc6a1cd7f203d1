//! The guest's address on the primary: dispatches frames to connections, and applies the output rule.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec::Vec;
use core::mem;
use core::net::Ipv4Addr;
use core::time::Duration;

use synod_engine::Without;

use super::connection::{Connection, Cx, End};
use super::flags::{ACK, FIN, RST, SYN};
use super::frame::announcement;
use super::journal::{Record, connection_of};
use super::{Frame, Handshake, Header, Host, Input, Journal, Segment};
use crate::{Inbound, Outbound, Rules, StreamId};

/// The interval between calls of [`Endpoint::tick`].
pub const TICK: Duration = Duration::from_millis(100);
/// Maximum number of connections, including those that are half-open or not closed by the guest
/// yet. Further SYNs are dropped, and their clients retry.
pub const MAX_CONNECTIONS: usize = 1024;
/// Maximum number of unfinished handshakes.
const MAX_HALF_OPEN: usize = 256;
/// Maximum number of resets that wait for the next fence. Further ones are dropped.
const MAX_RESETS: usize = 256;
/// The segment size of a client that names none (RFC 9293).
const DEFAULT_MSS: u16 = 536;

/// The guest's place in the network.
#[derive(Clone, Debug)]
pub struct Config {
    pub ip: Ipv4Addr,
    /// The length of the prefix of all clients that the kernel has a route to.
    pub reachable_prefix: u8,
    /// The port of each listener.
    pub ports: Vec<u16>,
    /// The largest segment that this machine accepts, in bytes.
    pub mss: u16,
}

impl Config {
    /// The guest's MAC address: a locally administered one that contains its IP address.
    pub fn mac(&self) -> [u8; 6] {
        let [a, b, c, d] = self.ip.octets();
        [0x02, 0x73, a, b, c, d]
    }

    fn can_reach(&self, client: [u8; 4]) -> bool {
        let difference = u32::from_be_bytes(client) ^ self.ip.to_bits();
        difference != 0 && difference.leading_zeros() >= self.reachable_prefix.into()
    }
}

/// The client's address and port, and the guest's port.
type Ports = ([u8; 4], u16, u16);

fn ports(handshake: &Handshake) -> Ports {
    (handshake.client.ip, handshake.client.port, handshake.guest.port)
}

/// The primary's end of all connections to the guest's address.
///
/// After a batch of other calls, the driver calls [`write`](Self::write), passes on the frames that
/// the kernel has sent, and calls [`flush`](Self::flush).
#[derive(Debug)]
pub struct Endpoint {
    config: Config,
    waits_for_the_backup: bool,
    /// Whether the journal has arrived. Until then the endpoint ignores the network.
    has_started: bool,
    handshakes: u64,
    connections: BTreeMap<StreamId, Connection>,
    ids: BTreeMap<Ports, StreamId>,
    half_open: BTreeSet<StreamId>,
    /// Connections that are gone, and that the guest has not closed yet.
    abandoned: BTreeSet<StreamId>,
    /// Connections that may have something to write or to acknowledge.
    touched: Vec<StreamId>,
    /// Inputs that the guest was not given yet.
    inputs: Vec<Input>,
    /// Inputs that the guest was given and that the backup may lack, after `stable` earlier ones.
    unstable: VecDeque<Input>,
    stable: u64,
    /// Resets that wait for the next fence, and those that wait for the fence in flight.
    resets: Vec<Header>,
    fenced_resets: Vec<Header>,
    /// Whether a fence was logged in this tick. The limit keeps stray segments from filling the log.
    has_fenced: bool,
}

impl Endpoint {
    /// Creates the endpoint of a replica that has gone live. See [`Input::Start`] for `is_takeover`.
    pub fn new(config: Config, is_takeover: bool) -> Self {
        Self {
            config,
            waits_for_the_backup: true,
            has_started: false,
            handshakes: 0,
            connections: BTreeMap::new(),
            ids: BTreeMap::new(),
            half_open: BTreeSet::new(),
            abandoned: BTreeSet::new(),
            touched: Vec::new(),
            inputs: Vec::from([Input::Start { is_takeover }]),
            unstable: VecDeque::new(),
            stable: 0,
            resets: Vec::new(),
            fenced_resets: Vec::new(),
            has_fenced: false,
        }
    }

    /// Disables rules, for simulations and tests.
    pub fn with_rules(self, rules: Without) -> Self {
        Self { waits_for_the_backup: rules.acknowledgement_waits_for_the_backup(), ..self }
    }

    /// Announces the address, and continues the connections in the journal.
    fn start(&mut self, host: &mut impl Host, journal: Journal) {
        (self.has_started, self.handshakes, self.abandoned) =
            (true, journal.handshakes, journal.abandoned);
        self.tick(host);
        for (id, record) in journal.records {
            self.insert(id, record);
            self.with(host, id, Connection::start);
        }
    }

    /// Whether the endpoint has the journal, and handles frames.
    pub fn has_started(&self) -> bool {
        self.has_started
    }

    /// Number of established connections.
    pub fn connections(&self) -> usize {
        self.connections.len() - self.half_open.len()
    }

    pub fn on_network(&mut self, host: &mut impl Host, frame: &mut [u8]) {
        let segment = match Frame::parse(frame) {
            Some(Frame::Tcp(segment)) => segment,
            Some(Frame::Control) => return host.inject(frame),
            None => return,
        };
        let Header { from, to, .. } = segment.header;
        let is_for_guest = to.mac == self.config.mac() && to.ip == self.config.ip.octets();
        if !self.has_started || !is_for_guest || !self.config.can_reach(from.ip) {
            return;
        }
        let Some(&id) = self.ids.get(&(from.ip, from.port, to.port)) else {
            return self.on_unknown(host, &segment);
        };
        self.with(host, id, |connection, cx| connection.on_client(cx, &segment, frame));
        if self.half_open.contains(&id) && self.connections[&id].record.is_connected {
            self.half_open.remove(&id);
        }
    }

    pub fn on_kernel(&mut self, host: &mut impl Host, frame: &mut [u8]) {
        match Frame::parse(frame) {
            Some(Frame::Tcp(segment)) => {
                let Header { from, to, .. } = segment.header;
                if let Some(&id) = self.ids.get(&(to.ip, to.port, from.port)) {
                    self.with(host, id, |connection, cx| connection.on_kernel(cx, &segment, frame));
                }
            }
            Some(Frame::Control) => host.transmit(frame),
            None => {}
        }
    }

    /// Handles a segment that belongs to no connection.
    fn on_unknown(&mut self, host: &mut impl Host, segment: &Segment) {
        let header = &segment.header;
        let listener = self.config.ports.iter().position(|port| *port == header.to.port);
        if let (SYN, Some(listener)) = (header.flags & (SYN | ACK | RST | FIN), listener) {
            let is_full = self.connections.len() + self.abandoned.len() >= MAX_CONNECTIONS;
            if is_full || self.half_open.len() >= MAX_HALF_OPEN {
                return;
            }
            let handshake = Handshake {
                client: header.from,
                guest: header.to,
                client_syn: header.seq,
                guest_syn: host.random(),
                client_mss: header.mss.unwrap_or(DEFAULT_MSS),
                client_scale: header.scale,
                listener: listener as u32,
            };
            let id = StreamId(StreamId::FIRST_DIRECT.0 + self.handshakes);
            self.handshakes += 1;
            self.insert(id, Record::new(handshake));
            self.inputs.push(Input::Handshake(id, handshake));
        } else if !header.has(RST) {
            let (seq, flags) = if header.has(ACK) { (header.ack, RST) } else { (0, RST | ACK) };
            let ack = header.seq.wrapping_add(segment.length() as u32);
            self.reset(Header {
                from: header.to,
                to: header.from,
                seq,
                ack,
                flags,
                ..Header::default()
            });
        }
    }

    /// Notes that any replica that goes live has the first `stable` inputs of this endpoint.
    pub fn on_stable(&mut self, host: &mut impl Host, stable: u64) {
        while self.stable < stable {
            self.stable += 1;
            match self.unstable.pop_front().expect("only inputs that were given become stable") {
                input @ (Input::Handshake(id, _) | Input::Data(id, _) | Input::End(id)) => {
                    self.with(host, id, |connection, cx| connection.on_stable(cx, &input));
                }
                Input::Fence => {
                    self.fenced_resets
                        .drain(..)
                        .for_each(|reset| host.transmit(&reset.encode(&[])));
                }
                Input::Start { .. }
                | Input::Connected(_)
                | Input::Acknowledged(..)
                | Input::Gone(_)
                | Input::Reset(_) => {}
            }
        }
    }

    /// Handles an output that the output rule has released. The journal contains the outputs before it.
    pub fn on_output(&mut self, host: &mut impl Host, output: Outbound) {
        if let Outbound::Journal(journal) = output {
            return self.start(host, *journal);
        }
        let Some(id) = connection_of(&output) else { return };
        if let Some(connection) = self.connections.get_mut(&id) {
            connection.on_output(&output);
            self.touched.push(id);
        } else if matches!(output, Outbound::Close(_)) {
            self.abandoned.remove(&id);
        }
    }

    /// Repeats the announcement, and runs the connections' timers. A primary that was replaced
    /// without knowing can draw the switches back to its port, so the announcements never stop.
    pub fn tick(&mut self, host: &mut impl Host) {
        host.transmit(&announcement(self.config.mac(), self.config.ip.octets()));
        self.has_fenced = false;
        for id in self.connections.keys().copied().collect::<Vec<_>>() {
            self.step(host, id, Connection::tick);
        }
    }

    /// Writes released data to the sockets.
    pub fn write(&mut self, host: &mut impl Host) {
        let touched = self.take_touched();
        touched.iter().for_each(|id| self.step(host, *id, Connection::write));
        self.touched = touched;
    }

    /// Sends the acknowledgements that are due. Returns the new inputs for the guest.
    pub fn flush(&mut self, host: &mut impl Host) -> Vec<Inbound> {
        for id in self.take_touched() {
            self.step(host, id, Connection::acknowledge);
        }
        if !self.resets.is_empty() && self.fenced_resets.is_empty() && !self.has_fenced {
            (self.fenced_resets, self.has_fenced) = (mem::take(&mut self.resets), true);
            self.inputs.push(Input::Fence);
        }
        self.unstable.extend(self.inputs.iter().cloned());
        self.inputs.drain(..).map(Inbound::Tcp).collect()
    }

    fn take_touched(&mut self) -> Vec<StreamId> {
        let mut touched = mem::take(&mut self.touched);
        touched.sort_unstable();
        touched.dedup();
        touched
    }

    fn insert(&mut self, id: StreamId, record: Record) {
        self.ids.insert(ports(&record.handshake), id);
        if !record.is_connected {
            self.half_open.insert(id);
        }
        self.connections.insert(id, Connection::new(id, record));
    }

    fn reset(&mut self, reset: Header) {
        if self.resets.len() < MAX_RESETS {
            self.resets.push(reset);
        }
    }

    /// Like [`step`](Self::step), and marks the connection for the next flush.
    fn with<H: Host>(
        &mut self,
        host: &mut H,
        id: StreamId,
        step: impl FnOnce(&mut Connection, &mut Cx<'_, H>) -> Result<(), End>,
    ) {
        self.touched.push(id);
        self.step(host, id, step);
    }

    /// Runs a step of a connection, and removes the connection if the step ends it.
    fn step<H: Host>(
        &mut self,
        host: &mut H,
        id: StreamId,
        step: impl FnOnce(&mut Connection, &mut Cx<'_, H>) -> Result<(), End>,
    ) {
        let Some(connection) = self.connections.get_mut(&id) else { return };
        let (mss, waits_for_the_backup) = (self.config.mss, self.waits_for_the_backup);
        let mut cx = Cx { host, inputs: &mut self.inputs, mss, waits_for_the_backup };
        let Err(end) = step(connection, &mut cx) else { return };
        let is_complete = connection.record.has_client_ended;
        cx.inputs.push(if is_complete { Input::Gone(id) } else { Input::Reset(id) });
        connection.close(host);
        let (reset, record) = (connection.reset(), &connection.record);
        if record.is_connected && !record.is_closed {
            self.abandoned.insert(id);
        }
        self.ids.remove(&ports(&record.handshake));
        self.half_open.remove(&id);
        self.connections.remove(&id);
        if end == End::Reset {
            self.reset(reset);
        }
    }
}
