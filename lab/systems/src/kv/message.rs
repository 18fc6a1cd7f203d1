//! The requests of the key-value service's clients, and its messages.

use std::fmt;

use bytes::Bytes;
use synod_engine::{Class, NodeId};
use synod_kv_core::message::{Command, Op, SessionId};

use super::node::CLIENTS;

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Operation {
    Put(String),
    Append(String),
    Get,
}

/// A request. Every retry has the same client and number.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Call {
    pub(super) client: NodeId,
    pub(super) number: u64,
    pub(super) key: String,
    pub(super) operation: Operation,
}

#[derive(Clone, Debug)]
pub(super) enum Reply {
    Written,
    Value(Option<String>),
    /// The server does not lead. It names the leader if it knows one.
    WrongLeader(Option<NodeId>),
    /// The session has expired. An earlier copy of the request may have taken effect.
    NoSession,
}

#[derive(Clone, Debug)]
pub(super) enum Message {
    Raft(synod_raft::Message),
    Request(Call),
    Reply { number: u64, reply: Reply },
}

impl Call {
    /// The command in the log. A Get has none.
    pub(super) fn encode(&self) -> Option<Bytes> {
        let key = Bytes::from(self.key.clone());
        let op = match &self.operation {
            Operation::Put(value) => Op::Put { key, value: value.clone().into() },
            Operation::Append(value) => Op::Append { key, value: value.clone().into() },
            Operation::Get => return None,
        };
        // The client has one request at a time, so the store may forget all earlier replies.
        let Self { client, number, .. } = *self;
        let command =
            Command::Write { session: SessionId(client.0), number, answered_below: number, op };
        Some(synod_codec::to_vec(&command).into())
    }

    pub(super) fn decode(command: &[u8]) -> Option<Self> {
        let Command::Write { session, number, op, .. } = synod_codec::decode(command).ok()? else {
            return None;
        };
        let text = |bytes: &Bytes| String::from_utf8_lossy(bytes).into_owned();
        let (key, operation) = match &op {
            Op::Put { key, value } => (key, Operation::Put(text(value))),
            Op::Append { key, value } => (key, Operation::Append(text(value))),
            _ => return None,
        };
        Some(Self { client: NodeId(session.0), number, key: text(key), operation })
    }

    /// The client and the number, as in `C1 #2`.
    pub(super) fn id(&self) -> String {
        format!("C{} #{}", self.client.0 - CLIENTS[0].0 + 1, self.number)
    }
}

impl synod_engine::Message for Message {
    fn class(&self) -> Class {
        match self {
            Self::Raft(message) => message.class(),
            Self::Request(_) | Self::Reply { .. } => Class::Ordered { lane: 0 },
        }
    }

    fn counts(&self) -> bool {
        matches!(self, Self::Raft(message) if message.counts())
    }
}

impl fmt::Display for Call {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { key, number, .. } = self;
        match &self.operation {
            Operation::Put(value) => write!(f, "Put({key}, {value}) #{number}"),
            Operation::Append(value) => write!(f, "Append({key}, {value}) #{number}"),
            Operation::Get => write!(f, "Get({key}) #{number}"),
        }
    }
}

impl fmt::Display for Reply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Written => "OK",
            Self::Value(Some(value)) => value,
            Self::Value(None) => "ErrNoKey",
            Self::WrongLeader(_) => "ErrWrongLeader",
            Self::NoSession => "ErrNoSession",
        })
    }
}

impl fmt::Display for Message {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Raft(message) => message.fmt(f),
            Self::Request(call) => call.fmt(f),
            Self::Reply { number, reply } => write!(f, "reply to #{number}: {reply}"),
        }
    }
}
