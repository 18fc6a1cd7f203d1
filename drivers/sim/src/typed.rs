//! The part of a simulation that depends on its types: engines, apps, checker and workload.

use std::ops::Range;
use std::time::Duration;

use synod_engine::{
    Context, Corrupt, Effect, Engine, Incarnation, Input, Invariants, Message as _, NodeId, Scene,
    Stepped, To, Violation, When,
};

use crate::app::{App, AppContext};
use crate::disk::RecordInfo;
use crate::driver::{AnyEffect, AnyInput, Envelope, Slot, Subject, ToApp, ToWorkload};
use crate::journal::{Note, TextEntry, timer_name};
use crate::manual::{InFlight, ManualFlight};
use crate::node::Node;
use crate::payloads::{Payload, Payloads, wrong_kind};
use crate::recording::NodeFrame;
use crate::restart::Wipe;
use crate::sim::{Marks, Narrator, Newborn};
use crate::step::kind;
use crate::workload::{Outside, Workload};
use crate::world::World;

pub(crate) struct Typed<E: Engine, A: App<E>, I, W> {
    pub(crate) nodes: Vec<TypedNode<E, A>>,
    pub(crate) payloads: Payloads<E, A>,
    pub(crate) invariants: I,
    pub(crate) workload: W,
    pub(crate) app: A::Config,
    /// A buffer for the effects of a step.
    pub(crate) effects: Vec<Effect<E>>,
    /// Copies of the messages in flight under manual control.
    pub(crate) in_flight: Vec<InFlight<E>>,
    /// Builds the configuration of a node that restarts after a wipe.
    pub(crate) newborn: Option<Newborn<E::Config>>,
    pub(crate) marks: Option<Marks<E>>,
    /// Measures a message, if slow links are enabled.
    pub(crate) size_bytes: Option<fn(&E::Message) -> usize>,
    /// Describes a step, if the run is narrated.
    pub(crate) narrator: Option<Narrator<E>>,
    /// Describes an engine for a recording.
    pub(crate) details: Option<fn(&E) -> String>,
}

/// The typed half of a [`Node`]. `engine` and `app` are `Some` while the node is up.
pub(crate) struct TypedNode<E: Engine, A> {
    pub(crate) id: NodeId,
    pub(crate) config: E::Config,
    pub(crate) engine: Option<E>,
    pub(crate) app: Option<A>,
    /// The contents of the records on [`Node::disk`].
    pub(crate) records: Vec<E::Record>,
    /// The names of [`Node::timers`], sorted.
    pub(crate) timers: Vec<E::Timer>,
}

impl<E: Engine, A> TypedNode<E, A> {
    pub(crate) fn new(id: NodeId, config: E::Config) -> Self {
        Self { id, config, engine: None, app: None, records: Vec::new(), timers: Vec::new() }
    }

    pub(crate) fn running(&self) -> Option<(NodeId, &E)> {
        Some((self.id, self.engine.as_ref()?))
    }

    pub(crate) fn replay(&self) -> Result<E, Corrupt> {
        let mut engine = E::new(self.config.clone());
        for record in &self.records {
            engine.replay(record.clone())?;
        }
        Ok(engine)
    }

    pub(crate) fn cancel_timer(&mut self, node: &mut Node, timer: E::Timer) {
        let position = self.timers.binary_search(&timer).ok();
        if let Some(position) = position {
            self.timers.remove(position);
        }
        node.timers.cancel(position);
    }
}

impl<E: Engine, A: App<E>> TypedNode<E, A> {
    /// Applies an effect on a timer. Stores any other effect, and queues it for the driver.
    fn accept(
        &mut self,
        world: &mut World,
        node: &mut Node,
        payloads: &mut Payloads<E, A>,
        effect: Effect<E>,
    ) {
        let erased = match effect {
            Effect::SetTimer { timer, after } => {
                let found = self.timers.binary_search(&timer);
                if let Err(position) = found {
                    self.timers.insert(position, timer);
                }
                return node.timers.set(found, world.now, node.clock.after(world.now, after));
            }
            Effect::CancelTimer(timer) => return self.cancel_timer(node, timer),
            Effect::Persist(record) => {
                let info = RecordInfo::of(&record);
                self.records.push(record);
                AnyEffect::Persist(info)
            }
            Effect::Send { to, ref message, when } => {
                let message = Envelope {
                    class: message.class(),
                    attachment: message.attachment(),
                    counts: message.counts(),
                    fills_disk: message.fills_disk(),
                    slot: payloads.store(Payload::Effect(effect)),
                };
                AnyEffect::Send { to, message, when }
            }
            Effect::StartTask { id, when, .. } => {
                AnyEffect::StartTask { id, task: payloads.store(Payload::Effect(effect)), when }
            }
            Effect::AbortTask(id) => AnyEffect::AbortTask(id),
            Effect::Emit { when, .. } => {
                AnyEffect::Emit { event: payloads.store(Payload::Effect(effect)), when }
            }
        };
        world.effects.push(erased);
    }
}

impl<E, A, I, W> Subject for Typed<E, A, I, W>
where
    E: Engine,
    A: App<E>,
    I: Invariants<E>,
    W: Workload<E, A>,
{
    fn rebuild(&mut self, node: u32, mark: Option<u64>) -> Result<(), Corrupt> {
        let node = &mut self.nodes[node as usize];
        let mut engine = node.replay()?;
        if let (Some(marks), Some(mark)) = (&self.marks, mark) {
            (marks.recall)(&mut engine, mark);
        }
        node.engine = Some(engine);
        Ok(())
    }

    fn stop(&mut self, node: u32) -> Option<u64> {
        let node = &mut self.nodes[node as usize];
        let engine = node.engine.take()?;
        node.app = None;
        node.timers.clear();
        Some((self.marks.as_ref()?.of)(&engine))
    }

    fn renew(&mut self, node: u32, wipe: Wipe, incarnation: Incarnation) -> bool {
        let Some(newborn) = self.newborn else { return false };
        let config = &mut self.nodes[node as usize].config;
        *config = newborn(config, wipe, incarnation);
        true
    }

    fn step(
        &mut self,
        world: &mut World,
        node: &mut Node,
        input: AnyInput,
    ) -> Result<(), Violation> {
        let id = node.id;
        let typed = &mut self.nodes[node.index as usize];
        let engine = typed.engine.as_mut().expect("only a running node takes input");
        let input = self.payloads.take_input(input);
        let kind = kind(&input);
        if world.trace.has_text() && !matches!(input, Input::Flush) {
            world.trace.log(world.now, Some(id), format_args!("{input}"));
        }
        if let Input::Timer(timer) = input {
            world.journal.add(|| Note::Local {
                node: id,
                slot: self.payloads.store(Payload::Input(Input::Timer(timer))),
            });
        }

        let now = node.clock.shows(world.now);
        let mut effects = std::mem::take(&mut self.effects);
        let narration = self.narrator.map(|narrate| (narrate, engine.clone(), input.clone()));
        engine.step(&mut Context::new(now, world.random_of(node), &mut effects), input);

        world.stepped(node.index, kind, effects.len());
        if world.trace.has_text() {
            for effect in &effects {
                world.trace.log(world.now, Some(id), format_args!("    {effect}"));
            }
        }
        if let Some((narrate, before, input)) = &narration {
            let scene = Scene { node: id, before, input, effects: &effects, after: engine };
            world.trace.with_narrative(world.now, &mut |narrative| narrate(&scene, narrative));
        }

        let stepped = Stepped { node: id, now, effects: &effects, after: engine };
        let checked = self.invariants.stepped(&stepped, &mut world.sometimes);
        for effect in effects.drain(..) {
            typed.accept(world, node, &mut self.payloads, effect);
        }
        self.effects = effects;
        checked
    }

    fn call_app(&mut self, world: &mut World, node: &mut Node, call: ToApp) {
        let TypedNode { app, records, .. } = &mut self.nodes[node.index as usize];
        let context = &mut AppContext { node, world, records, payloads: &mut self.payloads };
        match (call, app) {
            (ToApp::Start, app) => *app = Some(A::start(&self.app, context)),
            // The app panicked at its start, which has already failed the run.
            (_, None) => {}
            (ToApp::Stored(slot), Some(app)) => match context.payloads.take(slot) {
                Payload::Effect(Effect::Emit { event, .. }) => app.event(context, event),
                Payload::Effect(Effect::StartTask { id, task, .. }) => app.task(context, id, task),
                Payload::Call(caller, call) => app.call(context, caller, call),
                _ => wrong_kind(),
            },
            (ToApp::Abort(id), Some(app)) => app.abort(context, id),
            (ToApp::Alarm(tag), Some(app)) => app.alarm(context, tag),
            (ToApp::Written(blob), Some(app)) => app.written(context, blob),
        }
    }

    fn call_workload(&mut self, world: &mut World, call: ToWorkload) {
        let outside = &mut Outside { world, payloads: &mut self.payloads };
        match call {
            ToWorkload::Begin => self.workload.begin(outside),
            ToWorkload::Woken(client) => self.workload.woken(outside, client),
            ToWorkload::Answered(caller, slot) => {
                let Payload::Answer(answer) = outside.payloads.take(slot) else { wrong_kind() };
                self.workload.answered(outside, caller.client, caller.call, answer);
            }
        }
    }

    fn leads(&self, node: u32) -> bool {
        self.nodes[node as usize].app.as_ref().is_some_and(A::leads)
    }

    fn check_effect(
        &mut self,
        node: NodeId,
        effect: Slot,
        receiver: NodeId,
    ) -> Result<(), Violation> {
        let effect = self.payloads.effect(effect);
        match effect {
            Effect::Send { to, when, .. } => {
                *to = To::Node(receiver);
                *when = When::Held;
            }
            Effect::StartTask { when, .. } | Effect::Emit { when, .. } => *when = When::Held,
            _ => {}
        }
        self.invariants.performed(node, effect)
    }

    fn check_recovered(&mut self, node: u32) -> Result<(), Violation> {
        let (id, engine) = self.nodes[node as usize].running().expect("the engine was rebuilt");
        self.invariants.recovered(id, engine)
    }

    fn check_state(&mut self) -> Result<(), Violation> {
        self.invariants.checkpoint(&mut self.nodes.iter().filter_map(TypedNode::running))
    }

    fn report_wipe(&mut self, node: NodeId) {
        self.invariants.wiped(node);
    }

    fn copy_effect(&mut self, effect: Slot) -> Slot {
        let copy = self.payloads.effect(effect).clone();
        self.payloads.store(Payload::Effect(copy))
    }

    fn copy_record(&mut self, node: u32, offset: usize) -> Slot {
        let record = self.nodes[node as usize].records[offset].clone();
        self.payloads.store(Payload::Effect(Effect::Persist(record)))
    }

    fn keep_records(&mut self, node: u32, kept: Range<usize>) {
        let records = &mut self.nodes[node as usize].records;
        records.truncate(kept.end);
        records.drain(..kept.start);
    }

    fn take_timer(&mut self, node: u32, position: usize) -> Slot {
        let timer = self.nodes[node as usize].timers.remove(position);
        self.payloads.store(Payload::Input(Input::Timer(timer)))
    }

    fn discard(&mut self, slot: Slot) {
        self.payloads.take(slot);
    }

    fn list_flight(&mut self, position: usize, flight: &ManualFlight) {
        let ManualFlight { id, from, to, message, sent, due, is_delayed, .. } = *flight;
        let message = self.payloads.message(message).clone();
        self.in_flight.insert(position, InFlight { id, from, to, message, sent, due, is_delayed });
    }

    fn unlist_flight(&mut self, position: usize) {
        self.in_flight.remove(position);
    }

    fn message_bytes(&self, message: Slot) -> usize {
        self.size_bytes.expect("slow links are enabled")(self.payloads.message(message))
    }

    fn message_text(&self, message: Slot) -> &dyn std::fmt::Display {
        self.payloads.message(message)
    }

    fn note_text(&mut self, note: Note) -> TextEntry {
        self.payloads.take_entry(note).to_text()
    }

    fn frame(&self, node: &Node) -> NodeFrame {
        let typed = &self.nodes[node.index as usize];
        let mut frame = NodeFrame { id: node.id, summary: None, details: None, timers: Vec::new() };
        if let Some(engine) = &typed.engine {
            frame.summary = Some(engine.view().to_string());
            frame.details = self.details.map(|details| details(engine));
        }
        for (position, timer) in node.timers.all().iter().enumerate() {
            frame
                .timers
                .push((timer_name(&typed.timers[position]), Duration::from_nanos(timer.due)));
        }
        frame
    }
}
