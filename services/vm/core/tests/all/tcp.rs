//! The endpoint of a guest with its own address, against a scripted client and kernel.

use std::collections::VecDeque;
use std::mem;

use bytes::Bytes;
use synod_vm_core::tcp::flags::{ACK, FIN, RST, SYN};
use synod_vm_core::tcp::{
    Broken, Config, Endpoint, Frame, Header, Host, Input, MAX_CONNECTIONS, Socket, Station,
};
use synod_vm_core::{Entry, Inbound, Outbound, Setup, StreamId, Time, WINDOW_BYTES, World};

const FIRST: StreamId = StreamId::FIRST_DIRECT;
const GUEST: Station = Station { mac: [0x02, 0x73, 10, 0, 0, 50], ip: [10, 0, 0, 50], port: 80 };

/// Records what the endpoint does. Both sides' SYNs have the sequence number 0.
#[derive(Default)]
struct Machine {
    sent: Vec<Header>,
    injected: Vec<Header>,
    opened: Vec<Socket>,
    readable: VecDeque<Bytes>,
    written: Vec<u8>,
}

fn header_of(frame: &[u8]) -> Option<Header> {
    match Frame::parse(frame).expect("the frame is well-formed") {
        Frame::Tcp(segment) => Some(segment.header),
        Frame::Control => None,
    }
}

impl Host for Machine {
    fn transmit(&mut self, frame: &[u8]) {
        self.sent.extend(header_of(frame));
    }

    fn inject(&mut self, frame: &[u8]) {
        self.injected.extend(header_of(frame));
    }

    fn random(&mut self) -> u32 {
        0
    }

    fn open(&mut self, _: StreamId, socket: &Socket) -> Result<(), Broken> {
        self.opened.push(*socket);
        Ok(())
    }

    fn read(&mut self, _: StreamId) -> Result<Option<Bytes>, Broken> {
        Ok(self.readable.pop_front())
    }

    fn write(&mut self, _: StreamId, data: &[u8]) -> Result<usize, Broken> {
        self.written.extend(data);
        Ok(data.len())
    }

    fn shutdown(&mut self, _: StreamId) {}

    fn has_failed(&mut self, _: StreamId) -> bool {
        false
    }

    fn close(&mut self, _: StreamId) {}
}

/// A primary whose guest makes no calls.
struct Primary {
    endpoint: Endpoint,
    machine: Machine,
    world: World,
    /// The inputs that the backup does not have yet, after `stable` earlier ones.
    unstable: Vec<Inbound>,
    stable: u64,
}

fn client(port: u16) -> Station {
    Station { mac: [2; 6], ip: [10, 0, 0, 1], port }
}

fn from_client(port: u16, flags: u8, seq: u32, ack: u32) -> Header {
    Header { from: client(port), to: GUEST, seq, ack, flags, window: 9_000, ..Header::default() }
}

impl Primary {
    fn start(world: World, is_takeover: bool) -> Self {
        let config =
            Config { ip: GUEST.ip.into(), reachable_prefix: 24, ports: vec![80], mss: 1460 };
        let endpoint = Endpoint::new(config, is_takeover);
        let mut primary =
            Self { endpoint, machine: Machine::default(), world, unstable: Vec::new(), stable: 0 };
        primary.flush();
        primary.reach_backup();
        primary
    }

    fn new() -> Self {
        Self::start(World::new(&Setup { listeners: 1, ..Setup::default() }), false)
    }

    /// A primary with one connection, from port 1.
    fn connected() -> Self {
        let mut primary = Self::new();
        primary.connect(1);
        primary.sent();
        primary
    }

    fn connect(&mut self, port: u16) {
        for header in [
            Header { scale: Some(0), ..from_client(port, SYN, 0, 0) },
            from_client(port, ACK, 1, 1),
        ] {
            self.receive(header, b"");
            self.reach_backup();
        }
    }

    fn flush(&mut self) {
        self.endpoint.write(&mut self.machine);
        self.unstable.extend(self.endpoint.flush(&mut self.machine));
    }

    fn receive(&mut self, header: Header, data: &[u8]) {
        self.endpoint.on_network(&mut self.machine, &mut header.encode(data));
        self.flush();
    }

    fn kernel_sends(&mut self, seq: u32, ack: u32, data: &[u8]) {
        let header = Header {
            from: GUEST,
            to: client(1),
            seq,
            ack,
            flags: ACK,
            window: u16::MAX,
            ..Header::default()
        };
        self.endpoint.on_kernel(&mut self.machine, &mut header.encode(data));
        self.flush();
    }

    fn guest_writes(&mut self, data: &'static [u8]) {
        self.endpoint.on_output(&mut self.machine, Outbound::Data(FIRST, data.into()));
        self.flush();
    }

    fn reach_backup(&mut self) {
        let inputs = mem::take(&mut self.unstable);
        self.stable += inputs.len() as u64;
        let entry =
            Entry { checks: Bytes::new(), time: Time::default(), inputs, random: Bytes::new() };
        self.world.take_in(&entry).unwrap();
        self.world
            .take_outputs()
            .for_each(|output| self.endpoint.on_output(&mut self.machine, output));
        self.endpoint.on_stable(&mut self.machine, self.stable);
        self.flush();
    }

    fn tick(&mut self, count: u32) {
        (0..count).for_each(|_| self.endpoint.tick(&mut self.machine));
        self.flush();
    }

    /// The flags and the acknowledgement of each segment since the last call.
    fn sent(&mut self) -> Vec<(u8, u32)> {
        self.machine.sent.drain(..).map(|header| (header.flags, header.ack)).collect()
    }
}

#[test]
fn a_handshake_a_byte_and_a_fin_are_acknowledged_only_once_the_backup_has_them() {
    let mut primary = Primary::new();
    primary.receive(from_client(1, SYN, 0, 0), b"");
    primary.tick(20);
    assert_eq!(primary.sent(), []);
    primary.reach_backup();
    assert_eq!(primary.sent(), [(SYN | ACK, 1)]);

    primary.machine.readable.extend([Bytes::from("abc"), Bytes::new()]);
    primary.receive(from_client(1, ACK | FIN, 1, 1), b"abc");
    primary.kernel_sends(1, 5, b"");
    primary.guest_writes(b"hello");
    primary.kernel_sends(1, 5, b"hello");
    assert_eq!(primary.sent(), [(ACK, 1)], "data leaves at once, with the old acknowledgement");
    primary.reach_backup();
    assert_eq!(primary.sent(), [(ACK, 5)]);
}

#[test]
fn a_new_primary_continues_connections_and_handshakes_but_a_restarted_one_does_not() {
    let mut old = Primary::connected();
    old.machine.readable.push_back("abc".into());
    old.receive(from_client(1, ACK, 1, 1), b"abc");
    old.receive(from_client(2, SYN, 0, 0), b"");
    old.reach_backup();

    let mut new = Primary::start(old.world.clone(), true);
    assert_eq!(
        new.machine.opened.iter().map(|socket| socket.receive_next).collect::<Vec<_>>(),
        [4]
    );
    assert_eq!(new.sent(), [(ACK, 4), (SYN | ACK, 1)]);
    // The client has bytes from the old primary that the new kernel has not sent yet.
    new.guest_writes(b"hello");
    new.receive(from_client(1, ACK, 4, 6), b"");
    assert_eq!((new.machine.injected[0].ack, new.machine.sent[0].seq), (1, 6));

    let mut restarted = Primary::start(old.world, false);
    restarted.receive(from_client(1, ACK, 4, 1), b"");
    restarted.reach_backup();
    assert_eq!((restarted.endpoint.connections(), restarted.sent()), (0, vec![(RST, 4)]));
}

/// A replaced primary sees segments of connections that its successor has accepted.
#[test]
fn resets_wait_for_the_backup_and_are_bounded() {
    let mut primary = Primary::new();
    (0..1_000).for_each(|port| primary.receive(from_client(port, ACK, 7, 7), b""));
    primary.tick(5);
    assert_eq!(
        (primary.sent(), &primary.unstable[..]),
        (vec![], &[Inbound::Tcp(Input::Fence)][..])
    );
    primary.reach_backup();
    assert_eq!(primary.sent(), [(RST, 7)]);
    primary.reach_backup();
    assert_eq!(primary.sent().len(), 256);
}

#[test]
fn unfinished_handshakes_are_bounded_and_expire() {
    let mut primary = Primary::new();
    (0..1_000).for_each(|port| primary.receive(from_client(port, SYN, 0, 0), b""));
    primary.reach_backup();
    assert_eq!(primary.sent().len(), 256);
    primary.tick(100);
    primary.connect(2_000);
    assert_eq!(primary.endpoint.connections(), 1);
}

#[test]
fn connections_count_until_the_guest_closes_them() {
    let mut primary = Primary::new();
    (0..2_000).for_each(|port| primary.connect(port));
    assert_eq!(primary.endpoint.connections(), MAX_CONNECTIONS);
    primary.receive(from_client(0, RST, 1, 0), b"");
    primary.connect(3_000);
    assert_eq!(primary.endpoint.connections(), MAX_CONNECTIONS - 1);
    primary.endpoint.on_output(&mut primary.machine, Outbound::Close(FIRST));
    primary.connect(3_001);
    assert_eq!(primary.endpoint.connections(), MAX_CONNECTIONS);
}

#[test]
fn the_window_ends_with_the_credit_of_the_guest() {
    let mut primary = Primary::connected();
    let end = 1 + WINDOW_BYTES;
    primary.machine.readable.push_back(vec![0; WINDOW_BYTES as usize].into());
    primary.kernel_sends(1, end, b"");
    primary.reach_backup();
    primary.machine.injected.clear();
    primary.receive(from_client(1, ACK, end, 1), b"x");
    assert_eq!(primary.machine.injected, []);
    primary.endpoint.on_output(&mut primary.machine, Outbound::Credit(FIRST, 8_000));
    primary.flush();
    let windows: Vec<_> =
        primary.machine.sent.iter().map(|header| (header.ack, header.window)).collect();
    assert_eq!(windows, [(end, 0), (end, 0), (end, 1_000)]);
}

#[test]
fn a_closed_connection_whose_client_does_not_read_is_reset() {
    let mut primary = Primary::connected();
    primary.guest_writes(b"hello");
    primary.endpoint.on_output(&mut primary.machine, Outbound::Close(FIRST));
    primary.tick(299);
    assert_eq!(primary.endpoint.connections(), 1);
    primary.tick(1);
    primary.reach_backup();
    assert_eq!((primary.endpoint.connections(), primary.sent()), (0, vec![(RST | ACK, 1)]));
}

#[test]
fn segments_outside_the_window_and_clients_without_a_route_change_nothing() {
    let mut primary = Primary::connected();
    let far = Station { ip: [10, 0, 1, 1], ..client(2) };
    for header in [
        from_client(1, RST, 500, 0),
        from_client(1, SYN, 1 << 30, 0),
        from_client(1, ACK, 1, 500),
        from_client(1, ACK | FIN, 1 << 30, 1),
        Header { from: far, ..from_client(2, SYN, 0, 0) },
    ] {
        primary.receive(header, b"");
    }
    assert_eq!((primary.endpoint.connections(), primary.machine.injected.len()), (1, 1));
    assert_eq!(primary.unstable, []);
}

#[test]
fn truncated_and_damaged_frames_are_dropped() {
    let header = Header { mss: Some(1460), scale: Some(7), ..from_client(1, SYN, 5, 0) };
    let frame = header.encode(b"odd");
    assert_eq!(header_of(&frame), Some(header));
    (0..frame.len()).for_each(|size| assert_eq!(Frame::parse(&frame[..size]), None));
    // The checksums cover everything after the Ethernet addresses.
    for (at, value) in (22..frame.len()).flat_map(|at| (0..=255).map(move |value| (at, value))) {
        let mut damaged = frame.clone();
        damaged[at] = value;
        assert!(
            damaged == frame || !matches!(Frame::parse(&damaged), Some(Frame::Tcp(_))),
            "{at} {value}"
        );
        // If the network card vouches for the checksum, the parser meets every bad length and option.
        damaged[0] = 2;
        if let Some(Frame::Tcp(segment)) = Frame::parse(&damaged) {
            assert!(damaged.get(segment.data).is_some());
        }
    }
}
