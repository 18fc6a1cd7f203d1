//! Finds the user that owns a local TCP socket. Agents and executors talk over loopback, which
//! every user of the machine can reach.

use std::fs::File;
use std::io::{BufRead, BufReader};
use std::net::{Ipv4Addr, SocketAddrV4};

/// The uid of the process that opened the socket from `local` to `remote`, while it is open.
pub(crate) fn owner(local: SocketAddrV4, remote: SocketAddrV4) -> Option<u32> {
    // A JVM connects to IPv4 addresses through IPv6 sockets.
    let mapped = format!("{:016}{:08X}", 0, u32::from_ne_bytes([0, 0, 255, 255]));
    // A listing can skip a socket while others open and close.
    let tables = [("/proc/net/tcp", ""), ("/proc/net/tcp6", &mapped)].repeat(3);
    tables.into_iter().find_map(|(table, prefix)| {
        let [local, remote] = [local, remote].map(|address| {
            format!(
                "{prefix}{:08X}:{:04X}",
                u32::from_ne_bytes(address.ip().octets()),
                address.port()
            )
        });
        let mut lines = BufReader::new(File::open(table).ok()?).lines().map_while(Result::ok);
        lines.find_map(|line| {
            let fields: Vec<_> = line.split_ascii_whitespace().take(10).collect();
            let [_, from, to, _, _, _, _, uid, _, inode] = fields[..] else { return None };
            // A closed socket has no inode, and is listed as root's.
            (from == local && to == remote && inode != "0").then(|| uid.parse().ok())?
        })
    })
}

/// The uid of the process that listens on this port of 127.0.0.1.
pub(crate) fn listener(port: u16) -> Option<u32> {
    owner(SocketAddrV4::new(Ipv4Addr::LOCALHOST, port), SocketAddrV4::new(Ipv4Addr::UNSPECIFIED, 0))
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn open_sockets_have_an_owner_and_closed_ones_have_none() {
        let own = Some(rustix::process::geteuid().as_raw());
        let server = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = server.local_addr().unwrap().port();
        assert_eq!(listener(port), own);
        for host in ["127.0.0.1", "::ffff:127.0.0.1"] {
            let Ok(client) = TcpStream::connect((host, port)) else { continue };
            let [from, to] = [client.local_addr().unwrap().port(), port]
                .map(|port| SocketAddrV4::new(Ipv4Addr::LOCALHOST, port));
            assert_eq!(owner(from, to), own, "{host}");
            drop(client);
            // A child that another test has forked may hold the socket until its exec.
            assert!((0..1_000).any(|_| owner(from, to).is_none()), "{host}");
        }
    }
}
