//! A client's connection. The simulator delays, reorders and loses packets. Numbering them gives the
//! behaviour of TCP: bytes arrive in order, or the connection stalls.

use std::collections::BTreeMap;
use std::time::Duration;

use synod_consensus::ReplicatedLog;
use synod_engine::NodeId;
use synod_sim::{ClientId, Outside};
use synod_zookeeper_core::client::{Client, Received};
use synod_zookeeper_core::jute::Reader;
use synod_zookeeper_core::{Error, Event, Request, Response};

use crate::node::Node;

pub(crate) type World<'a, L> = Outside<'a, L, Node>;

/// Whole frames of one connection, in either direction.
#[derive(Debug)]
pub(crate) struct Packet {
    pub(crate) connection: u64,
    pub(crate) number: u64,
    /// `None` closes the connection.
    pub(crate) bytes: Option<Vec<u8>>,
}

/// An end of a connection.
#[derive(Debug, Default)]
pub(crate) struct Socket {
    sent: u64,
    received: u64,
    early: BTreeMap<u64, Option<Vec<u8>>>,
}

impl Socket {
    pub(crate) fn send(&mut self, connection: u64, bytes: Option<Vec<u8>>) -> Packet {
        self.sent += 1;
        Packet { connection, number: self.sent - 1, bytes }
    }

    pub(crate) fn has_sent(&self) -> bool {
        self.sent > 0
    }

    /// Returns the frames that are now in order. `None` is the end of the connection.
    pub(crate) fn receive(&mut self, packet: Packet) -> Vec<Option<Vec<u8>>> {
        self.early.insert(packet.number, packet.bytes);
        let mut frames = Vec::new();
        while let Some(bytes) = self.early.remove(&self.received) {
            self.received += 1;
            let mut rest = Reader(bytes.as_deref().unwrap_or_default());
            frames.extend(std::iter::from_fn(|| rest.bytes().ok()).map(|frame| Some(frame.into())));
            frames.extend(bytes.is_none().then_some(None));
        }
        frames
    }
}

pub(crate) enum News<T> {
    Answer {
        tag: T,
        zxid: i64,
        result: Result<Response, Error>,
    },
    Event(Event),
    /// The session was resumed on a new connection.
    Resumed,
    Expired,
    /// The server has broken the protocol.
    Broken(Error),
}

/// A session with its current connection.
pub(crate) struct Link<T> {
    id: ClientId,
    pub(crate) client: Client<T>,
    pub(crate) server: NodeId,
    /// The number of the connection, which is unique among those of the client.
    pub(crate) connection: u64,
    socket: Option<Socket>,
    is_open: bool,
    heard: Duration,
    spoke: Duration,
}

impl<T> Link<T> {
    pub(crate) fn new(id: ClientId, timeout_ms: i32) -> Self {
        Self {
            id,
            client: Client::new(timeout_ms, Vec::new()),
            server: NodeId(0),
            connection: 0,
            socket: None,
            is_open: false,
            heard: Duration::ZERO,
            spoke: Duration::ZERO,
        }
    }

    pub(crate) fn session(&self) -> i64 {
        self.client.handshake().session
    }

    pub(crate) fn is_open(&self) -> bool {
        self.is_open
    }

    /// Whether a request that is sent now leaves time for a ping and its answer. A request puts off
    /// the next ping, and the client leaves a server that has been silent for two ping intervals.
    pub(crate) fn can_wait(&self, now: Duration) -> bool {
        let timeout_ms = self.client.handshake().timeout_ms.unsigned_abs();
        now < self.heard + Duration::from_millis(timeout_ms.into()) / 6
    }

    /// Leaves the connection without a word, as a crash or a partition would.
    pub(crate) fn disconnect(&mut self) {
        (self.socket, self.is_open) = (None, false);
        self.client.abandon().for_each(drop);
    }

    /// Forgets the session. The next connection opens another.
    pub(crate) fn restart(&mut self) {
        self.disconnect();
        self.client = Client::new(self.client.handshake().timeout_ms, Vec::new());
    }

    fn transmit(&mut self, world: &mut World<'_, impl ReplicatedLog>, bytes: Vec<u8>) {
        if let Some(socket) = self.socket.as_mut().filter(|_| !bytes.is_empty()) {
            world.call(self.id, self.server, socket.send(self.connection, Some(bytes)));
            self.spoke = world.now();
        }
    }

    pub(crate) fn send<'a>(
        &mut self,
        world: &mut World<'_, impl ReplicatedLog>,
        requests: impl IntoIterator<Item = (Request<'a>, T)>,
    ) {
        let mut bytes = Vec::new();
        requests.into_iter().for_each(|(request, tag)| self.client.send(&request, tag, &mut bytes));
        self.transmit(world, bytes);
    }

    /// Connects to `next` if there is no connection, and pings. Call it several times a second.
    pub(crate) fn keep_alive(&mut self, world: &mut World<'_, impl ReplicatedLog>, next: NodeId) {
        let third =
            Duration::from_millis(self.client.handshake().timeout_ms.unsigned_abs().into()) / 3;
        let max_silence = if self.is_open { 2 * third } else { third };
        if world.now() > self.heard + max_silence {
            self.disconnect();
        }

        let mut bytes = Vec::new();
        if self.socket.is_none() {
            (self.socket, self.server, self.heard) = (Some(Socket::default()), next, world.now());
            self.connection += 1;
            self.client.handshake().write(&mut bytes);
        } else if self.is_open && world.now() > self.spoke + third {
            self.client.ping(&mut bytes);
        }
        self.transmit(world, bytes);
    }

    pub(crate) fn receive(
        &mut self,
        world: &mut World<'_, impl ReplicatedLog>,
        packet: Packet,
    ) -> Vec<News<T>> {
        let socket = self.socket.as_mut().filter(|_| packet.connection == self.connection);
        let mut news = Vec::new();
        for frame in socket.map(|socket| socket.receive(packet)).unwrap_or_default() {
            self.heard = world.now();
            let Some(frame) = frame else {
                self.disconnect();
                break;
            };
            if self.is_open {
                news.extend(match self.client.receive(&frame) {
                    Ok(Received::Answer(tag, zxid, result)) => {
                        Some(News::Answer { tag, zxid, result })
                    }
                    Ok(Received::Event(event)) => Some(News::Event(event)),
                    Ok(Received::Other) => None,
                    Err(error) => Some(News::Broken(error)),
                });
                continue;
            }

            let (is_resumed, mut first) = (self.session() != 0, Vec::new());
            if self.client.open(&frame, &mut first).is_err() {
                news.push(News::Expired);
                break;
            }
            self.is_open = true;
            self.transmit(world, first);
            news.extend(is_resumed.then_some(News::Resumed));
        }
        news
    }
}
