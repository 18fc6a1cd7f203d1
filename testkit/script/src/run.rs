//! Executes the lines of a script on the lab's cluster of a replicated log.

use std::time::Duration;

use synod_consensus::{Options, Scripted};
use synod_engine::{Narrative, NodeId};
use synod_lab::log::{Given, LogSystem, epochs};
use synod_lab::{Adapter, Cluster, Control, Error, Move, Stepper};
use synod_sim::{Mix, Plan, Span, Transport};

use crate::command::{Command, Line};
use crate::error::Failure;
use crate::output::{OutputLine, describe};

pub(crate) struct Run<L: Scripted> {
    rules: L::Rules,
    transport: Transport,
    narrates: bool,
    /// `None` before the command `nodes`.
    nodes: Option<Nodes<L>>,
}

/// The cluster, and the output that has not been printed yet.
struct Nodes<L: Scripted> {
    cluster: Adapter<LogSystem<L, Given>>,
    output: Vec<OutputLine>,
}

impl<L: Scripted> Run<L> {
    /// Starts a run for a log with these safety rules.
    pub(crate) fn new(rules: L::Rules, narrates: bool) -> Self {
        Self { rules, transport: Transport::Sessions, narrates, nodes: None }
    }

    /// Executes a line and returns its output. Narration is collected until the end of the block.
    pub(crate) fn line(&mut self, line: &str) -> Result<Vec<String>, Failure> {
        let Line { quiet, command } =
            line.parse::<Line>().map_err(|why| Failure::Senseless(why.into()))?;
        let shows = matches!(command, Command::Show(_));
        let mut lines = if shows || quiet { self.narration() } else { Vec::new() };
        self.command(command)?;
        self.narrative().into_iter().for_each(Narrative::pause);
        let is_shown =
            |line: &OutputLine| if self.narrates { shows } else { line.to_user || !quiet };
        let output = self.nodes.iter_mut().flat_map(|nodes| nodes.output.drain(..));
        lines.extend(output.filter(is_shown).map(|line| line.text));
        if quiet {
            self.narration();
        }
        Ok(lines)
    }

    /// Takes the narration collected since the last call.
    pub(crate) fn narration(&mut self) -> Vec<String> {
        self.narrative().map(Narrative::take).unwrap_or_default()
    }

    fn narrative(&mut self) -> Option<&mut Narrative> {
        self.nodes.as_mut()?.cluster.sim().narrative_mut()
    }

    /// Runs the final invariant checks.
    pub(crate) fn finish(&mut self) -> Result<(), Failure> {
        let Some(nodes) = &mut self.nodes else { return Ok(()) };
        Ok(nodes.cluster.sim().check_state()?)
    }

    fn command(&mut self, command: Command) -> Result<(), Failure> {
        let senseless = |what: &str| Err(Failure::Senseless(what.to_owned()));
        match (command, &mut self.nodes) {
            (Command::Engine(name), _) if name == L::NAME => {}
            (Command::Engine(name), _) => {
                return senseless(&format!("this is for {name}, and {} runs it", L::NAME));
            }
            (Command::Narrate, nodes) => {
                self.narrates = true;
                nodes.iter_mut().for_each(|nodes| nodes.cluster.narrate(true));
            }
            (Command::Datagrams, nodes) => {
                self.transport = Transport::Datagrams;
                nodes.iter_mut().for_each(|nodes| nodes.cluster.sim().use_datagrams());
            }
            (Command::Nodes { .. }, Some(_)) => return senseless("there are nodes already"),
            (Command::Nodes { count, options }, None) => self.start(count, options)?,
            (_, None) => return senseless("there are no nodes yet; begin with nodes 3"),
            (Command::Show(named), Some(nodes)) => nodes.show(named)?,
            (Command::Control(control @ Control::Expect(_)), Some(nodes)) => {
                control.run(nodes).map_err(|error| Failure::from(error).of_expectation())?;
            }
            (Command::Control(control), Some(nodes)) => control.run(nodes)?,
        }
        Ok(())
    }

    fn start(&mut self, count: u64, options: Options) -> Result<(), Failure> {
        let mix = Mix { delay: Span::NONE, jitter: Span::NONE, ..Mix::CALM };
        let plan = Plan { mix, transport: self.transport, ..Plan::default() };
        let (system, sim) =
            LogSystem::new(plan, count, options, self.rules).map_err(Failure::Senseless)?;
        let cluster = Adapter::start(system, sim, &[], self.narrates);
        let nodes = self.nodes.insert(Nodes { cluster, output: Vec::new() });
        Ok(describe(&nodes.cluster.take_journal(), &mut Vec::new())?)
    }
}

impl<L: Scripted> Nodes<L> {
    fn show(&mut self, named: Vec<NodeId>) -> Result<(), Failure> {
        for id in if named.is_empty() { self.cluster.nodes() } else { named } {
            self.cluster.require(id).map_err(Failure::Senseless)?;
            let state = match self.cluster.sim().engine(id) {
                None => "down".to_owned(),
                Some(log) => format!("{} [{}]", log.view(), epochs(log).join(" ")),
            };
            self.output.push(OutputLine { text: format!("{id}: {state}"), to_user: false });
        }
        Ok(())
    }
}

impl<L: Scripted> Stepper for Nodes<L> {
    fn cluster(&self) -> &dyn Cluster {
        &self.cluster
    }

    fn perform(&mut self, next: Move) -> Result<(), Error> {
        self.cluster.perform(&next)?;
        let journal = self.cluster.take_journal();
        if matches!(next, Move::Duplicate(_)) {
            // The journal shows the copy as sent, although no node sent it.
            return Ok(());
        }
        describe(&journal, &mut self.output).map_err(|broken| Error::unexpected(broken.to_string()))
    }

    fn advance_to(&mut self, time: Duration) {
        self.cluster.advance_to(time);
    }
}
