//! The task that owns a member's socket and its node.

use std::fmt;
use std::time::{Duration, Instant};

use socket2::{SockAddr, SockRef};
use synod_runtime::udp::Sockets;
use tokio::io::Interest;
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
    mut sockets: Sockets,
    group: &str,
    calls: &mut mpsc::Receiver<Call>,
) -> Option<Error> {
    let (mut dropped, mut unsent) = (Warnings::default(), Warnings::default());
    let mut warn_unsent = |to: &SockAddr, error| {
        let to = to.as_socket().expect("members have IP addresses");
        unsent.warn(format_args!("cannot send to {to}: {error}"));
    };
    let mut facts = Outbox::default();
    // The default size works too, for fewer vanished hosts.
    SockRef::from(sockets.first()).set_send_buffer_size(SEND_BUFFER_BYTES).ok();
    loop {
        // Datagrams come before timers: after a stall, the answer to a probe may already be waiting.
        sockets.receive(BATCH, |source, bytes| match Datagram::read(bytes, group) {
            Ok(datagram) => node.receive(source, datagram),
            Err(why) => dropped.warn(format_args!("dropped a datagram from {source}: {why}")),
        });
        let due = tokio::time::sleep(node.tick());
        for (to, datagram) in node.take_outbox() {
            let bytes = datagram.write(group);
            if matches!(datagram.body, Body::Facts(_)) {
                facts.push(to.into(), sockets.seal(to, &bytes).to_vec());
            } else if let Err(error) = sockets.send(to, &bytes) {
                warn_unsent(&to.into(), error);
            }
        }
        // Facts that find no room wait until the socket is writable again.
        let socket = sockets.first();
        socket
            .try_io(Interest::WRITABLE, || facts.send(&SockRef::from(socket), &mut warn_unsent))
            .ok();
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
