//! Finds the user who owns a socket of this machine.
//!
//! Linux answers through `sock_diag`, in microseconds. Other systems answer through their own
//! programs, which take far longer, and may know only the sockets of the asking user.

use std::io;
use std::net::SocketAddr;

#[cfg(all(unix, any(test, not(target_os = "linux"))))]
mod lsof;
#[cfg(any(test, windows))]
mod netstat;
#[cfg(target_os = "linux")]
mod proc_net;
#[cfg(target_os = "linux")]
mod sock_diag;
mod unmapped;

#[cfg(all(unix, not(target_os = "linux")))]
use lsof as system;
#[cfg(windows)]
use netstat as system;
#[cfg(target_os = "linux")]
use sock_diag as system;
pub use unmapped::is_ambiguous;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Transport {
    Tcp,
    Udp,
}

/// The uid of the process that has opened the socket at `address`, whose other end is `peer`. A TCP
/// listener has a peer with port 0. Returns `None` if no process holds such a socket any more. The uid
/// may be [ambiguous](is_ambiguous).
/// Fails if the system does not answer.
pub fn owner(
    transport: Transport,
    address: SocketAddr,
    peer: SocketAddr,
) -> io::Result<Option<u32>> {
    // A socket may be of IPv6 and have IPv4 addresses, as in a JVM.
    let canonical = |mut address: SocketAddr| {
        address.set_ip(address.ip().to_canonical());
        address
    };
    system::owner(transport, canonical(address), canonical(peer))
}

/// Whether [`owner`] answers for a TCP socket in microseconds.
pub fn is_lookup_cheap() -> bool {
    #[cfg(target_os = "linux")]
    return sock_diag::is_supported(Transport::Tcp).unwrap_or(false);
    #[cfg(not(target_os = "linux"))]
    return false;
}

/// The uid that [`owner`] returns for the sockets of this process.
pub fn own_uid() -> u32 {
    #[cfg(unix)]
    return rustix::process::geteuid().as_raw();
    #[cfg(windows)]
    return netstat::OWN_UID;
}

#[cfg(all(test, unix))]
mod tests {
    use std::net::{Ipv4Addr, TcpListener, TcpStream, UdpSocket};

    use super::*;

    /// Also checks that the tables in `/proc` name the same owner.
    fn owner(
        transport: Transport,
        address: SocketAddr,
        peer: SocketAddr,
    ) -> io::Result<Option<u32>> {
        #[cfg(target_os = "linux")]
        let listed = proc_net::owner(transport, address, peer);
        let found = super::owner(transport, address, peer)?;
        #[cfg(target_os = "linux")]
        assert!(listed == found || proc_net::owner(transport, address, peer) == found);
        Ok(found)
    }

    #[test]
    fn open_sockets_have_an_owner_and_closed_ones_have_none() {
        for (listen, dial) in
            [("127.0.0.1", "127.0.0.1"), ("127.0.0.1", "::ffff:127.0.0.1"), ("::1", "::1")]
        {
            // The machine may have no IPv6.
            let Ok(server) = TcpListener::bind((listen, 0)) else { continue };
            let to = server.local_addr().unwrap();
            let Ok(client) = TcpStream::connect((dial, to.port())) else { continue };
            let (_accepted, from) = server.accept().unwrap();
            assert_eq!(owner(Transport::Tcp, from, to).unwrap(), Some(own_uid()), "{dial}");

            // A child that another test has forked may hold the socket until its exec.
            drop(client);
            let is_closed = |_| owner(Transport::Tcp, from, to).unwrap().is_none();
            assert!((0..100_000).any(is_closed), "{dial}");
        }
    }

    #[test]
    fn a_listener_does_not_stand_in_for_a_connection_that_has_ended() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let nowhere = (Ipv4Addr::UNSPECIFIED, 0).into();
        assert_eq!(owner(Transport::Tcp, address, nowhere).unwrap(), Some(own_uid()));
        assert_eq!(owner(Transport::Tcp, address, (Ipv4Addr::LOCALHOST, 9).into()).unwrap(), None);
    }

    #[test]
    fn the_sender_of_a_datagram_has_an_owner() {
        let receiver = UdpSocket::bind("127.0.0.1:0").unwrap();
        let sender = UdpSocket::bind("0.0.0.0:0").unwrap();
        let to = receiver.local_addr().unwrap();
        sender.send_to(b"x", to).unwrap();
        let (_, from) = receiver.recv_from(&mut [0]).unwrap();
        assert_eq!(owner(Transport::Udp, from, to).unwrap(), Some(own_uid()));
    }
}
