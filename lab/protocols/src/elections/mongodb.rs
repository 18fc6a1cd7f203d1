//! MongoDB's election: Raft, in which members have priorities.
//!
//! The engine is the Raft log. Its priority takeover is in `core/log/src/succession.rs`, and its
//! catch-up in `protocols/raft/src/catch_up.rs`.

use std::time::Duration;

use serde_json::{Value, json};
use synod_engine::{NodeId, Violation, Without};
use synod_error::ErrorMessage;
use synod_lab::log::LogSystem;
use synod_lab::{Action, Setting, Setup, SimOf, Spec, System};
use synod_raft::{Message, Raft, Timer};
use synod_sim::Entry;

use crate::logs::RAFT;
use crate::traffic::{RECOUNT, Traffic};

pub(crate) const SPEC: Spec = Spec {
    title: "MongoDB's priorities",
    group: "Elections",
    about: "Raft elects a leader, which then yields to an up-to-date member of higher priority.",
    picture: "mongodb",
    settings: &[Setting::number("nodes", "Members", 4, 7, 5)],
    rules: RAFT.rules,
    meanings: RAFT.meanings,
    invariants: RAFT.invariants,
    goals: RAFT.goals,
    textbook: &crate::papers::MONGODB,
    actions: &[
        Action::on_node("propose", "Write a value").with("value", "x"),
        Action::on_node("priority", "Set its priority").with("priority", "5"),
        RECOUNT,
    ],
    scenarios: &[
        include_str!("../../scenarios/mongodb/normal.txt"),
        include_str!("../../scenarios/mongodb/stale-favourite.txt"),
    ],
    ..Spec::of::<Priorities>("mongodb")
};

/// The change with which the first leader sets the priorities. All others stay at 1.
const FIRST_PRIORITIES: &str = "n1 priority n2 2 priority n3 3 priority n4 0";

type Log = LogSystem<Raft<Without>>;

struct Priorities {
    log: Log,
    /// Time for a few round trips.
    settling: Duration,
    traffic: Traffic,
}

impl Priorities {
    /// The running nodes that consider themselves the leader, the latest term last.
    fn leaders(&self, sim: &SimOf<Self>) -> Vec<NodeId> {
        let views = sim.engines().map(|(node, _)| (self.log.view(sim, node), node));
        let leaders = views.filter(|(view, _)| view["role"] == "leader");
        let mut leaders: Vec<_> =
            leaders.map(|(view, node)| (view["epoch"].as_u64(), node)).collect();
        leaders.sort_unstable();
        leaders.into_iter().map(|(_, node)| node).collect()
    }
}

impl System for Priorities {
    type Engine = Raft<Without>;
    type App = <Log as System>::App;
    type Invariants = <Log as System>::Invariants;
    type Workload = ();

    fn build(setup: &Setup) -> Result<(Self, SimOf<Self>), String> {
        let (log, sim) = Log::build(setup)?;
        let settling = Duration::from_millis(10 * setup.number("latency") + 1);
        Ok((Self { log, settling, traffic: Traffic::default() }, sim))
    }

    fn start(&mut self, sim: &mut SimOf<Self>) {
        // A node that has just started grants no vote for one election timeout.
        while self.leaders(sim) != [NodeId(1)] && sim.now() < Duration::from_secs(10) {
            sim.fire(NodeId(1), Timer::Election);
            self.traffic.warm_up::<Self>(sim, self.settling);
        }
        let words: Vec<_> = FIRST_PRIORITIES.split(' ').collect();
        self.log.act(sim, "change", &words).expect("n1 is running, and the change is well formed");
        self.traffic.warm_up::<Self>(sim, self.settling);
    }

    fn notes(&mut self, _: &mut SimOf<Self>) -> Vec<String> {
        self.traffic.end_warm_up();
        Vec::new()
    }

    fn view(&self, sim: &SimOf<Self>, node: NodeId) -> Value {
        let mut view = self.log.view(sim, node);
        view["priority"] = view["priorities"][node.0.to_string()].clone();
        view
    }

    fn overview(&self, sim: &SimOf<Self>) -> Value {
        json!({ "leaders": self.leaders(sim), "messages": self.traffic })
    }

    fn unmet_goals(&self, sim: &SimOf<Self>) -> Vec<Violation> {
        self.log.unmet_goals(sim)
    }

    fn execute(
        &mut self,
        sim: &mut SimOf<Self>,
        name: &str,
        words: &[&str],
    ) -> Result<String, ErrorMessage> {
        match (name, words) {
            ("recount", _) => self.traffic.recount(words),
            ("priority", [node, priority]) => {
                let leader =
                    self.leaders(sim).pop().ok_or("only a leader can change priorities")?;
                self.log.execute(sim, "change", &[&leader.to_string(), "priority", node, priority])
            }
            ("priority", _) => Err("this action takes a node and a number".into()),
            _ => self.log.execute(sim, name, words),
        }
    }

    fn observe(&mut self, entry: &Entry<Self::Engine>) {
        self.traffic.observe::<Self>(entry);
        self.log.observe(entry);
    }

    fn check(&self, sim: &SimOf<Self>) -> Vec<Violation> {
        self.log.check(sim)
    }

    fn text(message: &Message) -> String {
        crate::raft_text(message)
    }

    fn kind(message: &Message) -> String {
        match message {
            Message::HeartbeatReply { .. } => "heartbeat".into(),
            _ => Log::kind(message),
        }
    }
}
