//! A simulated node: a host of the cache, or the node that stands for the replicated log.

use std::convert::Infallible;
use std::hash::{Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;

use synod_consensus::{Index, StateMachine};
use synod_election::failover::hosted::{self, Assignments};
use synod_engine::{Corrupt, Embeds, Engine, Input, Instant, NodeId, TaskId, Token, Without};
use synod_redis_core::{Map, Members, Messenger, Planner, PlannerConfig, Signal};
use synod_sim::{App, AppContext, Caller};

use crate::host::Host;
use crate::message::{Answer, Command, Event, Message, Record, Request};
use crate::rules::Disabled;

/// The node that keeps the map and runs the planner.
pub(crate) const LOG: NodeId = NodeId(99);
/// Interval of reports, statuses and plans. Twice the server's, which halves the cost of a run.
const TICK: Duration = Duration::from_millis(200);

pub(crate) type Context<'a> = synod_engine::Context<'a, Machine>;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Config {
    pub(crate) node: NodeId,
    pub(crate) is_safe: bool,
    pub(crate) planner: PlannerConfig,
    pub(crate) disabled: Disabled,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Timer {
    Election(hosted::Heartbeat),
    Tick,
}

#[derive(Clone)]
pub(crate) enum Machine {
    Host(Box<Host>),
    Log(Box<Log>),
}

/// The model of the replicated log. A restart stands for a change of leader.
#[derive(Clone)]
pub(crate) struct Log {
    config: PlannerConfig,
    pub(crate) map: Arc<Map>,
    planner: Planner,
    members: Members,
}

impl Engine for Machine {
    type Config = Config;
    type Message = Message;
    type Record = Record;
    type Timer = Timer;
    type Request = Request;
    type Event = Event;
    type Task = Infallible;
    type Output = Infallible;
    type Rules = Without;
    type View = Assignments;

    fn new(config: Config) -> Self {
        if config.node != LOG {
            return Self::Host(Box::new(Host::new(config)));
        }
        let planner = Planner::new(config.planner, Instant::START);
        let (map, members) = Default::default();
        Self::Log(Box::new(Log { config: config.planner, map, planner, members }))
    }

    fn replay(&mut self, record: Record) -> Result<(), Corrupt> {
        match (self, record) {
            (Self::Host(host), Record::Election(memory)) => host.election.replay(memory)?,
            (Self::Log(log), Record::Map(map)) => log.map = map,
            (_, record) => return Err(Corrupt(format!("{record} is another node's record"))),
        }
        Ok(())
    }

    fn step(&mut self, context: &mut Context<'_>, input: Input<Self>) {
        if matches!(input, Input::Start | Input::Timer(Timer::Tick)) {
            context.set_timer(Timer::Tick, TICK);
        }
        match self {
            Self::Host(host) => host.step(context, input),
            Self::Log(log) => log.step(context, input),
        }
    }

    /// Hashes the election and the map only. The explorer does not run this engine.
    fn fingerprint<H: Hasher>(&self, now: Instant, hasher: &mut H) {
        match self {
            Self::Host(host) => host.election.fingerprint(now, hasher),
            Self::Log(log) => log.map.hash(hasher),
        }
    }

    fn view(&self) -> Assignments {
        match self {
            Self::Host(host) => host.election.view(),
            Self::Log(_) => Assignments::default(),
        }
    }
}

impl Embeds<Messenger<Without>> for Machine {
    fn wrap_message(message: Signal) -> Message {
        Message::Election(message)
    }

    fn wrap_record(memory: hosted::Memory) -> Record {
        Record::Election(memory)
    }

    fn wrap_timer(timer: hosted::Heartbeat) -> Timer {
        Timer::Election(timer)
    }
}

impl Log {
    fn step(&mut self, context: &mut Context<'_>, input: Input<Machine>) {
        match input {
            Input::Start => self.planner = Planner::new(self.config, context.now()),
            Input::Request { request: Request::Members(members), .. } => self.members = members,
            Input::Message { from, message: Message::Status(status) }
                if self.members.holders.contains(&from)
                    || self.members.draining.contains(&from) =>
            {
                if status.version < self.map.version {
                    context.send(from, Message::Map(self.map.clone()));
                }
                self.planner.observe(from, *status, context.now());
            }
            Input::Timer(Timer::Tick) => self.plan(context),
            _ => {}
        }
    }

    fn plan(&mut self, context: &mut Context<'_>) {
        let Some(next) = self.planner.plan(&self.map, &self.members, context.now()) else { return };
        if self.map.version > 0 && next.ranges != self.map.ranges {
            context.emit_now(Event::Reached("slots moved"));
        }
        let applied = Arc::make_mut(&mut self.map).apply(Index(next.version), &next.command());
        applied.expect("the planner proposes only valid maps");
        context.persist(Record::Map(self.map.clone()));
        for host in self.members.holders.union(&self.members.draining) {
            context.send(*host, Message::Map(self.map.clone()));
        }
    }
}

/// Connects a node to its clients, and delays the election's events on their way to the data
/// threads.
pub(crate) struct Front {
    events: u64,
    leads: bool,
}

impl App<Machine> for Front {
    type Config = ();
    type Call = (u8, Command);
    type Answer = Answer;

    fn start((): &(), _: &mut AppContext<'_, Machine, Self>) -> Self {
        Self { events: 0, leads: false }
    }

    fn event(&mut self, context: &mut AppContext<'_, Machine, Self>, event: Event) {
        match event {
            Event::Answer(caller, answer) => context.answer(caller, answer),
            Event::Assigned(assignments) => {
                self.events += 1;
                self.leads = assignments.0.iter().any(|shard| shard.role == hosted::Role::Primary);
                let limit_us = if context.rng().chance(20_000) { 200_000 } else { 1000 };
                let delay = Duration::from_micros(context.rng().below(limit_us));
                let request = Request::Obey(self.events, assignments);
                context.submit_after(delay, Input::Request { token: Token(0), request });
            }
            Event::Reached(point) => context.reached(point),
            Event::Promoted { .. } | Event::Served { .. } | Event::Holds { .. } => {}
        }
    }

    fn task(&mut self, _: &mut AppContext<'_, Machine, Self>, _: TaskId, task: Infallible) {
        match task {}
    }

    fn call(
        &mut self,
        context: &mut AppContext<'_, Machine, Self>,
        caller: Caller,
        call: (u8, Command),
    ) {
        context
            .request(Token(caller.call), Request::Command { caller, key: call.0, command: call.1 });
    }

    fn leads(&self) -> bool {
        self.leads
    }
}
