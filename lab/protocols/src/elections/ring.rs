//! The ring elections of Chang-Roberts and LeLann.

use serde_json::Value;
use synod_election::ring::{Config, MEANINGS, Message, RULES, Ring, Safety, Token, Variant};
use synod_engine::{NodeId, Violation, Without};
use synod_error::ErrorMessage;
use synod_lab::{Setting, Setup, SimOf, Spec, System};
use synod_sim::{Entry, Sim, Transport};

use super::{ACTIONS, EPOCHS_RISE, ONE_LEADER_PER_EPOCH, ONE_SIDE_LEADS};
use crate::traffic::Traffic;

pub(crate) const SPEC: Spec = Spec {
    title: "Ring",
    group: "Elections",
    about: "Tokens with ids travel around a ring; the highest id comes back to its owner and wins.",
    picture: "ring",
    settings: &[
        Setting::number("nodes", "Nodes", 2, 9, 5),
        Setting::choice("variant", "Algorithm", &["chang-roberts", "lelann"]),
        Setting::choice("direction", "Ids along the ring", &["rising", "falling"]),
    ],
    rules: RULES,
    meanings: MEANINGS,
    invariants: &[
        ONE_LEADER_PER_EPOCH,
        EPOCHS_RISE,
        ("The highest wins", "The leader has passed on no token with a higher id in that round."),
        ONE_SIDE_LEADS,
    ],
    goals: &[super::ALL_FOLLOW_ONE_LEADER],
    textbook: &crate::papers::RING,
    actions: ACTIONS,
    scenarios: &[
        include_str!("../../scenarios/ring/normal.txt"),
        include_str!("../../scenarios/ring/lost-token.txt"),
        include_str!("../../scenarios/ring/worst-case.txt"),
        include_str!("../../scenarios/ring/lelann.txt"),
        include_str!("../../scenarios/ring/exercise-cheapest-election.txt"),
    ],
    latency_ms: 80,
    ..Spec::of::<RingElection>("ring")
};

#[derive(Default)]
struct RingElection {
    traffic: Traffic,
}

impl System for RingElection {
    type Engine = Ring<Without>;
    type App = ();
    type Invariants = Safety;
    type Workload = ();

    fn build(setup: &Setup) -> Result<(Self, SimOf<Self>), String> {
        let mut order = setup.ids();
        if setup.choice("direction") == "falling" {
            order.reverse();
        }
        let is_lelann = setup.choice("variant") == "lelann";
        let config = |node| Config {
            variant: if is_lelann { Variant::LeLann } else { Variant::ChangRoberts },
            heartbeat_ms: 500,
            silence_ms: 1500,
            delay_ms: 150,
            tries: 2,
            ..Config::with_rules(node, order.iter().copied(), setup.rules())
        };
        let engines = order.iter().map(|node| (*node, config(*node)));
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

    fn kind(message: &Message) -> String {
        let kind = match message {
            Message::Pass(Token::Candidate { .. }) => "token",
            Message::Pass(Token::Leader(_)) => "announcement",
            Message::Taken(_) => "receipt",
            Message::Heartbeat { .. } => "heartbeat",
        };
        kind.into()
    }
}
