//! The master's environment: chunk servers, clients, and a network that delays, reorders and loses
//! messages. Future events are closures.

use std::collections::BTreeMap;
use std::time::Duration;

use synod_chunks::{Handle, Stamp};
use synod_consensus::Outcome;
use synod_engine::{NodeId, Without};
use synod_namespace::{Answer, Command, Entry, Error, Query, Response, Roster};
use synod_raft::Raft;
use synod_sim::replicated::{self, Call};
use synod_sim::{ClientId, Dice, Outside, Workload};

use crate::judge::Judge;
use crate::servers::ChunkServer;
use crate::simulation::Master;

pub(crate) type Then<T> = Box<dyn FnOnce(&mut World, T)>;
type Told = replicated::Answer<Response, Result<Answer, Error>>;

pub(crate) struct World {
    pub(crate) rules: Without,
    pub(crate) dice: Dice,
    /// No more faults, and no new work.
    pub(crate) is_calm: bool,
    pub(crate) servers: BTreeMap<NodeId, ChunkServer>,
    pub(crate) roster: Roster,
    /// Every stamp that was ever prepared, committed or not.
    pub(crate) stamps: BTreeMap<Handle, Vec<Stamp>>,
    pub(crate) judge: Judge,
    pub(crate) points: Vec<&'static str>,
    numbers: u32,
    timers: BTreeMap<u32, Then<()>>,
    /// Requests that are retried until the master answers, and the simulator's calls for them.
    asking: BTreeMap<u32, (Call<Query>, Then<Told>)>,
    calls: BTreeMap<u64, NodeId>,
    leader: NodeId,
    new_timers: Vec<(u32, u64)>,
    new_calls: Vec<(u32, NodeId, Call<Query>)>,
}

impl World {
    pub(crate) fn new(seed: u64, rules: Without) -> Self {
        let members = (1..=3 + seed % 3).map(NodeId);
        Self {
            rules,
            dice: Dice::new(seed),
            is_calm: false,
            servers: members.clone().map(|id| (id, ChunkServer::default())).collect(),
            // The other runs are upgraded at some point, or never.
            roster: Roster {
                is_upgraded: seed % 5 < 3,
                members: members.collect(),
                ..Roster::default()
            },
            stamps: BTreeMap::new(),
            judge: Judge::default(),
            points: Vec::new(),
            numbers: 0,
            timers: BTreeMap::new(),
            asking: BTreeMap::new(),
            calls: BTreeMap::new(),
            leader: NodeId(1),
            new_timers: Vec::new(),
            new_calls: Vec::new(),
        }
    }

    pub(crate) fn number(&mut self) -> u32 {
        self.numbers += 1;
        self.numbers
    }

    pub(crate) fn mishap(&mut self, per_million: u32) -> bool {
        !self.is_calm && self.dice.chance(per_million)
    }

    pub(crate) fn after(&mut self, time_ms: u64, then: impl FnOnce(&mut Self) + 'static) {
        let timer = self.number();
        self.timers.insert(timer, Box::new(|world, ()| then(world)));
        self.new_timers.push((timer, time_ms));
    }

    /// Schedules `then` after a random delay: usually short, sometimes up to 4 s.
    pub(crate) fn soon(&mut self, then: impl FnOnce(&mut Self) + 'static) {
        let most_ms = if self.mishap(20_000) { 4_000 } else { 10 };
        let time_ms = self.dice.below(most_ms);
        self.after(time_ms, then);
    }

    /// Has a chunk server `serve` a request. `then` gets its reply, or `None` after the timeout.
    pub(crate) fn call<T: 'static>(
        &mut self,
        (server, patience_ms): (NodeId, u64),
        serve: impl FnOnce(&mut Self, Then<T>) + 'static,
        then: impl FnOnce(&mut Self, Option<T>) + 'static,
    ) {
        let waiting = std::rc::Rc::new(std::cell::Cell::new(Some(then)));
        let end = move |world: &mut Self, reply| {
            if let Some(then) = waiting.take() {
                then(world, reply);
            }
        };
        let give_up = end.clone();
        self.after(patience_ms, move |world| give_up(world, None));
        self.soon(move |world| {
            if world.servers[&server].is_down || world.mishap(5_000) {
                return end(world, None);
            }
            serve(world, Box::new(|world, reply| world.soon(move |world| end(world, Some(reply)))));
        });
    }

    pub(crate) fn command(
        &mut self,
        command: Command,
        then: impl FnOnce(&mut Self, Response) + 'static,
    ) {
        self.ask(
            Call::Write(Entry { now_ms: 0, command }.encode()),
            Box::new(|world, told| {
                let Told::Written(Outcome::Done(response)) = told else { unreachable!() };
                then(world, response);
            }),
        );
    }

    pub(crate) fn query(
        &mut self,
        query: Query,
        then: impl FnOnce(&mut Self, Result<Answer, Error>) + 'static,
    ) {
        self.ask(
            Call::Read(query),
            Box::new(|world, told| {
                let Told::Read(Outcome::Done(answer)) = told else { unreachable!() };
                world.soon(|world| then(world, answer));
            }),
        );
    }

    fn ask(&mut self, call: Call<Query>, then: Then<Told>) {
        let question = self.number();
        self.asking.insert(question, (call, then));
        self.send(question, self.leader);
    }

    fn send(&mut self, question: u32, node: NodeId) {
        let Some((call, _)) = self.asking.get(&question) else { return };
        self.new_calls.push((question, node, call.clone()));
        self.after(300, move |world| world.send(question, NodeId(node.0 % 3 + 1)));
    }

    fn flush(&mut self, outside: &mut Outside<'_, Raft, Master>) {
        for (timer, time_ms) in self.new_timers.drain(..) {
            outside.wake(ClientId(timer), Duration::from_millis(time_ms));
        }
        for (question, node, call) in self.new_calls.drain(..) {
            self.calls.insert(outside.call(ClientId(question), node, call), node);
        }
        self.points.drain(..).for_each(|point| outside.reached(point));
        if let Some(violation) = self.judge.violation.take() {
            outside.violated(violation);
        }
    }
}

impl Workload<Raft, Master> for World {
    fn begin(&mut self, outside: &mut Outside<'_, Raft, Master>) {
        self.start_servers();
        self.start_clients();
        self.start_operator();
        self.flush(outside);
    }

    fn woken(&mut self, outside: &mut Outside<'_, Raft, Master>, timer: ClientId) {
        self.timers.remove(&timer.0).unwrap()(self, ());
        self.flush(outside);
    }

    fn answered(
        &mut self,
        outside: &mut Outside<'_, Raft, Master>,
        question: ClientId,
        call: u64,
        told: Told,
    ) {
        match &told {
            Told::Written(Outcome::Done(_)) | Told::Read(Outcome::Done(Ok(Answer::Repairs(_)))) => {
                self.leader = self.calls[&call];
            }
            Told::Read(Outcome::Done(answer)) if *answer != Err(Error::AskLeader) => {}
            _ => return,
        }
        if let Some((_, then)) = self.asking.remove(&question.0) {
            then(self, told);
        }
        self.flush(outside);
    }
}
