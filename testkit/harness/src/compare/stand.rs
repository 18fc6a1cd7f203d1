//! A fault-free cluster for measurements.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use serde::Serialize;
use synod_consensus::{Epoch, Index, Request, Role, Status};
use synod_engine::quorum::Voters;
use synod_engine::{NodeId, Token, Without};
use synod_engines::Wired;
use synod_engines::settings::LogSettings;
use synod_log::Part;
use synod_sim::{Chance, Decisions, Mix, Plan, Sim, Span, Transport};

use super::probe::{Done, Probe};
use super::tally::{Spent, Tally};

/// The delay of every message, D in the tables.
pub(super) const DELAY: Duration = Duration::from_millis(1);
/// The duration of a sync, unless syncs are instant. S in the tables.
pub(super) const SYNC: Duration = Duration::from_millis(1);
/// Size of a written value, in bytes.
pub(super) const VALUE_BYTES: usize = 256;
/// Longest wait for anything, in heartbeats: far beyond what any of it takes.
const MAX_WAIT_HEARTBEATS: u32 = 400;

/// A log that can be measured: its messages are serializable. No rule is disabled, but the type
/// is that of the other simulations, so that each log is compiled once for all of them.
pub(super) trait Measured: Wired<Rules = Without, Message: Serialize> {}

impl<L: Wired<Rules = Without, Message: Serialize>> Measured for L {}

#[derive(Clone)]
pub(super) struct Setting {
    pub(super) members: u64,
    pub(super) sync: Duration,
    pub(super) transport: Transport,
    /// Time until both ends detect a broken link.
    pub(super) notice: Duration,
    pub(super) options: LogSettings,
    /// Whether anything but the engines' own timeouts is left to chance: what arrives at the same moment is
    /// one batch, and a sync takes up to half as long again. Otherwise each input is its own batch.
    pub(super) batches: bool,
    /// Whether the bytes and kinds of messages are counted, or only their number.
    pub(super) in_detail: bool,
    pub(super) seed: u64,
}

impl Setting {
    pub(super) fn of(members: u64) -> Self {
        let options = LogSettings { forward_proposals: Some(true), ..LogSettings::default() };
        let (sync, transport, notice) = (SYNC, Transport::Sessions, DELAY);
        Self { members, sync, transport, notice, options, batches: false, in_detail: true, seed: 1 }
    }

    /// No heartbeat and no timeout falls into the time that is measured.
    pub(super) fn without_timers(mut self) -> Self {
        const HOUR_MS: u64 = 3_600_000;
        self.options.heartbeat_ms = Some(HOUR_MS);
        self.options.election_timeout_min_ms = Some(2 * HOUR_MS);
        self.options.election_timeout_max_ms = Some(4 * HOUR_MS);
        self
    }

    fn plan(&self) -> Plan {
        let exactly = |time: Duration| Span { low: time, high: time };
        let most = if self.batches { 1 << 30 } else { 1 };
        let mix = Mix {
            name: "measured",
            delay: exactly(DELAY),
            jitter: Span::NONE,
            notice: exactly(self.notice),
            reconnect: exactly(10 * DELAY),
            batch: (most, most),
            sync: exactly(self.sync),
            ..Mix::CALM
        };
        // Missing draws are 0, so a sync takes exactly its configured time.
        let calmest = Decisions { seed: self.seed, ..Decisions::default() };
        let chance = if self.batches { Chance::Drawn } else { Chance::Replayed(calmest) };
        let (seed, transport) = (self.seed, self.transport);
        Plan { seed, mix, transport, chance, checkpoint_every: u64::MAX, ..Plan::default() }
    }
}

/// A cluster under measurement.
pub(super) struct Stand<L: Measured> {
    pub(super) sim: Sim<L, Probe, Tally, ()>,
    members: u64,
    heartbeat: Duration,
    tokens: u64,
}

impl<L: Measured> Stand<L> {
    /// Creates a cluster and runs it until all nodes follow a leader.
    pub(super) fn new(setting: &Setting) -> Self {
        let ids: Vec<NodeId> = (1..=setting.members).map(NodeId).collect();
        let engines = ids.iter().map(|&node| {
            let part =
                Part { node, initial_voters: Some(Voters::new(ids.clone())), incarnation: None };
            (node, L::config(part, &setting.options, Without::default()))
        });
        let sim = Sim::new(setting.plan(), engines, (), Tally::new(setting.in_detail), ());
        let heartbeat = Duration::from_millis(setting.options.heartbeat_ms.unwrap_or(50));
        let mut stand = Self { sim, members: setting.members, heartbeat, tokens: 0 };
        stand.settle();
        // Offset the measurement from the new leader's next heartbeat.
        stand.sim.run_for(heartbeat / 2);
        stand
    }

    /// Waits until a leader is elected, and all nodes follow it and have caught up.
    pub(super) fn settle(&mut self) -> NodeId {
        for _ in 0..MAX_WAIT_HEARTBEATS {
            self.sim.run_for(self.heartbeat);
            if let Some(leader) = self.settled() {
                return leader;
            }
        }
        panic!("{} of {} members never settled", L::NAME, self.members);
    }

    fn settled(&self) -> Option<NodeId> {
        let mut all: Vec<Status> = self.sim.engines().map(|(_, engine)| engine.status()).collect();
        let leads = all.iter().position(|status| status.role == Role::Leader)?;
        let leader = all.swap_remove(leads);
        let has_all = |status: &Status| status.applied == leader.last;
        let agrees = |status: &Status| status.leader == Some(leader.node) && has_all(status);
        (has_all(&leader) && all.iter().all(agrees)).then_some(leader.node)
    }

    /// All nodes, up or not.
    pub(super) fn nodes(&self) -> impl Iterator<Item = NodeId> + use<L> {
        (1..=self.members).map(NodeId)
    }

    /// The token of the next request.
    pub(super) fn next(&self) -> Token {
        Token(self.tokens + 1)
    }

    /// Asks a node for something.
    pub(super) fn ask(&mut self, node: NodeId, request: Request) -> Token {
        let token = self.next();
        self.tokens += 1;
        self.sim.request(node, token, request);
        token
    }

    /// Asks a node to write as many values at one moment.
    pub(super) fn write(&mut self, node: NodeId, count: u64) {
        let first = self.next().0;
        self.tokens += count;
        let requests = (first..first + count).map(|token| (Token(token), value()));
        self.sim.request_all(node, requests);
    }

    /// The result of a request at this node, if it took effect.
    pub(super) fn done(&self, node: NodeId, token: Token) -> Option<Done> {
        self.sim.app(node)?.done(token)
    }

    /// The earliest completion, at any node, of the requests from `first` on.
    pub(super) fn first_done(&self, first: Token) -> Option<Duration> {
        self.done_since(first).into_iter().min()
    }

    /// The completion times of the requests from `first` on, unordered.
    pub(super) fn done_since(&self, first: Token) -> Vec<Duration> {
        let probes = self.nodes().filter_map(|node| self.sim.app(node));
        probes.flat_map(|probe| probe.done_since(first).map(|(_, done)| done.at)).collect()
    }

    /// The epochs in which a running node became leader.
    pub(super) fn led_epochs(&self) -> BTreeSet<Epoch> {
        let probes = self.nodes().filter_map(|node| self.sim.app(node));
        probes.flat_map(Probe::led_epochs).copied().collect()
    }

    /// The time at which a node reported an entry as committed, or `Duration::MAX`.
    pub(super) fn committed_at(&self, node: NodeId, index: Index) -> Duration {
        self.sim.app(node).and_then(|probe| probe.committed_at(index)).unwrap_or(Duration::MAX)
    }

    /// The total cost so far.
    pub(super) fn spent(&self) -> Spent {
        Spent { syncs: self.sim.report().counts.syncs, ..self.sim.invariants().spent().clone() }
    }
}

/// A write.
pub(super) fn value() -> Request {
    Request::Propose(Bytes::from_static(&[7; VALUE_BYTES]))
}
