//! ZooKeeper's election under every fault. Nodes start an election at startup and when the layer
//! above times out. Once the faults end, all must agree.

use std::convert::Infallible;
use std::time::Duration;

use synod_election::fle::{
    Config, Event, Fle, MEANINGS, RULES, Request, Rules, Safety, State, Zxid,
};
use synod_engine::quorum::{Quorum, Voters};
use synod_engine::{Input, NodeId, Random, SmallMap, TaskId, Token, Without};
use synod_sim::{App, AppContext, Caller, Mix, Odds, Often, Plan, Run, Sim, Span, Transport};

use crate::Trial;

pub(crate) const TRIAL: Trial = Trial {
    name: "fle",
    about: "Fast leader election, as ZooKeeper has it",
    rules: RULES,
    meanings: MEANINGS,
    mixes: &[Mix::CALM, Mix::DEFAULT, Mix::LOSSY, Mix::CRASHY, CROSSED, CRASHES],
    transports: &[Transport::Sessions, Transport::Datagrams],
    points: &[
        "a better vote adopted",
        "the poll was opened again",
        "a vote given up for a new round",
        "elected by the poll",
        "joined a sitting leader",
        "an observer found the leader",
        "two leaders in one round",
        "duplicate delivered",
        "partition",
    ],
    without: run_without,
};

fn run_without(plan: Plan, rules: Without) -> Run {
    run(plan, rules)
}

/// Links that lose and delay so much that rounds and votes cross.
pub const CROSSED: Mix = Mix {
    name: "crossed",
    loss: Odds { runs_ppm: 900_000, low_ppm: 100_000, high_ppm: 500_000 },
    late: Odds { runs_ppm: 900_000, low_ppm: 10_000, high_ppm: 400_000 },
    late_by: Span::millis(1, 2000),
    ..Mix::DEFAULT
};

/// Nodes that crash every few steps.
pub const CRASHES: Mix = Mix {
    name: "crashes",
    crash: Often { runs_ppm: 1_000_000, gap: Span::millis(50, 1000), length: Span::millis(1, 500) },
    ..CROSSED
};

/// Interval between checks for nodes whose leader does not lead.
const GLANCE: Duration = Duration::from_millis(50);

/// The layer above the election. It supplies the node's epoch and zxid, and sometimes falsely
/// suspects the leader.
struct Above;

#[derive(Clone)]
struct World {
    voters: Quorum,
    standings: SmallMap<NodeId, (u32, Zxid)>,
    /// Probability of a false suspicion per check, in parts per million.
    nervous_ppm: u32,
}

impl World {
    fn look(&self, node: NodeId) -> Request {
        let (epoch, zxid) = self.standings[&node];
        Request::Look { epoch, zxid, voters: self.voters.clone() }
    }
}

impl<R: Rules> App<Fle<R>> for Above {
    type Config = World;
    type Call = ();
    type Answer = ();

    fn start(world: &World, desk: &mut AppContext<'_, Fle<R>, Self>) -> Self {
        let node = desk.node();
        desk.request(Token(0), world.look(node));
        for alarm in 0..200 {
            if desk.rng().chance(world.nervous_ppm) {
                let request = world.look(node);
                desk.submit_after(GLANCE * alarm, Input::Request { token: Token(0), request });
            }
        }
        Self
    }

    fn event(&mut self, _: &mut AppContext<'_, Fle<R>, Self>, _: Event) {}
    fn task(&mut self, _: &mut AppContext<'_, Fle<R>, Self>, _: TaskId, task: Infallible) {
        match task {}
    }
    fn call(&mut self, _: &mut AppContext<'_, Fle<R>, Self>, _: Caller, (): ()) {}
}

type Cluster<R> = Sim<Fle<R>, Above, Safety, ()>;

/// The time that each node has spent following a non-leader, or leading without a quorum.
#[derive(Default)]
struct Timeouts(SmallMap<NodeId, Duration>);

impl Timeouts {
    /// Timeout for a leader to gain a quorum, and for a follower's leader to lead.
    const ENDS: Duration = Duration::from_secs(3);

    /// Advances the timeouts by one check interval, and restarts the election at nodes that timed
    /// out.
    fn update<R: Rules>(&mut self, sim: &mut Cluster<R>, world: &World) {
        let (settled, unsettled): (Vec<_>, Vec<_>) =
            sim.engines().map(|(node, _)| node).partition(|node| is_settled(sim, world, *node));
        self.0.retain(|node, _| !settled.contains(node));
        for node in unsettled {
            let waited = self.0.entry(node).or_default();
            *waited += GLANCE;
            if *waited >= Self::ENDS {
                self.0.remove(&node);
                sim.request(node, Token(0), world.look(node));
            }
        }
    }
}

/// Whether a node is electing, follows an actual leader, or leads a quorum.
fn is_settled<R: Rules>(sim: &Cluster<R>, world: &World, node: NodeId) -> bool {
    let leader_of = |node| sim.engine(node).and_then(Fle::leader);
    match leader_of(node) {
        None => true,
        Some(leader) if leader == node => {
            world.voters.is_quorum(|voter| leader_of(voter) == Some(node))
        }
        Some(leader) => leader_of(leader) == Some(leader),
    }
}

/// Whether all nodes agree on one leader and are in the matching state.
fn all_agree<R: Rules>(sim: &Cluster<R>, world: &World) -> bool {
    let Some(leader) = sim.engines().find_map(|(_, node)| node.leader()) else { return false };
    sim.engines().count() == world.standings.len()
        && sim.engines().all(|(node, engine)| {
            let is = if node == leader {
                State::Leading
            } else if world.voters.contains(node) {
                State::Following
            } else {
                State::Observing
            };
            engine.leader() == Some(leader) && engine.state() == is
        })
}

fn world(random: &mut Random) -> World {
    let voters = random.between(1, 5);
    let observers = random.between(0, 2);
    let standings = (1..=voters + observers).map(|id| {
        let zxid = Zxid::new(1, random.between(0, 3) as u32);
        (NodeId(id), (random.between(1, 2) as u32, zxid))
    });
    let standings = standings.collect();
    let set = |low: u64, high: u64| Voters::new((low..=high).map(NodeId));
    let quorum = if voters > 2 && random.chance(200_000) {
        Quorum::joint(set(2, voters), set(1, voters - 1))
    } else {
        Quorum::of(set(1, voters))
    };
    World { voters: quorum, standings, nervous_ppm: random.between(0, 20_000) as u32 }
}

/// Simulates the run that the plan's seed determines.
pub fn run<R: Rules>(plan: Plan, rules: R) -> Run {
    let mut random = Random::new(plan.seed);
    let world = world(&mut random);
    let finalize_ms = random.between(0, 300);
    let engines = world.standings.keys().map(|node| {
        let mut config = Config::with_rules(*node, Voters::new([]), rules);
        config.finalize_ms = finalize_ms;
        config.notify_max_ms = 1000;
        (*node, config)
    });
    let mut sim = Sim::new(plan, engines, world.clone(), Safety::default(), ());
    let mut timeouts = Timeouts::default();
    for _ in 0..random.between(20, 400) {
        sim.run_for(GLANCE);
        timeouts.update(&mut sim, &world);
    }
    sim.calm();
    let mut agreed = false;
    for _ in 0..2000 {
        sim.run_for(GLANCE);
        timeouts.update(&mut sim, &world);
        agreed = all_agree(&sim, &world);
        if agreed && sim.now() > Duration::from_secs(30) {
            break;
        }
    }
    sim.check_history();
    if !agreed && sim.report().verdict.is_sound() {
        sim.stuck("they do not agree".to_owned());
    }
    sim.made()
}
