//! Simulated clients of the store. They write and read a few keys, retry like a client, and record
//! their history.
//!
//! A session has several *lanes*, each with one call at a time, so that commands of one session
//! overtake each other. A lane resends a command under the same number until it gets a response or
//! times out. Some commands are sent twice from the start, to make duplicates common. Reads go to
//! any node, and so do writes if followers forward them. One more client advances the replicated
//! clock, one makes stale reads ([`stale`](super::stale)), some watch
//! ([`watchers`](super::watchers)), and the [`operator`](super::operator) or its
//! [`rivals`](super::rivals) change the members.
//!
//! At the end of a run the clients [close](Clients::close): each key is read once more, to check
//! that acknowledged writes survived.

use std::time::Duration;

use bytes::Bytes;
use synod_check::registers::{Input, Output};
use synod_consensus::{Outcome, Refusal, ReplicatedLog};
use synod_engine::{NodeId, Violation};
use synod_harness::sim::{ClientSet, ClientSettings, OPERATOR, Operator, RIVALS, Rivals};
use synod_kv_core::Store;
use synod_kv_core::message::{Answer, Command, Op, Query, Rejected, Response, Written};
use synod_sim::replicated::{Answer as Reply, Call, Replica};
use synod_sim::{ClientId, Outside, Verdict, Workload};

use super::history::History;
use super::lanes::{Attempts, Lane, Session, Task, write};
use super::operation;
use super::stale::{ONLOOKER, Stale};
use super::watchers::{WATCHERS, Watchers};

type World<'a, L> = Outside<'a, L, Replica<Store>>;

pub struct Clients {
    settings: ClientSettings,
    sessions: Vec<Session>,
    lanes: Vec<Lane>,
    /// The last value read of each key, which a compare-and-swap expects.
    seen: Vec<Option<Bytes>>,
    history: History,
    stale: Stale,
    operator: Option<Operator>,
    rivals: Option<Rivals>,
    watchers: Watchers,
    /// If set, only one lane starts calls, with longer timeouts, so that a lagging cluster can
    /// catch up.
    is_quiet: bool,
    /// The keys that must still be read, last of all; `None` before that.
    closing: Option<Vec<u64>>,
}

const CLOCK: ClientId = ClientId(u32::MAX);
const TICK: Duration = Duration::from_secs(1);
/// Replicated time runs four times as fast as the virtual one, so that sessions expire in short runs.
const TICK_MS: u64 = 4_000;
const LEASE_MS: u64 = 10_000;

impl Clients {
    pub(crate) fn new(settings: ClientSettings) -> Self {
        Self {
            sessions: vec![Session::default(); settings.sessions as usize],
            lanes: vec![Lane::default(); (settings.sessions * settings.lanes) as usize],
            seen: vec![None; settings.keys as usize],
            history: History::default(),
            stale: Stale::default(),
            operator: settings.churn.map(|think| Operator::new(think, settings.arbiters)),
            rivals: settings.rivals.map(Rivals::new),
            watchers: Watchers::new(settings.watchers, settings.keys, settings.value_bytes > 0),
            is_quiet: false,
            closing: None,
            settings,
        }
    }

    /// Stops starting new calls. Pending calls finish, and each key is read once more.
    pub fn close(&mut self) {
        self.quieten();
        self.closing = Some((0..self.settings.keys).collect());
    }

    /// Describes the work that is still outstanding after `close`, if any.
    pub fn missing(&self) -> Option<String> {
        if let Some(missing) = self.operator.as_ref().and_then(Operator::missing) {
            return Some(missing);
        }
        if let Some(key) = self.closing.iter().flatten().next() {
            return Some(format!("key {key} cannot be read"));
        }
        if let Some(busy) = self.lanes.iter().position(|lane| !matches!(lane.task, Task::Rest)) {
            return Some(format!("lane {busy} has no answer"));
        }
        self.watchers.missing(self.history.newest())
    }

    fn session_of(&self, client: ClientId) -> usize {
        (client.0 / self.settings.lanes) as usize
    }

    /// Starts an idle lane's next call, or pauses it.
    fn begin_call<L: ReplicatedLog>(&mut self, world: &mut World<'_, L>, client: ClientId) {
        let session = self.session_of(client);
        let give_up = world.now() + Duration::from_millis(world.rng().between(5_000, 60_000));
        let attempts = |call| Attempts { call, numbers: Vec::new(), refused: 0, give_up };
        let mut key = world.rng().below(self.settings.keys);
        let last = self.closing.as_mut().map(Vec::pop);
        if let Some(last) = last {
            let Some(last) = last else { return self.rest(world, client) };
            key = last;
        }
        // When quiet, alternate reads and writes: both must succeed, and a session that rarely
        // writes expires.
        let drawn = world.rng().chance(self.settings.reads_ppm);
        let reads = if self.is_quiet { self.history.len().is_multiple_of(2) } else { drawn };
        let task = if last.is_some() || reads {
            if world.rng().chance(self.settings.anywhere_ppm) {
                self.lanes[client.0 as usize].node = world.rng().below(1 << 16) as usize;
            }
            let query = Query::Get { key: operation::key(key) };
            let operation =
                self.history.invoke(client, world.now(), Input::Get { key: operation::key(key) });
            Task::Read { key, operation, attempts: attempts(Call::Read(query)) }
        } else if let Some(id) = self.sessions[session].id {
            let (drawn, op) = self.draw_write(world, key);
            let number = self.sessions[session].next_number();
            let answered_below = self.sessions[session].answered_below();
            let command = Command::Write { session: id, number, answered_below, op };
            let operations = self.history.invoke_all(client, world.now(), drawn);
            if world.rng().chance(self.settings.writes_anywhere_ppm) {
                self.lanes[client.0 as usize].node = world.rng().below(1 << 16) as usize;
            }
            Task::Write { session: id, number, operations, attempts: attempts(write(&command)) }
        } else {
            Task::Open(attempts(write(&Command::Open { lease_ms: LEASE_MS })))
        };
        self.lanes[client.0 as usize].task = task;
        self.attempt(world, client);
        let twice = world.rng().chance(self.settings.twice_ppm);
        if twice && matches!(self.lanes[client.0 as usize].task, Task::Write { .. }) {
            self.attempt(world, client);
        }
    }

    /// Draws a write to `key`, sometimes a multi-key transaction. Returns the model inputs and the
    /// store command.
    fn draw_write<L: ReplicatedLog>(&self, world: &mut World<'_, L>, key: u64) -> (Vec<Input>, Op) {
        let (serial, ClientSettings { keys, value_bytes, .. }) =
            (self.history.len(), self.settings);
        let rng = world.rng();
        if keys > 1 && value_bytes == 0 && rng.chance(150_000) {
            let drawn = (serial..).zip(operation::draw_keys(rng, key, keys));
            let drawn: Vec<_> = drawn
                .map(|(serial, key)| {
                    let seen = self.seen[key as usize].clone();
                    operation::draw_part(rng, operation::key(key), (serial, value_bytes), seen)
                })
                .collect();
            let op = operation::txn(&drawn).expect("its parts are puts, on condition or not");
            return (drawn, op);
        }
        let seen = self.seen[key as usize].clone();
        let drawn = operation::draw_write(rng, operation::key(key), (serial, value_bytes), seen);
        let drawn = vec![drawn];
        let txn = operation::txn(&drawn).filter(|_| rng.chance(200_000));
        let op = txn.or_else(|| operation::op(&drawn[0])).expect("a write was drawn");
        (drawn, op)
    }

    /// Sends the lane's call, once more if it was sent before.
    fn attempt<L: ReplicatedLog>(&mut self, world: &mut World<'_, L>, client: ClientId) {
        let nodes = world.nodes().len();
        let timeout = Duration::from_millis(world.rng().between(150, 900));
        let timeout = if self.closing.is_none() && self.is_quiet { 10 * timeout } else { timeout };
        let lane = &mut self.lanes[client.0 as usize];
        let node = world.nodes()[lane.node % nodes];
        lane.due = world.now() + timeout;
        let Some(attempts) = lane.attempts() else { return };
        let call = attempts.call.clone();
        attempts.numbers.push(world.call(client, node, call));
        world.wake(client, timeout);
    }

    /// The lane is done with its call and rests for a while: usually a moment, seldom so long that
    /// its session may expire.
    fn rest<L: ReplicatedLog>(&mut self, world: &mut World<'_, L>, client: ClientId) {
        let most = if world.rng().chance(10_000) { TICK * 10 } else { self.settings.think };
        let least = Duration::from_millis(u64::from(self.is_quiet));
        let pause = least + Duration::from_nanos(world.rng().below(most.as_nanos() as u64 + 1));
        let lane = &mut self.lanes[client.0 as usize];
        lane.task = Task::Rest;
        lane.due = world.now() + pause;
        world.wake(client, pause);
    }

    fn give_up<L: ReplicatedLog>(&mut self, world: &mut World<'_, L>, client: ClientId) {
        let session = self.session_of(client);
        match &self.lanes[client.0 as usize].task {
            Task::Rest | Task::Open(_) => {}
            Task::Write { session: id, number, operations, attempts } => {
                self.sessions[session].settle(*id, *number);
                if attempts.refused == attempts.numbers.len() {
                    self.history.forget(operations.clone());
                } else {
                    world.reached("write of unknown fate");
                }
            }
            Task::Read { operation, key, .. } => {
                self.history.forget([*operation]);
                self.closing.iter_mut().for_each(|keys| keys.push(*key));
            }
        }
        self.rest(world, client);
    }

    /// The store answered a command of the lane.
    fn written<L: ReplicatedLog>(
        &mut self,
        world: &mut World<'_, L>,
        client: ClientId,
        response: Response,
    ) {
        let session = self.session_of(client);
        let now = world.now();
        let lane = &mut self.lanes[client.0 as usize];
        match (&mut lane.task, &response) {
            (Task::Open(_), Response::Opened { session: id, .. }) => {
                self.sessions[session] = Session { id: Some(*id), ..Session::default() };
                return self.rest(world, client);
            }
            (
                Task::Write { session: id, number, operations, attempts },
                Response::Written(written),
            ) => {
                if matches!(written, Written::Stored { .. }) {
                    world.reached("write acknowledged");
                }
                if operations.len() > 1 {
                    world.reached("transaction over several keys");
                }
                if let Err(violation) = self.history.written(operations.clone(), now, written) {
                    return world.violated(violation);
                }
                self.sessions[session].settle(*id, *number);
                lane.settled = Some((attempts.numbers.clone(), response));
                return self.rest(world, client);
            }
            (Task::Write { session: id, attempts, .. }, Response::Rejected(rejected)) => {
                attempts.refused += 1;
                if *rejected == Rejected::NoSession {
                    world.reached("session expired");
                    self.sessions[session].id.take_if(|open| open == id);
                }
            }
            _ => {}
        }
        self.give_up(world, client);
    }

    /// The store answered a read.
    fn read<L: ReplicatedLog>(
        &mut self,
        world: &mut World<'_, L>,
        key: u64,
        operation: usize,
        answer: Answer,
    ) {
        let Answer::Value { revision: now_at, entry } = answer else { return };
        let found =
            entry.iter().try_for_each(|entry| self.stale.found(&operation::key(key), entry));
        let revision = entry.as_ref().map(|entry| entry.mod_revision);
        let value = entry.map(|entry| entry.value);
        self.seen[key as usize].clone_from(&value);
        let output = Output::Value { value, revision };
        let checked =
            found.and_then(|()| self.history.read(operation, world.now(), now_at, output));
        checked.unwrap_or_else(|violation| world.violated(violation));
    }

    /// A duplicate of a settled command was answered: by the same answer, or not at all.
    fn answered_again<L: ReplicatedLog>(
        &self,
        world: &mut World<'_, L>,
        client: ClientId,
        call: u64,
        response: &Response,
    ) {
        let Some((numbers, settled)) = &self.lanes[client.0 as usize].settled else { return };
        if !numbers.contains(&call) {
            return;
        }
        world.reached("duplicate client command");
        let is_same = response == settled
            || matches!(
                response,
                Response::Rejected(Rejected::AlreadyAnswered | Rejected::NoSession)
            );
        if !is_same {
            let detail = format!("client {} got {settled:?}, then {response:?}", client.0);
            world.violated(Violation { invariant: "Exactly Once", detail });
        }
    }

    /// This copy of the call did nothing: asks the leader, or the next node.
    fn refused<L: ReplicatedLog>(
        &mut self,
        world: &mut World<'_, L>,
        client: ClientId,
        leader: Option<NodeId>,
    ) {
        let hint = leader.and_then(|node| world.nodes().iter().position(|known| *known == node));
        let lane = &mut self.lanes[client.0 as usize];
        lane.node = hint.unwrap_or(lane.node + 1);
        lane.is_directed = true;
        let soon = Duration::from_millis(world.rng().between(1, 60));
        lane.due = world.now() + soon;
        world.wake(client, soon);
    }
}

impl ClientSet for Clients {
    fn quieten(&mut self) {
        self.is_quiet = true;
        self.operator.iter_mut().for_each(Operator::close);
        self.rivals.iter_mut().for_each(Rivals::close);
    }

    fn close(&mut self) {
        Self::close(self);
    }

    fn missing(&self) -> Option<String> {
        Self::missing(self)
    }

    fn may_change_members(&self) -> bool {
        self.rivals.is_some() || self.operator.as_ref().is_some_and(Operator::may_change_members)
    }

    fn counts(&self, node: NodeId) -> bool {
        self.operator.as_ref().is_none_or(|operator| operator.counts(node))
    }

    fn asked(&self) -> usize {
        self.history.len()
    }

    fn unanswered_since(&self, first: usize) -> Option<String> {
        self.history.unanswered_since(first)
    }
}

impl<L: ReplicatedLog> Workload<L, Replica<Store>> for Clients {
    fn begin(&mut self, world: &mut World<'_, L>) {
        world.wake(CLOCK, TICK);
        world.wake(ONLOOKER, TICK);
        if self.operator.is_some() {
            Operator::begin(world);
        }
        self.rivals.iter_mut().for_each(|rivals| rivals.begin(world));
        self.watchers.begin(world);
        for lane in 0..self.lanes.len() as u32 {
            self.lanes[lane as usize].node = lane as usize;
            self.rest(world, ClientId(lane));
        }
    }

    fn woken(&mut self, world: &mut World<'_, L>, client: ClientId) {
        if client == CLOCK {
            let tick = write(&Command::Tick { elapsed_ms: TICK_MS });
            for node in world.nodes().to_vec() {
                world.call(CLOCK, node, tick.clone());
            }
            // Tick less often at the end, so that a node with a slow disk can catch up.
            let pause = if self.is_quiet { 10 * TICK } else { TICK };
            return world.wake(CLOCK, pause);
        }
        if client == OPERATOR {
            return self.operator.iter_mut().for_each(|operator| operator.woken(world));
        }
        if client == ONLOOKER {
            return self.stale.look(world, self.settings.keys);
        }
        if client.0 >= WATCHERS {
            return self.watchers.woken(world, client);
        }
        if client.0 >= RIVALS {
            return self.rivals.iter_mut().for_each(|rivals| rivals.woken(world, client));
        }
        let now = world.now();
        let lane = &mut self.lanes[client.0 as usize];
        if now < lane.due {
            return;
        }
        match lane.attempts() {
            None if self.is_quiet && self.closing.is_none() && client.0 > 0 => {
                self.rest(world, client);
            }
            None => self.begin_call(world, client),
            Some(attempts) if now >= attempts.give_up => self.give_up(world, client),
            Some(_) => {
                if !std::mem::take(&mut lane.is_directed) {
                    lane.node += 1;
                }
                self.attempt(world, client);
            }
        }
    }

    fn answered(
        &mut self,
        world: &mut World<'_, L>,
        client: ClientId,
        call: u64,
        reply: Reply<Response, Answer>,
    ) {
        if client == CLOCK {
            return;
        }
        if client == OPERATOR {
            return self.operator.iter_mut().for_each(|it| it.answered(world, call, reply.clone()));
        }
        if (RIVALS..WATCHERS).contains(&client.0) {
            return self.rivals.iter_mut().for_each(|it| it.answered(world, client, &reply));
        }
        if let Reply::Stale { applied, answer, .. } = reply {
            if client != ONLOOKER {
                let checked = self.watchers.on_answer(world, client, call, answer);
                return checked.unwrap_or_else(|violation| world.violated(violation));
            }
            world.reached("stale read answered");
            let checked = self.stale.on_answer(call, applied, &answer, self.history.len());
            return checked.unwrap_or_else(|violation| world.violated(violation));
        }
        let lane = &mut self.lanes[client.0 as usize];
        let is_current = lane.attempts().is_some_and(|attempts| attempts.numbers.contains(&call));
        match reply {
            Reply::Written(Outcome::Done(response)) if is_current => {
                self.written(world, client, response);
            }
            Reply::Written(Outcome::Done(response)) => {
                self.answered_again(world, client, call, &response);
            }
            Reply::Read(Outcome::Done(answer)) if is_current => {
                if let Task::Read { key, operation, .. } = lane.task {
                    self.read(world, key, operation, answer);
                }
                self.rest(world, client);
            }
            Reply::Written(Outcome::Refused(refusal)) | Reply::Read(Outcome::Refused(refusal))
                if is_current =>
            {
                if let Some(attempts) = lane.attempts() {
                    attempts.refused += 1;
                }
                let leader = match refusal {
                    Refusal::NotLeader { leader } => leader,
                    _ => None,
                };
                self.refused(world, client, leader);
            }
            Reply::Written(_)
            | Reply::Read(_)
            | Reply::Changed(_)
            | Reply::Transferred(_)
            | Reply::Stale { .. }
            | Reply::Status { .. } => {}
        }
    }

    fn finish(&mut self) -> Verdict {
        match self.watchers.check(&self.history) {
            Ok(()) => self.history.check_history(),
            Err(violation) => Verdict::Violated(violation),
        }
    }
}
