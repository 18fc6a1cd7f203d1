//! Runs a node of a job in real time: feeds it inputs and keeps its timers. The caller handles all
//! other effects.

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::os::unix::net::UnixStream;
use std::time::{Duration, Instant};

use bytes::BytesMut;
use synod_codec::{decode, encode, frame};
use synod_engine::{Context, Corrupt, Effect, Engine, Input, Random, Token};
use synod_jobs::{Config, Fact, Message, Node, Request, Timer, View};

/// Maximum size of a message between coordinator and worker.
const MAX_MESSAGE_BYTES: usize = 256 << 20;
const MESSAGE: u8 = 1;

pub(crate) struct Host {
    pub(crate) node: Node,
    timers: BTreeMap<Timer, Instant>,
    random: Random,
    began: Instant,
}

impl Host {
    pub(crate) fn new(config: Config, seed: u64) -> Self {
        let (timers, random) = (BTreeMap::new(), Random::new(seed));
        Self { node: Node::new(config), timers, random, began: Instant::now() }
    }

    pub(crate) fn replay(&mut self, fact: Fact) -> Result<(), Corrupt> {
        self.node.replay(fact)
    }

    /// The time elapsed since an instant on the node's clock.
    pub(crate) fn ago(&self, instant: synod_engine::Instant) -> Duration {
        self.now().since(instant)
    }

    fn now(&self) -> synod_engine::Instant {
        synod_engine::Instant::START + self.began.elapsed()
    }

    /// Steps the node. Returns its effects in order, except for timers.
    pub(crate) fn step(&mut self, input: Input<Node>) -> Vec<Effect<Node>> {
        let mut effects = Vec::new();
        let now = self.now();
        self.node.step(&mut Context::new(now, &mut self.random, &mut effects), input);
        effects.retain(|effect| match effect {
            Effect::SetTimer { timer, after } => {
                self.timers.insert(*timer, Instant::now() + *after);
                false
            }
            Effect::CancelTimer(timer) => {
                self.timers.remove(timer);
                false
            }
            _ => true,
        });
        effects
    }

    pub(crate) fn request(&mut self, request: Request) -> Vec<Effect<Node>> {
        self.step(Input::Request { token: Token(0), request })
    }

    /// Takes a timer that is due.
    pub(crate) fn due(&mut self) -> Option<Timer> {
        let now = Instant::now();
        let due = self.timers.iter().find(|(_, at)| **at <= now).map(|(timer, _)| *timer)?;
        self.timers.remove(&due);
        Some(due)
    }

    /// The time until the next timer, capped at `most`.
    pub(crate) fn patience(&self, most: Duration) -> Duration {
        let next = self.timers.values().min();
        next.map_or(most, |at| at.saturating_duration_since(Instant::now()).min(most))
    }

    pub(crate) fn view(&self) -> View {
        self.node.view()
    }
}

/// Sends a message to the peer.
pub(crate) fn say(mut socket: &UnixStream, message: &Message) -> io::Result<()> {
    let mut out = Vec::new();
    frame::write(MESSAGE, 0, &mut out, |out| encode(message, out));
    socket.write_all(&out)
}

/// Calls `take` with each message from the peer, until the socket closes or a message is invalid.
pub(crate) fn hear(mut socket: &UnixStream, mut take: impl FnMut(Message)) {
    let mut buffer = BytesMut::new();
    let mut chunk = vec![0; 64 << 10];
    while let Ok(read @ 1..) = socket.read(&mut chunk) {
        buffer.extend_from_slice(&chunk[..read]);
        loop {
            match frame::read(&mut buffer, MAX_MESSAGE_BYTES) {
                Ok(Some(frame)) => match decode(&frame.payload) {
                    Ok(message) => take(message),
                    Err(_) => return,
                },
                Ok(None) => break,
                Err(_) => return,
            }
        }
    }
}
