//! Addresses and messages of Maelstrom's protocol, and the parsing of a node's output.

use std::fmt;

use encoding_rs::Encoding;
use serde::Deserialize;
use serde_json::{Map, Value};

use crate::problem::{Problem, clip};
use crate::services::ServiceName;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Address {
    Node(usize),
    /// Client 0 sends `init` and `topology`. The clients of the workload start at 1.
    Client(usize),
    Service(ServiceName),
    /// The source of timers and storage.
    Lab,
}

impl Address {
    pub(crate) const SETUP: Self = Self::Client(0);

    fn parse(name: &str, nodes: usize) -> Option<Self> {
        let number = |prefix| name.strip_prefix(prefix)?.parse::<usize>().ok();
        let node = number('n').filter(|node| *node < nodes).map(Self::Node);
        let service = || ServiceName::ALL.into_iter().find(|service| service.name() == name);
        node.or_else(|| number('c').map(Self::Client))
            .or_else(|| (name == "lab").then_some(Self::Lab))
            .or_else(|| service().map(Self::Service))
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Node(node) => write!(f, "n{node}"),
            Self::Client(client) => write!(f, "c{client}"),
            Self::Service(service) => f.write_str(service.name()),
            Self::Lab => f.write_str("lab"),
        }
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Message {
    /// The number of the message in its run. The network assigns it.
    pub(crate) id: usize,
    /// The sender, which decides the link that the message uses.
    pub(crate) from: Address,
    /// The sender that the receiver sees. A node may forward a request in its client's name.
    pub(crate) src: Address,
    pub(crate) to: Address,
    pub(crate) body: Value,
    /// The length of the line that the message came from, or 0 if the lab made it.
    pub(crate) bytes: usize,
}

#[derive(Deserialize)]
struct Envelope {
    src: String,
    dest: String,
    body: Map<String, Value>,
}

impl Message {
    pub(crate) fn new(from: Address, to: Address, body: Value) -> Self {
        Self { id: 0, from, src: from, to, body, bytes: 0 }
    }

    /// Parses a line that `node` printed, in a cluster of `nodes` nodes.
    pub(crate) fn parse(line: &[u8], node: usize, nodes: usize) -> Result<Self, Box<Problem>> {
        // .NET starts its output with a byte order mark.
        let line = Encoding::for_bom(line).map_or(line, |(_, length)| &line[length..]);
        let refuse = |why: String| {
            let line = clip(&String::from_utf8_lossy(line), 200);
            Problem::program("invalid output", format!("n{node} printed `{line}`. {why}"))
        };
        let Envelope { src, dest, body } = serde_json::from_slice(line).map_err(|error| {
            refuse(format!(
                "This is not a message: {}. Standard output takes one JSON object per line, with \
                 src, dest and body. Print everything else to standard error.",
                clip(&error.to_string(), 200)
            ))
        })?;
        let address = |field, name: &str| {
            Address::parse(name, nodes).ok_or_else(|| {
                refuse(format!(
                    "Its {field} does not exist. There are the nodes n0 to n{}, the clients, and \
                     the services lin-kv, seq-kv, lww-kv, lin-tso and files.",
                    nodes - 1
                ))
            })
        };
        Ok(Self {
            id: 0,
            from: Address::Node(node),
            src: address("src", &src)?,
            to: address("dest", &dest)?,
            body: Value::Object(body),
            bytes: line.len(),
        })
    }

    pub(crate) fn kind(&self) -> &str {
        kind(&self.body)
    }

    /// The line for a node's input. `extra` holds further fields, each with a comma before it.
    pub(crate) fn line(&self, extra: &str) -> String {
        let Self { id, src, to, body, .. } = self;
        let body = body.to_string();
        format!("{{\"id\":{id},\"src\":\"{src}\",\"dest\":\"{to}\",\"body\":{body}{extra}}}\n")
    }
}

/// The type of a body, or the empty text if it has none.
pub(crate) fn kind(body: &Value) -> &str {
    body["type"].as_str().unwrap_or_default()
}

/// A body for people: its type and its fields, without the fields that only pair replies.
pub(crate) fn describe(body: &Value, max_chars: usize) -> String {
    let fields = body.as_object().into_iter().flatten();
    let shown = fields.filter(|(name, _)| !matches!(&name[..], "type" | "msg_id" | "in_reply_to"));
    let fields = shown.map(|(name, value)| format!(" {name}={value}"));
    clip(&fields.fold(kind(body).to_owned(), |text, field| text + &field), max_chars)
}
