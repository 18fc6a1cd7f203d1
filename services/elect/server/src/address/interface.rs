//! The Ethernet interface on which clients reach a floating address.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::os::fd::AsRawFd;

use nix::ifaddrs::{InterfaceAddress, getifaddrs};
use nix::net::if_::InterfaceFlags;
use nix::sys::socket::{LinkAddr, MsgFlags, sendto};
use socket2::Socket;

/// Whether the interface exists, is up and has a carrier.
pub(crate) fn has_link(name: &str) -> bool {
    let is_running = |entry: InterfaceAddress| {
        entry.interface_name == name && entry.flags.contains(InterfaceFlags::IFF_RUNNING)
    };
    getifaddrs().is_ok_and(|mut entries| entries.any(is_running))
}

/// The first of the `addresses` that this machine lacks. `None` if that cannot be determined.
pub(crate) fn missing(addresses: &[(IpAddr, String)]) -> Option<IpAddr> {
    let own: Vec<_> = getifaddrs().ok()?.filter_map(|entry| Some(subnet(&entry)?.0)).collect();
    addresses.iter().map(|(ip, _)| *ip).find(|ip| !own.contains(ip))
}

/// Chooses the interface for `ip`, unless one is `named`, and checks that it can serve the address.
pub(super) fn choose(ip: IpAddr, named: Option<&str>) -> io::Result<String> {
    let refuse = |why: String| Err(io::Error::other(why));
    let is_special = ip == Ipv4Addr::BROADCAST || ip != ip.to_canonical();
    if ip.is_unspecified() || ip.is_loopback() || ip.is_multicast() || is_special {
        return refuse("it is not the address of a host".into());
    }
    // Linux accepts packets for such an address only on the device that has it.
    if matches!(ip, IpAddr::V6(ip) if ip.is_unicast_link_local()) {
        return refuse("a link-local IPv6 address cannot float".into());
    }

    let mut found = None;
    for entry in getifaddrs()? {
        let Some((own, host_mask)) = subnet(&entry) else { continue };
        if own == ip {
            return refuse(format!("{} already has it; remove it there", entry.interface_name));
        }
        if own.is_ipv4() != ip.is_ipv4() || bits(own) | host_mask != bits(ip) | host_mask {
            continue;
        }
        // A subnet of two addresses has no reserved ones (RFC 3021, RFC 6164).
        let host = bits(ip) & host_mask;
        if host_mask > 1 && (host == 0 || ip.is_ipv4() && host == host_mask) {
            return refuse("it is the network or broadcast address of its subnet".into());
        }
        // An address with a label is listed as `interface:label`.
        found = found.or(entry.interface_name.split(':').next().map(str::to_owned));
    }
    let Some(name) = named.map(str::to_owned).or(found) else {
        return refuse("no interface is in its subnet; name one with --interface".into());
    };
    Ethernets::read()?.get(&name)?;

    // The higher of both settings applies. With 1, 2 or 8, Linux does not answer for an address of
    // another device.
    let arp_ignore = |scope| setting("ipv4", scope, "arp_ignore");
    if ip.is_ipv4() && matches!(arp_ignore("all").max(arp_ignore(&name)), 1 | 2 | 8) {
        return refuse(format!("the sysctl arp_ignore must be 0 for {name} and for all"));
    }

    // The device that carries the address gets the default settings.
    let is_disabled = |scope| setting("ipv6", scope, "disable_ipv6") != 0;
    if ip.is_ipv6() && (is_disabled("default") || is_disabled(&name)) {
        return refuse(format!("the sysctl disable_ipv6 must be 0 for {name} and for default"));
    }
    Ok(name)
}

/// The value of a network sysctl, or 0 if it cannot be read.
pub(super) fn setting(family: &str, scope: &str, name: &str) -> i32 {
    let text = std::fs::read_to_string(format!("/proc/sys/net/{family}/conf/{scope}/{name}"));
    text.ok().and_then(|text| text.trim().parse().ok()).unwrap_or(0)
}

/// The IP address of an entry, and the bits that distinguish the hosts of its subnet.
fn subnet(entry: &InterfaceAddress) -> Option<(IpAddr, u128)> {
    let address = entry.address.as_ref()?;
    let mask = entry.netmask.as_ref()?;
    match address.as_sockaddr_in() {
        Some(own) => Some((own.ip().into(), (!mask.as_sockaddr_in()?.ip()).to_bits().into())),
        None => {
            let own = address.as_sockaddr_in6()?;
            Some((own.ip().into(), (!mask.as_sockaddr_in6()?.ip()).to_bits()))
        }
    }
}

fn bits(ip: IpAddr) -> u128 {
    match ip {
        IpAddr::V4(ip) => ip.to_bits().into(),
        IpAddr::V6(ip) => ip.to_bits(),
    }
}

/// An Ethernet interface, at the time when it was looked up.
#[derive(Clone, Copy)]
pub(super) struct Ethernet {
    link: LinkAddr,
    /// An interface that is deleted and created again keeps its name, but gets another index.
    pub(super) index: u32,
    pub(super) mac: [u8; 6],
}

/// The Ethernet interfaces of this machine, by name.
pub(super) struct Ethernets(BTreeMap<String, Ethernet>);

impl Ethernets {
    /// Takes many milliseconds on a machine with hundreds of interfaces, such as a host of containers.
    pub(super) fn read() -> io::Result<Self> {
        let describe = |entry: InterfaceAddress| {
            let link = *entry.address?.as_link_addr()?;
            let mac = link.addr().filter(|_| link.hatype() == libc::ARPHRD_ETHER)?;
            let index = link.ifindex().try_into().ok()?;
            Some((entry.interface_name, Ethernet { link, index, mac }))
        };
        Ok(Self(getifaddrs()?.filter_map(describe).collect()))
    }

    pub(super) fn get(&self, name: &str) -> io::Result<Ethernet> {
        let found = self.0.get(name).copied();
        found.ok_or_else(|| io::Error::other(format!("there is no Ethernet interface {name}")))
    }
}

/// Broadcasts that `ip` is now at this interface.
pub(super) fn announce(packets: &Socket, ethernet: Ethernet, ip: Ipv4Addr) -> io::Result<()> {
    let frame = announcement(ethernet.mac, ip);
    sendto(packets.as_raw_fd(), &frame, &ethernet.link, MsgFlags::MSG_DONTWAIT)?;
    Ok(())
}

/// An Ethernet frame with a gratuitous ARP request, whose sender and target are both `ip` (RFC
/// 5227, section 2.3).
fn announcement(mac: [u8; 6], ip: Ipv4Addr) -> Vec<u8> {
    let ethernet = [&[0xff; 6][..], &mac, &(libc::ETH_P_ARP as u16).to_be_bytes()].concat();
    // Ethernet and IPv4, the lengths of their addresses, and the operation "request".
    let header = [0, 1, 8, 0, 6, 4, 0, 1];
    [&ethernet[..], &header, &mac, &ip.octets(), &[0; 6], &ip.octets()].concat()
}
