//! Direct mail and anti-entropy, on a table of which one key is followed.

use bytes::Bytes;
use serde_json::{Value, json};
use synod_engine::{Engine, NodeId, Token, Violation, Without};
use synod_error::ErrorMessage;
use synod_gossip::Direction;
use synod_gossip::anti_entropy::{
    Compare, Config, Entry as Row, Event, MEANINGS, Message, RULES, Replica, Request, Sanity, Stamp,
};
use synod_lab::{Action, Goal, Setting, Setup, SimOf, Spec, System};
use synod_sim::{Entry, Sim};

use super::{LOSS, NODES, ROUND_MS, Spread};
use crate::traffic::Traffic;
use crate::words::{node_and_text, only_node, unknown};

pub(crate) const SPEC: Spec = Spec {
    title: "Direct mail and anti-entropy",
    group: "Gossip",
    about: "An update is mailed to everyone, or spreads as random pairs compare their data.",
    picture: "anti-entropy",
    settings: &[
        NODES,
        Setting::choice(
            "method",
            "Method",
            &["push-pull", "push", "pull", "mail", "mail-and-push-pull"],
        ),
        LOSS,
        Setting::number("attempts", "Attempts per mail", 1, 5, 1),
        Setting::number("queue", "Size of the mail queue", 1, 128, 128),
    ],
    rules: RULES,
    meanings: MEANINGS,
    invariants: &[
        ("Nothing is made up", "Every value that a node holds was written by some node."),
        ("No way back", "A node never replaces a value or a deletion by an older one."),
        ("Bounded", "Tables, mail queues and messages stay within their size limits."),
    ],
    goals: &[ALL_AGREE, DELETIONS_LAST],
    textbook: &crate::papers::ANTI_ENTROPY,
    actions: &[
        Action::on_node("write", "Write a value").with("value", "news"),
        Action::on_node("delete", "Delete the value"),
        Action::on_node("other", "Write another key"),
    ],
    scenarios: &[
        include_str!("../../scenarios/anti-entropy/push-pull.txt"),
        include_str!("../../scenarios/anti-entropy/push.txt"),
        include_str!("../../scenarios/anti-entropy/pull.txt"),
        include_str!("../../scenarios/anti-entropy/direct-mail.txt"),
        include_str!("../../scenarios/anti-entropy/full-queue.txt"),
        include_str!("../../scenarios/anti-entropy/deleted-value.txt"),
    ],
    latency_ms: 100,
    ..Spec::of::<AntiEntropy>("anti-entropy")
};

const ALL_AGREE: Goal =
    Goal::new("All nodes agree", "All running nodes hold the same value.", 20_000);

const DELETIONS_LAST: Goal = Goal::new(
    "A deleted value is gone",
    "After a deletion, no running node holds a value.",
    20_000,
);

const KEY: &[u8] = b"x";

#[derive(Default)]
struct AntiEntropy {
    /// The number of writes so far, which serves as the writers' clock.
    writes: u64,
    /// Whether the latest write was a deletion.
    is_deleted: bool,
    /// The latest write, and its progress.
    update: Option<(Stamp, Spread)>,
    traffic: Traffic,
}

/// The rules that the user has removed. Plain direct mail also compares no tables.
fn rules(setup: &Setup) -> Result<Without, ErrorMessage> {
    let is_mail = setup.choice("method") == "mail";
    let missing = RULES.iter().enumerate().filter(|(number, rule)| {
        setup.rules().lacks(*number) || is_mail && **rule == "tables_are_compared"
    });
    let missing: Vec<_> = missing.map(|(_, rule)| *rule).collect();
    Without::named(RULES, &missing).map_err(ErrorMessage::new)
}

fn rows(message: &Message) -> &[Row] {
    match message {
        Message::Mail(row) => std::slice::from_ref(row),
        Message::Difference { newer: rows, .. } | Message::Update(rows) => rows,
        Message::Receipt(..) | Message::Checksums(..) | Message::Digest(..) => &[],
    }
}

impl System for AntiEntropy {
    type Engine = Replica<Without>;
    type App = ();
    type Invariants = Sanity;
    type Workload = ();

    fn build(setup: &Setup) -> Result<(Self, SimOf<Self>), String> {
        let (method, rules) = (setup.choice("method"), rules(setup)?);
        let attempts = if method.starts_with("mail") { setup.number("attempts") } else { 0 };
        let config = |node| Config {
            direction: match method {
                "push" => Direction::Push,
                "pull" => Direction::Pull,
                _ => Direction::PushPull,
            },
            compare: Compare::Stamps,
            round_ms: ROUND_MS,
            mail_attempts: attempts as u32,
            max_mail: setup.number("queue") as usize,
            active_rounds: 20,
            ..Config::with_rules(node, setup.ids(), rules)
        };
        let engines = setup.ids().into_iter().map(|node| (node, config(node)));
        Ok((Self::default(), Sim::new(super::plan(setup), engines, (), Sanity::default(), ())))
    }

    fn view(&self, sim: &SimOf<Self>, node: NodeId) -> Value {
        let Some(engine) = sim.engine(node) else { return json!({ "role": "down" }) };
        let is_informed =
            self.update.as_ref().is_some_and(|(_, spread)| spread.informed.contains(&node));
        let mut view = json!(engine.view());
        view["role"] = json!(if is_informed { "informed" } else { "susceptible" });
        view["value"] = json!(engine.get(KEY).map(|value| String::from_utf8_lossy(value)));
        view
    }

    fn overview(&self, sim: &SimOf<Self>) -> Value {
        let running = sim.engines().count();
        let update = self.update.as_ref().map(|(_, spread)| spread.to_json(sim.now(), running));
        let holders = sim.engines().filter(|(_, engine)| engine.get(KEY).is_some()).count();
        json!({ "update": update, "holders": holders, "messages": self.traffic })
    }

    fn unmet_goals(&self, sim: &SimOf<Self>) -> Vec<Violation> {
        let values: Vec<_> = sim.engines().map(|(node, engine)| (node, engine.get(KEY))).collect();
        let differing = values.iter().find(|(_, value)| *value != values[0].1);
        let differing = differing.map(|(node, _)| format!("{} and {node} differ", values[0].0));
        let holder = values.iter().find(|(_, value)| self.is_deleted && value.is_some());
        let holder = holder.map(|(node, _)| format!("{node} holds the deleted value"));

        let unmet = [(ALL_AGREE, differing), (DELETIONS_LAST, holder)].into_iter();
        unmet.filter_map(|(goal, reason)| Some(goal.unmet(reason?))).collect()
    }

    fn execute(
        &mut self,
        sim: &mut SimOf<Self>,
        name: &str,
        words: &[&str],
    ) -> Result<String, ErrorMessage> {
        let (node, value, sentence) = match name {
            "write" => {
                let (node, value) = node_and_text::<Self>(sim, words)?;
                (node, Some(Bytes::from(value)), format!("A client wrote to {node}."))
            }
            "delete" => {
                let node = only_node::<Self>(sim, words)?;
                (node, None, format!("A client deleted the value at {node}."))
            }
            "other" => {
                // A new key each time, because a later write of a key replaces its queued mail.
                let node = only_node::<Self>(sim, words)?;
                self.writes += 1;
                let (key, time) = (format!("y{}", self.writes).into(), self.writes);
                let value = Some(Bytes::from_static(b"other"));
                sim.request(node, Token(time), Request::Write { key, value, time });
                return Ok(format!("A client wrote another key at {node}."));
            }
            _ => return Err(unknown(name)),
        };
        self.writes += 1;
        self.is_deleted = value.is_none();
        self.traffic.reset();
        let request = Request::Write { key: Bytes::from_static(KEY), value, time: self.writes };
        sim.request(node, Token(self.writes), request);
        Ok(sentence)
    }

    fn observe(&mut self, entry: &Entry<Self::Engine>) {
        self.traffic.observe::<Self>(entry);
        if let Entry::Emitted { node, event: Event::Written(_, row) } = entry
            && row.key == KEY
        {
            let mut spread = Spread::starting_at(*node);
            // The write's own mail leaves before this event.
            spread.copies = self.traffic.count("mail");
            self.update = Some((row.stamp, spread));
        }
        let Some((stamp, spread)) = &mut self.update else { return };
        match entry {
            Entry::Emitted { node, event: Event::Learned(row) } if row.stamp == *stamp => {
                spread.informed.insert(*node);
            }
            Entry::Emitted { event: Event::Learned(row), .. } if row.key != KEY => {}
            Entry::Emitted { node, event: Event::Learned(_) } | Entry::Crashed { node, .. } => {
                spread.informed.remove(node);
            }
            Entry::Sent { message, .. } => {
                spread.copies += u64::from(rows(message).iter().any(|row| row.stamp == *stamp));
            }
            _ => {}
        }
    }

    fn notes(&mut self, sim: &mut SimOf<Self>) -> Vec<String> {
        self.update.iter_mut().for_each(|(_, spread)| spread.sample(sim.now()));
        Vec::new()
    }

    fn kind(message: &Message) -> String {
        let kind = match message {
            Message::Mail(_) => "mail",
            Message::Receipt(..) => "receipt",
            Message::Checksums(..) | Message::Digest(..) => "digest",
            Message::Difference { newer, .. } if newer.is_empty() => "request",
            Message::Difference { .. } | Message::Update(_) => "update",
        };
        kind.into()
    }
}
