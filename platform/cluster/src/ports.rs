//! Allocates ports that stay available while their node restarts.

use std::net::{TcpListener, UdpSocket};

use crate::error::{Error, Kind, Result};

/// The first port. The range is below the ephemeral ports, so that a restarted node finds its ports
/// free.
const FIRST: usize = 10_000;
const COUNT: usize = 22_000;

/// Maximum number of ranges tried.
const TRIES: u32 = 10_000;

/// Finds `count` consecutive free ports. No other caller of this function gets them until this
/// process ends, even while no node listens there.
///
/// Ranges are chosen at random. A sequential search would hand out the ports that another process
/// wants next, and lose them to it while this cluster is briefly down.
/// Fails if there are none.
pub fn free(count: usize) -> Result<Vec<u16>> {
    let starts = COUNT.saturating_sub(count);
    let ranges = (0..TRIES).filter_map(|_| {
        let first = FIRST + (synod_io::random::u64() as usize).checked_rem(starts)?;
        Some(Vec::from_iter((first..first + count).map(|port| port as u16)))
    });
    for range in ranges {
        // Claim before probing: a probe would briefly take the port from its owner.
        let claims = range.iter().map(|port| claim(*port).filter(|_| is_free(*port)));
        if let Some(claims) = claims.collect::<Option<Vec<_>>>() {
            claims.into_iter().for_each(std::mem::forget);
            return Ok(range);
        }
    }
    let what =
        format!("no {count} consecutive ports are free from {FIRST} on; nothing was changed");
    Err(Error::new(Kind::Address, what))
}

/// Keeps [`free`] from handing out these ports until this process ends, unless they are claimed
/// already. Meant for a cluster whose ports an earlier process chose.
pub fn keep(ports: impl IntoIterator<Item = u16>) {
    ports.into_iter().filter_map(claim).for_each(std::mem::forget);
}

fn is_free(port: u16) -> bool {
    let address = ("127.0.0.1", port);
    TcpListener::bind(address).is_ok() && UdpSocket::bind(address).is_ok()
}

/// Claims a port while the result is held. Uses an abstract socket name, which Linux scopes like
/// ports and frees when the owner exits.
#[cfg(target_os = "linux")]
fn claim(port: u16) -> Option<impl Sized> {
    use std::os::linux::net::SocketAddrExt;
    use std::os::unix::net::{SocketAddr, UnixListener};

    let name = SocketAddr::from_abstract_name(format!("synod port {port}"));
    name.and_then(|name| UnixListener::bind_addr(&name)).ok()
}

/// Claims a port. Outside Linux, only this process sees the claim.
#[cfg(not(target_os = "linux"))]
fn claim(port: u16) -> Option<impl Sized> {
    use std::collections::BTreeSet;
    use std::sync::Mutex;

    static CLAIMS: Mutex<BTreeSet<u16>> = Mutex::new(BTreeSet::new());
    synod_io::sync::lock(&CLAIMS).insert(port).then_some(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_is_given_once_even_if_nobody_listens_there() {
        let (first, second) = (free(3).unwrap(), free(3).unwrap());
        assert_eq!((first[1], first[2]), (first[0] + 1, first[0] + 2));
        assert!(first.iter().all(|port| !second.contains(port)), "{first:?} {second:?}");
        keep(first);
    }

    #[test]
    fn ranges_are_scattered() {
        let firsts = [(); 4].map(|()| free(1).unwrap()[0]);
        assert!(firsts.windows(2).any(|pair| pair[0].abs_diff(pair[1]) > 10), "{firsts:?}");
    }
}
