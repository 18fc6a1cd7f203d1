//! Neighbour discovery for one floating IPv6 address (RFC 4861).
//!
//! Linux answers a solicitation only for an address of the interface that received it. A proxy entry
//! would outlive the watchdog, so the watchdog answers through a socket of its own.

use std::io;
use std::net::{Ipv6Addr, SocketAddr, SocketAddrV6};
use std::task::{Context, Poll, ready};

use socket2::{Domain, Protocol, SockFilter, SockRef, Socket, Type};
use tokio::io::ReadBuf;
use tokio::net::UdpSocket;

use super::interface::{self, Ethernet, Ethernets};

const SOLICITATION: u8 = 135;
const ADVERTISEMENT: u8 = 136;

/// The flags of an advertisement (section 4.4).
const ROUTER: u8 = 0x80;
const SOLICITED: u8 = 0x40;
const OVERRIDE: u8 = 0x20;

/// Proves that no router has forwarded a message (section 7.1).
const HOP_LIMIT: u32 = 255;

const ALL_NODES: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1);

/// Passes only solicitations from the local link. The kernel verifies and writes checksums.
const FILTER: [SockFilter; 6] = {
    let load_byte = (libc::BPF_LD | libc::BPF_B | libc::BPF_ABS) as u16;
    let skip_unless = (libc::BPF_JMP | libc::BPF_JEQ | libc::BPF_K) as u16;
    let keep_bytes = (libc::BPF_RET | libc::BPF_K) as u16;
    [
        SockFilter::new(load_byte, 0, 0, 0),
        SockFilter::new(skip_unless, 0, 3, SOLICITATION as u32),
        // The hop limit is the eighth byte of the IPv6 header.
        SockFilter::new(load_byte, 0, 0, (libc::SKF_NET_OFF + 7) as u32),
        SockFilter::new(skip_unless, 0, 1, HOP_LIMIT),
        SockFilter::new(keep_bytes, 0, 0, u32::MAX),
        SockFilter::new(keep_bytes, 0, 0, 0),
    ]
};

/// Advertises an address on an interface.
pub(super) struct Advertiser {
    ip: Ipv6Addr,
    interface: String,
    /// The state of the interface at the last announcement.
    ethernet: Ethernet,
    /// A raw ICMPv6 socket, which is read like one of UDP.
    socket: UdpSocket,
    /// The sender of a solicitation that is not answered yet.
    asker: Option<SocketAddrV6>,
}

impl Advertiser {
    /// This machine must have the address.
    pub(super) fn open(ip: Ipv6Addr, interface: &str, ethernets: &Ethernets) -> io::Result<Self> {
        let ethernet = ethernets.get(interface)?;
        let socket = Socket::new(Domain::IPV6, Type::RAW, Some(Protocol::ICMPV6))?;
        socket.attach_filter(&FILTER)?;
        socket.bind_device(Some(interface.as_bytes()))?;
        socket.set_unicast_hops_v6(HOP_LIMIT)?;
        socket.set_multicast_hops_v6(HOP_LIMIT)?;
        socket.set_multicast_loop_v6(false)?;
        socket.set_nonblocking(true)?;

        // The interface's own addresses may still be tentative, and so unusable as a source.
        socket.bind(&SocketAddrV6::new(ip, 0, 0, 0).into())?;

        // Solicitations go to a group that ends like the address (RFC 4291, section 2.7.1).
        let prefix = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 1, 0xff00, 0);
        let group = prefix | (ip & Ipv6Addr::from_bits(0xff_ffff));
        socket.join_multicast_v6(&group, ethernet.index)?;

        let socket = UdpSocket::from_std(socket.into())?;
        Ok(Self { ip, interface: interface.to_owned(), ethernet, socket, asker: None })
    }

    /// Reads one message, which [`answer`](Self::answer) answers if it asks for this address.
    pub(super) fn poll_solicited(&mut self, context: &mut Context<'_>) -> Poll<()> {
        // The type, the code, a checksum, four reserved bytes, and the target. Options are cut off.
        let mut bytes = [0; 24];
        let mut message = ReadBuf::new(&mut bytes);
        if let Ok(SocketAddr::V6(sender)) =
            ready!(self.socket.poll_recv_from(context, &mut message))
            && let [SOLICITATION, 0, _, _, _, _, _, _, target @ ..] = message.filled()
            && *target == self.ip.octets()
        {
            self.asker = Some(sender);
        }
        Poll::Ready(())
    }

    /// Answers the last solicitation, if there is one.
    pub(super) fn answer(&mut self) -> io::Result<()> {
        match self.asker.take() {
            // A host that tests whether the address is free has none to be answered at (section 7.2.4).
            Some(asker) if asker.ip().is_unspecified() => self.advertise_to_all(),
            Some(asker) => self.advertise(asker, SOLICITED | OVERRIDE),
            None => Ok(()),
        }
    }

    /// Notifies all neighbours that the address is now at this interface (section 7.2.6).
    pub(super) fn announce(&mut self, ethernets: &Ethernets) -> io::Result<()> {
        let ethernet = ethernets.get(&self.interface)?;
        if ethernet.index == self.ethernet.index {
            self.ethernet = ethernet;
        } else {
            // The socket is bound to a deleted interface. A network manager can replace one too
            // quickly for the node to notice a lost link.
            *self = Self::open(self.ip, &self.interface, ethernets)?;
        }
        self.advertise_to_all()
    }

    fn advertise_to_all(&self) -> io::Result<()> {
        self.advertise(SocketAddrV6::new(ALL_NODES, 0, 0, 0), OVERRIDE)
    }

    fn advertise(&self, to: SocketAddrV6, flags: u8) -> io::Result<()> {
        // Without the flag, hosts would stop using the address as their gateway (section 7.2.5).
        let is_router = interface::setting("ipv6", &self.interface, "forwarding") != 0;
        let flags = if is_router { flags | ROUTER } else { flags };

        let header = [ADVERTISEMENT, 0, 0, 0, flags, 0, 0, 0];
        // The option "target link-layer address", of one unit of eight bytes.
        let message = [&header[..], &self.ip.octets(), &[2, 1], &self.ethernet.mac].concat();
        SockRef::from(&self.socket).send_to(&message, &to.into()).map(drop)
    }
}
