//! A type-erased simulated cluster, so that scenarios are compiled once for all logs and services.

use std::time::Duration;

use bytes::Bytes;
use serde::Serialize;
use synod_consensus::{Index, StateMachine, Status};
use synod_engine::{NodeId, Without};
use synod_engines::Wired;
use synod_engines::settings::LogSettings;
use synod_log::Part;
use synod_sim::replicated::{Call, Replica, Replicated};
use synod_sim::{ClientId, Mix, Plan, Report, Sim, Verdict, Workload};

use super::meter::{Metered, Sent};

pub(super) trait Nodes {
    fn now(&self) -> Duration;
    fn run_for(&mut self, time: Duration);
    /// Whether everything held so far.
    fn verdict(&self) -> &Verdict;
    fn status(&self, node: NodeId) -> Option<Status>;
    /// The last entry that a node's service has applied; none if it is down.
    fn applied(&self, node: NodeId) -> Index;
    fn propose(&mut self, node: NodeId, command: Bytes);
    fn crash(&mut self, node: NodeId);
    fn restart(&mut self, node: NodeId);
    /// Isolates each of these nodes, and heals all other links.
    fn unplug(&mut self, nodes: &[NodeId]);
    /// Partitions these nodes from the others, and heals all other links.
    fn isolate(&mut self, nodes: &[NodeId]);
    /// Switches to this fault mix.
    fn remix(&mut self, mix: &Mix);
    fn sent(&self) -> Sent;
    /// Bytes of the log that a node has on its disk.
    fn log_bytes(&self, node: NodeId) -> usize;
    /// Bytes that a snapshot of a node's service takes; none if it is down.
    fn snapshot_bytes(&self, node: NodeId) -> usize;
    /// Checks everything, and what the clients saw.
    fn check_history(&mut self);
    fn report(&self) -> Report;
    fn trace(&self) -> Option<String>;
}

/// A log whose rules can be taken out, and whose messages and records have a size.
pub(super) trait Weighed:
    Wired<Rules = Without, Message: Serialize, Record: Serialize>
{
}

impl<L: Wired<Rules = Without, Message: Serialize, Record: Serialize>> Weighed for L {}

/// Creates a cluster of `count` voters of the log `L`.
pub(super) fn nodes<L, S, W>(
    plan: Plan,
    count: u64,
    options: &LogSettings,
    rules: Without,
    empty: S,
    workload: W,
) -> Sim<L, Replica<S>, Metered<L::Invariants>, W>
where
    L: Weighed,
    S: StateMachine + Clone,
    W: Workload<L, Replica<S>>,
{
    let engines = (1..=count).map(|node| {
        let part = Part::founder(NodeId(node), (1..=count).map(NodeId));
        (NodeId(node), L::config(part, options, rules))
    });
    Sim::new(plan, engines, Replicated::new(empty), Metered::default(), workload)
}

/// The client id of a scenario's own proposals.
const STORY: ClientId = ClientId(u32::MAX);

impl<L, S, W> Nodes for Sim<L, Replica<S>, Metered<L::Invariants>, W>
where
    L: Weighed,
    S: StateMachine + Clone,
    W: Workload<L, Replica<S>>,
{
    fn now(&self) -> Duration {
        self.now()
    }

    fn run_for(&mut self, time: Duration) {
        self.run_for(time);
    }

    fn verdict(&self) -> &Verdict {
        self.verdict()
    }

    fn status(&self, node: NodeId) -> Option<Status> {
        Some(self.engine(node)?.status())
    }

    fn applied(&self, node: NodeId) -> Index {
        self.app(node).map_or(Index::ZERO, Replica::applied)
    }

    fn propose(&mut self, node: NodeId, command: Bytes) {
        self.call(STORY, node, Call::Write(command));
    }

    fn crash(&mut self, node: NodeId) {
        self.crash(node);
    }

    fn restart(&mut self, node: NodeId) {
        self.restart(node);
    }

    fn unplug(&mut self, nodes: &[NodeId]) {
        if nodes.is_empty() { self.heal() } else { self.unplug(nodes) }
    }

    fn isolate(&mut self, nodes: &[NodeId]) {
        if nodes.is_empty() { self.heal() } else { self.isolate(nodes) }
    }

    fn remix(&mut self, mix: &Mix) {
        self.remix(mix);
    }

    fn sent(&self) -> Sent {
        self.invariants().sent()
    }

    fn log_bytes(&self, node: NodeId) -> usize {
        let mut bytes = Vec::new();
        self.records(node).iter().for_each(|record| synod_codec::encode(record, &mut bytes));
        bytes.len()
    }

    fn snapshot_bytes(&self, node: NodeId) -> usize {
        let state = self.app(node).map(Replica::state);
        state.map_or(0, |state| S::chunks(&state.freeze()).map(|chunk| chunk.len()).sum())
    }

    fn check_history(&mut self) {
        self.check_history();
    }

    fn report(&self) -> Report {
        self.report()
    }

    fn trace(&self) -> Option<String> {
        self.trace().map(str::to_owned)
    }
}
