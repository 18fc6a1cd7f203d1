//! A TUN device that carries the addresses, and the netlink requests that configure it. See
//! rtnetlink(7) for their layout.

use std::ffi::CStr;
use std::fs::File;
use std::io::{self, Read};
use std::net::IpAddr;
use std::os::fd::AsRawFd;

use socket2::{Domain, Protocol, Socket, Type};

/// The kernel replaces `%d` by a free number.
const NAME_PATTERN: &[u8] = b"elect%d";

/// The size of `struct nlmsghdr`.
const HEADER_BYTES: usize = 16;

/// A network device that exists as long as this value and its process do.
pub(super) struct Device {
    _file: File,
    index: u32,
    netlink: Socket,
}

/// A `struct ifreq` for `TUNSETIFF`.
#[repr(C, align(8))]
struct TunRequest {
    name: [u8; libc::IFNAMSIZ],
    flags: libc::c_short,
    padding: [u8; 22],
}

const _: () = assert!(size_of::<TunRequest>() >= size_of::<libc::ifreq>());

impl Device {
    /// Creates the device, without an address.
    pub(super) fn create() -> io::Result<Self> {
        let file = File::options().read(true).write(true).open("/dev/net/tun")?;
        let flags = libc::IFF_TUN as libc::c_short;
        let mut request = TunRequest { name: [0; libc::IFNAMSIZ], flags, padding: [0; 22] };
        request.name[..NAME_PATTERN.len()].copy_from_slice(NAME_PATTERN);
        #[expect(unsafe_code, reason = "neither std, rustix nor nix wraps this ioctl")]
        // SAFETY: the kernel reads and writes one `struct ifreq`, and `request` is at least as large.
        let code = unsafe { libc::ioctl(file.as_raw_fd(), libc::TUNSETIFF, &raw mut request) };
        if code < 0 {
            return Err(io::Error::last_os_error());
        }

        let name = CStr::from_bytes_until_nul(&request.name).map_err(io::Error::other)?;
        let index = nix::net::if_::if_nametoindex(name)?;
        let route = Protocol::from(libc::NETLINK_ROUTE);
        let netlink = Socket::new(Domain::from(libc::AF_NETLINK), Type::DGRAM, Some(route))?;
        let device = Self { _file: file, index, netlink };

        // A `struct ifinfomsg`: family and type, index, flags, and the mask of changed flags.
        let up = libc::IFF_UP as u32;
        device.request(libc::RTM_NEWLINK, 0, &[0, index, up, up].map(u32::to_ne_bytes).concat())?;
        Ok(device)
    }

    /// Adds or renews an address. The kernel removes it after `lifetime_s` seconds.
    pub(super) fn set_address(&self, ip: IpAddr, lifetime_s: u32) -> io::Result<()> {
        // An IPv6 address that is not preferred never becomes the source of a new connection.
        let preferred_s = if ip.is_ipv4() { lifetime_s } else { 0 };

        // A `struct ifa_cacheinfo`: the preferred and valid lifetimes, and two unused timestamps.
        let lifetimes = [preferred_s, lifetime_s, 0, 0].map(u32::to_ne_bytes).concat();
        let body = [self.address_message(ip), attribute(libc::IFA_CACHEINFO, &lifetimes)].concat();
        self.request(libc::RTM_NEWADDR, libc::NLM_F_CREATE | libc::NLM_F_REPLACE, &body)
    }

    pub(super) fn remove_address(&self, ip: IpAddr) -> io::Result<()> {
        self.request(libc::RTM_DELADDR, 0, &self.address_message(ip))
    }

    /// A `struct ifaddrmsg` and its address. The full prefix adds no route to a subnet.
    fn address_message(&self, ip: IpAddr) -> Vec<u8> {
        // The lease rules out a second holder, so duplicate address detection would only delay.
        let (family, prefix_bits, flags, octets) = match ip {
            IpAddr::V4(ip) => (libc::AF_INET, 32, 0, ip.octets().to_vec()),
            IpAddr::V6(ip) => (libc::AF_INET6, 128, libc::IFA_F_NODAD, ip.octets().to_vec()),
        };
        let fields = [family as u8, prefix_bits, flags as u8, libc::RT_SCOPE_UNIVERSE];
        [&fields[..], &self.index.to_ne_bytes(), &attribute(libc::IFA_LOCAL, &octets)].concat()
    }

    /// Sends a request and reads its acknowledgement, which the kernel queues during the send.
    fn request(&self, kind: u16, flags: libc::c_int, body: &[u8]) -> io::Result<()> {
        let length = (HEADER_BYTES + body.len()) as u32;
        let flags = (flags | libc::NLM_F_REQUEST | libc::NLM_F_ACK) as u16;
        let header =
            [&length.to_ne_bytes()[..], &kind.to_ne_bytes(), &flags.to_ne_bytes(), &[0; 8]];
        self.netlink.send(&[&header.concat(), body].concat())?;

        // The answer continues with a negated error number. The rest of it is discarded.
        let mut answer = [0; HEADER_BYTES + 4];
        (&self.netlink).read_exact(&mut answer)?;
        let [.., a, b, c, d] = answer;
        match i32::from_ne_bytes([a, b, c, d]) {
            0 => Ok(()),
            negated => Err(io::Error::from_raw_os_error(-negated)),
        }
    }
}

/// Encodes a `struct rtattr` and its value.
fn attribute(kind: u16, value: &[u8]) -> Vec<u8> {
    assert!(value.len().is_multiple_of(4), "the value needs no padding");
    let length = 4 + value.len() as u16;
    [&length.to_ne_bytes()[..], &kind.to_ne_bytes(), value].concat()
}
