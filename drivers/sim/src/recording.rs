//! Narrates or records a seeded run that other code builds and drives.
//!
//! A trial is a function from a [`Plan`](crate::Plan) to a report, and `Plan` cannot gain a field
//! without breaking its users. The observer is therefore passed in a thread-local variable, which
//! [`Sim::new`] reads. Observing a run changes neither its draws nor its trace hash.

use std::cell::RefCell;
use std::time::Duration;

use synod_engine::{Engine, Invariants, Narrative, NodeId};

use crate::app::App;
use crate::driver::Driver;
use crate::journal::TextEntry;
use crate::sim::Sim;
use crate::workload::Workload;
use crate::world::World;

thread_local! {
    static OBSERVER: RefCell<Option<Observer>> = const { RefCell::new(None) };
}

#[derive(Default)]
struct Observer {
    narrative: Narrative,
    recording: Option<Recording>,
    max_frames: usize,
}

/// A run as a sequence of changes.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Recording {
    /// All nodes.
    pub nodes: Vec<NodeId>,
    /// The steps in which something observable happened.
    pub frames: Vec<Frame>,
    /// Whether the run had more frames than were allowed.
    pub is_truncated: bool,
}

/// One step of a [`Recording`].
#[derive(Clone, Debug)]
#[non_exhaustive]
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
#[non_exhaustive]
pub struct NodeFrame {
    /// The node.
    pub id: NodeId,
    /// The engine's view as text. `None` if the node is down.
    pub summary: Option<String>,
    /// The result of the function given to [`Sim::with_details`], if the node is up.
    pub details: Option<String>,
    /// The name and the deadline of each timer.
    pub timers: Vec<(String, Duration)>,
}

/// Calls `run`, and returns the narrative of the simulation that it creates on this thread.
pub fn narrated<T>(run: impl FnOnce() -> T) -> (T, Narrative) {
    let (result, observer) = observed(Observer::default(), run);
    (result, observer.narrative)
}

/// Calls `run`, and returns up to `max_frames` of the simulation that it creates on this thread.
pub fn recorded<T>(max_frames: usize, run: impl FnOnce() -> T) -> (T, Recording) {
    let recording = Some(Recording::default());
    let (result, observer) =
        observed(Observer { recording, max_frames, ..Observer::default() }, run);
    (result, observer.recording.unwrap_or_default())
}

fn observed<T>(observer: Observer, run: impl FnOnce() -> T) -> (T, Observer) {
    /// Removes the observer even if the run panics.
    struct Guard;
    impl Drop for Guard {
        fn drop(&mut self) {
            OBSERVER.take();
        }
    }
    let _guard = Guard;
    OBSERVER.set(Some(observer));
    let result = run();
    (result, OBSERVER.take().unwrap_or_default())
}

/// Calls `add` with the observer's narrative. A recording has its own times.
pub(crate) fn with_shared_narrative(now: Duration, add: &mut dyn FnMut(&mut Narrative)) {
    OBSERVER.with_borrow_mut(|observer| {
        if let Some(Observer { narrative, recording, .. }) = observer {
            if recording.is_none() {
                narrative.at(now);
            }
            add(narrative);
        }
    });
}

/// Returns `None` without an observer, and otherwise whether it records.
fn attach(nodes: &[NodeId]) -> Option<bool> {
    OBSERVER.with_borrow_mut(|observer| {
        let recording = observer.as_mut()?.recording.as_mut();
        Some(recording.map(|recording| recording.nodes = nodes.to_vec()).is_some())
    })
}

fn add_frame(mut frame: Frame) {
    OBSERVER.with_borrow_mut(|observer| {
        let Some(Observer { narrative, recording: Some(recording), max_frames }) = observer else {
            return;
        };
        frame.has_news = narrative.has_news();
        frame.sentences = narrative.take();
        if recording.frames.len() < *max_frames {
            recording.frames.push(frame);
        } else {
            recording.is_truncated = true;
        }
    });
}

impl<E, A, I, W> Sim<E, A, I, W>
where
    E: Engine,
    A: App<E>,
    I: Invariants<E>,
    W: Workload<E, A>,
{
    /// Sets the function that describes an engine in a [`Recording`], beyond its view.
    #[must_use]
    pub fn with_details(mut self, details: fn(&E) -> String) -> Self {
        self.typed.details = Some(details);
        self
    }
}

impl World {
    /// Connects the run to this thread's observer. Returns whether there is one.
    pub(crate) fn attach_observer(&mut self) -> bool {
        let Some(records) = attach(&self.ids) else { return false };
        self.trace.share_narrative();
        if records {
            self.journal.enable();
            self.changed_nodes = Some(Vec::new());
        }
        true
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
        add_frame(Frame {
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
