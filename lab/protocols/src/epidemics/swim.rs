//! SWIM: probes, suspicions and refutations.

use std::time::Duration;

use serde::Serialize;
use serde_json::{Value, json};
use synod_detector::{
    Config, Event, Health, Kind, MEANINGS, Message, RULES, Request, Sanity, Swim,
};
use synod_engine::{Engine, NodeId, SmallMap, Token, Violation, Without};
use synod_error::ErrorMessage;
use synod_lab::{Action, Goal, Setup, SimOf, Spec, System};
use synod_sim::{Entry, Sim};

use super::{LOSS, NODES, ROUND_MS};
use crate::traffic::{RECOUNT, Traffic};
use crate::words::{only_node, unknown};

pub(crate) const SPEC: Spec = Spec {
    title: "SWIM",
    group: "Gossip",
    about: "Each member pings one other per period; suspicions and refutations spread by gossip.",
    picture: "swim",
    settings: &[NODES, LOSS],
    rules: RULES,
    meanings: MEANINGS,
    invariants: &[
        ("Only a member speaks for itself", "Only a member itself raises its incarnation number."),
        ("No way back", "Old news about a member never replaces newer news."),
        ("Suspicion precedes death", "A member is suspected before it is declared dead."),
        ("Bounded", "Every message fits into one packet."),
    ],
    goals: &[ACCURACY, COMPLETENESS],
    textbook: &crate::papers::SWIM,
    actions: &[Action::on_node("leave", "Leave the group"), RECOUNT],
    scenarios: &[
        include_str!("../../scenarios/swim/crash.txt"),
        include_str!("../../scenarios/swim/broken-link.txt"),
        include_str!("../../scenarios/swim/false-suspicion.txt"),
    ],
    latency_ms: 100,
    ..Spec::of::<Membership>("swim")
};

const ACCURACY: Goal =
    Goal::new("Accuracy", "No running member stays listed as suspect or dead.", 15_000);

const COMPLETENESS: Goal =
    Goal::new("Completeness", "No running member lists a crashed one as alive.", 60_000);

/// Time in which the members join through n1 and learn of each other.
const WARM_UP: Duration = Duration::from_secs(4);

#[derive(Default)]
struct Membership {
    /// For each member, the running nodes that do not list it as alive.
    doubts: SmallMap<NodeId, SmallMap<NodeId, Health>>,
    traffic: Traffic,
}

/// The nodes that list a member as suspect, dead or departed.
#[derive(Serialize)]
struct Doubt {
    node: NodeId,
    suspect: Vec<NodeId>,
    dead: Vec<NodeId>,
    left: Vec<NodeId>,
}

impl Membership {
    /// The members that `node` lists with this health.
    fn listed_by(&self, node: NodeId, health: Health) -> Vec<NodeId> {
        let doubts = self.doubts.iter().filter(|(_, by)| by.get(&node) == Some(&health));
        doubts.map(|(member, _)| *member).collect()
    }
}

impl System for Membership {
    type Engine = Swim<Without>;
    type App = ();
    type Invariants = Sanity;
    type Workload = ();

    fn build(setup: &Setup) -> Result<(Self, SimOf<Self>), String> {
        let config = |node| Config {
            period_ms: ROUND_MS,
            timeout_ms: 350,
            gossip_ms: 500,
            suspicion_periods: 3,
            unconfirmed_factor: 2,
            ..Config::with_rules(node, [NodeId(1)], setup.rules())
        };
        let engines = setup.ids().into_iter().map(|node| (node, config(node)));
        Ok((Self::default(), Sim::new(super::plan(setup), engines, (), Sanity::default(), ())))
    }

    fn start(&mut self, sim: &mut SimOf<Self>) {
        self.traffic.warm_up::<Self>(sim, WARM_UP);
    }

    fn notes(&mut self, _: &mut SimOf<Self>) -> Vec<String> {
        self.traffic.end_warm_up();
        Vec::new()
    }

    fn view(&self, sim: &SimOf<Self>, node: NodeId) -> Value {
        let Some(engine) = sim.engine(node) else { return json!({ "role": "down" }) };
        let mut view = json!(engine.view());
        let has_left = engine.health(node) == Some(Health::Left);
        view["role"] = json!(if has_left { "left" } else { "member" });
        view["suspects"] = json!(self.listed_by(node, Health::Suspect));
        view["dead"] = json!(self.listed_by(node, Health::Dead));
        view
    }

    fn overview(&self, _: &SimOf<Self>) -> Value {
        let doubts = self.doubts.iter().filter(|(_, by)| !by.is_empty()).map(|(node, by)| {
            let [suspect, dead, left] = [Health::Suspect, Health::Dead, Health::Left]
                .map(|health| by.keys().copied().filter(|node| by[node] == health).collect());
            Doubt { node: *node, suspect, dead, left }
        });
        json!({ "doubts": doubts.collect::<Vec<_>>(), "messages": self.traffic })
    }

    fn unmet_goals(&self, sim: &SimOf<Self>) -> Vec<Violation> {
        let is_member =
            |node| sim.engine(node).is_some_and(|engine| engine.health(node) != Some(Health::Left));
        let wronged = self.doubts.iter().filter(|(member, _)| is_member(**member));
        let mut wronged =
            wronged.flat_map(|(member, by)| by.keys().map(move |node| (member, node)));
        let wronged = wronged.find(|(_, node)| is_member(**node)).map(|(member, node)| {
            ACCURACY.unmet(format!("{node} does not list the running {member} as alive"))
        });

        let mut crashed = sim.nodes().iter().filter(|node| sim.engine(**node).is_none());
        let unnoticed = crashed.find_map(|crashed| {
            let mut members = sim.engines().filter(|(node, _)| is_member(*node));
            let (node, _) = members.find(|(_, it)| it.health(*crashed) == Some(Health::Alive))?;
            Some(COMPLETENESS.unmet(format!("{node} lists the crashed {crashed} as alive")))
        });
        wronged.into_iter().chain(unnoticed).collect()
    }

    fn execute(
        &mut self,
        sim: &mut SimOf<Self>,
        name: &str,
        words: &[&str],
    ) -> Result<String, ErrorMessage> {
        match name {
            "leave" => {
                let node = only_node::<Self>(sim, words)?;
                sim.request(node, Token(0), Request::Leave);
                Ok(format!("An operator told {node} to leave."))
            }
            "recount" => self.traffic.recount(words),
            _ => Err(unknown(name)),
        }
    }

    fn observe(&mut self, entry: &Entry<Self::Engine>) {
        self.traffic.observe::<Self>(entry);
        match entry {
            Entry::Emitted { node, event: Event::Changed(member) } => {
                let by = self.doubts.entry(member.node).or_default();
                match member.health {
                    Health::Alive => by.remove(node),
                    health => by.insert(*node, health),
                };
            }
            Entry::Crashed { node, .. } => {
                self.doubts.values_mut().for_each(|by| by.retain(|other, _| other != node));
            }
            _ => {}
        }
    }

    fn kind(message: &Message) -> String {
        let kind = match message.kind {
            Kind::Ping(_) => "ping",
            Kind::Ack(_) => "ack",
            Kind::PingRequest { .. } => "ping-req",
            Kind::Nack(_) => "nack",
            Kind::Gossip => "gossip",
            Kind::Sync { .. } | Kind::SyncReply { .. } => "sync",
        };
        kind.into()
    }
}
