//! Redis Cluster's election of replicas.
//!
//! The engine only elects. The data path is modelled here: a primary acknowledges a write at once,
//! and its replicas copy its data whenever they can reach it.

use std::time::Duration;

use serde_json::{Value, json};
use synod_election::failover::{
    Config, Failover, MEANINGS, Message, Progress, RULES, Request, Role, Safety, Shard,
};
use synod_engine::{Engine, NodeId, SmallMap, Token, Violation, Without};
use synod_error::{ErrorMessage, bail};
use synod_lab::{Action, Goal, Setup, SimOf, Spec, System};
use synod_sim::{Entry, Sim, Transport};

use super::{EPOCHS_RISE, ONE_LEADER_PER_EPOCH};
use crate::traffic::{RECOUNT, Traffic};
use crate::words::{only_node, unknown};

pub(crate) const SPEC: Spec = Spec {
    title: "Redis Cluster's failover",
    group: "Elections",
    about: "When a primary fails, the other primaries vote for one of its replicas.",
    picture: "redis",
    rules: RULES,
    meanings: MEANINGS,
    invariants: &[
        ONE_LEADER_PER_EPOCH,
        EPOCHS_RISE,
        ("One vote per epoch", "A primary votes for one replica in each election."),
        ("A majority elects", "A new primary has the votes of a majority of the primaries."),
        ("A majority misses", "No replica stands before a majority suspects its primary."),
        ("A handover loses nothing", "After a manual failover, the new primary has every write."),
        (WRITES_SURVIVE, "Not guaranteed by Redis: an acknowledged write survives a failover."),
    ],
    goals: &[EVERY_SHARD_HAS_A_PRIMARY],
    textbook: &crate::papers::REDIS,
    actions: &[
        Action::on_node("write", "Write to this primary"),
        Action::on_node("takeover", "Manual failover to this replica"),
        Action::on_node("force", "Forced failover to this replica"),
        RECOUNT,
    ],
    scenarios: &[
        include_str!("../../scenarios/failover/normal.txt"),
        include_str!("../../scenarios/failover/lost-write.txt"),
        include_str!("../../scenarios/failover/exercise-lose-a-write.txt"),
    ],
    latency_ms: 80,
    ..Spec::of::<Redis>("failover")
};

const WRITES_SURVIVE: &str = "Acknowledged writes survive";

const EVERY_SHARD_HAS_A_PRIMARY: Goal = Goal::new(
    "Every shard has a primary",
    "While a majority of the primaries runs, every shard with a running node has a primary.",
    15_000,
);

/// The nodes of each shard, beginning with its first primary.
const SHARDS: [&[u64]; 3] = [&[1, 4, 5], &[2, 6], &[3, 7]];

/// Maximum number of writes in a run, which bounds the cost of copying.
const MAX_WRITES: usize = 100;

/// Time in which the first primaries make contact and begin to take writes.
const WARM_UP: Duration = Duration::from_millis(1500);

#[derive(Default)]
struct Redis {
    /// The numbers of the writes on each node's disk.
    data: SmallMap<NodeId, Vec<usize>>,
    /// The shard of each acknowledged write. Writes are numbered from 1.
    writes: Vec<usize>,
    traffic: Traffic,
}

fn shard_of(node: NodeId) -> usize {
    SHARDS.iter().position(|shard| shard.contains(&node.0)).expect("every node is in a shard")
}

/// The epoch as Redis counts it. Each election has one epoch of the engine for each node, of which
/// a candidate uses its own.
fn redis_epoch(epoch: u64) -> u64 {
    epoch.div_ceil(SHARDS.iter().map(|shard| shard.len() as u64).sum())
}

impl Redis {
    fn data(&self, node: NodeId) -> &[usize] {
        self.data.get(&node).map_or(&[], Vec::as_slice)
    }

    /// Copies data to the replicas that reach their primary, and reports positions to the engines.
    fn replicate(&mut self, sim: &mut SimOf<Self>) {
        let blocked = [sim.parted_links(), sim.cut_links()].concat();
        for node in sim.nodes().to_vec() {
            let engine = sim.engine(node).filter(|_| !sim.is_paused(node));
            let Some(view) = engine.map(Engine::view) else { continue };
            let (primary, epoch) = (view.reign.leader, view.reign.epoch);
            let is_source = |source: &Failover<Without>| source.view().reign == view.reign;
            if blocked.contains(&(primary, node)) || !sim.engine(primary).is_some_and(is_source) {
                continue;
            }
            let data = self.data(primary).to_vec();
            let progress = Progress { epoch, offset: data.len() as u64 };
            self.data.insert(node, data);
            if matches!(view.role, Role::Stopping { .. }) {
                sim.request(node, Token(0), Request::Stopped(progress));
            } else if view.progress < progress {
                sim.request(node, Token(0), Request::Reached(progress));
            }
        }
    }

    /// The acknowledged writes that the latest primary of their shard lacks.
    fn lost(&self, sim: &SimOf<Self>) -> Vec<usize> {
        let is_lost = |(number, shard): &(usize, &usize)| {
            let latest = sim.engines().map(|(_, engine)| engine.leaderships()[**shard]).max();
            latest.is_some_and(|latest| !self.data(latest.leader).contains(number))
        };
        (1..).zip(&self.writes).filter(is_lost).map(|(number, _)| number).collect()
    }

    fn write(&mut self, sim: &SimOf<Self>, node: NodeId) -> Result<String, ErrorMessage> {
        let leads = sim.engine(node).is_some_and(|engine| engine.view().role == Role::Leading);
        if !leads || sim.is_paused(node) {
            bail!("{node} takes no writes, because it is not an active primary");
        }
        if self.writes.len() == MAX_WRITES {
            bail!("a run has at most {MAX_WRITES} writes");
        }
        self.writes.push(shard_of(node));
        self.data.entry(node).or_default().push(self.writes.len());
        Ok(format!("{node} stored write {} and acknowledged it at once.", self.writes.len()))
    }
}

impl System for Redis {
    type Engine = Failover<Without>;
    type App = ();
    type Invariants = Safety;
    type Workload = ();

    fn build(setup: &Setup) -> Result<(Self, SimOf<Self>), String> {
        let shard = |nodes: &[u64]| Shard {
            nodes: nodes.iter().copied().map(NodeId).collect(),
            has_slots: true,
        };
        let config = Config {
            heartbeat_ms: 400,
            stand_ms: 850,
            data_age_ms: None,
            ..Config::with_rules(NodeId(1), SHARDS.map(shard), setup.rules())
        };
        let engines =
            config.candidates.iter().map(|node| (node, Config { node, ..config.clone() }));
        let sim = Sim::new(setup.plan(Transport::Datagrams), engines, (), Safety::new(&config), ());
        Ok((Self::default(), sim))
    }

    fn start(&mut self, sim: &mut SimOf<Self>) {
        self.traffic.warm_up::<Self>(sim, WARM_UP);
    }

    fn notes(&mut self, sim: &mut SimOf<Self>) -> Vec<String> {
        self.traffic.end_warm_up();
        self.replicate(sim);
        Vec::new()
    }

    fn view(&self, sim: &SimOf<Self>, node: NodeId) -> Value {
        let mut view = super::view::<Self>(sim, node);
        view["shard"] = json!(shard_of(node));
        view["writes"] = json!(self.data(node));
        if let Some(engine) = sim.engine(node) {
            view["voted"] = json!(engine.last_vote());
            let own = engine.view();
            let voted = engine.last_vote().unwrap_or_default();
            let standing = if let Role::Standing { epoch, .. } = own.role { epoch } else { voted };
            let epochs = engine.leaderships().iter().map(|leadership| leadership.epoch);
            let current = epochs.fold(standing.max(voted), Ord::max);
            view["currentEpoch"] = json!(redis_epoch(current.0));
            view["configEpoch"] = json!(redis_epoch(own.reign.epoch.0));
            view["lastVoteEpoch"] = json!(redis_epoch(voted.0));
            view["primary"] = json!(own.reign.leader);
            view["offset"] = json!(own.progress.offset);
            view["suspects"] = json!(engine.suspected());
            view["failed"] = json!(engine.failed());
        }
        view
    }

    fn overview(&self, sim: &SimOf<Self>) -> Value {
        let mut overview = super::overview::<Self>(sim, &self.traffic);
        overview["lost"] = json!(self.lost(sim));
        overview
    }

    fn check(&self, sim: &SimOf<Self>) -> Vec<Violation> {
        let violation = |number| Violation {
            invariant: WRITES_SURVIVE,
            detail: format!("write {number} was acknowledged, and the new primary lacks it"),
        };
        self.lost(sim).into_iter().take(1).map(violation).collect()
    }

    fn unmet_goals(&self, sim: &SimOf<Self>) -> Vec<Violation> {
        let leaders = sim.engines().filter(|(_, engine)| engine.view().role == Role::Leading);
        let led: Vec<usize> = leaders.map(|(node, _)| shard_of(node)).collect();
        let orphan = sim.engines().find(|(node, _)| !led.contains(&shard_of(*node)));
        let unmet = orphan.filter(|_| 2 * led.len() > SHARDS.len()).map(|(node, _)| {
            EVERY_SHARD_HAS_A_PRIMARY.unmet(format!("the shard of {node} has no primary"))
        });
        Vec::from_iter(unmet)
    }

    fn execute(
        &mut self,
        sim: &mut SimOf<Self>,
        name: &str,
        words: &[&str],
    ) -> Result<String, ErrorMessage> {
        let (request, manner) = match name {
            "write" => return self.write(sim, only_node::<Self>(sim, words)?),
            "recount" => return self.traffic.recount(words),
            "takeover" => (Request::TakeOver, "once it has all writes"),
            "force" => (Request::Force, "at once"),
            _ => return Err(unknown(name)),
        };
        let node = only_node::<Self>(sim, words)?;
        if sim.engine(node).is_some_and(|engine| engine.view().reign.leader == node) {
            bail!("{node} is a primary already; choose a replica");
        }
        sim.request(node, Token(0), request);
        Ok(format!("An operator told {node} to replace its primary {manner}."))
    }

    fn observe(&mut self, entry: &Entry<Self::Engine>) {
        self.traffic.observe::<Self>(entry);
    }

    fn reword(&self, text: String) -> String {
        let mut pieces = text.split("epoch ");
        let start = pieces.next().unwrap_or_default().to_owned();
        pieces.fold(start, |text, piece| {
            let rest = piece.trim_start_matches(|c: char| c.is_ascii_digit());
            match piece[..piece.len() - rest.len()].parse() {
                Ok(epoch) => format!("{text}epoch {}{rest}", redis_epoch(epoch)),
                Err(_) => format!("{text}epoch {piece}"),
            }
        })
    }

    fn text(message: &Message) -> String {
        message.to_string().replacen("AUTH_", "FAILOVER_AUTH_", 1)
    }

    fn kind(message: &Message) -> String {
        let kind = match message {
            Message::Heartbeat { .. } => "heartbeat",
            Message::Update(_) => "update",
            Message::AuthRequest { .. } => "request",
            Message::AuthAck { .. } => "vote",
            Message::HandOver => "handover",
            Message::Stopped { .. } => "stopped",
        };
        kind.into()
    }
}
