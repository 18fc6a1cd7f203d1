//! The bully algorithm.

use serde_json::Value;
use synod_election::bully::{Bully, Config, MEANINGS, RULES, Safety};
use synod_engine::{NodeId, Violation, Without};
use synod_error::ErrorMessage;
use synod_lab::{Setting, Setup, SimOf, Spec, System};
use synod_sim::{Entry, Sim, Transport};

use super::{ACTIONS, EPOCHS_RISE, ONE_LEADER_PER_EPOCH, ONE_SIDE_LEADS};
use crate::traffic::Traffic;

pub(crate) const SPEC: Spec = Spec {
    title: "Bully",
    group: "Elections",
    about: "The live node with the highest id leads; a node that hears from no higher one takes over.",
    picture: "bully",
    settings: &[Setting::number("nodes", "Nodes", 2, 9, 5)],
    rules: RULES,
    meanings: MEANINGS,
    invariants: &[
        ONE_LEADER_PER_EPOCH,
        EPOCHS_RISE,
        ("Nobody is led by a lower id", "No node follows a leader with a lower id than its own."),
        ONE_SIDE_LEADS,
    ],
    goals: &[super::ALL_FOLLOW_ONE_LEADER],
    textbook: &crate::papers::BULLY,
    actions: ACTIONS,
    scenarios: &[
        include_str!("../../scenarios/bully/normal.txt"),
        include_str!("../../scenarios/bully/two-leaders.txt"),
        include_str!("../../scenarios/bully/no-announcement.txt"),
    ],
    latency_ms: 80,
    ..Spec::of::<BullyElection>("bully")
};

#[derive(Default)]
struct BullyElection {
    traffic: Traffic,
}

impl System for BullyElection {
    type Engine = Bully<Without>;
    type App = ();
    type Invariants = Safety;
    type Workload = ();

    fn build(setup: &Setup) -> Result<(Self, SimOf<Self>), String> {
        let config = |node| Config {
            heartbeat_ms: 500,
            silence_ms: 1500,
            ..Config::with_rules(node, setup.ids(), setup.rules())
        };
        let engines = setup.ids().into_iter().map(|node| (node, config(node)));
        let sim = Sim::new(setup.plan(Transport::Datagrams), engines, (), Safety::default(), ());
        Ok((Self::default(), sim))
    }

    fn view(&self, sim: &SimOf<Self>, node: NodeId) -> Value {
        super::view::<Self>(sim, node)
    }

    fn overview(&self, sim: &SimOf<Self>) -> Value {
        super::overview::<Self>(sim, &self.traffic)
    }

    fn check(&self, sim: &SimOf<Self>) -> Vec<Violation> {
        super::check::<Self>(sim)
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
