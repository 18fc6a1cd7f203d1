//! Tests of solo engines on real sockets and disks: Basic Paxos and gossip.

use std::net::{SocketAddr, UdpSocket};
use std::path::Path;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::{Duration, Instant};

use crate::faulty_disk::Rig;
use bytes::BytesMut;
use synod_codec::frame;
use synod_engine::{ClusterId, Incarnation, NodeId, SmallMap, Token};
use synod_gossip::{self as gossip, Gossip};
use synod_paxos::Ballot;
use synod_paxos::basic::{self, Event, Message, Paxos, Record, Request};
use synod_runtime::solo::{Busy, Config, Counts, Node, Sight, User, start_at};
use synod_runtime::{Endpoints, StartError, StopReason};

const CLUSTER: ClusterId = ClusterId(7);
const TIMEOUT: Duration = Duration::from_secs(20);

/// Forwards events to the test.
struct Recorder(Sender<Observed>);

#[derive(PartialEq, Debug)]
enum Observed {
    Event(Event),
    Wrote(Record),
}

impl User<Paxos> for Recorder {
    fn told(&mut self, event: Event) {
        self.0.send(Observed::Event(event)).ok();
    }

    fn saw(&mut self, sight: Sight<'_, Paxos>) {
        if let Sight::Persisted(record) = sight {
            self.0.send(Observed::Wrote(record.clone())).ok();
        }
    }
}

/// A node, and the events that its user receives.
struct Member {
    node: Node<Paxos>,
    observed: Receiver<Observed>,
}

impl Member {
    fn begin(config: &Config) -> Result<Self, StartError> {
        let (sender, observed) = channel();
        let mut nodes: Vec<_> = config.peers.keys().copied().collect();
        nodes.push(config.node);
        let mut engine = basic::Config::new(config.node, nodes);
        engine.ask_ms = 200;
        Ok(Self {
            node: start_at::<Paxos, _>(
                config,
                &Endpoints::default(),
                |_| engine,
                Recorder(sender),
            )?,
            observed,
        })
    }

    fn ask(&self, token: u64, value: &'static str) {
        self.node.request(Token(token), Request::Propose(value.into())).unwrap();
    }

    fn event(&self) -> Event {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let left = deadline.saturating_duration_since(Instant::now());
            match self.observed.recv_timeout(left).expect("a message arrives") {
                Observed::Event(event) => return event,
                Observed::Wrote(_) => {}
            }
        }
    }

    fn chosen(&self) -> basic::Value {
        match self.event() {
            Event::Chosen { value, .. } => value,
            Event::Refused { refusal, .. } => panic!("refused: {refusal}"),
        }
    }
}

fn config(node: u64, dir: &Path, addresses: &[SocketAddr]) -> Config {
    let peers: SmallMap<_, _> = (1..).map(NodeId).zip(addresses.iter().copied()).collect();
    Config::new(NodeId(node), CLUSTER, dir, addresses[node as usize - 1], peers)
}

/// Returns unused addresses, each only once.
fn addresses(count: usize) -> Vec<SocketAddr> {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    let start = std::process::id().wrapping_mul(83);
    let next = || 10_000 + start.wrapping_add(NEXT.fetch_add(1, Ordering::Relaxed)) % 22_000;
    let address = || SocketAddr::from(([127, 0, 0, 1], next() as u16));
    let free = std::iter::repeat_with(address).filter(|address| UdpSocket::bind(address).is_ok());
    free.take(count).collect()
}

/// A fake node 2 of 3 whose messages the test writes.
struct FakePeer {
    socket: UdpSocket,
    to: SocketAddr,
    incarnation: Incarnation,
    met: Option<Incarnation>,
}

/// The beginning of a datagram, as on the wire.
type Envelope = (ClusterId, NodeId, Incarnation, NodeId, Option<Incarnation>);

impl FakePeer {
    fn at(address: SocketAddr, to: SocketAddr) -> Self {
        let socket = UdpSocket::bind(address).unwrap();
        socket.set_read_timeout(Some(TIMEOUT)).unwrap();
        Self { socket, to, incarnation: Incarnation(21), met: None }
    }

    fn envelope(&self) -> Envelope {
        (CLUSTER, NodeId(2), self.incarnation, NodeId(1), self.met)
    }

    fn send(&self, message: &Message) {
        self.send_in(self.envelope(), message);
    }

    fn send_in(&self, envelope: Envelope, message: &Message) {
        let mut bytes = Vec::new();
        frame::write(1, 0, &mut bytes, |out| synod_codec::encode(&(envelope, message), out));
        self.socket.send_to(&bytes, self.to).unwrap();
    }

    /// The next message that is no question.
    fn receive(&self) -> Message {
        self.receive_from().1
    }

    fn receive_from(&self) -> (Envelope, Message) {
        let mut bytes = [0; 2_000];
        loop {
            let (length, _) = self.socket.recv_from(&mut bytes).expect("a message arrives");
            let mut buffer = BytesMut::from(&bytes[..length]);
            let frame = frame::read(&mut buffer, 2_000).unwrap().unwrap();
            let received: (Envelope, Message) = synod_codec::decode(&frame.payload).unwrap();
            if received.1 != Message::Ask {
                return received;
            }
        }
    }

    /// Whether only `Ask` messages arrive for a while.
    fn receives_nothing(&self) -> bool {
        self.socket.set_read_timeout(Some(Duration::from_millis(1))).unwrap();
        let begin = Instant::now();
        let mut bytes = [0; 2_000];
        let mut nothing = true;
        while begin.elapsed() < Duration::from_millis(100) {
            if let Ok((length, _)) = self.socket.recv_from(&mut bytes) {
                let mut buffer = BytesMut::from(&bytes[..length]);
                let frame = frame::read(&mut buffer, 2_000).unwrap().unwrap();
                let received: (Envelope, Message) = synod_codec::decode(&frame.payload).unwrap();
                nothing &= received.1 == Message::Ask;
            }
        }
        self.socket.set_read_timeout(Some(TIMEOUT)).unwrap();
        nothing
    }
}

fn ballot(round: u64) -> Ballot {
    Ballot { round, proposer: NodeId(2) }
}

fn prepare(round: u64) -> Message {
    Message::Prepare { ballot: ballot(round) }
}

fn promise(round: u64) -> Message {
    Message::Promise { ballot: ballot(round), accepted: None }
}

fn until(what: &str, mut holds: impl FnMut() -> bool) {
    let begin = Instant::now();
    while !holds() {
        assert!(begin.elapsed() < TIMEOUT, "never: {what}");
        std::thread::sleep(Duration::from_millis(2));
    }
}

fn counted(node: &Member, what: &str, holds: impl Fn(Counts) -> bool) {
    until(what, || holds(node.node.counts()));
}

#[test]
fn three_nodes_choose_a_value_that_survives_restarts() {
    let dir = tempfile::tempdir().unwrap();
    let addresses = addresses(3);
    let begin =
        |id: u64| Member::begin(&config(id, &dir.path().join(id.to_string()), &addresses)).unwrap();
    let mut nodes = [1, 2, 3].map(begin).into_iter();
    let (one, two, three) = (nodes.next().unwrap(), nodes.next().unwrap(), nodes.next().unwrap());
    one.ask(1, "red");
    assert_eq!([&one, &two, &three].map(Member::chosen), ["red"; 3].map(basic::Value::from));
    drop(three);
    two.ask(1, "blue");
    assert_eq!(two.chosen(), "red".into());
    drop((one, two));
    for node in [1, 2, 3].map(begin) {
        assert_eq!(node.chosen(), "red".into(), "reported again after the restart");
    }
}

#[tokio::test]
async fn a_promise_outlives_kill_9_and_a_graceful_stop() {
    let dir = tempfile::tempdir().unwrap();
    let addresses = addresses(3);
    let rig = Rig::default();
    let mut config = config(1, dir.path(), &addresses);
    config.log_disk = rig.disk();
    let peer = FakePeer::at(addresses[1], addresses[0]);
    let node = Member::begin(&config).unwrap();
    peer.send(&prepare(5));
    assert_eq!(peer.receive(), promise(5));
    drop(node);
    let node = Member::begin(&config).unwrap();
    let refused = |promised| Message::Refused { ballot: ballot(3), promised: ballot(promised) };
    peer.send(&prepare(3));
    assert_eq!(peer.receive(), refused(5));
    let _relief = rig.relief();
    rig.stalls.store(true, Ordering::Relaxed);
    peer.send(&prepare(7));
    until("it has promised to itself", || {
        node.observed.try_recv() == Ok(Observed::Wrote(Record::Promise(ballot(7))))
    });
    let stalls = rig.stalls.clone();
    std::thread::spawn(move || {
        std::thread::sleep(Duration::from_millis(100));
        stalls.store(false, Ordering::Relaxed);
    });
    assert_eq!(node.node.shutdown().await, StopReason::Shutdown);
    assert_eq!(peer.receive(), promise(7), "the pending promise is synced and sent");
    let _node = Member::begin(&config).unwrap();
    peer.send(&prepare(3));
    assert_eq!(peer.receive(), refused(7));
}

/// Models a peer whose name did not resolve when the node started.
#[test]
fn a_peer_without_an_address_is_answered_at_its_source_address() {
    let dir = tempfile::tempdir().unwrap();
    let addresses = addresses(3);
    let mut config = config(1, dir.path(), &addresses);
    config.peers.insert(NodeId(2), SocketAddr::from(([0, 0, 0, 0], 0)));
    let _node = Member::begin(&config).unwrap();
    let peer = FakePeer::at(addresses[1], addresses[0]);
    peer.send(&prepare(5));
    assert_eq!(peer.receive(), promise(5));
}

#[test]
fn the_first_messages_of_a_peer_all_arrive() {
    let (dir, addresses) = (tempfile::tempdir().unwrap(), addresses(3));
    let node = Member::begin(&config(1, dir.path(), &addresses)).unwrap();
    let peer = FakePeer::at(addresses[1], addresses[0]);
    for round in 1..=5 {
        peer.send(&prepare(round));
    }
    counted(&node, "none is dropped", |counts| counts.received == 5);
}

#[test]
fn foreign_and_malformed_datagrams_are_dropped() {
    let dir = tempfile::tempdir().unwrap();
    let addresses = addresses(3);
    let node = Member::begin(&config(1, dir.path(), &addresses)).unwrap();
    let peer = FakePeer::at(addresses[1], addresses[0]);
    let (cluster, from, incarnation, to, met) = peer.envelope();
    peer.socket.send_to(b"garbage", addresses[0]).unwrap();
    peer.socket.send_to(&[0; 1_500], addresses[0]).unwrap();
    peer.socket.send_to(&[], addresses[0]).unwrap();
    peer.send_in((ClusterId(8), from, incarnation, to, met), &prepare(1));
    peer.send_in((cluster, NodeId(4), incarnation, to, met), &prepare(1));
    peer.send_in((cluster, NodeId(1), incarnation, to, met), &prepare(1));
    peer.send_in((cluster, from, incarnation, NodeId(3), met), &prepare(1));
    let large = basic::Value(vec![7; 1_400].into());
    peer.send(&Message::Request { value: large });
    counted(&node, "all garbage is counted", |counts| counts.garbage == 8);
    assert_eq!(node.node.counts().received, 0);
    peer.send(&prepare(1));
    assert_eq!(peer.receive(), promise(1), "the node goes on");
}

#[test]
fn a_stalled_disk_leaks_no_promise_and_beyond_the_bounds_datagrams_are_dropped() {
    let dir = tempfile::tempdir().unwrap();
    let addresses = addresses(3);
    let rig = Rig::default();
    let mut config = config(1, dir.path(), &addresses);
    config.log_disk = rig.disk();
    (config.limits.max_undurable_bytes, config.limits.max_queued_requests) = (1_000, 2);
    let node = Member::begin(&config).unwrap();
    let peer = FakePeer::at(addresses[1], addresses[0]);
    peer.send(&prepare(1));
    assert_eq!(peer.receive(), promise(1));
    let _relief = rig.relief();
    rig.stalls.store(true, Ordering::Relaxed);
    let mut round = 1;
    until("too much waits for the disk", || {
        round += 1;
        peer.send(&prepare(round));
        node.node.counts().dropped > 0
    });
    assert!(peer.receives_nothing(), "nothing is durable");
    let request = || node.node.request(Token(1), Request::Propose("v".into()));
    until("requests wait, and then are refused", || request() == Err(Busy));
    rig.stalls.store(false, Ordering::Relaxed);
    let Message::Promise { ballot: promised, .. } = peer.receive() else { panic!("a promise") };
    assert_eq!(promised, ballot(2));
    until("it takes requests again", || request() == Ok(()));
}

#[tokio::test]
async fn a_failed_disk_stops_the_node_before_it_sends() {
    let dir = tempfile::tempdir().unwrap();
    let addresses = addresses(3);
    let rig = Rig::default();
    let mut config = config(1, dir.path(), &addresses);
    config.log_disk = rig.disk();
    let node = Member::begin(&config).unwrap();
    let peer = FakePeer::at(addresses[1], addresses[0]);
    rig.fails.store(true, Ordering::Relaxed);
    peer.send(&prepare(1));
    match node.node.stopped().await {
        StopReason::Fatal(why) => assert!(why.contains("the disk is broken"), "{why}"),
        other => panic!("{other:?}"),
    }
    assert!(peer.receives_nothing());
}

#[test]
fn a_node_that_lost_its_directory_is_cut_off_in_both_directions() {
    let dir = tempfile::tempdir().unwrap();
    let addresses = addresses(3);
    let config = config(1, dir.path(), &addresses);
    let mut peer = FakePeer::at(addresses[1], addresses[0]);
    let node = Member::begin(&config).unwrap();
    peer.send(&prepare(1));
    let ((_, _, incarnation, _, met), message) = peer.receive_from();
    assert_eq!((message, met), (promise(1), Some(peer.incarnation)));
    assert_eq!(incarnation, node.node.identity().incarnation);
    // The peer's directory is emptied: it has forgotten its ballots.
    peer.incarnation = Incarnation(23);
    peer.send(&prepare(2));
    counted(&node, "the new incarnation is counted", |counts| counts.strange == 1);
    // The peer's first incarnation is remembered across a restart.
    drop(node);
    let node = Member::begin(&config).unwrap();
    peer.send(&prepare(2));
    counted(&node, "the new incarnation is still refused", |counts| counts.strange == 1);
    // A node whose own directory was emptied ignores peers that knew it.
    drop(node);
    std::fs::remove_dir_all(dir.path()).unwrap();
    let node = Member::begin(&config).unwrap();
    (peer.incarnation, peer.met) = (Incarnation(21), Some(incarnation));
    peer.send(&prepare(3));
    counted(&node, "it is not meant", |counts| counts.strange == 1);
    assert!(peer.receives_nothing());
}

/// Forwards gossip events to the test.
struct Listener(Sender<gossip::Event>);

impl User<Gossip> for Listener {
    fn told(&mut self, event: gossip::Event) {
        self.0.send(event).ok();
    }
}

#[test]
fn an_engine_without_records_runs_as_well() {
    let dir = tempfile::tempdir().unwrap();
    let addresses = addresses(5);
    let begin = |id: u64| {
        let config = config(id, &dir.path().join(id.to_string()), &addresses);
        let mut engine = gossip::Config::new(NodeId(id), config.peers.keys().copied());
        (engine.round_ms, engine.stop) = (10, gossip::Stop::Counter(20));
        let (sender, observed) = channel();
        (
            start_at::<Gossip, _>(&config, &Endpoints::default(), |_| engine, Listener(sender))
                .unwrap(),
            observed,
        )
    };
    let nodes = [1, 2, 3, 4, 5].map(begin);
    nodes[0].0.request(Token(1), gossip::Request::Start("news".into())).unwrap();
    for (_, observed) in &nodes[1..] {
        match observed.recv_timeout(TIMEOUT).expect("the rumor arrives") {
            gossip::Event::Heard(rumor) => assert_eq!(&rumor.content[..], b"news"),
            other => panic!("{other}"),
        }
    }
}

#[test]
fn a_directory_of_another_group_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let addresses = addresses(3);
    let mut config = config(1, dir.path(), &addresses);
    drop(Member::begin(&config).unwrap());
    config.cluster = ClusterId(8);
    assert!(matches!(Member::begin(&config), Err(StartError::Identity(_))));
    config.cluster = CLUSTER;
    let running = Member::begin(&config).unwrap();
    assert!(matches!(Member::begin(&config), Err(StartError::Identity(_))), "it is in use");
    drop(running);
}

#[tokio::test]
async fn a_node_whose_directory_was_removed_stops() {
    let dir = tempfile::tempdir().unwrap();
    let member = Member::begin(&config(1, dir.path(), &addresses(3))).unwrap();
    while std::fs::remove_dir_all(dir.path()).is_err() {}
    match member.node.stopped().await {
        StopReason::Damaged(why) => assert!(why.contains("was removed"), "{why}"),
        other => panic!("{other:?}"),
    }
}
