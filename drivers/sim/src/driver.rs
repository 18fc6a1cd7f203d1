//! The boundary between the simulator's logic, which is compiled once, and the code under test.
//!
//! A program has dozens of combinations of engine, app, checker and workload. The [`Driver`] knows
//! none of these types. It refers to their values by [`Slot`], and calls them through [`Subject`].

use std::ops::Range;

use synod_engine::{
    Blob, Class, Corrupt, Incarnation, LinkState, NodeId, TaskId, To, Violation, When,
};

use crate::app::Caller;
use crate::disk::RecordInfo;
use crate::journal::{Note, TextEntry};
use crate::manual::ManualFlight;
use crate::node::Node;
use crate::recording::NodeFrame;
use crate::restart::Wipe;
use crate::workload::ClientId;
use crate::world::World;

/// A simulation without its types. Nodes are identified by their index.
pub(crate) struct Driver<'a> {
    pub(crate) world: &'a mut World,
    pub(crate) nodes: &'a mut Vec<Node>,
    pub(crate) subject: &'a mut dyn Subject,
}

/// The number of a stored effect, input, call or answer. Each slot must be consumed or
/// [discarded](Subject::discard) exactly once.
#[derive(Clone, Copy)]
pub(crate) struct Slot(pub(crate) u32);

/// A stored message, with the answers of its [`Message`](synod_engine::Message) methods.
#[derive(Clone, Copy)]
pub(crate) struct Envelope {
    pub(crate) slot: Slot,
    pub(crate) class: Class,
    pub(crate) attachment: Option<Blob>,
    pub(crate) counts: bool,
    pub(crate) fills_disk: bool,
}

/// An [`Input`](synod_engine::Input) without its types.
#[derive(Clone, Copy)]
pub(crate) enum AnyInput {
    Start,
    Message { from: NodeId, message: Slot },
    Link { peer: NodeId, state: LinkState },
    Stored(Slot),
    Flush,
}

impl AnyInput {
    pub(crate) fn slot(self) -> Option<Slot> {
        match self {
            Self::Message { message: slot, .. } | Self::Stored(slot) => Some(slot),
            Self::Start | Self::Link { .. } | Self::Flush => None,
        }
    }
}

/// An [`Effect`](synod_engine::Effect) without its types. Timers are set during the step.
#[derive(Clone, Copy)]
pub(crate) enum AnyEffect {
    Persist(RecordInfo),
    Send { to: To, message: Envelope, when: When },
    StartTask { id: TaskId, task: Slot, when: When },
    AbortTask(TaskId),
    Emit { event: Slot, when: When },
}

/// A call of an [`App`](crate::App)'s method.
#[derive(Clone, Copy)]
pub(crate) enum ToApp {
    Start,
    /// An event, a task or a client's call.
    Stored(Slot),
    Abort(TaskId),
    Alarm(u64),
    Written(Blob),
}

/// A call of a [`Workload`](crate::Workload)'s method.
#[derive(Clone, Copy)]
pub(crate) enum ToWorkload {
    Begin,
    Woken(ClientId),
    Answered(Caller, Slot),
}

/// The code under test and its values. Every method is compiled for every kind of simulation, so
/// decisions belong in the [`Driver`].
pub(crate) trait Subject {
    /// Builds a node's engine from its records, and restores its progress mark.
    fn rebuild(&mut self, node: u32, mark: Option<u64>) -> Result<(), Corrupt>;
    /// Drops a node's engine, app and timer names. Returns the engine's progress mark.
    fn stop(&mut self, node: u32) -> Option<u64>;
    /// Configures a node for its next incarnation. Returns false if wipes are not enabled.
    fn renew(&mut self, node: u32, wipe: Wipe, incarnation: Incarnation) -> bool;
    /// Steps a running engine and checks the step. Appends the effects to [`World::effects`].
    fn step(
        &mut self,
        world: &mut World,
        node: &mut Node,
        input: AnyInput,
    ) -> Result<(), Violation>;
    fn call_app(&mut self, world: &mut World, node: &mut Node, call: ToApp);
    fn call_workload(&mut self, world: &mut World, call: ToWorkload);
    fn leads(&self, node: u32) -> bool;

    /// Shows a stored effect to the checker, as held and, if it is a send, addressed to `receiver`.
    fn check_effect(
        &mut self,
        node: NodeId,
        effect: Slot,
        receiver: NodeId,
    ) -> Result<(), Violation>;
    fn check_recovered(&mut self, node: u32) -> Result<(), Violation>;
    fn check_state(&mut self) -> Result<(), Violation>;
    fn report_wipe(&mut self, node: NodeId);

    fn copy_effect(&mut self, effect: Slot) -> Slot;
    /// Stores a copy of the record at this offset as an effect.
    fn copy_record(&mut self, node: u32, offset: usize) -> Slot;
    /// Drops a node's records outside these offsets.
    fn keep_records(&mut self, node: u32, kept: Range<usize>);
    /// Removes the timer name at this position, and stores it as an input.
    fn take_timer(&mut self, node: u32, position: usize) -> Slot;
    fn discard(&mut self, slot: Slot);

    /// Inserts a message into the list that [`Sim::in_flight`](crate::Sim::in_flight) returns.
    fn list_flight(&mut self, position: usize, flight: &ManualFlight);
    fn unlist_flight(&mut self, position: usize);

    fn message_bytes(&self, message: Slot) -> usize;
    fn message_text(&self, message: Slot) -> &dyn std::fmt::Display;
    fn note_text(&mut self, note: Note) -> TextEntry;
    fn frame(&self, node: &Node) -> NodeFrame;
}

impl Driver<'_> {
    pub(crate) fn discard(&mut self, slot: Option<Slot>) {
        if let Some(slot) = slot {
            self.subject.discard(slot);
        }
    }

    pub(crate) fn call_app(&mut self, node: u32, call: ToApp) {
        self.subject.call_app(self.world, &mut self.nodes[node as usize], call);
    }

    /// Adds a note with a copy of a stored effect to the journal, if that is enabled.
    pub(crate) fn note(&mut self, effect: Slot, note: impl FnOnce(Slot) -> Note) {
        self.world.journal.add(|| note(self.subject.copy_effect(effect)));
    }

    /// The number of slots that the simulation refers to.
    pub(crate) fn slots_in_use(&self) -> usize {
        let world = &*self.world;
        self.nodes.iter().flat_map(Node::slots).count()
            + world.flights.len()
            + world.laters.iter().filter(|later| later.slot().is_some()).count()
            + world.manual.as_ref().map_or(0, |manual| manual.in_flight.len())
            + world.journal.slots_in_use()
    }
}
