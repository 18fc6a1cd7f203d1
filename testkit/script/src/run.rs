//! Executes script commands.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use synod_consensus::{Batch, Epoch, Index, Options, Output, Payload, Request, Scripted};
use synod_engine::{Blob, Input, Instant, Narrative, NodeId, Token};

use crate::cluster::{Cluster, InFlight, OutputLine, Pair};
use crate::command::{Command, Flight, Line};
use crate::error::Failure;
use crate::expect::Fact;
use crate::node::{Node, epochs};

/// Limit on delivery rounds, higher than any script needs to settle.
const ENDLESS: usize = 1000;

/// The state of a running script.
pub(crate) struct Run<L: Scripted> {
    cluster: Cluster<L>,
    rules: L::Rules,
    options: Options,
    requests: u64,
    blobs: u64,
}

impl<L: Scripted> Run<L> {
    /// Starts a run for a log with these safety rules.
    pub(crate) fn new(rules: L::Rules) -> Self {
        let (cluster, options) = (Cluster::new(), Options::new());
        Self { cluster, rules, options, requests: 0, blobs: 0 }
    }

    /// Executes a line and returns its output. Narration is collected until the end of the block.
    pub(crate) fn line(&mut self, line: &str) -> Result<Vec<String>, Failure> {
        let Line { quiet, command } = line.parse().map_err(Failure::Senseless)?;
        let shows = matches!(command, Command::Show(_));
        let mut lines = if shows || quiet { self.narration() } else { Vec::new() };
        self.command(command)?;
        if let Some(narrative) = &mut self.cluster.narrative {
            narrative.pause();
        }
        let output = self.cluster.output.drain(..);
        if self.cluster.narrative.is_none() {
            let output = output.filter(|line| line.to_user || !quiet);
            lines.extend(output.map(|OutputLine { text, .. }| text));
        } else if shows {
            lines.extend(output.map(|OutputLine { text, .. }| text));
        } else {
            drop(output);
            if quiet {
                self.narration();
            }
        }
        Ok(lines)
    }

    /// Takes the narration collected since the last call.
    pub(crate) fn narration(&mut self) -> Vec<String> {
        self.cluster.narrative.as_mut().map(Narrative::take).unwrap_or_default()
    }

    /// Turns narration on.
    pub(crate) fn narrate(&mut self) {
        self.cluster.narrative.get_or_insert_default();
    }

    /// Runs the final invariant checks.
    pub(crate) fn finish(&mut self) -> Result<(), Failure> {
        self.cluster.checkpoint()
    }

    fn command(&mut self, command: Command) -> Result<(), Failure> {
        let cluster = &mut self.cluster;
        match command {
            Command::Engine(name) if name == L::NAME => Ok(()),
            Command::Engine(name) => {
                Err(Failure::Senseless(format!("this is for {name}, and {} runs it", L::NAME)))
            }
            Command::Narrate => {
                self.narrate();
                Ok(())
            }
            Command::Datagrams => {
                cluster.has_datagrams = true;
                cluster.relink()
            }
            Command::Nodes { count, options } => self.nodes(count, options),
            Command::Join(node) => self.join(node),
            Command::Given { node, epoch, log } => self.given(node, epoch, &log),
            Command::Tick { node, timer } => self.tick(node, timer.as_deref()),
            Command::Wait { millis } => self.wait(Duration::from_millis(millis)),
            Command::Deliver(flight) => self.deliver(&flight),
            Command::Drop(flight) => self.lose(&flight),
            Command::Duplicate(flight) => self.duplicate(&flight),
            Command::Delay { flight, millis } => self.delay(&flight, Duration::from_millis(millis)),
            Command::Settle(nodes) => self.settle(&nodes),
            Command::Partition(sides) => self.partition(&sides),
            Command::Chain(row) => self.chain(&row),
            Command::Star(hub) => self.star(hub),
            Command::Cut(flight) => self.cut(&flight),
            Command::Heal => {
                cluster.cut.clear();
                cluster.part(|_| false)
            }
            Command::Pause(node) => {
                cluster.living(node)?.is_paused = true;
                Ok(())
            }
            Command::Resume(node) => {
                cluster.living(node)?.is_paused = false;
                cluster.release(node)?;
                cluster.pump(node)
            }
            Command::Crash { node, keeps } => {
                cluster.living(node)?;
                cluster.crash(node, keeps)
            }
            Command::Restart(node) => {
                if cluster.node(node)?.engine.is_some() {
                    return Err(Failure::Senseless(format!("{node} is up")));
                }
                cluster.start(node)?;
                cluster.relink()
            }
            Command::Hold(node) => {
                cluster.node(node)?.disk.is_held = true;
                Ok(())
            }
            Command::Sync(node) => self.sync(node),
            Command::Release(node) => {
                cluster.node(node)?.disk.is_held = false;
                cluster.pump(node)
            }
            Command::Propose { node, commands } => {
                let requests =
                    commands.into_iter().map(|command| Request::Propose(Bytes::from(command)));
                let inputs: Vec<_> = requests.map(|request| self.request(request)).collect();
                self.give(node, inputs)
            }
            Command::Change { node, changes } => self.ask(node, Request::Change(changes)),
            Command::Transfer { node, successor } => self.ask(node, Request::Transfer(successor)),
            Command::Read(node) => self.ask(node, Request::Read),
            Command::Cancel { node, token } => self.give(node, [Input::Cancel(token)]),
            Command::Snapshot(node) => self.snapshot(node),
            Command::Show(nodes) => self.show(nodes),
            Command::Expect { nodes, facts } => self.expect(&nodes, &facts),
        }
    }

    fn tick(&mut self, node: NodeId, timer: Option<&str>) -> Result<(), Failure> {
        let cluster = &mut self.cluster;
        let (timer, due) = cluster.living(node)?.timer(timer)?;
        cluster.now = cluster.now.max(due);
        cluster.living(node)?.timers.remove(&timer);
        self.give(node, [Input::Timer(timer)])
    }

    fn nodes(&mut self, count: u64, options: Options) -> Result<(), Failure> {
        if !self.cluster.nodes.is_empty() {
            return Err(Failure::Senseless("there are nodes already".to_owned()));
        }
        let ids: Vec<NodeId> = (1..=count).map(NodeId).collect();
        self.options = options;
        for id in &ids {
            let config = self.founded(*id, &ids)?;
            self.cluster.add(Node::new(*id, config, Vec::new()));
        }
        ids.iter().try_for_each(|id| self.cluster.start(*id))?;
        self.cluster.relink()?;
        self.cluster.output.clear();
        Ok(())
    }

    fn founded(&self, id: NodeId, founders: &[NodeId]) -> Result<L::Config, Failure> {
        L::founded(id, founders, &self.options, self.rules).map_err(Failure::Senseless)
    }

    /// A new node that waits to be added.
    fn join(&mut self, id: NodeId) -> Result<(), Failure> {
        if self.cluster.nodes.contains_key(&id) {
            return Err(Failure::Senseless(format!("there is {id} already")));
        }
        let config = self.founded(id, &[])?;
        self.cluster.add(Node::new(id, config, Vec::new()));
        self.cluster.start(id)?;
        self.cluster.relink()
    }

    fn given(&mut self, id: NodeId, epoch: Epoch, log: &[Epoch]) -> Result<(), Failure> {
        self.cluster.living(id)?;
        let ids: Vec<NodeId> = self.cluster.nodes.keys().copied().collect();
        let config = self.founded(id, &ids)?;
        let node = Node::new(id, config, L::lived(&ids, epoch, batches(log)));
        self.cluster.living(id)?.crash();
        self.cluster.relink()?;
        self.cluster.nodes.insert(id, node);
        self.cluster.start(id)?;
        self.cluster.relink()
    }

    fn give(
        &mut self,
        node: NodeId,
        inputs: impl IntoIterator<Item = Input<L>>,
    ) -> Result<(), Failure> {
        self.cluster.living(node)?.inbox.extend(inputs);
        self.cluster.pump(node)
    }

    fn ask(&mut self, node: NodeId, request: Request) -> Result<(), Failure> {
        let request = self.request(request);
        self.give(node, [request])
    }

    fn request(&mut self, request: Request) -> Input<L> {
        self.requests += 1;
        Input::Request { token: Token(self.requests), request }
    }

    /// Returns the selected links, each with its number of messages in flight.
    fn links(&self, flight: &Flight) -> Result<Vec<(Pair, usize)>, Failure> {
        let meant = |(from, to): Pair| {
            flight.from.is_none_or(|named| named == from)
                && flight.to.is_none_or(|named| named == to)
        };
        let links = self.cluster.links.iter().filter(|(pair, _)| meant(**pair));
        let links = links.map(|(pair, link)| (*pair, link.flight.len()));
        let busy = links
            .filter(|(_, count)| *count > 0 && flight.number.is_none_or(|number| number <= *count));
        let busy: Vec<_> = busy.collect();
        if busy.is_empty() {
            return Err(Failure::Senseless("no such message is in flight".to_owned()));
        }
        Ok(busy)
    }

    fn deliver(&mut self, flight: &Flight) -> Result<(), Failure> {
        for (pair, count) in self.links(flight)? {
            match flight.number {
                Some(number) => self.cluster.deliver(pair, number - 1)?,
                None => self.deliver_first(pair, count)?,
            }
        }
        Ok(())
    }

    fn lose(&mut self, flight: &Flight) -> Result<(), Failure> {
        for (pair, count) in self.links(flight)? {
            let link = self.cluster.links.get_mut(&pair).expect("the link is in this cluster");
            match flight.number {
                Some(number) => drop(link.flight.remove(number - 1)),
                None => drop(link.flight.drain(..count)),
            }
        }
        Ok(())
    }

    fn duplicate(&mut self, flight: &Flight) -> Result<(), Failure> {
        for (pair, count) in self.links(flight)? {
            let positions = flight.number.map_or(0..count, |number| number - 1..number);
            positions.rev().for_each(|position| self.cluster.duplicate(pair, position));
        }
        Ok(())
    }

    fn delay(&mut self, flight: &Flight, time: Duration) -> Result<(), Failure> {
        let until = self.cluster.now + time;
        for (pair, count) in self.links(flight)? {
            let link = self.cluster.links.get_mut(&pair).expect("the link is in this cluster");
            let positions = flight.number.map_or(0..count, |number| number - 1..number);
            link.flight.range_mut(positions).for_each(|flying| flying.not_before = until);
        }
        Ok(())
    }

    /// Closes the links between different sides. Unlisted nodes stay fully connected.
    fn partition(&mut self, sides: &[Vec<NodeId>]) -> Result<(), Failure> {
        for node in sides.iter().flatten() {
            self.cluster.node(*node)?;
        }
        let side = |node| sides.iter().position(|side| side.contains(&node));
        self.cluster
            .part(|(from, to)| matches!((side(from), side(to)), (Some(a), Some(b)) if a != b))
    }

    /// Connects each node in `row` only to its neighbours. Unlisted nodes stay fully connected.
    fn chain(&mut self, row: &[NodeId]) -> Result<(), Failure> {
        for node in row {
            self.cluster.node(*node)?;
        }
        let position = |node| row.iter().position(|named| *named == node);
        self.cluster.part(|(from, to)| {
            matches!((position(from), position(to)), (Some(a), Some(b)) if a.abs_diff(b) > 1)
        })
    }

    /// Closes all links except those of `hub`.
    fn star(&mut self, hub: NodeId) -> Result<(), Failure> {
        self.cluster.node(hub)?;
        self.cluster.part(|(from, to)| from != hub && to != hub)
    }

    fn cut(&mut self, Flight { from, to, .. }: &Flight) -> Result<(), Failure> {
        let meant = |(a, b): &Pair| {
            from.is_none_or(|named| named == *a) && to.is_none_or(|named| named == *b)
        };
        let links: Vec<Pair> = self.cluster.links.keys().copied().filter(meant).collect();
        if links.is_empty() {
            return Err(Failure::Senseless("there is no such link".to_owned()));
        }
        self.cluster.cut.extend(links);
        Ok(())
    }

    /// Syncs the disk, even if the node is paused.
    fn sync(&mut self, node: NodeId) -> Result<(), Failure> {
        let is_paused = self.cluster.living(node)?.is_paused;
        self.cluster.sync(node)?;
        if is_paused {
            return Ok(());
        }
        self.cluster.release(node)?;
        self.cluster.pump(node)
    }

    /// Time passes: messages arrive at once, timers fire as they come due.
    fn wait(&mut self, time: Duration) -> Result<(), Failure> {
        let end = self.cluster.now + time;
        for _ in 0..ENDLESS * ENDLESS {
            self.settle(&[])?;
            let awake = self.cluster.nodes.iter().filter(|(_, node)| !node.is_paused);
            let set = awake
                .flat_map(|(id, node)| node.timers.iter().map(|(timer, due)| (*due, *id, *timer)));
            let next = set.min().filter(|(due, ..)| *due <= end);
            let arrives = self.next_arrival().filter(|at| *at <= end);
            if let Some(at) = arrives.filter(|at| next.is_none_or(|(due, ..)| *at <= due)) {
                self.cluster.now = at;
                continue;
            }
            let Some((due, id, timer)) = next else {
                self.cluster.now = end;
                return Ok(());
            };
            self.cluster.now = self.cluster.now.max(due);
            self.cluster.living(id)?.timers.remove(&timer);
            self.give(id, [Input::Timer(timer)])?;
        }
        Err(Failure::Broken("timers keep firing without time passing".to_owned()))
    }

    /// The arrival time of the next delayed message.
    fn next_arrival(&self) -> Option<Instant> {
        let flying = self.cluster.links.values().flat_map(|link| &link.flight);
        flying.map(|flying| flying.not_before).min()
    }

    fn settle(&mut self, nodes: &[NodeId]) -> Result<(), Failure> {
        let among = |id: &NodeId| nodes.is_empty() || nodes.contains(id);
        for _ in 0..ENDLESS {
            let now = self.cluster.now;
            let links =
                self.cluster.links.iter().filter(|((from, to), _)| among(from) && among(to));
            let ready = |flight: &VecDeque<InFlight<L>>| {
                flight.iter().filter(|flying| flying.not_before <= now).count()
            };
            let busy = links.map(|(pair, link)| (*pair, ready(&link.flight)));
            let busy: Vec<_> = busy.filter(|(_, count)| *count > 0).collect();
            if busy.is_empty() {
                return Ok(());
            }
            for (pair, count) in busy {
                for _ in 0..count {
                    let flight = &self.cluster.links[&pair].flight;
                    let position = flight.iter().position(|flying| flying.not_before <= now);
                    self.cluster.deliver(pair, position.unwrap_or(0))?;
                }
            }
        }
        Err(Failure::Broken(format!("messages are still in flight after {ENDLESS} rounds")))
    }

    fn deliver_first(&mut self, pair: Pair, count: usize) -> Result<(), Failure> {
        (0..count).try_for_each(|_| self.cluster.deliver(pair, 0))
    }

    fn snapshot(&mut self, id: NodeId) -> Result<(), Failure> {
        self.blobs += 1;
        let node = self.cluster.living(id)?;
        let task = node.snapshot.take();
        let task =
            task.ok_or_else(|| Failure::Senseless(format!("{id} has not asked for a snapshot")))?;
        let (index, state) = (node.user.applied(), node.user.commands().clone());
        let size_bytes = state.size_bytes();
        let blob = Blob { id: self.blobs, size_bytes, checksum: 0 };
        node.blobs.insert(blob.id, state);
        self.give(id, [Input::TaskDone { id: task, output: Output::Snapshot { index, blob } }])
    }

    fn show(&mut self, nodes: Vec<NodeId>) -> Result<(), Failure> {
        let all = || self.cluster.nodes.keys().copied().collect();
        for id in if nodes.is_empty() { all() } else { nodes } {
            let text = match &self.cluster.node(id)?.engine {
                None => format!("{id}: down"),
                Some(engine) => {
                    let epochs = epochs(&engine.entries());
                    let epochs: Vec<String> = epochs.iter().map(ToString::to_string).collect();
                    let view = synod_engine::Engine::view(engine);
                    format!("{id}: {view} [{}]", epochs.join(" "))
                }
            };
            self.cluster.print(text);
        }
        Ok(())
    }

    fn expect(&mut self, nodes: &[NodeId], facts: &[Fact]) -> Result<(), Failure> {
        for id in nodes {
            let known = self.cluster.node(*id)?.known();
            for fact in facts {
                let found = fact.found(known.as_ref());
                if found != *fact {
                    let what = format!("{id}: expected {fact}, found {found}");
                    return Err(Failure::Broken(what));
                }
            }
        }
        Ok(())
    }
}

/// Builds entries with these epochs from index 1 on. Each command is the text `index@epoch`.
fn batches(log: &[Epoch]) -> Vec<Batch> {
    let mut first = Index(1);
    let mut batches = Vec::new();
    for run in log.chunk_by(|a, b| a == b) {
        let command = |index| Payload::Command(Bytes::from(format!("{index}@{}", run[0])));
        let payloads: Vec<_> = (first.0..).take(run.len()).map(command).collect();
        let batch = Batch::new(first, run[0], payloads);
        first = batch.last().next();
        batches.push(batch);
    }
    batches
}
