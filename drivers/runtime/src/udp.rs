//! The host of an engine on UDP. [`run`] is its loop, and [`Sockets`] its network. A [`Member`]
//! supplies the rest: a [solo node](crate::solo), a member of `cast`, or one of `gossip`.

mod framing;
mod gate;
mod membership;
mod outbox;
mod socket;
mod sockets;

use std::future::pending;
use std::io;
use std::net::SocketAddr;
use std::ops::ControlFlow;

use synod_engine::Instant;
use tokio::sync::mpsc::Receiver;
use tokio::time::sleep_until;

pub use self::framing::{Content, Framing};
pub use self::gate::{Gate, check_listen};
pub use self::membership::Membership;
pub use self::socket::{MAX_DATAGRAM_BYTES, Socket};
pub use self::sockets::Sockets;
use crate::Clock;

/// Maximum number of requests per turn, so that other work is not delayed.
const MAX_REQUESTS: usize = 256;

/// The sender of a datagram, and the way it came.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Source {
    pub address: SocketAddr,
    pub is_multicast: bool,
}

/// A process's engines, with the code that connects them to its sockets and its user.
pub trait Member {
    /// The result of decoding a datagram, valid or not.
    type Datagram;
    type Request;

    fn sockets(&mut self) -> &mut Sockets;

    /// While this is false, datagrams wait in the kernel's buffer.
    fn takes_datagrams(&self) -> bool;

    /// While this is false, requests wait in their queue.
    fn takes_requests(&self) -> bool;

    /// Completes when something other than a datagram, a request or a timer needs a turn.
    fn woken(&self) -> impl Future<Output = ()> + Send + use<Self> {
        pending()
    }

    fn begin_turn(&mut self, _: Instant) {}

    fn receive(&mut self, now: Instant, source: Source, datagram: Self::Datagram);

    fn request(&mut self, now: Instant, request: Self::Request);

    /// Performs the effects of this turn. Continues with the deadline of the next timer, or stops.
    fn end_turn(&mut self, now: Instant) -> ControlFlow<(), Option<Instant>>;
}

/// Runs `member` until it stops, a socket fails, or all senders of `requests` are dropped.
pub async fn run<M: Member>(
    member: &mut M,
    clock: Clock,
    requests: &mut Receiver<M::Request>,
    decode: impl Fn(&[u8]) -> M::Datagram,
) -> io::Result<()> {
    let mut received = Vec::new();
    let mut awaited_request = None;
    loop {
        let now = clock.now();
        member.begin_turn(now);

        // Requests come first, so that a flood of datagrams cannot use up the room for them.
        if let Some(request) = awaited_request.take() {
            member.request(now, request);
        }
        let mut taken = take_requests(member, now, requests, MAX_REQUESTS);

        // The member sends while it handles a datagram, so the whole batch is read before that.
        let more_datagrams = member.takes_datagrams()
            && member.sockets().receive(|source, bytes| received.push((source, decode(bytes))))?;
        for (source, datagram) in received.drain(..) {
            member.receive(now, source, datagram);
        }

        // Acknowledgements may have made room for further requests.
        taken += take_requests(member, now, requests, MAX_REQUESTS - taken);
        let ControlFlow::Continue(deadline) = member.end_turn(now) else { return Ok(()) };
        if requests.is_closed() && (requests.is_empty() || !member.takes_requests()) {
            return Ok(());
        }

        // A busy member must not starve the other tasks of its thread.
        if more_datagrams || taken == MAX_REQUESTS {
            tokio::task::yield_now().await;
            continue;
        }
        let takes_datagrams = member.takes_datagrams();
        let takes_requests = member.takes_requests();
        let woken = member.woken();
        tokio::select! {
            biased;
            ready = member.sockets().ready(takes_datagrams) => ready?,
            request = requests.recv(), if takes_requests => awaited_request = request,
            () = woken => {}
            () = sleep_until(clock.at(deadline.unwrap_or(now))), if deadline.is_some() => {}
        }
    }
}

/// Passes on up to `limit` requests while the member takes them. Returns their number.
fn take_requests<M: Member>(
    member: &mut M,
    now: Instant,
    requests: &mut Receiver<M::Request>,
    limit: usize,
) -> usize {
    let mut taken = 0;
    while taken < limit
        && member.takes_requests()
        && let Ok(request) = requests.try_recv()
    {
        member.request(now, request);
        taken += 1;
    }
    taken
}
