//! Reliable multicast in each delivery order.

mod deliveries;

use std::time::Duration;

use bytes::Bytes;
use serde_json::{Value, json};
use synod_engine::{Engine, NodeId, Token, Violation, Without};
use synod_error::ErrorMessage;
use synod_lab::{Action, Setting, Setup, SimOf, Spec, System};
use synod_multicast::{
    Bounded, Config, Event, MEANINGS, Message, Multicast, Order, RULES, Request,
};
use synod_sim::{Entry, Sim, Transport};

use crate::traffic::Traffic;
use crate::words::{node_and_text, unknown};
use deliveries::{CAUSAL, Deliveries, FIFO, INTEGRITY, TOTAL};

pub(crate) const SPEC: Spec = Spec {
    title: "Ordered multicast",
    group: "Replication",
    about: "Members repair lost packets with NACKs, and hold messages back to deliver them in order.",
    picture: "multicast",
    settings: &[
        Setting::number("nodes", "Members", 2, 6, 3),
        Setting::choice("order", "Order", &["causal", "total", "fifo", "unordered"]),
    ],
    rules: RULES,
    meanings: MEANINGS,
    invariants: &[
        (INTEGRITY, "A member delivers a message at most once, and only if it was sent."),
        (FIFO, "Promised by fifo and above: one sender's messages are delivered in its order."),
        (CAUSAL, "Promised by causal and total: no message is delivered before its cause."),
        (TOTAL, "Promised by total: all members of a view deliver in the same order."),
        ("Bounded", "A member's buffers and its messages stay within their size limits."),
    ],
    textbook: &crate::papers::MULTICAST,
    actions: &[Action::on_node("send", "Send a message").with("text", "hello")],
    scenarios: &[
        include_str!("../scenarios/multicast/fifo.txt"),
        include_str!("../scenarios/multicast/unordered.txt"),
        include_str!("../scenarios/multicast/causal.txt"),
        include_str!("../scenarios/multicast/concurrent.txt"),
        include_str!("../scenarios/multicast/total.txt"),
        include_str!("../scenarios/multicast/sender-crash.txt"),
        include_str!("../scenarios/multicast/exercise-answer-first.txt"),
    ],
    // A round trip must be shorter than the engine's first repair timeout of 10 ms.
    latency_ms: 4,
    ..Spec::of::<Group>("multicast")
};

/// Interval between heartbeats on a fast network. On a slow one, it is ten message delays.
const MIN_HEARTBEAT_MS: u64 = 50;

struct Group {
    /// Time in which the members find each other and install one view. Ends between heartbeats.
    warm_up: Duration,
    order: Order,
    deliveries: Deliveries,
    traffic: Traffic,
}

impl System for Group {
    type Engine = Multicast<Without>;
    type App = ();
    type Invariants = Bounded;
    type Workload = ();

    fn build(setup: &Setup) -> Result<(Self, SimOf<Self>), String> {
        let order = Order::ALL.into_iter().find(|order| order.to_string() == setup.choice("order"));
        let heartbeat_ms = MIN_HEARTBEAT_MS.max(10 * setup.number("latency"));
        let config = Config {
            heartbeat_ms,
            // Without parity packets, every loss is repaired by a visible NACK.
            parity_above_percent: 100,
            ..Config::with_rules(NodeId(1), setup.ids(), setup.rules())
        };
        let engines = setup.ids().into_iter().map(|node| (node, Config { node, ..config.clone() }));
        let sim = Sim::new(setup.plan(Transport::Datagrams), engines, (), Bounded::of(&config), ());
        let order = order.expect("each choice is an order");
        let warm_up = Duration::from_millis(10 * heartbeat_ms + heartbeat_ms / 2);
        let (deliveries, traffic) = Default::default();
        Ok((Self { warm_up, order, deliveries, traffic }, sim))
    }

    fn start(&mut self, sim: &mut SimOf<Self>) {
        self.traffic.warm_up::<Self>(sim, self.warm_up);
    }

    fn notes(&mut self, _: &mut SimOf<Self>) -> Vec<String> {
        self.traffic.end_warm_up();
        Vec::new()
    }

    fn view(&self, sim: &SimOf<Self>, node: NodeId) -> Value {
        let (delivered, senders): (Vec<_>, Vec<_>) = self.deliveries.at(node).unzip();
        let Some(engine) = sim.engine(node) else {
            return json!({ "role": "down", "delivered": delivered, "senders": senders });
        };
        let view = engine.view();
        let held = engine.held_back().into_iter().map(|held| {
            let text = String::from_utf8_lossy(&held.payload);
            json!({ "text": text, "sender": held.sender, "waits_for": held.waits_for })
        });
        let missing =
            engine.missing().map(|(sender, packet)| json!({ "sender": sender, "packet": packet }));
        let is_sequencer = self.order == Order::Total && view.members.first() == Some(&node);
        json!({
            "role": if is_sequencer { "sequencer" } else { "member" },
            "view": view.id.number,
            "members": view.members,
            "is_changing": view.is_changing,
            "delivered": delivered,
            "senders": senders,
            "held": held.collect::<Vec<_>>(),
            "missing": missing.collect::<Vec<_>>(),
            "nacks": view.counts.nacks,
            "repairs": view.counts.repairs,
        })
    }

    fn overview(&self, _: &SimOf<Self>) -> Value {
        json!({ "messages": self.traffic })
    }

    fn check(&self, _: &SimOf<Self>) -> Vec<Violation> {
        self.deliveries.violations.iter().cloned().chain(self.deliveries.disagreement()).collect()
    }

    fn execute(
        &mut self,
        sim: &mut SimOf<Self>,
        name: &str,
        words: &[&str],
    ) -> Result<String, ErrorMessage> {
        if name != "send" {
            return Err(unknown(name));
        }
        let (node, text) = node_and_text::<Self>(sim, words)?;
        let text = self.deliveries.send(node, &text)?;
        let sentence = format!("A user at {node} said \"{text}\".");
        let request =
            Request::Cast { order: self.order, uniform: false, payload: Bytes::from(text) };
        sim.request(node, Token(0), request);
        Ok(sentence)
    }

    fn observe(&mut self, entry: &Entry<Self::Engine>) {
        self.traffic.observe::<Self>(entry);
        match entry {
            Entry::Started { node } => self.deliveries.restart(*node),
            Entry::Emitted { node, event: Event::View { id, .. } } => {
                self.deliveries.install(*node, *id);
            }
            Entry::Emitted { node, event: Event::Delivered { payload, .. } } => {
                self.deliveries.deliver(*node, &String::from_utf8_lossy(payload));
            }
            _ => {}
        }
    }

    fn kind(message: &Message) -> String {
        let kind = match message {
            Message::Data { answers: Some(_), .. } => "repair",
            Message::Data { packet, .. } if packet.content.is_empty() => "order",
            Message::Data { .. } => "data",
            Message::Status { .. } => "status",
            Message::Nack { .. } => "nack",
            Message::Hello(_) => "hello",
            Message::Flush(_) => "flush",
            Message::Parity { .. } => "parity",
        };
        kind.into()
    }
}
