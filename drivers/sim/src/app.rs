//! The local user of an engine, and its interface to the simulated node.

use std::time::Duration;

use bytes::Bytes;
use synod_engine::{Blob, Engine, Incarnation, Input, NodeId, TaskId, Token, Violation};

use crate::blobs::{self, Pieces};
use crate::node::Node;
use crate::payloads::{Payload, Payloads};
use crate::world::{Later, World};
use crate::{ClientId, Rng};

/// The application above an engine. It receives the engine's events, runs its tasks and answers
/// clients.
///
/// A crash destroys the app, and [`start`](Self::start) creates a new one at each start. Data that
/// must survive belongs in blobs.
pub trait App<E: Engine>: Sized {
    type Config;
    type Call;
    type Answer;

    /// Creates the app when the node starts, after the engine was rebuilt and before its first
    /// input.
    fn start(config: &Self::Config, context: &mut AppContext<'_, E, Self>) -> Self;

    fn event(&mut self, context: &mut AppContext<'_, E, Self>, event: E::Event);

    /// Runs a task for the engine. Submit [`Input::TaskDone`] when it is done.
    fn task(&mut self, context: &mut AppContext<'_, E, Self>, id: TaskId, task: E::Task);

    fn abort(&mut self, context: &mut AppContext<'_, E, Self>, id: TaskId) {
        let _ = (context, id);
    }

    fn call(&mut self, context: &mut AppContext<'_, E, Self>, caller: Caller, call: Self::Call);

    /// Handles a timer set by [`AppContext::alarm`].
    fn alarm(&mut self, context: &mut AppContext<'_, E, Self>, tag: u64) {
        let _ = (context, tag);
    }

    /// Called when a blob passed to [`AppContext::write_blob`] is durable.
    fn written(&mut self, context: &mut AppContext<'_, E, Self>, blob: Blob) {
        let _ = (context, blob);
    }

    /// Whether this node leads. Used to aim faults at leaders and to count such faults.
    fn leads(&self) -> bool {
        false
    }
}

/// Identifies a client and one of its calls.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Caller {
    pub client: ClientId,
    pub call: u64,
}

/// An [`App`]'s access to its node for the duration of one callback.
pub struct AppContext<'a, E: Engine, A: App<E>> {
    pub(crate) node: &'a mut Node,
    pub(crate) world: &'a mut World,
    pub(crate) records: &'a [E::Record],
    pub(crate) payloads: &'a mut Payloads<E, A>,
}

impl<E: Engine, A: App<E>> AppContext<'_, E, A> {
    pub fn node(&self) -> NodeId {
        self.node.id
    }

    pub fn start_count(&self) -> u32 {
        self.node.start_count
    }

    /// Virtual time since the run began.
    pub fn now(&self) -> Duration {
        Duration::from_nanos(self.world.now)
    }

    /// The random stream that all apps share.
    pub fn rng(&mut self) -> &mut Rng {
        &mut self.world.rng.apps
    }

    pub fn submit(&mut self, input: Input<E>) {
        self.node.inbox.push_back(self.payloads.store_input(input));
    }

    /// Queues an input for the engine after a delay, unless the node crashes first.
    pub fn submit_after(&mut self, after: Duration, input: Input<E>) {
        let input = self.payloads.store_input(input);
        let start_count = self.node.start_count;
        self.world.later(
            after.as_nanos() as u64,
            Later::Input { node: self.node.index, start_count, input },
        );
    }

    pub fn request(&mut self, token: Token, request: E::Request) {
        self.submit(Input::Request { token, request });
    }

    /// Calls [`App::alarm`] after a delay, unless the node crashes first.
    pub fn alarm(&mut self, after: Duration, tag: u64) {
        let start_count = self.node.start_count;
        self.world.later(
            after.as_nanos() as u64,
            Later::Alarm { node: self.node.index, start_count, tag },
        );
    }

    /// Answers a client. The answer may be delayed or lost.
    pub fn answer(&mut self, caller: Caller, answer: A::Answer) {
        if let Some(delay) = self.world.client_delay() {
            let answer = self.payloads.store(Payload::Answer(answer));
            self.world.later(delay, Later::Answer { caller, answer });
        }
    }

    /// Writes a blob. [`App::written`] is called once it is durable; a crash before that loses it.
    pub fn write_blob(&mut self, pieces: impl IntoIterator<Item = Bytes>) -> Blob {
        let pieces: Pieces = pieces.into_iter().collect();
        let blob = blobs::handle(self.world.rng.disk.bits(), &pieces);
        let start_count = self.node.start_count;
        let after = self.world.sync_time(&self.node.disk);
        self.world
            .later(after, Later::Written { node: self.node.index, start_count, blob, pieces });
        blob
    }

    /// Writes a blob that is durable at once. [`App::written`] is not called.
    pub fn store_blob(&mut self, pieces: impl IntoIterator<Item = Bytes>) -> Blob {
        let pieces: Pieces = pieces.into_iter().collect();
        let blob = blobs::handle(self.world.rng.disk.bits(), &pieces);
        self.node.blobs.insert(blob, pieces);
        blob
    }

    /// The bytes of a durable blob of this node.
    pub fn blob(&self, blob: Blob) -> Option<&Pieces> {
        self.node.blobs.get(blob)
    }

    /// Sets the incarnations that this node expects of its peers, replacing the previous list. For
    /// an unlisted peer, the node expects the first incarnation it met.
    pub fn contacts(&mut self, mut contacts: impl Iterator<Item = (NodeId, Incarnation)>) {
        self.world.set_contacts(self.node.index, &mut contacts);
    }

    /// This node's durable records from `first` to `last`. Record 1 is the first that the running
    /// engine replayed or, if there was none, persisted. `None` if a checkpoint has dropped some of
    /// them.
    pub fn records(&self, first: u64, last: u64) -> Option<&[E::Record]> {
        self.records.get(self.node.disk.counted(first, last)?)
    }

    /// Whether this node's disk is nearly full. If so, writes that can be refused must be refused.
    pub fn disk_is_full(&self) -> bool {
        self.node.disk.is_full(self.world.now)
    }

    /// Adds an action of this node to the narrative, if the run is narrated: "took over".
    pub fn narrate(&mut self, what: std::fmt::Arguments<'_>) {
        self.world.trace.narrate(self.world.now, Some(self.node.id), what);
    }

    /// Counts a coverage point.
    pub fn reached(&mut self, point: &'static str) {
        self.world.sometimes.reached(point);
    }

    /// Ends the run with an invariant violation.
    pub fn violated(&mut self, invariant: &'static str, detail: String) {
        self.world.violated(Violation { invariant, detail });
    }
}

/// No local user: events are ignored, and tasks never end.
impl<E: Engine> App<E> for () {
    type Config = ();
    type Call = ();
    type Answer = ();

    fn start((): &(), _: &mut AppContext<'_, E, Self>) -> Self {}
    fn event(&mut self, _: &mut AppContext<'_, E, Self>, _: E::Event) {}
    fn task(&mut self, _: &mut AppContext<'_, E, Self>, _: TaskId, _: E::Task) {}
    fn call(&mut self, context: &mut AppContext<'_, E, Self>, caller: Caller, (): ()) {
        context.answer(caller, ());
    }
}
