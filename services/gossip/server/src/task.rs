//! The task that owns a member's socket and its node.

use std::fmt;
use std::ops::ControlFlow;
use std::time::Duration;

use socket2::SockAddr;
use synod_engine::Instant;
use synod_runtime::udp::{self, Member, Sockets, Source};
use tokio::sync::mpsc;

use crate::Error;
use crate::node::Node;
use crate::outbox::Outbox;
use crate::wire::{Body, Datagram, Unreadable};

/// A closure that a handle sends to run on the node.
pub(crate) type Call = Box<dyn FnOnce(&mut Node) + Send>;

struct Task {
    node: Node,
    sockets: Sockets,
    group: String,
    facts: Outbox,
    dropped: Warnings,
    unsent: Warnings,
}

/// Runs until the member ends, and returns why; `None` if all its handles were dropped.
pub(crate) async fn run(
    node: Node,
    sockets: Sockets,
    group: &str,
    calls: &mut mpsc::Receiver<Call>,
) -> Option<Error> {
    let clock = node.clock;
    let (facts, dropped, unsent) = Default::default();
    let mut task = Task { node, sockets, group: group.into(), facts, dropped, unsent };
    // A plain socket fails only when the runtime shuts down.
    udp::run(&mut task, clock, calls, |bytes| Datagram::read(bytes, group)).await.ok()?;
    task.node.ended
}

impl Member for Task {
    type Datagram = Result<Datagram, Unreadable>;
    type Request = Call;

    fn sockets(&mut self) -> &mut Sockets {
        &mut self.sockets
    }

    fn takes_datagrams(&self) -> bool {
        true
    }

    fn takes_requests(&self) -> bool {
        self.node.ended.is_none()
    }

    fn receive(&mut self, _: Instant, Source { address, .. }: Source, datagram: Self::Datagram) {
        match datagram {
            Ok(datagram) => self.node.receive(address, datagram),
            Err(why) => self.dropped.warn(format_args!("dropped a datagram from {address}: {why}")),
        }
    }

    fn request(&mut self, _: Instant, call: Call) {
        call(&mut self.node);
    }

    fn end_turn(&mut self, _: Instant) -> ControlFlow<(), Option<Instant>> {
        // Timers come after datagrams: after a stall, the answer to a probe may already be waiting.
        let deadline = self.node.tick();

        let mut warn_unsent = |to: &SockAddr, error| {
            let to = to.as_socket().expect("members have IP addresses");
            self.unsent.warn(format_args!("cannot send to {to}: {error}"));
        };
        for (to, datagram) in self.node.take_outbox() {
            let bytes = datagram.write(&self.group);
            if matches!(datagram.body, Body::Facts(_)) {
                self.facts.push(to.into(), self.sockets.seal(to, &bytes).to_vec());
            } else if let Err(error) = self.sockets.send(to, &bytes) {
                warn_unsent(&to.into(), error);
            }
        }
        if !self.facts.is_empty() {
            self.sockets.while_writable(|socket| self.facts.send(socket, warn_unsent));
        }

        if self.node.ended.is_some() {
            return ControlFlow::Break(());
        }
        ControlFlow::Continue(Some(deadline))
    }
}

/// Counts warnings of one kind, and logs at most one per second.
#[derive(Default)]
struct Warnings {
    total: u64,
    last: Option<std::time::Instant>,
}

impl Warnings {
    fn warn(&mut self, what: fmt::Arguments<'_>) {
        self.total += 1;
        if self.last.is_none_or(|last| last.elapsed() >= Duration::from_secs(1)) {
            self.last = Some(std::time::Instant::now());
            tracing::warn!(total = self.total, "{what}");
        }
    }
}
