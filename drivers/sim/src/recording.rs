//! Narrates or records a seeded run that other code builds and drives.
//!
//! A trial is a function from a [`Plan`] to a report, so the plan carries the [`Observer`].
//! Observing a run changes neither its draws nor its trace hash.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use synod_engine::{Engine, Invariants, Narrative, NodeId};

use crate::app::App;
use crate::driver::Driver;
use crate::journal::TextEntry;
use crate::plan::Plan;
use crate::sim::Sim;
use crate::workload::Workload;

/// Collects the narrative or the frames of a run. [`narrated`] and [`recorded`] create one.
#[derive(Clone, Debug)]
pub struct Observer(Rc<RefCell<Observed>>);

#[derive(Debug, Default)]
struct Observed {
    narrative: Narrative,
    recording: Option<Recording>,
    max_frames: usize,
}

/// A run as a sequence of changes.
#[derive(Clone, Debug, Default)]
pub struct Recording {
    pub nodes: Vec<NodeId>,
    /// The steps in which something observable happened.
    pub frames: Vec<Frame>,
    /// Whether the run had more frames than were allowed.
    pub is_truncated: bool,
}

/// One step of a [`Recording`].
#[derive(Clone, Debug)]
pub struct Frame {
    /// The virtual time.
    pub at: Duration,
    /// The trace hash after the step.
    pub hash: u64,
    /// The journal of the step.
    pub entries: Vec<TextEntry>,
    /// The narration of the step.
    pub sentences: Vec<String>,
    /// Whether the narration describes more than heartbeats.
    pub has_news: bool,
    /// The nodes that changed.
    pub nodes: Vec<NodeFrame>,
    /// The links that a partition blocks, by sender and receiver.
    pub blocked: Vec<(NodeId, NodeId)>,
}

/// The state of a node after a step.
#[derive(Clone, Debug)]
pub struct NodeFrame {
    pub id: NodeId,
    /// The engine's view as text. `None` if the node is down.
    pub summary: Option<String>,
    /// The result of the function given to [`Sim::with_details`], if the node is up.
    pub details: Option<String>,
    /// The name and the deadline of each timer.
    pub timers: Vec<(String, Duration)>,
}

/// Calls `run` with the plan, and returns the narrative of its simulation.
pub fn narrated<T>(plan: Plan, run: impl FnOnce(Plan) -> T) -> (T, Narrative) {
    let (result, observed) = Observed::default().collect(plan, run);
    (result, observed.narrative)
}

/// Calls `run` with the plan, and returns up to `max_frames` of its simulation.
pub fn recorded<T>(plan: Plan, max_frames: usize, run: impl FnOnce(Plan) -> T) -> (T, Recording) {
    let empty =
        Observed { recording: Some(Recording::default()), max_frames, ..Observed::default() };
    let (result, observed) = empty.collect(plan, run);
    (result, observed.recording.unwrap_or_default())
}

impl Observed {
    fn collect<T>(self, plan: Plan, run: impl FnOnce(Plan) -> T) -> (T, Self) {
        let observer = Observer(Rc::new(RefCell::new(self)));
        let result = run(Plan { observer: Some(observer.clone()), ..plan });
        (result, observer.0.take())
    }
}

impl Observer {
    /// Sets the nodes of the run. Returns whether the observer records frames.
    pub(crate) fn attach(&self, nodes: &[NodeId]) -> bool {
        let Some(recording) = &mut self.0.borrow_mut().recording else { return false };
        recording.nodes = nodes.to_vec();
        true
    }

    /// Calls `add` with the narrative.
    pub(crate) fn narrate(&self, now: Duration, add: &mut dyn FnMut(&mut Narrative)) {
        let Observed { narrative, recording, .. } = &mut *self.0.borrow_mut();
        // The frames of a recording have their own times.
        if recording.is_none() {
            narrative.at(now);
        }
        add(narrative);
    }

    fn add_frame(&self, mut frame: Frame) {
        let Observed { narrative, recording, max_frames } = &mut *self.0.borrow_mut();
        let Some(recording) = recording else { return };
        frame.has_news = narrative.has_news();
        frame.sentences = narrative.take();
        if recording.frames.len() < *max_frames {
            recording.frames.push(frame);
        } else {
            recording.is_truncated = true;
        }
    }
}

impl<E, A, I, W> Sim<E, A, I, W>
where
    E: Engine,
    A: App<E>,
    I: Invariants<E>,
    W: Workload<E, A>,
{
    /// Sets the function that describes an engine in a [`Recording`], beyond its view.
    pub fn with_details(mut self, details: fn(&E) -> String) -> Self {
        self.typed.details = Some(details);
        self
    }
}

impl Driver<'_> {
    /// Marks a node for the next frame, if the run is recorded.
    #[inline]
    pub(crate) fn node_changed(&mut self, node: u32) {
        if let Some(changed) =
            self.world.changed_nodes.as_mut().filter(|nodes| !nodes.contains(&node))
        {
            changed.push(node);
        }
    }

    /// Adds a frame if the journal has entries, or if the run has failed.
    #[cold]
    pub(crate) fn record_frame(&mut self) {
        let notes = self.world.journal.take().into_iter();
        let entries: Vec<_> = notes.map(|note| self.subject.note_text(note)).collect();
        if entries.is_empty() && self.world.verdict.is_sound() {
            return;
        }
        let changed = self.world.changed_nodes.replace(Vec::new()).unwrap_or_default();
        let nodes = changed.into_iter().map(|node| self.subject.frame(&self.nodes[node as usize]));
        let Some(observer) = &self.world.plan.observer else { return };
        observer.add_frame(Frame {
            at: Duration::from_nanos(self.world.now),
            hash: self.world.trace.hash(),
            entries,
            sentences: Vec::new(),
            has_news: false,
            nodes: nodes.collect(),
            blocked: self.world.network.blocked(&self.world.ids),
        });
    }
}
