//! The Ethernet interface on which clients reach the floating address.

use std::io;
use std::net::Ipv4Addr;
use std::os::fd::AsRawFd;

use nix::ifaddrs::{InterfaceAddress, getifaddrs};
use nix::net::if_::InterfaceFlags;
use nix::sys::socket::{MsgFlags, sendto};
use socket2::Socket;

/// Whether the interface exists, is up and has a carrier.
pub(crate) fn has_link(name: &str) -> bool {
    let is_running = |entry: InterfaceAddress| {
        entry.interface_name == name && entry.flags.contains(InterfaceFlags::IFF_RUNNING)
    };
    getifaddrs().is_ok_and(|mut entries| entries.any(is_running))
}

/// Whether this machine has `ip`. True if that cannot be determined.
pub(crate) fn is_present(ip: Ipv4Addr) -> bool {
    let has_ip = |entry: InterfaceAddress| subnet(&entry).is_some_and(|(own, _)| own == ip);
    getifaddrs().map_or(true, |mut entries| entries.any(has_ip))
}

/// Chooses the interface for `ip`, unless one is `named`, and checks that it can serve the address.
pub(super) fn choose(ip: Ipv4Addr, named: Option<&str>) -> io::Result<String> {
    let refuse = |why: String| Err(io::Error::other(why));
    if ip.is_unspecified() || ip.is_loopback() || ip.is_multicast() || ip.is_broadcast() {
        return refuse("it is not the address of a host".into());
    }

    let mut found = None;
    for entry in getifaddrs()? {
        let Some((own, mask)) = subnet(&entry) else { continue };
        if own == ip {
            return refuse(format!("{} already has it; remove it there", entry.interface_name));
        }
        if own & mask != ip & mask {
            continue;
        }
        // A subnet of 31 bits has no reserved addresses (RFC 3021).
        if mask.to_bits().count_zeros() > 1 && (ip == own & mask || ip == own | !mask) {
            return refuse("it is the network or broadcast address of its subnet".into());
        }
        // An address with a label is listed as `interface:label`.
        found = found.or(entry.interface_name.split(':').next().map(str::to_owned));
    }
    let Some(name) = named.map(str::to_owned).or(found) else {
        return refuse("no interface is in its subnet; name one with --interface".into());
    };
    ethernet(&name)?;

    // The higher of both settings applies. With 1, 2 or 8, Linux does not answer for an address of
    // another device.
    let setting = |scope: &str| {
        let text = std::fs::read_to_string(format!("/proc/sys/net/ipv4/conf/{scope}/arp_ignore"));
        text.ok().and_then(|text| text.trim().parse().ok()).unwrap_or(0)
    };
    if matches!(setting("all").max(setting(&name)), 1 | 2 | 8) {
        return refuse(format!("the sysctl arp_ignore must be 0 for {name} and for all"));
    }
    Ok(name)
}

/// The IPv4 address and mask of an entry.
fn subnet(entry: &InterfaceAddress) -> Option<(Ipv4Addr, Ipv4Addr)> {
    let address = entry.address.as_ref()?.as_sockaddr_in()?;
    let mask = entry.netmask.as_ref()?.as_sockaddr_in()?;
    Some((address.ip(), mask.ip()))
}

/// The link-layer address of an Ethernet interface, and the MAC address in it.
fn ethernet(name: &str) -> io::Result<(nix::sys::socket::LinkAddr, [u8; 6])> {
    let mut entries = getifaddrs()?.filter(|entry| entry.interface_name == name);
    let link = entries.find_map(|entry| entry.address?.as_link_addr().copied());
    let link = link.filter(|link| link.hatype() == libc::ARPHRD_ETHER);
    let found = link.and_then(|link| Some((link, link.addr()?)));
    found.ok_or_else(|| io::Error::other(format!("there is no Ethernet interface {name}")))
}

/// Broadcasts that `ip` is now at this interface. The interface is looked up each time, because a
/// bond may change its MAC address.
pub(super) fn announce(packets: &Socket, name: &str, ip: Ipv4Addr) -> io::Result<()> {
    let (link, mac) = ethernet(name)?;
    sendto(packets.as_raw_fd(), &announcement(mac, ip), &link, MsgFlags::MSG_DONTWAIT)?;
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
