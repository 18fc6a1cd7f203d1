//! A UDP socket, either plain or for high throughput.
//!
//! The second kind has the largest buffers that the system allows, and forbids fragmentation. Its
//! datagrams of equal length to one destination are sent and received in one call (segmentation
//! offload, by [`quinn_udp`]).

use std::io::{self, IoSliceMut};
use std::net::{IpAddr, Ipv6Addr, SocketAddr, SocketAddrV6};
use std::slice::Chunks;

use quinn_udp::{RecvMeta, Transmit, UdpSocketState};
use socket2::{Domain, Protocol, Type};
use tokio::io::Interest;
use tokio::net::UdpSocket;

/// Maximum size of a datagram. With the IPv6 and UDP headers it is 1,280 bytes, which no IPv6
/// network fragments.
pub const MAX_DATAGRAM_BYTES: usize = 1_232;

/// Maximum number of bytes that the kernel accepts in one call.
const MAX_BATCH_BYTES: usize = 65_000;

/// Maximum number of datagrams that a plain socket reads at a time.
const MAX_PLAIN_READS: usize = 256;

/// Number of receive buffers. Each holds as many datagrams as the kernel may coalesce.
const BUFFERS: usize = 8;
const BUFFER_BYTES: usize = 1 << 16;

/// The requested socket buffer size. The system caps it (`net.core.rmem_max`).
const SOCKET_BYTES: usize = 16 << 20;

/// The bytes of socket buffer that the kernel charges for one datagram.
const DATAGRAM_WEIGHS: usize = 2_304;

pub struct Socket {
    pub(super) socket: UdpSocket,
    /// `None` for a plain socket.
    offload: Option<UdpSocketState>,
    buffer: Vec<u8>,
}

impl Socket {
    /// Takes over a bound socket, and keeps the system's defaults.
    pub fn plain(socket: std::net::UdpSocket) -> io::Result<Self> {
        socket.set_nonblocking(true)?;
        // The buffer fits any datagram, so that an oversized one is not reported as damaged.
        Ok(Self {
            socket: UdpSocket::from_std(socket)?,
            offload: None,
            buffer: vec![0; BUFFER_BYTES],
        })
    }

    /// Binds a unicast address, for high throughput.
    pub fn bind(address: SocketAddr) -> io::Result<Self> {
        Self::start(&new(address)?, address)
    }

    /// Joins a multicast group on the interface with the address `via`. Several processes on a
    /// machine may join the same group.
    pub fn join(group: SocketAddr, via: IpAddr) -> io::Result<Self> {
        let socket = new(group)?;
        socket.set_reuse_address(true)?;
        let group = match (group, via) {
            (SocketAddr::V4(to), IpAddr::V4(via)) => {
                socket.join_multicast_v4(to.ip(), &via)?;
                // By default, Linux also delivers what arrives on an interface where only another
                // socket has joined the group.
                #[cfg(target_os = "linux")]
                socket.set_multicast_all_v4(false)?;
                group
            }
            (SocketAddr::V6(to), IpAddr::V6(via)) => {
                let interface = interface_of(via)?;
                socket.join_multicast_v6(to.ip(), interface)?;
                // For IPv6, Linux ignores the interface of a membership. Kernels before 5.7 refuse
                // this option without privileges, and then separate only link-local groups.
                #[cfg(target_os = "linux")]
                socket.bind_device_by_index_v6(std::num::NonZeroU32::new(interface)).ok();
                SocketAddrV6::new(*to.ip(), to.port(), 0, interface).into()
            }
            (SocketAddr::V4(_), IpAddr::V6(_)) | (SocketAddr::V6(_), IpAddr::V4(_)) => {
                let what = format!("{group} and {via} must both be IPv4 or both IPv6");
                return Err(io::Error::new(io::ErrorKind::InvalidInput, what));
            }
        };
        Self::start(&socket, group)
    }

    /// Joins a group on this socket. Fails with `AddrInUse` if it has joined on the same interface before.
    pub(super) fn join_again(&self, group: IpAddr, via: IpAddr) -> io::Result<()> {
        match (group, via) {
            (IpAddr::V4(group), IpAddr::V4(via)) => self.socket.join_multicast_v4(group, via),
            (IpAddr::V6(group), IpAddr::V6(via)) => {
                self.socket.join_multicast_v6(&group, interface_of(via)?)
            }
            _ => Err(io::ErrorKind::InvalidInput.into()),
        }
    }

    /// Leaves a group on the interface with the address `via`.
    pub(super) fn leave(&self, group: IpAddr, via: IpAddr) -> io::Result<()> {
        match (group, via) {
            (IpAddr::V4(group), IpAddr::V4(via)) => self.socket.leave_multicast_v4(group, via),
            (IpAddr::V6(group), IpAddr::V6(via)) => {
                self.socket.leave_multicast_v6(&group, interface_of(via)?)
            }
            _ => Err(io::ErrorKind::InvalidInput.into()),
        }
    }

    fn start(socket: &socket2::Socket, address: SocketAddr) -> io::Result<Self> {
        // Smaller buffers than requested are not an error.
        socket.set_recv_buffer_size(SOCKET_BYTES).ok();
        socket.set_send_buffer_size(SOCKET_BYTES).ok();
        socket.bind(&address.into())?;
        let socket = std::net::UdpSocket::from(socket.try_clone()?);
        let offload = Some(UdpSocketState::new((&socket).into())?);
        let socket = UdpSocket::from_std(socket)?;
        Ok(Self { socket, offload, buffer: vec![0; BUFFERS * BUFFER_BYTES] })
    }

    /// Datagrams to a group leave by the interface that has the address `via`, and go no further than the next router.
    pub fn cast_via(&self, via: IpAddr) -> io::Result<()> {
        self.cast_within(via, 1)
    }

    /// Like `cast_via`, but the datagrams may cross `hops - 1` routers.
    pub fn cast_within(&self, via: IpAddr, hops: u8) -> io::Result<()> {
        let socket = socket2::SockRef::from(&self.socket);
        match via {
            IpAddr::V4(via) => {
                socket.set_multicast_if_v4(&via)?;
                socket.set_multicast_loop_v4(true)?;
                socket.set_multicast_ttl_v4(hops.into())
            }
            IpAddr::V6(via) => {
                socket.set_multicast_if_v6(interface_of(via)?)?;
                socket.set_multicast_loop_v6(true)?;
                socket.set_multicast_hops_v6(hops.into())
            }
        }
    }

    /// The local address.
    pub fn address(&self) -> io::Result<SocketAddr> {
        self.socket.local_addr()
    }

    /// The capacity of the receive buffer, in datagrams.
    pub fn room(&self) -> usize {
        let bytes = socket2::SockRef::from(&self.socket).recv_buffer_size().unwrap_or(0);
        (bytes / DATAGRAM_WEIGHS).max(8)
    }

    /// Maximum number of datagrams of this length per send call.
    pub fn batch(&self, datagram_bytes: usize) -> usize {
        let segments = self.offload.as_ref().map_or(1, UdpSocketState::max_gso_segments);
        segments.min(MAX_BATCH_BYTES / datagram_bytes).max(1)
    }

    /// Waits until a datagram arrives.
    pub async fn readable(&self) -> io::Result<()> {
        self.socket.readable().await
    }

    /// Waits until the socket can send.
    pub async fn writable(&self) -> io::Result<()> {
        self.socket.writable().await
    }

    /// Reads a bounded number of pending datagrams and passes them to `take` with their source, in
    /// arrival order. Returns whether more may be waiting.
    pub fn receive(
        &mut self,
        mut take: impl FnMut(SocketAddr, Chunks<'_, u8>),
    ) -> io::Result<bool> {
        let socket = &self.socket;
        let Some(state) = &self.offload else {
            for _ in 0..MAX_PLAIN_READS {
                // An error means that no datagram is ready, or reports an unreachable peer.
                let Ok((length, from)) = socket.try_recv_from(&mut self.buffer) else {
                    return Ok(false);
                };
                take(from, self.buffer[..length].chunks(length.max(1)));
            }
            return Ok(true);
        };

        let mut metas = [RecvMeta::default(); BUFFERS];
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

    /// Sends `contents` as datagrams of `each` bytes; the last may be shorter. Returns false if the
    /// send buffer is full.
    ///
    /// An unreachable host is not an error: the sender notices it only by the lack of replies.
    pub fn send(&self, to: SocketAddr, contents: &[u8], each: usize) -> io::Result<bool> {
        let segment_size = (contents.len() > each).then_some(each);
        let transmit =
            Transmit { destination: to, ecn: None, contents, segment_size, src_ip: None };
        let sent = match &self.offload {
            Some(state) => state.try_send((&self.socket).into(), &transmit),
            None => self.send_one(to, contents),
        };
        match sent {
            Ok(()) => Ok(true),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                // Clear the readiness flag, so that `writable` really waits.
                self.socket.try_io(Interest::WRITABLE, || Err::<(), _>(error)).ok();
                Ok(false)
            }
            Err(error) => Err(error),
        }
    }

    /// Sends a datagram if the buffer has room. tokio would send only while Linux reports the
    /// socket as writable, which ends when half of the buffer is used.
    pub(super) fn send_one(&self, to: SocketAddr, datagram: &[u8]) -> io::Result<()> {
        socket2::SockRef::from(&self.socket).send_to(datagram, &to.into()).map(drop)
    }

    /// The number of datagrams that the kernel dropped because the receive buffer was full; 0 if
    /// unknown.
    pub(super) fn dropped(&self) -> u64 {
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

/// The index of the interface with this address. For the unspecified address it is 0, which lets
/// the system choose.
fn interface_of(address: Ipv6Addr) -> io::Result<u32> {
    if address.is_unspecified() {
        return Ok(0);
    }
    let written = format!("{:032x}", address.to_bits());
    // Systems other than Linux lack this file, and choose the interface themselves.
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

    async fn received(socket: &mut Socket, count: usize) -> Vec<Vec<u8>> {
        let mut received = Vec::new();
        while received.len() < count {
            let readable = tokio::time::timeout(Duration::from_secs(10), socket.readable()).await;
            readable.expect("it arrives").unwrap();
            socket.receive(|_, all| received.extend(all.map(<[u8]>::to_vec))).unwrap();
        }
        received
    }

    #[tokio::test]
    async fn a_batch_arrives_as_the_datagrams_that_it_is_made_of() {
        let mut to = Socket::bind((LOOPBACK, 0).into()).unwrap();
        let from = Socket::bind((LOOPBACK, 0).into()).unwrap();
        let all: Vec<u8> = (0..25).collect();
        assert!(from.send(to.address().unwrap(), &all, 10).unwrap());
        let received = received(&mut to, 3).await;
        assert_eq!(received, [&all[..10], &all[10..20], &all[20..]]);
        assert!(to.room() >= 8 && from.batch(MAX_DATAGRAM_BYTES) >= 1);
    }

    #[tokio::test]
    async fn the_kernel_counts_overflowing_datagrams() {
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
    async fn all_members_of_a_group_receive_a_multicast() {
        let from = Socket::bind((LOOPBACK, 0).into()).unwrap();
        from.cast_via(LOOPBACK).unwrap();
        let port = from.address().unwrap().port();
        let group = SocketAddr::from(([239, 255, 77, 1], port));
        let mut joined = [(); 2].map(|()| Socket::join(group, LOOPBACK).unwrap());
        assert!(from.send(group, b"all", 3).unwrap());
        for socket in &mut joined {
            assert_eq!(received(socket, 1).await, [b"all"]);
        }
        let no_group = Socket::join(([127, 0, 0, 1], port).into(), LOOPBACK);
        assert!(no_group.is_err());
    }
}
