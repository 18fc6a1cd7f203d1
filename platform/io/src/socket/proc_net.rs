//! Reads the tables in `/proc/net`, for kernels and sandboxes without `sock_diag`, such as gVisor.
//! The cost grows with the number of sockets on the machine.

use std::fs::File;
use std::io::{BufRead, BufReader};
use std::net::{IpAddr, SocketAddr};

use super::Transport;

/// A listing can skip a socket while others open and close.
const ATTEMPTS: usize = 3;

pub(super) fn owner(transport: Transport, address: SocketAddr, peer: SocketAddr) -> Option<u32> {
    let is_connection = transport == Transport::Tcp && peer.port() != 0;
    let matches = |from: SocketAddr, to: SocketAddr| {
        // Listeners and UDP sockets may be bound to all addresses, and have no peer.
        let is_bound = from.ip() == address.ip() || from.ip().is_unspecified();
        let is_unconnected = !is_connection && to.port() == 0;
        from.port() == address.port() && is_bound && (to == peer || is_unconnected)
    };

    let tables = match transport {
        Transport::Tcp => ["/proc/net/tcp", "/proc/net/tcp6"],
        Transport::Udp => ["/proc/net/udp", "/proc/net/udp6"],
    };
    let files = tables.repeat(ATTEMPTS).into_iter().flat_map(File::open);
    files.flat_map(|file| BufReader::new(file).lines().map_while(Result::ok)).find_map(|line| {
        let fields = Vec::from_iter(line.split_ascii_whitespace().take(10));
        let [_, from, to, _, _, _, _, uid, _, inode] = fields[..] else { return None };
        // A closed socket has no inode, and is listed as root's.
        (inode != "0" && matches(parse(from)?, parse(to)?)).then(|| uid.parse().ok())?
    })
}

/// An address is listed as hexadecimal words of 32 bits in the machine's byte order, and a port.
fn parse(text: &str) -> Option<SocketAddr> {
    let (words, port) = text.split_once(':')?;
    let word = |index: usize| {
        u32::from_str_radix(words.get(8 * index..8 * index + 8)?, 16).ok().map(u32::to_ne_bytes)
    };
    let ip = match words.len() {
        8 => IpAddr::from(word(0)?),
        _ => {
            let words = [word(0)?, word(1)?, word(2)?, word(3)?];
            IpAddr::from(<[u8; 16]>::try_from(words.as_flattened()).ok()?)
        }
    };
    Some(SocketAddr::new(ip.to_canonical(), u16::from_str_radix(port, 16).ok()?))
}
