//! The engine of the key-value service: a server or a client. Clients are nodes, so that the user
//! can see, drop and delay their requests and replies.

use std::fmt;
use std::hash::Hasher;

use synod_engine::{
    Corrupt, Effect, Engine, Input, Instant, Narrate, Narrative, NodeId, Scene, Without,
};
use synod_raft::{Raft, Record};

use super::client::Client;
use super::message::{Call, Message, Reply};
use super::server::Server;

pub(super) const SERVERS: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
pub(super) const CLIENTS: [NodeId; 2] = [NodeId(4), NodeId(5)];

pub(super) type Context<'a> = synod_engine::Context<'a, Node>;
pub(super) type Log = Raft<Without>;

#[derive(Clone)]
pub(super) enum Node {
    Server(Box<Server>),
    Client(Client),
}

#[derive(Clone, Debug)]
pub(super) struct Config {
    pub(super) node: NodeId,
    pub(super) log_rules: Without,
    pub(super) store_rules: Without,
    pub(super) sessions_expire: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Timer {
    Raft(synod_raft::Timer),
    /// A client has waited too long for a reply.
    Retry,
    /// A leader advances the store's clock.
    Clock,
}

#[derive(Clone, Debug)]
pub(super) enum Event {
    /// An event of the log, which only the narration needs.
    Log(synod_consensus::Event),
    /// A server has changed its store. `is_repeat` is set if this request had changed it before.
    Applied {
        call: Call,
        is_repeat: bool,
    },
    /// A server has found a request in its table.
    Duplicate(Call),
    /// A tick has ended this number of sessions.
    Expired(usize),
    /// A server has found no session for a request.
    Refused(Call),
    Resent(Call, NodeId),
    Returned(Call, Reply),
}

/// The lab names a timer by this text.
impl fmt::Debug for Timer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Raft(timer) => timer.fmt(f),
            Self::Retry => f.write_str("Retry"),
            Self::Clock => f.write_str("Clock"),
        }
    }
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Log(event) => event.fmt(f),
            Self::Applied { call, is_repeat } => {
                let again = if *is_repeat { " again" } else { "" };
                write!(f, "executed {call} of {}{again}", call.client)
            }
            Self::Duplicate(call) => {
                write!(f, "found {call} of {} in its table, and did not execute it", call.client)
            }
            Self::Expired(1) => f.write_str("applied a tick, and dropped an idle session"),
            Self::Expired(count) => write!(f, "applied a tick, and dropped {count} idle sessions"),
            Self::Refused(call) => write!(f, "refused {call}, as {} has no session", call.client),
            Self::Resent(call, server) => write!(f, "sent {call} again, to {server}"),
            Self::Returned(call, reply) => write!(f, "got the reply {reply} to {call}"),
        }
    }
}

impl Engine for Node {
    type Config = Config;
    type Message = Message;
    type Record = Record;
    type Timer = Timer;
    type Request = Call;
    type Event = Event;
    type Task = ();
    type Output = ();
    type Rules = Without;
    type View = String;

    fn new(config: Config) -> Self {
        if SERVERS.contains(&config.node) {
            Self::Server(Box::new(Server::new(&config)))
        } else {
            Self::Client(Client::default())
        }
    }

    fn replay(&mut self, record: Record) -> Result<(), Corrupt> {
        match self {
            Self::Server(server) => server.log.replay(record),
            Self::Client(_) => Err(Corrupt("a client writes no records".into())),
        }
    }

    fn step(&mut self, context: &mut Context<'_>, input: Input<Self>) {
        match (self, input) {
            (Self::Server(server), Input::Message { message: Message::Request(call), .. }) => {
                server.serve(context, call);
            }
            (Self::Server(server), Input::Timer(Timer::Clock)) => server.tick(context),
            (Self::Server(server), input) => {
                if matches!(input, Input::Start) {
                    server.set_clock(context);
                }
                if let Some(input) = for_log(&input) {
                    server.step_log(context, input);
                }
            }
            (Self::Client(client), Input::Request { request, .. }) => {
                client.begin(context, request);
            }
            (Self::Client(client), Input::Timer(_)) => client.retry(context),
            (
                Self::Client(client),
                Input::Message { from, message: Message::Reply { number, reply } },
            ) => {
                client.receive(context, from, number, reply);
            }
            (Self::Client(_), _) => {}
        }
    }

    /// Adds nothing, because only the explorer compares states, and it does not run this engine.
    fn fingerprint<H: Hasher>(&self, _: Instant, _: &mut H) {}

    fn view(&self) -> String {
        match self {
            Self::Server(server) => server.log.view().to_string(),
            Self::Client(client) => if client.is_busy() { "waiting" } else { "idle" }.into(),
        }
    }

    fn narrate_step(scene: &Scene<'_, Self>, narrative: &mut Narrative) {
        if let (Self::Server(before), Self::Server(after)) = (scene.before, scene.after) {
            let input = &for_log(scene.input).unwrap_or(Input::Flush);
            let effects = &scene.effects.iter().filter_map(of_log).collect::<Vec<_>>();
            let (before, after) = (&before.log, &after.log);
            Log::tell(&Scene { node: scene.node, before, input, effects, after }, narrative);
        }
        for event in scene.events().filter(|event| !matches!(event, Event::Log(_))) {
            narrative.action(scene.node, event);
        }
    }
}

/// The input of a server's log, if `input` concerns the log.
fn for_log(input: &Input<Node>) -> Option<Input<Log>> {
    Some(match input {
        Input::Start => Input::Start,
        Input::Flush => Input::Flush,
        Input::Timer(Timer::Raft(timer)) => Input::Timer(*timer),
        Input::Message { from, message: Message::Raft(message) } => {
            Input::Message { from: *from, message: message.clone() }
        }
        Input::Link { peer, state } if SERVERS.contains(peer) => {
            Input::Link { peer: *peer, state: *state }
        }
        _ => return None,
    })
}

/// The log's own form of an effect that its narration describes.
fn of_log(effect: &Effect<Node>) -> Option<Effect<Log>> {
    Some(match effect.clone() {
        Effect::Persist(record) => Effect::Persist(record),
        Effect::Send { to, message: Message::Raft(message), when } => {
            Effect::Send { to, message, when }
        }
        Effect::Emit { event: Event::Log(event), when } => Effect::Emit { event, when },
        _ => return None,
    })
}
