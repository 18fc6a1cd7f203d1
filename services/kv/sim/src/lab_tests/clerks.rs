//! The clients of lab 3. Each clerk makes one call at a time and retries at each node in turn,
//! without limit.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use synod_check::registers::{Input, Output};
use synod_consensus::{Outcome, Refusal, ReplicatedLog};
use synod_engine::{NodeId, Violation};
use synod_kv_core::Store;
use synod_kv_core::message::{Answer, Command, Query, Response, SessionId};
use synod_sim::replicated::{Answer as Reply, Call, Replica};
use synod_sim::{ClientId, Outside, Rng, Verdict, Workload};

use crate::history::History;
use crate::lanes::write;
use crate::operation::op;

type World<'a, L> = Outside<'a, L, Replica<Store>>;

/// Timeout after which a clerk tries the next node.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(200);
/// Pause after a refusal.
const PAUSE: Duration = Duration::from_millis(20);

/// The background activity of clerks without explicit requests.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Habit {
    /// No calls.
    Rest,
    /// Append to their own keys, and read them.
    OwnKeys,
    /// Append to and read any clerk's key, and sometimes overwrite it.
    AnyKey,
}

/// All clerks of a run, shared by the scenario and the simulation.
#[derive(Clone)]
pub(super) struct Clerks(Rc<RefCell<Shared>>);

struct Shared {
    clerks: Vec<Clerk>,
    habit: Habit,
    history: History,
}

#[derive(Default)]
struct Clerk {
    /// The reachable nodes. Empty means all.
    reaches: Vec<NodeId>,
    /// Index of the current node among the reachable ones.
    node: usize,
    session: Option<SessionId>,
    number: u64,
    asked: VecDeque<Input>,
    busy: Option<Busy>,
    /// Wake-ups before this time are stale.
    due: Duration,
    /// Number of background writes.
    appended: u64,
    answer: Option<Output>,
}

/// A call and its repetitions.
struct Busy {
    call: Call<Query>,
    numbers: Vec<u64>,
    /// The call's index in the history. `None` for opening a session.
    operation: Option<usize>,
}

pub(super) fn key_of(clerk: usize) -> Bytes {
    Bytes::from(format!("k{clerk}"))
}

/// The value of a clerk's append with this number.
pub(super) fn part(clerk: usize, number: u64) -> String {
    format!("({clerk}.{number})")
}

impl Clerks {
    pub(super) fn new(count: usize) -> Self {
        let clerks = (0..count).map(|node| Clerk { node, ..Clerk::default() }).collect();
        let shared = Shared { clerks, habit: Habit::Rest, history: History::default() };
        Self(Rc::new(RefCell::new(shared)))
    }

    pub(super) fn count(&self) -> usize {
        self.0.borrow().clerks.len()
    }

    pub(super) fn ask(&self, clerk: usize, input: Input) {
        let clerk = &mut self.0.borrow_mut().clerks[clerk];
        clerk.answer = None;
        clerk.asked.push_back(input);
    }

    /// The answer to the last call that a clerk was asked to make, once it is there.
    pub(super) fn answer(&self, clerk: usize) -> Option<Output> {
        let clerk = &self.0.borrow().clerks[clerk];
        clerk.answer.clone().filter(|_| clerk.is_idle())
    }

    /// A clerk can reach only these nodes from here on; all, if none is named.
    pub(super) fn reaches(&self, clerk: usize, nodes: &[NodeId]) {
        self.0.borrow_mut().clerks[clerk].reaches = nodes.to_vec();
    }

    pub(super) fn turn_to(&self, habit: Habit) {
        self.0.borrow_mut().habit = habit;
    }

    /// Number of background writes of a clerk.
    pub(super) fn appended(&self, clerk: usize) -> u64 {
        self.0.borrow().clerks[clerk].appended
    }
}

impl Clerk {
    fn is_idle(&self) -> bool {
        self.busy.is_none() && self.asked.is_empty()
    }

    /// The call for this input, made with the next number.
    fn call(&mut self, session: SessionId, input: &Input) -> Call<Query> {
        let Some(op) = op(input) else {
            return Call::Read(Query::Get { key: input.key().clone() });
        };
        self.number += 1;
        let number = self.number;
        write(&Command::Write { session, number, answered_below: number, op })
    }
}

impl Shared {
    /// Draws a clerk's next background call.
    fn by_habit(&mut self, clerk: usize, rng: &mut Rng) -> Option<Input> {
        let count = self.clerks.len() as u64;
        let key = match self.habit {
            Habit::Rest => return None,
            Habit::OwnKeys => key_of(clerk),
            Habit::AnyKey => key_of(rng.below(count) as usize),
        };
        if rng.chance(500_000) {
            let number = self.clerks[clerk].appended;
            self.clerks[clerk].appended += 1;
            return Some(Input::Append { key, value: part(clerk, number).into() });
        }
        if self.habit == Habit::AnyKey && rng.chance(100_000) {
            let number = self.clerks[clerk].appended;
            self.clerks[clerk].appended += 1;
            return Some(Input::Put { key, value: part(clerk, number).into() });
        }
        Some(Input::Get { key })
    }

    /// Starts the clerk's next call, or schedules another check.
    fn turn<L: ReplicatedLog>(&mut self, world: &mut World<'_, L>, client: ClientId) {
        let place = client.0 as usize;
        let has_work = !self.clerks[place].asked.is_empty() || self.habit != Habit::Rest;
        if self.clerks[place].busy.is_some() || !has_work {
            return self.later(world, client, PAUSE / 2);
        }
        let Some(session) = self.clerks[place].session else {
            let open = write(&Command::Open { lease_ms: 3_600_000 });
            return self.begin(world, client, open, None);
        };
        let asked = self.clerks[place].asked.pop_front();
        let Some(input) = asked.or_else(|| self.by_habit(place, world.rng())) else { return };
        let call = self.clerks[place].call(session, &input);
        let operation = self.history.invoke(client, world.now(), input);
        self.begin(world, client, call, Some(operation));
    }

    fn begin<L: ReplicatedLog>(
        &mut self,
        world: &mut World<'_, L>,
        client: ClientId,
        call: Call<Query>,
        operation: Option<usize>,
    ) {
        let busy = Busy { call, numbers: Vec::new(), operation };
        self.clerks[client.0 as usize].busy = Some(busy);
        self.send(world, client);
    }

    /// Sends the call, once more if it was sent before.
    fn send<L: ReplicatedLog>(&mut self, world: &mut World<'_, L>, client: ClientId) {
        let clerk = &mut self.clerks[client.0 as usize];
        let nodes = if clerk.reaches.is_empty() { world.nodes() } else { &clerk.reaches };
        let node = nodes[clerk.node % nodes.len()];
        if let Some(busy) = &mut clerk.busy {
            busy.numbers.push(world.call(client, node, busy.call.clone()));
        }
        self.later(world, client, REQUEST_TIMEOUT);
    }

    fn later<L: ReplicatedLog>(
        &mut self,
        world: &mut World<'_, L>,
        client: ClientId,
        after: Duration,
    ) {
        self.clerks[client.0 as usize].due = world.now() + after;
        world.wake(client, after);
    }

    /// Handles a refusal, following the leader hint if there is one.
    fn refused<L: ReplicatedLog>(
        &mut self,
        world: &mut World<'_, L>,
        client: ClientId,
        refusal: Refusal,
    ) {
        let clerk = &mut self.clerks[client.0 as usize];
        let nodes = if clerk.reaches.is_empty() { world.nodes() } else { &clerk.reaches };
        let leader = match refusal {
            Refusal::NotLeader { leader } => leader,
            _ => None,
        };
        let hint = leader.and_then(|leader| nodes.iter().position(|node| *node == leader));
        // The wake-up advances to the next node, so point just before the leader.
        clerk.node = hint.map_or(clerk.node, |hint| hint + nodes.len() - 1);
        self.later(world, client, PAUSE);
    }

    /// A call is done, or a session open.
    fn done<L: ReplicatedLog>(
        &mut self,
        world: &mut World<'_, L>,
        client: ClientId,
        reply: Reply<Response, Answer>,
    ) -> Result<(), Violation> {
        let (clerk, now) = (&mut self.clerks[client.0 as usize], world.now());
        let operation = clerk.busy.take().and_then(|busy| busy.operation);
        match (operation, reply) {
            (None, Reply::Written(Outcome::Done(Response::Opened { session, .. }))) => {
                clerk.session = Some(session);
            }
            (Some(call), Reply::Written(Outcome::Done(Response::Written(written)))) => {
                clerk.answer = Some(Output::Written { revision: written.revision() });
                self.history.written(call..call + 1, now, &written)?;
            }
            (Some(call), Reply::Read(Outcome::Done(Answer::Value { revision, entry }))) => {
                let output = Output::Value {
                    revision: entry.as_ref().map(|entry| entry.mod_revision),
                    value: entry.map(|entry| entry.value),
                };
                clerk.answer = Some(output.clone());
                self.history.read(call, now, revision, output)?;
            }
            (_, reply) => {
                let detail = format!("clerk {}: {reply:?}", client.0);
                return Err(Violation { invariant: "Clerks Are Served", detail });
            }
        }
        if self.habit == Habit::Rest {
            self.turn(world, client);
        } else {
            // Scale the pause so that the total load does not grow with the number of clerks.
            let most = PAUSE * self.clerks.len().div_ceil(5) as u32;
            let thinks = world.rng().duration(Duration::ZERO, most);
            self.later(world, client, thinks);
        }
        Ok(())
    }
}

impl<L: ReplicatedLog> Workload<L, Replica<Store>> for Clerks {
    fn begin(&mut self, world: &mut World<'_, L>) {
        let mut shared = self.0.borrow_mut();
        (0..shared.clerks.len() as u32).for_each(|clerk| shared.turn(world, ClientId(clerk)));
    }

    fn woken(&mut self, world: &mut World<'_, L>, client: ClientId) {
        let mut shared = self.0.borrow_mut();
        let clerk = &mut shared.clerks[client.0 as usize];
        if world.now() < clerk.due {
            return;
        }
        if clerk.busy.is_some() {
            clerk.node += 1;
            shared.send(world, client);
        } else {
            shared.turn(world, client);
        }
    }

    fn answered(
        &mut self,
        world: &mut World<'_, L>,
        client: ClientId,
        call: u64,
        reply: Reply<Response, Answer>,
    ) {
        let mut shared = self.0.borrow_mut();
        let Some(clerk) = shared.clerks.get_mut(client.0 as usize) else { return };
        if !clerk.busy.as_ref().is_some_and(|busy| busy.numbers.contains(&call)) {
            return;
        }
        match reply {
            Reply::Written(Outcome::Refused(refusal)) | Reply::Read(Outcome::Refused(refusal)) => {
                shared.refused(world, client, refusal);
            }
            Reply::Written(Outcome::Unknown) | Reply::Read(Outcome::Unknown) => {
                shared.later(world, client, PAUSE);
            }
            reply => {
                let done = shared.done(world, client, reply);
                done.unwrap_or_else(|violation| world.violated(violation));
            }
        }
    }

    fn finish(&mut self) -> Verdict {
        self.0.borrow_mut().history.check_history()
    }
}
