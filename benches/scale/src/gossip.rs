//! Gossip: the failure detector and the replica of facts, connected as in the server.
//!
//! Every member holds the whole list, so 10,000 members would need tens of gigabytes. With fewer
//! *real* members, the others are aliases: they are in every list, and the real members answer for
//! them. Each real member then has the state and the load of the large group, but news reaches all
//! real members sooner than it would reach the large group.

pub mod udp;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use synod_detector::{self as detector, Health, Kind, Swim, Update};
use synod_engine::{Engine, Input, Instant, NodeId};
use synod_gossip::anti_entropy::{self, Content, Entry, Replica, Request, Stamp};

use crate::driver::Driver;
use crate::network::{Mail, Network, Node, print_memory};

/// The address of every member, at which [`udp`] listens.
const ADDRESS: &str = "127.0.0.1:27460";
/// A time in microseconds since 1970, which has the encoded size of a real one.
const STAMP_US: u64 = 1_800_000_000_000_000;
/// The server publishes one entry for each process. The other is a fact of the user.
const KEYS: [&str; 2] = ["=run", "role"];

/// The variants have the order of the server's wire format.
#[derive(Serialize, Deserialize)]
enum Message {
    Membership(detector::Message),
    Facts(anti_entropy::Message),
}

struct Member {
    swim: Driver<Swim>,
    facts: Driver<Replica>,
}

fn name(number: u64) -> String {
    format!("host-{number:05}")
}

fn id(number: u64) -> NodeId {
    NodeId(synod_codec::hash(name(number).as_bytes()))
}

fn record(number: u64, health: Health) -> detector::Member {
    let address = format!("{} {ADDRESS}", name(number));
    detector::Member { node: id(number), incarnation: 0, health, address: address.into() }
}

fn facts_of(number: u64) -> [(Bytes, Bytes); 2] {
    let value = || format!("{ADDRESS} {STAMP_US}").into();
    KEYS.map(|key| (format!("{} {key}", name(number)).into(), value()))
}

impl Member {
    fn new(number: u64) -> Self {
        let detector::Member { node, address, .. } = record(number, Health::Alive);
        let swim = detector::Config { address, ..detector::Config::new(node, [id(0)]) };
        let facts =
            anti_entropy::Config { retention_sites: 0, ..anti_entropy::Config::new(node, []) };
        Self { swim: Driver::new(node, swim), facts: Driver::new(node, facts) }
    }

    /// A member that already has the list and the facts of a group of `size`.
    fn settled(number: u64, size: u64) -> Self {
        let members = (0..size).map(|other| record(other, Health::Alive)).collect();
        let kind = Kind::SyncReply { members, next: None };
        let entries = (0..size).flat_map(facts_of).map(|(key, value)| {
            let stamp = Stamp { time: STAMP_US, nonce: synod_codec::hash(&key) };
            Entry { key, stamp, content: Content::Value(value) }
        });
        let received = vec![
            (id(0), Message::Membership(detector::Message { kind, updates: Vec::new() })),
            (id(0), Message::Facts(anti_entropy::Message::Update(entries.collect()))),
        ];
        let mut member = Self::new(number);
        member.run(Instant::START, received);
        member
    }

    /// The number of members that are alive or suspect, including this one.
    fn live(&self) -> u64 {
        let view = self.swim.engine.view();
        (view.alive + view.suspect + 1) as u64
    }

    fn has_facts_of(&self, members: u64) -> bool {
        self.facts.engine.view().values == members as usize * KEYS.len()
    }
}

impl Node for Member {
    type Message = Message;

    fn is_due(&self, now: Instant) -> bool {
        self.swim.is_due(now) || self.facts.is_due(now)
    }

    fn run(&mut self, now: Instant, received: Mail<Message>) -> Mail<Message> {
        for (from, message) in received {
            match message {
                Message::Membership(message) => self.swim.submit(Input::Message { from, message }),
                Message::Facts(message) => self.facts.submit(Input::Message { from, message }),
            }
        }

        let swim = self.swim.run(now);
        for event in swim.events {
            let detector::Event::Changed(member) = event else { continue };
            self.facts.request(match member.health.is_live() {
                true => Request::AddPeer(member.node),
                false => Request::RemovePeer(member.node),
            });
        }

        let facts = self.facts.run(now).messages.into_iter();
        let facts = facts.map(|(to, message)| (to, Message::Facts(message)));
        let swim = swim.messages.into_iter();
        swim.map(|(to, message)| (to, Message::Membership(message))).chain(facts).collect()
    }
}

pub fn measure(size: u64, real: u64) {
    let mut network = Network::new((0..real).map(|n| (id(n), Member::settled(n, size))));
    network.aliases = (real..size).map(id).collect();
    network.phase_of("idle", 10, |_| {});
    print_memory(real);

    let mut newcomer = Member::new(size);
    for (key, value) in facts_of(size) {
        newcomer.facts.request(Request::Write { key, value: Some(value), time: STAMP_US });
    }
    network.add(id(size), newcomer);
    network.observed = id(size);
    network.phase("a new member gets the list", |network| {
        network.nodes().all(|member| member.live() == size + 1)
    });
    network.phase("  and all facts", |network| {
        network.nodes().all(|member| member.has_facts_of(size + 1))
    });

    network.observed = id(0);
    let mut live = size + 1;
    for (name, count) in [("one member fails", 1), ("a twentieth fails", size / 20)] {
        // The newcomer has the highest number, and stays.
        for number in live - 1 - count..live - 1 {
            network.crash(id(number));
            if real < size {
                accuse(network.node(id(number % real)), number);
            }
        }
        live -= count;
        network.phase(name, |network| network.nodes().all(|member| member.live() == live));
    }
}

/// Reports the failed probes of aliases, which send nothing themselves. In the large group, three
/// probes of a failed member take about three periods.
fn accuse(member: &mut Member, failed: u64) {
    let accusers: Vec<_> = (1..=3).map(id).collect();
    let from = accusers[0];
    let updates = vec![Update { member: record(failed, Health::Suspect), accusers }];
    let message = detector::Message { kind: Kind::Gossip, updates };
    member.swim.submit(Input::Message { from, message });
}
