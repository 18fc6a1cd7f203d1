//! A replicated log as a system that uses the words of its paper.

use serde_json::Value;
use synod_consensus::{Options, ReplicatedLog, Scripted};
use synod_engine::{Narrative, NodeId, Scene, Violation, Without};
use synod_error::{ErrorMessage, bail};
use synod_lab::log::{LogSystem, User};
use synod_lab::{Setup, SimOf, System, running};
use synod_sim::{Entry, Transport};

/// The settings and the notation of one protocol. The defaults change nothing.
#[allow(unused_variables, reason = "the names of the parameters document the defaults")]
pub(super) trait Dialect<L: Scripted>: Default {
    /// Adds the options that `setup` gives, and returns the rules that are removed.
    fn configure(setup: &Setup, options: &mut Options) -> Result<Without, ErrorMessage> {
        Ok(setup.rules())
    }

    fn text(message: &L::Message) -> String {
        message.to_string()
    }

    /// Adds the paper's variables to a node's view.
    fn extend_view(&self, log: &L, view: &mut Value) {}

    /// Learns the notation of new entries from the journal.
    fn observe(&mut self, entry: &Entry<L>) {}

    /// Learns the notation of the entries on a prepared disk.
    fn adopt(&mut self, log: &L) {}

    /// See [`System::reword`].
    fn reword(&self, text: String) -> String {
        text
    }
}

/// The dialect of a log whose code uses the paper's words already.
impl<L: Scripted> Dialect<L> for () {}

pub(super) struct Taught<L: Scripted, D> {
    log: LogSystem<L>,
    dialect: D,
    /// The number of entries between snapshots. With 0, only the user takes snapshots.
    snapshot_every: u64,
}

impl<L: Scripted<Rules = Without>, D: Dialect<L>> System for Taught<L, D> {
    type Engine = L;
    type App = User;
    type Invariants = L::Invariants;
    type Workload = ();

    const COMMANDS: &'static [&'static str] = LogSystem::<L>::COMMANDS;

    fn build(setup: &Setup) -> Result<(Self, SimOf<Self>), String> {
        // The log asks for a snapshot after every entry, so that one can be taken at any moment.
        // It keeps no entry before a snapshot, so that a short run needs InstallSnapshot.
        let mut options =
            Options::from([("snapshot_every".into(), 1), ("keep_log_bytes".into(), 0)]);
        let rules = D::configure(setup, &mut options)?;

        let plan = setup.plan(Transport::Sessions);
        let (log, sim) = LogSystem::new(plan, setup.number("nodes"), options, rules)?;
        Ok((
            Self { log, dialect: D::default(), snapshot_every: setup.number("snapshot_every") },
            sim,
        ))
    }

    fn view(&self, sim: &SimOf<Self>, node: NodeId) -> Value {
        let mut view = self.log.view(sim, node);
        match sim.engine(node) {
            Some(log) => self.dialect.extend_view(log, &mut view),
            None => {
                sim.rebuilt(node).iter().for_each(|log| self.dialect.extend_view(log, &mut view));
            }
        }
        view
    }

    fn overview(&self, sim: &SimOf<Self>) -> Value {
        self.log.overview(sim)
    }

    fn fact(&self, sim: &SimOf<Self>, node: NodeId, name: &str) -> Option<String> {
        self.log.fact(sim, node, name)
    }

    fn execute(
        &mut self,
        sim: &mut SimOf<Self>,
        name: &str,
        words: &[&str],
    ) -> Result<String, ErrorMessage> {
        if let ("snapshot", [word]) = (name, words)
            && let Some(status) = sim.engine(running(sim, word)?).map(ReplicatedLog::status)
            && status.applied == status.snapshot
        {
            bail!("{word} has applied no entry since its last snapshot");
        }

        let sentence = self.log.execute(sim, name, words)?;
        if name == "given" {
            sim.engines().for_each(|(_, log)| self.dialect.adopt(log));
        }
        Ok(sentence)
    }

    fn observe(&mut self, entry: &Entry<L>) {
        self.dialect.observe(entry);
        self.log.observe(entry);
    }

    fn notes(&mut self, sim: &mut SimOf<Self>) -> Vec<String> {
        if self.snapshot_every > 0 {
            LogSystem::<L>::snapshot_after(sim, self.snapshot_every);
        }
        Vec::new()
    }

    fn check(&self, sim: &SimOf<Self>) -> Vec<Violation> {
        self.log.check(sim)
    }

    fn unmet_goals(&self, sim: &SimOf<Self>) -> Vec<Violation> {
        self.log.unmet_goals(sim)
    }

    fn reword(&self, text: String) -> String {
        self.dialect.reword(text)
    }

    fn text(message: &L::Message) -> String {
        D::text(message)
    }

    fn narrate(scene: &Scene<'_, L>, narrative: &mut Narrative) {
        L::tell(scene, narrative);
    }
}
