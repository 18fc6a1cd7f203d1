//! Rumor mongering, in synchronous rounds as in the paper.

use bytes::Bytes;
use serde_json::{Value, json};
use synod_engine::{Engine, NodeId, Token, Violation, Without};
use synod_error::ErrorMessage;
use synod_gossip::{
    Config, Direction, Event, Gossip, Judgement, MEANINGS, Message, RULES, Request, RumorId,
    Sanity, Stop,
};
use synod_lab::{Action, Goal, Setting, Setup, SimOf, Spec, System};
use synod_sim::{Entry, Sim};

use super::{Curve, LOSS, NODES, ROUND_MS, Spread};
use crate::traffic::Traffic;
use crate::words::{only_node, unknown};

pub(crate) const SPEC: Spec = Spec {
    title: "Rumors",
    group: "Gossip",
    about: "Nodes tell random others a rumor until they lose interest; a few may never hear it.",
    picture: "rumors",
    settings: &[
        NODES,
        Setting::choice("direction", "Direction", &["push", "pull", "push-pull"]),
        Setting::choice("judgement", "Useless calls are found by", &["feedback", "blind"]),
        Setting::choice("stop", "Interest is lost by", &["counter", "coin"]),
        Setting::number("k", "Useless rounds (k)", 1, 5, 2),
        LOSS,
    ],
    rules: RULES,
    meanings: MEANINGS,
    invariants: &[
        ("Nothing is made up", "Every rumor that a node hears was started by some node."),
        ("Heard once", "A rumor is new to a node only once, unless the node restarts."),
        ("Bounded", "A node's memory and its messages stay within their size limits."),
    ],
    goals: &[ALL_HEAR],
    textbook: &crate::papers::RUMORS,
    actions: &[Action::on_node("rumor", "Start a rumor")],
    scenarios: &[
        include_str!("../../scenarios/gossip/normal.txt"),
        include_str!("../../scenarios/gossip/residue.txt"),
    ],
    latency_ms: 200,
    ..Spec::of::<Rumors>("rumor-mongering")
};

const ALL_HEAR: Goal =
    Goal::new("All hear the rumor", "Not guaranteed: every running node hears the rumor.", 20_000);

#[derive(Default)]
struct Rumors {
    /// The latest rumor, and its progress.
    rumor: Option<(RumorId, Spread)>,
    /// The number of nodes that spread the latest rumor.
    infective: Curve,
    traffic: Traffic,
}

impl Rumors {
    fn count_infective(&self, sim: &SimOf<Self>) -> usize {
        let Some((id, _)) = self.rumor else { return 0 };
        sim.engines().filter(|(_, engine)| engine.spreads(id)).count()
    }
}

impl System for Rumors {
    type Engine = Gossip<Without>;
    type App = ();
    type Invariants = Sanity;
    type Workload = ();

    fn build(setup: &Setup) -> Result<(Self, SimOf<Self>), String> {
        let (k, is_blind) = (setup.number("k") as u32, setup.choice("judgement") == "blind");
        let config = Config {
            direction: match setup.choice("direction") {
                "push" => Direction::Push,
                "pull" => Direction::Pull,
                _ => Direction::PushPull,
            },
            judgement: if is_blind { Judgement::Blind } else { Judgement::Feedback },
            stop: if setup.choice("stop") == "coin" { Stop::Coin(k) } else { Stop::Counter(k) },
            round_ms: ROUND_MS,
            staggered: false,
            ..Config::with_rules(NodeId(1), setup.ids(), setup.rules())
        };
        let sanity = Sanity::new(config.max_rumors, config.max_packet_bytes);
        let engines = setup.ids().into_iter().map(|node| (node, Config { node, ..config.clone() }));
        Ok((Self::default(), Sim::new(super::plan(setup), engines, (), sanity, ())))
    }

    fn view(&self, sim: &SimOf<Self>, node: NodeId) -> Value {
        let Some(engine) = sim.engine(node) else { return json!({ "role": "down" }) };
        let mut view = json!(engine.view());
        view["role"] = json!(match self.rumor {
            Some((id, _)) if engine.spreads(id) => "infective",
            Some((id, _)) if engine.knows(id) => "removed",
            _ => "susceptible",
        });
        view
    }

    fn overview(&self, sim: &SimOf<Self>) -> Value {
        let running = sim.engines().count();
        json!({
            "update": self.rumor.as_ref().map(|(_, spread)| spread.to_json(sim.now(), running)),
            "infective": self.count_infective(sim),
            "infective_curve": self.infective.to_json(sim.now()),
            "messages": self.traffic,
        })
    }

    fn unmet_goals(&self, sim: &SimOf<Self>) -> Vec<Violation> {
        let Some((_, spread)) = &self.rumor else { return Vec::new() };
        let missed = sim.engines().find(|(node, _)| !spread.informed.contains(node));
        Vec::from_iter(missed.map(|(node, _)| ALL_HEAR.unmet(format!("{node} has not heard it"))))
    }

    fn execute(
        &mut self,
        sim: &mut SimOf<Self>,
        name: &str,
        words: &[&str],
    ) -> Result<String, ErrorMessage> {
        if name != "rumor" {
            return Err(unknown(name));
        }
        let node = only_node::<Self>(sim, words)?;
        sim.request(node, Token(0), Request::Start(Bytes::from_static(b"news")));
        Ok(format!("A client gave {node} some news."))
    }

    fn observe(&mut self, entry: &Entry<Self::Engine>) {
        if let Entry::Emitted { node, event: Event::Started { rumor, .. } } = entry {
            *self = Self { rumor: Some((rumor.id, Spread::starting_at(*node))), ..Self::default() };
        }
        self.traffic.observe::<Self>(entry);
        let Some((id, spread)) = &mut self.rumor else { return };
        match entry {
            Entry::Emitted { node, event: Event::Heard(rumor) } if rumor.id == *id => {
                spread.informed.insert(*node);
            }
            Entry::Crashed { node, .. } => {
                spread.informed.remove(node);
            }
            Entry::Sent {
                message: Message::Call { rumors, .. } | Message::Answer { rumors },
                ..
            } => spread.copies += u64::from(rumors.iter().any(|rumor| rumor.id == *id)),
            _ => {}
        }
    }

    fn notes(&mut self, sim: &mut SimOf<Self>) -> Vec<String> {
        let infective = self.count_infective(sim);
        if let Some((_, spread)) = &mut self.rumor {
            spread.sample(sim.now());
            self.infective.record(sim.now(), infective);
        }
        Vec::new()
    }

    fn kind(message: &Message) -> String {
        let kind = match message {
            Message::Call { rumors, .. } if rumors.is_empty() => "pull",
            Message::Call { .. } | Message::Answer { .. } => "rumor",
            Message::Feedback { .. } => "feedback",
        };
        kind.into()
    }
}
