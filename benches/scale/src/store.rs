//! The tunable store: the engine and the replica of every node, on disks in memory.
//!
//! The log of rings commits at once. It would refuse more than 64 members, but the engine has room
//! for 128. Disks and links have no limit of speed, so a move takes only as long as its protocol.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use synod_engine::{Engine, Input, Instant, LinkState, NodeId, Token};
use synod_store_core::{
    Call, Command, Config, DEFAULT_KEYSPACE, Disk, DiskIncarnation, Event, Fault, Members, Message,
    Operation, Replica, Request, Ring, Store, Tuning, Visitor,
};

use crate::driver::Driver;
use crate::network::{CONTROL_MS, Mail, Network, Node, print_memory};

/// The server's interval between samples of the clock and of the engine's view.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(200);
const WALL_START_US: u64 = 1_800_000_000_000_000;
/// Puts that each node coordinates, within one second.
const PUTS: u64 = 1_000;
const LEADER: NodeId = NodeId(1);

#[derive(Default)]
struct Memory(BTreeMap<Vec<u8>, Vec<u8>>);

impl Disk for Memory {
    fn get(&self, key: &[u8]) -> Result<Option<impl AsRef<[u8]>>, Fault> {
        Ok(self.0.get(key))
    }

    fn scan(&self, range: Range<Vec<u8>>, visit: &mut Visitor<'_>) -> Result<(), Fault> {
        for (key, value) in self.0.range(range) {
            if !visit(key, value)? {
                break;
            }
        }
        Ok(())
    }

    fn set(&mut self, key: &[u8], value: Option<&[u8]>) -> Result<(), Fault> {
        match value {
            Some(value) => self.0.insert(key.into(), value.into()),
            None => self.0.remove(key),
        };
        Ok(())
    }

    fn sync(&mut self) -> Result<(), Fault> {
        Ok(())
    }
}

struct Server {
    id: NodeId,
    store: Driver<Store>,
    replica: Replica<Memory>,
    sample_at: Instant,
    /// The members, if this node leads the log.
    members: Option<Members>,
    proposed: Option<Ring>,
    begun_puts: u64,
    answered_puts: u64,
}

impl Server {
    fn new(id: NodeId) -> Self {
        let config = Config::new(id);
        // Real incarnations are random, which sets the size of a ring on the wire.
        let incarnation = DiskIncarnation(synod_codec::hash(&id.0.to_le_bytes()));
        Self {
            id,
            store: Driver::new(id, config),
            replica: Replica::open(config, Memory::default(), incarnation).expect("it is empty"),
            sample_at: Instant::START,
            members: None,
            proposed: None,
            begun_puts: 0,
            answered_puts: 0,
        }
    }

    fn put(&mut self) {
        self.begun_puts += 1;
        let key = format!("{}-{}", self.id, self.begun_puts).into();
        let operation = Operation::Put { key, value: Some(vec![0; 256].into()), context: None };
        let call = Call { keyspace: DEFAULT_KEYSPACE.into(), operation, tuning: Tuning::default() };
        let token = Token(self.begun_puts);
        self.store.submit(Input::Request { token, request: Request::Call(call.into()) });
    }

    fn keys(&self) -> u64 {
        let view = self.store.engine.view();
        let own = view.nodes.iter().find(|node| node.node == self.id);
        own.and_then(|node| node.holdings).expect("the disk works").keys
    }
}

impl Node for Server {
    type Message = Message;

    fn is_due(&self, now: Instant) -> bool {
        self.store.is_due(now) || self.sample_at <= now
    }

    fn run(&mut self, now: Instant, received: Mail<Message>) -> Mail<Message> {
        for (from, message) in received {
            self.store.submit(Input::Message { from, message });
        }
        if self.sample_at <= now {
            self.sample_at = now + SAMPLE_INTERVAL;
            let wall_us = WALL_START_US + now.as_nanos() / 1_000;
            self.store.request(Request::Surroundings { wall_us, is_disk_low: false });
            self.store.request(Request::Status);
            if let Some(members) = &self.members {
                self.store.request(Request::Lead(members.clone()));
            }
        }

        let effects = self.store.run(now);
        for (id, batch) in effects.tasks {
            let done = self.replica.run(batch).expect("the disk does not fail");
            self.store.submit(Input::TaskDone { id, output: Some(done) });
        }
        for event in effects.events {
            match event {
                Event::Answered(_, answer) => {
                    answer.expect("all nodes are up during the puts");
                    self.answered_puts += 1;
                }
                Event::Propose(ring) => self.proposed = Some(ring),
                Event::Status(..) => {}
            }
        }
        effects.messages
    }
}

/// Commits the leader's proposal, if it has one.
fn commit(network: &mut Network<Server>, ring: &mut Ring) {
    let Some(next) = network.node(LEADER).proposed.take() else { return };
    if ring.obey(Command::Follow(next)).is_ok() {
        network.nodes().for_each(|server| server.store.request(Request::Ring(ring.clone())));
    }
}

/// Opens or closes the links between `node` and all nodes with lower ids.
fn link(network: &mut Network<Server>, node: NodeId, state: LinkState) {
    for other in (1..node.0).map(NodeId) {
        network.node(node).store.submit(Input::Link { peer: other, state });
        network.node(other).store.submit(Input::Link { peer: node, state });
    }
}

fn set_members(network: &mut Network<Server>, count: u64) {
    let holders = (1..=count).map(NodeId).collect();
    network.node(LEADER).members = Some(Members { holders, ..Members::default() });
}

/// Runs until all data is on `count` nodes.
fn move_to(network: &mut Network<Server>, name: &str, ring: &mut Ring, count: u64) {
    set_members(network, count);
    network.phase(name, |network| {
        commit(network, ring);
        ring.nodes.len() as u64 == count && !ring.is_moving()
    });
}

pub fn measure(size: u64) {
    let mut network = Network::new((1..=size).map(NodeId).map(|id| (id, Server::new(id))));
    let mut ring = Ring::default();
    (1..=size).for_each(|id| link(&mut network, NodeId(id), LinkState::Opened));
    set_members(&mut network, size);
    network.phase_of("start", 1, |network| commit(network, &mut ring));
    network.phase_of("idle", 3, |_| {});
    print_memory(size);

    network.phase("1,000 puts at each node", |network| {
        for server in network.nodes().filter(|server| server.begun_puts < PUTS) {
            (0..PUTS * CONTROL_MS / 1_000).for_each(|_| server.put());
        }
        network.nodes().all(|server| server.answered_puts == PUTS)
    });

    let newcomer = NodeId(size + 1);
    network.add(newcomer, Server::new(newcomer));
    // A server gets the ring from the log. Without it, the join would wait for the next round.
    network.node(newcomer).store.request(Request::Ring(ring.clone()));
    link(&mut network, newcomer, LinkState::Opened);
    move_to(&mut network, "a node joins", &mut ring, size + 1);

    network.crash(newcomer);
    link(&mut network, newcomer, LinkState::Closed);
    move_to(&mut network, "it fails and is removed", &mut ring, size);

    let keys: Vec<_> = network.nodes().map(|server| server.keys()).collect();
    let copies: u64 = keys.iter().sum();
    assert_eq!(copies, 3 * PUTS * size, "each key has three copies");
    let most = *keys.iter().max().expect("there are nodes");
    println!("the fullest node has {:.2} times the mean", (most * size) as f64 / copies as f64);
}
