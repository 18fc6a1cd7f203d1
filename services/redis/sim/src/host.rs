//! A simulated host: its election, its picture of the cache, and its copies.

use std::sync::Arc;

use synod_election::failover::hosted::{self, Assignments, Role};
use synod_engine::{Engine, Input, LinkState, NodeId, SmallMap, Token, Without};
use synod_redis_core::{
    CopyReport, HostStatus, Map, Messenger, MessengerEvent, MessengerRequest, Picture, Report,
    ShardId,
};
use synod_sim::Caller;

use crate::copy::ShardCopy;
use crate::keys;
use crate::machine::{Config, Context, LOG, Machine, Timer};
use crate::message::{Answer, Command, Event, Message, Request};

type Election = Messenger<Without>;

#[derive(Clone)]
pub(crate) struct Host {
    config: Config,
    pub(crate) election: Election,
    pub(crate) picture: Picture,
    pub(crate) copies: SmallMap<ShardId, ShardCopy>,
    /// The number of the last event of the election that the copies obey.
    obeyed: u64,
}

impl Host {
    pub(crate) fn new(config: Config) -> Self {
        let Config { node, disabled, .. } = config;
        let election = hosted::Config::with_rules(node, disabled.votes, disabled.election);
        Self {
            config,
            election: Election::new(election),
            picture: Picture::new(node),
            copies: SmallMap::new(),
            obeyed: 0,
        }
    }

    pub(crate) fn step(&mut self, context: &mut Context<'_>, input: Input<Machine>) {
        match input {
            Input::Start => self.elect(context, Input::Start),
            Input::Timer(Timer::Election(timer)) => self.elect(context, Input::Timer(timer)),
            Input::Timer(Timer::Tick) => self.tick(context),
            Input::Message { from, message } => self.receive(context, from, message),
            Input::Request { request: Request::Command { caller, key, command }, .. } => {
                self.execute(context, caller, key, command);
            }
            Input::Request { request: Request::Obey(number, assignments), .. }
                if number > self.obeyed =>
            {
                self.obeyed = number;
                self.set_assignments(context, assignments);
            }
            Input::Link { peer, state: LinkState::Closed } => {
                self.copies.values_mut().for_each(|copy| copy.disconnect(peer));
                self.elect(context, Input::Link { peer, state: LinkState::Closed });
            }
            Input::Flush => {
                let mut has_news = false;
                for copy in self.copies.values_mut() {
                    has_news |= copy.flush(context);
                }
                if has_news {
                    self.report(context);
                }
                self.elect(context, Input::Flush);
            }
            _ => {}
        }
    }

    fn elect(&mut self, context: &mut Context<'_>, input: Input<Election>) {
        for event in context.embed(&mut self.election, input) {
            match event {
                MessengerEvent::Assigned(assignments) => context.emit(Event::Assigned(assignments)),
                MessengerEvent::Received(_) => unreachable!("statuses go only to the log's node"),
            }
        }
    }

    fn request(&mut self, context: &mut Context<'_>, request: MessengerRequest) {
        self.elect(context, Input::Request { token: Token(0), request });
    }

    fn receive(&mut self, context: &mut Context<'_>, from: NodeId, message: Message) {
        match message {
            Message::Election(message) => self.elect(context, Input::Message { from, message }),
            Message::Map(map) if map.version > self.picture.map.version => {
                self.set_map(context, map);
            }
            Message::Frame { shard, connection, frame } => {
                if let Some(copy) = self.copies.get_mut(&shard) {
                    copy.receive(context, from, connection, frame);
                }
            }
            Message::Map(_) | Message::Status(_) => {}
        }
    }

    fn set_map(&mut self, context: &mut Context<'_>, map: Arc<Map>) {
        let request = hosted::Request::Layout(map.layout());
        self.request(context, MessengerRequest::Election(request));
        self.picture.map = map;
        self.obey(context);
    }

    fn set_assignments(&mut self, context: &mut Context<'_>, assignments: Assignments) {
        let assignments = assignments.0.into_iter();
        self.picture.assignments = assignments.map(|shard| (ShardId(shard.shard), shard)).collect();
        self.obey(context);
    }

    /// Creates, drops and updates the copies according to the picture.
    fn obey(&mut self, context: &mut Context<'_>) {
        let Self { picture, copies, config, .. } = self;
        copies.retain(|&shard, _| {
            let is_kept = picture.assignments.get(&shard).is_some_and(|own| own.role != Role::None);
            if !is_kept {
                context.emit_now(Event::Holds { shard, has_data: false });
            }
            is_kept
        });
        for (&id, assignment) in
            picture.assignments.iter().filter(|(_, own)| own.role != Role::None)
        {
            let create = || ShardCopy::new(id, config.disabled.replication);
            copies.entry(id).or_insert_with(create).obey(context, picture, assignment);
        }
    }

    fn tick(&mut self, context: &mut Context<'_>) {
        for copy in self.copies.values_mut() {
            copy.tick(context, &self.picture);
        }
        let report = self.report(context);
        let mut status = HostStatus::new(&self.picture, &report);
        status.safe = Some(self.config.is_safe);
        context.send_now(LOG, Message::Status(Box::new(status)));
    }

    /// Reports the copies to the election.
    fn report(&mut self, context: &mut Context<'_>) -> Report {
        let describe =
            |copy: &ShardCopy| CopyReport { election: copy.report(), keys: 0, used_bytes: 0 };
        let report = Report {
            version: self.picture.map.version,
            copies: self.copies.values().map(describe).collect(),
            imports: self.copies.values().filter_map(ShardCopy::import_report).collect(),
        };
        let request = hosted::Request::Report(report.for_election(context.now()));
        self.request(context, MessengerRequest::Election(request));
        report
    }

    fn execute(&mut self, context: &mut Context<'_>, caller: Caller, key: u8, command: Command) {
        let shard = self.picture.map.shard_of(keys::slot(key));
        match shard.and_then(|shard| self.copies.get_mut(&shard)) {
            Some(copy) if copy.admits(context.now(), key, command) => {
                copy.execute(context, caller, key, command);
            }
            _ => {
                let primary = shard.and_then(|shard| self.picture.primary(shard));
                context.emit_now(Event::Answer(caller, Answer::Refused(primary)));
            }
        }
    }
}
