//! Measures how long a Raft group is leaderless after its leader crashes, for each range of
//! election timeouts: figure 16 of the paper (§9.3).
//!
//! As in the paper, five nodes have logs of different lengths, so two of the four survivors cannot
//! win. The leader sends heartbeats to all at once, every half of the shortest timeout, and crashes
//! at a random time between two. A round of votes takes about 15 ms. The paper does not say how
//! that time is split between network and disk.

use std::time::Duration;

use bytes::Bytes;
use synod_consensus::Request;
use synod_engine::{Engine, NodeId, Random, Token, Without};
use synod_raft::{Config, Raft};
use synod_sim::{Mix, Plan, Sim, Span, Transport};

use super::ledger::Ledger;
use super::logs;
use super::plain::Plain;

/// Ranges of the election timeout, in milliseconds: those of the figure.
pub const RANGES: [(u64, u64); 10] = [
    (150, 150),
    (150, 151),
    (150, 155),
    (150, 175),
    (150, 200),
    (150, 300),
    (100, 200),
    (50, 100),
    (25, 50),
    (12, 24),
];

/// The variant of Raft's election.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Voting {
    /// As in the paper: a node that times out requests votes immediately.
    Paper,
    /// As in synod: pre-votes come first, and a candidate's own vote is durable before it requests
    /// others.
    Synod,
}

/// The leaderless times of runs with different seeds.
#[derive(Clone, Debug)]
pub struct Downtimes {
    /// In increasing order. `None` if no leader was elected within a minute, or there was no
    /// initial leader.
    sorted: Vec<Option<Duration>>,
}

impl Downtimes {
    /// Measures `crashes` leader crashes.
    pub fn measure(voting: Voting, range_ms: (u64, u64), crashes: u64) -> Self {
        let (min_ms, max_ms) = range_ms;
        let downtime = match voting {
            Voting::Paper => downtime::<Plain>,
            Voting::Synod => downtime::<Raft<Without>>,
        };
        let mut sorted: Vec<_> = (0..crashes).map(|seed| downtime(min_ms, max_ms, seed)).collect();
        sorted.sort_by_key(|time| time.unwrap_or(Duration::MAX));
        Self { sorted }
    }

    /// The given percentile, or `None` if that run elected no leader.
    pub fn percentile(&self, percent: usize) -> Option<Duration> {
        self.sorted[(self.sorted.len() - 1) * percent / 100]
    }

    /// The mean, if every run elected a leader.
    pub fn mean(&self) -> Option<Duration> {
        let total: Option<Duration> = self.sorted.iter().copied().sum();
        total.map(|total| total / self.sorted.len() as u32)
    }
}

/// Time limit for electing a leader.
const MAX_ELECTION_TIME: Duration = Duration::from_secs(60);

/// Factor by which all times are stretched. Raft requires at least a millisecond between the
/// shortest and longest timeout, which this scales to a microsecond.
const SLOWED: u32 = 1000;

const NODES: [NodeId; 5] = [NodeId(1), NodeId(2), NodeId(3), NodeId(4), NodeId(5)];

/// The simulation that also counts messages. Another checker would compile it a second time.
type Cluster<E> = Sim<E, (), Ledger<E>, ()>;

/// Raft, whichever way it votes.
trait Votes: Engine<Config = Config<Without>, Request = Request> {
    /// The leader known to this node.
    fn leader(&self) -> Option<NodeId>;
}

impl Votes for Raft<Without> {
    fn leader(&self) -> Option<NodeId> {
        logs::leadership(self).map(|leadership| leadership.leader)
    }
}

impl Votes for Plain {
    fn leader(&self) -> Option<NodeId> {
        self.raft().leader()
    }
}

fn downtime<E: Votes>(min_ms: u64, max_ms: u64, seed: u64) -> Option<Duration> {
    let min = SLOWED * Duration::from_millis(min_ms);
    let config = |node| {
        let mut config = Config::with_rules(node, NODES, Without::default());
        config.priority_takeover_ms = None;
        config.timing.heartbeat_ms = min.as_millis() as u64 / 2;
        config.timing.election_timeout_min_ms = min.as_millis() as u64;
        config.timing.election_timeout_max_ms =
            u64::from(SLOWED) * max_ms + u64::from(min_ms == max_ms);
        config
    };
    let engines = NODES.map(|node| (node, config(node)));
    let mut sim = Cluster::<E>::new(plan(seed), engines, (), Ledger::new(|_| "any"), ());
    let leader = found(&mut sim, min)?;
    let calm = Random::new(seed).duration(min, min + min / 2);
    part_logs(&mut sim, leader, min / 2, calm);
    sim.run_for(calm);
    // Leadership is unstable if timeouts are shorter than a round trip.
    sim.run_until(1000 * min, |sim| leads(sim).is_some());
    sim.crash(leads(&sim)?);
    let crashed = sim.now();
    let is_led = sim.run_until(SLOWED * MAX_ELECTION_TIME, |sim| leads(sim).is_some());
    is_led.then(|| (sim.now() - crashed) / SLOWED)
}

fn plan(seed: u64) -> Plan {
    let slowed = |low, high| Span {
        low: SLOWED * Duration::from_millis(low),
        high: SLOWED * Duration::from_millis(high),
    };
    let mix = Mix {
        delay: slowed(2, 3),
        jitter: slowed(0, 1),
        // Any sync takes up to half as long again.
        sync: slowed(7, 8),
        ..Mix::CALM
    };
    Plan { seed, mix, transport: Transport::Datagrams, ..Plan::default() }
}

/// Returns a node that considers itself leader.
fn leads<E: Votes>(sim: &Cluster<E>) -> Option<NodeId> {
    sim.engines().find(|(node, raft)| raft.leader() == Some(*node)).map(|(node, _)| node)
}

/// Returns the first leader once all nodes follow it. One node starts early to avoid repeated split
/// votes.
fn found<E: Votes>(sim: &mut Cluster<E>, min: Duration) -> Option<NodeId> {
    sim.run_for(min / 2);
    NODES[1..].iter().for_each(|node| sim.crash(*node));
    NODES[1..].iter().for_each(|node| sim.restart(*node));
    let all_follow = |sim: &Cluster<E>| {
        let leader = leads(sim);
        leader.is_some() && sim.engines().all(|(_, raft)| raft.leader() == leader)
    };
    sim.run_until(1000 * min, all_follow).then(|| leads(sim)).flatten()
}

/// Makes each follower lack one entry more than the next, by filling its disk until `calm` is over.
/// The followers still receive heartbeats.
fn part_logs<E: Votes>(sim: &mut Cluster<E>, leader: NodeId, heartbeat: Duration, calm: Duration) {
    let followers = NODES.into_iter().filter(|node| *node != leader);
    for (follower, left) in followers.take(3).zip([3, 2, 1]) {
        sim.fill_disk(follower, left * heartbeat + calm);
        sim.request(leader, Token(left.into()), Request::Propose(Bytes::from_static(b"x")));
        sim.run_for(heartbeat);
    }
}
