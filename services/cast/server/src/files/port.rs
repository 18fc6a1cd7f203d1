//! The sender's socket.

use std::io;
use std::net::{IpAddr, SocketAddr};

use super::message::{self, MAX_BLOCK_BYTES, SAFE_BLOCK_BYTES};
use super::pacer::Pacer;
use super::{Error, Network, SendOptions, Sending};
use crate::socket::Socket;

/// The socket through which a sender reaches the group and its receivers.
pub(crate) struct Port {
    socket: Socket,
    via: IpAddr,
    hops: u8,
    /// The last error from sending a datagram.
    refused: Option<io::Error>,
}

impl Port {
    pub(crate) fn open(network: Network, options: &SendOptions) -> Result<Self, Error> {
        let listen = SocketAddr::new(network.via, options.port);
        let socket = Socket::bind(listen).map_err(|error| Error::Listen { listen, error })?;
        let hops = options.hops.get();
        socket.cast_within(network.via, hops)?;
        Ok(Self { socket, via: network.via, hops, refused: None })
    }

    /// Chooses the block size: the large one if no datagram crosses a router and the interface
    /// accepts it.
    pub(crate) fn block_bytes(&self, config: &Sending) -> u16 {
        let longest = message::probe(0, MAX_BLOCK_BYTES.into());
        let sent = self.socket.send(config.place.group, &longest, longest.len());
        let is_too_long = sent.is_err_and(|error| quinn_udp::is_msg_size_err(&error));
        let is_one_link = config.to.is_empty() && self.hops == 1;
        if is_one_link && !is_too_long { MAX_BLOCK_BYTES } else { SAFE_BLOCK_BYTES }
    }

    /// Selects the interface again. The socket remembers it by its index, which changes if it is
    /// created again.
    pub(crate) fn follow_interface(&self) {
        // While the interface is missing, its datagrams count as lost.
        self.socket.cast_within(self.via, self.hops).ok();
    }

    /// Maximum number of datagrams of this length per call of `transmit`.
    pub(crate) fn batch(&self, datagram_bytes: usize) -> usize {
        self.socket.batch(datagram_bytes)
    }

    /// The pacer for the rate limit, if there is one. A full block takes `datagram_bytes`.
    pub(crate) fn pacer(&self, options: &SendOptions, datagram_bytes: usize) -> Option<Pacer> {
        let ip_and_udp_bytes = if self.via.is_ipv4() { 28 } else { 48 };
        Some(Pacer::new(options.rate_bits_per_second?, datagram_bytes, ip_and_udp_bytes))
    }

    /// Waits until a datagram arrives.
    pub(crate) async fn readable(&self) {
        // The next read reports the error.
        self.socket.readable().await.ok();
    }

    /// Passes a bounded number of pending datagrams to `take`. Returns whether there were any.
    pub(crate) fn receive(&mut self, take: &mut impl FnMut(SocketAddr, &[u8])) -> io::Result<bool> {
        self.socket.receive(|from, all| all.for_each(|datagram| take(from, datagram)))
    }

    /// Sends datagrams of `each` bytes, waiting for buffer space. A send error is recorded and
    /// treated as loss.
    pub(crate) async fn transmit(&mut self, to: SocketAddr, datagrams: &[u8], each: usize) {
        loop {
            match self.socket.send(to, datagrams, each) {
                Ok(true) => return,
                Ok(false) => drop(self.socket.writable().await),
                Err(error) => {
                    self.refused = Some(error);
                    return;
                }
            }
        }
    }

    /// The error of the last `transmit` that failed since the previous call.
    pub(crate) fn take_send_error(&mut self) -> Option<io::Error> {
        self.refused.take()
    }

    /// A known reason why receivers do not answer.
    pub(crate) fn take_obstacle(&mut self) -> Option<io::Error> {
        self.refused.take()
    }
}
