//! A UDP socket for many datagrams: batches in both directions, buffers as large as the system allows, and the kernel's
//! own count of what it dropped.
//!
//! Datagrams of one length that go one way are one call, and arrive as one (segmentation offload, by [`quinn_udp`]).

use std::io::{self, IoSliceMut};
use std::net::{IpAddr, Ipv6Addr, SocketAddr, SocketAddrV6};
use std::slice::Chunks;

use quinn_udp::{RecvMeta, Transmit, UdpSocketState};
use socket2::{Domain, Protocol, Type};
use tokio::io::Interest;
use tokio::net::UdpSocket;

/// The longest datagram: whole in every network that carries IPv6 (1,280 bytes with the headers of IPv6 and UDP), so that
/// none is cut up on its way.
pub(crate) const MAX_DATAGRAM_BYTES: usize = 1_232;

/// The kernel takes no more at once.
const MAX_BATCH_BYTES: usize = 65_000;

/// Room for as many datagrams as the kernel may join, so many times.
const BUFFERS: usize = 8;
const BUFFER_BYTES: usize = 1 << 16;

/// What is asked of the system; it gives what it allows (`net.core.rmem_max`).
const SOCKET_BYTES: usize = 16 << 20;

/// What a datagram takes of a socket's buffer, by the kernel's own reckoning.
const DATAGRAM_WEIGHS: usize = 2_304;

/// See the module.
pub(crate) struct Socket {
    socket: UdpSocket,
    state: UdpSocketState,
    buffer: Vec<u8>,
}

impl Socket {
    /// Binds an address for datagrams to this process alone.
    pub(crate) fn bind(address: SocketAddr) -> io::Result<Self> {
        Self::start(&new(address)?, address)
    }

    /// Joins a group on the interface that has the address `via`. Many processes of a machine may.
    pub(crate) fn join(group: SocketAddr, via: IpAddr) -> io::Result<Self> {
        let socket = new(group)?;
        socket.set_reuse_address(true)?;
        let group = match (group, via) {
            (SocketAddr::V4(to), IpAddr::V4(via)) => {
                socket.join_multicast_v4(to.ip(), &via)?;
                group
            }
            (SocketAddr::V6(to), IpAddr::V6(via)) => {
                let interface = interface_of(via)?;
                socket.join_multicast_v6(to.ip(), interface)?;
                SocketAddrV6::new(*to.ip(), to.port(), 0, interface).into()
            }
            (SocketAddr::V4(_), IpAddr::V6(_)) | (SocketAddr::V6(_), IpAddr::V4(_)) => {
                let what = format!("{group} and {via} are not of one kind: IPv4, or IPv6");
                return Err(io::Error::new(io::ErrorKind::InvalidInput, what));
            }
        };
        Self::start(&socket, group)
    }

    fn start(socket: &socket2::Socket, address: SocketAddr) -> io::Result<Self> {
        // What is not allowed is less, and no failure.
        socket.set_recv_buffer_size(SOCKET_BYTES).ok();
        socket.set_send_buffer_size(SOCKET_BYTES).ok();
        socket.bind(&address.into())?;
        let socket = std::net::UdpSocket::from(socket.try_clone()?);
        let state = UdpSocketState::new((&socket).into())?;
        let socket = UdpSocket::from_std(socket)?;
        Ok(Self { socket, state, buffer: vec![0; BUFFERS * BUFFER_BYTES] })
    }

    /// Datagrams to a group leave by the interface that has the address `via`, and go no further than the next router.
    pub(crate) fn cast_via(&self, via: IpAddr) -> io::Result<()> {
        let socket = socket2::SockRef::from(&self.socket);
        match via {
            IpAddr::V4(via) => {
                socket.set_multicast_if_v4(&via)?;
                socket.set_multicast_loop_v4(true)?;
                socket.set_multicast_ttl_v4(1)
            }
            IpAddr::V6(via) => {
                socket.set_multicast_if_v6(interface_of(via)?)?;
                socket.set_multicast_loop_v6(true)?;
                socket.set_multicast_hops_v6(1)
            }
        }
    }

    /// Where it receives.
    pub(crate) fn address(&self) -> io::Result<SocketAddr> {
        self.socket.local_addr()
    }

    /// How many datagrams can wait here until they are taken in.
    pub(crate) fn room(&self) -> usize {
        let bytes = socket2::SockRef::from(&self.socket).recv_buffer_size().unwrap_or(0);
        (bytes / DATAGRAM_WEIGHS).max(8)
    }

    /// How many datagrams of this length go as one call.
    pub(crate) fn batch(&self, datagram_bytes: usize) -> usize {
        self.state.max_gso_segments().min(MAX_BATCH_BYTES / datagram_bytes).max(1)
    }

    /// Waits until something arrives.
    pub(crate) async fn readable(&self) -> io::Result<()> {
        self.socket.readable().await
    }

    /// Waits until something can be sent.
    pub(crate) async fn writable(&self) -> io::Result<()> {
        self.socket.writable().await
    }

    /// Takes in what has arrived, up to a bound, and gives it away by its sender, in the order in which it came; whether
    /// there was any.
    pub(crate) fn receive(
        &mut self,
        mut take: impl FnMut(SocketAddr, Chunks<'_, u8>),
    ) -> io::Result<bool> {
        let mut metas = [RecvMeta::default(); BUFFERS];
        let (socket, state) = (&self.socket, &self.state);
        let mut slices = self.buffer.chunks_exact_mut(BUFFER_BYTES).map(IoSliceMut::new);
        let mut slices: [IoSliceMut<'_>; BUFFERS] =
            std::array::from_fn(|_| slices.next().expect("there are as many"));
        let received = socket
            .try_io(Interest::READABLE, || state.recv(socket.into(), &mut slices, &mut metas));
        let count = match received {
            Ok(count) => count,
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(false),
            Err(error) => return Err(error),
        };
        for (meta, bytes) in metas.iter().zip(&slices).take(count) {
            if meta.len > 0 {
                take(meta.addr, bytes[..meta.len].chunks(meta.stride.max(1)));
            }
        }
        Ok(count > 0)
    }

    /// Sends datagrams of `each` bytes, but for the last, which may be shorter; false if there is no room now.
    ///
    /// A host that cannot be reached is no failure: who sends datagrams hears of that by silence.
    pub(crate) fn send(&self, to: SocketAddr, contents: &[u8], each: usize) -> io::Result<bool> {
        let segment_size = (contents.len() > each).then_some(each);
        let transmit =
            Transmit { destination: to, ecn: None, contents, segment_size, src_ip: None };
        match self.state.try_send((&self.socket).into(), &transmit) {
            Ok(()) => Ok(true),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                // Whoever waits for room must wait for news of it.
                self.socket.try_io(Interest::WRITABLE, || Err::<(), _>(error)).ok();
                Ok(false)
            }
            Err(error) => Err(error),
        }
    }

    /// How many datagrams the kernel has dropped because nobody took them in, as far as it says.
    pub(crate) fn dropped(&self) -> u64 {
        let Ok(inode) = rustix::fs::fstat(&self.socket).map(|stat| stat.st_ino.to_string()) else {
            return 0;
        };
        let tables = ["/proc/self/net/udp", "/proc/self/net/udp6"].map(std::fs::read_to_string);
        let drops = |table: String| {
            let rows = table.lines().map(|row| row.split_whitespace().collect::<Vec<_>>());
            let mut rows = rows.filter(|row| row.get(9) == Some(&&*inode));
            rows.next()?.get(12)?.parse().ok()
        };
        tables.into_iter().flatten().find_map(drops).unwrap_or(0)
    }
}

fn new(address: SocketAddr) -> io::Result<socket2::Socket> {
    socket2::Socket::new(Domain::for_address(address), Type::DGRAM, Some(Protocol::UDP))
}

/// The number of the interface that has this address; 0, which leaves it to the system, for none in particular.
fn interface_of(address: Ipv6Addr) -> io::Result<u32> {
    if address.is_unspecified() {
        return Ok(0);
    }
    let written: String = address.octets().iter().map(|byte| format!("{byte:02x}")).collect();
    // Another system than Linux: it chooses.
    let table = std::fs::read_to_string("/proc/self/net/if_inet6").unwrap_or_default();
    if table.is_empty() {
        return Ok(0);
    }
    let row = table.lines().find_map(|row| row.strip_prefix(&written));
    let number = row.and_then(|row| u32::from_str_radix(row.split_whitespace().next()?, 16).ok());
    let what = format!("no interface has the address {address}");
    number.ok_or_else(|| io::Error::new(io::ErrorKind::AddrNotAvailable, what))
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;
    use std::time::Duration;

    use super::*;

    const LOOPBACK: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

    async fn heard(socket: &mut Socket, count: usize) -> Vec<Vec<u8>> {
        let mut heard = Vec::new();
        while heard.len() < count {
            let readable = tokio::time::timeout(Duration::from_secs(10), socket.readable()).await;
            readable.expect("it arrives").unwrap();
            socket.receive(|_, all| heard.extend(all.map(<[u8]>::to_vec))).unwrap();
        }
        heard
    }

    #[tokio::test]
    async fn a_batch_arrives_as_the_datagrams_that_it_is_made_of() {
        let mut to = Socket::bind((LOOPBACK, 0).into()).unwrap();
        let from = Socket::bind((LOOPBACK, 0).into()).unwrap();
        let all: Vec<u8> = (0..25).collect();
        assert!(from.send(to.address().unwrap(), &all, 10).unwrap());
        let heard = heard(&mut to, 3).await;
        assert_eq!(heard, [&all[..10], &all[10..20], &all[20..]]);
        assert!(to.room() >= 8 && from.batch(MAX_DATAGRAM_BYTES) >= 1);
    }

    #[tokio::test]
    async fn what_nobody_takes_in_is_counted_by_the_kernel() {
        let to = Socket::bind((LOOPBACK, 0).into()).unwrap();
        let from = Socket::bind((LOOPBACK, 0).into()).unwrap();
        let (address, each) = (to.address().unwrap(), [7; 1_000]);
        assert_eq!(to.dropped(), 0);
        for _ in 0..to.room() * 4 {
            from.send(address, &each, each.len()).unwrap();
        }
        assert!(to.dropped() > 0);
    }

    #[tokio::test]
    async fn a_group_is_heard_by_all_who_joined_it() {
        let from = Socket::bind((LOOPBACK, 0).into()).unwrap();
        from.cast_via(LOOPBACK).unwrap();
        let port = from.address().unwrap().port();
        let group = SocketAddr::from(([239, 255, 77, 1], port));
        let mut joined = [(); 2].map(|()| Socket::join(group, LOOPBACK).unwrap());
        assert!(from.send(group, b"all", 3).unwrap());
        for socket in &mut joined {
            assert_eq!(heard(socket, 1).await, [b"all"]);
        }
        let no_group = Socket::join(([127, 0, 0, 1], port).into(), LOOPBACK);
        assert!(no_group.is_err());
    }
}
