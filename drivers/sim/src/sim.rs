//! The simulator's main type and its accessors. Read on in `due.rs`, then `step.rs`.

use std::time::Duration;

use synod_engine::{
    Effect, Engine, Incarnation, Input, Invariants, Narrate, Narrative, NodeId, Scene, Token,
    Violation,
};

use crate::app::App;
use crate::decisions::Decisions;
use crate::disk::Disk;
use crate::node::{Body, Node};
use crate::plan::{Plan, Transport};
use crate::queue::Due;
use crate::report::{Report, Verdict};
use crate::restart::Wipe;
use crate::rng::Streams;
use crate::trace::{Step, Trace};
use crate::workload::{ClientId, Outside, Workload};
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
    pub(crate) plan: Plan,
    /// The effective seed: that of the replayed log, or else the plan's.
    pub(crate) seed: u64,
    pub(crate) nodes: Vec<Node<E, A>>,
    pub(crate) world: World<E, A>,
    pub(crate) invariants: I,
    pub(crate) workload: W,
    pub(crate) app: A::Config,
    pub(crate) verdict: Verdict,
    pub(crate) effects: Vec<Effect<E>>,
    /// Builds the configuration of a node that restarts after a wipe.
    pub(crate) newborn: Option<Newborn<E::Config>>,
    pub(crate) marks: Option<Marks<E>>,
    /// Describes a step, if the run is narrated.
    pub(crate) narrator: Option<Narrator<E>>,
    /// Describes an engine for a recording.
    pub(crate) details: Option<fn(&E) -> String>,
    /// The nodes that changed since the last frame, if the run is recorded.
    pub(crate) changed_nodes: Option<Vec<u32>>,
    next_checkpoint: u64,
    /// The number of queue entries processed.
    turns: u64,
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
        let mut engines: Vec<_> = engines.into_iter().collect();
        engines.sort_by_key(|(id, _)| *id);
        assert!(!engines.is_empty(), "a cluster has nodes");
        assert!(engines.windows(2).all(|pair| pair[0].0 < pair[1].0), "ids are unique");
        let ids: Vec<NodeId> = engines.iter().map(|(id, _)| *id).collect();
        let (mut rng, seed) = Streams::of(&plan.chance, plan.seed);
        let faults = plan.mix.draw(&mut rng.setup);
        let nodes = engines.into_iter().map(|(id, config)| {
            let disk = Disk::new(faults.sync.draw(&mut rng.disk), faults.lie_ppm);
            Node { engine: None, app: None, body: Body::new(id, disk), config }
        });
        let nodes = nodes.collect();
        let world =
            World::new(ids, plan.transport, faults, rng, Trace::new(plan.trace, plan.keep_steps));
        let mut sim = Self {
            seed,
            nodes,
            world,
            invariants,
            workload,
            app,
            verdict: Verdict::Sound,
            effects: Vec::new(),
            newborn: None,
            marks: None,
            narrator: None,
            details: None,
            changed_nodes: None,
            next_checkpoint: plan.checkpoint_every,
            turns: 0,
            plan,
        };
        sim.attach_observer();
        sim.begin();
        sim
    }

    /// Allows the workload to wipe nodes: see [`Wipe`]. A wiped node restarts with the
    /// configuration that `newborn` returns. Without this, [`Outside::wipe`] does nothing.
    #[must_use]
    pub fn with_wipes(mut self, newborn: Newborn<E::Config>) -> Self {
        self.newborn = Some(newborn);
        self
    }

    /// Makes nodes save progress marks across restarts. Without this, they save only records.
    #[must_use]
    pub fn with_marks(mut self, marks: Marks<E>) -> Self {
        self.marks = Some(marks);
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
        self.narrator = narrator;
        self.world.trace.keep_narrative(narrator.is_some());
    }

    /// The sentences that have not been taken yet, if the run is narrated.
    pub fn narrative_mut(&mut self) -> Option<&mut Narrative> {
        self.world.trace.narrative()
    }

    fn begin(&mut self) {
        for node in 0..self.nodes.len() as u32 {
            let at = self.world.rng.process.below(10_000_000);
            self.world.queue.push(at, Due::Start(node));
        }
        if self.plan.transport == Transport::Sessions {
            (0..self.world.links.len()).for_each(|link| self.world.reconnect_after(link, 0));
        }
        self.schedule_faults();
        self.workload.begin(&mut Outside { world: &mut self.world });
    }

    /// Runs until the plan's end or the first fault of the code under test, and reports.
    pub fn run(&mut self) -> Report {
        self.run_events();
        self.check_history();
        self.report()
    }

    /// Like [`finish`](Self::finish), but turns a panic into a verdict.
    pub fn check_history(&mut self) {
        self.guarded(Self::finish);
    }

    /// Runs until the plan's end or the first failure of the code under test. The clients'
    /// observations are not checked yet.
    pub fn run_events(&mut self) {
        let end = self.plan.max_time.as_nanos() as u64;
        self.guarded(|sim| while sim.world.events < sim.plan.max_events && sim.step_before(end) {});
    }

    /// [Stops all faults](Self::calm) and checks liveness. Runs until `missing` returns `None`. If that takes longer than `within`, the run is [stuck](Verdict::Stuck).
    pub fn recover(&mut self, within: Duration, missing: impl Fn(&Self) -> Option<String>) {
        self.guarded(Self::calm);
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
        self.guarded(|sim| {
            while sim.verdict.is_sound() {
                sim.run_for(LOOK_EVERY);
                still = missing(sim);
                if still.is_none() || sim.now() > end {
                    return;
                }
            }
        });
        still.filter(|_| self.verdict.is_sound())
    }

    /// Ends the run with a liveness failure.
    pub fn stuck(&mut self, missing: String) {
        self.world.trace.log(self.world.now, None, format_args!("missing: {missing}"));
        self.verdict = Verdict::Stuck(missing);
    }

    /// Ends a seeded run with a violation. Returns false under manual control, where the run
    /// continues.
    pub(crate) fn ends_with(&mut self, violation: Violation) -> bool {
        let is_seeded = self.world.manual.is_none();
        if is_seeded {
            self.verdict = Verdict::Violated(violation);
        } else {
            self.world.violated(violation);
        }
        is_seeded
    }

    /// Counts a coverage point.
    pub fn reached(&mut self, point: &'static str) {
        self.world.sometimes.reached(point);
    }

    /// Turns a panic of the code under test into a verdict.
    fn guarded(&mut self, run: impl FnOnce(&mut Self)) {
        if let Err(panicked) = Verdict::guard(|| run(self)) {
            self.verdict = panicked;
        }
    }

    /// Runs for this long in virtual time, whatever the plan's end.
    pub fn run_for(&mut self, time: Duration) {
        let end = self.world.now + time.as_nanos() as u64;
        while self.step_before(end) {}
        self.world.now = end;
    }

    /// Runs until `done` returns true, for at most `time`. Returns whether it did.
    pub fn run_until(&mut self, time: Duration, mut done: impl FnMut(&Self) -> bool) -> bool {
        let end = self.world.now + time.as_nanos() as u64;
        while !done(self) {
            if !self.step_before(end) {
                return false;
            }
        }
        true
    }

    /// Checks all invariants and the clients' observations. The run should not continue afterwards.
    pub fn finish(&mut self) {
        if self.verdict.is_sound() {
            self.checkpoint();
        }
        if self.verdict.is_sound() {
            self.verdict = self.workload.finish();
        }
    }

    /// The verdict so far.
    #[must_use]
    pub fn verdict(&self) -> &Verdict {
        &self.verdict
    }

    /// The report of the run so far.
    #[must_use]
    pub fn report(&self) -> Report {
        Report {
            seed: self.seed,
            mix: self.plan.mix.name,
            verdict: self.verdict.clone(),
            events: self.world.events,
            elapsed: self.now(),
            trace_hash: self.world.trace.hash(),
            sometimes: self.world.sometimes.clone(),
            counts: self.world.counts,
        }
    }

    /// Virtual time since the run began.
    #[must_use]
    pub fn now(&self) -> Duration {
        Duration::from_nanos(self.world.now)
    }

    /// The trace as text, if the plan asked for it.
    #[must_use]
    pub fn trace(&self) -> Option<&str> {
        self.world.trace.text()
    }

    /// Returns the narrative since the last call, one sentence per line, if the run is
    /// [narrated](Self::narrate). Omits details if it would be longer than `lines`.
    pub fn narrative(&mut self, lines: usize) -> Option<String> {
        Some(self.narrative_mut()?.outline(lines).join("\n"))
    }

    /// Every step so far, if the plan asked to keep them.
    #[must_use]
    pub fn steps(&self) -> Vec<Step> {
        self.world.trace.steps(&self.world.ids)
    }

    /// All draws so far, if the plan records or replays them. The `config` field is left empty.
    #[must_use]
    pub fn decisions(&self) -> Option<Decisions> {
        self.world.rng.decisions(self.seed, self.verdict.name())
    }

    /// All nodes, in the order of their ids.
    #[must_use]
    pub fn nodes(&self) -> &[NodeId] {
        &self.world.ids
    }

    /// The engine of a node that is up.
    #[must_use]
    pub fn engine(&self, node: NodeId) -> Option<&E> {
        self.nodes[self.world.index(node)? as usize].engine.as_ref()
    }

    /// The local user of a node that is up.
    #[must_use]
    pub fn app(&self, node: NodeId) -> Option<&A> {
        self.nodes[self.world.index(node)? as usize].app.as_ref()
    }

    /// The records on a node's disk from its newest checkpoint on, durable or not.
    #[must_use]
    pub fn records(&self, node: NodeId) -> &[E::Record] {
        self.world.index(node).map_or(&[], |node| self.nodes[node as usize].body.disk.records())
    }

    /// The number of blobs on a node's disk.
    #[must_use]
    pub fn blobs(&self, node: NodeId) -> usize {
        self.world.index(node).map_or(0, |node| self.nodes[node as usize].body.blobs.len())
    }

    /// All engines that are up.
    pub fn engines(&self) -> impl Iterator<Item = (NodeId, &E)> {
        up(&self.nodes)
    }

    /// The clients.
    #[must_use]
    pub fn workload(&self) -> &W {
        &self.workload
    }

    /// Mutable access to the clients.
    pub fn workload_mut(&mut self) -> &mut W {
        &mut self.workload
    }

    /// The invariant checker, with its recorded history.
    #[must_use]
    pub fn invariants(&self) -> &I {
        &self.invariants
    }

    /// Passes a request directly to the engine of `node`, bypassing its local user. Does nothing if
    /// the node is down.
    pub fn request(&mut self, node: NodeId, token: Token, request: E::Request) {
        if let Some(node) = self.world.index(node) {
            self.give(node, Input::Request { token, request });
        }
    }

    /// Delivers a call to the local user of `node` without network delay. The answer crosses the
    /// simulated network. Does nothing if the node is down.
    pub fn call(&mut self, client: ClientId, node: NodeId, call: A::Call) {
        if let Some(node) = self.world.index(node) {
            let caller = self.world.caller(client);
            self.put_off(Later::Call { node, caller, call });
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
            && self.nodes[node as usize].engine.is_some()
        {
            let inputs = requests.into_iter();
            let inputs = inputs.map(|(token, request)| Input::Request { token, request });
            self.nodes[node as usize].body.inbox.extend(inputs);
            self.pump(node);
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
            let start_count = self.nodes[node as usize].body.start_count.max(1);
            let input = Input::Request { token, request };
            self.world.later(after.as_nanos() as u64, Later::Input { node, start_count, input });
        }
    }

    /// Processes the next queue entry if it is due by `end`. Returns false if none is, or if the
    /// run is over.
    fn step_before(&mut self, end: u64) -> bool {
        if self.world.manual.is_some() {
            return self.step_due(Duration::from_nanos(end));
        }
        if self.changed_nodes.is_none() {
            return self.process_entry(end);
        }
        // The first frame holds the faults and requests that the caller made between two steps.
        if self.verdict.is_sound() {
            self.record_frame();
        }
        let has_processed = self.process_entry(end);
        if has_processed {
            self.record_frame();
        }
        has_processed
    }

    fn process_entry(&mut self, end: u64) -> bool {
        if !self.verdict.is_sound() || self.world.queue.next_at().is_none_or(|at| at > end) {
            return false;
        }
        let Some((at, due)) = self.world.queue.pop() else { return false };
        self.world.now = at;
        self.turns += 1;
        if self.turns > self.plan.give_up_after {
            self.verdict =
                Verdict::Undecided(format!("given up after {} events", self.world.events));
        }
        self.see_to(due);
        if let Some(violation) = self.world.violation.take() {
            self.verdict = Verdict::Violated(violation);
        }
        if self.world.events >= self.next_checkpoint {
            self.next_checkpoint = self.world.events + self.plan.checkpoint_every;
            self.checkpoint();
        }
        true
    }

    fn checkpoint(&mut self) {
        if let Err(violation) = self.invariants.checkpoint(&mut up(&self.nodes)) {
            self.verdict = Verdict::Violated(violation);
        }
    }
}

pub(crate) fn up<E: Engine, A: App<E>>(nodes: &[Node<E, A>]) -> impl Iterator<Item = (NodeId, &E)> {
    nodes.iter().filter_map(|node| Some((node.body.id, node.engine.as_ref()?)))
}
