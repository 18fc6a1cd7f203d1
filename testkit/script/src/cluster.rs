//! The nodes of a script and the links between them.
//!
//! A node processes its inputs immediately, then flushes, and repeats while its own effects produce
//! more inputs. A paused node does so when it is resumed. Sent messages wait in their link.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt::Display;

use synod_consensus::{Event, Scripted, Task};
use synod_engine::{
    Context, Effect, Input, Instant, Invariants, LinkState, Message as _, Narrative, NodeId,
    Position, Scene, Sometimes, Stepped, To, When,
};

use crate::error::Failure;
use crate::node::{Message, Node, spelled};
use crate::user::Commands;

pub(crate) struct Cluster<L: Scripted> {
    pub(crate) nodes: BTreeMap<NodeId, Node<L>>,
    pub(crate) links: BTreeMap<Pair, Link<L>>,
    /// Links closed by a partition. The nodes are notified.
    pub(crate) parted: BTreeSet<Pair>,
    /// Links that drop all messages without notifying either end.
    pub(crate) cut: BTreeSet<Pair>,
    /// Whether messages survive crashes of both ends, with no link notifications.
    pub(crate) has_datagrams: bool,
    pub(crate) now: Instant,
    invariants: L::Invariants,
    sometimes: Sometimes,
    pub(crate) output: Vec<OutputLine>,
    /// The narration so far, if narration is on.
    pub(crate) narrative: Option<Narrative>,
}

/// A directed link: sender and recipient.
pub(crate) type Pair = (NodeId, NodeId);

/// The state of a directed link.
pub(crate) struct Link<L: Scripted> {
    pub(crate) is_open: bool,
    pub(crate) flight: VecDeque<InFlight<L>>,
}

/// A message in flight, with its attached snapshot, if any.
pub(crate) struct InFlight<L: Scripted> {
    pub(crate) message: Message<L>,
    attachment: Option<(u64, Commands)>,
    /// The earliest time of automatic delivery.
    pub(crate) not_before: Instant,
}

/// A line of output.
pub(crate) struct OutputLine {
    pub(crate) text: String,
    /// Whether the line is an event for a local user.
    pub(crate) to_user: bool,
}

impl<L: Scripted> Cluster<L> {
    /// Creates a cluster without nodes.
    pub(crate) fn new() -> Self {
        Self {
            nodes: BTreeMap::new(),
            links: BTreeMap::new(),
            parted: BTreeSet::new(),
            cut: BTreeSet::new(),
            has_datagrams: false,
            now: Instant::START,
            invariants: L::Invariants::default(),
            sometimes: Sometimes::default(),
            output: Vec::new(),
            narrative: None,
        }
    }

    /// Adds a node without starting it.
    pub(crate) fn add(&mut self, node: Node<L>) {
        let id = node.id;
        let pairs = self.nodes.keys().flat_map(|other| [(*other, id), (id, *other)]);
        let link = || Link { is_open: self.has_datagrams, flight: VecDeque::new() };
        self.links.extend(pairs.map(|pair| (pair, link())));
        self.nodes.insert(id, node);
    }

    pub(crate) fn node(&mut self, id: NodeId) -> Result<&mut Node<L>, Failure> {
        self.nodes.get_mut(&id).ok_or_else(|| Failure::Senseless(format!("there is no {id}")))
    }

    /// The node, if it is up.
    pub(crate) fn living(&mut self, id: NodeId) -> Result<&mut Node<L>, Failure> {
        let node = self.node(id)?;
        let down = || Failure::Senseless(format!("{id} is down"));
        if node.engine.is_some() { Ok(node) } else { Err(down()) }
    }

    pub(crate) fn start(&mut self, id: NodeId) -> Result<(), Failure> {
        let node = self.nodes.get_mut(&id).expect("the node is in this cluster");
        let engine = node.start()?;
        self.invariants.recovered(id, engine)?;
        self.pump(id)
    }

    /// Closes these links and no others.
    pub(crate) fn part(&mut self, parted: impl Fn(Pair) -> bool) -> Result<(), Failure> {
        self.parted = self.links.keys().copied().filter(|pair| parted(*pair)).collect();
        self.relink()
    }

    /// Opens and closes links: both ends must be up, and not parted.
    pub(crate) fn relink(&mut self) -> Result<(), Failure> {
        if self.has_datagrams {
            let links = self.links.iter_mut();
            links.for_each(|(pair, link)| link.is_open = !self.parted.contains(pair));
            return Ok(());
        }
        let up = |id: NodeId| self.nodes[&id].engine.is_some();
        let is_connected = |pair: Pair| up(pair.0) && up(pair.1) && !self.parted.contains(&pair);
        let changed: Vec<_> = self
            .links
            .iter()
            .map(|(pair, link)| (*pair, link.is_open, is_connected(*pair)))
            .filter(|(_, was, is)| was != is)
            .map(|(pair, _, is)| (pair, is))
            .collect();
        for (pair, is_open) in &changed {
            let link = self.links.get_mut(pair).expect("the link is in this cluster");
            link.is_open = *is_open;
            link.flight.clear();
        }
        for ((node, peer), is_open) in changed {
            let state = if is_open { LinkState::Opened } else { LinkState::Closed };
            let local = self.nodes.get_mut(&node).expect("the node is in this cluster");
            if !is_open {
                // Cancel held messages for the closed link.
                let to = To::Node(peer);
                local.held.cancel(
                    |held| matches!(held, Effect::Send { to: target, .. } if *target == to),
                );
            }
            if local.engine.is_some() {
                local.inbox.push_back(Input::Link { peer, state });
                self.pump(node)?;
            }
        }
        Ok(())
    }

    /// Delivers the message at index `position` of a link.
    pub(crate) fn deliver(&mut self, pair: Pair, position: usize) -> Result<(), Failure> {
        let link = self.links.get_mut(&pair).expect("the link is in this cluster");
        let Some(InFlight { message, attachment, .. }) = link.flight.remove(position) else {
            return Ok(());
        };
        let node = self.nodes.get_mut(&pair.1).expect("the node is in this cluster");
        node.blobs.extend(attachment);
        node.inbox.push_back(Input::Message { from: pair.0, message });
        self.pump(pair.1)
    }

    /// Inserts a copy of the message at index `position` directly after it.
    pub(crate) fn duplicate(&mut self, pair: Pair, position: usize) {
        let link = self.links.get_mut(&pair).expect("the link is in this cluster");
        if let Some(original) = link.flight.get(position) {
            let InFlight { message, attachment, not_before } = original;
            let (message, attachment) = (message.clone(), attachment.clone());
            let twin = InFlight { message, attachment, not_before: *not_before };
            link.flight.insert(position + 1, twin);
        }
    }

    /// Processes a node's inbox, and any inputs that result, until it is empty.
    pub(crate) fn pump(&mut self, id: NodeId) -> Result<(), Failure> {
        if self.node(id)?.is_paused {
            return Ok(());
        }
        loop {
            while let Some(input) = self.node(id)?.inbox.pop_front() {
                self.step(id, input)?;
            }
            self.step(id, Input::Flush)?;
            if !self.node(id)?.disk.is_held {
                self.sync(id)?;
            }
            self.release(id)?;
            if self.node(id)?.inbox.is_empty() {
                return Ok(());
            }
        }
    }

    fn step(&mut self, id: NodeId, input: Input<L>) -> Result<(), Failure> {
        let now = self.now;
        let node = self.nodes.get_mut(&id).expect("the node is in this cluster");
        let Some(engine) = &mut node.engine else { return Ok(()) };
        let mut effects = Vec::new();
        let before = self.narrative.is_some().then(|| (engine.clone(), input.clone()));
        synod_engine::Engine::step(
            engine,
            &mut Context::new(now, &mut node.random, &mut effects),
            input,
        );
        if let (Some(narrative), Some((before, input))) = (&mut self.narrative, &before) {
            let (effects, after) = (&effects[..], &*engine);
            L::tell(&Scene { node: id, before, input, effects, after }, narrative);
        }
        let stepped = Stepped { node: id, now, effects: &effects, after: engine };
        self.invariants.stepped(&stepped, &mut self.sometimes)?;
        effects.into_iter().try_for_each(|effect| self.take_up(id, effect))
    }

    fn take_up(&mut self, id: NodeId, effect: Effect<L>) -> Result<(), Failure> {
        let now = self.now;
        let others: Vec<NodeId> = self.nodes.keys().copied().filter(|node| *node != id).collect();
        let node = self.nodes.get_mut(&id).expect("the node is in this cluster");
        match effect {
            Effect::Persist(record) => {
                self.output
                    .push(OutputLine { text: format!("{id} writes {record}"), to_user: false });
                node.disk.records.push(record);
            }
            Effect::SetTimer { timer, after } => {
                node.timers.insert(timer, now + after);
            }
            Effect::CancelTimer(timer) => {
                node.timers.remove(&timer);
            }
            Effect::AbortTask(task) => {
                node.snapshot.take_if(|running| *running == task);
                node.held
                    .cancel(|held| matches!(held, Effect::StartTask { id, .. } if *id == task));
            }
            Effect::Send { to: To::Others, message, when } => {
                for to in others {
                    let message = message.clone();
                    self.take_up(id, Effect::Send { to: To::Node(to), message, when })?;
                }
            }
            Effect::Send { to, when: When::Now, .. } if to != To::Node(id) => {
                return self.perform(id, effect);
            }
            Effect::Emit { when: When::Now, .. } | Effect::StartTask { when: When::Now, .. } => {
                return self.perform(id, effect);
            }
            Effect::Send { .. } | Effect::Emit { .. } | Effect::StartTask { .. } => {
                node.held.hold(node.disk.written(), effect);
            }
        }
        Ok(())
    }

    /// Crashes a node. The first `keeps` unsynced records survive.
    pub(crate) fn crash(&mut self, id: NodeId, keeps: usize) -> Result<(), Failure> {
        self.sync_some(id, keeps)?;
        let node = self.living(id)?;
        let lost = &node.disk.records[node.disk.durable..];
        let lost: Vec<String> = lost.iter().map(ToString::to_string).collect();
        node.crash();
        if let Some(narrative) = &mut self.narrative {
            let what = if lost.is_empty() { "nothing" } else { &lost.join("; ") };
            narrative.action(id, format!("crashed, and lost {what} of what it had written"));
        }
        self.relink()
    }

    /// Makes all written records durable.
    pub(crate) fn sync(&mut self, id: NodeId) -> Result<(), Failure> {
        self.sync_some(id, usize::MAX)
    }

    /// Makes up to `most` unsynced records durable.
    fn sync_some(&mut self, id: NodeId, most: usize) -> Result<(), Failure> {
        let node = self.nodes.get_mut(&id).expect("the node is in this cluster");
        let end = node.disk.durable.saturating_add(most).min(node.disk.records.len());
        let newly = node.disk.durable..end;
        node.disk.durable = newly.end;
        for record in &node.disk.records[newly] {
            let effect = Effect::Persist(record.clone());
            self.invariants.performed(id, &effect)?;
        }
        Ok(())
    }

    /// Performs the held effects whose records are durable.
    pub(crate) fn release(&mut self, id: NodeId) -> Result<(), Failure> {
        loop {
            let node = self.nodes.get_mut(&id).expect("the node is in this cluster");
            let durable = Position(node.disk.durable as u64);
            let Some(effect) = node.held.release(durable) else { return Ok(()) };
            self.perform(id, effect)?;
        }
    }

    fn perform(&mut self, id: NodeId, effect: Effect<L>) -> Result<(), Failure> {
        self.invariants.performed(id, &effect)?;
        let node = self.nodes.get_mut(&id).expect("the node is in this cluster");
        match effect {
            Effect::Send { to: To::Node(to), message, .. } if to == id => {
                node.inbox.push_back(Input::Message { from: id, message });
            }
            Effect::Send { to: To::Node(to), message, .. } => self.send(id, to, message),
            Effect::StartTask { id: task, task: Task::Snapshot, .. } => {
                node.snapshot = Some(task);
                self.print(format!("{id} begins snapshot"));
            }
            Effect::StartTask { id: task, task: Task::ReadLog { first, last }, .. } => {
                let output = node.read_log(first, last);
                node.inbox.push_back(Input::TaskDone { id: task, output });
                self.print(format!("{id} reads old log"));
            }
            Effect::Emit { event, .. } => {
                let applied = node.user.take(&event, &node.blobs)?;
                node.inbox.extend(applied.map(|index| Input::Applied(index.0)));
                self.output
                    .push(OutputLine { text: format!("{id} {}", describe(&event)), to_user: true });
            }
            Effect::Send { to: To::Others, .. }
            | Effect::Persist(_)
            | Effect::SetTimer { .. }
            | Effect::CancelTimer(_)
            | Effect::AbortTask(_) => unreachable!("the driver handles this effect immediately"),
        }
        Ok(())
    }

    fn send(&mut self, from: NodeId, to: NodeId, message: Message<L>) {
        let attachment = match message.attachment() {
            None => None,
            Some(blob) => {
                let snapshot = self.nodes[&from].blobs.get(&blob.id).cloned();
                snapshot.map(|snapshot| (blob.id, snapshot))
            }
        };
        let reaches = !self.cut.contains(&(from, to));
        match self.links.get_mut(&(from, to)).filter(|link| link.is_open && reaches) {
            None => self.print(format!("{from} -> {to} {message} (lost)")),
            Some(link) => {
                let text = format!("{from} -> {to} {message}");
                link.flight.push_back(InFlight { message, attachment, not_before: self.now });
                self.print(text);
            }
        }
    }

    pub(crate) fn print(&mut self, text: impl Display) {
        self.output.push(OutputLine { text: text.to_string(), to_user: false });
    }

    /// Runs the invariants that span all nodes.
    pub(crate) fn checkpoint(&mut self) -> Result<(), Failure> {
        let mut up = self.nodes.iter().filter_map(|(id, node)| Some((*id, node.engine.as_ref()?)));
        Ok(self.invariants.checkpoint(&mut up)?)
    }
}

/// Formats an event for the script's output.
fn describe(event: &Event) -> String {
    match event {
        Event::Committed { batch, own } => {
            let entry = |(index, payload)| {
                let command = spelled(payload).unwrap_or_else(|| "no-op".to_owned());
                match own.iter().find(|(at, _)| *at == index) {
                    Some((_, token)) => format!("{command} ({token})"),
                    None => command,
                }
            };
            let entries: Vec<String> = batch.iter().map(entry).collect();
            format!("committed {batch}: {}", entries.join(", "))
        }
        Event::ReadReady { index, tokens } => {
            let tokens: Vec<String> = tokens.iter().map(ToString::to_string).collect();
            format!("ready at {index}: {}", tokens.join(", "))
        }
        Event::Install(_)
        | Event::Refused { .. }
        | Event::Unknown { .. }
        | Event::Transferred { .. }
        | Event::Members(_) => event.to_string(),
        Event::Leadership { .. } => format!("is {event}"),
    }
}
