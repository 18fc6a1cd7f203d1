//! Safe wrappers of the Linux calls behind `--address`: the network namespace, the TAP device, the
//! packet socket and `TCP_REPAIR`. All `unsafe` code of this feature is here.

#![expect(unsafe_code, reason = "neither std, rustix nor socket2 wraps these calls")]

use std::ffi::{c_char, c_int};
use std::fs::{File, OpenOptions};
use std::net::{Ipv4Addr, SocketAddrV4};
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::fs::OpenOptionsExt;
use std::sync::mpsc::{Receiver, sync_channel};
use std::time::Duration;
use std::{io, mem, ptr, thread};

use rustix::thread::{UnshareFlags, unshare_unsafe};
use socket2::{Domain, SockFilter, Socket, Type};
use synod_vm_core::{WINDOW_BYTES, tcp};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

use super::Address;

pub(super) const TUN_DEVICE: &str = "/dev/net/tun";
/// The name of the TAP device in the private namespace.
const TAP: &str = "guest";
/// The size of each buffer of the packet socket. The default holds only three oversized frames.
const PACKET_BUFFER_BYTES: c_int = 4 << 20;

// From linux/tcp.h.
const TCP_REPAIR_ON: c_int = 1;
const TCP_REPAIR_OFF_NO_WP: c_int = -1;
const TCP_RECV_QUEUE: c_int = 1;
const TCP_SEND_QUEUE: c_int = 2;
const TCPOPT_MSS: u32 = 2;
const TCPOPT_WINDOW: u32 = 3;

fn result(code: c_int) -> io::Result<()> {
    if code < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

/// Registers a socket or a file for notices that it is readable.
pub(super) fn watch<T: AsRawFd + Into<OwnedFd>>(device: T) -> io::Result<AsyncFd<T>> {
    // SAFETY: `device` owns its descriptor, which therefore stays open while it is registered.
    Ok(unsafe { AsyncFd::register_with_interest(device, Interest::READABLE) }?)
}

/// Sets a socket option whose value holds no pointers.
fn set_option<T: Copy>(socket: &Socket, level: c_int, name: c_int, value: T) -> io::Result<()> {
    let (pointer, size) = (ptr::from_ref(&value).cast(), size_of::<T>() as libc::socklen_t);
    // SAFETY: the kernel reads at most `size` bytes at `pointer`, during the call.
    result(unsafe { libc::setsockopt(socket.as_raw_fd(), level, name, pointer, size) })
}

/// A `struct ifreq`: the name of an interface, and a value whose type depends on the request.
#[repr(C, align(8))]
struct Request {
    name: [u8; libc::IFNAMSIZ],
    value: [u8; 24],
}

const _: () = assert!(size_of::<Request>() >= size_of::<libc::ifreq>());

/// Makes an ioctl whose argument is a `struct ifreq` without pointers. Returns the value afterwards.
fn request(fd: &impl AsRawFd, code: libc::Ioctl, name: &str, value: &[u8]) -> io::Result<[u8; 24]> {
    if name.len() >= libc::IFNAMSIZ || name.contains(['\0', ':']) {
        return Err(io::Error::from_raw_os_error(libc::ENODEV));
    }
    let mut request = Request { name: [0; libc::IFNAMSIZ], value: [0; 24] };
    request.name[..name.len()].copy_from_slice(name.as_bytes());
    request.value[..value.len()].copy_from_slice(value);
    // SAFETY: the kernel reads and writes one `struct ifreq`, and `request` is at least as large.
    result(unsafe { libc::ioctl(fd.as_raw_fd(), code, &raw mut request) })?;
    Ok(request.value)
}

/// The bytes of a `struct sockaddr`.
fn address_bytes(family: u16, data: &[u8]) -> Vec<u8> {
    [&family.to_ne_bytes(), data].concat()
}

/// A `struct sockaddr_in` without a port.
fn ip_bytes(ip: Ipv4Addr) -> Vec<u8> {
    address_bytes(libc::AF_INET as u16, &[&[0, 0][..], &ip.octets()].concat())
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Interface {
    pub(super) index: c_int,
    pub(super) mtu: c_int,
    pub(super) is_ethernet: bool,
    /// Whether the interface is up and has a carrier.
    pub(super) has_link: bool,
}

impl Interface {
    pub(super) fn named(name: &str) -> io::Result<Self> {
        let socket = Socket::new(Domain::IPV4, Type::DGRAM, None)?;
        let get = |code| request(&socket, code as libc::Ioctl, name, &[]);
        let number = |[a, b, c, d, ..]: [u8; 24]| c_int::from_ne_bytes([a, b, c, d]);
        let [low, high, ..] = get(libc::SIOCGIFFLAGS)?;
        Ok(Self {
            has_link: c_int::from(u16::from_ne_bytes([low, high])) & libc::IFF_RUNNING != 0,
            index: number(get(libc::SIOCGIFINDEX)?),
            mtu: number(get(libc::SIOCGIFMTU)?),
            is_ethernet: get(libc::SIOCGIFHWADDR)?.starts_with(&libc::ARPHRD_ETHER.to_ne_bytes()),
        })
    }
}

/// Creates a packet socket, which receives nothing until it [listens](listen).
pub(super) fn packet_socket(mac: [u8; 6]) -> io::Result<Socket> {
    let socket = Socket::new(Domain::PACKET, Type::RAW.nonblocking(), None)?;
    set_option(&socket, libc::SOL_PACKET, libc::PACKET_VNET_HDR, 1)?;
    set_option(&socket, libc::SOL_PACKET, libc::PACKET_IGNORE_OUTGOING, 1)?;
    for (forced, limited) in
        [(libc::SO_RCVBUFFORCE, libc::SO_RCVBUF), (libc::SO_SNDBUFFORCE, libc::SO_SNDBUF)]
    {
        // The root of a user namespace may not exceed the system's limit.
        set_option(&socket, libc::SOL_SOCKET, forced, PACKET_BUFFER_BYTES)
            .or_else(|_| set_option(&socket, libc::SOL_SOCKET, limited, PACKET_BUFFER_BYTES))?;
    }
    socket.attach_filter(&filter(mac))?;
    Ok(socket)
}

/// A BPF program that accepts ARP and frames for `mac`, unless they belong to a VLAN.
fn filter([a, b, c, d, e, f]: [u8; 6]) -> [SockFilter; 10] {
    let load = |size, at| SockFilter::new((libc::BPF_LD | size | libc::BPF_ABS) as u16, 0, 0, at);
    // Skips `then` instructions if the loaded value is `value`, and `otherwise` if not.
    let compare = |value, then, otherwise| {
        SockFilter::new((libc::BPF_JMP | libc::BPF_JEQ) as u16, then, otherwise, value)
    };
    let keep = |bytes| SockFilter::new(libc::BPF_RET as u16, 0, 0, bytes);
    [
        load(libc::BPF_W, (libc::SKF_AD_OFF + libc::SKF_AD_VLAN_TAG_PRESENT) as u32),
        compare(0, 0, 7),
        load(libc::BPF_H, 12),
        compare(libc::ETH_P_ARP as u32, 4, 0),
        load(libc::BPF_W, 0),
        compare(u32::from_be_bytes([a, b, c, d]), 0, 3),
        load(libc::BPF_H, 4),
        compare(u16::from_be_bytes([e, f]).into(), 0, 1),
        keep(u32::MAX),
        keep(0),
    ]
}

/// Binds a packet socket to an interface, and has the interface accept frames for `mac`.
pub(super) fn listen(socket: &Socket, interface: Interface, mac: [u8; 6]) -> io::Result<()> {
    let mut mr_address = [0; 8];
    mr_address[..6].copy_from_slice(&mac);
    let mr_type = libc::PACKET_MR_UNICAST as u16;
    let membership =
        libc::packet_mreq { mr_ifindex: interface.index, mr_type, mr_alen: 6, mr_address };
    set_option(socket, libc::SOL_PACKET, libc::PACKET_ADD_MEMBERSHIP, membership)?;
    let address = libc::sockaddr_ll {
        sll_family: libc::AF_PACKET as u16,
        sll_protocol: (libc::ETH_P_ALL as u16).to_be(),
        sll_ifindex: interface.index,
        sll_hatype: 0,
        sll_pkttype: 0,
        sll_halen: 0,
        sll_addr: [0; 8],
    };
    let (pointer, size) =
        (ptr::from_ref(&address).cast(), size_of_val(&address) as libc::socklen_t);
    // SAFETY: the kernel reads `size` bytes at `pointer`, during the call.
    result(unsafe { libc::bind(socket.as_raw_fd(), pointer, size) })
}

/// A private network namespace. A socket belongs to the namespace of the thread that creates it, so
/// one thread stays in it and supplies sockets.
pub(super) struct Namespace(Receiver<io::Result<Socket>>);

impl Namespace {
    /// Creates a namespace with a TAP device that has the guest's addresses. Also returns the device.
    pub(super) fn new(address: &Address, mac: [u8; 6], mtu: c_int) -> io::Result<(Self, File)> {
        let ((created, tap), (supply, sockets)) = (sync_channel(1), sync_channel(16));
        let address = address.clone();
        thread::Builder::new().name("namespace".into()).spawn(move || {
            // SAFETY: only unsharing the table of descriptors can make another thread's code unsound.
            let entered = unsafe { unshare_unsafe(UnshareFlags::NEWNET) }.map_err(io::Error::from);
            let tap = entered.and_then(|()| create_tap(&address, mac, mtu));
            let is_ready = tap.is_ok();
            created.send(tap).ok();
            while is_ready
                && supply.send(Socket::new(Domain::IPV4, Type::STREAM.nonblocking(), None)).is_ok()
            {
            }
        })?;
        Ok((Self(sockets), tap.recv().map_err(io::Error::other)??))
    }

    /// Creates an established socket without a handshake.
    pub(super) fn restore(&self, state: &tcp::Socket) -> io::Result<Socket> {
        let socket = self.0.recv().map_err(io::Error::other)??;
        let tcp::Handshake { client, guest, client_mss, client_scale, .. } = state.handshake;
        let set = |name, value: c_int| set_option(&socket, libc::SOL_TCP, name, value);
        set(libc::TCP_REPAIR, TCP_REPAIR_ON)?;
        for (queue, seq) in
            [(TCP_SEND_QUEUE, state.send_next), (TCP_RECV_QUEUE, state.receive_next)]
        {
            set(libc::TCP_REPAIR_QUEUE, queue)?;
            set(libc::TCP_QUEUE_SEQ, seq as c_int)?;
        }
        // `connect` derives the segment size from this option, which accepts only this range.
        let mss = client_mss.clamp(88, 32767);
        set(libc::TCP_MAXSEG, mss.into())?;
        socket.bind(&SocketAddrV4::new(guest.ip.into(), guest.port).into())?;
        socket.connect(&SocketAddrV4::new(client.ip.into(), client.port).into())?;
        let scales = u32::from(client_scale.unwrap_or(0)) | u32::from(tcp::KERNEL_SCALE) << 16;
        let options = [[TCPOPT_MSS, mss.into()], [TCPOPT_WINDOW, scales]];
        set_option(&socket, libc::SOL_TCP, libc::TCP_REPAIR_OPTIONS, options)?;
        // The fields snd_wl1, snd_wnd, max_window, rcv_wnd and rcv_wup. With an old snd_wl1, the
        // client's next segment sets the send window.
        let windows = [state.receive_next.wrapping_sub(1), 0, 0, WINDOW_BYTES, state.receive_next];
        set_option(&socket, libc::SOL_TCP, libc::TCP_REPAIR_WINDOW, windows)?;
        set(libc::TCP_REPAIR, TCP_REPAIR_OFF_NO_WP)?;
        socket.set_tcp_nodelay(true)?;
        socket.set_keepalive(true)?;
        // Closing must free the socket at once. The endpoint drops the kernel's reset.
        socket.set_linger(Some(Duration::ZERO))?;
        Ok(socket)
    }
}

pub(super) fn open_tun() -> io::Result<File> {
    OpenOptions::new().read(true).write(true).custom_flags(libc::O_NONBLOCK).open(TUN_DEVICE)
}

fn create_tap(address: &Address, mac: [u8; 6], mtu: c_int) -> io::Result<File> {
    let tap = open_tun()?;
    let flags = (libc::IFF_TAP | libc::IFF_NO_PI | libc::IFF_VNET_HDR) as u16;
    request(&tap, libc::TUNSETIFF, TAP, &flags.to_ne_bytes())?;
    let offloads = libc::c_ulong::from(libc::TUN_F_CSUM | libc::TUN_F_TSO4);
    // SAFETY: the argument of this request is a number.
    result(unsafe { libc::ioctl(tap.as_raw_fd(), libc::TUNSETOFFLOAD, offloads) })?;
    let socket = Socket::new(Domain::IPV4, Type::DGRAM, None)?;
    for (code, value) in [
        (libc::SIOCSIFHWADDR, address_bytes(libc::ARPHRD_ETHER, &mac)),
        (libc::SIOCSIFMTU, mtu.to_ne_bytes().into()),
        (libc::SIOCSIFADDR, ip_bytes(address.cidr.ip)),
        (libc::SIOCSIFNETMASK, ip_bytes(address.cidr.mask())),
        (libc::SIOCSIFFLAGS, (libc::IFF_UP as u16).to_ne_bytes().into()),
    ] {
        request(&socket, code as libc::Ioctl, TAP, &value)?;
    }
    address.gateway.map_or(Ok(()), |gateway| add_default_route(&socket, gateway))?;
    Ok(tap)
}

fn add_default_route(socket: &Socket, gateway: Ipv4Addr) -> io::Result<()> {
    // SAFETY: the struct consists of numbers and one raw pointer, so zeros are valid.
    let mut route: libc::rtentry = unsafe { mem::zeroed() };
    for address in [&mut route.rt_dst, &mut route.rt_genmask, &mut route.rt_gateway] {
        address.sa_family = libc::AF_INET as libc::sa_family_t;
    }
    route.rt_gateway.sa_data[2..6].copy_from_slice(&gateway.octets().map(|byte| byte as c_char));
    route.rt_flags = libc::RTF_UP | libc::RTF_GATEWAY;
    // SAFETY: the kernel reads one `struct rtentry`, whose pointer to a device name is null.
    result(unsafe {
        libc::ioctl(socket.as_raw_fd(), libc::SIOCADDRT as libc::Ioctl, &raw const route)
    })
}
