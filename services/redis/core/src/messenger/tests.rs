//! Idle hosts on a network without delay, whose messages are counted.

use core::mem;
use core::time::Duration;

use synod_codec::to_vec;
use synod_election::failover::hosted::{CopyReport, Layout, Placement, Report, Role};
use synod_engine::Random;

use super::*;
use crate::{CopyStatus, ShardId};

/// The interval of heartbeats and of statuses.
const TICK: Duration = Duration::from_millis(200);
/// Ticks after which every shard has a primary, and all messages repeat.
const SETTLE_TICKS: u32 = 8;

/// Hosts that each lead one shard, and are the replica of another.
struct Hosts {
    hosts: Vec<Messenger>,
    now: Instant,
    random: Random,
    in_flight: Vec<(NodeId, NodeId, Signal)>,
    /// The messages that host 0 has sent, and the statuses that it has received.
    sent: Vec<Signal>,
    received: Vec<Received>,
}

impl Hosts {
    fn settled(count: u64) -> Self {
        let all = Vec::from_iter((0..count).map(NodeId));
        let place = |node: &NodeId| Placement {
            shard: node.0 as u32,
            founders: all.clone(),
            hosts: (0..count.min(2)).map(|next| NodeId((node.0 + next) % count)).collect(),
        };
        let shards = all.iter().map(place).collect();
        let layout = Layout { version: 1, hosts: all.clone(), is_safe: false, shards };
        let mut hosts = Self {
            hosts: all.iter().map(|node| Messenger::new(Config::new(*node))).collect(),
            // After a day, the start of a lease has its usual size.
            now: Instant::START + Duration::from_hours(24),
            random: Random::new(1),
            in_flight: Vec::new(),
            sent: Vec::new(),
            received: Vec::new(),
        };
        for node in all {
            hosts.step(node, Input::Start);
            hosts
                .request(node, MessengerRequest::Election(hosted::Request::Layout(layout.clone())));
            hosts.step(node, Input::Flush);
        }
        hosts.run(SETTLE_TICKS);
        hosts.assert_leases();
        hosts
    }

    fn nodes(&self) -> impl Iterator<Item = NodeId> + use<> {
        (0..self.hosts.len() as u64).map(NodeId)
    }

    fn request(&mut self, node: NodeId, request: MessengerRequest) {
        self.step(node, Input::Request { token: Token(0), request });
    }

    fn step(&mut self, node: NodeId, input: Input<Messenger>) {
        let mut effects = Vec::new();
        let mut context = Context::new(self.now, &mut self.random, &mut effects);
        self.hosts[node.0 as usize].step(&mut context, input);
        for effect in effects {
            match effect {
                Effect::Send { to: To::Node(to), message, .. } => {
                    self.in_flight.push((node, to, message));
                }
                Effect::Send { to: To::Others, message, .. } => {
                    let others = self.nodes().filter(|other| *other != node);
                    self.in_flight.extend(others.map(|other| (node, other, message.clone())));
                }
                Effect::Emit { event: MessengerEvent::Received(status), .. } if node.0 == 0 => {
                    self.received.push(status);
                }
                _ => {}
            }
        }
    }

    /// The report and the status of a host whose copies are empty.
    fn describe(&self, node: NodeId) -> (Report, HostStatus) {
        let mut report = Report { now: self.now, copies: Vec::new() };
        let mut status = HostStatus::default();
        let Assignments(assignments) = self.hosts[node.0 as usize].view();
        for own in assignments.into_iter().filter(|own| own.role != Role::None) {
            let (shard, serial) = (own.shard, own.serial);
            report.copies.push(CopyReport { shard, serial, ..CopyReport::default() });
            let copy = CopyStatus { epoch: own.epoch, voters: own.voters, ..CopyStatus::default() };
            status.copies.insert(ShardId(shard), copy);
        }
        (report, status)
    }

    fn run(&mut self, ticks: u32) {
        self.sent.clear();
        self.received.clear();
        for _ in 0..ticks {
            self.now = self.now + TICK;
            for node in self.nodes() {
                let (report, status) = self.describe(node);
                self.request(node, MessengerRequest::Election(hosted::Request::Report(report)));
                self.request(node, MessengerRequest::Status(status));
                self.step(node, Input::Timer(Heartbeat));
                self.step(node, Input::Flush);
            }
            while !self.in_flight.is_empty() {
                for (from, to, message) in mem::take(&mut self.in_flight) {
                    self.sent.extend((from.0 == 0).then(|| message.clone()));
                    self.step(to, Input::Message { from, message });
                }
                self.nodes().for_each(|node| self.step(node, Input::Flush));
            }
        }
    }

    /// Checks that each host leads its shard in the first epoch, with a lease from the last tick.
    fn assert_leases(&self) {
        let length = Duration::from_millis(Config::new(NodeId(0)).lease_ms);
        for (index, host) in self.hosts.iter().enumerate() {
            let own = &host.view().0[index];
            assert_eq!((own.epoch, own.lease), (1, Some(self.now + length)), "{own}");
        }
    }
}

/// The messages and the bytes that an idle host sends to each peer in a second.
fn idle_traffic_per_peer(count: u64) -> (usize, usize) {
    let mut hosts = Hosts::settled(count);
    hosts.run(5);
    hosts.assert_leases();
    let bytes: usize = hosts.sent.iter().map(|signal| to_vec(signal).len()).sum();
    let peers = count as usize - 1;
    (hosts.sent.len().div_ceil(peers), bytes.div_ceil(peers))
}

#[test]
fn a_sole_host_renews_its_lease_only_at_heartbeats() {
    let node = NodeId(0);
    let mut hosts = Hosts::settled(1);
    let assigned = hosts.hosts[0].view();

    // A server answers each new assignment with a report, so a report must not always cause one.
    hosts.now = hosts.now + Duration::from_micros(100);
    let (report, _) = hosts.describe(node);
    hosts.request(node, MessengerRequest::Election(hosted::Request::Report(report)));
    hosts.step(node, Input::Flush);
    assert_eq!(hosts.hosts[0].view(), assigned);

    hosts.run(1);
    hosts.assert_leases();
}

#[test]
#[ignore = "ci: computes for several seconds"]
fn idle_traffic_grows_no_faster_than_the_number_of_hosts() {
    let (few_messages, few_bytes) = idle_traffic_per_peer(4);
    let (many_messages, many_bytes) = idle_traffic_per_peer(26);
    assert_eq!((few_messages, many_messages), (15, 15));
    // The hash of a base has 9 or 10 bytes.
    assert!(many_bytes <= few_bytes + many_messages, "{few_bytes} and {many_bytes} bytes");
}

#[test]
fn a_host_that_has_lost_its_bases_misses_no_interval() {
    let mut hosts = Hosts::settled(2);
    hosts.step(NodeId(0), Input::Link { peer: NodeId(1), state: LinkState::Closed });
    hosts.run(1);

    // Of two hosts, each needs the other's grant.
    hosts.assert_leases();
    let [Received(from, status)] = &hosts.received[..] else { panic!("{:?}", hosts.received) };
    assert_eq!(*status, hosts.describe(*from).1);
    let resends = hosts.sent.iter().filter(|signal| matches!(signal, Signal::Resend(_)));
    assert_eq!(resends.count(), 2);
}
