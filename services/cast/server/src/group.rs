//! A group of processes with reliable, ordered multicast: [`Group`].
//!
//! ```text
//!   cast ──▶ queue ─┐                        ┌──▶ queue ──▶ events
//!                   ├─▶ core: synod-multicast ┤
//!   datagrams ──────┘     (one thread)       └──▶ one multicast, or a copy to each
//! ```
//!
//! This module runs the engine of [`synod_multicast`] on sockets; that crate documents the
//! guarantees. Every datagram fits any network that carries IPv6. Datagrams from other programs,
//! other groups or earlier incarnations are dropped and counted ([`Counts`]).

mod addresses;
mod config;
mod core;
mod datagram;
mod events;
mod faults;
mod peers;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;

use bytes::Bytes;
use synod_engine::{Instant, NodeId, Random, Token};
use synod_io::sync::lock;
use synod_key::{KeyFile, Mismatch};
use synod_multicast::{Multicast, Order, Request};
use synod_runtime::Resolver;
use synod_runtime::host::Host;
use synod_runtime::udp::{Membership, Socket, Sockets, check_listen};
use tokio::sync::mpsc;

pub use config::{Config, Error, Faults, JoinOptions};

use self::core::{Core, HEARTBEAT_MS, Out, Published, heartbeats};
pub use self::events::Events;

/// Maximum number of members in a group.
const MAX_MEMBERS: usize = 32;

/// Maximum number of packets in flight from all members together. They must fit each member's
/// socket buffer, or a large busy group loses packets there and spends its time on repairs.
const GROUP_WINDOW_PACKETS: u64 = 2_048;

/// A handle to a group member. Dropping it without leaving looks like a crash to the other members.
pub struct Group {
    requests: Option<mpsc::Sender<(Token, Request)>>,
    tokens: AtomicU64,
    published: Arc<Mutex<Published>>,
    address: SocketAddr,
    thread: Option<JoinHandle<()>>,
}

/// A member's message and datagram counters.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct Counts {
    /// The engine's message counters.
    pub messages: synod_multicast::Counts,
    /// Datagrams sent.
    pub sent: u64,
    /// Datagrams received.
    pub received: u64,
    /// Datagrams that were lost on purpose ([`Faults`]).
    pub lost: u64,
    /// Datagrams that the kernel dropped: this member was too slow, or its buffer is too small.
    pub overrun: u64,
    /// Datagrams that were refused: damaged, too long, of another group, replayed. With a key, this
    /// includes a few at the first contact with each member.
    pub refused: u64,
}

/// The member has stopped. [`Events`] reports the reason.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("this member has stopped; nothing was sent")]
pub struct Gone;

impl Group {
    /// Joins a group. Other members may join at any time, and do not receive the messages sent
    /// before.
    ///
    /// # Errors
    /// [`Error`]. No datagram was sent.
    pub fn join(config: &Config) -> Result<(Self, Events), Error> {
        Self::join_with(config, &JoinOptions::default())
    }

    /// Like [`join`](Self::join), with further options.
    ///
    /// # Errors
    /// [`Error`]. No datagram was sent.
    pub fn join_with(config: &Config, options: &JoinOptions) -> Result<(Self, Events), Error> {
        let (member, count) = (config.member, config.hosts.len());
        if count > MAX_MEMBERS {
            return Err(Error::TooMany(count));
        }
        let hosts = addresses::find(config, &Resolver::default())?;
        let address =
            hosts.get(member).copied().flatten().ok_or(Error::Nobody { member, count })?;
        check_listen(options.key.as_ref(), address)?;
        let runtime = Runtime(Some(synod_io::task::runtime()?));
        let sockets = {
            let _entered = runtime.0.as_ref().map(tokio::runtime::Runtime::enter);
            open(address, config.multicast, options.key.clone())?
        };
        let address = sockets.address();
        let (requests, incoming) = mpsc::channel(config.max_queued.max(1));
        let (event_sender, events) = events::channel(config.max_queued.max(1));
        let published = Arc::new(Mutex::default());
        let node = NodeId(member as u64);
        let all = (0..count as u64).map(NodeId);
        let mut engine = synod_multicast::Config::new(node, all.clone());
        engine.max_message_bytes = datagram::MAX_MESSAGE_BYTES - sockets.guard().overhead();
        engine.window_packets = engine.window_packets.min(GROUP_WINDOW_PACKETS / count as u64);
        engine.is_shared = config.multicast.is_some();
        engine.past_messages = config.past_messages;
        engine.heartbeat_ms = HEARTBEAT_MS;
        engine.silent_heartbeats = heartbeats(config.silence).max(2);
        let me = datagram::From {
            group: synod_codec::hash(format!("group {}", config.name).as_bytes()),
            member: member as u32,
            incarnation: synod_io::random::u64(),
        };
        let others = all.zip(hosts).filter(|(other, _)| *other != node);
        let out = Out::new(me, sockets, config, others, event_sender);
        let random = Random::new(synod_io::random::u64());
        let engine = <Multicast as synod_engine::Engine>::new(engine);
        let host = Host::new(node, Vec::new(), engine, random);
        let core = Core { host, out, published: Arc::clone(&published), check_at: Instant::START };
        let thread = std::thread::Builder::new().name("synod-group".into());
        let thread = thread.spawn(move || {
            if let Some(runtime) = &runtime.0 {
                runtime.block_on(core.run(incoming));
            }
        })?;
        let (requests, tokens) = (Some(requests), AtomicU64::new(1));
        Ok((Self { requests, tokens, published, address, thread: Some(thread) }, events))
    }

    /// Sends a message to all members, including this one. Waits while the send queue is full.
    ///
    /// The returned token identifies the message in the [`Event::Sent`](crate::Event::Sent) or
    /// [`Event::Refused`](crate::Event::Refused) that follows.
    ///
    /// # Errors
    /// [`Gone`].
    pub async fn cast(&self, order: Order, payload: impl Into<Bytes>) -> Result<Token, Gone> {
        self.request(Request::Cast { order, uniform: false, payload: payload.into() }).await
    }

    /// Like `cast`, but no member delivers the message before all have it, so it survives the crash
    /// of a member that delivered it. Takes two more hops.
    ///
    /// # Errors
    /// [`Gone`].
    pub async fn cast_uniform(
        &self,
        order: Order,
        payload: impl Into<Bytes>,
    ) -> Result<Token, Gone> {
        self.request(Request::Cast { order, uniform: true, payload: payload.into() }).await
    }

    /// Leaves once all members have this member's messages. Events continue until then, and end
    /// with [`Event::Left`](crate::Event::Left).
    pub async fn leave(&self) {
        // A member that has stopped has already left.
        self.request(Request::Leave).await.ok();
    }

    pub(crate) fn has_room(&self) -> bool {
        self.requests.as_ref().is_some_and(|requests| requests.capacity() > 0)
    }

    /// Waits until the request queue has room.
    pub(crate) async fn ready(&self) {
        if let Some(requests) = &self.requests {
            // An error means that the member has stopped, so there is nothing to wait for.
            requests.reserve().await.ok();
        }
    }

    /// Queues a request without waiting. Fails if the queue is full or closed.
    pub(crate) fn try_request(&self, request: Request) -> Result<Token, Gone> {
        let token = Token(self.tokens.fetch_add(1, Ordering::Relaxed));
        let requests = self.requests.as_ref().ok_or(Gone)?;
        requests.try_send((token, request)).map_err(|_| Gone)?;
        Ok(token)
    }

    async fn request(&self, request: Request) -> Result<Token, Gone> {
        let token = Token(self.tokens.fetch_add(1, Ordering::Relaxed));
        let requests = self.requests.as_ref().ok_or(Gone)?;
        requests.send((token, request)).await.map_err(|_| Gone)?;
        Ok(token)
    }

    /// The address at which this member receives datagrams.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// The message and datagram counters so far.
    #[must_use]
    pub fn counts(&self) -> Counts {
        lock(&self.published).counts
    }

    /// The last process that was ignored because it has another key than this member, or only one
    /// of the two has a key. Such processes are also logged.
    #[must_use]
    pub fn key_mismatch(&self) -> Option<Mismatch> {
        lock(&self.published).mismatch
    }

    /// By sender, the number of messages that were sent since this member joined and that it will not get, because it was
    /// away for more than [`Config::past_messages`]. Always empty if that is 0. An [`Event::Lost`](crate::Event::Lost)
    /// follows each increase.
    #[must_use]
    pub fn missed(&self) -> BTreeMap<usize, u64> {
        let published = lock(&self.published);
        published.missed.iter().map(|(sender, count)| (sender.0 as usize, *count)).collect()
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        self.requests = None;
        if let Some(thread) = self.thread.take() {
            // A panic in the thread has already been printed.
            thread.join().ok();
        }
    }
}

/// A member's tokio runtime. Dropping it does not block, so it can be dropped inside another
/// runtime.
struct Runtime(Option<tokio::runtime::Runtime>);

impl Drop for Runtime {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

/// Opens a member's unicast socket, and joins the multicast group if configured.
fn open(
    address: SocketAddr,
    multicast: Option<SocketAddr>,
    key: Option<KeyFile>,
) -> Result<Sockets, Error> {
    let socket = Socket::bind(address).map_err(|error| Error::Listen { address, error })?;
    let mut membership = None;
    if let Some(group) = multicast {
        let refused = |error| Error::Join { group, via: address, error };
        socket.cast_via(address.ip()).map_err(refused)?;
        membership = Some(Membership::join(group, address.ip()).map_err(refused)?);
    }
    Ok(Sockets::new(vec![socket], membership, key, "group")?)
}
