//! The sender's socket, which seals and opens datagrams if there is a key.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

use synod_key::Guard;
use synod_runtime::udp::{Gate, Socket, check_listen};

use super::message::{self, MAX_BLOCK_BYTES, SAFE_BLOCK_BYTES};
use super::pacer::Pacer;
use super::{Error, KEY_PROTOCOL, Network, SendOptions, Sending};

/// A silent receiver drops everything before its first beacon, so a one-way transfer begins with
/// this many.
const FIRST_BEACONS: usize = 5;

/// Minimum time and data between later beacons. The latter keeps them below 1 % of a low rate.
const BEACON_INTERVAL: Duration = Duration::from_millis(100);
const BEACON_BYTES: usize = 10_000;

/// Time for which a one-way sender on loopback keeps its socket after the last datagram.
const LINGER: Duration = Duration::from_millis(250);

/// The socket through which a sender reaches the group and its receivers.
pub(crate) struct Port {
    socket: Socket,
    gate: Gate,
    /// In a one-way transfer: for each destination, the time of the last beacon and the bytes since.
    beacons: Option<BTreeMap<SocketAddr, (Instant, usize)>>,
    via: IpAddr,
    hops: u8,
    /// The last error from sending a datagram.
    refused: Option<io::Error>,
}

impl Port {
    pub(crate) fn open(network: Network, options: &SendOptions) -> Result<Self, Error> {
        let listen = SocketAddr::new(network.via, options.port);
        check_listen(options.key.as_ref(), listen)?;
        let socket = Socket::bind(listen).map_err(|error| Error::Listen { listen, error })?;
        let hops = options.hops.get();
        socket.cast_within(network.via, hops)?;
        let gate = Gate::new(Guard::new(options.key.clone(), KEY_PROTOCOL), socket.address()?);
        let beacons = options.one_way.map(|_| BTreeMap::new());
        Ok(Self { socket, gate, beacons, via: network.via, hops, refused: None })
    }

    /// Chooses the block size: the large one if no datagram crosses a router and the interface
    /// accepts it. The key's overhead is taken from the block.
    pub(crate) fn block_bytes(&mut self, config: &Sending) -> u16 {
        let overhead = self.gate.guard.overhead() as u16;
        let longest = message::probe(0, (MAX_BLOCK_BYTES - overhead).into());
        let (sealed, each) = self.gate.seal(config.place.group, &longest, longest.len());
        let sent = self.socket.send(config.place.group, sealed, each);
        let is_too_long = sent.is_err_and(|error| quinn_udp::is_msg_size_err(&error));
        let is_one_link = config.to.is_empty() && self.hops == 1;
        let unsealed = if is_one_link && !is_too_long { MAX_BLOCK_BYTES } else { SAFE_BLOCK_BYTES };
        unsealed - overhead
    }

    /// Selects the interface again. The socket remembers it by its index, which changes if it is
    /// created again.
    pub(crate) fn follow_interface(&self) {
        // While the interface is missing, its datagrams count as lost.
        self.socket.cast_within(self.via, self.hops).ok();
    }

    /// Maximum number of datagrams of this length per call of `transmit`.
    pub(crate) fn batch(&self, datagram_bytes: usize) -> usize {
        self.socket.batch(datagram_bytes + self.gate.guard.overhead())
    }

    /// The pacer for the rate limit, if there is one. A full block takes `datagram_bytes`.
    pub(crate) fn pacer(&self, options: &SendOptions, datagram_bytes: usize) -> Option<Pacer> {
        let ip_and_udp_bytes = if self.via.is_ipv4() { 28 } else { 48 };
        let header_bytes = ip_and_udp_bytes + self.gate.guard.overhead();
        Some(Pacer::new(options.rate_bits_per_second?, datagram_bytes, header_bytes))
    }

    pub(crate) async fn readable(&self) {
        // The next read reports the error.
        self.socket.readable().await.ok();
    }

    /// Passes a bounded number of pending datagrams to `take`. Returns whether there were any.
    pub(crate) fn receive(&mut self, take: &mut impl FnMut(SocketAddr, &[u8])) -> io::Result<bool> {
        let has_any = self.socket.receive(|from, all| {
            self.gate.open(from, all, false, |source, plain| take(source.address, plain));
        })?;
        self.gate.reply(&self.socket);
        Ok(has_any)
    }

    /// Sends datagrams of `each` bytes, waiting for buffer space. A send error is recorded and
    /// treated as loss.
    pub(crate) async fn transmit(&mut self, to: SocketAddr, datagrams: &[u8], each: usize) {
        self.serve_one_way(to, datagrams.len());
        let (sealed, each) = self.gate.seal(to, datagrams, each);
        loop {
            match self.socket.send(to, sealed, each) {
                Ok(true) => return,
                Ok(false) => drop(self.socket.writable().await),
                Err(error) => {
                    self.refused = Some(error);
                    return;
                }
            }
        }
    }

    /// In a one-way transfer, lets receivers with a key accept the `bytes` that follow.
    fn serve_one_way(&mut self, to: SocketAddr, bytes: usize) {
        let Some(beacons) = &mut self.beacons else { return };
        let now = Instant::now();
        let mut due = if beacons.contains_key(&to) { 0 } else { FIRST_BEACONS };
        let (sent_at, bytes_since) = beacons.entry(to).or_insert((now, 0));
        if now >= *sent_at + BEACON_INTERVAL && *bytes_since >= BEACON_BYTES {
            (*sent_at, *bytes_since, due) = (now, 0, 1);
        }
        *bytes_since += bytes;
        for beacon in (0..due).filter_map(|_| self.gate.guard.beacon(to, now)) {
            // A failed send is treated like a lost datagram.
            self.socket.send(to, &beacon, beacon.len()).ok();
        }

        // A receiver that is not silent sends a challenge, or reports a wrong key. The transfer does
        // not depend on replies, so a read error changes nothing.
        self.receive(&mut |_, _| {}).ok();
    }

    /// Ends a one-way transfer. A local receiver without a key asks the kernel whose socket this is
    /// when it reads the first datagram, and a short transfer may be over by then.
    pub(crate) async fn linger(&self) {
        if self.via.is_loopback() && self.gate.guard.overhead() == 0 {
            tokio::time::sleep(LINGER).await;
        }
    }

    /// The error of the last `transmit` that failed since the previous call.
    pub(crate) fn take_send_error(&mut self) -> Option<io::Error> {
        self.refused.take()
    }

    /// A known reason why receivers do not answer.
    pub(crate) fn take_obstacle(&mut self) -> Option<io::Error> {
        let mismatch = self.gate.guard.mismatch();
        mismatch.map(|mismatch| io::Error::other(mismatch.to_string())).or(self.refused.take())
    }
}
