//! Input batches, engine steps, and the execution of their effects.

use synod_engine::{Engine, Input, NodeId, To, Violation, When};

use crate::driver::{AnyEffect, AnyInput, Driver, Envelope, Slot, ToApp};
use crate::journal::Note;
use crate::node::Held;
use crate::queue::Due;
use crate::world::World;

/// More batches than any engine needs at one moment of virtual time.
pub(crate) const ENDLESS: u32 = 100_000;

impl Driver<'_> {
    /// Processes a node's pending inputs in batches, until the node is busy or has none left.
    pub(crate) fn pump(&mut self, node: u32) {
        if self.world.manual.is_some() {
            return self.pump_manually(node);
        }
        for _ in 0..ENDLESS {
            if !self.batch(node) {
                return self.arm(node);
            }
        }
        self.spins(node);
    }

    /// Reports a node that never runs out of inputs.
    pub(crate) fn spins(&mut self, node: u32) {
        let detail = format!(
            "{} handles inputs endlessly without time passing",
            self.world.ids[node as usize]
        );
        self.world.violated(Violation { invariant: "time passes", detail });
    }

    /// Processes one batch: some inputs, a flush, and the start of a sync.
    fn batch(&mut self, node: u32) -> bool {
        let Some(first) = self.next_input(node) else { return false };
        self.step(node, first);
        let state = &self.nodes[node as usize];
        if !state.inbox.is_empty() || state.timers.soonest() <= self.world.now {
            for _ in 0..self.world.rng.process.below(u64::from(self.world.faults.batch)) {
                let Some(next) = self.next_input(node) else { break };
                self.step(node, next);
            }
        }
        self.step(node, AnyInput::Flush);
        self.begin_sync(node);
        if self.world.faults.busy > 0 {
            let busy = self.world.rng.process.below(self.world.faults.busy);
            self.nodes[node as usize].busy_until = self.world.now + busy;
        }
        true
    }

    /// The node's next input: a due timer or the front of its inbox.
    fn next_input(&mut self, node: u32) -> Option<AnyInput> {
        let state = &mut self.nodes[node as usize];
        if !state.is_up
            || state.busy_until > self.world.now
            || self.world.violation.is_some()
            || !self.world.verdict.is_sound()
        {
            return None;
        }
        if state.timers.soonest() <= self.world.now
            && (state.inbox.is_empty() || self.world.rng.process.chance(500_000))
            && let Some(timer) = state.timers.take_due(self.world.now)
        {
            return Some(AnyInput::Stored(self.subject.take_timer(node, timer)));
        }
        state.inbox.pop_front()
    }

    /// Makes sure that the node is woken when it has something to do.
    pub(crate) fn arm(&mut self, node: u32) {
        let state = &mut self.nodes[node as usize];
        if !state.is_up || self.world.manual.is_some() {
            return;
        }
        let at = state.wants_wake();
        if at < state.armed && at != u64::MAX {
            state.armed = at;
            self.world.queue.push(at, Due::Wake(node));
        }
    }

    pub(crate) fn step(&mut self, node: u32, input: AnyInput) {
        self.node_changed(node);
        if let Err(violation) = self.subject.step(self.world, &mut self.nodes[node as usize], input)
        {
            self.world.ends_with(violation);
        }

        if !self.world.effects.is_empty() {
            let mut effects = std::mem::take(&mut self.world.effects);
            for effect in &effects {
                self.perform(node, *effect);
            }
            effects.clear();
            self.world.effects = effects;
        }
    }

    fn perform(&mut self, node: u32, effect: AnyEffect) {
        let state = &mut self.nodes[node as usize];
        match effect {
            AnyEffect::Persist(record) => {
                let offset = state.disk.records().len();
                self.world.journal.add(|| Note::Local {
                    node: state.id,
                    slot: self.subject.copy_record(node, offset),
                });
                state.disk.write(record);
            }
            AnyEffect::Send { to: To::Node(to), message, .. } if to == state.id => {
                self.hold(node, When::Held, Held::SendSelf(message.slot));
            }
            AnyEffect::Send { to: To::Node(to), message, when } => match self.world.index(to) {
                Some(to) => self.route(node, to, message, when),
                None => self.subject.discard(message.slot),
            },
            AnyEffect::Send { to: To::Others, message, when } => {
                for to in (0..self.nodes.len() as u32).filter(|to| *to != node) {
                    let slot = self.subject.copy_effect(message.slot);
                    self.route(node, to, Envelope { slot, ..message }, when);
                }
                self.subject.discard(message.slot);
            }
            AnyEffect::StartTask { id, task, when } => {
                self.hold(node, when, Held::StartTask { id, task });
            }
            AnyEffect::AbortTask(task) => {
                self.cancel_held(
                    node,
                    |held| matches!(held, Held::StartTask { id, .. } if *id == task),
                );
                self.call_app(node, ToApp::Abort(task));
            }
            AnyEffect::Emit { event, when } => self.hold(node, when, Held::Emit(event)),
        }
    }

    fn route(&mut self, from: u32, to: u32, message: Envelope, when: When) {
        if let Some(route) = self.world.route(from, to, message.class) {
            self.hold(from, when, Held::Send { to, route, message });
        } else {
            self.world.counts.lost += 1;
            self.subject.discard(message.slot);
        }
    }

    /// Discards the held effects of a node that `selects` returns true for.
    pub(crate) fn cancel_held(&mut self, node: u32, selects: impl Fn(&Held) -> bool) {
        self.nodes[node as usize].held.cancel(|held| {
            let is_selected = selects(held);
            if is_selected {
                self.subject.discard(held.slot());
            }
            is_selected
        });
    }

    /// Performs an effect now, or once the records before it are durable.
    fn hold(&mut self, node: u32, when: When, effect: Held) {
        let state = &mut self.nodes[node as usize];
        if when == When::Held && (state.must_hold() || self.world.manual.is_some()) {
            state.held.hold(state.disk.written(), effect);
        } else {
            self.perform_held(node, effect);
        }
    }

    /// Performs an effect that no longer waits for the disk.
    pub(crate) fn perform_held(&mut self, node: u32, effect: Held) {
        let id = self.nodes[node as usize].id;
        match effect {
            Held::Send { to, route, message } => {
                self.took_place(id, message.slot, self.world.ids[to as usize]);
                self.send(node, to, route, message);
            }
            Held::SendSelf(message) => {
                self.took_place(id, message, id);
                self.nodes[node as usize].inbox.push_back(AnyInput::Message { from: id, message });
            }
            Held::StartTask { task: slot, .. } | Held::Emit(slot) => {
                self.took_place(id, slot, id);
                self.note(slot, |slot| Note::Local { node: id, slot });
                self.call_app(node, ToApp::Stored(slot));
            }
        }
    }

    /// Reports to the invariant checker the records that become durable when the current sync ends,
    /// or when `survivors` at-risk records survive a crash.
    pub(crate) fn made_durable(&mut self, node: u32, survivors: Option<u64>) {
        let id = self.nodes[node as usize].id;
        for offset in self.nodes[node as usize].disk.to_come(survivors) {
            let record = self.subject.copy_record(node, offset);
            self.took_place(id, record, id);
            self.subject.discard(record);
        }
    }

    fn took_place(&mut self, node: NodeId, effect: Slot, receiver: NodeId) {
        if let Err(violation) = self.subject.check_effect(node, effect, receiver) {
            self.world.violated(violation);
        }
    }
}

impl World {
    /// Adds a step to the trace hash. A flush does not count as an event.
    #[inline]
    pub(crate) fn stepped(&mut self, node: u32, kind: u64, effects: usize) {
        self.events += u64::from(kind != FLUSH);
        self.trace.event(self.now, node, kind | (effects as u64) << 8);
    }
}

const FLUSH: u64 = 8;

/// The kind of an input, for the hash.
pub(crate) fn kind<E: Engine>(input: &Input<E>) -> u64 {
    match input {
        Input::Start => 0,
        Input::Message { from, .. } => 1 | from.0 << 32,
        Input::Timer(_) => 2,
        Input::Request { token, .. } => 3 | token.0 << 32,
        Input::Cancel(token) => 4 | token.0 << 32,
        Input::Link { peer, .. } => 5 | peer.0 << 32,
        Input::TaskDone { id, .. } => 6 | id.0 << 32,
        Input::Applied(position) => 7 | position << 32,
        Input::Flush => FLUSH,
    }
}
