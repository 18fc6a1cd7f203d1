//! A recording of a seeded run, as a cluster that can be stepped but not changed.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use serde_json::{Value, json};
use synod_engine::{NodeId, SmallMap, Violation};
use synod_sim::{EntryKind, Frame, PendingTask, Plan, Recording, Report, TextEntry, Verdict};

use crate::cluster::{Cluster, Event, Flight, NodeStatus, Outcome, Timer};
use crate::moves::Move;
use crate::session::MAX_STEPS;
use crate::words::first_word;

/// Records the simulation that `run` creates from `plan`. The last step shows the report's verdict.
/// `overview` is the same at every step.
/// The error is a message for the user, if the run is too long for the lab.
pub fn record(
    overview: Value,
    plan: Plan,
    run: impl FnOnce(Plan) -> Report,
) -> Result<Box<dyn Cluster>, String> {
    let (report, recording) = synod_sim::recorded(plan, MAX_STEPS - 1, run);
    if recording.is_truncated {
        return Err(format!("the run has more than the {MAX_STEPS} steps that the lab can show"));
    }
    let mut messages = BTreeMap::new();
    for (step, frame) in recording.frames.iter().enumerate() {
        for (position, entry) in frame.entries.iter().enumerate() {
            let Some(((id, to), from)) = entry.message.zip(entry.node) else { continue };
            let (sent, due) = (frame.at, report.elapsed);
            let flight = Flight { id, from, to, sent, due, is_delayed: false };
            let (flight, _) = messages.entry(id).or_insert((flight, (step, position)));
            if entry.kind != EntryKind::Sent {
                flight.due = frame.at;
            }
        }
    }
    Ok(Box::new(Player::new(Rc::new(Run { recording, report, overview, messages }))))
}

struct Run {
    recording: Recording,
    report: Report,
    overview: Value,
    /// Each message, with the frame and the position of its `Sent` entry.
    messages: BTreeMap<u64, (Flight, (usize, usize))>,
}

struct Player {
    run: Rc<Run>,
    /// The number of steps so far: one for each frame, and then one for the verdict.
    played: usize,
    now: Duration,
    narrates: bool,
    in_flight: BTreeMap<u64, Flight>,
    nodes: SmallMap<NodeId, Node>,
}

#[derive(Default)]
struct Node {
    /// The frame and the position of the node's last state while it was up.
    last_up: Option<(usize, usize)>,
    is_up: bool,
    timers: Vec<Timer>,
}

impl Player {
    fn new(run: Rc<Run>) -> Self {
        let nodes = run.recording.nodes.iter().map(|node| (*node, Node::default())).collect();
        let (now, in_flight) = Default::default();
        Self { run, played: 0, now, narrates: true, in_flight, nodes }
    }

    /// The frame of the last step. `None` before the first step and at the verdict.
    fn frame(&self) -> Option<&Frame> {
        self.run.recording.frames.get(self.played.checked_sub(1)?)
    }

    fn has_ended(&self) -> bool {
        self.played > self.run.recording.frames.len()
    }

    fn play(&mut self, frame: &Frame) {
        for entry in &frame.entries {
            match entry.message {
                Some((id, _)) if entry.kind == EntryKind::Sent => {
                    self.in_flight.insert(id, self.run.messages[&id].0);
                }
                Some((id, _)) => drop(self.in_flight.remove(&id)),
                None => {}
            }
        }
        for (position, state) in frame.nodes.iter().enumerate() {
            let node = self.nodes.entry(state.id).or_default();
            let timers = state.timers.iter().map(|(name, due)| {
                let known =
                    node.timers.iter().find(|timer| (&timer.name, timer.due) == (name, *due));
                Timer {
                    name: name.clone(),
                    set: known.map_or(frame.at, |timer| timer.set),
                    due: *due,
                }
            });
            node.timers = timers.collect();
            node.is_up = state.summary.is_some();
            node.last_up = node.is_up.then_some((self.played, position)).or(node.last_up);
        }
    }

    fn last_state(&self, node: NodeId) -> Option<&synod_sim::NodeFrame> {
        let (frame, position) = self.nodes.get(&node)?.last_up?;
        Some(&self.run.recording.frames[frame].nodes[position])
    }

    fn event(&self, entry: &TextEntry) -> Event {
        let sent = |(id, _)| (first_word(&entry.text), self.run.messages[&id].0.sent);
        Event { entry: entry.clone(), message: entry.message.map(sent) }
    }
}

impl Cluster for Player {
    fn now(&self) -> Duration {
        self.now
    }

    fn advance_to(&mut self, time: Duration) {
        self.now = self.now.max(time);
    }

    fn next_due(&self) -> Option<Duration> {
        let next = self.run.recording.frames.get(self.played);
        (!self.has_ended()).then(|| next.map_or(self.run.report.elapsed, |frame| frame.at))
    }

    fn perform(&mut self, next: &Move) -> Result<Option<String>, String> {
        let due = self.next_due().filter(|_| *next == Move::Due);
        self.advance_to(due.ok_or("a recorded run can be stepped, but not changed")?);
        let run = self.run.clone();
        run.recording.frames.get(self.played).into_iter().for_each(|frame| self.play(frame));
        self.played += 1;
        Ok(None)
    }

    fn narrate(&mut self, is_on: bool) {
        self.narrates = is_on;
    }

    fn take_outcome(&mut self) -> Outcome {
        let mut outcome = Outcome::default();
        if let Some(frame) = self.frame().filter(|_| self.narrates) {
            outcome.events = frame.entries.iter().map(|entry| self.event(entry)).collect();
            (outcome.sentences, outcome.is_notable) = (frame.sentences.clone(), frame.has_news);
        } else if self.has_ended() {
            (outcome.sentences, outcome.is_notable) = (vec!["The run ended.".into()], true);
            outcome.violations.extend(match &self.run.report.verdict {
                Verdict::Sound => None,
                Verdict::Violated(violation) => Some(violation.clone()),
                other => {
                    Some(Violation { invariant: "The run succeeds", detail: other.to_string() })
                }
            });
        }
        outcome
    }

    fn check(&mut self) -> Vec<Violation> {
        Vec::new()
    }

    fn hash(&self) -> u64 {
        if self.has_ended() {
            self.run.report.trace_hash
        } else {
            self.frame().map_or(0, |frame| frame.hash)
        }
    }

    fn nodes(&self) -> Vec<NodeId> {
        self.run.recording.nodes.clone()
    }

    fn is_up(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(|node| node.is_up)
    }

    fn label(&self, node: NodeId) -> String {
        node.to_string()
    }

    fn status(&self, node: NodeId) -> NodeStatus {
        let summary = self.last_state(node).filter(|_| self.is_up(node));
        let summary = summary.and_then(|state| state.summary.clone());
        NodeStatus { summary: summary.unwrap_or_else(|| "down".into()), ..NodeStatus::default() }
    }

    fn view(&self, node: NodeId) -> Value {
        // A node that has not started yet is drawn with its first state.
        let states = self.run.recording.frames.iter().flat_map(|frame| &frame.nodes);
        let mut states = states.filter(|state| state.id == node && state.summary.is_some());
        let details = self.last_state(node).or_else(|| states.next());
        let details = details.and_then(|state| serde_json::from_str(state.details.as_ref()?).ok());
        let mut view = details.unwrap_or_else(|| json!({ "state": self.status(node).summary }));
        if !self.is_up(node) {
            view["role"] = "down".into();
        }
        view
    }

    fn fact(&self, _: NodeId, _: &str) -> Option<String> {
        None
    }

    fn overview(&self) -> Value {
        self.run.overview.clone()
    }

    fn timers(&self, node: NodeId) -> Vec<Timer> {
        self.nodes.get(&node).map(|node| node.timers.clone()).unwrap_or_default()
    }

    fn flights(&self) -> Vec<Flight> {
        self.in_flight.values().copied().collect()
    }

    fn contents(&self, id: u64) -> (String, String) {
        let Some((_, (frame, position))) = self.run.messages.get(&id) else {
            return Default::default();
        };
        let text = &self.run.recording.frames[*frame].entries[*position].text;
        (first_word(text), text.clone())
    }

    fn tasks(&self) -> Vec<PendingTask> {
        Vec::new()
    }

    fn blocked(&self) -> Vec<(NodeId, NodeId)> {
        let frames = &self.run.recording.frames;
        frames[..self.played.min(frames.len())]
            .last()
            .map(|frame| frame.blocked.clone())
            .unwrap_or_default()
    }

    fn rewound(&self) -> Option<Box<dyn Cluster>> {
        Some(Box::new(Self::new(self.run.clone())))
    }
}
