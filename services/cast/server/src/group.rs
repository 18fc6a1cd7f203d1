//! A group of processes that send each other messages, and know what was delivered in which order: [`Group`].
//!
//! ```text
//!   cast ──▶ queue ─┐                        ┌──▶ queue ──▶ events
//!                   ├─▶ core: synod-multicast ┤
//!   datagrams ──────┘     (one thread)       └──▶ one multicast, or a copy to each
//! ```
//!
//! What is promised, and how, is told by [`synod_multicast`], whose engine runs here on sockets. A datagram fits every
//! network that carries IPv6. What another program sends, or this one in another life or group, is dropped and counted
//! ([`Counts`]).

mod config;
mod core;
mod datagram;
mod events;
mod faults;
mod outbox;
mod peers;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;

use bytes::Bytes;
use synod_engine::{NodeId, Random, Token};
use synod_multicast::{Multicast, Order, Request};
use synod_runtime::Resolver;
use synod_runtime::host::Host;
use tokio::sync::mpsc;

pub use config::{Config, Error, Faults};

use self::core::{Clock, Core, HEARTBEAT_MS, Out, Published, heartbeats};
pub use self::events::Events;
use crate::random_u64;
use crate::socket::Socket;

/// No group has more.
const MAX_MEMBERS: usize = 32;

/// What all members together may have under way. It must fit into each one's socket: with more, a large group in which
/// everybody talks loses packets there, and spends its time on repairs.
const GROUP_WINDOW_PACKETS: u64 = 2_048;

/// A member of a group, from its joining until it leaves. Dropping it is a crash, as far as the others can tell.
pub struct Group {
    requests: Option<mpsc::Sender<(Token, Request)>>,
    tokens: AtomicU64,
    published: Arc<Mutex<Published>>,
    address: SocketAddr,
    thread: Option<JoinHandle<()>>,
}

/// What became of messages and datagrams so far.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct Counts {
    /// Of messages, by the engine.
    pub messages: synod_multicast::Counts,
    /// Datagrams given to the network.
    pub sent: u64,
    /// Datagrams that were heard.
    pub received: u64,
    /// Datagrams that were lost on purpose ([`Faults`]).
    pub lost: u64,
    /// Datagrams that the kernel dropped: this member was too slow, or its buffer is too small.
    pub overrun: u64,
    /// Datagrams that were refused: damaged, too long, of another group, replayed.
    pub refused: u64,
}

/// The member takes part no more: [`Events`] say why.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("this member takes part no more; nothing was sent")]
pub struct Gone;

impl Group {
    /// Takes part from now on. Messages that are said before come to nobody; others may join at any time.
    ///
    /// # Errors
    /// [`Error`]: nobody has heard of this member.
    pub fn join(config: &Config) -> Result<(Self, Events), Error> {
        let (member, count) = (config.member, config.hosts.len());
        if count > MAX_MEMBERS {
            return Err(Error::TooMany(count));
        }
        let hosts = find(config)?;
        let address =
            hosts.get(member).copied().flatten().ok_or(Error::Nobody { member, count })?;
        let runtime = Runtime::start()?;
        let (socket, crowd) = {
            let _entered = runtime.0.as_ref().map(tokio::runtime::Runtime::enter);
            open(address, config.multicast)?
        };
        let address = socket.address()?;
        let (requests, asked) = mpsc::channel(config.max_queued.max(1));
        let (teller, events) = events::channel(config.max_queued.max(1));
        let published = Arc::new(Mutex::default());
        let node = NodeId(member as u64);
        let all = (0..count as u64).map(NodeId);
        let mut engine = synod_multicast::Config::new(node, all.clone());
        engine.max_message_bytes = datagram::MAX_MESSAGE_BYTES;
        engine.window_packets = engine.window_packets.min(GROUP_WINDOW_PACKETS / count as u64);
        engine.is_shared = config.multicast.is_some();
        engine.past_messages = config.past_messages;
        engine.heartbeat_ms = HEARTBEAT_MS;
        engine.silent_heartbeats = heartbeats(config.silence).max(2);
        let me = datagram::From {
            group: synod_codec::hash(format!("group {}", config.name).as_bytes()),
            member: member as u32,
            life: random_u64()?,
        };
        let others = all.zip(hosts).filter(|(other, _)| *other != node);
        let out = Out::new(me, socket, config, others, teller)?;
        let random = Random::new(random_u64()?);
        let engine = <Multicast as synod_engine::Engine>::new(engine);
        let core = Core {
            host: Host::new(node, Vec::new(), engine, random),
            out,
            crowd,
            asked,
            clock: Clock::start(),
            published: Arc::clone(&published),
        };
        let thread = std::thread::Builder::new().name("synod-group".into());
        let thread = thread.spawn(move || runtime.run(core))?;
        let (requests, tokens) = (Some(requests), AtomicU64::new(1));
        Ok((Self { requests, tokens, published, address, thread: Some(thread) }, events))
    }

    /// Says something to all members, this one among them. Waits while too much is under way.
    ///
    /// The message is known by the token in what follows: [`Event::Sent`](crate::Event::Sent), or [`Event::Refused`](crate::Event::Refused).
    ///
    /// # Errors
    /// [`Gone`].
    pub async fn cast(&self, order: Order, payload: impl Into<Bytes>) -> Result<Token, Gone> {
        self.ask(Request::Cast { order, uniform: false, payload: payload.into() }).await
    }

    /// The same, but nobody delivers it before everybody has it: what a member has delivered is not lost with it. That
    /// takes two more hops.
    ///
    /// # Errors
    /// [`Gone`].
    pub async fn cast_uniform(
        &self,
        order: Order,
        payload: impl Into<Bytes>,
    ) -> Result<Token, Gone> {
        self.ask(Request::Cast { order, uniform: true, payload: payload.into() }).await
    }

    /// Leaves, once everybody has what this member said. Its events go on until then, and end with [`Event::Left`](crate::Event::Left).
    pub async fn leave(&self) {
        // Who has gone has left.
        self.ask(Request::Leave).await.ok();
    }

    /// Whether there is room for something to say.
    pub(crate) fn has_room(&self) -> bool {
        self.requests.as_ref().is_some_and(|requests| requests.capacity() > 0)
    }

    /// Waits until there is room for something to say.
    pub(crate) async fn ready(&self) {
        if let Some(requests) = &self.requests {
            // Who has gone has no use for it.
            requests.reserve().await.ok();
        }
    }

    /// Asks for something, if there is room.
    pub(crate) fn try_ask(&self, request: Request) -> Result<Token, Gone> {
        let token = Token(self.tokens.fetch_add(1, Ordering::Relaxed));
        let requests = self.requests.as_ref().ok_or(Gone)?;
        requests.try_send((token, request)).map_err(|_| Gone)?;
        Ok(token)
    }

    async fn ask(&self, request: Request) -> Result<Token, Gone> {
        let token = Token(self.tokens.fetch_add(1, Ordering::Relaxed));
        let requests = self.requests.as_ref().ok_or(Gone)?;
        requests.send((token, request)).await.map_err(|_| Gone)?;
        Ok(token)
    }

    /// Where this member receives datagrams.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// What became of messages and datagrams so far.
    #[must_use]
    pub fn counts(&self) -> Counts {
        self.published.lock().unwrap_or_else(PoisonError::into_inner).counts
    }

    /// By sender, the number of messages that were sent since this member joined and that it will not get, because it was
    /// away for more than [`Config::past_messages`]. Always empty if that is 0. An [`Event::Lost`](crate::Event::Lost)
    /// follows each increase.
    #[must_use]
    pub fn missed(&self) -> BTreeMap<usize, u64> {
        let published = self.published.lock().unwrap_or_else(PoisonError::into_inner);
        published.missed.iter().map(|(sender, count)| (sender.0 as usize, *count)).collect()
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        self.requests = None;
        if let Some(thread) = self.thread.take() {
            // What a panic there said has been printed.
            thread.join().ok();
        }
    }
}

/// What a member runs on. It may be given up within another runtime, which must not wait for its end.
struct Runtime(Option<tokio::runtime::Runtime>);

impl Runtime {
    fn start() -> std::io::Result<Self> {
        Ok(Self(Some(tokio::runtime::Builder::new_current_thread().enable_all().build()?)))
    }

    fn run(self, core: Core) {
        if let Some(runtime) = &self.0 {
            runtime.block_on(core.run());
        }
    }
}

impl Drop for Runtime {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

/// The socket of a member, and the one that hears the multicast address, if there is one.
fn open(
    address: SocketAddr,
    multicast: Option<SocketAddr>,
) -> Result<(Socket, Option<Socket>), Error> {
    let socket = Socket::bind(address).map_err(|error| Error::Listen { address, error })?;
    let Some(group) = multicast else { return Ok((socket, None)) };
    let refused = |error| Error::Join { group, via: address, error };
    socket.cast_via(address.ip()).map_err(refused)?;
    let crowd = Socket::join(group, address.ip()).map_err(refused)?;
    Ok((socket, Some(crowd)))
}

/// Where all members are. One whose name means nothing now, as that of a machine that is down, is nowhere until it is
/// heard.
fn find(config: &Config) -> Result<Vec<Option<SocketAddr>>, Error> {
    let resolver = Resolver::default();
    let (mut found, mut taken) = (Vec::new(), BTreeSet::new());
    for (member, host) in config.hosts.iter().enumerate() {
        let address = match resolver.find(host) {
            // Of a name with addresses of both kinds everybody takes the same.
            Ok(all) => all.iter().find(|it| it.is_ipv4()).or(all.first()).copied(),
            Err(error) if member == config.member => {
                return Err(Error::Unknown { member, host: host.clone(), error });
            }
            Err(error) => {
                tracing::warn!(
                    "member {member} is not looked for until it is heard: {host}: {error}"
                );
                None
            }
        };
        if let Some(address) = address.filter(|address| !taken.insert(*address)) {
            let first = found.iter().position(|it| *it == Some(address)).unwrap_or(member);
            return Err(Error::Twice(first, member, address));
        }
        found.push(address);
    }
    Ok(found)
}
