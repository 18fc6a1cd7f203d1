//! Elections that are driven input by input, without a network or data.

use std::time::Duration;

use synod_election::failover::hosted::{
    Config, CopyReport, Heartbeat, Host, Layout, Message, Placement, Report, Request, Role,
};
use synod_engine::{Context, Effect, Engine, Input, Instant, NodeId, Random, To, Token};

const TICK: Duration = Duration::from_millis(200);

/// Hosts whose timers fire at the same instants, and whose copies are empty.
struct Hosts {
    hosts: Vec<(NodeId, Host)>,
    now: Instant,
    random: Random,
    in_flight: Vec<(NodeId, NodeId, Message)>,
}

impl Hosts {
    fn new(running: &[u64], members: &[u64], founders: &[u64]) -> Self {
        let ids = |ids: &[u64]| Vec::from_iter(ids.iter().copied().map(NodeId));
        let shard = Placement { shard: 1, founders: ids(founders), hosts: ids(running) };
        let layout = Layout { version: 1, hosts: ids(members), is_safe: true, shards: vec![shard] };
        let hosts = ids(running).into_iter().map(|node| (node, Host::new(Config::new(node))));
        let (now, random) = (Instant::START, Random::new(1));
        let mut hosts = Self { hosts: hosts.collect(), now, random, in_flight: Vec::new() };
        for index in 0..running.len() {
            hosts.step(index, Input::Start);
            let request = Request::Layout(layout.clone());
            hosts.step(index, Input::Request { token: Token(0), request });
        }
        hosts
    }

    fn step(&mut self, index: usize, input: Input<Host>) {
        let (node, host) = &mut self.hosts[index];
        let mut effects = Vec::new();
        for input in [input, Input::Flush] {
            host.step(&mut Context::new(self.now, &mut self.random, &mut effects), input);
        }
        for effect in effects {
            if let Effect::Send { to: To::Node(to), message, .. } = effect {
                self.in_flight.push((*node, to, message));
            }
        }
    }

    /// Runs for some ticks, and returns the hosts that are primaries.
    fn run(&mut self, ticks: u32) -> Vec<NodeId> {
        for _ in 0..ticks {
            self.now = self.now + TICK;
            for index in 0..self.hosts.len() {
                let serial = self.hosts[index].1.view().0[0].serial;
                let copies = vec![CopyReport { shard: 1, serial, ..CopyReport::default() }];
                let request = Request::Report(Report { now: self.now, copies });
                self.step(index, Input::Request { token: Token(0), request });
                self.step(index, Input::Timer(Heartbeat));
            }
            while !self.in_flight.is_empty() {
                let (from, to, message) = self.in_flight.remove(0);
                if let Some(index) = self.hosts.iter().position(|(node, _)| *node == to) {
                    self.step(index, Input::Message { from, message });
                }
            }
        }
        let primaries =
            self.hosts.iter().filter(|(_, host)| host.view().0[0].role == Role::Primary);
        primaries.map(|(node, _)| *node).collect()
    }
}

#[test]
fn the_replacement_of_the_only_founder_does_not_found_the_shard_again() {
    assert_eq!(Hosts::new(&[1], &[1], &[1]).run(5), [NodeId(1)]);
    assert_eq!(Hosts::new(&[1], &[1, 2, 3], &[1]).run(50), []);
}
