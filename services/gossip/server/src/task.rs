//! The task that owns a member's socket and its node.

use std::fmt;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use socket2::{SockAddr, SockRef};
use synod_key::Guard;
use tokio::io::Interest;
use tokio::net::UdpSocket;
use tokio::sync::mpsc;

use crate::Error;
use crate::node::Node;
use crate::outbox::Outbox;
use crate::wire::{Body, Datagram};

/// A closure that a handle sends to run on the node.
pub(crate) type Call = Box<dyn FnOnce(&mut Node) + Send>;

/// Maximum number of datagrams read before timers and calls are handled.
const BATCH: usize = 256;

/// The send buffer to ask for. The kernel may grant less.
const SEND_BUFFER_BYTES: usize = 1 << 20;

/// Runs until the member ends, and returns why; `None` if all its handles were dropped.
pub(crate) async fn run(
    mut node: Node,
    socket: UdpSocket,
    own: SocketAddr,
    mut guard: Guard,
    group: &str,
    calls: &mut mpsc::Receiver<Call>,
) -> Option<Error> {
    // Room for any datagram, so that an oversized one is reported as that and not as damaged.
    let mut buffer = vec![0; 1 << 16];
    let (mut dropped, mut unsent) = (Warnings::default(), Warnings::default());
    let mut warn_unsent = |to: &SockAddr, error| {
        let to = to.as_socket().expect("members have IP addresses");
        unsent.warn(format_args!("cannot send to {to}: {error}"));
    };
    let (raw, mut facts) = (SockRef::from(&socket), Outbox::default());
    // The default size works too, for fewer vanished hosts.
    raw.set_send_buffer_size(SEND_BUFFER_BYTES).ok();
    loop {
        // Datagrams come before timers: after a stall, the answer to a probe may already be waiting.
        for _ in 0..BATCH {
            let Ok((size, source)) = socket.try_recv_from(&mut buffer) else { break };
            let (bytes, now) = (&buffer[..size], Instant::now());
            if !guard.admits(own, source, bytes, now) {
                continue;
            }
            let mut fault = None;
            guard.open(source, bytes, now, |source, plain| match Datagram::read(plain, group) {
                Ok(datagram) => node.receive(source, datagram),
                Err(why) => fault = Some(why),
            });
            if let Some(why) = fault.filter(|_| !guard.explain(source, bytes, now)) {
                dropped.warn(format_args!("dropped a datagram from {source}: {why}"));
            }
        }
        while let Some((to, reply)) = guard.take_reply() {
            // The guard repeats a challenge that was lost.
            raw.send_to(&reply, &to.into()).ok();
        }
        let due = tokio::time::sleep(node.tick());
        for (address, datagram) in node.take_outbox() {
            let (to, mut bytes) = (address.into(), Vec::new());
            guard.seal(address, &datagram.write(group), &mut bytes, Instant::now());
            if matches!(datagram.body, Body::Facts(_)) {
                facts.push(to, bytes);
            } else if let Err(error) = raw.send_to(&bytes, &to) {
                warn_unsent(&to, error);
            }
        }
        // Facts that find no room wait until the socket is writable again.
        socket.try_io(Interest::WRITABLE, || facts.send(&raw, &mut warn_unsent)).ok();
        if node.ended.is_some() {
            return node.ended;
        }
        // A socket that is always readable must not starve the other tasks of this thread.
        tokio::task::yield_now().await;
        tokio::select! {
            _ = socket.readable() => {}
            _ = socket.writable(), if !facts.is_empty() => {}
            () = due => {}
            call = calls.recv() => call?(&mut node),
        }
    }
}

/// Counts warnings of one kind, and logs at most one per second.
#[derive(Default)]
struct Warnings {
    total: u64,
    last: Option<Instant>,
}

impl Warnings {
    fn warn(&mut self, what: fmt::Arguments<'_>) {
        self.total += 1;
        if self.last.is_none_or(|last| last.elapsed() >= Duration::from_secs(1)) {
            self.last = Some(Instant::now());
            tracing::warn!(total = self.total, "{what}");
        }
    }
}
