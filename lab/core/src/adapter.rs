//! Makes a [`Cluster`] of any [`System`].

mod controls;
mod faults;

use std::time::Duration;

use serde_json::Value;
use synod_engine::{NodeId, Violation};
use synod_error::ErrorMessage;
use synod_sim::{Entry, PendingTask, timer_name};

use self::controls::Controls;
use crate::cluster::{Cluster, Event, Flight, NodeStatus, Outcome, Timer};
use crate::help::suggestion;
use crate::moves::Move;
use crate::spec::{Setting, Setup};
use crate::system::{SimOf, System};

/// A system and its simulation, under manual control.
pub struct Adapter<S: System> {
    system: S,
    sim: SimOf<S>,
    /// The names of the actions that the page offers.
    actions: Vec<&'static str>,
    /// The settings that the page offers, for their labels.
    settings: &'static [Setting],
    /// The time at which each message was sent, by id from 1.
    sent: Vec<Duration>,
}

impl<S: System> Adapter<S> {
    /// Takes control of a simulation in which nothing has run, and starts its nodes. `actions` are
    /// the names that the system accepts besides its [`COMMANDS`](System::COMMANDS).
    pub fn start(
        mut system: S,
        mut sim: SimOf<S>,
        actions: &[&'static str],
        narrates: bool,
    ) -> Self {
        sim.control_manually();
        sim.narrate_with(narrates.then_some(S::narrate));
        system.before_move(&mut sim);
        sim.start_all();
        system.start(&mut sim);
        let mut adapter =
            Self { system, sim, actions: actions.to_vec(), settings: &[], sent: Vec::new() };
        if !adapter.sim.now().is_zero() {
            // The events of a warm-up would all crowd into step 0.
            adapter.take_journal();
            adapter.sim.narrative_mut().map(synod_engine::Narrative::take);
        }
        adapter
    }

    pub(crate) fn open(setup: &Setup) -> Result<Box<dyn Cluster>, ErrorMessage>
    where
        S: 'static,
    {
        let (system, sim) = S::build(setup)?;
        let actions: Vec<_> = setup.spec().actions.iter().map(|action| action.name).collect();
        let mut adapter = Self::start(system, sim, &actions, true);
        adapter.settings = setup.spec().settings;
        Ok(Box::new(adapter))
    }

    pub fn sim(&mut self) -> &mut SimOf<S> {
        &mut self.sim
    }

    /// Takes the journal, after showing it to the system.
    pub fn take_journal(&mut self) -> Vec<Entry<S::Engine>> {
        let journal = self.sim.take_journal();
        for entry in &journal {
            if matches!(entry, Entry::Sent { .. }) {
                self.sent.push(self.sim.now());
            }
            self.system.observe(entry);
        }
        journal
    }

    fn event(&self, entry: &Entry<S::Engine>) -> Event {
        let mut text_entry = entry.to_text();
        let message = match entry {
            Entry::Sent { id, message, .. }
            | Entry::Delivered { id, message, .. }
            | Entry::Lost { id, message, .. } => {
                let sent = self.sent.get(*id as usize - 1).copied();
                text_entry.text = S::text(message);
                Some((S::kind(message), sent.unwrap_or_default()))
            }
            _ => None,
        };
        text_entry.text = self.system.reword(text_entry.text);
        Event { entry: text_entry, message }
    }

    fn reworded(&self, Violation { invariant, detail }: Violation) -> Violation {
        Violation { invariant, detail: self.system.reword(detail) }
    }
}

impl<S: System> Cluster for Adapter<S> {
    fn now(&self) -> Duration {
        self.sim.now()
    }

    fn advance_to(&mut self, time: Duration) {
        self.sim.advance_to(time);
    }

    fn next_due(&self) -> Option<Duration> {
        self.sim.next_due()
    }

    fn perform(&mut self, next: &Move) -> Result<Option<String>, String> {
        self.system.before_move(&mut self.sim);
        let sentence = match next {
            Move::Due if self.sim.step_due(Duration::MAX) => None,
            Move::Due => return Err("nothing is due".into()),
            Move::Set(name, value) => {
                self.system.set(&mut self.sim, name, value)?;
                let setting = self.settings.iter().find(|setting| setting.name == name.as_str());
                let label = setting.map_or(name.as_str(), |setting| setting.label);
                Some(format!("The setting “{label}” was changed to {value}."))
            }
            Move::Act(name, words) => {
                if !self.actions.iter().chain(S::COMMANDS).any(|known| known == name) {
                    let own = self.actions.iter().chain(S::COMMANDS).copied();
                    return Err(format!("there is no command {name:?}{}", suggestion(name, own)));
                }
                let words: Vec<&str> = words.iter().map(String::as_str).collect();
                Some(self.system.act(&mut self.sim, name, &words)?)
            }
            _ => <dyn Controls>::intervene(self, next)?,
        };
        if S::NEEDS_ORDER {
            <dyn Controls>::hold_behind_delays(self);
        }
        Ok(sentence)
    }

    fn narrate(&mut self, is_on: bool) {
        self.sim.narrate_with(is_on.then_some(S::narrate));
    }

    fn take_outcome(&mut self) -> Outcome {
        let mut journal = self.take_journal();
        let notes = self.system.notes(&mut self.sim);
        // A system may answer the move with requests of its own.
        journal.append(&mut self.take_journal());
        let mut outcome = Outcome::default();
        if let Some(narrative) = self.sim.narrative_mut() {
            outcome.is_notable = narrative.has_news() || !notes.is_empty();
            let sentences = narrative.take().into_iter().chain(notes);
            outcome.sentences = sentences.map(|text| self.system.reword(text)).collect();
            for entry in &journal {
                outcome.events.push(self.event(entry));
            }
        }
        for entry in &journal {
            if let Entry::Violated(violation) = entry {
                outcome.violations.push(self.reworded(violation.clone()));
            }
        }
        outcome
    }

    fn check(&mut self) -> Vec<Violation> {
        let mut violations = self.system.check(&self.sim);
        violations.extend(self.sim.check_state().err());
        violations.into_iter().map(|violation| self.reworded(violation)).collect()
    }

    fn unmet_goals(&self) -> Vec<Violation> {
        self.system.unmet_goals(&self.sim)
    }

    fn hash(&self) -> u64 {
        self.sim.report().trace_hash
    }

    fn nodes(&self) -> Vec<NodeId> {
        let mut nodes = self.sim.nodes().to_vec();
        nodes.sort_unstable();
        nodes
    }

    fn is_up(&self, node: NodeId) -> bool {
        self.sim.engine(node).is_some()
    }

    fn label(&self, node: NodeId) -> String {
        self.system.label(node)
    }

    fn status(&self, node: NodeId) -> NodeStatus {
        NodeStatus {
            summary: self.system.reword(self.system.summary(&self.sim, node)),
            is_paused: self.sim.is_paused(node),
            held_records: self.sim.held_records(node),
        }
    }

    fn view(&self, node: NodeId) -> Value {
        self.system.view(&self.sim, node)
    }

    fn fact(&self, node: NodeId, name: &str) -> Option<String> {
        self.system.fact(&self.sim, node, name)
    }

    fn overview(&self) -> Value {
        self.system.overview(&self.sim)
    }

    fn timers(&self, node: NodeId) -> Vec<Timer> {
        let timers = self.sim.timers(node).into_iter();
        timers.map(|at| Timer { name: timer_name(&at.timer), set: at.set, due: at.due }).collect()
    }

    fn flights(&self) -> Vec<Flight> {
        let flights = self.sim.in_flight().iter().map(|flight| Flight {
            id: flight.id,
            from: flight.from,
            to: flight.to,
            sent: flight.sent,
            due: flight.due,
            is_delayed: flight.is_delayed,
        });
        flights.collect()
    }

    fn contents(&self, id: u64) -> (String, String) {
        let flight = self.sim.in_flight().iter().find(|flight| flight.id == id);
        flight
            .map(|flight| (S::kind(&flight.message), self.system.reword(S::text(&flight.message))))
            .unwrap_or_default()
    }

    fn tasks(&self) -> Vec<PendingTask> {
        self.sim.tasks()
    }

    fn blocked(&self) -> Vec<(NodeId, NodeId)> {
        let mut blocked = [self.sim.parted_links(), self.sim.cut_links()].concat();
        blocked.sort_unstable();
        blocked.dedup();
        blocked
    }
}
