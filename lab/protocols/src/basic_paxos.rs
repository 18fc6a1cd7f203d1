//! Basic Paxos with separate roles: two proposers, which also learn, a few acceptors, and
//! optionally further learners.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde_json::{Value as Json, json};
use synod_engine::quorum::Voters;
use synod_engine::{Engine, NodeId, SmallSet, Token, Violation, Without};
use synod_error::{ErrorMessage, bail};
use synod_lab::{Action, Goal, Setting, Setup, SimOf, Spec, System};
use synod_paxos::Ballot;
use synod_paxos::basic::{
    Attempt, Config, Learning, MEANINGS, Message, Paxos, Proposal, RULES, Request, Safety, Value,
};
use synod_sim::{Entry, Sim, Transport};

use crate::traffic::Traffic;
use crate::words::{node_and_text, unknown};

pub(crate) const SPEC: Spec = Spec {
    title: "Basic Paxos",
    group: "Consensus",
    about: "Two proposers compete, and a majority of the acceptors chooses one value for ever.",
    picture: "basic-paxos",
    settings: &[
        Setting::number("acceptors", "Acceptors", 3, 5, 3),
        Setting::number("learners", "Further learners", 0, 3, 0),
        Setting::choice(
            "learning",
            "Acceptors notify",
            &["every-learner", "one-learner", "two-learners"],
        ),
    ],
    rules: RULES,
    meanings: MEANINGS,
    invariants: &[
        ("Agreement", "No two nodes learn different values."),
        ("Chosen once", "Once a value is chosen, every higher ballot proposes that value."),
        ("Validity", "A learned value was proposed by a client."),
        ("Only what is chosen is learned", "A node learns only the value that was chosen first."),
        ("One value per ballot", "A ballot is used for one value."),
        ("Promises are kept", "An acceptor remembers its promise, and accepts nothing below it."),
        ("Acceptance does not fall", "An acceptor never goes back to an earlier acceptance."),
        ("The outcome is stable", "A node that reported the chosen value never forgets it."),
    ],
    goals: &[ALL_LEARN],
    textbook: &crate::papers::BASIC_PAXOS,
    actions: &[Action::on_node("propose", "Propose a value").with("value", "red")],
    scenarios: &[
        include_str!("../scenarios/basic-paxos/normal.txt"),
        include_str!("../scenarios/basic-paxos/two-values.txt"),
        include_str!("../scenarios/basic-paxos/duel.txt"),
        include_str!("../scenarios/basic-paxos/forgotten-promise.txt"),
        include_str!("../scenarios/basic-paxos/every-learner.txt"),
        include_str!("../scenarios/basic-paxos/one-learner.txt"),
        include_str!("../scenarios/basic-paxos/two-learners.txt"),
        include_str!("../scenarios/basic-paxos/exercise-two-values.txt"),
    ],
    latency_ms: 50,
    ..Spec::of::<BasicPaxos>("basic-paxos")
};

const ALL_LEARN: Goal = Goal::new(
    "All learn the value",
    "Once a value is chosen, and while a majority of the acceptors runs, all learners learn it.",
    20_000,
);

/// The nodes up to this id propose and learn. The acceptors follow, and then the further learners.
const PROPOSERS: u64 = 2;

/// Maximum number of ballots in the overview, counted from the highest.
const SHOWN_BALLOTS: usize = 8;

struct BasicPaxos {
    acceptors: Voters,
    requests: u64,
    traffic: Traffic,
    ballots: BTreeMap<Ballot, Support>,
}

/// The answers that the acceptors have sent for one ballot, whether or not they arrived.
#[derive(Default)]
struct Support {
    promised: SmallSet<NodeId>,
    /// The acceptors by value. A ballot has several values only if a safety rule is removed.
    accepted: BTreeMap<Value, SmallSet<NodeId>>,
}

impl System for BasicPaxos {
    type Engine = Paxos<Without>;
    type App = ();
    type Invariants = Safety;
    type Workload = ();

    fn build(setup: &Setup) -> Result<(Self, SimOf<Self>), String> {
        let last_acceptor = PROPOSERS + setup.number("acceptors");
        let ids = || (1..=last_acceptor + setup.number("learners")).map(NodeId);
        let acceptors: Voters = (PROPOSERS + 1..=last_acceptor).map(NodeId).collect();
        let proposers: SmallSet<_> = (1..=PROPOSERS).map(NodeId).collect();
        let config = |node| Config {
            proposers: proposers.clone(),
            learners: ids().filter(|node| !acceptors.contains(*node)).collect(),
            learning: match setup.choice("learning") {
                "one-learner" => Learning::One(NodeId(1)),
                "two-learners" => Learning::Few(proposers.clone()),
                _ => Learning::Everyone,
            },
            acceptors: acceptors.clone(),
            attempt_ms: 500,
            backoff_ms: 200,
            resend_ms: 2000,
            ask_ms: 2000,
            ..Config::with_rules(node, ids(), setup.rules())
        };
        let (plan, safety) = (setup.plan(Transport::Datagrams), Safety::new(acceptors.clone()));
        let sim = Sim::new(plan, ids().map(|node| (node, config(node))), (), safety, ());
        Ok((
            Self { acceptors, requests: 0, traffic: Traffic::default(), ballots: BTreeMap::new() },
            sim,
        ))
    }

    fn view(&self, sim: &SimOf<Self>, node: NodeId) -> Json {
        let Some(engine) = sim.engine(node).cloned().or_else(|| sim.rebuilt(node)) else {
            return Json::Null;
        };
        let view = engine.view();
        if self.acceptors.contains(node) {
            return json!({
                "role": "acceptor",
                "promised": view.promised.map(|ballot| ballot.to_string()),
                "accepted": view.accepted.as_ref().map(proposal),
            });
        }
        if node.0 > PROPOSERS {
            return json!({ "role": "learner", "learned": view.chosen.as_ref().map(text) });
        }
        let (phase, ballot, value) = match &view.attempt {
            None => ("idle", None, None),
            Some(Attempt::Preparing(ballot)) => ("preparing", Some(ballot), None),
            Some(Attempt::Accepting(Proposal { ballot, value })) => {
                ("proposing", Some(ballot), Some(text(value)))
            }
            Some(Attempt::Delayed) => ("waiting", None, None),
        };
        let acceptances = engine.acceptances().filter(|(_, known)| Some(&known.ballot) == ballot);
        json!({
            "role": "proposer",
            "phase": phase,
            "ballot": ballot.map(ToString::to_string),
            "value": value,
            "promises": engine.promises(),
            "acceptances": acceptances.map(|(acceptor, _)| acceptor).collect::<Vec<_>>(),
            "learned": view.chosen.as_ref().map(text),
        })
    }

    fn overview(&self, _: &SimOf<Self>) -> Json {
        let is_majority = |nodes: &SmallSet<NodeId>| nodes.len() >= self.acceptors.majority();
        let accepted = self.ballots.values().flat_map(|support| &support.accepted);
        let mut chosen = Vec::new();
        for (value, _) in accepted.filter(|(_, nodes)| is_majority(nodes)) {
            if !chosen.contains(&text(value)) {
                chosen.push(text(value));
            }
        }
        let hidden = self.ballots.len().saturating_sub(SHOWN_BALLOTS);
        let ballots = self.ballots.iter().skip(hidden).map(|(ballot, support)| {
            let accepted = support.accepted.iter().map(|(value, nodes)| {
                json!({ "value": text(value), "by": nodes, "chosen": is_majority(nodes) })
            });
            let accepted: Vec<_> = accepted.collect();
            json!({ "ballot": ballot.to_string(), "promised": support.promised, "accepted": accepted })
        });
        let ballots: Vec<_> = ballots.collect();
        json!({ "acceptors": self.acceptors.len(), "chosen": chosen, "ballots": ballots, "messages": self.traffic })
    }

    fn unmet_goals(&self, sim: &SimOf<Self>) -> Vec<Violation> {
        let mut accepted = self.ballots.values().flat_map(|support| support.accepted.values());
        let is_chosen = accepted.any(|nodes| nodes.len() >= self.acceptors.majority());
        if !is_chosen || !self.acceptors.is_quorum(|node| sim.engine(node).is_some()) {
            return Vec::new();
        }
        let mut learners = sim.engines().filter(|(node, _)| !self.acceptors.contains(*node));
        let late = learners.find(|(_, engine)| engine.view().chosen.is_none());
        Vec::from_iter(late.map(|(node, _)| ALL_LEARN.unmet(format!("{node} has not learned it"))))
    }

    fn execute(
        &mut self,
        sim: &mut SimOf<Self>,
        name: &str,
        words: &[&str],
    ) -> Result<String, ErrorMessage> {
        if name != "propose" {
            return Err(unknown(name));
        }
        let (node, value) = node_and_text::<Self>(sim, words)?;
        if node.0 > PROPOSERS {
            let role = if self.acceptors.contains(node) { "an acceptor" } else { "a learner" };
            bail!("{node} is {role}; propose at n1 or n2");
        }
        let known = sim.engine(node).and_then(|engine| engine.view().chosen);
        let answer = known.map(|chosen| format!(", and was told that {chosen} is already chosen"));
        let value = Value(Bytes::from(value));
        let sentence = format!("A client asked {node} for {value}{}.", answer.unwrap_or_default());
        self.requests += 1;
        sim.request(node, Token(self.requests), Request::Propose(value));
        Ok(sentence)
    }

    fn observe(&mut self, entry: &Entry<Self::Engine>) {
        self.traffic.observe::<Self>(entry);
        let Entry::Sent { from, message, .. } = entry else { return };
        match message {
            Message::Prepare { ballot } => {
                self.ballots.entry(*ballot).or_default();
            }
            Message::Promise { ballot, .. } => {
                self.ballots.entry(*ballot).or_default().promised.insert(*from);
            }
            Message::Accepted { proposal: Proposal { ballot, value } } => {
                let support = self.ballots.entry(*ballot).or_default();
                support.accepted.entry(value.clone()).or_default().insert(*from);
            }
            _ => {}
        }
    }
}

fn text(value: &Value) -> String {
    String::from_utf8_lossy(&value.0).into_owned()
}

fn proposal(proposal: &Proposal) -> Json {
    json!({ "ballot": proposal.ballot.to_string(), "value": text(&proposal.value) })
}
