//! A receiver's sockets and timer.

use std::io;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use synod_key::Guard;
use synod_runtime::udp::{Gate, Membership, Socket, check_listen};
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::time::{Interval, MissedTickBehavior, interval};

use super::receiver::{Receiver, Work};
use super::{Error, KEY_PROTOCOL, Network, ReceiveOptions, Receiving};

/// Maximum number of reads from the group before each read from the unicast socket.
const MAX_READS_AHEAD: usize = 64;

/// The sources of a receiver's events.
pub(crate) struct Inlet {
    multicast: Membership,
    own: Socket,
    gate: Gate,
    is_silent: bool,
    results: UnboundedReceiver<Work>,
    ticks: Interval,
}

impl Inlet {
    pub(crate) fn open(
        config: &Receiving,
        options: &ReceiveOptions,
        results: UnboundedReceiver<Work>,
    ) -> Result<Self, Error> {
        let Network { group, via } = config.place;
        let listen = config.listen.unwrap_or_else(|| SocketAddr::new(via, 0));
        check_listen(options.key.as_ref(), SocketAddr::new(via, group.port()))?;
        check_listen(options.key.as_ref(), listen)?;

        let multicast =
            Membership::join(group, via).map_err(|error| Error::Join { group, via, error })?;
        let own = Socket::bind(listen).map_err(|error| Error::Listen { listen, error })?;

        let guard = Guard::new(options.key.clone(), KEY_PROTOCOL);
        let gate =
            Gate::new(if options.is_silent { guard.silent() } else { guard }, own.address()?);
        let mut ticks = interval(Duration::from_millis(100));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Ok(Self { multicast, own, gate, is_silent: options.is_silent, results, ticks })
    }

    /// The capacity of the smaller receive buffer, in datagrams.
    pub(crate) fn room(&self) -> u32 {
        self.multicast.socket.room().min(self.own.room()) as u32
    }

    /// Waits for an event, passes it to the receiver, and sends the replies. Cancel safe.
    pub(crate) async fn turn(&mut self, receiver: &mut Receiver<'_>) -> io::Result<()> {
        tokio::select! {
            readable = self.multicast.socket.readable() => {
                readable?;
                self.read(receiver, true)?;
            }
            readable = self.own.readable() => {
                readable?;
                // A keepalive must not overtake the blocks that arrived before it, or the reply
                // would count them as lost.
                for _ in 0..MAX_READS_AHEAD {
                    if !self.read(receiver, true)? {
                        break;
                    }
                    self.flush(receiver);
                }
                self.read(receiver, false)?;
            }
            Some(done) = self.results.recv() => receiver.work_ended(done),
            _ = self.ticks.tick() => {
                receiver.tick();
                self.multicast.renew(Instant::now());
            }
        }
        self.flush(receiver);
        Ok(())
    }

    /// Reads from one of the two sockets. Returns whether there were datagrams.
    fn read(&mut self, receiver: &mut Receiver<'_>, by_group: bool) -> io::Result<bool> {
        let socket = if by_group { &mut self.multicast.socket } else { &mut self.own };
        socket.receive(|from, all| {
            self.gate.open_together(from, all, by_group, |source, all| {
                receiver.on_datagrams(source.address, all, source.is_multicast);
            });
        })
    }

    fn flush(&mut self, receiver: &mut Receiver<'_>) {
        assert!(!self.is_silent || receiver.out.is_empty(), "a silent receiver sends nothing");
        self.gate.reply(&self.own);
        for (to, datagram) in receiver.out.drain(..) {
            let (sealed, each) = self.gate.seal(to, &datagram, datagram.len());
            // A failed send is treated like a lost datagram.
            self.own.send(to, sealed, each).ok();
        }
    }
}
