//! The link between an agent and the master: a request to a node's HTTP port, upgraded to checksummed frames in both
//! directions. So an agent listens on no port that another machine can reach.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use hyper::StatusCode;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use synod_codec::{decode, encode, frame};
use synod_io::random;
use synod_net::Framed;
use synod_net::http::upgraded;
use synod_tasks_core::routes::{Claim, Key, Table, Target};
use synod_tasks_core::{AppName, ContainerId, Text, ToAgent, ToMaster};
use synod_tls::{PlainAccess, Stream};
use tokio::io::{ReadHalf, WriteHalf};

use crate::http::{Ask, Masters, body};

/// The path to which agents connect.
pub const ROUTE: &str = "/tasks/link";
/// The name of the upgraded protocol. It changes when the messages change.
pub const PROTOCOL: &str = "synod-tasks/1";
/// The query without which a master of 0.1.5 sends no [`Down::Masters`].
const FOLLOWS_MASTERS: &str = "follows=masters";
/// The parameter by which an agent announces that it is later than 0.1.5. Only such an agent can
/// decode [`Down::Times`] and a [`Table`].
pub const IS_CURRENT: &str = "proxy_protocol";
const MAX_FRAME_BYTES: usize = 32 << 20;
/// The kinds of the frames with routes. All other frames have kind 0.
const PLAIN_TABLE_KIND: u8 = 1;
const TABLE_KIND: u8 = 2;

/// A [`Table`] as 0.1.5 encodes it, whose targets lack `proxy_protocol`.
type PlainTable = BTreeMap<u16, (AppName, Vec<(Text, Option<u16>, Claim, Key)>)>;

/// Each fixed port that an agent knows, with the reason if the agent cannot open it.
pub type PortStates = BTreeMap<u16, Result<(), String>>;

/// A frame from the agent.
#[derive(Debug, Serialize, Deserialize)]
pub enum Up {
    /// A message for the master.
    Message(ToMaster),
    /// The answer to the request with this number.
    Piece(u64, Result<Piece, String>),
    /// The agent's fixed ports. Sent only on a link that has brought a [`Table`].
    Ports(PortStates),
}

/// A frame to the agent.
#[derive(Debug, Serialize, Deserialize)]
pub enum Down {
    /// A message from the master.
    Message(ToAgent),
    /// A numbered request to read a log.
    Read(u64, Read),
    /// The HTTP addresses of the members, that of the sender last.
    Masters(Vec<String>),
    /// Ignored. A master of 0.1.5 that has just started may send an empty one before its first [`Table`].
    UnconfirmedRoutes(BTreeMap<u16, Vec<(String, u16)>>),
    /// A numbered request for the measured use of each container, as JSON.
    Measure(u64),
    /// A numbered request to join the [session](crate::exec) with this ticket to a container.
    Exec(u64, ContainerId, u64),
    /// A numbered request for the [`Stamp`]s of a piece of a log, as JSON. The piece begins with the
    /// first output at or after both the offset and this time. `next` in the answer is that beginning.
    Times(u64, Read, u64),
}

/// A frame to the agent, of either kind.
#[derive(Debug)]
pub enum AgentFrame {
    /// Any frame but a table.
    Down(Down),
    /// The routes of all fixed ports.
    Table(Arc<Table>),
}

/// A request for part of a log.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Read {
    /// The container whose log is read.
    pub container: ContainerId,
    /// Whether to read standard error instead of standard output.
    pub is_stderr: bool,
    /// The byte offset to start at. A negative one counts from the end.
    pub offset: i64,
}

/// A part of a log. It is empty at the end.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Piece {
    /// The offset of the next piece.
    pub next: u64,
    /// The log's contents.
    pub bytes: Vec<u8>,
}

/// The time at which a log's output from an offset up to the next stamp was written.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Stamp {
    /// The offset in the log.
    pub offset: u64,
    /// Milliseconds since 1970, on the agent's clock.
    pub at_ms: u64,
}

/// The receiving half of a link.
pub struct Reader(Framed<ReadHalf<Stream>>);

/// The sending half of a link, with the messages that are not sent yet.
pub struct Writer(Framed<WriteHalf<Stream>>, Vec<u8>);

/// The halves of a connection that was upgraded.
#[must_use]
pub fn halves(link: Framed<Stream>) -> (Reader, Writer) {
    let (read, write) = link.split();
    (Reader(read), Writer(write, Vec::new()))
}

/// Connects to the master. Also returns the id of the master's founding, if it has one.
///
/// # Errors
/// If no master is found, or the master does not accept agents.
pub async fn connect(masters: &mut Masters) -> io::Result<((Reader, Writer), Option<u64>)> {
    let route = format!("{ROUTE}?{FOLLOWS_MASTERS}&{IS_CURRENT}=1");
    let answer = masters.ask(&route, Ask::Upgrade(PROTOCOL)).await?;
    // When this link ends, the next attempt should try other nodes first.
    masters.forget_leader();
    if answer.status() != StatusCode::SWITCHING_PROTOCOLS {
        let status = answer.status();
        let body: Value = serde_json::from_slice(&body(answer).await?).unwrap_or_default();
        let why = body["error"].as_str().map(|why| format!(": {why}")).unwrap_or_default();
        return Err(io::Error::other(format!("a node answers {status} to {ROUTE}{why}")));
    }
    let founding = synod_net::http::founding::read(answer.headers());
    let link = upgraded(hyper::upgrade::on(answer).await.map_err(io::Error::other)?)?;

    // The master can run any program as the agent's user.
    PlainAccess::current().admit_server(link.stream()).map_err(io::Error::other)?;
    Ok((halves(link), founding))
}

/// The backoff after `failures` consecutive failed or short links. It is random, so that agents do
/// not reconnect all at once.
#[must_use]
pub fn pause(failures: u32) -> Duration {
    Duration::from_millis(random::u64() % (50 << failures.min(4)))
}

impl Reader {
    /// The next message.
    ///
    /// # Errors
    /// If the link ends, or a frame is invalid.
    pub async fn receive<T: DeserializeOwned>(&mut self) -> io::Result<T> {
        let frame = self.0.receive(|buffer| frame::read(buffer, MAX_FRAME_BYTES)).await?;
        decode(&frame.payload).map_err(io::Error::other)
    }

    /// The next frame from the master.
    ///
    /// # Errors
    /// If the link ends, or a frame is invalid.
    pub async fn receive_frame(&mut self) -> io::Result<AgentFrame> {
        let frame = self.0.receive(|buffer| frame::read(buffer, MAX_FRAME_BYTES)).await?;
        let decoded = match frame.kind {
            TABLE_KIND => decode(&frame.payload).map(AgentFrame::Table),
            PLAIN_TABLE_KIND => decode(&frame.payload).map(from_plain).map(AgentFrame::Table),
            _ => decode(&frame.payload).map(AgentFrame::Down),
        };
        decoded.map_err(io::Error::other)
    }
}

fn from_plain(table: PlainTable) -> Arc<Table> {
    let target = |(host, confirm_port, claim, key)| Target {
        host,
        confirm_port,
        claim,
        key,
        proxy_protocol: false,
    };
    let rows = table.into_iter();
    let rows = rows.map(|(port, (app, all))| (port, (app, all.into_iter().map(target).collect())));
    Arc::new(rows.collect())
}

/// Leaves out the instances that expect a header, because an agent of 0.1.5 would send none.
fn to_plain(table: &Table) -> PlainTable {
    let plain = |targets: &[Target]| -> Vec<_> {
        let usable = targets.iter().filter(|target| !target.proxy_protocol).cloned();
        usable.map(|target| (target.host, target.confirm_port, target.claim, target.key)).collect()
    };
    table.iter().map(|(port, (app, targets))| (*port, (app.clone(), plain(targets)))).collect()
}

impl Writer {
    /// Adds a message to those that [`flush`](Self::flush) sends. Returns whether there is room for more.
    pub fn push(&mut self, message: &impl Serialize) -> bool {
        frame::write(0, 0, &mut self.1, |out| encode(message, out));
        self.1.len() < 64 << 10
    }

    /// Adds the routes of all fixed ports, for an agent that is [current](IS_CURRENT) or of 0.1.5.
    pub fn push_table(&mut self, table: &Table, is_current: bool) {
        match is_current {
            true => frame::write(TABLE_KIND, 0, &mut self.1, |out| encode(table, out)),
            false => {
                frame::write(PLAIN_TABLE_KIND, 0, &mut self.1, |out| encode(&to_plain(table), out));
            }
        }
    }

    /// Sends the buffered messages.
    ///
    /// # Errors
    /// If the link has ended.
    pub async fn flush(&mut self) -> io::Result<()> {
        self.0.send(&std::mem::take(&mut self.1)).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_agent_of_0_1_5_gets_no_instance_that_expects_a_header() {
        let plain = Target::unconfirmed("a".into(), 1);
        let proxied = Target { proxy_protocol: true, ..Target::unconfirmed("b".into(), 2) };
        let table = |targets| Table::from([(80, ("web".into(), targets))]);
        let sent = to_plain(&table(vec![plain.clone(), proxied]));
        assert_eq!(*from_plain(sent), table(vec![plain]));
    }
}
