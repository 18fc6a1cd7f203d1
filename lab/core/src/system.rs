//! The trait with which a protocol or a service is added to the lab.

use serde_json::Value;
use synod_engine::{Engine, Invariants, Narrative, NodeId, Scene, Violation};
use synod_error::{ErrorMessage, bail};
use synod_sim::{App, Entry, Sim, Workload};

use crate::spec::Setup;
use crate::words::first_word;

/// The simulation of a system.
pub type SimOf<S> = Sim<
    <S as System>::Engine,
    <S as System>::App,
    <S as System>::Invariants,
    <S as System>::Workload,
>;

/// A system that can be stepped by hand. Only `build` and `view` are required.
///
/// Going back builds the system again and repeats its moves, so all methods must be deterministic.
#[allow(unused_variables, reason = "the names of the parameters document the defaults")]
pub trait System: Sized {
    type Engine: Engine;
    /// The local user of each engine.
    type App: App<Self::Engine>;
    type Invariants: Invariants<Self::Engine>;
    /// The clients.
    type Workload: Workload<Self::Engine, Self::App>;

    /// Whether the protocol relies on the order of a connection. Dropping a message then resets its
    /// connection, a delay also holds later messages, and duplicates and overtaking are refused.
    const NEEDS_ORDER: bool = false;

    /// Names that [`act`](Self::act) accepts, besides the [actions](crate::Spec::actions) that the
    /// page offers.
    const COMMANDS: &'static [&'static str] = &[];

    /// Builds a simulation in which nothing has run.
    /// The error is a message for the user, if the settings contradict each other.
    fn build(setup: &Setup) -> Result<(Self, SimOf<Self>), String>;

    /// Describes a node, which may be down. The field `role` is shown beside the node.
    fn view(&self, sim: &SimOf<Self>, node: NodeId) -> Value;

    /// Prepares step 0, after all nodes have started.
    fn start(&mut self, sim: &mut SimOf<Self>) {}

    fn overview(&self, sim: &SimOf<Self>) -> Value {
        Value::Null
    }

    /// A node's name in the picture and the narration. Commands accept it too.
    fn label(&self, node: NodeId) -> String {
        node.to_string()
    }

    /// Describes a node in one line.
    fn summary(&self, sim: &SimOf<Self>, node: NodeId) -> String {
        sim.engine(node).map_or_else(|| "down".into(), |engine| engine.view().to_string())
    }

    /// The value of a fact in a condition, if it is not a path in the view.
    fn fact(&self, sim: &SimOf<Self>, node: NodeId, name: &str) -> Option<String> {
        None
    }

    /// Performs an action, and returns its sentence.
    /// The error is a message for the user. Nothing may have changed.
    fn act(&mut self, sim: &mut SimOf<Self>, name: &str, words: &[&str]) -> Result<String, String> {
        Ok(self.execute(sim, name, words)?)
    }

    /// Like [`act`](Self::act), whose default calls it, but with the shared type of errors.
    /// The error is a message for the user. Nothing may have changed.
    fn execute(
        &mut self,
        sim: &mut SimOf<Self>,
        name: &str,
        words: &[&str],
    ) -> Result<String, ErrorMessage> {
        bail!("there is no command {name:?}")
    }

    /// Changes a [live](crate::Setting::live) setting. The value is within the setting's range.
    /// The error is a message for the user. Nothing may have changed.
    fn set(&mut self, sim: &mut SimOf<Self>, name: &str, value: &str) -> Result<(), String> {
        Err(format!("{name} cannot change during a run"))
    }

    /// Called before each move.
    fn before_move(&mut self, sim: &mut SimOf<Self>) {}

    /// Called with each entry of the journal, after the move that caused it.
    fn observe(&mut self, entry: &Entry<Self::Engine>) {}

    /// Takes further sentences about the last move.
    fn notes(&mut self, sim: &mut SimOf<Self>) -> Vec<String> {
        Vec::new()
    }

    /// Checks the system's own invariants after a new move. Replays skip this.
    fn check(&self, sim: &SimOf<Self>) -> Vec<Violation> {
        Vec::new()
    }

    /// The [goals](crate::Spec::goals) that are not met now, each with the reason. Leave out a goal
    /// that crashed nodes put out of reach.
    fn unmet_goals(&self, sim: &SimOf<Self>) -> Vec<Violation> {
        Vec::new()
    }

    /// Puts the text of a sentence, a message or a violation into the paper's notation.
    fn reword(&self, text: String) -> String {
        text
    }

    /// The kind of a message, as one word in lower case.
    fn kind(message: &<Self::Engine as Engine>::Message) -> String {
        first_word(&message.to_string())
    }

    /// The contents of a message, as the page shows them.
    fn text(message: &<Self::Engine as Engine>::Message) -> String {
        message.to_string()
    }

    /// Describes the notable outcomes of an engine's step.
    fn narrate(scene: &Scene<'_, Self::Engine>, narrative: &mut Narrative) {
        Self::Engine::narrate_step(scene, narrative);
    }
}
