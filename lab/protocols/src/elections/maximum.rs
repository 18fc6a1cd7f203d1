//! Election by gossip, with the engine's default rounds and timeouts.

use serde_json::{Value, json};
use synod_election::maximum::{Config, Direction, MEANINGS, Maximum, RULES, Safety};
use synod_engine::{Engine, NodeId, Violation, Without, all};
use synod_error::ErrorMessage;
use synod_lab::{Setting, Setup, SimOf, Spec, System};
use synod_sim::{Entry, Sim};

use super::{ACTIONS, EPOCHS_RISE, ONE_LEADER_PER_EPOCH};
use crate::epidemics::{LOSS, plan};
use crate::traffic::Traffic;

pub(crate) const SPEC: Spec = Spec {
    title: "Election by gossip",
    group: "Elections",
    about: "Random pairs exchange the highest id that they know; a node that hears of no higher one leads.",
    picture: "maximum",
    settings: &[
        Setting::number("nodes", "Nodes", 2, 9, 5),
        Setting::choice("direction", "Direction", &["push-pull", "push", "pull"]),
        LOSS,
    ],
    rules: RULES,
    meanings: MEANINGS,
    invariants: &[
        ONE_LEADER_PER_EPOCH,
        EPOCHS_RISE,
        ("Nobody is led by a lower id", "No node follows a leader whose id is below its own."),
        (ONE_AT_A_TIME, "Not guaranteed: at any moment, at most one node believes that it leads."),
    ],
    goals: &[super::ALL_FOLLOW_ONE_LEADER],
    textbook: &crate::papers::MAXIMUM,
    actions: ACTIONS,
    scenarios: &[
        include_str!("../../scenarios/maximum/normal.txt"),
        include_str!("../../scenarios/maximum/leader-crash.txt"),
        include_str!("../../scenarios/maximum/two-leaders.txt"),
    ],
    latency_ms: 20,
    ..Spec::of::<GossipElection>("maximum")
};

const ONE_AT_A_TIME: &str = "One leader at a time";

#[derive(Default)]
struct GossipElection {
    traffic: Traffic,
}

impl System for GossipElection {
    type Engine = Maximum<Without>;
    type App = ();
    type Invariants = Safety;
    type Workload = ();

    fn build(setup: &Setup) -> Result<(Self, SimOf<Self>), String> {
        let config = |node| Config {
            direction: match setup.choice("direction") {
                "push" => Direction::Push,
                "pull" => Direction::Pull,
                _ => Direction::PushPull,
            },
            ..Config::with_rules(node, setup.ids(), setup.rules())
        };
        let engines = setup.ids().into_iter().map(|node| (node, config(node)));
        Ok((Self::default(), Sim::new(plan(setup), engines, (), Safety::default(), ())))
    }

    fn view(&self, sim: &SimOf<Self>, node: NodeId) -> Value {
        let Some(view) = sim.engine(node).map(Engine::view) else {
            return json!({ "role": "down" });
        };
        let leader = view.reign.map(|leadership| leadership.leader);
        json!({
            "role": match leader {
                None => "waiting",
                Some(leader) if leader == node => "leading",
                Some(_) => "following",
            },
            "best": view.best.node,
            "beat": view.best.beat,
            "leader": leader,
            "epoch": view.reign.map(|leadership| leadership.epoch),
        })
    }

    fn overview(&self, sim: &SimOf<Self>) -> Value {
        super::overview::<Self>(sim, &self.traffic)
    }

    fn check(&self, sim: &SimOf<Self>) -> Vec<Violation> {
        let leaders = super::leaders::<Self>(sim);
        Vec::from_iter((leaders.len() > 1).then(|| Violation {
            invariant: ONE_AT_A_TIME,
            detail: format!("{} lead at once", all(leaders)),
        }))
    }

    fn unmet_goals(&self, sim: &SimOf<Self>) -> Vec<Violation> {
        super::unmet_goals::<Self>(sim)
    }

    fn execute(
        &mut self,
        sim: &mut SimOf<Self>,
        name: &str,
        words: &[&str],
    ) -> Result<String, ErrorMessage> {
        super::act::<Self>(sim, &mut self.traffic, name, words)
    }

    fn observe(&mut self, entry: &Entry<Self::Engine>) {
        self.traffic.observe::<Self>(entry);
    }
}
