//! The run of the mix `slow-member`: five nodes take quorum writes, and then one gets a slow link.
//!
//! Once the others have had time to notice, every write through them must succeed, with a 99th
//! percentile of at most twice the one before. After the link is restored, the cluster must settle.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use synod_engine::{Engine, NodeId, Random, Unchecked, Violation, Without};
use synod_error::{ErrorMessage, bail};
use synod_sim::{
    ClientId, LinkDirection, LinkLimits, Outside, Plan, Run, Sim, Verdict, Workload, encoded_bytes,
};
use synod_store_core::{
    Call, Config, DEFAULT_KEYSPACE, Error, Expiry, Operation, TimedAnswer, TimedCall, Tuning,
};

use crate::cluster::RECOVERY_TIMEOUT;
use crate::machine::{Machine, Node, World};

const NODES: u64 = 5;
/// The interval between two writes: 40 a second.
const INTERVAL: Duration = Duration::from_millis(25);
/// The length of the healthy phase and of the slow one: 400 writes each.
const PHASE: Duration = Duration::from_secs(10);
/// The time in which the nodes must notice a slow link.
const NOTICE: Duration = Duration::from_secs(3);
/// The time after which every write has an answer: the timeout of a call, and a margin.
const DRAIN: Duration = Duration::from_secs(3);

#[derive(Clone, Copy, Debug)]
struct Setup {
    slow: NodeId,
    directions: &'static [LinkDirection],
    limits: LinkLimits,
    value_bytes: usize,
}

/// A client that writes new keys at a steady rate, through all nodes but the slow one.
struct Writer {
    setup: Setup,
    /// The time span in which the client writes. `None` before the store has started.
    span: Option<Range<Duration>>,
    writes: BTreeMap<u64, Write>,
}

struct Write {
    sent: Duration,
    /// The latency or the error. `None` without an answer.
    outcome: Option<Result<Duration, Error>>,
}

type Cluster = Sim<Node, Machine, Unchecked, Writer>;

pub(crate) fn run(plan: Plan, rules: Without) -> Run {
    let mut random = Random::new(plan.seed);
    let directions = [0..2, 0..1, 1..2][random.below(3) as usize].clone();
    // With the sizes below, the link ranges from almost idle to far overloaded.
    let mut limits = LinkLimits::new([8_000, 32_000, 125_000][random.below(3) as usize]);
    if random.chance(500_000) {
        // The sessions then end again and again.
        limits.send_buffer_bytes = 100_000;
    }
    let setup = Setup {
        slow: NodeId(random.between(1, NODES)),
        directions: &LinkDirection::BOTH[directions],
        limits,
        value_bytes: [100, 1_000, 10_000][random.below(3) as usize],
    };
    let mut cluster = simulate(plan, rules, setup);
    cluster.check_history();
    cluster.made()
}

fn simulate(plan: Plan, rules: Without, setup: Setup) -> Cluster {
    // With the default of 1,024 partitions, a run would mostly compute layouts.
    let config = Config { partition_bits: 6, rules, ..Config::new(NodeId(0)) };
    let world = World::shared(config, NODES, NODES);
    let engines = (1..=NODES).map(NodeId).map(|node| (node, Config { node, ..config }));
    let writer = Writer { setup, span: None, writes: BTreeMap::new() };
    let mut cluster =
        Sim::new(plan, engines, world, Unchecked, writer).with_message_sizes(encoded_bytes);
    wait_until_settled(&mut cluster);

    let start = cluster.now();
    cluster.workload_mut().span = Some(start..start + PHASE + NOTICE + PHASE);
    cluster.run_for(PHASE);
    for direction in setup.directions {
        cluster.limit_link(setup.slow, *direction, setup.limits);
    }
    cluster.run_for(NOTICE + PHASE + DRAIN);
    if cluster.workload().percentiles().is_ok() {
        cluster.reached("writes went around a slow owner");
    }

    // The slow node must get over its backlog.
    wait_until_settled(&mut cluster);
    cluster
}

fn wait_until_settled(cluster: &mut Cluster) {
    cluster.recover(RECOVERY_TIMEOUT, |cluster| {
        cluster.nodes().iter().find_map(|node| match cluster.engine(*node).map(Engine::view) {
            Some(view) if view.ring.nodes.len() == NODES as usize && view.is_settled() => None,
            view => Some(format!("{node} sees {view:?}")),
        })
    });
}

impl Writer {
    /// The 99th percentiles of the healthy phase and of the slow one, if no write of them failed.
    fn percentiles(&self) -> Result<[Duration; 2], ErrorMessage> {
        let Range { start, end } = self.span.clone().ok_or("the store did not start")?;
        Ok([self.p99(start..start + PHASE)?, self.p99(end - PHASE..end)?])
    }

    fn p99(&self, span: Range<Duration>) -> Result<Duration, ErrorMessage> {
        let mut latencies = Vec::new();
        for Write { sent, outcome } in self.writes.values() {
            match outcome {
                _ if !span.contains(sent) => {}
                Some(Ok(latency)) => latencies.push(*latency),
                Some(Err(error)) => bail!("the write at {sent:?} failed: {error}"),
                None => bail!("the write at {sent:?} has no answer"),
            }
        }
        latencies.sort_unstable();
        latencies.get(latencies.len() * 99 / 100).copied().ok_or("nothing was written".into())
    }
}

impl Workload<Node, Machine> for Writer {
    fn begin(&mut self, outside: &mut Outside<'_, Node, Machine>) {
        outside.wake(ClientId(0), INTERVAL);
    }

    fn woken(&mut self, outside: &mut Outside<'_, Node, Machine>, client: ClientId) {
        outside.wake(client, INTERVAL);
        let sent = outside.now();
        if !self.span.as_ref().is_some_and(|span| span.contains(&sent)) {
            return;
        }

        let number = self.writes.len() as u64;
        let node = NodeId((self.setup.slow.0 + number % (NODES - 1)) % NODES + 1);
        let key = number.to_string().into();
        let value = Some(vec![0; self.setup.value_bytes].into());
        let operation = Operation::Put { key, value, context: None };
        let call = Call { keyspace: DEFAULT_KEYSPACE.into(), operation, tuning: Tuning::default() };
        let call = TimedCall::new(call, Expiry::KeyspaceDefault);
        self.writes.insert(outside.call(client, node, call), Write { sent, outcome: None });
    }

    fn answered(
        &mut self,
        outside: &mut Outside<'_, Node, Machine>,
        _: ClientId,
        call: u64,
        answer: Result<TimedAnswer, Error>,
    ) {
        let write = self.writes.get_mut(&call).expect("every call is a write");
        if answer.is_ok() {
            outside.reached("write acknowledged");
        }
        write.outcome = Some(answer.map(|_| outside.now() - write.sent));
    }

    fn finish(&mut self) -> Verdict {
        let (invariant, detail) = match self.percentiles() {
            Ok([healthy, slow]) if slow <= 2 * healthy => return Verdict::Sound,
            Ok([healthy, slow]) => (
                "a slow owner delays no quorum write",
                format!("the 99th percentile rose from {healthy:?} to {slow:?}"),
            ),
            Err(detail) => ("a slow owner fails no quorum write", detail.to_string()),
        };
        Verdict::Violated(Violation { invariant, detail: format!("{detail}; {:?}", self.setup) })
    }
}
