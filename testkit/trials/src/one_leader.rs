//! The shared trial of the standalone elections. Users request elections at random times, under
//! every fault, and all nodes must agree once the faults end. In half of the runs, a random core of
//! nodes must agree first, while the others are unreachable.

use std::time::Duration;

use synod_election::{Elects, Event, Leadership, Request};
use synod_engine::{Invariants, NodeId, Random, Token};
use synod_sim::{Run, Sim};

/// Interval between checks of the leaders.
const GLANCE: Duration = Duration::from_millis(50);

/// Runs the cluster with faults, then without until all nodes follow one leader. If `the_highest`
/// is set, that must be the highest running node.
pub(crate) fn run<E, I>(mut sim: Sim<E, (), I, ()>, random: &mut Random, the_highest: bool) -> Run
where
    E: Elects<Request = Request, Event = Event>,
    I: Invariants<E>,
{
    let nodes = sim.nodes().to_vec();
    let nervous_ppm = random.between(0, 20_000) as u32;
    for _ in 0..random.between(20, 600) {
        sim.run_for(GLANCE);
        if random.chance(nervous_ppm) {
            let node = nodes[random.below(nodes.len() as u64) as usize];
            sim.request(node, Token(0), Request::Elect);
        }
        if leaders(&sim, &nodes).count() > 1 {
            sim.reached("two leaders at once");
        }
    }
    if random.chance(500_000) {
        let core = nodes.iter().copied().filter(|_| random.chance(500_000));
        let core: Vec<_> = core.collect();
        if !core.is_empty() {
            sim.calm_core(&core, random.chance(500_000));
            settle(&mut sim, &core, the_highest);
        }
    }
    sim.calm();
    settle(&mut sim, &nodes, the_highest);
    sim.check_history();
    sim.made()
}

/// Runs until these nodes, which are isolated from the rest, follow one of them.
fn settle<E: Elects, I: Invariants<E>>(
    sim: &mut Sim<E, (), I, ()>,
    nodes: &[NodeId],
    the_highest: bool,
) {
    let missing = sim.still_missing(Duration::from_secs(60), |sim| {
        let Some(leader) = leaders(sim, nodes).next() else {
            return Some(format!("nobody of {nodes:?} leads"));
        };
        let strays = |node: &&NodeId| sim.engine(**node).and_then(E::leadership) != Some(leader);
        if let Some(stray) = nodes.iter().find(strays) {
            return Some(format!("{stray} is not led by {leader}"));
        }
        let is_beaten = the_highest && nodes.iter().any(|node| *node > leader.leader);
        is_beaten.then(|| format!("{leader} leads higher ones of {nodes:?}"))
    });
    missing.into_iter().for_each(|missing| sim.stuck(missing));
}

/// The leader and epoch of each node that considers itself leader.
fn leaders<E: Elects, I: Invariants<E>>(
    sim: &Sim<E, (), I, ()>,
    nodes: &[NodeId],
) -> impl Iterator<Item = Leadership> {
    let leadership = |node| {
        sim.engine(node).and_then(E::leadership).filter(|leadership| leadership.leader == node)
    };
    nodes.iter().copied().filter_map(leadership)
}
