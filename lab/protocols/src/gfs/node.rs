//! The engine of the GFS model, which passes each input to the node's role.

use std::fmt;
use std::hash::Hasher;

use synod_engine::{Corrupt, Engine, Input, Instant, Narrative, NodeId, Scene, Without};

use super::chunkserver::{Chunks, Chunkserver};
use super::client::Client;
use super::master::{Master, Namespace};
use super::message::{Message, Operation};

/// In the order in which data flows from a client.
pub(super) const SERVERS: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
pub(super) const MASTER: NodeId = NodeId(4);
pub(super) const CLIENTS: [NodeId; 2] = [NodeId(5), NodeId(6)];

pub(super) type Context<'a> = synod_engine::Context<'a, Node>;

#[derive(Clone, Debug)]
pub(super) enum Node {
    Master(Master),
    Server(Chunkserver),
    Client(Client),
}

/// The whole durable state of a node, which is small.
#[derive(Clone, Debug)]
pub(super) enum Record {
    Namespace(Namespace),
    Chunks(Chunks),
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Timer {
    /// The node has waited too long for an answer.
    Timeout,
}

impl synod_engine::Record for Record {}

impl fmt::Display for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Namespace(_) => "the operation log",
            Self::Chunks(_) => "a chunk",
        })
    }
}

impl Node {
    /// Whether the node waits for other nodes to change their chunks.
    pub(super) fn is_changing_chunks(&self) -> bool {
        matches!(self, Self::Server(server) if server.is_waiting())
    }
}

impl Engine for Node {
    type Config = (NodeId, Without);
    type Message = Message;
    type Record = Record;
    type Timer = Timer;
    type Request = Operation;
    /// A sentence for the narration, without its subject.
    type Event = String;
    type Task = ();
    type Output = ();
    type Rules = Without;
    type View = &'static str;

    fn new((node, rules): Self::Config) -> Self {
        match node {
            MASTER => Self::Master(Master::new(rules)),
            _ if node < MASTER => Self::Server(Chunkserver::new(node, rules)),
            _ => Self::Client(Client::new(node)),
        }
    }

    fn replay(&mut self, record: Record) -> Result<(), Corrupt> {
        match (self, record) {
            (Self::Master(master), Record::Namespace(namespace)) => master.replay(namespace),
            (Self::Server(server), Record::Chunks(chunks)) => server.chunks = chunks,
            (_, record) => return Err(Corrupt(format!("{record} belongs to another role"))),
        }
        Ok(())
    }

    fn step(&mut self, context: &mut Context<'_>, input: Input<Self>) {
        match (self, input) {
            (Self::Master(master), Input::Message { from, message }) => {
                master.receive(context, from, message);
            }
            (Self::Server(server), Input::Message { from, message }) => {
                server.receive(context, from, message);
            }
            (Self::Client(client), Input::Message { from, message }) => {
                client.receive(context, from, message);
            }
            (Self::Master(master), Input::Start) => master.start(context),
            (Self::Master(master), Input::Timer(_)) => master.timeout(context),
            (Self::Server(server), Input::Timer(_)) => server.timeout(context),
            (Self::Client(client), Input::Timer(_)) => client.retry(context, "got no answer"),
            (Self::Client(client), Input::Request { token, request }) => {
                client.begin(context, token.0, request);
            }
            _ => {}
        }
    }

    /// Adds nothing, because only the explorer compares states, and it does not run the model.
    fn fingerprint<H: Hasher>(&self, _: Instant, _: &mut H) {}

    fn view(&self) -> &'static str {
        match self {
            Self::Master(_) => "master",
            Self::Server(_) => "chunkserver",
            Self::Client(_) => "client",
        }
    }

    fn narrate_step(scene: &Scene<'_, Self>, narrative: &mut Narrative) {
        scene.events().for_each(|sentence| narrative.action(scene.node, sentence));
    }
}
