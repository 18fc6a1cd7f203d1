//! The simulator's main type and its accessors. Read on in `driver.rs`, `due.rs` and `step.rs`.

use std::time::Duration;

use synod_engine::{
    Engine, Incarnation, Input, Invariants, Narrate, Narrative, NodeId, Scene, Token,
};

use crate::app::App;
use crate::decisions::Decisions;
use crate::driver::Driver;
use crate::node::Node;
use crate::payloads::{Payload, Payloads};
use crate::plan::Plan;
use crate::report::{Report, Verdict};
use crate::restart::Wipe;
use crate::trace::Step;
use crate::typed::{Typed, TypedNode};
use crate::workload::{ClientId, Workload};
use crate::world::{Later, World};

/// Derives the configuration of a wiped node from its old configuration and its new incarnation.
pub type Newborn<C> = fn(&C, Wipe, Incarnation) -> C;

/// Hooks for a progress mark that a node saves beside its records, without a sync. The mark is
/// restored before the next start, unless the crash lost records.
pub struct Marks<E> {
    /// Reads an engine's progress.
    pub of: fn(&E) -> u64,
    /// Restores the progress in a rebuilt engine.
    pub recall: fn(&mut E, u64),
}

/// Adds the outcome of a step to a narrative.
pub type Narrator<E> = fn(&Scene<'_, E>, &mut Narrative);

/// A cluster of engines in virtual time.
///
/// [`run`](Self::run) executes a whole run under the faults of its plan. Scripted tests instead
/// call [`run_for`](Self::run_for) and inject faults explicitly.
pub struct Sim<E: Engine, A: App<E>, I, W> {
    pub(crate) world: World,
    pub(crate) nodes: Vec<Node>,
    pub(crate) typed: Typed<E, A, I, W>,
}

impl<E, A, I, W> Sim<E, A, I, W>
where
    E: Engine,
    A: App<E>,
    I: Invariants<E>,
    W: Workload<E, A>,
{
    /// A cluster of these engines, each with a local user made from `app`. Nothing has started.
    ///
    /// # Panics
    /// If there is no node, or two of the same id.
    pub fn new(
        plan: Plan,
        engines: impl IntoIterator<Item = (NodeId, E::Config)>,
        app: A::Config,
        invariants: I,
        workload: W,
    ) -> Self {
        // Inserting in order avoids compiling a sort for each type of configuration.
        let mut ids = Vec::new();
        let mut nodes = Vec::new();
        for (id, config) in engines {
            let position = ids.binary_search(&id).expect_err("ids are unique");
            ids.insert(position, id);
            nodes.insert(position, TypedNode::new(id, config));
        }

        let narrator = plan.observer.is_some().then_some(E::narrate_step as Narrator<E>);
        let world = World::new(plan, ids);
        let typed = Typed {
            nodes,
            payloads: Payloads::new(),
            invariants,
            workload,
            app,
            effects: Vec::new(),
            in_flight: Vec::new(),
            newborn: None,
            marks: None,
            size_bytes: None,
            narrator,
            details: None,
        };
        let mut sim = Self { world, nodes: Vec::new(), typed };
        sim.driver().begin();
        sim
    }

    pub(crate) fn driver(&mut self) -> Driver<'_> {
        Driver { world: &mut self.world, nodes: &mut self.nodes, subject: &mut self.typed }
    }

    /// Allows the workload to wipe nodes: see [`Wipe`]. A wiped node restarts with the
    /// configuration that `newborn` returns. Without this, [`crate::Outside::wipe`] does nothing.
    pub fn with_wipes(mut self, newborn: Newborn<E::Config>) -> Self {
        self.typed.newborn = Some(newborn);
        self
    }

    /// Makes nodes save progress marks across restarts. Without this, they save only records.
    pub fn with_marks(mut self, marks: Marks<E>) -> Self {
        self.typed.marks = Some(marks);
        self
    }

    /// Records a narrative of the run from now on: see [`narrative`](Self::narrative).
    pub fn narrate(&mut self)
    where
        E: Narrate,
    {
        self.narrate_with(Some(E::tell));
    }

    /// Narrates further steps with this function. `None` ends the narrative.
    pub fn narrate_with(&mut self, narrator: Option<Narrator<E>>) {
        self.typed.narrator = narrator;
        self.world.trace.keep_narrative(narrator.is_some());
    }

    /// The sentences that have not been taken yet, if the run is narrated.
    pub fn narrative_mut(&mut self) -> Option<&mut Narrative> {
        self.world.trace.narrative()
    }

    /// Runs until the plan's end or the first fault of the code under test, and reports.
    pub fn run(&mut self) -> Report {
        self.run_events();
        self.check_history();
        self.report()
    }

    /// Like [`finish`](Self::finish), but turns a panic into a verdict.
    pub fn check_history(&mut self) {
        self.guarded(&mut Self::finish);
    }

    /// Runs until the plan's end or the first failure of the code under test. The clients'
    /// observations are not checked yet.
    pub fn run_events(&mut self) {
        self.guarded(&mut |sim| sim.driver().run_events());
    }

    /// [Stops all faults](Self::calm) and checks liveness. Runs until `missing` returns `None`. If that takes longer than `within`, the run is [stuck](Verdict::Stuck).
    pub fn recover(&mut self, within: Duration, missing: impl Fn(&Self) -> Option<String>) {
        self.guarded(&mut Self::calm);
        if let Some(detail) = self.still_missing(within, missing) {
            self.stuck(detail);
        }
    }

    /// Runs until `missing` returns `None`, `within` has passed, or the run fails. Returns what is
    /// still missing.
    pub fn still_missing(
        &mut self,
        within: Duration,
        missing: impl Fn(&Self) -> Option<String>,
    ) -> Option<String> {
        const LOOK_EVERY: Duration = Duration::from_millis(10);
        let end = self.now() + within;
        let mut still = None;
        self.guarded(&mut |sim| {
            while sim.world.verdict.is_sound() {
                sim.run_for(LOOK_EVERY);
                still = missing(sim);
                if still.is_none() || sim.now() > end {
                    return;
                }
            }
        });
        still.filter(|_| self.world.verdict.is_sound())
    }

    /// Ends the run with a liveness failure.
    pub fn stuck(&mut self, missing: String) {
        self.world.trace.log(self.world.now, None, format_args!("missing: {missing}"));
        self.world.verdict = Verdict::Stuck(missing);
    }

    /// Counts a coverage point.
    pub fn reached(&mut self, point: &'static str) {
        self.world.sometimes.reached(point);
    }

    /// Turns a panic of the code under test into a verdict.
    fn guarded(&mut self, run: &mut dyn FnMut(&mut Self)) {
        if let Err(panicked) = Verdict::guard::<()>(&mut (|| run(self)) as &mut dyn FnMut()) {
            self.world.verdict = panicked;
        }
    }

    /// Runs for this long in virtual time, whatever the plan's end.
    pub fn run_for(&mut self, time: Duration) {
        self.driver().run_for(time);
    }

    /// Runs until `done` returns true, for at most `time`. Returns whether it did.
    pub fn run_until(&mut self, time: Duration, mut done: impl FnMut(&Self) -> bool) -> bool {
        let end = self.world.now + time.as_nanos() as u64;
        while !done(self) {
            if !self.driver().step_before(end) {
                return false;
            }
        }
        true
    }

    /// Checks all invariants and the clients' observations. The run should not continue afterwards.
    pub fn finish(&mut self) {
        if self.world.verdict.is_sound() {
            let stored = self.typed.payloads.len();
            assert_eq!(self.driver().slots_in_use(), stored, "the simulator leaks no payload");
            self.driver().checkpoint();
        }
        if self.world.verdict.is_sound() {
            self.world.verdict = self.typed.workload.finish();
        }
    }

    pub fn verdict(&self) -> &Verdict {
        &self.world.verdict
    }

    pub fn report(&self) -> Report {
        self.world.report()
    }

    /// Virtual time since the run began.
    pub fn now(&self) -> Duration {
        Duration::from_nanos(self.world.now)
    }

    /// The trace as text, if the plan asked for it.
    pub fn trace(&self) -> Option<&str> {
        self.world.trace.text()
    }

    /// Returns the narrative since the last call, one sentence per line, if the run is
    /// [narrated](Self::narrate). Omits details if it would be longer than `lines`.
    pub fn narrative(&mut self, lines: usize) -> Option<String> {
        Some(self.narrative_mut()?.outline(lines).join("\n"))
    }

    /// Every step so far, if the plan asked to keep them.
    pub fn steps(&self) -> Vec<Step> {
        self.world.trace.steps(&self.world.ids)
    }

    /// All draws so far, if the plan records or replays them. The `config` field is left empty.
    pub fn decisions(&self) -> Option<Decisions> {
        self.world.rng.decisions(self.world.seed, self.world.verdict.name())
    }

    /// All nodes, in the order of their ids.
    pub fn nodes(&self) -> &[NodeId] {
        &self.world.ids
    }

    /// The engine of a node that is up.
    pub fn engine(&self, node: NodeId) -> Option<&E> {
        self.typed.nodes[self.world.index(node)? as usize].engine.as_ref()
    }

    /// The local user of a node that is up.
    pub fn app(&self, node: NodeId) -> Option<&A> {
        self.typed.nodes[self.world.index(node)? as usize].app.as_ref()
    }

    /// The records on a node's disk from its newest checkpoint on, durable or not.
    pub fn records(&self, node: NodeId) -> &[E::Record] {
        self.world.index(node).map_or(&[], |node| &self.typed.nodes[node as usize].records)
    }

    /// The number of blobs on a node's disk.
    pub fn blobs(&self, node: NodeId) -> usize {
        self.world.index(node).map_or(0, |node| self.nodes[node as usize].blobs.len())
    }

    /// All engines that are up.
    pub fn engines(&self) -> impl Iterator<Item = (NodeId, &E)> {
        self.typed.nodes.iter().filter_map(TypedNode::running)
    }

    pub fn workload(&self) -> &W {
        &self.typed.workload
    }

    pub fn workload_mut(&mut self) -> &mut W {
        &mut self.typed.workload
    }

    /// The invariant checker, with its recorded history.
    pub fn invariants(&self) -> &I {
        &self.typed.invariants
    }

    /// Passes a request directly to the engine of `node`, bypassing its local user. Does nothing if
    /// the node is down.
    pub fn request(&mut self, node: NodeId, token: Token, request: E::Request) {
        if let Some(node) = self.world.index(node) {
            let input = self.typed.payloads.store_input(Input::Request { token, request });
            self.driver().give(node, input);
        }
    }

    /// Delivers a call to the local user of `node` without network delay. The answer crosses the
    /// simulated network. Does nothing if the node is down.
    pub fn call(&mut self, client: ClientId, node: NodeId, call: A::Call) {
        if let Some(node) = self.world.index(node) {
            let caller = self.world.caller(client);
            let call = self.typed.payloads.store(Payload::Call(caller, call));
            self.driver().put_off(Later::Call { node, call });
        }
    }

    /// Passes several requests at once to the engine of `node`, bypassing its local user. They are
    /// batched up to the mix's batch size.
    pub fn request_all(
        &mut self,
        node: NodeId,
        requests: impl IntoIterator<Item = (Token, E::Request)>,
    ) {
        if let Some(node) = self.world.index(node)
            && self.nodes[node as usize].is_up
        {
            for (token, request) in requests {
                let input = self.typed.payloads.store_input(Input::Request { token, request });
                self.nodes[node as usize].inbox.push_back(input);
            }
            self.driver().pump(node);
        }
    }

    /// Passes a request to the engine of `node` after a delay, unless the node crashes first.
    pub fn request_after(
        &mut self,
        after: Duration,
        node: NodeId,
        token: Token,
        request: E::Request,
    ) {
        if let Some(node) = self.world.index(node) {
            let start_count = self.nodes[node as usize].start_count.max(1);
            let input = self.typed.payloads.store_input(Input::Request { token, request });
            self.world.later(after.as_nanos() as u64, Later::Input { node, start_count, input });
        }
    }
}
