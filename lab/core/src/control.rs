//! The commands that act on a cluster, and their translation into moves.

mod parse;

use std::time::Duration;

use synod_engine::NodeId;
use synod_error::{ErrorMessage, message};

use crate::cluster::{Cluster, Flight};
use crate::condition::Condition;
use crate::error::Error;
use crate::moves::Move;
use crate::words::Links;

/// Limit on the rounds of deliveries in `settle`.
const MAX_ROUNDS: usize = 1_000;
/// Limit on the steps of `step` and `run`, and on the timers and tasks of `wait`.
const MAX_WAKEUPS: u64 = 1_000_000;
/// Limit on the steps of `run until`.
const MAX_SEARCH_STEPS: u64 = 20_000;

/// Performs moves on a cluster. A session remembers them, and a script prints their effects.
pub trait Stepper {
    fn cluster(&self) -> &dyn Cluster;

    /// Performs one move.
    /// Errors: the move is impossible, or the run must end.
    fn perform(&mut self, next: Move) -> Result<(), Error>;

    /// Moves the time forward, without processing what becomes due.
    fn advance_to(&mut self, time: Duration);

    /// The time of the step that [`forward`](Self::forward) would perform.
    fn next_time(&self) -> Option<Duration> {
        self.cluster().next_due()
    }

    /// Performs the next step that needs no command. Returns false if there is none.
    /// Errors: the run must end.
    fn forward(&mut self) -> Result<bool, Error> {
        match self.next_time() {
            Some(_) => self.perform(Move::Due).map(|()| true),
            None => Ok(false),
        }
    }
}

/// A command that acts on a cluster.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum Control {
    Move(Move),
    /// One move for each selected message.
    Messages(Verb, Selection),
    Timer {
        node: NodeId,
        /// The timer's name. `None` selects the only timer that is set.
        name: Option<String>,
        /// Whether time first advances to the timer's deadline.
        waits: bool,
    },
    /// Delivers messages among these nodes, or all, until none is in flight.
    Settle(Vec<NodeId>),
    /// Lets time pass, and settles before each timer and task.
    Wait(Duration),
    /// Performs this number of steps in the order in which they are due.
    Step(u64),
    /// Performs the steps that are due within this time.
    Run(Duration),
    /// Performs steps until the condition holds.
    RunUntil(Condition),
    /// Moves the time forward to this instant.
    Clock(Duration),
    /// Fails unless the condition holds.
    Expect(Condition),
}

#[derive(Clone, Copy, Debug)]
pub enum Verb {
    Deliver,
    Drop,
    Duplicate,
    Delay(Duration),
}

/// Messages in flight. The default selects all.
#[derive(Clone, Debug, Default)]
pub struct Selection {
    id: Option<u64>,
    links: Links,
    kind: Option<String>,
    /// The position among the matching messages of each link, from 1.
    position: Option<u64>,
}

impl Control {
    /// Performs the moves of this command.
    /// Errors: the first error. Earlier moves are not undone.
    pub fn run(&self, stepper: &mut dyn Stepper) -> Result<(), Error> {
        match self {
            Self::Move(next) => stepper.perform(next.clone()),
            Self::Messages(verb, selection) => {
                let ids = selection.among(stepper.cluster());
                if ids.is_empty() {
                    return Err("no such message is in flight".into());
                }
                for_each_message(stepper, &ids, *verb)
            }
            Self::Timer { node, name, waits } => {
                let (name, due) = find_timer(stepper.cluster(), *node, name.as_deref())?;
                if *waits {
                    stepper.advance_to(due);
                }
                stepper.perform(Move::Fire(*node, name))
            }
            Self::Settle(nodes) => settle(stepper, nodes),
            Self::Wait(time) => wait(stepper, *time),
            Self::Step(count) => run_while(stepper, &|steps, _| steps < *count),
            Self::Run(time) => {
                let end = stepper.cluster().now() + *time;
                run_while(stepper, &|_, next| next <= end)?;
                stepper.advance_to(end);
                Ok(())
            }
            Self::RunUntil(condition) => run_until(stepper, condition),
            Self::Clock(time) if *time < stepper.cluster().now() => {
                Err("the clock cannot go back; use back or goto".into())
            }
            Self::Clock(time) => {
                stepper.advance_to(*time);
                Ok(())
            }
            Self::Expect(condition) => match condition.mismatch(stepper.cluster())? {
                None => Ok(()),
                Some(mismatch) => Err(Error::unexpected(mismatch)),
            },
        }
    }
}

impl Selection {
    /// The ids of the selected messages, link by link.
    fn among(&self, cluster: &dyn Cluster) -> Vec<u64> {
        let mut flights = by_link(cluster);
        flights.retain(|flight| {
            self.id.is_none_or(|id| id == flight.id)
                && self.links.contains(flight.from, flight.to)
                && self.kind.as_ref().is_none_or(|kind| *kind == cluster.contents(flight.id).0)
        });
        let links = flights.chunk_by(|a, b| (a.from, a.to) == (b.from, b.to));
        let numbered = links.flat_map(|link| (1..).zip(link));
        let chosen = numbered.filter(|(at, _)| self.position.is_none_or(|wanted| wanted == *at));
        chosen.map(|(_, flight)| flight.id).collect()
    }
}

fn by_link(cluster: &dyn Cluster) -> Vec<Flight> {
    let mut flights = cluster.flights();
    flights.sort_by_key(|flight| (flight.from, flight.to));
    flights
}

fn for_each_message(stepper: &mut dyn Stepper, ids: &[u64], verb: Verb) -> Result<(), Error> {
    for &id in ids {
        // An earlier move may have closed the message's link.
        if stepper.cluster().flights().iter().any(|flight| flight.id == id) {
            stepper.perform(match verb {
                Verb::Deliver => Move::Deliver(id),
                Verb::Drop => Move::Drop(id),
                Verb::Duplicate => Move::Duplicate(id),
                Verb::Delay(time) => Move::Delay(id, time),
            })?;
        }
    }
    Ok(())
}

/// The name and the deadline of the timer called `name`, or of the only one that is set.
fn find_timer(
    cluster: &dyn Cluster,
    node: NodeId,
    name: Option<&str>,
) -> Result<(String, Duration), ErrorMessage> {
    cluster.require_up(node)?;
    let timers = cluster.timers(node);
    let mut matching = timers.iter().filter(|timer| name.is_none_or(|name| timer.name == name));
    if let (Some(timer), None) = (matching.next(), matching.next()) {
        return Ok((timer.name.clone(), timer.due));
    }
    let names: Vec<&str> = timers.iter().map(|timer| &timer.name[..]).collect();
    Err(message!("which timer? {node} has set [{}]", names.join(", ")))
}

fn settle(stepper: &mut dyn Stepper, nodes: &[NodeId]) -> Result<(), Error> {
    nodes.iter().try_for_each(|node| stepper.cluster().require(*node))?;
    let is_among = |node| nodes.is_empty() || nodes.contains(&node);
    for _ in 0..MAX_ROUNDS {
        let now = stepper.cluster().now();
        let ready = by_link(stepper.cluster()).into_iter().filter(|flight| {
            is_among(flight.from)
                && is_among(flight.to)
                && (!flight.is_delayed || flight.due <= now)
        });
        let ids: Vec<u64> = ready.map(|flight| flight.id).collect();
        if ids.is_empty() {
            return Ok(());
        }
        for_each_message(stepper, &ids, Verb::Deliver)?;
    }
    Err(Error::unexpected(format!("messages are still in flight after {MAX_ROUNDS} rounds")))
}

/// Performs steps while `goes_on` accepts their number so far and the time of the next one.
fn run_while(
    stepper: &mut dyn Stepper,
    goes_on: &dyn Fn(u64, Duration) -> bool,
) -> Result<(), Error> {
    for steps in 0..MAX_WAKEUPS {
        if !stepper.next_time().is_some_and(|next| goes_on(steps, next)) || !stepper.forward()? {
            return Ok(());
        }
    }
    Err(format!("a command takes fewer than {MAX_WAKEUPS} steps").into())
}

fn run_until(stepper: &mut dyn Stepper, condition: &Condition) -> Result<(), Error> {
    let mut steps = 0;
    while let Some(mismatch) = condition.mismatch(stepper.cluster())? {
        if steps == MAX_SEARCH_STEPS || !stepper.forward()? {
            return Err(Error::unexpected(format!("after {steps} steps: {mismatch}")));
        }
        steps += 1;
    }
    Ok(())
}

fn wait(stepper: &mut dyn Stepper, time: Duration) -> Result<(), Error> {
    let end = stepper.cluster().now() + time;
    for _ in 0..MAX_WAKEUPS {
        settle(stepper, &[])?;
        let Some(due) = stepper.cluster().next_due().filter(|due| *due <= end) else {
            stepper.advance_to(end);
            return Ok(());
        };
        if stepper.cluster().flights().iter().any(|flight| flight.due == due) {
            stepper.advance_to(due);
        } else {
            stepper.perform(Move::Due)?;
        }
    }
    Err(Error::unexpected(format!("wait gave up after {MAX_WAKEUPS} timers")))
}
