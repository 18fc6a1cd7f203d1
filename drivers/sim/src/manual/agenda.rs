//! The timers and tasks that wait under manual control, and the choice of the next one.

use std::time::Duration;

use synod_engine::{Engine, Input, Invariants, NodeId};

use crate::app::App;
use crate::driver::{AnyInput, Driver};
use crate::node::Node;
use crate::queue::Due;
use crate::sim::Sim;
use crate::workload::Workload;
use crate::world::{Later, World};

/// A timer that is set.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct PendingTimer<T> {
    /// The engine's name for the timer.
    pub timer: T,
    /// The virtual time at which it was set. Zero unless under manual control.
    pub set: Duration,
    /// The virtual time at which it fires.
    pub due: Duration,
}

/// Deferred work of a local user or a client.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct PendingTask {
    /// A number that is unique in the run.
    pub id: u64,
    /// The node that does the work. `None` for a client.
    pub node: Option<NodeId>,
    /// The kind of work, as a noun phrase.
    pub kind: &'static str,
    /// The virtual time at which the work is done.
    pub due: Duration,
}

/// Something that is due. At equal times, the order of the variants decides.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Item {
    Message { position: usize, id: u64 },
    Resume(NodeId),
    Task(u64),
    Timer { id: NodeId, node: u32, position: usize },
}

impl<E, A, I, W> Sim<E, A, I, W>
where
    E: Engine,
    A: App<E>,
    I: Invariants<E>,
    W: Workload<E, A>,
{
    /// The timers that a node has set, in the order of their names.
    pub fn timers(&self, node: NodeId) -> Vec<PendingTimer<E::Timer>> {
        let Some(index) = self.world.index(node) else { return Vec::new() };
        let names = &self.typed.nodes[index as usize].timers;
        let mut timers = Vec::new();
        for (position, timer) in self.nodes[index as usize].timers.all().iter().enumerate() {
            let set = if self.world.manual.is_some() { timer.set } else { 0 };
            timers.push(PendingTimer {
                timer: names[position],
                set: Duration::from_nanos(set),
                due: Duration::from_nanos(timer.due),
            });
        }
        timers
    }

    /// Fires a timer now, whatever its deadline.
    pub fn fire(&mut self, node: NodeId, timer: E::Timer) {
        if let Some(node) = self.world.index(node) {
            self.typed.nodes[node as usize].cancel_timer(&mut self.nodes[node as usize], timer);
            let input = self.typed.payloads.store_input(Input::Timer(timer));
            self.driver().give(node, input);
        }
    }

    /// The waiting tasks, except those of paused nodes, in the order in which they are due.
    pub fn tasks(&self) -> Vec<PendingTask> {
        self.world.tasks(&self.nodes)
    }

    /// Does the work of a task now. Does nothing if there is no such task.
    pub fn finish_task(&mut self, id: u64) {
        self.driver().finish_task(id);
    }

    /// The time at which the next message, task or timer is due. It may be in the past.
    ///
    /// # Panics
    /// Unless under manual control.
    pub fn next_due(&self) -> Option<Duration> {
        self.world.next_item(&self.nodes).map(|(at, _)| Duration::from_nanos(at))
    }

    /// Processes the next message, task or timer if it is due by `end`. Returns whether one was.
    ///
    /// # Panics
    /// Unless under manual control.
    pub fn step_due(&mut self, end: Duration) -> bool {
        self.driver().step_due(end)
    }
}

impl Driver<'_> {
    fn finish_task(&mut self, id: u64) {
        if let Some(due) = self.world.queue.remove(id) {
            self.see_to(due);
        }
    }

    pub(crate) fn step_due(&mut self, end: Duration) -> bool {
        let next =
            self.world.next_item(self.nodes).filter(|(at, _)| Duration::from_nanos(*at) <= end);
        let Some((at, item)) = next else { return false };
        self.world.now = self.world.now.max(at);
        match item {
            Item::Message { id, .. } => self.deliver_message(id),
            Item::Resume(node) => self.resume(node),
            Item::Task(id) => self.finish_task(id),
            Item::Timer { node, position, .. } => {
                self.nodes[node as usize].timers.cancel(Some(position));
                let timer = self.subject.take_timer(node, position);
                self.give(node, AnyInput::Stored(timer));
            }
        }
        true
    }
}

impl World {
    fn tasks(&self, nodes: &[Node]) -> Vec<PendingTask> {
        let mut tasks: Vec<_> = self.runnable_tasks(nodes).collect();
        tasks.sort_by_key(|task| (task.due, task.id));
        tasks
    }

    fn next_item(&self, nodes: &[Node]) -> Option<(u64, Item)> {
        let in_flight = self.manual.iter().flat_map(|manual| &manual.in_flight);
        let messages = in_flight.enumerate().map(|(position, flight)| {
            (flight.due.as_nanos() as u64, Item::Message { position, id: flight.id })
        });
        let tasks = self.runnable_tasks(nodes);
        let tasks = tasks.map(|task| (task.due.as_nanos() as u64, Item::Task(task.id)));
        let nodes = nodes.iter().filter_map(|node| match node.busy_until {
            0 => node.timers.first().map(|(at, position)| {
                (at, Item::Timer { id: node.id, node: node.index, position })
            }),
            until => Some((until, Item::Resume(node.id))),
        });
        messages.chain(tasks).chain(nodes).min().filter(|(at, _)| *at != u64::MAX)
    }

    fn runnable_tasks(&self, nodes: &[Node]) -> impl Iterator<Item = PendingTask> {
        self.queue.iter().filter_map(|(at, id, due)| {
            let (node, kind) = match due {
                Due::Later(slot) => match self.laters.get(slot) {
                    Later::Input { node, .. } => (Some(*node), "the end of a task"),
                    Later::Alarm { node, .. } => (Some(*node), "background work"),
                    Later::Written { node, .. } => (Some(*node), "the end of a disk write"),
                    Later::Call { node, .. } => (Some(*node), "a client's request"),
                    Later::Answer { .. } => (None, "an answer to a client"),
                },
                Due::Client(_) => (None, "a client's next action"),
                Due::Start(node) => (Some(node), "a restart"),
                _ => (None, "a scheduled fault"),
            };
            let state = node.map(|node| &nodes[node as usize]);
            let (node, due) = (state.map(|state| state.id), Duration::from_nanos(at));
            state.is_none_or(|state| state.busy_until == 0).then_some(PendingTask {
                id,
                node,
                kind,
                due,
            })
        })
    }
}
